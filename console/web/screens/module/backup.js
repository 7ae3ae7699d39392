// The backups of a mirror. Only administrators see the command and its output.

import { commandLine, controlBackup, editBackup } from "../../dialogs/maintenance.js";
import { moment } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { liveSign, now, revision } from "../../lib/picture.js";
import { call } from "../../lib/rest.js";
import { may } from "../../lib/session.js";
import { english, t } from "../../lib/text.js";
import { Action, loaded, useLoad } from "../../parts/loading.js";
import { Fact } from "../../parts/plan.js";

/** @import { BackupDetailsView, ModuleView } from "../../api.js" */
/** @import { Loaded } from "../../parts/loading.js" */

const REFRESH_MS = 3000;

/** @param {{module: ModuleView, details?: BackupDetailsView}} props */
function Actions({ module: { name, backup }, details }) {
  const { schedule, running_on: isRunning, failure } = backup ?? {};
  const editable = may("Maintenance/Backup") && details;
  const run = () => (!schedule && editable ? editBackup(name, editable, false) : controlBackup(name, "run"));
  const stop = isRunning ? "cancel" : "dismiss";
  return html`
    <div class="buttons">
      <${Action} kind="primary" isOff=${Boolean(isRunning) || !(schedule || editable)} run=${run}>${t("runBackup")}…<//>
      ${(isRunning || failure) && html`<${Action} run=${() => controlBackup(name, stop)}>${t(`${stop}Backup`)}…<//>`}
      ${editable && html`<${Action} run=${() => editBackup(name, editable, true)}>${t("scheduleBackup")}…<//>`}
      ${editable && schedule && html`<${Action} run=${() => controlBackup(name, "unschedule")}>${t("unscheduleBackup")}…<//>`}
    </div>`;
}

/** @param {BackupDetailsView} details */
const output = ({ output: lines }) =>
  lines.length > 0 &&
  html`
    <h2>${t("output")}</h2>
    <section class="card log" tabindex="0" aria-label=${t("output")}><pre>${lines.join("\n")}</pre></section>`;

/** @param {{module: ModuleView}} props */
export function BackupTab({ module }) {
  const { name, backup } = module;
  const { schedule, failure, running_on: server, due_unix_ms: due, last_success_unix_ms: last } = backup ?? {};
  const mayRead = may("Maintenance/ShowBackup");
  /** @type {Loaded<BackupDetailsView | undefined>} */
  const details = useLoad(
    async () => (mayRead ? call({ path: `/modules/${name}/backup` }) : undefined),
    [mayRead, revision.value, JSON.stringify(backup), server && Math.floor(now.value / REFRESH_MS)],
  );
  const command = commandLine(details.value?.command ?? []);
  return html`
    ${may("Maintenance/RunBackup", name) && html`<${Actions} module=${module} details=${details.value} />`}
    <section class="card stack" aria-label=${t("tab_backup")}>
      ${server && html`<${Fact} sign=${liveSign("under_way")}>${t("backupRunningOn", { server, time: moment(backup?.running_since_unix_ms ?? 0) })}<//>`}
      ${failure && html`<${Fact} sign=${liveSign("at_risk")}><b>${t("backupFailed")}</b> · ${english(failure)}<//>`}
      <dl>
        <dt>${t("lastSuccess")}</dt><dd>${last ? moment(last, "medium") : t("never")}</dd>
        <dt>${t("schedule")}</dt><dd>${schedule ? html`<code>${schedule}</code>` : t("notSet")}</dd>
        ${due != null && html`<dt>${t("nextRun")}</dt><dd>${moment(due)}</dd>`}
        ${command && html`<dt>${t("command")}</dt><dd><code>${command}</code></dd>`}
      </dl>
      <small>${t("aboutBackups")}</small>
    </section>
    ${mayRead && loaded(details, (value) => value && output(value))}`;
}
