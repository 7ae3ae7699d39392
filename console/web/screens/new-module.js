// From a running service, a template or a .safe file to a module that runs.

import { FilesCount, followUp, startSecondary } from "../dialogs/module.js";
import { RunningServices } from "../dialogs/protect.js";
import { keptDraft } from "../lib/drafts.js";
import { html } from "../lib/html.js";
import { isLive, members } from "../lib/picture.js";
import { navigate } from "../lib/place.js";
import { english, t, word } from "../lib/text.js";
import { ask } from "../parts/change.js";
import { binder, Field, NameField, named, OneOf, PackageButton, SomeOf } from "../parts/fields.js";
import { Form } from "../parts/form.js";
import { loaded, useAnswer } from "../parts/loading.js";
import { Copyable } from "../parts/plan.js";
import { useLayoutEffect } from "../vendor.js";
import { own } from "./module/texts.js";

/** @import { Bound } from "../parts/fields.js" */
/** @import { TemplateView, WordView } from "../api.js" */
/** @import { Draft } from "../parts/fields.js" */
/** @import { Loaded } from "../parts/loading.js" */

/** @typedef {{name: string, servers: string[], first: string, words: Record<string, string>}} Wish */
/** @typedef {{template?: TemplateView, file?: File}} Source */

/** @returns {Bound<{source: Source, wish: Wish, isUntouched?: true} | undefined>} */
const unfinished = () => keptDraft("new module");

/** @param {WordView} macro @param {Wish} wish */
const valueOfWord = (macro, { name, words }) => words[macro.name] ?? macro.default.replace("@NAME@", name);

/** @param {TemplateView} [template] */
const replicates = (template) => template?.mode === "mirror";

/** @param {string} text */
const forShell = (text) => (/^[\w./:@-]*$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`);

/**
 * The mode of a file is not known before it is installed, so its own screen offers the first start.
 * @param {Source} source
 * @param {Wish} wish
 */
function install({ template, file }, wish) {
  const { name, servers, first } = wish;
  const other = servers.find((server) => server !== first);
  const words = Object.fromEntries(template?.words.map((each) => [each.name, valueOfWord(each, wish)]) ?? []);
  const json = template && { template: template.name, words };
  const isMirror = replicates(template);
  const starts = isMirror ? servers.includes(first) : template !== undefined;
  ask({
    title: t("installTitle", { name }),
    confirm: t(starts ? "installAndStart" : "installNamed", { name }),
    order: () => ({ method: "POST", path: "/modules", query: { name, servers: servers.join(",") }, json, file }),
    summary: () => starts && isMirror && html`<${FilesCount} server=${first} other=${other} />`,
    async after() {
      unfinished().set(undefined);
      navigate(`#/modules/${name}`);
      if (!starts) return;
      if (!isMirror) return followUp(name, "start", { all: true });
      await followUp(name, "prim", { server: first });
      if (other) await startSecondary(name, other);
    },
  });
}

/** @param {{template: TemplateView, draft: Draft<Wish>}} props */
function Words({ template, draft: { values, bind } }) {
  return template.words.map(
    (each) => html`
      <${Field} label=${word("macro", each.name)} hint=${english(each.meaning)} required value=${valueOfWord(each, values)}
        set=${(/** @type {string} */ typed) => bind("words").set({ ...values.words, [each.name]: typed })} />`,
  );
}

/** @param {{template: TemplateView, wish: Wish}} props */
function Preparation({ template, wish }) {
  const line = template.preparation.replace(/%(\w+)%/g, (whole, name) => {
    const found = template.words.find((each) => each.name === name);
    return found ? forShell(valueOfWord(found, wish)) : whole;
  });
  return html`<div><h3>${t("preparation")}</h3><${Copyable} text=${line} /></div>`;
}

const hosts = () => members.value.filter((each) => !each.is_witness);

/** @param {Source} source */
function choose(source) {
  const { template, file } = source;
  const servers = (replicates(template) ? hosts().slice(0, 2) : hosts()).map((each) => each.name);
  const name = template?.name ?? file?.name.replace(/\.\w+$/, "") ?? "";
  unfinished().set({ source, wish: { name, servers, first: "", words: {} }, isUntouched: true });
}

/** @param {{source: Source, values: Wish}} props */
function Details({ source, values }) {
  const { template, file } = source;
  const isMirror = replicates(template);
  const bind = binder(values, (wish) => unfinished().set({ source, wish }));
  const draft = { values, bind };
  const back = () => unfinished().set(undefined);
  const firsts = [...values.servers.map((server) => [server, server]), ["-", t("decideLater")]];
  useLayoutEffect(() => document.querySelector("input")?.select(), []);
  return html`
    <${Form} class="card stack" label="${t("check")}…" isOff=${!isLive.value || values.servers.length === 0} run=${() => install(source, values)}
      beside=${html`<button type="button" onClick=${back}>${t("back")}</button>`}>
      <h2>${template ? word("template", template.name) : file?.name}</h2>
      ${template && html`<p class="muted" lang="en">${template.about}</p>`}
      <div class="columns"><${NameField} ...${bind("name")} />${template && html`<${Words} template=${template} draft=${draft} />`}</div>
      <${SomeOf} label=${t("servers")} options=${named(hosts())} ...${bind("servers")} />
      ${isMirror && html`<${OneOf} label=${t("whoseFiles")} hint=${t("whoseFilesHint")} options=${firsts} ...${bind("first")} />`}
      ${template?.preparation && html`<${Preparation} template=${template} wish=${values} />`}
    <//>`;
}

/** @param {TemplateView} a @param {TemplateView} b */
const byTitle = (a, b) => word("template", a.name).localeCompare(word("template", b.name));

export default function NewModuleScreen() {
  /** @type {Loaded<TemplateView[]>} */
  const templates = useAnswer({ path: "/templates" });
  const { source, wish } = unfinished().value ?? {};
  /** @param {TemplateView} template */
  const tile = (template) => html`
    <button class="card tile" onClick=${() => choose({ template })}>
      <b>${word("template", template.name)}</b> <small lang="en">${template.about.split(/[.;:] /)[0].replace(/\.?$/, ".")}</small>
    </button>`;
  return html`
    <div class="bar">
      <h1>${t("newModule")} <small>${t("step", { step: source ? 2 : 1 })}</small></h1>
      ${!source && html`<${PackageButton} label=${t("choosePackage")} take=${(/** @type {File} */ file) => choose({ file })} />`}
    </div>
    ${source && html`<${Details} source=${source} values=${wish} />`}
    ${!source && html`<${RunningServices} /><h2>${own("fromTemplate")}</h2>`}
    ${!source && loaded(templates, (all) => html`<div class="columns">${all.toSorted(byTitle).map(tile)}</div>`)}`;
}
