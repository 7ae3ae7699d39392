// One power cut, as mail, webhook, command, Prometheus and support see it. The tests are its chapters, in this order.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { createHmac } from "node:crypto";
import fs from "node:fs";
import path from "node:path";
import test from "node:test";
import * as lab from "./lab.js";
import { atRest, leaveBehind } from "./page/modules.js";
import * as receivers from "./receivers.js";

const HOSTILE = '<script>"><img onerror=x>\u202e\u001b[2J';
const planted = {
  variable: "Tr0ub4dor",
  script: "c0rrect-h0rse",
  mail: "p0stman-pat",
  hook: "s1gning-w0rd",
  content: "card-4111",
};
const [noMail, noHook] = [receivers.lacksMail(), lab.lacks("openssl")];

const shop = {
  address: "10.77.1.100",
  start: `API_KEY=${planted.script}\necho "opening with $DB_PASSWORD and $API_KEY at $DB_HOST, db.example.org"\necho '${HOSTILE}'`,
  more: `<user><var name="DB_PASSWORD" value="${planted.variable}&amp;3"/><var name="DB_HOST" value="bigiron"/></user>`,
};
const [ticket, mail, hook] = await Promise.all([
  lab.enter(),
  !noMail && receivers.mail(planted.mail),
  !noHook && receivers.webhook(planted.hook, (request) => request.url.endsWith("/closed")),
  lab.startMirror("shop", shop),
  lab.startMirror("web"),
]);
const command = receivers.command("keep");

const api = (method, route, json, server = "s2") => lab.api(server, method, route, { ticket, json });
const put = (name, channel) => api("PUT", `/channels/${name}`, { modules: ["shop"], ...channel });
const metrics = async (server) => (await lab.call(server, "GET", "//metrics", { ticket })).text;
const tells = (message, kind) => message.facts.some((fact) => fact.kind === kind);
const failover = (receiver) =>
  lab.until("the message", () => receiver.arrived().find((each) => tells(each, "failed_over")));

async function tryOut(channel) {
  await put("trial", { least: "critical", ...channel });
  const { delivered, answer } = await api("POST", "/channels/trial/test");
  await api("DELETE", "/channels/trial");
  return `${delivered} ${answer}`;
}

/** The names and the contents of all files in a new support file. */
async function support(order) {
  const made = await api("POST", "/support", order);
  const { bytes, headers } = await lab.call("s2", "GET", `/${made.download}`);
  assert.equal(bytes.length, made.bytes);
  assert.match(headers["content-disposition"], /^attachment/);
  assert.equal((await lab.call("s2", "GET", `/${made.download}`)).status, 404);
  const file = path.join(lab.directory, made.name);
  fs.writeFileSync(file, bytes);
  const unzip = (option) => execFileSync("unzip", [option, file], { encoding: "utf8", maxBuffer: 1 << 26 });
  return { ...made, text: unzip("-Z1") + unzip("-p") };
}

test("mail logs in with OAuth2, and a webhook has a format", { skip: noMail }, async () => {
  const { microsoft, google } = await receivers.tokens(mail.channel);
  await put("trial", { ...google, least: "critical" });
  assert.doesNotMatch(JSON.stringify(await api("GET", "/channels")), /refresh-w0rd|s3cret/);
  assert.equal(await tryOut({ ...google, secret: "", refresh_token: "" }), "true 250 kept for the test");
  assert.equal(await tryOut(microsoft), "true 250 kept for the test");
  assert.match(await tryOut({ ...google, refresh_token: "revoked" }), /^false .*invalid_grant not with \[removed\]$/);
  assert.match(await tryOut({ ...microsoft, user: "other@example.com" }), /^false .*535.*not with \[removed\]/);

  const pager = await receivers.webhook("0123456789abcdef".repeat(2));
  assert.equal(await tryOut({ ...pager.channel, format: "pagerduty" }), "true 200 OK thanks");
  assert.deepEqual(
    pager.arrived().map((event) => `${event.event_action} ${event.routing_key}`),
    ["trigger", "resolve"].map((action) => `${action} ${pager.channel.secret}`),
  );
  const to = `${pager.channel.to}s/abcdefghijklmnopqrstuvwxyz`;
  const { risks } = await api("PUT", "/channels/trial?dry_run=1", { kind: "webhook", to });
  assert.match(risks.join(), /need the format mattermost/);
});

