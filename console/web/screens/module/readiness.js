// Would the module survive the loss of a server? The troubles of the picture tell.

import { coverage, match } from "../../dialogs/protect.js";
import { moment } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { isLive, liveSign, picture, troubles } from "../../lib/picture.js";
import { may } from "../../lib/session.js";
import { english, t, tell } from "../../lib/text.js";
import { ask } from "../../parts/change.js";
import { Action } from "../../parts/loading.js";
import { Fact } from "../../parts/plan.js";
import { en, own } from "./texts.js";

/** @import { EvidenceView, ModuleServer, ModuleView, Trouble } from "../../api.js" */

/**
 * A trouble of the cluster or of any member counts too, because a takeover needs their votes.
 * @param {ModuleView} module
 */
const troublesOf = ({ name }) => troubles.value.filter(({ module }) => module === name || module === "");

/** @param {Trouble} trouble */
const finding = ({ weight, what, next_command, accepted }) => html`
  <${Fact} sign=${liveSign(accepted ? "off" : weight === "critical" ? "down" : "at_risk")}>
    ${what && tell(what)}<br />
    <small>${accepted ? html`${own("accepted")} <span translate=${false}>${accepted.reason}</span>` : html`${t("next")} <code>${next_command}</code>`}</small>
  <//>`;

/** @type {Record<string, string>} */
const SIGN_OF_STATE = {
  confirmed: "ready",
  not_checked: "off",
  accepted: "off",
  pending: "under_way",
  failed: "at_risk",
};

/** A later release may have names that this page lacks. @param {string} name */
const label = (name) => (`evidence_${name}` in en ? own(/** @type {keyof typeof en} */ (`evidence_${name}`)) : name);

/** The alerts above already explain a failure. @param {EvidenceView} evidence */
const condition = ({ kind, state, detail }) => html`
  <${Fact} sign=${liveSign(SIGN_OF_STATE[state] ?? "unknown")}>
    ${label(kind)} · ${label(isLive.value ? state : "unknown")}
    ${["not_checked", "unknown"].includes(state) && html`<br /><small>${english(detail)}</small>`}
  <//>`;

/** @param {ModuleServer} server */
const lastServed = ({ name, served_unix_ms }) =>
  html`<small>${served_unix_ms ? own("lastServed", { name, time: moment(served_unix_ms) }) : own("neverServed", { name })}</small>`;

/**
 * @param {ModuleView} module
 * @param {Trouble[]} open
 * @returns {[sign: string, text: string] | undefined} nothing when the troubles say it better
 */
function verdict(module, open) {
  if (!isLive.value || !picture.value?.has_majority || module.sign === "unknown")
    return ["unknown", own("readinessUnknown")];
  if (open.length > 0) return undefined;
  const server = module.in_sync.find((name) => name !== module.primary);
  const isMirror = module.mode === "mirror";
  if (module.sign !== "ready" || (isMirror && !server))
    return [module.sign === "off" ? "off" : "at_risk", own("notReady")];
  return ["ready", isMirror && server ? own("couldTakeOver", { server }) : own("nothingFound")];
}

/** @param {ModuleView} module */
const drill = ({ name, epoch }) =>
  ask({
    title: own("drillTitle", { name }),
    confirm: own("drillNamed", { name }),
    order: () => ({
      method: "POST",
      path: `/modules/${name}/drill`,
      query: { wait: "600" },
      headers: { "If-Match": `"${epoch}"` },
    }),
  });

/** @param {{module: ModuleView}} props */
export function Readiness({ module }) {
  const all = troublesOf(module);
  const open = all.filter(({ accepted }) => !accepted);
  const differs = all.some(({ kind }) => ["settings_differ", "owners_differ", "unit_unguarded"].includes(kind));
  const [sign, text] = verdict(module, open) ?? [];
  return html`
    <section class="card stack" aria-label=${own("readiness")}>
      <div class="bar">
        <h2>${own("readiness")}</h2>
        ${module.mode === "mirror" && may("Module/Drill", module.name) && html`<${Action} isOff=${!module.primary || module.in_sync.length < 2} run=${() => drill(module)}>${own("drill")}…<//>`}
      </div>
      ${sign && html`<${Fact} sign=${sign}>${text}<//>`}
      ${all.map(finding)}
      ${differs && may("Protection/MatchServers") && html`<div class="buttons"><${Action} run=${() => match(module)}>${own("match")}…<//></div>`}
      ${module.evidence?.map(condition)}
      ${module.mode === "mirror" && module.servers.map(lastServed)}
      ${module.mode === "mirror" && may("Protection/Coverage") && html`<div class="buttons"><${Action} run=${() => coverage(module)}>${own("coverage")}…<//></div>`}
    </section>`;
}
