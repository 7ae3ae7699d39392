// The controls of forms. Each takes a `value` and a function that sets it.

import { html, visible } from "../lib/html.js";
import { t, word } from "../lib/text.js";
import { useId, useRef, useState } from "../vendor.js";
import { Action } from "./loading.js";

/** @import { Children } from "../vendor.js" */

/**
 * @template T
 * @typedef {{value: T, set: (value: T) => void}} Bound
 */
/**
 * @template V
 * @typedef {{values: V, bind: <K extends keyof V>(key: K) => Bound<V[K]>}} Draft
 */
/** @typedef {{currentTarget: HTMLInputElement}} Typed */
/** @typedef {[value: string, label: string][]} Options */

const PASSWORD_CHARS_MIN = 12;

/**
 * @template V
 * @param {V} initial
 * @returns {Draft<V>}
 */
export function useDraft(initial) {
  const [values, setValues] = useState(initial);
  return {
    values,
    bind: (key) => ({ value: values[key], set: (value) => setValues((old) => ({ ...old, [key]: value })) }),
  };
}

/**
 * Binds the fields of an object that is itself bound.
 * @template V
 * @param {V} whole
 * @param {(whole: V) => void} set
 * @returns {Draft<V>["bind"]}
 */
export const binder = (whole, set) => (key) => ({ value: whole[key], set: (value) => set({ ...whole, [key]: value }) });

/** @param {string} text with commas or spaces between its items */
export const listOf = (text) => text.split(/[\s,]+/).filter(Boolean);

/** @param {string} group @param {string[]} values @returns {Options} */
export const worded = (group, values) => values.map((value) => [value, word(group, value)]);

/** @param {{name: string}[]} things @returns {Options} */
export const named = (things) => things.map(({ name }) => [name, name]);

/**
 * A control holds its text as it is, so the lines that hide something are shown below it.
 * @param {{text: string}} props
 */
function HiddenSigns({ text }) {
  const lines = text.split(/\r?\n/).filter((line) => visible(line) !== line);
  return lines.length > 0 && html`<div class="box at_risk">${t("hiddenSigns")}<pre>${lines.join("\n")}</pre></div>`;
}

/**
 * Further properties go to the control.
 * @param {Bound<string> & {label: Children, hint?: Children, tag?: string, type?: string}} props
 */
export function Field({ label, hint, value, set, tag = "input", ...rest }) {
  const id = useId();
  return html`
    <div class="field">
      <label for=${id}>${label}</label>
      <${tag} id=${id} value=${value} onInput=${(/** @type {Typed} */ event) => set(event.currentTarget.value)}
        aria-describedby=${hint ? `${id}-hint` : undefined} autocomplete="off" autocapitalize="off" spellcheck=${false} ...${rest} />
      ${hint && html`<small id="${id}-hint">${hint}</small>`}
      ${rest.type !== "password" && html`<${HiddenSigns} text=${value} />`}
    </div>`;
}

/** @param {Bound<string> & {label: string, options: Options}} props */
export const Select = ({ options, ...rest }) => html`
  <${Field} tag="select" ...${rest}>${options.map(([value, label]) => html`<option value=${value}>${label}</option>`)}<//>`;

/** @param {Bound<string>} props */
export const NameField = (props) => html`<${Field} label=${t("name")} hint=${t("nameRule")} required ...${props} />`;

/** @param {Bound<string>} props */
export const Password = (props) => html`
  <${Field} label=${t("password")} type="password" autocomplete="current-password" required ...${props} />`;

/** @param {Bound<string>} props */
export const NewPassword = (props) => html`
  <${Password} hint=${t("passwordRule")} autocomplete="new-password" minlength=${PASSWORD_CHARS_MIN} ...${props} />`;

/**
 * The password of another system. The console never shows it again.
 * @param {Bound<string> & {isKept: boolean}} props
 */
export const Secret = ({ isKept, ...rest }) => html`
  <${Password} required=${false} autocomplete="new-password" hint=${isKept && t("secretKept")} ...${rest} />`;

/** @param {Bound<string>} props */
export const Authorities = (props) => html`
  <${Field} tag="textarea" rows="2" label=${t("authorities")} hint=${t("authoritiesHint")} ...${props} />`;

/** @param {Bound<boolean> & {label: string}} props */
export const Check = ({ label, value, set, ...rest }) => html`
  <label class="choice"><input type="checkbox" checked=${value} onChange=${() => set(!value)} ...${rest} />${label}</label>`;

/** @param {{label: string, hint?: string, children: Children}} props */
const Choices = ({ label, hint, children }) => html`
  <fieldset><legend>${label}</legend><div class="buttons">${children}</div>${hint && html`<small>${hint}</small>`}</fieldset>`;

/** @param {Bound<string> & {label: string, options: Options}} props */
export function OneOf({ value, set, options, ...rest }) {
  const name = useId();
  const choices = options.map(
    ([each, label]) => html`
      <${Check} type="radio" required name=${name} label=${label} value=${each === value} set=${() => set(each)} />`,
  );
  return html`<${Choices} ...${rest}>${choices}<//>`;
}

/**
 * The option "*" means all, so it excludes the others.
 * @param {Bound<string[]> & {label: string, options: Options}} props
 */
export function SomeOf({ value, set, options, ...rest }) {
  /** @param {string} item */
  function toggle(item) {
    if (value.includes(item)) set(value.filter((each) => each !== item));
    else set(item === "*" ? [item] : [...value.filter((each) => each !== "*"), item]);
  }
  const choices = options.map(
    ([each, label]) => html`<${Check} label=${label} value=${value.includes(each)} set=${() => toggle(each)} />`,
  );
  return html`<${Choices} ...${rest}>${choices}<//>`;
}

/** @param {{label: string, take: (file: File) => void}} props */
export function PackageButton({ label, take }) {
  const input = useRef(/** @type {HTMLInputElement | null} */ (null));
  /** @param {Typed} event */
  function chosen({ currentTarget }) {
    if (currentTarget.files?.[0]) take(currentTarget.files[0]);
    currentTarget.value = "";
  }
  return html`
    <${Action} run=${() => input.current?.click()}>${label}…<//>
    <input ref=${input} type="file" accept=".safe,.zip" hidden onChange=${chosen} />`;
}
