import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import tls from "node:tls";
import { addresses, administrator, api, call, enter, lacks, shell, startMirror, until, url } from "../lab.js";
import { memory } from "../rest.js";
import { undisturbedMinute } from "./writer.js";

/** One for all connections, because making it costs the test more than a handshake. */
const secureContext = tls.createSecureContext();

/** Keeps a connection to the console of s1, and opens another one each second while it has none. */
function occupy(isSending) {
  let socket;
  const timer = setInterval(() => {
    if (!socket?.writable) {
      socket = tls.connect({ host: addresses.s1, port: 9454, secureContext, rejectUnauthorized: false }).resume();
      socket.on("error", () => socket.destroy());
    }
    if (isSending) socket.write("G");
  }, 1000);
  return () => {
    clearInterval(timer);
    socket?.destroy();
  };
}

/** Counts the answers to 1,000 wrong passwords by their status. */
async function guess() {
  const counts = {};
  const began = Date.now();
  const count = (outcome) => {
    counts[outcome] = (counts[outcome] ?? 0) + 1;
  };
  for (let attempt = 0; attempt < 1000; attempt++) {
    const json = { name: administrator.name, password: `wrong ${attempt}` };
    call("s1", "POST", "/session", { json, secureContext }).then(
      (answer) => count(answer.status),
      () => count("broken"),
    );
    const early = began + attempt * 55 - Date.now();
    if (early > 0) await pause(early);
  }
  return counts;
}

/** The longest of ten logins from the address of s2, in seconds. */
async function logIn() {
  const options = `-fksS -m 10 --noproxy '*' -o /dev/null -w '%{time_total}' -H 'Content-Type: application/json'`;
  const times = [];
  while (times.length < 10) {
    await pause(5000);
    times.push(
      Number(await shell("s2", `curl ${options} -d '${JSON.stringify(administrator)}' ${url("s1")}/api/v1/session`)),
    );
  }
  return Math.max(...times);
}

test("check 22: a flood from one address keeps nobody else out, and no module notices", {
  skip: lacks("curl"),
}, async (t) => {
  const ticket = await enter();
  await startMirror("shop");
  const releases = Array.from({ length: 650 }, (_, index) => occupy(index < 50));
  t.after(() => {
    for (const release of releases) release();
  });
  const [counts, seconds] = await Promise.all([guess(), logIn(), undisturbedMinute(t)]);
  const peak = (await memory("VmHWM")) / 1024;
  t.diagnostic(`guesses ${JSON.stringify(counts)}; longest login ${seconds} s; at most ${peak.toFixed(1)} MiB`);
  assert(seconds < 2 && peak < 128);
  assert(counts[401] >= 5 && counts[401] <= 11);
  assert((await until("the history", () => api("s1", "GET", "/events?limit=1000", { ticket }))).events.length < 150);
});
