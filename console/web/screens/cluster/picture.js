// One drawing of the members, their virtual IPs, LANs and replication. Its caption says the same in words.

import { html } from "../../lib/html.js";
import { isLive, isPair, liveSign, members, modules, tiebreaker } from "../../lib/picture.js";
import { t, word } from "../../lib/text.js";
import { flowsOf, linksOf, linksTo } from "../../lib/topology.js";
import { Fact } from "../../parts/plan.js";
import { modulesServedBy } from "../../parts/roles.js";
import { Sign } from "../../parts/sign.js";
import { useLayoutEffect } from "../../vendor.js";
import { Drawing } from "./drawing.js";

/** @import { MemberView } from "../../api.js" */
/** @import { Flow } from "../../lib/topology.js" */
/** @import { Line, Station } from "./drawing.js" */

/** @type {Record<string, string>} */
const FLOW_SIGNS = { in_sync: "ready", standby: "ready", catching_up: "under_way", cut: "down", unknown: "unknown" };

/** @param {MemberView} member @returns {Station} */
function stationOf({ name, sign, maintenance, is_witness: isWitness }) {
  if (isWitness) return { name, sign: liveSign(sign), note: t("member_witness") };
  const services = modulesServedBy(name).flatMap(({ name: module, addresses }) =>
    (addresses.length > 0 ? addresses : [""]).map((address) => ({ module, address })),
  );
  return { name, sign: liveSign(sign), note: t(maintenance ? "inMaintenance" : "member_server"), services };
}

/** @returns {{stations: Station[], wires: Line[]}} */
function network() {
  const all = members.value.toSorted((a, b) => Number(a.is_witness) - Number(b.is_witness) || a.id - b.id);
  const stations = all.map(stationOf);
  const lans = Array.from(
    { length: Math.max(...all.map(({ addresses }) => addresses.length)) },
    (_, index) => index + 1,
  );
  const links = lans.flatMap((lan) => linksOf(all, lan).map((link) => ({ ...link, label: `LAN ${lan}` })));
  const view = isPair.value && tiebreaker.value;
  if (view && view.kind !== "none") {
    // No member has a capital in its name.
    const name = t("tiebreaker");
    stations.push({ name, sign: liveSign(view.is_ready ? "ready" : "at_risk"), note: word("tie", view.kind) });
    links.push(...linksTo(all, view, name).map((link) => ({ ...link, label: "" })));
  }
  return { stations, wires: links.map((link) => ({ ...link, kind: "wire", state: liveSign(link.state) })) };
}

/**
 * One arrow for each direction. The worst flow comes first, and sets its state.
 * @param {Flow[]} flows @returns {Line[]}
 */
const arrowsOf = (flows) =>
  flows
    .filter(({ state }) => state in FLOW_SIGNS)
    .filter((flow, _, all) => flow === all.find(({ servers }) => `${servers}` === `${flow.servers}`))
    .map(({ state, servers: [one, other] }) => ({
      kind: "arrow",
      one,
      other,
      state: FLOW_SIGNS[state],
      label: word("arrow", state),
    }));

/**
 * Names the LANs only where those of a pair differ.
 * @param {{wires: Line[], state: string, title: string}} props
 */
function Faults({ wires, state, title }) {
  const names = wires
    .filter((wire) => wire.state === state)
    .map(({ one, other, label }) => {
      const isPartial = wires.some((wire) => wire.one === one && wire.other === other && wire.state !== state);
      return `${one} – ${other}${isPartial ? ` (${label})` : ""}`;
    });
  const pairs = [...new Set(names)];
  const text = pairs.length > 1 && names.length === wires.length ? t("all") : pairs.join(", ");
  return text && html`<${Fact} sign=${state}><b>${title}</b> <span translate=${false}>${text}</span><//>`;
}

/** @param {{flow: Flow}} props */
function FlowLine({ flow: { state, servers, modules: those } }) {
  const [from, to = "–"] = servers;
  const way =
    state in FLOW_SIGNS && state !== "unknown"
      ? html`<b>${from}</b> <span class="state ${FLOW_SIGNS[state]}">${word("flow", state)}</span> <b>${to}</b>`
      : html`<b>${servers.join(", ")}</b> <span class="state off">${word(those[0].mode === "mirror" ? "flow" : "mode", state)}</span>`;
  const links = those.map(
    ({ name, sign, addresses }) => html`
      <span key=${name} class="role">
        <${Sign} sign=${liveSign(sign)} /><span><a href="#/modules/${name}">${name}</a> <small>${addresses.join(", ")}</small></span>
      </span>`,
  );
  return html`<li data-flow=${state}><p>${way}</p><div class="buttons">${links}</div></li>`;
}

export function ClusterPicture() {
  // A module that moves to another line would lose the focus.
  const focused = document.activeElement?.closest(".flows a")?.getAttribute("href");
  useLayoutEffect(() => {
    const link = focused && document.querySelector(`.flows a[href="${CSS.escape(focused)}"]`);
    if (link instanceof HTMLElement && document.activeElement === document.body) link.focus({ preventScroll: true });
  });
  const { stations, wires } = network();
  const flows = flowsOf(modules.value, isLive.value);
  return html`
    <figure class="card topology">
      <${Drawing} stations=${stations} lines=${[...wires, ...arrowsOf(flows)]} />
      <figcaption>
        <${Faults} wires=${wires} state="down" title=${t("linksCut")} />
        <${Faults} wires=${wires} state="unknown" title=${t("linksUnknown")} />
        ${wires.length > 0 && wires.every(({ state }) => state === "ready") && html`<${Fact} sign="ready">${t("linksWork")}<//>`}
        <ul class="flows" aria-label=${t("modules")}>${flows.map((flow) => html`<${FlowLine} key=${flow.key} flow=${flow} />`)}</ul>
      </figcaption>
    </figure>`;
}
