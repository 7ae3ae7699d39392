// One file with all that support needs.

import { saveAnswer } from "../lib/download.js";
import { size } from "../lib/format.js";
import { html } from "../lib/html.js";
import { isLive } from "../lib/picture.js";
import { call } from "../lib/rest.js";
import { t, word } from "../lib/text.js";
import { Check, useDraft } from "../parts/fields.js";
import { Form } from "../parts/form.js";
import { loaded, useAnswer } from "../parts/loading.js";
import { Lines } from "../parts/plan.js";
import { useState } from "../vendor.js";

/** @import { SupportFile } from "../api.js" */
/** @import { Loaded } from "../parts/loading.js" */

/** @param {SupportFile} file */
function contents({ files, missing }) {
  const lines = [...new Set(files.map(({ kind }) => kind))].map((kind) => {
    const subjects = new Set(files.filter((each) => each.kind === kind).map(({ module, server }) => module || server));
    return html`<li>${word("part", kind)} <small>${[...subjects].join(", ")}</small></li>`;
  });
  return html`
    <ul class="lines">${lines}</ul>
    ${missing.length > 0 && html`<div class="box at_risk">${t("leftOut")}<${Lines} lines=${missing} /></div>`}`;
}

export default function SupportScreen() {
  const { values, bind } = useDraft({ hide_names: false });
  const [made, setMade] = useState(/** @type {SupportFile | undefined} */ (undefined));
  /** @type {Loaded<SupportFile>} */
  const plan = useAnswer({ method: "POST", path: "/support", query: { dry_run: "1" }, json: {} });
  async function make() {
    /** @type {SupportFile} */
    const file = await call({ method: "POST", path: "/support", json: values });
    if (file.download) await saveAnswer({ path: file.download.replace("/api/v1", "") }, "application/zip", file.name);
    setMade(file);
  }
  return html`
    <div class="bar"><h1>${t("screen_support")}</h1></div>
    <${Form} class="card stack" label=${t("makeFile")} isOff=${!isLive.value} run=${make}
      beside=${html`<span role="status">${made && t("fileMade", { size: size(made.bytes) })}</span>`}>
      <h2>${t("goesIn")}</h2>
      ${made ? contents(made) : loaded(plan, contents)}
      <p class="muted">${t("staysOut")}</p>
      <p><${Check} label=${t("hideNames")} ...${bind("hide_names")} /></p>
    <//>`;
}
