// The picture of the cluster, its members, and its settings.

import { changeLease } from "../dialogs/maintenance.js";
import { drain, editMember, invite, removeMember } from "../dialogs/members.js";
import { chooseTiebreaker, testTiebreaker } from "../dialogs/tiebreaker.js";
import { seconds } from "../lib/format.js";
import { html } from "../lib/html.js";
import { isPair, liveSign, members, modules, tiebreaker } from "../lib/picture.js";
import { may } from "../lib/session.js";
import { english, t, word } from "../lib/text.js";
import { Action } from "../parts/loading.js";
import { MemberState } from "../parts/member.js";
import { Fact } from "../parts/plan.js";
import { Sign } from "../parts/sign.js";
import { ClusterPicture } from "./cluster/picture.js";

/** @import { MemberView, TiebreakerView } from "../api.js" */

/** @param {{member: MemberView}} props */
export function MemberActions({ member }) {
  if (!may("Cluster/Set")) return null;
  const { name } = member;
  const hasFarm = modules.value.some(
    ({ mode, servers }) => mode === "farm" && servers.some((each) => each.name === name),
  );
  return html`
    <span class="buttons">
      ${member.is_down && html`<${Action} run=${() => invite(t("replaceTitle", { name }), { replaces: name })}>${t("replace")}…<//>`}
      ${member.is_down && html`<${Action} run=${() => removeMember(member)}>${t("remove")}…<//>`}
      ${(hasFarm || member.is_drained) && html`<${Action} run=${() => drain(member)}>${t(member.is_drained ? "undrain" : "drain")}…<//>`}
      <${Action} run=${() => editMember(member)}>${t("edit")}…<//>
    </span>`;
}

/** @param {MemberView} member */
export function memberFacts(member) {
  const { version } = member;
  const facts = [
    word("member", member.is_witness ? "witness" : "server"),
    t(member.is_voter ? "votes" : "hasNoVote"),
    member.is_leader && t("leadsVotes"),
    member.is_drained && t("drained"),
    member.addresses.join(", "),
    version && t("version", { version }),
  ];
  return facts.filter(Boolean).join(" · ");
}

/** @param {{member: MemberView}} props */
const MemberLine = ({ member }) => html`
  <li aria-label=${member.name}>
    <${Sign} sign=${liveSign(member.sign)} />
    <div>
      <a class="title" href="#/servers/${member.name}">${member.name}</a> <${MemberState} member=${member} /><br />
      <small>${memberFacts(member)}</small>
    </div>
    <${MemberActions} member=${member} />
  </li>`;

function Lease() {
  const leaseMs = members.value.find((member) => member.lease_ms)?.lease_ms;
  if (!leaseMs) return null;
  return html`
    <div class="bar"><h2>${t("leaseProfile")}</h2></div>
    <section class="card row" aria-label=${t("leaseProfile")}>
      <p>${t("lease")} <b>${seconds(leaseMs)}</b>.</p>
      ${may("Maintenance/SetLease") && html`<${Action} run=${() => changeLease(leaseMs)}>${t("changeLease")}…<//>`}
    </section>`;
}

/** @param {{view: TiebreakerView}} props */
function Tiebreaker({ view: { kind, name, holder, is_ready: isReady, servers, risk } }) {
  const isSet = kind !== "none";
  const standing = holder ? t("tieHeld", { server: holder }) : t(isReady ? "tieReady" : "tieNotReady");
  const checks = servers.map(
    ({ server, is_healthy: isHealthy, detail }) =>
      html`<${Fact} sign=${liveSign(isHealthy ? "ready" : "at_risk")}><b>${server}</b> ${english(detail)}<//>`,
  );
  return html`
    <div class="bar">
      <h2>${t("tiebreaker")}</h2>
      ${isSet && may("Cluster/TestTiebreaker") && html`<${Action} run=${testTiebreaker}>${t("testTie")}…<//>`}
      ${may("Cluster/SetTiebreaker") && html`<${Action} run=${chooseTiebreaker}>${t("chooseTie")}…<//>`}
    </div>
    <section class="card stack" aria-label=${t("tiebreaker")}>
      <p><b>${word("tie", kind)}</b> ${name && html`<code>${name}</code>`}</p>
      <${Fact} sign=${liveSign(isReady ? "ready" : "at_risk")}>${isSet || holder ? standing : t("aboutTie_none")}<//>
      ${checks}
      ${risk && html`<${Fact} sign=${liveSign("off")}>${english(risk)}<//>`}
    </section>`;
}

export default function ClusterScreen() {
  const all = members.value;
  const mayInvite = may("Cluster/CreateToken");
  const hasWitness = all.some((each) => each.is_witness);
  return html`
    <div class="bar">
      <h1>${t("screen_cluster")}</h1>
      ${mayInvite && !hasWitness && html`<${Action} run=${() => invite(t("addWitness"), { witness: true })}>${t("addWitness")}…<//>`}
      ${mayInvite && html`<${Action} run=${() => invite(t("addServer"), {})}>${t("addServer")}…<//>`}
    </div>
    ${all.length < 3 && !isPair.value && html`<p class="box off">${t("oneServer")}</p>`}
    <${ClusterPicture} />
    <div class="bar"><h2>${t("members")}</h2></div>
    <ul class="list">${all.map((member) => html`<${MemberLine} key=${member.id} member=${member} />`)}</ul>
    ${mayInvite && all.length > 1 && html`<small>${t("howToLeave")} <code>skcli cluster leave</code></small>`}
    ${isPair.value && tiebreaker.value && html`<${Tiebreaker} view=${tiebreaker.value} />`}
    <${Lease} />`;
}
