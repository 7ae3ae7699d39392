// The changes of roles, newest first, each with its cause and its cost.

import { eventText } from "../../lib/daemon-text.js";
import { moment, seconds } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { newestEvent } from "../../lib/picture.js";
import { english, t } from "../../lib/text.js";
import { loaded, useAnswer } from "../../parts/loading.js";
import { Fact } from "../../parts/plan.js";
import { LogLines } from "./log.js";

/** @import { ExplainReply, ExplainStep, HistoryReply, ModuleView, Sentence } from "../../api.js" */
/** @import { Loaded } from "../../parts/loading.js" */

/** @param {string} label @param {string[]} lines */
const part = (label, lines) =>
  lines.length > 0 && html`<dt>${label}</dt><dd>${lines.map((line) => html`<p>${english(line)}</p>`)}</dd>`;

/**
 * The event has the fields that a translation needs.
 * @param {{step: ExplainStep, event?: Sentence}} props
 */
const Step = ({ step, event }) => html`
  <li>
    <time>${moment(step.at_unix_ms, "medium")}</time>
    <div>
      <p class="row">
        <b>${event ? eventText({ ...event, text: step.what }) : english(step.what)}</b>
        ${step.service_gap_ms > 0 && event?.kind !== "primary_claimed" && html`<span class="badge at_risk">${t("gap", { time: seconds(step.service_gap_ms) })}</span>`}
      </p>
      <dl>${part(t("because"), step.because)}${part(t("cost"), step.cost)}${part(t("by"), [step.author])}</dl>
    </div>
  </li>`;

/** @param {{module: ModuleView}} props */
export function WhyTab({ module }) {
  /** @type {Loaded<ExplainReply>} */
  const explanation = useAnswer({ path: `/modules/${module.name}/explain` }, newestEvent.value, module.sign);
  /** @type {Loaded<HistoryReply>} */
  const past = useAnswer({ path: "/events", query: { module: module.name } }, explanation.value);
  /** @param {ExplainStep} step */
  const line = (step) =>
    html`<${Step} key=${step.event} step=${step} event=${past.value?.events.find(({ id }) => id === step.event)} />`;
  return loaded(
    explanation,
    (reply) => html`
      ${reply.now.map((text) => html`<${Fact} sign="at_risk">${english(text)}<//>`)}
      ${reply.steps.length > 0 && html`<ol class="card timeline">${reply.steps.toReversed().map(line)}</ol>`}
      ${reply.notes.length > 0 && html`<h2>${t("notes")}</h2><${LogLines} lines=${reply.notes} />`}
      <p><a href="#/history/${module.name}">${t("wholeHistory")}</a></p>`,
  );
}
