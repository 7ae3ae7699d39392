// What a window can tell about a test that has failed.

/** A page without its server tries again and again, so only the first and the last ones are told. */
const FAILURES_AT_EACH_END = 15;
/** A page that hangs must not hold the report up. */
const READ_DEADLINE_MS = 2000;

/** Follows the requests of all tabs. Returns a function that gives the report as lines. */
export function keepEvidence(context) {
  const failures = [];
  const unanswered = new Set();
  const named = (request) => `${request.method()} ${request.url()}`;
  function note(request, error) {
    unanswered.delete(request);
    if (error) failures.push(`${new Date().toISOString()} ${named(request)}: ${error}`);
    if (failures.length > 2 * FAILURES_AT_EACH_END) failures.splice(FAILURES_AT_EACH_END, 1);
  }
  context.on("request", (request) => unanswered.add(request));
  context.on("requestfailed", (request) => note(request, request.failure().errorText));
  context.on("response", (answer) => note(answer.request(), answer.status() >= 400 && answer.status()));
  return async () => [
    ...(await Promise.all(context.pages().map(shownBy))),
    ...failures,
    ...[...unanswered].map((request) => `${named(request)}: no answer yet`),
  ];
}

async function shownBy(page) {
  const text = await page.innerText("body", { timeout: READ_DEADLINE_MS }).catch((error) => `(${error.message})`);
  return `${page.url()} shows: ${text.replace(/\s+/g, " ")}`;
}
