// Keeps the stream of changes open, and notices when it falls silent.

import { batch } from "../vendor.js";
import { hasDrafts } from "./drafts.js";
import { now, picture, revision, setClock, silence, UPDATES } from "./picture.js";
import { dialog } from "./place.js";
import { forgetTicket, isOutdated, Refusal, stream, ticket } from "./rest.js";
import { refreshSession, session } from "./session.js";

/** @import { Overview } from "../api.js" */

/** A beat comes every two seconds. */
const SILENT_AFTER_MS = 4500;
const RETRY_AFTER_MS = 400;
const RETRY_REFUSED_AFTER_MS = 2000;

/**
 * The picture with the changes that no beat has ended yet.
 * @type {Overview | undefined}
 */
let draft;
let heardAt = Date.now();

/** Returns the function that ends it. */
export function watch() {
  const end = new AbortController();
  keepConnected(end.signal);
  return () => {
    end.abort();
    draft = picture.value = silence.value = session.value = dialog.value = undefined;
  };
}

/** @param {AbortSignal} end */
async function keepConnected(end) {
  while (!end.aborted) {
    const sent = ticket();
    await connect(end).catch((error) => {
      if (end.aborted || ticket() !== sent) return;
      const refusal = error instanceof Refusal ? error : undefined;
      if (refusal?.problem.status === 401) forgetTicket();
      else silence.value = { of: "server", since: heardAt, refusal };
    });
    await new Promise((wake) => setTimeout(wake, silence.value?.refusal ? RETRY_REFUSED_AFTER_MS : RETRY_AFTER_MS));
  }
}

/** @param {AbortSignal} end */
async function connect(end) {
  const attempt = new AbortController();
  const giveUp = () => attempt.abort();
  let watchdog = setTimeout(giveUp, SILENT_AFTER_MS);
  try {
    await stream({ path: "/watch", signal: AbortSignal.any([end, attempt.signal]) }, (name, data) => {
      clearTimeout(watchdog);
      watchdog = setTimeout(giveUp, SILENT_AFTER_MS);
      batch(() => receive(name, data));
      if (name !== "overview" && name !== "setup") return;
      refreshSession("GET").catch(giveUp);
      revision.value += 1;
    });
  } finally {
    giveUp();
  }
}

/** @param {string} name @param {any} data */
function receive(name, data) {
  if (name === "overview") draft = data;
  else if (draft) draft = { ...draft, ...UPDATES[name]?.(draft, data) };

  if (name === "overview" || name === "beat") {
    setClock(data.at_unix_ms);
    picture.value = draft;
    silence.value = undefined;
  } else if (name === "daemon") {
    if (draft) setClock(draft.at_unix_ms + data.silent_ms);
    silence.value = { of: "daemon", since: now.value - data.silent_ms };
  }
  heardAt = now.value;
  // A new page waits until it destroys nothing that somebody has typed.
  if (isOutdated.value && !dialog.value && !hasDrafts()) {
    isOutdated.value = false;
    location.reload();
  }
}
