// Where clients find the application.

import { unprotect } from "../../dialogs/protect.js";
import { html } from "../../lib/html.js";
import { isLive } from "../../lib/picture.js";
import { call } from "../../lib/rest.js";
import { may } from "../../lib/session.js";
import { t } from "../../lib/text.js";
import { Action, useLoad } from "../../parts/loading.js";
import { own } from "./texts.js";

/** @import { ModuleConnection, ModuleView } from "../../api.js" */
/** @import { Loaded } from "../../parts/loading.js" */

/**
 * The picture has the addresses. The rest is for those who may read the settings.
 * @param {{module: ModuleView}} props
 */
export function Connect({ module }) {
  const mayRead = may("Module/Configuration", module.name);
  /** @type {Loaded<ModuleConnection | undefined>} */
  const told = useLoad(
    async () => (mayRead ? call({ path: `/modules/${module.name}/connection` }) : undefined),
    [module.package_hash, mayRead, isLive.value],
  );
  const { addresses = module.addresses, port, user, password_file: file, units = [], projects = [] } = told.value ?? {};
  const isProtected = units.length + projects.length > 0 || told.value?.is_whole_server;
  return html`
    <section class="card stack" aria-label=${own("connect")}>
      <h2>${own("connect")}</h2>
      <dl>
        <dt>${t("address")}</dt><dd>${addresses.length > 0 ? html`<code>${addresses.join(", ")}</code>` : own("noAddress")}</dd>
        ${port != null && html`<dt>${own("port")}</dt><dd><code>${port}</code></dd>`}
        ${user && html`<dt>${own("user")}</dt><dd><code>${user}</code></dd>`}
        ${file && html`<dt>${t("password")}</dt><dd><code>${file}</code><br /><small>${own("passwordFile")}</small></dd>`}
        ${units.length > 0 && html`<dt>${own("units")}</dt><dd><code>${units.join(", ")}</code></dd>`}
        ${projects.length > 0 && html`<dt>${own("projects")}</dt><dd><code>${projects.join(", ")}</code></dd>`}
      </dl>
      ${isProtected && may("Protection/Unprotect") && html`<div class="buttons"><${Action} run=${() => unprotect(module)}>${own("unprotect")}…<//></div>`}
    </section>`;
}
