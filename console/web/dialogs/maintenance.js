// Planned work: maintenance modes, moved directories, backups, and the lease profile.

import { duration } from "../lib/format.js";
import { html } from "../lib/html.js";
import { t } from "../lib/text.js";
import { ask } from "../parts/change.js";
import { Check, Field, OneOf, Select, worded } from "../parts/fields.js";

/** @import { BackupDetailsView, MemberView, ModuleView } from "../api.js" */

const DURATIONS_S = [900, 3600, 4 * 3600, 24 * 3600];
const BACKUP_TIMEOUT_S = 4 * 3600;

/** @param {string} path @param {object} [json] */
const post = (path, json) => ({ method: "POST", path, json });

/**
 * Turns maintenance on if it is off, and off if it is on.
 * @param {ModuleView | MemberView} subject
 */
export function toggleMaintenance(subject) {
  const { name } = subject;
  const on = !subject.maintenance;
  const isModule = "mode" in subject;
  const path = `${isModule ? "/modules" : "/cluster/members"}/${name}/maintenance`;
  const durations = [["0", t("noTimeLimit")], ...DURATIONS_S.map((each) => [`${each}`, duration(1000 * each)])];
  ask({
    title: t(on ? "startMaintenanceTitle" : "endMaintenanceTitle", { name }),
    confirm: t(on ? "startMaintenance" : "endMaintenance"),
    followsEvents: true,
    initial: { reason: "", seconds: "0" },
    fields: ({ bind }) =>
      on &&
      html`
        <div class="columns">
          <${Field} label=${t("reason")} ...${bind("reason")} />
          ${isModule && html`<${Select} label=${t("duration")} options=${durations} ...${bind("seconds")} />`}
        </div>`,
    order: ({ reason, seconds }) => post(path, { on, reason, duration_s: Number(seconds) }),
  });
}

/** @param {ModuleView} module @param {string} server */
export function adopt({ name, epoch }, server) {
  ask({
    title: t("adoptTitle", { name, server }),
    confirm: t("adopt"),
    initial: { accept_differences: false },
    fields: ({ bind }) => html`
      <p class="muted">${t("aboutAdopt")}</p>
      <${Check} label=${t("acceptDifferences")} ...${bind("accept_differences")} />`,
    order: (values) => ({
      ...post(`/modules/${name}/adopt`, { server, ...values }),
      query: { wait: "600" },
      headers: { "If-Match": `"${epoch}"` },
    }),
  });
}

/**
 * The shell line that runs this program with these arguments.
 * @param {string[]} command
 */
export function commandLine(command) {
  if (command.length === 3 && command[0] === "sh" && command[1] === "-c") return command[2];
  return command.map((each) => (/^[\w@%+=:,./-]+$/.test(each) ? each : `'${each.replaceAll("'", "'\\''")}'`)).join(" ");
}

/**
 * Runs a command once, or schedules it. The form starts with the scheduled command.
 * @param {string} name @param {BackupDetailsView} current @param {boolean} isScheduled
 */
export function editBackup(name, current, isScheduled) {
  ask({
    title: t(isScheduled ? "scheduleBackupTitle" : "runBackupTitle", { name }),
    confirm: t(isScheduled ? "save" : "runBackup"),
    isBackground: !isScheduled,
    initial: {
      line: commandLine(current.command),
      schedule: isScheduled ? current.status?.schedule || "0 2 * * *" : "",
      minutes: `${(current.timeout_s || BACKUP_TIMEOUT_S) / 60}`,
      pause_replication: current.pause_replication,
    },
    fields: ({ bind }) => html`
      <${Field} tag="textarea" rows="2" label=${t("command")} hint=${t("backupCommandHint")} required ...${bind("line")} />
      <div class="columns">
        ${isScheduled && html`<${Field} label=${t("schedule")} hint=${t("scheduleHint")} required ...${bind("schedule")} />`}
        <${Field} label=${t("timeoutMinutes")} type="number" min="0.01" step="any" required ...${bind("minutes")} />
      </div>
      <${Check} label=${t("pauseReplication")} ...${bind("pause_replication")} />`,
    order: ({ line, minutes, ...rest }) =>
      post(`/modules/${name}/backup`, {
        command: ["sh", "-c", line],
        timeout_s: Math.round(60 * Number(minutes)),
        ...rest,
      }),
  });
}

/** @param {string} name @param {"run" | "cancel" | "dismiss" | "unschedule"} action */
export function controlBackup(name, action) {
  const path = `/modules/${name}/backup`;
  const cancel = post(`${path}/cancel`);
  const orders = { run: post(`${path}/run`), cancel, dismiss: cancel, unschedule: post(path, { schedule: "none" }) };
  ask({
    title: t(`${action}BackupTitle`, { name }),
    confirm: t(`${action}Backup`),
    isBackground: action === "run",
    isDangerous: action === "cancel" || action === "unschedule",
    followsEvents: true,
    order: () => orders[action],
  });
}

/** @param {number} leaseMs the current one */
export function changeLease(leaseMs) {
  const options = worded("lease", ["fast", "default", "wide"]);
  ask({
    title: t("changeLeaseTitle"),
    confirm: t("changeLease"),
    isBackground: true,
    followsEvents: true,
    initial: { profile: { 500: "fast", 10000: "wide" }[leaseMs] ?? "default", accept_pause: false },
    fields: ({ bind }) => html`
      <${OneOf} label=${t("lease")} options=${options} ...${bind("profile")} />
      <${Check} label=${t("acceptPause")} ...${bind("accept_pause")} />`,
    order: (json) => post("/cluster/lease", json),
  });
}
