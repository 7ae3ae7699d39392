// Behind a one-time link: a new cluster, a place in another one, or a password.

import { JoinLine } from "../dialogs/members.js";
import { TieChoices } from "../dialogs/tiebreaker.js";
import { html } from "../lib/html.js";
import { admit } from "../lib/login.js";
import { Mistake } from "../lib/mistake.js";
import { isPair, members } from "../lib/picture.js";
import { dialog, link } from "../lib/place.js";
import { call } from "../lib/rest.js";
import { t } from "../lib/text.js";
import { dryRun } from "../parts/change.js";
import { Entrance } from "../parts/entrance.js";
import { Field, listOf, NameField, NewPassword, Select, useDraft, worded } from "../parts/fields.js";
import { Form } from "../parts/form.js";
import { loaded, useLoad, Waiting } from "../parts/loading.js";
import { PlanView } from "../parts/plan.js";
import { useState } from "../vendor.js";

/** @import { LoginOptions, Plan } from "../api.js" */
/** @import { Order } from "../lib/rest.js" */
/** @import { Draft } from "../parts/fields.js" */
/** @import { Loaded } from "../parts/loading.js" */
/** @import { Children } from "../vendor.js" */

const MEMBER_PORT = 9453;

/** @param {string} path @param {object} json @returns {Order} */
const withLink = (path, json = {}) => ({ method: "POST", path, json: { link: link.value, ...json } });

function leave() {
  sessionStorage.removeItem("link");
  link.value = null;
}

/** @param {string} label @param {() => void} run */
const otherWay = (label, run) => html`<button type="button" onClick=${run}>${label}</button>`;

/** @param {{label: string, before?: () => Promise<void>, after: () => void, beside?: Children, children: Children}} props */
function AccountForm({ before, after, children, ...rest }) {
  const { values, bind } = useDraft({ name: "", password: "" });
  async function enter() {
    await before?.();
    admit(await call(withLink("/enter", values)));
    sessionStorage.removeItem("link");
    after();
  }
  return html`
    <${Form} run=${enter} ...${rest}>
      <${NameField} label=${t("yourName")} autocomplete="username" ...${bind("name")} />
      <${NewPassword} ...${bind("password")} />
      ${children}
    <//>`;
}

/** @typedef {{name: string, server: string, addresses: string, lease: string, line: string, joins: boolean}} Founding */

/** @param {Founding} values */
function foundingOrder({ name, server, lease, line, joins, ...values }) {
  const addresses = listOf(values.addresses);
  if (!joins) return withLink("/cluster", { name, server, addresses, lease });
  const [, address, token, replaces] =
    line.replaceAll("'", "").match(/join\s+(\S+)\s+(\S+)(?:\s+--replaces\s+(\S+))?/) ?? [];
  if (!token) throw new Mistake(t("joinLineHint"));
  return withLink("/cluster/join", { address, token, replaces, server, addresses });
}

/** @param {{draft: Draft<Founding>, run: () => unknown}} props */
function ClusterForm({ draft: { values, bind }, run }) {
  const { joins } = values;
  return html`
    <${Form} label=${t("goOn")} run=${run} beside=${otherWay(t(joins ? "foundInstead" : "joinInstead"), () => bind("joins").set(!joins))}>
      ${joins && html`<${Field} label=${t("joinLine")} hint=${t("joinLineHint")} required ...${bind("line")} />`}
      ${!joins && html`<${NameField} label=${t("clusterName")} ...${bind("name")} />`}
      <${Field} label=${t("serverName")} required ...${bind("server")} />
      <${Field} label=${t("addresses")} hint=${t("addressesHint")} required ...${bind("addresses")} />
      ${!joins && html`<${Select} label=${t("lease")} options=${worded("lease", ["default", "fast", "wide"])} ...${bind("lease")} />`}
    <//>`;
}

const SecondServer = () => html`
  <${Entrance} title=${t("secondServer")} step=${3}>
    ${members.value.length > 0 ? html`<${JoinLine} />` : html`<${Waiting} />`}
    ${isPair.value && html`<h2>${t("howTies")}</h2><${TieChoices} />`}
    <div class="buttons"><button class="primary" onClick=${leave}>${t("toOverview")}</button></div>
  <//>
  ${dialog.value}`;

/** @param {{server: string}} props */
function FreshServer({ server }) {
  const draft = useDraft({
    name: "",
    server,
    addresses: `${location.hostname}:${MEMBER_PORT}`,
    lease: "default",
    line: "",
    joins: false,
  });
  const [plan, setPlan] = useState(/** @type {Plan | undefined} */ (undefined));
  const [isMember, setMember] = useState(false);
  const [hasEntered, setEntered] = useState(false);
  const check = async () => setPlan(await dryRun(foundingOrder(draft.values)));
  async function becomeMember() {
    // The cluster stays when the name of the person is refused afterwards.
    if (!isMember) await call(foundingOrder(draft.values));
    setMember(true);
  }
  if (hasEntered) return html`<${SecondServer} />`;
  if (!plan)
    return html`<${Entrance} title=${t("welcome")} step=${1}><${ClusterForm} draft=${draft} run=${check} /><//>`;
  const back = !isMember && otherWay(t("back"), () => setPlan(undefined));
  if (draft.values.joins) {
    return html`
      <${Entrance} title=${t("join")} step=${2}>
        <${Form} label=${t("join")} run=${() => becomeMember().then(leave)} beside=${back}><${PlanView} plan=${plan} /><//>
      <//>`;
  }
  return html`
    <${Entrance} title=${t("firstAdministrator")} step=${2}>
      <${AccountForm} label=${t("found", { name: draft.values.name })} before=${becomeMember} after=${() => setEntered(true)} beside=${back}>
        <${PlanView} plan=${plan} />
      <//>
    <//>`;
}

export default function WelcomeScreen() {
  /** @type {Loaded<LoginOptions>} */
  const { value: options, error } = useLoad(() => dryRun(withLink("/enter")).then(() => call({ path: "/login" })), []);
  if (error) {
    return html`
      <${Entrance} title=${t("welcome")}>${loaded({ error }, String)}<p>${otherWay(t("logIn"), leave)}</p><//>`;
  }
  if (!options) return html`<main><${Waiting} /></main>`;
  if (!options.has_cluster) return html`<${FreshServer} server=${options.server} />`;
  return html`
    <${Entrance} title=${t("welcome")}>
      <p>${t(options.has_users ? "linkResets" : "linkMakesFirst")}</p>
      <${AccountForm} label=${t("setPassword")} after=${leave} />
    <//>`;
}
