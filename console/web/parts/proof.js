// The password once more: after a pause, and before a change that could give somebody root.

import { html } from "../lib/html.js";
import { logIn, loginWay } from "../lib/login.js";
import { Refusal } from "../lib/rest.js";
import { session } from "../lib/session.js";
import { t } from "../lib/text.js";
import { useLayoutEffect } from "../vendor.js";
import { Password } from "./fields.js";

/** @import { Order } from "../lib/rest.js" */
/** @import { Bound } from "./fields.js" */

/**
 * The console would refuse these without a fresh password, so asking at once saves a click.
 * @param {Order} order
 */
export const isGuarded = ({ method, path }) =>
  loginWay() === "password" &&
  (/^\/(users|tokens|directories)\/|^\/modules(\/.+\/settings)?$/.test(path) ||
    (method === "PUT" && path === "/cluster/tiebreaker"));

/** @param {unknown} error */
export const wantsPassword = (error) => error instanceof Refusal && ["asleep", "password_needed"].includes(error.kind);

/** @param {string} password empty when none was asked for */
export async function prove(password) {
  if (password) await logIn(session.value?.name ?? "", password);
}

/**
 * A person whom OpenID has let in logs in again in another tab, so that this one keeps what was typed.
 * @param {Bound<string> & {takesFocus: boolean}} props
 */
export function Proof({ takesFocus, ...props }) {
  useLayoutEffect(() => {
    if (takesFocus) /** @type {HTMLElement | null} */ (document.querySelector("[data-proof]"))?.focus();
  }, [takesFocus]);
  if (loginWay() === "openid") return html`<a href="/?openid" target="_blank">${t("openIdAgain")}</a>`;
  return html`<${Password} label=${t("yourPassword")} hint=${t("passwordAgain")} data-proof ...${props} />`;
}
