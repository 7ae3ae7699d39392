// The texts of the page, and the sentences of the daemon in the reader's language.

import { computed, signal } from "../vendor.js";
import { html, visible } from "./html.js";
import { modules } from "./picture.js";
import { readable } from "./readable.js";

/** @import { Sentence } from "../api.js" */
/** @import { Children, Signal } from "../vendor.js" */

/** @typedef {Record<keyof typeof import("../text.en.js").texts, string>} Texts */
/** @typedef {Record<string, string | ((fields: Record<string, string>) => string)>} Patterns */

/** @type {Signal<{code: string, texts: Record<string, string>, sentences?: Patterns}>} */
export const language = signal({ code: "en", texts: {} });

/** @param {string} wish */
export async function loadLanguage(wish) {
  const [texts, sentences] = await Promise.all(
    wish.startsWith("fr") ? [import("../text.fr.js"), import("../sentences.fr.js")] : [import("../text.en.js")],
  );
  language.value = { ...texts, ...sentences };
  document.documentElement.lang = language.value.code;
}

/** @param {keyof Texts} key @param {Record<string, string | number>} fields */
export const t = (key, fields = {}) => language.value.texts[key].replace(/\{(\w+)\}/g, (_, name) => `${fields[name]}`);

/**
 * Names a value of the API, or leaves one of a later release as it is.
 * @param {string} group
 * @param {string} value
 */
export const word = (group, value) => language.value.texts[`${group}_${value}`] ?? value;

const resourceNames = computed(
  () =>
    new Set(
      modules.value.flatMap(({ servers }) => servers.flatMap(({ resources }) => resources.map(({ name }) => name))),
    ),
);

/** @param {string} text a message of the daemon */
export const inWords = (text) => readable(text, (name) => resourceNames.peek().has(name));

/** @param {string} [text] a message of the daemon */
export const english = (text) => html`<span lang="en">${inWords(text ?? "")}</span>`;

/**
 * In a pattern, `{field:en}` and `{detail}` are English, and `{field:group}` is a `word`.
 * @param {Sentence} sentence
 * @param {Patterns | undefined} patterns
 * @param {(text: string) => Children} mark
 * @returns {Children[]}
 */
export function say({ kind, fields, text }, patterns, mark = english) {
  const found = patterns?.[kind];
  const pattern = typeof found === "function" ? found(fields) : found;
  const parts = pattern?.split(/[{}]/).map((part, index) => {
    if (index % 2 === 0) return part;
    const [name, group = name === "detail" ? "en" : ""] = part.split(":");
    if (!group || !(name in fields)) return fields[name];
    return group === "en" ? mark(fields[name]) : word(group, fields[name]);
  });
  return parts && !parts.includes(undefined) ? parts : [mark(text)];
}

/**
 * A sentence of the headline or of a trouble. A name keeps its small letter.
 * @param {Sentence} sentence
 * @param {(text: string) => Children} [mark]
 */
export function tell(sentence, mark) {
  const { text, fields } = sentence;
  const isName = [fields.module, fields.member].includes(text.split(" ")[0]);
  const capital = isName ? text : text.charAt(0).toUpperCase() + text.slice(1);
  return [...say({ ...sentence, text: capital }, language.value.sentences, mark), ". "];
}

/** @param {Sentence[]} sentences */
export const plainly = (sentences) => visible(sentences.flatMap((each) => tell(each, inWords)).join(""));
