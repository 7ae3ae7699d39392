// A role with its modules.

import { html } from "../lib/html.js";
import { modules } from "../lib/picture.js";
import { t, word } from "../lib/text.js";
import { binder, OneOf, SomeOf, worded } from "./fields.js";

/** @import { Grant } from "../api.js" */
/** @import { Bound } from "./fields.js" */

/** @type {Grant} */
export const LEAST_GRANT = { role: "reader", modules: [] };

/** @param {Grant} grant */
export function grantText({ role = "", modules: granted = [] }) {
  if (role === "administrator" || granted.length === 0) return word("role", role);
  return `${word("role", role)} · ${granted.includes("*") ? t("allModules") : granted.join(", ")}`;
}

/**
 * A module that was uninstalled stays on offer while it is chosen.
 * @param {string[]} chosen
 */
export function moduleOptions(chosen) {
  const names = new Set([...modules.value.map(({ name }) => name), ...chosen]);
  return [...names].filter((name) => name !== "*").map((name) => [name, name]);
}

/** @param {Bound<Required<Grant>>} props */
export function GrantFields({ value, set }) {
  const bind = binder(value, set);
  const options = [["*", t("allModules")], ...moduleOptions(value.modules)];
  return html`
    <${OneOf} label=${t("role")} hint=${word("about", value.role)} options=${worded("role", ["reader", "operator", "administrator"])} ...${bind("role")} />
    ${value.role !== "administrator" && html`<${SomeOf} label=${t("modules")} options=${options} ...${bind("modules")} />`}`;
}
