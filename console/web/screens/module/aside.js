// The files that were set aside before a copy was brought up to date.

import { moment, size } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { newestEvent } from "../../lib/picture.js";
import { may } from "../../lib/session.js";
import { english, t, word } from "../../lib/text.js";
import { ask } from "../../parts/change.js";
import { Action, loaded, useAnswer } from "../../parts/loading.js";
import { Copyable } from "../../parts/plan.js";

/** @import { DivergedFile, DivergedServer, DivergedSet, ModuleView } from "../../api.js" */
/** @import { Loaded } from "../../parts/loading.js" */

/** @param {DivergedFile} file */
const fileLine = ({ path, why, size: bytes, kept_at_unix_ms }) => html`
  <li><div><code>${path}</code></div><small>${word("aside", why)} · ${size(bytes)} · ${moment(kept_at_unix_ms)}</small></li>`;

/** @param {{module: string, server: string, kept: DivergedSet}} props */
function KeptSet({ module, server, kept }) {
  const discard = () =>
    ask({
      title: t("discardTitle", { server }),
      confirm: t("discardNamed", { server }),
      isDangerous: true,
      order: () => ({ method: "DELETE", path: `/modules/${module}/diverged/${server}/${kept.id}` }),
    });
  const unlisted = kept.files_total - kept.files.length;
  return html`
    <div class="bar">
      <h2>${t("asideOn", { server, count: kept.files_total, size: size(kept.bytes_total) })}</h2>
      ${may("Module/DiscardDiverged") && html`<${Action} run=${discard}>${t("discard")}…<//>`}
    </div>
    <p class="muted">${english(kept.why)}</p>
    <${Copyable} text=${kept.directory} />
    ${kept.trees.map((tree) => html`<p class="muted">${t("savedTree")}</p><${Copyable} text=${tree} />`)}
    <ul class="list">${kept.files.map(fileLine)}${unlisted > 0 && html`<li>${t("moreFiles", { count: unlisted })}</li>`}</ul>`;
}

/** @param {{module: ModuleView}} props */
export function AsideTab({ module }) {
  /** @type {Loaded<DivergedServer[]>} */
  const answer = useAnswer({ path: `/modules/${module.name}/diverged` }, newestEvent.value, module.sign);
  return loaded(answer, (servers) => {
    if (servers.every(({ answers, pending, sets }) => answers && !pending && sets.length === 0)) {
      return html`<div class="card empty"><h2>${t("nothingAside")}</h2><p>${t("aboutAside")}</p></div>`;
    }
    return servers.map(
      ({ server, answers, pending, sets }) => html`
        ${!answers && html`<p class="box unknown">${t("asideUnknown", { server })}</p>`}
        ${pending > 0 && html`<p class="box at_risk">${t("keptAside", { server })}</p>`}
        ${sets.map((kept) => html`<${KeptSet} module=${module.name} server=${server} kept=${kept} />`)}`,
    );
  });
}
