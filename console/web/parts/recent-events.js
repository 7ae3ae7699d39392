// The newest events, as the stream delivers them.

import { eventText } from "../lib/daemon-text.js";
import { moment } from "../lib/format.js";
import { html } from "../lib/html.js";
import { picture } from "../lib/picture.js";
import { t } from "../lib/text.js";

const SHOWN = 6;
/** Steps that another event sums up. The history has them. */
const MINOR_KINDS = ["declared", "withdrawn", "application_started"];

export default function RecentEvents() {
  const events = (picture.value?.events ?? []).filter(({ kind }) => !MINOR_KINDS.includes(kind));
  const lines = events.slice(0, SHOWN).map(
    (event) => html`
      <li key=${event.id}>
        <time>${moment(event.at_unix_ms)}</time>
        <div>${event.module && html`<b>${event.module}</b> · `}${eventText(event)}</div>
      </li>`,
  );
  return html`<ul class="list recent" aria-label=${t("recentEvents")}>${lines}</ul>`;
}
