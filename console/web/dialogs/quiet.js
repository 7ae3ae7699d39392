// Quiet times. Each has an end.

import { HOUR_MS, MINUTE_MS } from "../lib/format.js";
import { html } from "../lib/html.js";
import { modules, now } from "../lib/picture.js";
import { may } from "../lib/session.js";
import { t } from "../lib/text.js";
import { ask } from "../parts/change.js";
import { Field, named, SomeOf } from "../parts/fields.js";

/** @import { QuietTime } from "../api.js" */
/** @import { Order } from "../lib/rest.js" */

const USUAL_MS = 2 * HOUR_MS;

/** @param {string[]} modules @param {number} until_unix_ms @returns {Order} */
const quietOrder = (modules, until_unix_ms) => ({ method: "POST", path: "/quiet", json: { modules, until_unix_ms } });

export function beginQuiet() {
  const own = modules.value.filter(({ name }) => may("Access/Quiet", name));
  const mayAll = may("Access/Quiet", "*");
  ask({
    title: t("quietTitle"),
    confirm: t("beginQuiet"),
    initial: { until: localTime(now.value + USUAL_MS), chosen: mayAll ? [] : own.map(({ name }) => name) },
    fields: ({ bind }) => html`
      <${Field} label=${t("until")} type="datetime-local" required ...${bind("until")} />
      <${SomeOf} label=${t("onlyModules")} hint=${mayAll && t("noneMeansAll")} options=${named(own)} ...${bind("chosen")} />`,
    order: ({ until, chosen }) => quietOrder(chosen, Date.parse(until)),
  });
}

/** @param {QuietTime} time */
export function endQuiet(time) {
  ask({ title: t("endQuietTitle"), confirm: t("endQuiet"), order: () => quietOrder(time.modules, 0) });
}

/**
 * As a control for date and time holds it.
 * @param {number} unixMs
 */
function localTime(unixMs) {
  const shifted = new Date(unixMs - new Date(unixMs).getTimezoneOffset() * MINUTE_MS);
  return shifted.toISOString().slice(0, "2000-01-01T00:00".length);
}
