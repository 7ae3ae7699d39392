// The password once more: after a pause, and before a change that could give somebody root.

import { html } from "../lib/html.js";
import { logIn, loginWay } from "../lib/login.js";
import { now } from "../lib/picture.js";
import { Refusal } from "../lib/rest.js";
import { session } from "../lib/session.js";
import { t } from "../lib/text.js";
import { signal, useLayoutEffect } from "../vendor.js";
import { Field, Password } from "./fields.js";

/** @import { Order } from "../lib/rest.js" */
/** @import { Bound } from "./fields.js" */

/** Of the second factor. Only one dialog asks at a time. */
const code = signal("");
/** A login has been made for the dialog that asks. A second one would fail, because a code works once. */
let isProven = false;

const isFresh = () => now.peek() < (session.value?.fresh_until ?? 0);

/**
 * The console would refuse these without a fresh password, so asking at once saves a click.
 * @param {Order} order
 */
export const isGuarded = ({ method, path }) =>
  loginWay() === "password" &&
  !isFresh() &&
  (/^\/(users|tokens|directories|services)\/|^\/modules(\/.+\/(settings|match|backup))?$/.test(path) ||
    (method === "PUT" && path === "/cluster/tiebreaker"));

/** @param {unknown} error */
export const wantsPassword = (error) => error instanceof Refusal && ["asleep", "password_needed"].includes(error.kind);

/** @param {string} password empty when none was asked for */
export async function prove(password) {
  if (!password || (isProven && isFresh())) return;
  await logIn(session.value?.name ?? "", password, code.value);
  isProven = true;
}

/** @param {Bound<string>} props */
export const Code = (props) => html`
  <${Field} label=${t("factorCode")} name="code" inputmode="numeric" autocomplete="one-time-code" required ...${props} />`;

/**
 * A person whom OpenID has let in logs in again in another tab, so that this one keeps what was typed.
 * @param {Bound<string> & {takesFocus: boolean}} props
 */
export function Proof({ takesFocus, ...props }) {
  useLayoutEffect(() => {
    isProven = false;
    code.value = "";
  }, []);
  useLayoutEffect(() => {
    if (takesFocus) /** @type {HTMLElement | null} */ (document.querySelector("[data-proof]"))?.focus();
  }, [takesFocus]);
  if (loginWay() === "openid") return html`<a href="/?openid" target="_blank">${t("openIdAgain")}</a>`;
  const setCode = (/** @type {string} */ typed) => {
    code.value = typed;
  };
  return html`
    <${Password} label=${t("yourPassword")} hint=${t("passwordAgain")} data-proof ...${props} />
    ${session.value?.has_factor && html`<${Code} data-proof value=${code.value} set=${setCode} />`}`;
}
