// Times and numbers, as the reader's language writes them.

import { now, today } from "./picture.js";
import { language, t } from "./text.js";

export const MINUTE_MS = 60_000;
export const HOUR_MS = 60 * MINUTE_MS;
export const DAY_MS = 24 * HOUR_MS;

const locale = () => navigator.languages.find((each) => each.startsWith(language.value.code)) ?? language.value.code;

/** @param {number} value @param {number} digits */
export const decimal = (value, digits) => Number(value.toFixed(digits)).toLocaleString(locale());

/** @param {number} value @param {string} unit */
const amount = (value, unit, digits = 0) => `${decimal(value, digits)}\u00a0${unit}`;

/**
 * Cuts off after the tenths, as `skcli` does.
 * @param {number} ms
 */
export const seconds = (ms) => (ms < 100 ? amount(ms, "ms") : amount(Math.floor(ms / 100) / 10, "s", 1));

/** @param {number} ms */
export function duration(ms) {
  if (ms < 2 * MINUTE_MS) return amount(Math.max(0, ms) / 1000, "s");
  if (ms < 2 * HOUR_MS) return amount(ms / MINUTE_MS, "min");
  return ms < 2 * DAY_MS ? amount(ms / HOUR_MS, "h") : amount(ms / DAY_MS, t("days"));
}

/**
 * It counts on, because it reads the clock.
 * @param {number} unixMs
 */
export const age = (unixMs) => duration(now.value - unixMs);

/** @param {number} value */
export const percent = (value) => amount(value, "%");

/** @param {number} bytes */
export function size(bytes) {
  const power = Math.min(4, Math.floor(Math.log10(bytes || 1) / 3));
  return amount(bytes / 1000 ** power, t("byteUnits").split(" ")[power], 1);
}

/**
 * The time, with the date unless it is today.
 * @param {number} unixMs
 * @param {"short" | "medium"} timeStyle
 */
export function moment(unixMs, timeStyle = "short") {
  const date = new Date(unixMs);
  if (date.toDateString() !== today.value) return date.toLocaleString(locale(), { dateStyle: "medium", timeStyle });
  return date.toLocaleTimeString(locale(), { timeStyle });
}
