// The newest picture of the cluster, and whether it is still true.

import { computed, signal } from "../vendor.js";

/** @import { Overview } from "../api.js" */
/** @import { Refusal } from "./rest.js" */
/** @import { Signal } from "../vendor.js" */

const EVENTS_MAX = 50;

/** @type {Signal<Overview | undefined>} */
export const picture = signal();
/**
 * Why the picture is old.
 * @type {Signal<{of: "server" | "daemon", since: number, refusal?: Refusal} | undefined>}
 */
export const silence = signal();
/** Grows when the answers of other routes may have changed. */
export const revision = signal(0);

export const modules = computed(() => picture.value?.modules ?? []);
export const members = computed(() => picture.value?.members ?? []);
/** Two servers and no witness. */
export const isPair = computed(() => members.value.length === 2 && !members.value.some((each) => each.is_witness));
export const tiebreaker = computed(() => picture.value?.tiebreaker);
export const troubles = computed(() => picture.value?.troubles ?? []);
export const newestEvent = computed(() => picture.value?.events[0]?.id);
export const isLive = computed(() => picture.value !== undefined && !silence.value);

/**
 * What is old is never shown as good.
 * @param {string} sign
 */
export const liveSign = (sign) => (isLive.value ? sign : "unknown");

/** The clock of the server, because that of the browser may be wrong. */
export const now = signal(Date.now());
export const today = computed(() => new Date(now.value).toDateString());
let aheadMs = 0;

/** @param {number} unixMs */
export function setClock(unixMs) {
  aheadMs = unixMs - Date.now();
  now.value = unixMs;
}

setInterval(() => {
  now.value = Date.now() + aheadMs;
}, 1000);

/**
 * @template T
 * @param {T[]} list
 * @param {T} item
 * @param {keyof T} key
 */
function put(list, item, key) {
  const index = list.findIndex((each) => each[key] === item[key]);
  return index < 0 ? [...list, item] : list.with(index, item);
}

/**
 * What each event of the stream replaces.
 * @type {Record<string, (old: Overview, data: any) => Partial<Overview>>}
 */
export const UPDATES = {
  beat: (_, beat) => beat,
  event: (old, event) => ({ events: [event, ...old.events.filter(({ id }) => id !== event.id)].slice(0, EVENTS_MAX) }),
  module: (old, module) => ({ modules: put(old.modules, module, "name") }),
  member: (old, member) => ({ members: put(old.members, member, "name") }),
  trouble: (old, trouble) => ({ troubles: put(old.troubles, trouble, "id") }),
  gone: (old, { kind, id }) => ({
    modules: old.modules.filter((each) => kind !== "module" || each.name !== id),
    members: old.members.filter((each) => kind !== "member" || each.name !== id),
    troubles: old.troubles.filter((each) => kind !== "trouble" || each.id !== id),
  }),
};
