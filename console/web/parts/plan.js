// What a dry run has found.

import { html } from "../lib/html.js";
import { english, t } from "../lib/text.js";
import { useRef, useState } from "../vendor.js";
import { Sign } from "./sign.js";

/** @import { Plan } from "../api.js" */
/** @import { Children } from "../vendor.js" */

/** @param {{text: string}} props */
export function Copyable({ text }) {
  const [copied, setCopied] = useState("");
  const code = useRef(/** @type {HTMLElement | null} */ (null));
  const select = () => code.current && getSelection()?.selectAllChildren(code.current);
  const copy = () => navigator.clipboard.writeText(text).then(() => setCopied(text), select);
  return html`
    <div class="copyable">
      <code ref=${code}>${text}</code><button type="button" onClick=${copy}>${t(copied === text ? "copied" : "copy")}</button>
    </div>`;
}

/**
 * Sentences of the daemon.
 * @param {{lines: string[]}} props
 */
export const Lines = ({ lines }) =>
  lines.length > 0 && html`<ul class="lines">${lines.map((line) => html`<li>${english(line)}</li>`)}</ul>`;

/** @param {{sign: string, children: Children}} props */
export const Fact = ({ sign, children }) => html`<p class="role"><${Sign} sign=${sign} /><span>${children}</span></p>`;

/** @param {string} line */
function differenceLine(line) {
  if (/^\s+\+/.test(line)) return html`<ins>${line}</ins>`;
  return /^\s+-/.test(line) ? html`<del>${line}</del>` : html`<span>${line}</span>`;
}

/** @param {{plan: Plan}} props */
export function PlanView({ plan }) {
  const steps = [...(plan.steps ?? plan.plan), ...plan.notices];
  return html`
    ${plan.difference.length > 0 && html`<pre class="difference" lang="en">${plan.difference.map(differenceLine)}</pre>`}
    ${steps.length > 0 && html`<div><h3>${t("plan")}</h3><${Lines} lines=${steps} /></div>`}
    ${plan.risks.map((risk) => html`<${Fact} sign="at_risk">${english(risk)}<//>`)}
    ${plan.scripts.length > 0 && html`<${Fact} sign="at_risk">${t("scriptsAsRoot")} <code>${plan.scripts.join(", ")}</code><//>`}
    ${plan.risks.length + plan.scripts.length === 0 && html`<${Fact} sign="ready">${t("noRisk")}<//>`}
    ${plan.command && html`<${Copyable} text=${plan.command} />`}`;
}
