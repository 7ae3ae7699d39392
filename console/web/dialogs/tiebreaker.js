// How a pair breaks ties, and the step by hand when nothing does.

import { html } from "../lib/html.js";
import { members, picture, tiebreaker } from "../lib/picture.js";
import { t, word } from "../lib/text.js";
import { ask } from "../parts/change.js";
import { openDialog, Told } from "../parts/dialog.js";
import { binder, Check, Field } from "../parts/fields.js";
import { Action } from "../parts/loading.js";
import { Fact } from "../parts/plan.js";
import { invite } from "./members.js";

/** @import { Order } from "../lib/rest.js" */

const PATH = "/cluster/tiebreaker";

/** @param {object} json @returns {Order} */
const setOrder = (json) => ({ method: "PUT", path: PATH, json });

/** Each dry run makes both servers call the store, the switches or the router. */
const setting = (/** @type {string} */ kind) => ({
  title: word("tie", kind),
  confirm: t("useTie"),
  isTriedByHand: true,
});

/** @param {string} store */
const isBucket = (store) => store.startsWith("s3://");
/** @param {string} store */
const needsKey = (store) => store.includes("://");

function setStore() {
  ask({
    ...setting("store"),
    initial: { store: "", endpoint: "", region: "", secret_file: "" },
    fields: ({ values: { store }, bind }) => html`
      <${Field} label=${t("storePlace")} hint=${t("storePlaceHint")} required ...${bind("store")} />
      ${isBucket(store) && html`<${Field} label=${t("storeEndpoint")} type="url" ...${bind("endpoint")} />`}
      ${isBucket(store) && html`<${Field} label=${t("storeRegion")} ...${bind("region")} />`}
      ${needsKey(store) && html`<${Field} label=${t("secretFile")} hint=${t("secretFileHint")} required ...${bind("secret_file")} />`}`,
    order: ({ store, endpoint, region, secret_file }) =>
      setOrder({ store, ...(isBucket(store) && { endpoint, region }), ...(needsKey(store) && { secret_file }) }),
  });
}

function setSwitch() {
  const servers = members.value.map(({ name }) => name);
  ask({
    ...setting("switch"),
    initial: { switch: "", options: Object.fromEntries(servers.map((server) => [server, ""])) },
    fields: ({ values, bind }) => {
      const file = binder(values.options, bind("options").set);
      return html`
        <${Field} label=${t("switchAgent")} hint=${t("switchAgentHint")} required ...${bind("switch")} />
        ${servers.map((server) => html`<${Field} label=${t("switchFile", { server })} hint=${t("secretFileHint")} required ...${file(server)} />`)}`;
    },
    order: setOrder,
  });
}

function setRouter() {
  ask({
    ...setting("router"),
    initial: { router: "", accept_split_brain: false },
    fields: ({ bind }) => html`
      <p>${t("aboutTie_router")}</p>
      <${Field} label=${t("routerAddress")} required ...${bind("router")} />
      <${Check} label=${t("acceptSplit")} required ...${bind("accept_split_brain")} />`,
    order: setOrder,
  });
}

function unset() {
  ask({
    title: t("unsetTieTitle"),
    confirm: t("unsetTie"),
    isDangerous: true,
    order: () => ({ method: "DELETE", path: PATH }),
  });
}

const CHOICES = {
  witness: () => invite(t("addWitness"), { witness: true }),
  store: setStore,
  switch: setSwitch,
  router: setRouter,
  none: unset,
};

/** One line for each way to break ties. */
export function TieChoices() {
  const present = tiebreaker.value?.kind ?? "none";
  const lines = Object.entries(CHOICES).map(
    ([kind, run]) => html`
      <li aria-label=${word("tie", kind)}>
        <div><b>${word("tie", kind)}</b> ${kind === present && t("inForce")}<br /><small>${word("aboutTie", kind)}</small></div>
        ${(kind !== "none" || present !== "none") && html`<${Action} run=${run}>${t("chooseTie")}…<//>`}
      </li>`,
  );
  return html`<ul class="list">${lines}</ul>`;
}

export const chooseTiebreaker = () => openDialog(t("howTies"), html`<${Told}><${TieChoices} /><//>`);

export function testTiebreaker() {
  ask({ title: t("testTieTitle"), confirm: t("testTie"), order: () => ({ method: "POST", path: `${PATH}/test` }) });
}

export function seize() {
  const server = picture.value?.answered_by ?? "";
  const other = members.value.find((each) => !each.is_witness && each.name !== server)?.name ?? "";
  /** @param {object} json @returns {Order} */
  const order = (json) => ({ method: "POST", path: `${PATH}/seize`, json });
  ask({
    title: t("seizeTitle", { server }),
    confirm: t("seizeNamed", { server }),
    isDangerous: true,
    followsEvents: true,
    initial: { reason: "" },
    trial: order({}),
    order,
    summary: () => html`<${Fact} sign="at_risk">${t("seizeCheck", { other })}<//>`,
    consent: (_, { bind }) => html`<${Field} label=${t("reason")} required ...${bind("reason")} />`,
  });
}
