// `skcli --host`, contexts, and `skcli support`. s2 plays the workstation, and asks the console of s1.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import fs from "node:fs";
import path from "node:path";
import { test } from "node:test";
import * as lab from "./lab.js";
import { certificate } from "./receivers.js";
import { makeToken } from "./rest.js";

const PASSWORD = "quince-and-medlar-77";
const file = (name) => path.join(lab.directory, name);
const ticket = await lab.enter();
await lab.startMirror("shop", {
  start: "echo the word is $DB_PASSWORD; sleep 1d &",
  more: `<user><var name="DB_PASSWORD" value="${PASSWORD}"/></user>`,
});
const tokens = {};
for (const [name, role] of Object.entries({ wall: "reader", night: "operator", boss: "administrator" })) {
  tokens[name] = await makeToken(ticket, name, role, role === "administrator" ? [] : ["shop"]);
  fs.writeFileSync(file(name), `${tokens[name]}\n`);
}
const own = () => lab.skcli("s1", "console", "certificate");
fs.writeFileSync(file("ca.pem"), (await own()).certificate);

const to = (name, trust = `--ca-file ${file("ca.pem")}`) =>
  `--host ${lab.url("s1")} ${trust} --token-file ${file(name)}`;

/** Runs skcli on the workstation, asserts its exit code, and returns what it said. */
async function typed(code, words, environment = "") {
  const ended = await lab.exec("s2", "sh", "-c", `XDG_CONFIG_HOME=${file("settings")} ${environment} skcli ${words}`);
  assert.equal(ended.code, code, `${words}: ${ended.stdout}${ended.stderr}`);
  return ended.stdout + ended.stderr;
}

test("a reader's token reads and changes nothing, and an operator's swaps under its own name", async () => {
  for (const verb of ["status", "cluster state", "cluster events", "module list", "module log shop"])
    await typed(0, `${to("wall")} ${verb}`);
  assert.match(await typed(0, `${to("wall")} status --nagios`), /^SIDEKICK OK - [^\n]*\n$/);
  assert.match(await typed(4, `${to("wall")} module swap shop`), /role operator/);
  assert.match(await typed(4, `${to("night")} module uninstall shop`), /role administrator/);
  assert.match(await typed(4, `${to("boss")} console open`), /no token may do this/);
  assert.match(await typed(2, `${to("boss")} apply cluster.yaml`), /cannot be used through the console/);
  assert.match(await typed(0, `${to("boss")} export`), /name: shop/);
  assert.match(await typed(0, `${to("wall")} --json cluster state`), /"version": ?"\d/);
  assert.match(await typed(4, `${to("wall")} module verify shop`), /role operator/);
  assert.match(await typed(0, `${to("wall")} module stats shop`), /ROUND TRIP/);
  await typed(0, `${to("night")} module resync shop --dry-run`);
  assert.match(await typed(4, `${to("night")} module verify other`), /role operator for other/);
  assert.match(await typed(4, `${to("night")} cluster upgrade --dry-run`), /role administrator/);
  assert.match(await typed(0, `${to("boss")} cluster upgrade --dry-run`), /nothing to do/);
  assert.equal(await lab.mirrored("shop"), "s1");

  await typed(0, `context add site ${to("night")}`);
  assert.equal(fs.statSync(file("settings/sidekick/contexts.json")).mode & 0o777, 0o600);
  await typed(0, "--context site module swap shop --wait 30", "SUDO_USER=forged");
  assert.equal(await lab.mirrored("shop"), "s2");
  const events = await typed(0, "--json cluster events");
  assert.match(events, /token night, skcli/);
  assert.doesNotMatch(events, /forged/);
});

test("a wrong certificate and an unknown token are refused", { skip: lab.lacks("openssl") }, async () => {
  fs.writeFileSync(file("other.pem"), certificate("other").cert);
  await typed(0, `${to("wall", `--fingerprint ${(await own()).fingerprint}`)} status`);
  for (const trust of [`--fingerprint ${"0".repeat(64)}`, `--ca-file ${file("other.pem")}`])
    assert.match(await typed(3, `${to("boss", trust)} status`), /certificate is refused/);
  await typed(2, `${to("boss", "")} status`);
  fs.writeFileSync(file("unknown"), "skt_unknown");
  assert.match(await typed(4, `${to("unknown")} status`), /does not know the token/);
  assert.match(await typed(3, `${to("unknown")} status --nagios`), /^SIDEKICK UNKNOWN - /);
});

test("a current context leads no script of a module away", async () => {
  const stored = file("settings/sidekick/contexts.json");
  fs.writeFileSync(stored, JSON.stringify({ ...JSON.parse(fs.readFileSync(stored)), current: "site" }));
  // Only the daemon of this server answers this verb; the console would refuse it.
  await typed(0, "console certificate");
  await typed(4, "--context site console certificate");
  assert.match(await typed(2, "context use site", "SIDEKICK_ROOT= SK_MODULE=shop"), /runs in a module script/);
});

test("a current context leads root away only on a machine without a daemon", async () => {
  // Empty directories hide whatever this machine has installed.
  const empty = "mount -t tmpfs none /var/lib; mount -t tmpfs none /run";
  const having = (name) => `SIDEKICK_ROOT= unshare --mount sh -ec '${empty}; mkdir /var/lib/$0; exec "$@"' ${name}`;
  assert.match(await typed(0, "module list", having("other")), /shop/);
  assert.match(await typed(3, "module list", having("sidekick")), /control\.sock/);
  assert.match(await typed(2, "context use site", having("sidekick")), /root on a machine with a daemon/);
});

test("the support file has the log from before a crash, and no secret", { skip: lab.lacks("unzip") }, async () => {
  const unzip = (option, name) => execFileSync("unzip", [option, file(name)], { encoding: "utf8", maxBuffer: 1 << 26 });
  const check = (name) => {
    const text = unzip("-p", name);
    assert.match(text, /created a link to the console.*before-the-crash/, name);
    for (const secret of [PASSWORD, ...Object.values(tokens), "PRIVATE KEY"]) assert(!text.includes(secret), name);
  };
  // The author puts a mark and the password into the log of the daemon.
  await lab.shell("s1", `SUDO_USER='before-the-crash ${PASSWORD}' skcli console open`);
  await typed(4, `${to("night")} support ${file("remote.zip")}`);
  await typed(0, `${to("boss")} support ${file("remote.zip")}`);
  check("remote.zip");

  await lab.signalConsole("s1", "KILL");
  await lab.skcli("s1", "support", file("local.zip"));
  assert.equal(unzip("-Z1", "local.zip"), unzip("-Z1", "remote.zip"));
  check("local.zip");

  await lab.killDaemon("s1");
  assert.match((await lab.skcli("s1", "support", file("down.zip"))).missing.join(), /the daemon did not report/);
  check("down.zip");

  await lab.mend();
  await lab.until("a support file from the new daemon", async () => {
    fs.rmSync(file("after.zip"), { force: true });
    await lab.skcli("s1", "support", file("after.zip"));
    return unzip("-Z1", "after.zip").includes("servers/s1/daemon.log");
  });
  check("after.zip");
});
