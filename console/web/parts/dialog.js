// The one modal dialog.

import { html } from "../lib/html.js";
import { dialog, notice } from "../lib/place.js";
import { t } from "../lib/text.js";
import { useLayoutEffect, useRef } from "../vendor.js";

/** @import { Children } from "../vendor.js" */

export const closeDialog = () => document.querySelector("dialog")?.close();

/** @param {string} title @param {Children} content */
export function openDialog(title, content) {
  notice.value = undefined;
  dialog.value = html`<${Dialog} key=${crypto.randomUUID()} title=${title}>${content}<//>`;
}

function onClose() {
  if (document.querySelector("dialog[open]")) return;
  dialog.value = undefined;
  // The browser has given the focus back, unless that button is gone.
  if (!document.activeElement?.closest("main, header")) document.querySelector("main")?.focus({ preventScroll: true });
}

/** @param {{title: string, children: Children}} props */
function Dialog({ title, children }) {
  const element = useRef(/** @type {HTMLDialogElement | null} */ (null));
  useLayoutEffect(() => element.current?.showModal(), []);
  return html`<dialog ref=${element} aria-label=${title} onClose=${onClose}><h2>${title}</h2>${children}</dialog>`;
}

/**
 * The content of a dialog that only tells something.
 * @param {{children: Children}} props
 */
export const Told = ({ children }) => html`
  <div class="stack">${children}<footer class="buttons"><button onClick=${closeDialog}>${t("close")}</button></footer></div>`;
