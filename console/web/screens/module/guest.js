// The virtual machine of a module.

import { unprotect } from "../../dialogs/protect.js";
import { size } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { may } from "../../lib/session.js";
import { t } from "../../lib/text.js";
import { ask } from "../../parts/change.js";
import { Action } from "../../parts/loading.js";
import { guestState } from "../../parts/roles.js";
import { own } from "./texts.js";

/** @import { GuestView, ModuleView } from "../../api.js" */

/** @param {ModuleView} module */
const cancelMove = ({ name }) =>
  ask({
    title: own("cancelMove"),
    confirm: own("cancelMove"),
    order: () => ({ method: "POST", path: `/modules/${name}/cancel-move` }),
  });

/** @param {{module: ModuleView, host: string, guest: GuestView}} props */
export const Guest = ({ module, host, guest }) => html`
  <section class="card stack" aria-label=${own("guest")}>
    <h2>${own("guest")}</h2>
    <dl>
      <dt>${t("name")}</dt><dd><code>${guest.name}</code></dd>
      <dt>${own("guestState")}</dt><dd>${guestState(guest)}</dd>
      <dt>${own("guestHost")}</dt><dd>${host}</dd>
      <dt>${own("guestProcessors")}</dt><dd>${guest.processors}</dd>
      <dt>${own("guestMemory")}</dt><dd>${size(guest.memory_bytes)}</dd>
    </dl>
    <div class="buttons">
      ${guest.move_percent != null && may("Protection/CancelMove", module.name) && html`<${Action} run=${() => cancelMove(module)}>${own("cancelMove")}…<//>`}
      ${may("Protection/Unprotect") && html`<${Action} run=${() => unprotect(module)}>${own("unprotect")}…<//>`}
    </div>
  </section>`;
