// It takes six minutes, because the second message waits for five.

import assert from "node:assert/strict";
import test from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import * as lab from "../lab.js";
import * as receivers from "../receivers.js";

const EVENTS = 500;

test("check 23: a storm is two messages with the right count, though the sender dies", async (t) => {
  const ticket = await lab.enter();
  const api = (method, route, json) => lab.api("s2", method, route, { ticket, json });
  const command = receivers.command("keep");
  const count = ({ facts }) =>
    facts.filter((fact) => fact.kind.startsWith("token_")).reduce((sum, fact) => sum + fact.count, 0);
  const told = () => command.arrived().filter(count);
  await api("PUT", "/channels/ops", command.channel);
  const began = Date.now();
  for (let number = 0; number < EVENTS; number += 2) {
    await api("PUT", "/tokens/wall", { role: "reader", modules: ["*"] });
    await api("DELETE", "/tokens/wall");
    await pause(Math.max(0, began + number * 100 - Date.now()));
  }
  t.diagnostic(`${EVENTS} events in ${Date.now() - began} ms`);
  await lab.signalConsole("s1", "KILL");
  // So the second console has nothing but the outbox and the history.
  await lab.restartConsole("s2");
  await lab.until("the second message", () => told().length > 1, 330_000);
  assert.deepEqual(
    told().map((message) => message.server),
    ["s1", "s2"],
  );
  assert.equal(count(told()[0]) + count(told()[1]), EVENTS);
  t.diagnostic(`${told().map(count).join(" + ")} events, the second message after ${Date.now() - began} ms`);
});
