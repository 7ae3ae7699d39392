// Templates. Every text between tags passes `visible`, so no screen can forget it.

import { h, htm } from "../vendor.js";

/** @import { Children } from "../vendor.js" */

const HIDDEN = /(?![\n\t])[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;

/**
 * Shows control and direction characters as signs.
 * @param {string} text
 */
export const visible = (text) =>
  text.replace(HIDDEN, (sign) => `‹U+${sign.codePointAt(0)?.toString(16).toUpperCase().padStart(4, "0")}›`);

/** @param {Children} child @returns {Children} */
function shown(child) {
  if (Array.isArray(child)) return child.map(shown);
  return typeof child === "string" ? visible(child) : child;
}

export const html = htm.bind((type, props, ...children) => h(type, props, ...children.map(shown)));
