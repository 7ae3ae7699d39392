// Is all well? One line for each trouble, module and server, and the recent events.

import { age, moment } from "../lib/format.js";
import { html } from "../lib/html.js";
import { isLive, liveSign, members, modules, now, troubles } from "../lib/picture.js";
import { may } from "../lib/session.js";
import { t, tell } from "../lib/text.js";
import { Action, Lazy, useAnswer } from "../parts/loading.js";
import { diskUsage, Gauge, MemberState, machineUsage } from "../parts/member.js";
import { isNeverStarted, LastMove, modulesServedBy, Progress, Role } from "../parts/roles.js";
import { Sign, SignWord } from "../parts/sign.js";
import { useLayoutEffect } from "../vendor.js";

/** @import { MemberView, ModuleView, QuietTime, Trouble } from "../api.js" */
/** @import { Loaded } from "../parts/loading.js" */

const verbs = () => import("../dialogs/module.js");
const quiet = () => import("../dialogs/quiet.js");

/**
 * The likeliest change. It stays one button, so that it keeps the focus.
 * @param {{module: ModuleView}} props
 */
function MainAction({ module }) {
  if (isNeverStarted(module)) {
    return may("Module/Prim") && html`<a class="button" href="#/modules/${module.name}">${t("firstStart")}</a>`;
  }
  if (!may("Module/Start", module.name)) return null;
  const running = module.mode === "mirror" ? "swap" : "stop";
  const inMaintenance = members.value.filter((each) => each.maintenance).map(({ name }) => name);
  const verb = module.servers.some((each) => each.wanted === "stopped" && !inMaintenance.includes(each.name))
    ? "start"
    : running;
  const isOff = verb === "swap" && module.in_sync.length < 2;
  return html`<${Action} isOff=${isOff} run=${async () => (await verbs())[verb](module)}>${t(verb)}…<//>`;
}

/** @param {{module: ModuleView}} props */
function BackupAndDrill({ module: { name, directories, backup, last_drill: drill } }) {
  const last = backup?.last_success_unix_ms;
  const backupText = last ? t("backupAgo", { age: age(last) }) : t("noBackup");
  const drillText = drill
    ? t(drill.has_passed ? "drillPassed" : "drillFailed", { age: age(drill.at_unix_ms) })
    : t("noDrill");
  return html`
    <small class="safeguards">
      ${directories.length > 0 && html`<a href="#/modules/${name}/backup">${backup?.running_on ? t("backupRunning") : backupText}</a>`}
      ${backup?.failure && html`<span class="state at_risk">${t("backupFailed")}</span>`}
      <span class=${drill && !drill.has_passed ? "state at_risk" : ""}>${drillText}</span>
    </small>`;
}

/** @param {{module: ModuleView}} props */
function ModuleLine({ module }) {
  const sign = liveSign(module.sign);
  return html`
    <li class="module" data-sign=${sign} aria-label=${module.name}>
      <${Sign} sign=${sign} />
      <div class="name">
        <a href="#/modules/${module.name}">${module.name}</a>
        <small><${SignWord} sign=${sign} /> <span>${module.addresses.join(", ")}</span></small>
        ${module.maintenance && html`<span class="badge at_risk">${t("inMaintenance")}</span>`}
      </div>
      <div class="roles">
        ${module.servers.map((server) => html`<${Role} module=${module} server=${server} />`)}
        ${module.mode === "mirror" && html`<${BackupAndDrill} module=${module} />`}
      </div>
      <small class="move"><${LastMove} module=${module} /></small>
      <div class="act"><${MainAction} module=${module} /></div>
      ${module.servers.map((server) => html`<${Progress} server=${server} />`)}
    </li>`;
}

function ModuleList() {
  // A line that changes its place would lose the focus.
  const focused = document.activeElement;
  useLayoutEffect(() => {
    if (focused instanceof HTMLElement && document.activeElement === document.body)
      focused.focus({ preventScroll: true });
  });
  if (modules.value.length === 0)
    return html`<div class="card empty"><h2>${t("noModule")}</h2><p>${t("aboutModules")}</p></div>`;
  /** @param {ModuleView} module */
  const urgency = (module) => ["at_risk", "down"].indexOf(module.sign);
  const sorted = modules.value.toSorted((a, b) => urgency(b) - urgency(a) || a.name.localeCompare(b.name));
  return html`<ul class="list">${sorted.map((module) => html`<${ModuleLine} key=${module.name} module=${module} />`)}</ul>`;
}

