// Where messages go.

import { html } from "../lib/html.js";
import { language, t, word } from "../lib/text.js";
import { ask } from "../parts/change.js";
import { Authorities, Field, NameField, OneOf, Secret, Select, SomeOf, worded } from "../parts/fields.js";
import { moduleOptions } from "../parts/grant.js";

/** @import { Channel, ChannelView } from "../api.js" */
/** @import { Order } from "../lib/rest.js" */
/** @import { Draft } from "../parts/fields.js" */

const NO_MAIL = { server: "", security: "", from: "", user: "" };

/** @param {{draft: Draft<Required<Channel>>, hasSecret: boolean}} props */
const MailFields = ({ draft: { bind }, hasSecret }) => html`
  <${Field} label=${t("mailUser")} ...${bind("user")} />
  <${Secret} isKept=${hasSecret} ...${bind("secret")} />
  <${Field} label=${t("mailFrom")} ...${bind("from")} />
  <${Select} label=${t("encryption")} ...${bind("security")}
    options=${[["", t("automatic")], ["starttls", "STARTTLS"], ["tls", "TLS"], ["none", t("noEncryption")]]} />`;

/** @param {{draft: Draft<Required<Channel>>, hasSecret: boolean, isNew: boolean}} props */
function ChannelFields({ draft, hasSecret, isNew }) {
  const { values, bind } = draft;
  const { kind } = values;
  return html`
    <${OneOf} label=${t("kind")} options=${worded("channel", ["mail", "webhook", "command"])} ...${bind("kind")} />
    <${Field} label=${word("to", kind)} required ...${bind("to")} />
    ${kind === "mail" && html`<${Field} label=${t("mailServer")} placeholder="localhost" hint=${t("mailServerHint")} ...${bind("server")} />`}
    <div class="columns">
      <${Select} label=${t("tellAbout")} options=${worded("least", ["news", "warning", "critical"])} ...${bind("least")} />
      <${Select} label=${t("language")} options=${worded("language", ["en", "fr"])} ...${bind("language")} />
    </div>
    <details>
      <summary>${t("moreSettings")}</summary>
      <div class="stack">
        <div class="columns">
          ${kind === "mail" && html`<${MailFields} draft=${draft} hasSecret=${hasSecret} />`}
          ${kind === "webhook" && html`<${Secret} label=${t("signingKey")} isKept=${hasSecret} ...${bind("secret")} />`}
          ${isNew && html`<${NameField} required=${false} ...${bind("name")} />`}
        </div>
        <${SomeOf} label=${t("onlyModules")} hint=${t("noneMeansAll")} options=${moduleOptions(values.modules)} ...${bind("modules")} />
        ${kind !== "command" && html`<${Authorities} ...${bind("ca_pem")} />`}
      </div>
    </details>`;
}

/** @param {Required<Channel>} channel @returns {Order} */
const channelOrder = (channel) => ({
  method: "PUT",
  path: `/channels/${encodeURIComponent(channel.name)}`,
  json: channel.kind === "mail" ? channel : { ...channel, ...NO_MAIL },
});

/** @param {string} kind @param {ChannelView[]} others */
function freeName(kind, others) {
  const taken = others.map((each) => each.name);
  let name = kind;
  for (let number = 2; taken.includes(name); number += 1) name = `${kind}-${number}`;
  return name;
}

/** @param {ChannelView[]} others */
export function addChannel(others) {
  /** @type {Required<Channel>} */
  const initial = {
    ...NO_MAIL,
    name: "",
    kind: "mail",
    to: "",
    least: "news",
    language: language.value.code,
    modules: [],
    secret: "",
    ca_pem: "",
  };
  ask({
    title: t("addChannel"),
    confirm: t("addChannel"),
    initial,
    fields: (draft) => html`<${ChannelFields} draft=${draft} isNew />`,
    order: (channel) => channelOrder({ ...channel, name: channel.name || freeName(channel.kind, others) }),
  });
}

/** @param {Required<ChannelView>} view */
export function editChannel({ has_secret, waiting: _waiting, failure: _failure, ...initial }) {
  ask({
    title: t("editTitle", { name: initial.name }),
    confirm: t("save"),
    initial,
    fields: (draft) => html`<${ChannelFields} draft=${draft} hasSecret=${has_secret} />`,
    order: channelOrder,
  });
}
