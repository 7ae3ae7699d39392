// The maintenance mode of a module or a server.

import { toggleMaintenance } from "../dialogs/maintenance.js";
import { moment } from "../lib/format.js";
import { html } from "../lib/html.js";
import { t } from "../lib/text.js";
import { Action } from "./loading.js";

/** @import { MemberView, ModuleView } from "../api.js" */

/** @param {{subject: ModuleView | MemberView}} props */
export const MaintenanceButton = ({ subject }) => html`
  <${Action} run=${() => toggleMaintenance(subject)}>${t(subject.maintenance ? "endMaintenance" : "startMaintenance")}…<//>`;

/** @param {{subject: ModuleView | MemberView}} props */
export function MaintenanceBanner({ subject }) {
  if (!subject.maintenance) return null;
  const { author, reason, since_unix_ms: since, until_unix_ms: until } = subject.maintenance;
  return html`
    <section class="box at_risk" aria-label=${t("maintenance")}>
      <b>${t("maintenanceSince", { time: moment(since), name: author.split(",")[0] })}</b>
      ${until != null && ` ${t("maintenanceUntil", { time: moment(until) })}`}
      ${reason && html`<p translate=${false}>${reason}</p>`}
    </section>`;
}
