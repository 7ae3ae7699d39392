// Is all well? One line for each trouble and each module.

import { age, moment } from "../lib/format.js";
import { html } from "../lib/html.js";
import { isLive, liveSign, modules, now, troubles } from "../lib/picture.js";
import { may } from "../lib/session.js";
import { t, tell } from "../lib/text.js";
import { Action, useAnswer } from "../parts/loading.js";
import { isNeverStarted, LastMove, Progress, Role } from "../parts/roles.js";
import { Sign, SignWord } from "../parts/sign.js";
import { useLayoutEffect } from "../vendor.js";

/** @import { ModuleView, QuietTime, Trouble } from "../api.js" */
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
  const verb = module.servers.some((each) => each.wanted === "stopped") ? "start" : running;
  const isOff = verb === "swap" && module.in_sync.length < 2;
  return html`<${Action} isOff=${isOff} run=${async () => (await verbs())[verb](module)}>${t(verb)}…<//>`;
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
      </div>
      <div class="roles">${module.servers.map((server) => html`<${Role} module=${module} server=${server} />`)}</div>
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
  <${ModuleList} />`;
