// What arrives later: answers, screens and dialogs.

import { html } from "../lib/html.js";
import { isLive, revision } from "../lib/picture.js";
import { notice } from "../lib/place.js";
import { call, Refusal } from "../lib/rest.js";
import { t } from "../lib/text.js";
import { useLayoutEffect, useState } from "../vendor.js";

/** @import { Order } from "../lib/rest.js" */
/** @import { Children } from "../vendor.js" */

/**
 * @template T
 * @typedef {{value?: T, error?: unknown}} Loaded
 */

/**
 * Loads again when one of `causes` changes, and keeps the old value meanwhile.
 * @template T @param {() => Promise<T>} load @param {unknown[]} causes
 */
export function useLoad(load, causes) {
  const [result, setResult] = useState(/** @type {Loaded<T>} */ ({}));
  useLayoutEffect(() => {
    let isWanted = true;
    load().then(
      (value) => isWanted && setResult({ value }),
      (error) => isWanted && setResult((old) => ({ ...old, error })),
    );
    return () => {
      isWanted = false;
    };
  }, causes);
  return result;
}

/**
 * @template T
 * @param {Order} order
 * @param {unknown[]} causes
 * @returns {Loaded<T>}
 */
export const useAnswer = (order, ...causes) =>
  useLoad(() => call(order), [JSON.stringify(order), revision.value, ...causes]);

/**
 * @template T
 * @param {Loaded<T>} result
 * @param {(value: T) => Children} show
 * @returns {Children}
 */
export function loaded({ value, error }, show) {
  if (value === undefined && !error) return html`<${Waiting} />`;
  return [error ? html`<${Failure} error=${error} />` : null, value !== undefined && show(value)];
}

export const Waiting = () => html`<p class="muted" aria-busy="true">${t("loading")}</p>`;

export const ReloadButton = () =>
  html`<button type="button" onClick=${() => location.reload()}>${t("reload")}</button>`;

/** @param {{error: unknown}} props */
function Failure({ error }) {
  if (error instanceof Refusal) return html`<${Lazy} load=${() => import("./refusal.js")} error=${error} />`;
  return html`<p class="box down row" role="alert">${t("noAnswer")} <${ReloadButton} /></p>`;
}

/**
 * Shows the default export of a file.
 * @param {{load: () => Promise<{default: unknown}>}} props
 */
export function Lazy({ load, ...props }) {
  return loaded(useLoad(load, []), (file) => html`<${file.default} ...${props} />`);
}

/**
 * A button that needs the server. It keeps the focus while it is off.
 * @param {{run: () => unknown, isOff?: boolean, kind?: string, children: Children}} props
 */
export function Action({ run, isOff, kind, children }) {
  const [isBusy, setBusy] = useState(false);
  const isBarred = isOff || isBusy || !isLive.value;
  async function press() {
    if (isBarred) return;
    setBusy(true);
    try {
      await run();
    } catch (error) {
      notice.value = html`<${Failure} error=${error} />`;
    }
    setBusy(false);
  }
  return html`<button type="button" class=${kind} aria-disabled=${isBarred} onClick=${press}>${children}</button>`;
}
