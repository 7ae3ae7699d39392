// Hands files to the browser.

import { MINUTE_MS } from "./format.js";
import { send } from "./rest.js";

/** @import { Order } from "./rest.js" */

/**
 * The page fetches the file itself, because a link cannot carry the ticket.
 * @param {Order} order
 * @param {string} type
 * @param {string} name
 */
export async function saveAnswer(order, type, name) {
  const answer = await send({ ...order, headers: { Accept: type } });
  const href = URL.createObjectURL(await answer.blob());
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), MINUTE_MS);
}
