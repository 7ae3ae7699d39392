import assert from "node:assert/strict";
import test from "node:test";
import * as lab from "../lab.js";
import * as receivers from "../receivers.js";

const ticket = await lab.enter();
const command = receivers.command("keep");
const hanging = receivers.command("hang", `sleep 1d & echo $! >${lab.directory}/sleeper; wait`);
await lab.api("s1", "PUT", "/channels/ops", { ticket, json: { ...command.channel, least: "critical" } });
await lab.api("s2", "PUT", "/channels/hang", { ticket, json: { ...hanging.channel, least: "critical" } });
await lab.killDaemon("s1");
await lab.cutOff("s2");

test("a command that hangs is ended with what it has started", async () => {
  const { delivered, answer } = await lab.api("s2", "POST", "/channels/hang/test", { ticket });
  assert.deepEqual([delivered, answer], [false, "it did not finish within 30 s"]);
  const look = `grep -s '^State:.S' /proc/$(cat ${lab.directory}/sleeper)/status || echo gone`;
  await lab.until("the end of its child", async () => (await lab.shell("s2", look)) === "gone\n", 5_000);
});

test("a server without its daemon, and one without a majority, say so themselves", async () => {
  await lab.until("two messages", () => command.arrived().length > 1, 90_000);
  const told = command.arrived().map(({ server, facts }) => `${server} ${facts[0].kind}`);
  assert.deepEqual(told.sort(), ["s1 daemon_silent", "s2 no_majority"]);
  assert.match((await lab.call("s1", "GET", "//metrics", { ticket })).text, /^sidekick_daemon_up{.*} 0$/m);
});
