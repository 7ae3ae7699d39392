// What somebody has typed and not sent yet. It outlasts a change of screen and a new login, and only that person sees it.

import { signal } from "../vendor.js";
import { session } from "./session.js";

/** @import { Bound } from "../parts/fields.js" */
/** @import { Signal } from "../vendor.js" */

/** @type {Signal<Record<string, unknown>>} */
const drafts = signal({});

/** How the keys of this person begin. While nobody is logged in it fits all, because any of them may come back. */
const prefix = () => (session.value ? JSON.stringify(session.value.name) : "");

/** @param {unknown} draft */
const isTyped = (draft) => draft instanceof Object && !("isUntouched" in draft);

/** Those of somebody who was logged in before do not count, because this person can neither see nor drop them. */
export const hasDrafts = () =>
  Object.entries(drafts.value).some(([key, draft]) => isTyped(draft) && key.startsWith(prefix()));

/**
 * @template T
 * @param {string} subject
 * @returns {Bound<T | undefined>}
 */
export function keptDraft(subject) {
  const key = prefix() + subject;
  return {
    value: /** @type {T | undefined} */ (drafts.value[key]),
    set(value) {
      drafts.value = { ...drafts.value, [key]: value };
    },
  };
}

addEventListener("beforeunload", (event) => hasDrafts() && event.preventDefault());
