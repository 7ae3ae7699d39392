// What each server does for a module, in a few words.

import { age, duration, moment, percent, seconds, size } from "../lib/format.js";
import { html } from "../lib/html.js";
import { isLive, liveSign, members, modules } from "../lib/picture.js";
import { t, word } from "../lib/text.js";
import { Sign } from "./sign.js";

/** @import { GuestView, ModuleServer, ModuleView } from "../api.js" */

const BUCKETS = 1024;

/** @param {ModuleView} module */
export const isNeverStarted = (module) => module.mode === "mirror" && module.in_sync.length === 0;

/** @param {string} name of a server */
export const modulesServedBy = (name) =>
  modules.value.filter(({ servers }) => servers.some((server) => server.name === name && server.takes_clients));

/** @param {GuestView} guest */
export const guestState = ({ state }) => word("guest", state.replace(" ", "_")).replace("_", " ");

/** @param {GuestView} guest */
export const guestFacts = (guest) =>
  [guestState(guest), `${guest.processors} vCPU`, size(guest.memory_bytes)].join(" · ");

/** @param {ModuleServer} server */
const isCatchingUp = (server) => server.reintegration != null && server.reintegration.phase !== "done";

/** @param {ModuleView} module @param {ModuleServer} server */
function role(module, server) {
  const member = members.value.find((each) => each.name === server.name);
  const since = server.unknown_since_unix_ms;
  if (since != null) return t(member?.is_down ? "silentFor" : "unknownFor", { age: age(since) });
  if (server.guest) return t("hostsGuest", { facts: guestFacts(server.guest) });
  if (server.takes_clients) {
    return server.buckets == null
      ? t("serves")
      : t("servesShare", { share: percent((100 * server.buckets) / BUCKETS) });
  }
  if (member?.maintenance || (module.maintenance && module.primary === server.name)) return t("inMaintenance");
  if (isCatchingUp(server)) return t("catchesUp");
  if (server.state === "SECOND" && module.in_sync.includes(server.name)) return t("upToDate");
  if (module.backup?.running_on === server.name) return t("backingUp");
  if (server.state === "UP" && member?.is_drained) return t("drained");
  return server.state === "WAIT" && server.sign !== "under_way" ? t("waits") : word("sign", server.sign);
}

/** @param {{module: ModuleView, server: ModuleServer}} props */
export const Role = ({ module, server }) => html`
  <span class="role ${server.takes_clients && isLive.value ? "serving" : ""}">
    <${Sign} sign=${liveSign(server.sign)} />
    <span><b>${server.name}</b> ${role(module, server)} ${server.takes_clients && html`<small lang="en">${server.state}</small>`}</span>
  </span>`;

/**
 * Only the comparison has a per cent; the other steps have a name.
 * @param {{server: ModuleServer}} props
 */
export function Progress({ server }) {
  const moved = server.guest?.move_percent;
  if (moved != null)
    return html`<label class="progress"><progress max="100" value=${moved} />${t("guestMoves", { share: percent(moved) })}</label>`;
  if (!server.reintegration || !isCatchingUp(server)) return null;
  const { phase, percent: done, time_left_ms: left, limited_by: limit } = server.reintegration;
  const figures = [
    done != null && percent(done),
    t("partOf", { part: size(server.reintegration_done_bytes), whole: size(server.reintegration_bytes) }),
    left != null && t("timeLeft", { time: duration(left) }),
    limit && word("limit", limit),
  ];
  const facts = [word("phase", phase), ...(phase === "comparing" ? figures : [])].filter(Boolean);
  return html`<label class="progress"><progress max="100" value=${done ?? 0} />${facts.join(" · ")}</label>`;
}

/** @param {{module: ModuleView}} props */
export function LastMove({ module }) {
  const { stopped, last_move: move, last_gap_ms: gap } = module;
  if (isNeverStarted(module)) return t("neverStarted");
  if (stopped) return t("stoppedBy", { name: stopped.author.split(",")[0], time: moment(stopped.at_unix_ms) });
  if (!move) return word("mode", module.mode);
  const hasMoved = !["primary_claimed", "primary_resumed", "took_over"].includes(move.kind);
  return html`
    <a href="#/modules/${module.name}/why">${t(hasMoved ? "moved" : "started", { time: moment(move.at_unix_ms) })}</a>
    ${hasMoved && gap ? html` <span>${t("gap", { time: seconds(gap) })}</span>` : null}`;
}
