// Changes of the members of the cluster.

import { html } from "../lib/html.js";
import { members } from "../lib/picture.js";
import { navigate, route } from "../lib/place.js";
import { call } from "../lib/rest.js";
import { t } from "../lib/text.js";
import { ask } from "../parts/change.js";
import { openDialog, Told } from "../parts/dialog.js";
import { Check, Field, listOf, NameField } from "../parts/fields.js";
import { Form } from "../parts/form.js";
import { loaded, useLoad } from "../parts/loading.js";
import { Copyable, Fact } from "../parts/plan.js";
import { Proof, prove, wantsPassword } from "../parts/proof.js";
import { useRef, useState } from "../vendor.js";

/** @import { Done, MemberView } from "../api.js" */
/** @import { Order } from "../lib/rest.js" */
/** @import { Loaded } from "../parts/loading.js" */

/**
 * Makes a token and shows the line to paste. The members change only when somebody runs that line.
 * @param {{witness?: boolean, replaces?: string}} props
 */
export function JoinLine({ witness, replaces }) {
  /** @type {Order} */
  const order = { method: "POST", path: "/cluster/tokens", json: { witness, replaces } };
  const [attempt, setAttempt] = useState(0);
  const [password, setPassword] = useState("");
  /** @type {Loaded<Done>} */
  const token = useLoad(() => call(order), [attempt]);
  const known = useRef(members.value.map(({ id }) => id));
  const joined = members.value.find(({ id }) => !known.current.includes(id));
  async function wake() {
    await prove(password);
    setAttempt(attempt + 1);
  }
  if (wantsPassword(token.error))
    return html`<${Form} label=${t("goOn")} run=${wake}><${Proof} takesFocus value=${password} set=${setPassword} /><//>`;
  return loaded(
    token,
    ({ command }) => html`
      <p>${t("pasteLine")}</p>
      <${Copyable} text=${command} />
      <small>${t("tokenRisk")} ${replaces && t("replaceHint", { name: replaces })}</small>
      <div role="status">
        <${Fact} sign=${joined ? "ready" : "under_way"}>${joined ? t("hasJoined", { name: joined.name }) : t("waitsForJoin")}<//>
      </div>`,
  );
}

/** @param {string} title @param {Parameters<typeof JoinLine>[0]} wish */
export const invite = (title, wish) => openDialog(title, html`<${Told}><${JoinLine} ...${wish} /><//>`);

/** @param {MemberView} member */
export function editMember({ name, addresses }) {
  ask({
    title: t("editTitle", { name }),
    confirm: t("save"),
    initial: { name, addresses: addresses.join(", ") },
    fields: ({ bind }) => html`
      <${NameField} ...${bind("name")} />
      <${Field} label=${t("addresses")} hint=${t("addressesHint")} required ...${bind("addresses")} />`,
    order: (values) => ({
      method: "PATCH",
      path: `/cluster/members/${name}`,
      json: { name: values.name, addresses: listOf(values.addresses) },
    }),
    after: (_, values) => route.value[0] === "servers" && navigate(`#/servers/${values.name}`),
  });
}

/** @param {MemberView} member */
export function removeMember({ name }) {
  ask({
    title: t("removeTitle", { name }),
    confirm: t("removeNamed", { name }),
    isDangerous: true,
    followsEvents: true,
    initial: { acceptsLoss: false },
    fields: ({ bind }) => html`<${Check} label=${t("acceptLoss", { name })} ...${bind("acceptsLoss")} />`,
    order: ({ acceptsLoss }) => ({
      method: "DELETE",
      path: `/cluster/members/${name}`,
      query: { accept_loss: `${acceptsLoss}` },
    }),
  });
}

/** @param {MemberView} member */
export function drain({ name, is_drained: undo }) {
  ask({
    title: t(undo ? "undrainTitle" : "drainTitle", { name }),
    confirm: t(undo ? "undrain" : "drain"),
    followsEvents: true,
    order: () => ({ method: "POST", path: `/cluster/members/${name}/drain`, query: { wait: "0" }, json: { undo } }),
  });
}
