// The state and the resource usage of a member.

import { age, decimal, percent, size } from "../lib/format.js";
import { html } from "../lib/html.js";
import { isLive, liveSign } from "../lib/picture.js";
import { t } from "../lib/text.js";
import { SignWord } from "./sign.js";

/** @import { DiskView, MemberView } from "../api.js" */
/** @import { Children } from "../vendor.js" */

/** @typedef {{label: Children, share: number, value: string, detail: string}} Usage */

const HIGH_SHARE = 0.9;

/** @param {{member: MemberView}} props */
export function MemberState({ member }) {
  const since = member.silent_since_unix_ms;
  return html`
    ${member.maintenance ? html`<span class="badge at_risk">${t("inMaintenance")}</span>` : html`<${SignWord} sign=${liveSign(member.sign)} />`}
    ${since != null && html` <small>${t(member.is_down ? "silentFor" : "unknownFor", { age: age(since) })}</small>`}`;
}

/** @param {string} label @param {number} used @param {number} total @returns {Usage} */
function byteUsage(label, used, total) {
  const share = used / (total || 1);
  return { label, share, value: percent(100 * share), detail: t("partOf", { part: size(used), whole: size(total) }) };
}

/** @param {DiskView} disk */
export const diskUsage = ({ used_bytes: used, free_bytes: free }) => byteUsage(t("disk"), used, used + free);

/** @param {MemberView} member @returns {Usage[]} */
export function machineUsage({ machine }) {
  if (!machine) return [];
  const [load, count] = [machine.load_hundredths / 100, machine.processors];
  return [
    { label: t("load"), share: load / (count || 1), value: decimal(load, 2), detail: t("processors", { count }) },
    byteUsage(t("memory"), machine.memory_used_bytes, machine.memory_bytes),
  ];
}

/** @param {Usage} props */
export function Gauge({ label, share, value, detail }) {
  const level = share >= HIGH_SHARE ? "at_risk" : "";
  return html`
    <div class="gauge ${isLive.value ? level : "unknown"}">
      <p class="row"><span>${label}</span> <b>${value}</b></p>
      <progress value=${share} aria-hidden="true" />
      ${detail && html`<small>${detail}</small>`}
    </div>`;
}
