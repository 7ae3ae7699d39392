// What each server does for the module, and what can be done about it.

import { force, lead, place, restart, start, stop, swap, switchCheckers, uninstall } from "../../dialogs/module.js";
import { html } from "../../lib/html.js";
import { liveSign, members } from "../../lib/picture.js";
import { resourceLabel } from "../../lib/readable.js";
import { may } from "../../lib/session.js";
import { english, language, t, word } from "../../lib/text.js";
import { Action } from "../../parts/loading.js";
import { MaintenanceBanner, MaintenanceButton } from "../../parts/maintenance.js";
import { Fact } from "../../parts/plan.js";
import { isNeverStarted, LastMove, Progress, Role } from "../../parts/roles.js";
import { Connect } from "./connect.js";
import { Copies } from "./copies.js";
import { Guest } from "./guest.js";
import { Readiness } from "./readiness.js";

/** @import { ModuleServer, ModuleView, ResourceReply } from "../../api.js" */

/** The daemon keeps these resources for rules and other servers, and some of them are down when all is well. */
const BUILT_IN = /^(heartbeat|port|rfs|state|usersetting)\./;

/** @param {ResourceReply} resource */
const isChecked = ({ name, value }) => value !== "init" && !BUILT_IN.test(name);

/** @param {{module: ModuleView}} props */
function FirstStart({ module }) {
  const choices = module.servers.map(
    ({ name }) => html`<${Action} kind="primary" run=${() => lead(module, name)}>${name}…<//>`,
  );
  return html`
    <div class="card empty">
      <h2>${t("neverStarted")} ${t("whoseFiles")}</h2>
      <p>${t("whoseFilesHint")}</p>
      ${may("Module/Prim") && html`<div class="buttons">${choices}</div>`}
    </div>`;
}

/** @param {{module: ModuleView, server: ModuleServer}} props */
function ServerActions({ module, server }) {
  const isStopped = server.wanted === "stopped";
  const isUnserved = !module.servers.some((each) => each.takes_clients) && module.sign !== "under_way";
  const couldLead = module.mode === "mirror" && isUnserved && server.state !== "UNKNOWN" && may("Module/Force");
  const isWhole = module.in_sync.includes(server.name);
  const waitsForChoice = isWhole && server.state === "WAIT" && module.primary !== server.name;
  return html`
    <div class="buttons">
      <${Action} run=${() => (isStopped ? start : stop)(module, server.name)}>${t(isStopped ? "startOn" : "stopOn", { server: server.name })}…<//>
      ${couldLead && waitsForChoice && html`<${Action} run=${() => lead(module, server.name)}>${t("lead")}…<//>`}
      ${couldLead && !isWhole && html`<${Action} kind="danger" run=${() => force(module, server)}>${t("force")}…<//>`}
    </div>`;
}

/** @param {ResourceReply} resource */
const resourceLine = ({ name, value, detail }) => html`
  <${Fact} sign=${liveSign(value === "up" ? "ready" : "down")}>
    <span class="resource" translate=${false}>${resourceLabel(name, language.value.code)}</span> <small>${english(detail)}</small>
  <//>`;

/** @param {{module: ModuleView, server: ModuleServer}} props */
const ServerCard = ({ module, server }) => html`
  <section class="card stack server" aria-label=${server.name}>
    <h2><${Role} module=${module} server=${server} /></h2>
    <p class="muted">${english([server.state, server.detail].filter(Boolean).join(": "))}</p>
    <${Progress} server=${server} />
    ${server.resources.filter(isChecked).map(resourceLine)}
    ${may("Module/Stop", module.name) && html`<${ServerActions} module=${module} server=${server} />`}
  </section>`;

/** @param {{module: ModuleView}} props */
function Verbs({ module }) {
  const isOff = module.servers.every((each) => each.wanted === "stopped");
  const cannotSwap = isOff || module.in_sync.length < 2;
  return html`
    <div class="buttons">
      ${module.mode === "mirror" && html`<${Action} kind="primary" isOff=${cannotSwap} run=${() => swap(module)}>${t("swap")}…<//>`}
      <${Action} isOff=${isOff} run=${() => restart(module)}>${t("restart")}…<//>
      <${Action} run=${() => (isOff ? start : stop)(module)}>${t(isOff ? "start" : "stop")}…<//>
      ${may("Maintenance/SetModule", module.name) && html`<${MaintenanceButton} subject=${module} />`}
    </div>`;
}

/** @param {{module: ModuleView, areRulesOff: boolean}} props */
function Administration({ module, areRulesOff }) {
  const free = members.value.filter(
    (member) => !member.is_witness && !module.servers.some(({ name }) => name === member.name),
  );
  const hasVacancy = free.length > 0 && (module.mode !== "mirror" || module.servers.length < 2);
  return html`
    <div class="buttons">
      ${hasVacancy && html`<${Action} run=${() => place(module, free)}>${t("addServer")}…<//>`}
      <${Action} run=${() => switchCheckers(module, areRulesOff)}>${t(areRulesOff ? "rulesOn" : "rulesOff")}…<//>
      <${Action} run=${() => uninstall(module)}>${t("uninstall")}…<//>
    </div>`;
}

/** @param {{module: ModuleView}} props */
const Facts = ({ module }) => html`
  <dl class="card">
    <dt>${t("kind")}</dt><dd>${word("mode", module.mode)}</dd>
    ${module.directories.length > 0 && html`<dt>${t("directory")}</dt><dd><code>${module.directories.join(", ")}</code></dd>`}
    ${(module.last_move || module.stopped) && html`<dt>${t("lastChange")}</dt><dd class="buttons"><${LastMove} module=${module} /></dd>`}
  </dl>`;

/** @param {{module: ModuleView}} props */
export function NowTab({ module }) {
  const areRulesOff = module.servers.some((each) => each.checkers_off);
  const hasCopies = module.mode === "mirror" && module.directories.length > 0 && !isNeverStarted(module);
  const host = module.servers.find((each) => each.guest);
  const application = host
    ? html`<${Guest} module=${module} host=${host.name} guest=${host.guest} />`
    : html`<${Connect} key=${module.name} module=${module} />`;
  const running = html`
    ${may("Module/Stop", module.name) && html`<${Verbs} module=${module} />`}
    <div class="columns">${module.servers.map((server) => html`<${ServerCard} key=${server.name} module=${module} server=${server} />`)}</div>`;
  return html`
    <${MaintenanceBanner} subject=${module} />
    ${areRulesOff && html`<p class="box at_risk">${t("rulesAreOff")}</p>`}
    ${isNeverStarted(module) ? html`<${FirstStart} module=${module} />` : running}
    <div class="columns">${application}<${Readiness} module=${module} /></div>
    ${hasCopies && html`<${Copies} key=${module.name} module=${module} />`}
    <${Facts} module=${module} />
    ${may("Module/Uninstall") && html`<${Administration} module=${module} areRulesOff=${areRulesOff} />`}`;
}