test("the primary loses its power, and a person forces the module that had no second copy", async () => {
  await lab.shell("s1", `echo ${planted.content} >${lab.data("shop")}/orders`);
  await leaveBehind("web", 0);
  await put("command", command.channel);
  await put("broken", receivers.command("broken", "echo no pager >&2; exit 3").channel);
  if (hook) await put("hook", hook.channel);
  if (mail) await put("ops", mail.channel);
  if (mail) await put("nuit", { ...mail.channel, to: "nuit@example.com", modules: ["web"], language: "fr" });
  await lab.powerCut("s1");
  const { modules } = await lab.until("the verdict on s1", async () => {
    const overview = await api("GET", "/overview");
    return (
      overview.has_majority && overview.members.some((member) => member.name === "s1" && member.is_down) && overview
    );
  });
  const { epoch } = modules.find((module) => module.name === "web");
  await api("POST", "/modules/web/force", { server: "s2", epoch, reason: HOSTILE });
});

test("a test of mail shows the answer of the server", { skip: noMail }, async () => {
  assert.equal(await tryOut({ ...mail.channel, to: "trial@example.com" }), "true 250 kept for the test");
  assert.match(await tryOut({ ...mail.channel, secret: "another" }), /^false .*535/);
  assert.match(await tryOut({ ...mail.channel, ca_pem: hook.channel.ca_pem }), /^false .*certificate/);
});

test("a test of a webhook shows the answer, and no secret comes back", { skip: noHook }, async () => {
  assert.equal(
    await tryOut({ ...hook.channel, to: `${hook.channel.to}/closed` }),
    "false 403 Forbidden not with [removed]",
  );
  assert.match(await tryOut({ ...hook.channel, ca_pem: "" }), /^false .*certificate/);
  const { secret, has_secret } = (await api("GET", "/channels")).find((channel) => channel.name === "hook");
  assert.deepEqual([secret, has_secret], ["", true]);
});

test("a command runs without root", async () => {
  assert.equal(await tryOut(receivers.command("trial").channel), "true exit status: 0 kept by 65534");
});

test("the ready script sends a trap", { skip: lab.lacks("snmptrap", "snmptrapd") }, async () => {
  const traps = await receivers.traps();
  assert.match(await tryOut(traps.channel), /^true exit status: 0 sent to \S+$/);
  await lab.until("the trap", () => traps.arrived().some((line) => /9454\.0\.4.*marie sent this test/.test(line)));
});

test("the alert rules pass their tests", { skip: lab.lacks("promtool") }, () => {
  execFileSync("promtool", ["test", "rules", path.join(receivers.monitoring, "alerts.test.yml")]);
});

test("the dry run of the support file says what a dead server cannot give", async () => {
  const { plan, missing, download } = await api("POST", "/support?dry_run=1", {});
  assert.equal(download, null);
  assert.match(plan.join("\n"), /modules\/shop\/s2.log/);
  assert(missing.includes("servers/s1/daemon.log: s1 is down"), missing.join("\n"));
});

test("the command gets the whole story, and the metrics have the same trouble", async (t) => {
  const message = await failover(command);
  assert(tells(message, "server_down") && tells(message, "one_copy"), message.text);
  t.diagnostic(message.subject);
  await lab.until("the metric", async () =>
    /^sidekick_trouble{.*"server_down".*member="s1"} 1$/m.test(await metrics("s2")),
  );
  assert.match(await metrics("s2"), /^sidekick_module_primary{.*module="shop"} 1$/m);
});

test("the webhook is signed", { skip: noHook }, async () => {
  const { body, headers } = await failover(hook);
  assert.equal(
    headers["sidekick-signature"],
    `sha256=${createHmac("sha256", planted.hook).update(body).digest("hex")}`,
  );
});

test("check 20: a reason stays text in a mail", { skip: noMail }, async () => {
  const forced = await lab.until("the mail", () =>
    mail.arrived("nuit@example.com").find((each) => each.text.includes("web a été forcé sur s2")),
  );
  assert.match(forced["content-type"], /^text\/plain/);
  assert(forced.text.includes('<script>"><img onerror=x>'), forced.text);
  for (const sign of "\u202e\u001b") assert(!(forced.subject + forced.text).includes(sign));
});

