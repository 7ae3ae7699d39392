// The usual settings as fields. Each field is one attribute of userconfig.xml.

import { html } from "../../lib/html.js";
import { t, word } from "../../lib/text.js";
import { attributeOf, tagsOf, withAttribute } from "../../lib/xml.js";
import { Field } from "../../parts/fields.js";

/** @import { Tag } from "../../lib/xml.js" */
/** @import { Bound } from "../../parts/fields.js" */

/**
 * A setting with a `usual` value may be left out.
 * @typedef {{tag: string, attribute: string, usual?: string, mode?: string}} Setting
 */

/** @type {Setting[]} */
const SETTINGS = [
  { tag: "macro", attribute: "value" },
  { tag: "virtual_addr", attribute: "addr" },
  { tag: "user", attribute: "nicestoptimeout", usual: "300s" },
  { tag: "service", attribute: "maxloop", usual: "3" },
  { tag: "service", attribute: "loop_interval", usual: "24h" },
  { tag: "service", attribute: "defaultprim", usual: "", mode: "mirror" },
  { tag: "rfs", attribute: "reiallowedbw", usual: "" },
  { tag: "var", attribute: "value" },
];

/** @param {Setting} setting @param {Tag} tag */
function labelOf({ attribute }, tag) {
  const name = attributeOf(tag, "name") ?? "";
  if (tag.name === "macro") return word("macro", name);
  return tag.name === "var" ? html`${t("variable")} <code>${name}</code>` : word("setting", attribute);
}

/** @param {Bound<string> & {before: string, mode: string, readonly: boolean}} props */
export function SettingsForm({ value: xml, set, before, mode, readonly }) {
  /** @param {Setting} setting @param {Tag} tag @param {number} index */
  function field(setting, tag, index) {
    const { attribute, usual } = setting;
    const value = attributeOf(tag, attribute) ?? "";
    const old = attributeOf(tagsOf(before, tag.name)[index], attribute) ?? "";
    // The macro has a field of its own.
    if (/^%\w+%$/.test(old)) return null;
    const isOptional = usual !== undefined;
    const hint =
      value === old
        ? isOptional && word("about", attribute)
        : html`<b>${t("was", { value: old || usual || t("notSet") })}</b>`;
    /** @param {string} typed */
    const change = (typed) => set(withAttribute(xml, tag, attribute, isOptional && !typed ? undefined : typed));
    return html`<${Field} label=${labelOf(setting, tag)} hint=${hint} placeholder=${usual} readonly=${readonly} value=${value} set=${change} />`;
  }
  const settings = SETTINGS.filter((setting) => (setting.mode ?? mode) === mode);
  return html`<div class="columns">${settings.map((setting) => tagsOf(xml, setting.tag).map((tag, index) => field(setting, tag, index)))}</div>`;
}