/** @param {{member: MemberView}} props */
function ServerLine({ member }) {
  const { name, disks = [], is_witness: isWitness } = member;
  const fullestDisk = disks
    .map(diskUsage)
    .sort((a, b) => b.share - a.share)
    .slice(0, 1);
  const gauges = [...machineUsage(member), ...fullestDisk].map((usage) => html`<${Gauge} ...${usage} detail="" />`);
  const served = modulesServedBy(name).map((module) => module.name);
  const names = served.length > 3 ? t("moduleCount", { count: served.length }) : served.join(", ");
  return html`
    <li class="machine" aria-label=${`${t("server")} ${name}`}>
      <${Sign} sign=${liveSign(member.sign)} />
      <p class="row">
        <span><a class="title" href="#/servers/${name}">${name}</a> <${MemberState} member=${member} /></span>
        ${isWitness && html`<small>${t("member_witness")}</small>`}
        ${names && html`<span class="badge ${isLive.value ? "active" : "unknown"}">${t("runsModules", { names })}</span>`}
      </p>
      ${!isWitness && gauges.length > 0 && html`<div class="gauges">${gauges}</div>`}
    </li>`;
}

/** @param {Trouble} trouble */
function troubleLine({ weight, what, since_unix_ms, next_command, accept_command, accepted }) {
  if (accepted) {
    const { author = "", at_unix_ms = 0, reason } = accepted;
    const by = t("acceptedBy", { name: author.split(",")[0], time: moment(at_unix_ms) });
    return html`
      <li>
        <${Sign} sign=${liveSign("off")} />
        <div>${what && tell(what)}<p class="muted">${by} ${reason}</p></div>
      </li>`;
  }
  return html`
    <li>
      <${Sign} sign=${liveSign(weight === "critical" ? "down" : "at_risk")} />
      <div>
        ${what && tell(what)}
        ${accept_command && html`<p class="muted advice">${t("next")} <code>${next_command}</code></p>`}
        ${accept_command && html`<p class="muted advice">${t("orAccept")} <code>${accept_command}</code></p>`}
      </div>
      ${!accept_command && html`<code class="muted">${next_command}</code>`}
      <small>${t("lasting", { age: age(since_unix_ms) })}</small>
    </li>`;
}

function Troubles() {
  /** @param {Trouble} trouble */
  const order = ({ accepted, weight, id }) => `${accepted ? 1 : 0} ${weight} ${id}`;
  const lines = troubles.value.toSorted((a, b) => order(a).localeCompare(order(b))).map(troubleLine);
  return lines.length > 0 && html`<ul class="list troubles" aria-label=${t("troubles")}>${lines}</ul>`;
}

export function QuietTimes() {
  /** @type {Loaded<QuietTime[]>} */
  const { value = [] } = useAnswer({ path: "/quiet" });
  const running = value.filter((time) => time.until_unix_ms > now.value);
  return running.map(
    (time) => html`
      <p class="box off row">
        ${t("quietUntil", { subject: time.modules.join(", ") || t("wholeCluster"), time: moment(time.until_unix_ms), name: time.author.split(",")[0] })}
        ${may("Access/Quiet", time.modules[0] ?? "*") && html`<${Action} run=${async () => (await quiet()).endQuiet(time)}>${t("endQuiet")}…<//>`}
      </p>`,
  );
}

export const OverviewScreen = () => html`
  <${Troubles} />
  <${QuietTimes} />
  <div class="bar">
    <h1>${t("modules")}</h1>
    ${may("Access/Quiet") && html`<${Action} run=${async () => (await quiet()).beginQuiet()}>${t("quiet")}…<//>`}
    ${may("Module/Install") && isLive.value && html`<a class="button" href="#/new">${t("newModule")}</a>`}
  </div>
  <${ModuleList} />
  <div class="columns wide">
    <section class="stack">
      <div class="bar"><h2>${t("servers")}</h2></div>
      <ul class="list">${members.value.map((member) => html`<${ServerLine} key=${member.id} member=${member} />`)}</ul>
    </section>
    <section class="stack">
      <div class="bar"><h2>${t("recentEvents")}</h2><a href="#/history">${t("allEvents")}</a></div>
      <${Lazy} load=${() => import("../parts/recent-events.js")} />
    </section>
  </div>`;
