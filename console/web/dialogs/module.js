// The verbs of a module. Each carries the epoch that was on the screen when its button was pressed.

import { moment, seconds } from "../lib/format.js";
import { html } from "../lib/html.js";
import { members, modules } from "../lib/picture.js";
import { navigate } from "../lib/place.js";
import { call } from "../lib/rest.js";
import { t } from "../lib/text.js";
import { ask, dryRun } from "../parts/change.js";
import { Field, named, OneOf } from "../parts/fields.js";
import { Fact } from "../parts/plan.js";
import { isNeverStarted, Progress } from "../parts/roles.js";

/** @import { MemberView, ModuleServer, ModuleView, Plan } from "../api.js" */
/** @import { Order } from "../lib/rest.js" */

/** Just after an installation a server cannot count its files yet. */
const COPY_OPENS_WITHIN_MS = 15_000;
const LOOK_EVERY_MS = 500;

/** @param {ModuleView} module @param {string} verb @param {object} json @returns {Order} */
const verbOrder = ({ name, epoch }, verb, json = {}) => ({
  method: "POST",
  path: `/modules/${name}/${verb}`,
  headers: { "If-Match": `"${epoch}"` },
  json,
});

/** @param {ModuleView} module @param {Plan} plan */
function pause({ name, pauses_ms: earlier }, { pause_ms: expected }) {
  if (expected == null)
    return html`<p><strong>${t("pauseUnknown", { name })}</strong><br /><small>${t("pauseUnmeasured")}</small></p>`;
  return html`
    <p>
      <strong>${t("pause", { name, time: seconds(expected) })}</strong><br />
      <small>${t("pausesBefore", { times: earlier.map(seconds).join(" · ") })}</small>
    </p>`;
}

/** The dialog of a switchover covers the page while the guest moves. @param {{name: string}} props */
function Move({ name }) {
  const host = modules.value.find((each) => each.name === name)?.servers.find((each) => each.guest);
  return host && html`<${Progress} server=${host} />`;
}

/** @param {ModuleView} module */
export function swap(module) {
  const { name } = module;
  const server = module.servers.find((each) => each.name !== module.primary)?.name ?? "";
  ask({
    title: t("swapTitle", { name, server }),
    confirm: t("swapNamed", { name }),
    order: () => verbOrder(module, "swap"),
    summary: (plan) => html`
      ${module.servers.some((each) => each.guest) ? html`<${Move} name=${name} />` : pause(module, plan)}
      <${Fact} sign="ready">${t("hasEveryWrite", { server })}<//>`,
  });
}

/** @param {ModuleView} module */
export function restart(module) {
  const { name } = module;
  ask({
    title: t("restartTitle", { name }),
    confirm: t("restartNamed", { name }),
    order: () => verbOrder(module, "restart"),
    summary: (plan) => pause(module, plan),
  });
}

/**
 * @param {"start" | "stop"} verb
 * @param {ModuleView} module
 * @param {string} [server] without it: on all
 */
function startOrStop(verb, module, server) {
  const { name } = module;
  ask({
    title: t(`${verb}Title`, { name, server: server ?? t("allServers") }),
    confirm: t(`${verb}Named`, { name }),
    isDangerous: verb === "stop",
    // The page shows the progress itself, and a reintegration may take hours.
    order: () => ({ ...verbOrder(module, verb, server ? { server } : { all: true }), query: { wait: "0" } }),
  });
}

/** @param {ModuleView} module @param {string} [server] */
export function start(module, server) {
  const stopped = module.servers.filter((each) => each.wanted === "stopped");
  startOrStop("start", module, server ?? (stopped.length === 1 ? stopped[0].name : undefined));
}

/** @param {ModuleView} module @param {string} [server] */
export const stop = (module, server) => startOrStop("stop", module, server);

/**
 * A step that belongs to a change that was just confirmed.
 * @param {string} name
 * @param {string} verb
 * @param {object} json
 */
export const followUp = (name, verb, json) =>
  call({ method: "POST", path: `/modules/${name}/${verb}`, query: { wait: "0" }, json });

/**
 * The second half of a first start. It asks again when that server has files of its own, or cannot tell.
 * @param {string} name
 * @param {string} server
 */
