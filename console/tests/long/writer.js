// A module that is written to while something happens to its console.

import assert from "node:assert/strict";
import { setTimeout as pause } from "node:timers/promises";
import { data, shell, skcli } from "../lab.js";

const WRITE_MS_MAX = 500;

/** Writes to shop on s1 for a minute. No write may wait, and no role may move. */
export async function undisturbedMinute(t) {
  const epoch = async () => (await skcli("s1", "module", "state", "shop")).epoch;
  const before = await epoch();
  const times = [];
  for (const end = Date.now() + 60_000; Date.now() < end; await pause(50)) {
    const said = await shell("s1", `LC_ALL=C dd if=/dev/zero of=${data("shop")}/file bs=4k count=1 oflag=sync 2>&1`);
    times.push(1000 * said.match(/copied, (\S+) s/)[1]);
  }
  t.diagnostic(`${times.length} synced writes, the longest ${Math.max(...times).toFixed(1)} ms`);
  assert(Math.max(...times) < WRITE_MS_MAX);
  assert.equal(await epoch(), before);
}