test("a channel that fails is shown on the server that comes back too", async () => {
  await lab.mend();
  await atRest("shop", ticket);
  for (const server of ["s1", "s2"]) {
    const broken = async () =>
      (await api("GET", "/channels", undefined, server)).find((each) => each.name === "broken" && each.failure);
    const { failure, waiting } = await lab.until(`the failure on ${server}`, broken);
    assert.deepEqual([failure.answer, waiting > 0], ["exit status: 3 no pager", true]);
    await lab.until(`the finding on ${server}`, async () =>
      (await api("GET", "/overview", undefined, server)).troubles.find((each) => each.id === "channel_failed:broken"),
    );
  }
});

test("check 20: promtool accepts the metrics, which hold no text of others", {
  skip: lab.lacks("promtool"),
}, async () => {
  const input = await lab.until(
    "the figures of the mirror",
    async () => (await metrics("s2")).match(/acknowledge_seconds_bucket/)?.input,
  );
  execFileSync("promtool", ["check", "metrics"], { input });
  assert.doesNotMatch(input, /<script|[^\n -~]/);
});

test("check 24: the support file holds no secret, and on request no name", { skip: lab.lacks("unzip") }, async (t) => {
  const { token } = await api("PUT", "/tokens/wall", { role: "reader", modules: ["*"] });
  const joining = (await api("POST", "/cluster/tokens", {})).token;
  await lab.skcli(
    "s2",
    "module",
    "note",
    "-m",
    "shop",
    `pasted ${token} ${joining} ${planted.hook.repeat(Boolean(hook))}`,
  );
  await lab.until("the note in the log", async () => /pasted/.test(await lab.shell("s2", "skcli module log -m shop")));
  await lab.call("s2", "POST", "/session", {
    json: { name: lab.administrator.password, password: "in the wrong field" },
  });
  const [plain, hidden] = [await support({}), await support({ hide_names: true })];
  assert.deepEqual(plain.missing, []);
  for (const part of [
    "opening with [removed] and [removed] at bigiron",
    "pasted [removed]",
    '"failed_over"',
    `addr="${shop.address}"`,
  ]) {
    assert(plain.text.includes(part), part);
  }
  const logs = ["s1", "s2"]
    .map((server) => fs.readFileSync(path.join(lab.directory, server, "skconsole.log"), "utf8"))
    .join();
  for (const secret of Object.values(planted)) assert(!logs.includes(secret), secret);
  for (const secret of [
    ...Object.values(planted),
    token,
    joining,
    ticket,
    lab.administrator.password,
    "PRIVATE KEY",
    "$argon2",
    "\u001b",
  ]) {
    assert(!(plain.text + hidden.text).includes(secret), secret);
  }
  assert.equal(
    hidden.text.match(/^.*(\b(s1|s2|w|marie|bigiron)\b|example\.org|\d+\.\d+\.\d+\.\d+).*/m)?.[0],
    undefined,
  );
  assert(hidden.text.includes("modules/shop/server-2.log"));
  t.diagnostic(`${plain.files.length} files, ${plain.bytes} bytes`);
});

test("the power cut was ONE mail, and its end is in the same thread", { skip: noMail }, async (t) => {
  const end = await lab.until("the end", () =>
    mail.arrived().find((each) => /Resolved after.*s1 is unreachable/.test(each.text)),
  );
  // The disk of this machine may be full, which is another incident.
  const told = mail
    .arrived()
    .filter((each) => /shop moved|one copy|s1 is unreachable/.test(each.text) && !/Resolved after/.test(each.subject));
  assert.deepEqual(
    told.map((each) => each["message-id"]),
    [end["in-reply-to"]],
  );
  assert.match(told[0].text, /shop moved to s2.*because s1 became unreachable/);
  t.diagnostic(end.subject);
});

test("a quiet time ends by itself after two hours, or by an order", async () => {
  await api("POST", "/quiet", { modules: ["shop"] });
  const [quiet] = await api("GET", "/quiet");
  assert.equal(Math.round((quiet.until_unix_ms - Date.now()) / 3_600_000), 2);
  await api("POST", "/quiet", { modules: ["shop"], until_unix_ms: 0 });
  assert.deepEqual(await api("GET", "/quiet"), []);
});
