// Who did what, and what happened by itself.

import { eventText } from "../lib/daemon-text.js";
import { saveAnswer } from "../lib/download.js";
import { moment } from "../lib/format.js";
import { html } from "../lib/html.js";
import { modules, newestEvent } from "../lib/picture.js";
import { route } from "../lib/place.js";
import { english, t } from "../lib/text.js";
import { Field, named, Select, useDraft, worded } from "../parts/fields.js";
import { Action, loaded, useAnswer } from "../parts/loading.js";
import { useLayoutEffect, useState } from "../vendor.js";

/** @import { HistoryReply } from "../api.js" */
/** @import { Loaded } from "../parts/loading.js" */

const PAGE_EVENTS = 50;
/** The filter offers these kinds. */
const KINDS = [
  "failed_over",
  "switched_over",
  "primary_forced",
  "wanted_changed",
  "module_reconfigured",
  "server_down",
  "logged_in",
  "login_refused",
];

/** @param {{event: HistoryReply["events"][number]}} props */
function EventLine({ event }) {
  const { module, evidence } = event;
  return html`
    <tr>
      <td><time>${moment(event.at_unix_ms, "medium")}</time></td>
      <td>${module && html`<a href="#/modules/${module}/why">${module}</a>`}</td>
      <td>${eventText(event)}${evidence && evidence !== "command" && html`<br /><small>${english(evidence)}</small>`}</td>
      <td><small lang="en">${event.author}</small></td>
    </tr>`;
}

/** @param {HistoryReply} reply */
function eventTable({ events, damage }) {
  const heads = [t("when"), t("module"), t("what"), t("who")].map((head) => html`<th scope="col">${head}</th>`);
  const rows = events.map((event) => html`<${EventLine} key=${event.line} event=${event} />`);
  return html`
    ${damage && html`<p class="box down">${t("historyDamaged")} ${english(damage)}</p>`}
    ${rows.length === 0 && html`<p class="card empty">${t("noEvents")}</p>`}
    ${rows.length > 0 && html`<table class="events"><thead><tr>${heads}</tr></thead><tbody>${rows}</tbody></table>`}`;
}

/** @param {{filter: Record<string, string>}} props */
function Pages({ filter }) {
  const [ends, setEnds] = useState(/** @type {number[]} */ ([]));
  useLayoutEffect(() => setEnds([]), [filter]);
  const query = { ...filter, limit: `${PAGE_EVENTS}`, before: `${ends.at(-1) ?? 0}` };
  /** @type {Loaded<HistoryReply>} */
  const answer = useAnswer({ path: "/events", query }, ends.length === 0 && newestEvent.value);
  const last = answer.value?.events[PAGE_EVENTS - 1];
  return html`
    ${loaded(answer, eventTable)}
    <div class="buttons">
      <${Action} isOff=${ends.length === 0} run=${() => setEnds(ends.slice(0, -1))}>${t("newer")}<//>
      <${Action} isOff=${!last} run=${() => last && setEnds([...ends, last.line])}>${t("older")}<//>
    </div>`;
}

export default function HistoryScreen() {
  const { values, bind } = useDraft({ module: route.value[1] ?? "", author: "", kind: "" });
  const any = ["", t("all")];
  return html`
    <div class="bar">
      <h1>${t("screen_history")}</h1>
      <${Action} run=${() => saveAnswer({ path: "/events", query: values }, "text/csv", "history.csv")}>${t("export")}<//>
    </div>
    <div class="columns">
      <${Select} label=${t("module")} options=${[any, ...named(modules.value)]} ...${bind("module")} />
      <${Select} label=${t("what")} options=${[any, ...worded("kind", KINDS)]} ...${bind("kind")} />
      <${Field} label=${t("who")} type="search" ...${bind("author")} />
    </div>
    <${Pages} filter=${values} />`;
}
