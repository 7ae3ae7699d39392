// A file with line numbers and colours. People type into a plain textarea, so keys, undo and screen readers work as everywhere; the
// coloured text lies below it. The library only cuts the text into tokens, because the policy of the page forbids markup from strings.

import { html, visible } from "../../lib/html.js";
import { Field } from "../../parts/fields.js";
import { useLayoutEffect, useRef } from "../../vendor.js";
import { languages, tokenizeText } from "../../vendor-syntax.js";
import { own } from "./texts.js";

/** @import { Bound } from "../../parts/fields.js" */
/** @import { Children } from "../../vendor.js" */
/** @import { Tokens } from "../../vendor-syntax.js" */

/** @typedef {{line: number, column: number, why: string}} Fault */

/** Each key colours the whole text anew, so a longer one stays plain. */
const COLOURED_CHARS_MAX = 50_000;
const PLAIN_ROWS = 24;

await new Promise((onload, onerror) => {
  const href = new URL("code.css", import.meta.url).href;
  document.head.append(Object.assign(document.createElement("link"), { rel: "stylesheet", href, onload, onerror }));
});

/** @param {string} path @param {string} text */
function grammarOf(path, text) {
  if (path.endsWith(".xml")) return languages.xml;
  const isShell = text.startsWith("#!") ? /^.*\b(ba|da|k|z)?sh\b/.test(text) : /^bin\/|\.sh$/.test(path);
  return isShell ? languages.bash : languages.plain;
}

/**
 * Adds the tokens to the last line, and begins a new one at each line end.
 * @param {Children[][]} lines
 * @param {Tokens | string} tokens
 * @param {string} [type]
 */
function addTo(lines, tokens, type) {
  if (typeof tokens !== "string") {
    for (const token of tokens) {
      if (typeof token === "string") addTo(lines, token, type);
      else addTo(lines, token.content, token.type);
    }
    return lines;
  }
  for (const [index, part] of tokens.split("\n").entries()) {
    if (index > 0) lines.push([]);
    if (part) lines.at(-1)?.push(html`<span data-token=${type}>${part}</span>`);
  }
  return lines;
}

/** @param {HTMLElement} box @param {Fault} fault */
function pointTo(box, { line, column }) {
  const area = box.querySelector("textarea");
  if (!area) return;
  const lines = area.value.split("\n");
  const before = [...lines.slice(0, line - 1), [...(lines[line - 1] ?? "")].slice(0, column - 1).join("")];
  const at = before.join("\n").length;
  area.setSelectionRange(at, at);
  area.focus();
  box.querySelector(".faulty")?.scrollIntoView({ block: "nearest" });
}

/** @param {Bound<string> & {path: string, readonly: boolean, fault?: Fault}} props */
export default function Code({ path, fault, ...field }) {
  const box = useRef(/** @type {HTMLElement | null} */ (null));
  useLayoutEffect(() => {
    if (fault && box.current) pointTo(box.current, fault);
  }, [fault]);
  const text = field.value.replace(/\r\n?/g, "\n");
  // The sign for a hidden character is wider than it, so the two layers would part.
  const isColoured = text.length <= COLOURED_CHARS_MAX && visible(text) === text;
  const lines = isColoured ? addTo([[]], tokenizeText(text, grammarOf(path, text))) : [];
  const hint = fault && html`<span role="alert">${own("atLine", fault)} <span lang="en">${fault.why}</span></span>`;
  return html`
    <div class="code" ref=${box}>
      ${isColoured && html`<pre aria-hidden="true">${lines.map((line, index) => html`<span class=${index + 1 === fault?.line ? "faulty" : undefined}>${line}</span>`)}</pre>`}
      <${Field} tag="textarea" lang="en" rows=${isColoured ? 1 : PLAIN_ROWS} label=${html`<code>${path}</code>`}
        hint=${hint} aria-invalid=${fault !== undefined} ...${field} />
    </div>`;
}
