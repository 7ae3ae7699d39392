// A state is a sign, a word and a colour.

import { html } from "../lib/html.js";
import { word } from "../lib/text.js";

/**
 * The stroke of each sign, and its colour in the tab.
 * @type {Record<string, string[]>}
 */
const SIGNS = {
  ready: ["M7 12.5l3.5 3.5L17 8.5", "#0a6b2d"],
  under_way: ["M7 12h.1M12 12h.1M17 12h.1", "#b36200"],
  at_risk: ["M12 6.5V13m0 4.4v.1", "#b36200"],
  down: ["M8 8l8 8m0-8l-8 8", "#b3141d"],
  off: ["M9 9h6v6H9zm2 2h2v2h-2z", "#59626e"],
  unknown: ["M9 9.5a3 3 0 1 1 4.5 2.6L12 13.3m0 4.1v.1", "#59626e"],
};

/** @param {{sign: string}} props */
export const Sign = ({ sign }) => html`
  <svg class="sign ${sign}" viewBox="0 0 24 24" role="img" aria-label=${word("sign", sign)}>
    <circle cx="12" cy="12" r="11" /><path d=${SIGNS[sign]?.[0]} />
  </svg>`;

/**
 * The word beside a sign, which has told it to screen readers.
 * @param {{sign: string}} props
 */
export const SignWord = ({ sign }) => html`<span class="state ${sign}" aria-hidden="true">${word("sign", sign)}</span>`;

/**
 * It needs no request, because it must change when the server is gone.
 * @param {string} sign
 */
export function tabIcon(sign) {
  const [path, colour] = SIGNS[sign] ?? SIGNS.unknown;
  const shapes = `<circle cx="12" cy="12" r="12" fill="${colour}"/><path d="${path}" fill="none" stroke="#fff" stroke-width="3" stroke-linecap="round"/>`;
  return `data:image/svg+xml,${encodeURIComponent(`<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 24 24">${shapes}</svg>`)}`;
}