export async function startSecondary(name, server) {
  const order = { method: "POST", path: `/modules/${name}/second`, query: { wait: "0" }, json: { server } };
  const end = Date.now() + COPY_OPENS_WITHIN_MS;
  let plan = await dryRun(order);
  while (plan.has_unknown_risk && Date.now() < end) {
    await new Promise((wake) => setTimeout(wake, LOOK_EVERY_MS));
    plan = await dryRun(order);
  }
  if (plan.risks.length === 0) await call(order);
  else ask({ title: t("startTitle", { name, server }), confirm: t("startOn", { server }), order: () => order });
}

/** @param {{server: string, other: string}} props */
export const FilesCount = ({ server, other }) => html`<p><strong>${t("filesCount", { server, other })}</strong></p>`;

/**
 * The first start, or the choice of a primary where failover is off.
 * @param {ModuleView} module
 * @param {string} server
 */
export function lead(module, server) {
  const { name } = module;
  const other = isNeverStarted(module) && module.servers.find((each) => each.name !== server)?.name;
  ask({
    title: t("startTitle", { name, server }),
    confirm: t("startNamed", { name }),
    order: () => ({ ...verbOrder(module, "prim", { server }), query: { wait: "0" } }),
    summary: () => other && html`<${FilesCount} server=${server} other=${other} />`,
    after: () => other && startSecondary(name, other),
  });
}

/**
 * What each copy has.
 * @param {ModuleView} module
 * @param {ModuleServer} behind
 */
function histories({ name, in_sync }, { name: server, outdated }) {
  const lack = outdated
    ? t("lacksSince", { server, name, time: moment(outdated.at_unix_ms, "medium") })
    : t("lacksWrites", { server, name });
  const holders = members.value.filter((each) => in_sync.includes(each.name));
  const held = holders.map(({ name: server, silent_since_unix_ms: since }) =>
    since == null ? t("hasEveryWrite", { server }) : t("holderSilent", { server, time: moment(since, "medium") }),
  );
  return html`<div class="box down"><strong>${lack}</strong><p>${held.join(" ")}</p><p>${t("keptAside", { server: in_sync.join(", ") })}</p></div>`;
}

/** @param {ModuleView} module @param {ModuleServer} behind */
export function force(module, behind) {
  const [name, server] = [module.name, behind.name];
  ask({
    title: t("forceTitle", { name, server }),
    confirm: t("forceNamed", { name }),
    isDangerous: true,
    initial: { epoch: "", reason: "" },
    trial: verbOrder(module, "force", { server }),
    order: ({ epoch, reason }) => verbOrder(module, "force", { server, epoch: Number(epoch), reason }),
    summary: () => histories(module, behind),
    consent: ({ epoch }, { bind }) => html`
      <div class="columns">
        <${Field} label=${t("typeEpoch", { epoch })} required inputmode="numeric" pattern=${epoch} ...${bind("epoch")} />
        <${Field} label=${t("reason")} required ...${bind("reason")} />
      </div>`,
  });
}

/** @param {ModuleView} module @param {MemberView[]} candidates */
export function place(module, candidates) {
  ask({
    title: t("placeTitle", { name: module.name }),
    confirm: t("addServer"),
    initial: { server: candidates[0].name },
    fields: ({ bind }) => html`<${OneOf} label=${t("server")} options=${named(candidates)} ...${bind("server")} />`,
    order: (json) => ({ ...verbOrder(module, "place", json), query: { wait: "0" } }),
  });
}

/** @param {ModuleView} module @param {boolean} on */
export function switchCheckers(module, on) {
  ask({
    title: t("rulesTitle", { name: module.name }),
    confirm: t(on ? "rulesOn" : "rulesOff"),
    order: () => verbOrder(module, "checkers", { on }),
  });
}

/** @param {ModuleView} module */
export function uninstall({ name, epoch }) {
  ask({
    title: t("uninstallTitle", { name }),
    confirm: t("uninstallNamed", { name }),
    isDangerous: true,
    order: () => ({ method: "DELETE", path: `/modules/${name}`, headers: { "If-Match": `"${epoch}"` } }),
    after: () => navigate("#/overview"),
  });
}
