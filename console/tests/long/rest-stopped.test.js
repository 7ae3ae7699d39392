import { test } from "node:test";
import { enter, signalConsole, skcli, startMirror, until } from "../lab.js";
import { follow } from "../rest.js";
import { undisturbedMinute } from "./writer.js";

test("check 17: consoles that are stopped for a minute move no role and hold no write", async (t) => {
  const ticket = await enter();
  await startMirror("shop");
  const stream = await follow(t, ticket);
  await follow(t, ticket, "/modules/shop/log?follow=1");
  for (const server of ["s1", "s2"]) await signalConsole(server, "STOP");
  // The log overflows what the stopped console has room for.
  for (let line = 0; line < 100; line++) await skcli("s1", "module", "note", "-m", "shop", "x".repeat(1000));
  await undisturbedMinute(t);
  const woken = Date.now();
  for (const server of ["s1", "s2"]) await signalConsole(server, "CONT");
  await until("a new beat", async () => (await stream.next("beat")).at_unix_ms > woken);
});
