// What surrounds the screens before the login.

import { html } from "../lib/html.js";
import { language, loadLanguage, t } from "../lib/text.js";
import { useLayoutEffect } from "../vendor.js";
import { Copyable } from "./plan.js";

/** @import { Children } from "../vendor.js" */

/** It names the other language in that language. */
export function LanguageButton() {
  const [code, name] = language.value.code === "fr" ? ["en", "English"] : ["fr", "Français"];
  function change() {
    localStorage.setItem("language", code);
    loadLanguage(code);
  }
  return html`<button type="button" lang=${code} onClick=${change}>${name}</button>`;
}

/** @param {{title: string, step?: number, children: Children}} props */
export function Entrance({ title, step, children }) {
  useLayoutEffect(() => document.querySelector("input")?.focus(), [step]);
  return html`
    <main class="entrance">
      <div class="row"><span class="brand">Sidekick</span><${LanguageButton} /></div>
      <div class="card stack">
        <div class="row"><h1>${title}</h1>${step && html`<small>${t("step", { step })}</small>`}</div>
        ${children}
      </div>
    </main>`;
}

/** @param {{text: string}} props */
export const LinkAdvice = ({ text }) =>
  html`<div class="stack"><p>${text}</p><${Copyable} text="skcli console open" /></div>`;
