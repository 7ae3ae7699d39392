// Events and refusals in the reader's language. They load after the first picture.

import { frenchEvents } from "../events.fr.js";
import { frenchRefusals } from "../refusals.fr.js";
import { language, say } from "./text.js";

/** @import { Sentence } from "../api.js" */
/** @import { Refusal } from "./rest.js" */

const isFrench = () => language.value.code === "fr";

/** @param {Sentence} event */
export const eventText = (event) => say(event, isFrench() ? frenchEvents : undefined);

/** @param {Refusal} refusal */
export const isTranslated = ({ kind }) => isFrench() && kind in frenchRefusals;

/** @param {Refusal} refusal */
export function reasonText({ kind, problem }) {
  return say({ kind, fields: problem.fields, text: problem.detail }, isFrench() ? frenchRefusals : undefined);
}
