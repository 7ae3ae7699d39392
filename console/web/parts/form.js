// A form that is sent once at a time, and keeps what was typed when it is refused.

import { html } from "../lib/html.js";
import { useState } from "../vendor.js";
import Refused from "./refusal.js";

/** @import { Children } from "../vendor.js" */

/** @param {() => unknown} run */
export function useSubmit(run) {
  const [state, setState] = useState(/** @type {{isBusy?: boolean, error?: unknown}} */ ({}));
  /** @param {SubmitEvent} event */
  async function submit(event) {
    event.preventDefault();
    if (state.isBusy || event.submitter?.ariaDisabled === "true") return;
    setState({ isBusy: true });
    try {
      await run();
      setState({});
    } catch (error) {
      setState({ error });
    }
  }
  return { ...state, submit, clear: () => setState(({ isBusy }) => ({ isBusy })) };
}

/** @param {{label: string, run: () => unknown, isOff?: boolean, beside?: Children, children: Children}} props */
export function Form({ label, run, isOff, beside, children, ...rest }) {
  const { isBusy, error, submit } = useSubmit(run);
  return html`
    <form class="stack" onSubmit=${submit} ...${rest}>
      ${children}
      <${Refused} error=${error} />
      <div class="buttons"><button class="primary" aria-disabled=${isBusy || isOff}>${label}</button>${beside}</div>
    </form>`;
}
