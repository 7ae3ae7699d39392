// One member: its load, memory, disks, roles, heartbeats and maintenance mode.

import { adopt } from "../dialogs/maintenance.js";
import { duration, seconds } from "../lib/format.js";
import { html } from "../lib/html.js";
import { liveSign, members, modules } from "../lib/picture.js";
import { route } from "../lib/place.js";
import { may } from "../lib/session.js";
import { t, word } from "../lib/text.js";
import { isHeard } from "../lib/topology.js";
import { Action } from "../parts/loading.js";
import { MaintenanceBanner, MaintenanceButton } from "../parts/maintenance.js";
import { diskUsage, Gauge, MemberState, machineUsage } from "../parts/member.js";
import { Fact } from "../parts/plan.js";
import { Progress, Role } from "../parts/roles.js";
import { Sign } from "../parts/sign.js";
import { MemberActions, memberFacts } from "./cluster.js";

/** @import { Hearing, MemberView, ModuleServer, ModuleView } from "../api.js" */
/** @import { Children } from "../vendor.js" */

/** @param {string} title @param {Children[]} content */
const card = (title, content) => html`
  <section class="card stack" aria-label=${title}>
    <h2>${title}</h2>
    ${content.length > 0 ? content : html`<p class="muted">${t("notReported")}</p>`}
  </section>`;

/** @param {Hearing} hearing @param {MemberView} other */
function lanLine(hearing, other) {
  const { lan, age_ms: ms } = hearing;
  if (ms == null) return html`<${Fact} sign=${liveSign("at_risk")}>${t("lanNever", { lan })}<//>`;
  if (!isHeard(hearing, other))
    return html`<${Fact} sign=${liveSign("at_risk")}>${t("lanSilent", { lan, age: duration(ms) })}<//>`;
  return html`<${Fact} sign=${liveSign("ready")}>${t("lanHeard", { lan, age: seconds(ms) })}<//>`;
}

/** @param {MemberView} listener */
const heartbeats = ({ hears }) =>
  members.value.flatMap((other) => {
    const lans = hears.filter(({ member }) => member === other.name).map((each) => lanLine(each, other));
    return lans.length > 0
      ? [html`<dl><dt><a href="#/servers/${other.name}">${other.name}</a></dt><dd>${lans}</dd></dl>`]
      : [];
  });

/** @param {ModuleView} module @param {ModuleServer} server */
const roleLine = (module, server) => html`
  <li key=${module.name} aria-label=${module.name}>
    <div class="name">
      <a href="#/modules/${module.name}">${module.name}</a>
      <small>${[word("mode", module.mode), ...module.addresses].join(" · ")}</small>
      <code class="muted">${module.directories.join(", ")}</code>
    </div>
    <div><div class="roles"><${Role} module=${module} server=${server} /></div><${Progress} server=${server} /></div>
    ${may("Maintenance/Adopt") && module.directories.length > 0 && html`<${Action} run=${() => adopt(module, server.name)}>${t("adopt")}…<//>`}
  </li>`;

/** @param {{name: string}} props */
function Roles({ name }) {
  const lines = modules.value.flatMap((module) =>
    module.servers.filter((server) => server.name === name).map((server) => roleLine(module, server)),
  );
  return html`
    <div class="bar"><h2>${t("roles")}</h2></div>
    ${lines.length > 0 ? html`<ul class="list">${lines}</ul>` : html`<p class="card muted">${t("noModule")}</p>`}`;
}

export default function ServerScreen() {
  const member = members.value.find(({ name }) => name === route.value[1]);
  if (!member)
    return html`<div class="card empty"><h1>${t("noSuchServer")}</h1><a href="#/overview">${t("toOverview")}</a></div>`;
  const machine = machineUsage(member).map((usage) => html`<${Gauge} ...${usage} />`);
  const disks = (member.disks ?? []).map(
    (disk) => html`<${Gauge} ...${diskUsage(disk)} label=${html`<code>${disk.directory}</code>`} />`,
  );
  return html`
    <div class="bar subject">
      <${Sign} sign=${liveSign(member.sign)} />
      <h1>${member.name} <${MemberState} member=${member} /></h1>
      ${!member.is_witness && may("Maintenance/SetServer") && html`<${MaintenanceButton} subject=${member} />`}
      <${MemberActions} member=${member} />
    </div>
    <p class="muted">${memberFacts(member)}</p>
    <${MaintenanceBanner} subject=${member} />
    <div class="columns">
      ${card(t("system"), machine)}
      ${card(t("disks"), disks)}
      ${members.value.length > 1 && card(t("heartbeats"), heartbeats(member))}
    </div>
    ${!member.is_witness && html`<${Roles} name=${member.name} />`}`;
}
