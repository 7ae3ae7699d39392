// The settings of a module as a form or as files, and their earlier versions.

import { saveAnswer } from "../../lib/download.js";
import { keptDraft } from "../../lib/drafts.js";
import { moment } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { isLive } from "../../lib/picture.js";
import { Refusal } from "../../lib/rest.js";
import { may } from "../../lib/session.js";
import { english, t } from "../../lib/text.js";
import { ask, dryRun } from "../../parts/change.js";
import { OneOf, PackageButton, worded } from "../../parts/fields.js";
import { Form } from "../../parts/form.js";
import { Action, Lazy, loaded, useAnswer } from "../../parts/loading.js";
import { useLayoutEffect, useState } from "../../vendor.js";
import { SettingsForm } from "./settings-form.js";

/** @import { ModuleView, Settings } from "../../api.js" */
/** @import { Order } from "../../lib/rest.js" */
/** @import { Bound } from "../../parts/fields.js" */
/** @import { Loaded } from "../../parts/loading.js" */
/** @import { Fault } from "./code.js" */

const CONFIGURATION = "conf/userconfig.xml";

/**
 * The first mistake in the configuration. Every other refusal is left to the dialog.
 * @param {string} name
 * @param {Record<string, string>} files
 * @returns {Promise<Fault | undefined>}
 */
async function faultIn(name, files) {
  if (!(CONFIGURATION in files)) return undefined;
  const error = await dryRun({ method: "PUT", path: `/modules/${name}/settings`, json: { files } }).catch((it) => it);
  if (!(error instanceof Refusal)) return undefined;
  const { line, column, why } = error.kind === "bad_package" ? error.problem.fields : {};
  return why ? { line: Number(line), column: Number(column), why } : undefined;
}

/**
 * @param {string} name
 * @param {Settings} seen
 * @param {Pick<Order, "json" | "file">} content
 * @param {() => void} [after]
 */
function configure(name, seen, content, after) {
  ask({
    title: t("applyTitle", { name }),
    confirm: t("applyNamed", { name }),
    order: () => ({ method: "PUT", path: `/modules/${name}/settings`, query: { replaces: seen.hash }, ...content }),
    after,
  });
}

/**
 * Edits keep the version on which they began, so the daemon notices when somebody else was faster.
 * @param {string} name
 * @param {Settings} settings
 */
function editsOf(name, settings) {
  /** @type {Bound<{base: Settings, files: Record<string, string>} | undefined>} */
  const kept = keptDraft(`settings of ${name}`);
  const { base, files } = kept.value ?? { base: settings, files: {} };
  /** @param {Settings} on @param {Record<string, string>} texts */
  function keep(on, texts) {
    const changed = Object.entries(texts).filter(([path, text]) => text !== on.files[path]);
    kept.set(changed.length > 0 ? { base: on, files: Object.fromEntries(changed) } : undefined);
  }
  /** @param {string} path @returns {Bound<string>} */
  const bind = (path) => ({
    value: files[path] ?? base.files[path] ?? "",
    set: (text) => keep(base, { ...files, [path]: text }),
  });
  return {
    base,
    files,
    bind,
    /** @param {string} path */
    drop: (path) => keep(base, Object.fromEntries(Object.entries(files).filter(([each]) => each !== path))),
    isChanged: kept.value !== undefined,
    undo: () => kept.set(undefined),
    carryOver: () => keep(settings, files),
  };
}

/** @param {{carryOver: () => void}} props */
const Overtaken = ({ carryOver }) => html`
  <p class="box at_risk row">${t("overtaken")}<button type="button" onClick=${carryOver}>${t("keepEdits")}</button></p>`;

/** @param {{module: ModuleView, settings: Settings}} props */
function Editor({ module, settings }) {
  const { base, files, bind, drop, isChanged, undo, carryOver } = editsOf(module.name, settings);
  const [view, setView] = useState("form");
  const readonly = !may("Module/Configure");
  const paths = [...new Set([CONFIGURATION, ...Object.keys({ ...base.files, ...files })])];
  const [fault, setFault] = useState(/** @type {Fault | undefined} */ (undefined));
  const lines = files[CONFIGURATION]?.split("\n").length;
  // The mark stays while somebody corrects its line, and goes when the lines move.
  useLayoutEffect(() => setFault(undefined), [lines]);
  useLayoutEffect(() => {
    if (view === "form") setFault(undefined);
  }, [view]);
  const faults = { [CONFIGURATION]: fault };
  async function check() {
    const found = await faultIn(module.name, files);
    setFault(found);
    if (found) setView("files");
    else configure(module.name, base, { json: { files } }, undo);
  }
  const content = html`
    <${OneOf} label=${t("view")} options=${worded("view", ["form", "files"])} value=${view} set=${setView} />
    ${view === "form" && html`<${SettingsForm} before=${base.files[CONFIGURATION]} mode=${module.mode} readonly=${readonly} ...${bind(CONFIGURATION)} />`}
    ${view === "files" && html`<${Lazy} load=${() => import("./files.js")} ...${{ base, paths, bind, drop, readonly, faults }} />`}
    ${view === "files" && base.other_files.length > 0 && html`<p>${t("otherFiles")} <code>${base.other_files.join(", ")}</code></p>`}`;
  if (readonly) return html`<div class="card stack">${content}</div>`;
  return html`
    <${Form} class="card stack" label="${t("check")}…" isOff=${!isChanged || !isLive.value}
      run=${check}
      beside=${html`<button type="button" aria-disabled=${!isChanged} onClick=${undo}>${t("undoEdits")}</button>`}>
      ${content}
      ${base.hash !== settings.hash && html`<${Overtaken} carryOver=${carryOver} />`}
    <//>`;
}

/** @param {{name: string, settings: Settings}} props */
function Versions({ name, settings }) {
  const mayChange = may("Module/Configure");
  const lines = settings.versions.map(
    ({ version, number, at_unix_ms, author }, index) => html`
      <li>
        <div><b>${t("version", { version: number || version })}</b> <small>${at_unix_ms > 0 && `${moment(at_unix_ms)} · `}${english(author)}</small></div>
        ${index === 0 && html`<span class="badge ready">${t("inForce")}</span>`}
        ${index > 0 && mayChange && html`<${Action} run=${() => configure(name, settings, { json: { version } })}>${t("restore")}…<//>`}
      </li>`,
  );
  return html`
    <div class="bar">
      <h2>${t("versions")}</h2>
      <${Action} run=${() => saveAnswer({ path: `/modules/${name}/settings` }, "application/zip", `${name}.safe`)}>${t("exportPackage")}<//>
      ${mayChange && html`<${PackageButton} label=${t("choosePackage")} take=${(/** @type {File} */ file) => configure(name, settings, { file })} />`}
    </div>
    <ul class="list">${lines}</ul>`;
}

/** @param {{module: ModuleView}} props */
export function SettingsTab({ module }) {
  /** @type {Loaded<Settings>} */
  const answer = useAnswer({ path: `/modules/${module.name}/settings` }, module.package_hash);
  return loaded(
    answer,
    (settings) =>
      html`<${Editor} module=${module} settings=${settings} /><${Versions} name=${module.name} settings=${settings} />`,
  );
}
