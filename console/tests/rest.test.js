// The REST API on a real cluster. The tests share one lab, and run in their order.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import fs from "node:fs";
import { test } from "node:test";
import zlib from "node:zlib";
import * as lab from "./lab.js";
import { aged, eventsOf, follow, makeToken, memory, refused, ticketKey } from "./rest.js";

const { api, call, until } = lab;
/** While this file exists, the start script of shop does not end. */
const hold = `${lab.directory}/hold`;
const ticket = await lab.enter();
await lab.startMirror("shop", { start: `while [ -e ${hold} ]; do sleep 0.05; done\nsleep 1d &` });
await lab.skcli("s1", "module", "install", await lab.writeMirror("web"), "-m", "web", "--servers", "s1,s2");
const tokens = {};
for (const role of ["reader", "operator", "administrator"])
  tokens[role] = await makeToken(ticket, role, role, ["shop"]);
const key = await ticketKey();

const ask = (method, route, options) => call("s1", method, route, { ticket, ...options });
const get = (route) => api("s1", "GET", route, { ticket });
const epoch = async () => (await lab.skcli("s1", "module", "state", "shop")).epoch;
const ready = async (server, name = "shop") => (await call(server, "GET", `//ready/${name}`)).status;
const exported = async () =>
  (await ask("GET", "/modules/web/settings", { headers: { accept: "application/zip" } })).bytes;

test("the page comes compressed, with its policy and its hash", async () => {
  const plain = await ask("GET", "//vendor.js");
  assert.match(plain.headers["content-security-policy"], /default-src 'none'.*frame-ancestors 'none'/);
  assert.equal(plain.headers["strict-transport-security"], undefined);
  assert.equal(plain.headers["sidekick-page"], (await get("/login")).page);
  const packed = await ask("GET", "//vendor.js", { headers: { "accept-encoding": "gzip, br" } });
  assert.deepEqual(zlib.gunzipSync(packed.bytes), plain.bytes);
  assert.equal((await ask("GET", "//vendor.js", { headers: { "if-none-match": plain.headers.etag } })).status, 304);
  assert.match(
    refused(await ask("POST", "/modules/shop/swap", { headers: { "sidekick-page": "old" } }), 409).type,
    /page-outdated/,
  );
  const forgetful = await fetch(lab.url("s1").replace("https", "http"), { redirect: "manual" });
  assert.equal(forgetful.headers.get("location"), `${lab.url("s1")}/`);
  assert.match(await forgetful.text(), /HTTPS/);
});

test("curl -N trusts the certificate, and reads the stream until its token ends", {
  skip: lab.lacks("curl"),
}, async (t) => {
  const file = `${lab.directory}/console.pem`;
  fs.writeFileSync(file, await lab.shell("s1", "skcli console certificate"));
  const header = `Authorization: Bearer ${await makeToken(ticket, "wall", "reader")}`;
  const curl = spawn("curl", [
    "-sN",
    "--noproxy",
    "*",
    "--cacert",
    file,
    "-H",
    header,
    `${lab.url("s1")}/api/v1/watch`,
  ]);
  t.after(() => curl.kill());
  const stream = eventsOf(curl.stdout);
  assert.equal((await stream.next("overview")).answered_by, "s1");
  await makeToken(ticket, "other", "reader");
  await stream.next("setup");
  await ask("DELETE", "/tokens/wall");
  assert.equal((await stream.next("problem")).status, 401);
  await stream.next("closed");
});

test("check 6: the 17th stream of a user is refused with a sentence", async (t) => {
  const tabs = await makeToken(ticket, "tabs", "reader", ["shop"]);
  const log = await follow(t, tabs, "/modules/shop/log?follow=1&server=s2");
  await lab.skcli("s2", "module", "note", "-m", "shop", "from s2");
  await until("the note", async () => (await log.next("line")).text.includes("from s2"));
  await Promise.all(Array.from({ length: 15 }, () => follow(t, tabs)));
  assert.match(refused(await ask("GET", "/watch", { ticket: tabs }), 429).detail, /16 streams/);
  await follow(t, tokens.operator);
  log.close();
  await until("a free stream", () => follow(t, tabs));
});

/** The smallest body of a route that the console passes on to the daemon. */
function sampleBody(path, module) {
  if (path.endsWith("/quiet")) return { until_unix_ms: Date.now() + 60_000, modules: [module] };
  if (path.endsWith("/settings")) return { files: {} };
  if (path.endsWith("/second")) return { server: "s2" };
  if (path.endsWith("/{member}")) return { name: "lyon" };
  if (path.includes("/channels/")) return { kind: "mail", to: "ops@example.com" };
  if (path.includes("/users/")) return { role: "reader", password: "twelve letters" };
  if (/\/(checkers|maintenance)$/.test(path)) return { on: true };
  if (path.endsWith("/backup")) return { command: ["true"] };
  if (path.endsWith("/lease")) return { profile: "wide" };
  return path.includes("/tokens/") ? { role: "reader" } : {};
}

/** What a caller with the right gets for the sample, where that is not 200. */
const REFUSED_SAMPLES = {
  // The sample lacks a field, or a token has no such thing.
  400: [
    "POST /services/protect",
    "POST /modules/{module}/paths",
    "POST /cluster",
    "POST /cluster/join",
    "POST /enter",
    "POST /modules",
    "POST /session",
    "POST /session/openid",
    "PUT /directories/ldap",
    "PUT /directories/openid",
    "PUT /session/password",
    "POST /session/factor",
    "PUT /session/factor",
    "DELETE /session",
  ],
  404: [
    "GET /downloads/{secret}",
    "POST /channels/{name}/test",
    "DELETE /channels/{name}",
    "DELETE /directories/ldap",
    "DELETE /directories/openid",
    "DELETE /modules/{module}/diverged/{server}/{id}",
    "DELETE /tokens/{name}",
    "DELETE /users/{name}",
    "DELETE /users/{name}/factor",
  ],
  // All members are up, shop runs on both servers, and a witness breaks the ties, and there is no farm, provider, backup schedule or saved set.
  409: [
    "POST /modules/{module}/backup/run",
    "POST /modules/{module}/cancel-move",
    "POST /modules/{module}/restore-files",
    "POST /modules/{module}/unprotect",
    "POST /cluster/members/{member}/drain",
    "POST /cluster/tiebreaker/seize",
    "POST /cluster/tiebreaker/test",
    "POST /modules/{module}/force",
    "POST /session/openid/start",
    "PUT /cluster/tiebreaker",
    "DELETE /cluster/members/{member}",
    "DELETE /modules/{module}",
  ],
};

/** Calls a route of the document, as a dry run if it has one. */
async function statusOf({ method, path, operation }, secret, module) {
  const values = { module, server: "s1", member: "s2", id: 1 };
  const route = path.replace(/\{(\w+)\}/g, (_, name) => values[name] ?? "nobody");
  const query = JSON.stringify(operation.parameters).includes("dry_run") ? "?dry_run=1" : "";
  const json = operation.requestBody && sampleBody(path, module);
  const answer = await lab.open("s1", method, `/${route}${query}`, { ticket: secret, json });
  answer.destroy();
  return answer.statusCode;
}

test("check 18: every route gives its own answer to a role that may call it, and 403 to the others", async (t) => {
  const routes = Object.entries((await get("/openapi.json")).paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, operation]) => ({ method: method.toUpperCase(), path, operation })),
  );
  const roles = Object.keys(tokens);
  const wrong = [];
  await until("s1 to be ready", async () => (await ready("s1")) === 200);
  for (const route of routes) {
    const label = `${route.method} ${route.path.replace("/api/v1", "")}`;
    const usual = Number(Object.keys(REFUSED_SAMPLES).find((status) => REFUSED_SAMPLES[status].includes(label)) ?? 200);
    const least = route.operation.security?.[0].bearer[0];
    if (least) assert.equal(await statusOf(route, undefined, "shop"), 401, label);
    else
      assert.match(
        label,
        /^GET .*\/(login$|ready\/|downloads\/)|^POST .*\/(session|openid|openid\/start|enter|cluster|join)$/,
      );
    for (const role of roles) {
      const status = await statusOf(route, tokens[role], "shop");
      const expected = roles.indexOf(role) < roles.indexOf(least) ? 403 : usual;
      if (status !== expected) wrong.push(`${label} as ${role}: ${status}, not ${expected}`);
    }
    if (route.operation["x-per-module"]) assert.equal(await statusOf(route, tokens.operator, "web"), 403, label);
  }
  assert.deepEqual(wrong, []);
  assert(routes.length > 35);
  t.diagnostic(`${routes.length} routes`);
});

function* badRequests(safe) {
  for (const name of ["../shop", "shop\0", "a".repeat(10_000), "sh\u043ep"]) {
    const part = encodeURIComponent(name);
    yield ["POST", `/modules/${part}/stop`];
    yield ["GET", `/modules/${part}/log`];
    yield ["POST", "/modules/shop/stop", { json: { server: name } }];
    yield ["POST", `/modules?name=${part}`, { body: safe }];
    yield ["PUT", `/tokens/${part}`, { json: { role: "reader" } }];
    yield ["PATCH", "/cluster/members/s2", { json: { name } }];
  }
  const headers = { "content-type": "application/json" };
  for (const number of ["-1", "18446744073709551615", "1e400"]) {
    yield ["POST", `/modules/shop/swap?wait=${number}`];
    yield ["POST", "/cluster/tokens", { headers, body: `{"valid_s":${number}}` }];
    yield ["PUT", "/tokens/late", { headers, body: `{"role":"reader","until":${number}}` }];
  }
  const nested = (depth) => `{"server":${"[".repeat(depth)}${"]".repeat(depth)}}`;
  for (const body of [nested(10_000), nested(5_000_000), '{"all":"yes"}', '{"sever":"s1"}', '{"all":', "[]"]) {
    yield ["POST", "/modules/shop/stop", { headers, body }];
  }
  yield ["POST", "/modules/shop/stop", { json: { server: "\u043e".repeat(100_000) } }];
  yield ["POST", "/modules/shop/stop", { body: "all=true" }];
  yield ["POST", "/modules/shop/swap", { json: { dry_run: true } }];
  yield ["POST", "/modules/shop/swap", { headers: { "if-match": "soon" } }];
  for (const query of ["dryrun=1", "dry_run=yes", "dry_run=0&dry_run=1"]) yield ["POST", `/modules/shop/swap?${query}`];
  yield ["POST", "/modules?name=half", { body: safe.subarray(0, safe.length / 2) }];
  yield ["PUT", "/modules/web/settings", { json: { files: { "../x": "" } } }];
  yield ["PUT", "/users/short", { json: { role: "reader", password: "short" } }];
  yield ["DELETE", "/modules/shop/diverged/s1/-1"];
  for (const route of ["/modules/%ff/log", "/modules/shop/swap", "/nothing", "//../Cargo.toml"]) yield ["GET", route];
}

test("check 19: bad input is refused in three parts, and nothing changes", async (t) => {
  const changes = async () =>
    (await lab.shell("s1", "skcli --json cluster events -n 1000")).match(/marie, console/g).length;
  const before = await changes();
  const requests = [...badRequests(await exported())];
  for (const [method, route, options] of requests) {
    refused(await ask(method, route, options), [400, 404, 405, 413, 415], `${method} ${route}`);
  }
  assert.equal(await changes(), before);
  refused(await call("s1", "POST", "/modules?name=unsent", { headers: { "content-length": 1_000_000 } }), 401);
  t.diagnostic(`${requests.length} requests`);
});

/** The request is refused for this reason, and adds one line to the history, under this name. */
async function refusedOnRecord(request, status, name, reason) {
  const lines = async () => (await get("/events?kind=login_refused")).events;
  const known = (await lines()).length;
  const { detail } = refused(await request(), status);
  assert.match(detail, reason);
  await until(`${reason} in the history`, async () => (await lines()).length === known + 1);
  assert.deepEqual((await lines())[0].fields, { name, address: lab.addresses.client, refusal: detail });
}

test("check 21: wrong tickets, origins and links are refused and recorded", async () => {
  const login = { name: "night", password: "all through the night" };
  await api("s1", "PUT", "/users/night", { ticket, json: { role: "reader", password: login.password } });
  const session = await call("s1", "POST", "/session", { json: login });
  assert.equal(session.headers["set-cookie"], undefined, "a cookie would reach the application on the same address");
  const night = session.json.ticket;
  await api("s1", "DELETE", "/session", { ticket: night });
  const changed = `${ticket.split(".")[0]}.${night.split(".")[1]}`;
  for (const [wrong, name, reason] of [
    [aged(ticket, 12 * 60, key), "marie", /has expired/],
    [aged(ticket, 0, "another cluster"), "", /has not signed/],
    [changed, "", /has not signed/],
    [night, "night", /was revoked by a logout/],
  ]) {
    await refusedOnRecord(() => ask("GET", "/overview", { ticket: wrong }), 401, name, reason);
  }
  const headers = { origin: `https://${lab.addresses.s1}` };
  await refusedOnRecord(() => ask("POST", "/modules/shop/swap", { headers }), 403, "", /another origin/);
  const json = { link: (await lab.link("s1")).split("#enter=")[1], ...login };
  await api("s1", "POST", "/enter", { json });
  await refusedOnRecord(() => call("s1", "POST", "/enter", { json }), 401, "one-time link", /it was already used/);
});

test("a new password needs the present one, and ends the other tickets", async () => {
  const login = { name: "day", password: "all through the day" };
  await api("s1", "PUT", "/users/day", { ticket, json: { role: "reader", password: login.password } });
  const first = (await api("s1", "POST", "/session", { json: login })).ticket;
  const change = (password) =>
    ask("PUT", "/session/password", { ticket: first, json: { password, new_password: "until the evening" } });
  refused(await change("a guess"), 401);
  await api("s1", "GET", "/session", { ticket: (await change(login.password)).json.ticket });
  refused(await ask("GET", "/session", { ticket: first }), 401);
});

test("the right to change sleeps after 15 minutes, and watching goes on", async () => {
  const asleep = { ticket: aged(ticket, 15, key) };
  await api("s1", "GET", "/overview", asleep);
  assert.match(refused(await ask("POST", "/modules/shop/swap", asleep), 401).type, /asleep/);
  refused(await ask("PUT", "/session", asleep), 401);
  const renewed = await api("s1", "PUT", "/session", { ticket: aged(ticket, 10, key) });
  assert(renewed.changes_until > Date.now() + 14 * 60_000);
});

test("settings: a new script needs the password, a stale change is refused, an old version comes back", async () => {
  const route = "/modules/web/settings";
  const first = await get(route);
  const json = { files: { "bin/stop_prim": "#!/bin/sh\ntrue\n" } };
  const older = aged(ticket, 15, key, 0);
  const plan = await api("s1", "PUT", `${route}?dry_run=1`, { ticket: older, json });
  assert.deepEqual([plan.scripts, plan.difference.at(-1)], [["bin/stop_prim"], "  + true"]);
  assert.match(refused(await ask("PUT", route, { ticket: older, json }), 401).type, /password-needed/);
  const body = `${first.files["conf/userconfig.xml"]}<!-- again -->\n`;
  refused(await ask("PUT", route, { ticket: older, body, headers: { "content-type": "application/xml" } }), 401);
  const recent = aged(ticket, 14, key);
  await api("s1", "PUT", route, { ticket: recent, body, headers: { "content-type": "application/xml" } });
  assert.equal((await get(route)).files["conf/userconfig.xml"], body);
  refused(await ask("PUT", `${route}?replaces=${first.hash}`, { json }), 412);
  await api("s1", "PUT", route, { ticket, json: { version: first.versions[0].version } });
  assert.equal((await get(route)).hash, first.hash);
});

test("a module is installed from a package and from a template, with its author on record", async () => {
  const body = await exported();
  await api("s1", "DELETE", "/modules/web", { ticket });
  await until("the end of web on s1", async () => (await ask("GET", "/modules/web/explain")).status === 404);
  assert.equal((await api("s1", "POST", "/modules?name=web&dry_run=1", { ticket, body })).scripts.length, 2);
  await api("s1", "POST", "/modules?name=small&servers=s1", {
    ticket: tokens.administrator,
    json: { template: "light" },
  });
  const csv = () => ask("GET", "/events?module=small", { headers: { accept: "text/csv" } });
  await until("the line in the export", async () =>
    /"small".*"token administrator, REST, 10\./.test((await csv()).text),
  );
});

test("with changes off even an administrator only reads", async () => {
  await lab.skcli("s1", "console", "set", "--changes", "off");
  refused(await ask("POST", "/modules/shop/swap"), 403);
  refused(await ask("DELETE", "/tokens/reader"), 403);
  await until("a session without the right", async () => !(await get("/session")).rights["Module/Swap"]);
  await lab.skcli("s1", "console", "set", "--changes", "on");
  await until("changes on s2", async () => (await api("s2", "GET", "/events?kind=changes_on", { ticket })).events[0]);
});

test("check 16: two people switch over at once, and a double click counts once", async () => {
  const first = await lab.mirrored("shop");
  const plan = await api("s1", "POST", "/modules/shop/swap?dry_run=1", { ticket });
  assert.deepEqual([plan.command, plan.risks.length], ["skcli module switchover shop", 1]);
  const swap = (server, headers, who = ticket) => call(server, "POST", "/modules/shop/swap", { ticket: who, headers });
  const seen = { "if-match": `"${plan.epoch}"` };
  const both = await Promise.all([swap("s1", seen, tokens.operator), swap("s2", seen)]);
  both.sort((a, b) => a.status - b.status);
  assert.equal(both[0].status, 200, both[0].text);
  refused(both[1], [409, 412]);
  assert.notEqual(await lab.mirrored("shop"), first);
  refused(await swap("s1", seen), 412);

  const click = { "idempotency-key": "one click" };
  const clicks = await Promise.all([swap("s1", click), swap("s1", click)]);
  assert.deepEqual([clicks[0].status, clicks[0].json], [200, clicks[1].json]);
  assert.equal(await lab.mirrored("shop"), first);
  assert.equal((await swap("s2", click)).status, 200);
  assert.equal(await lab.mirrored("shop"), first);
});

test("a slow change answers 202 and goes on, and its key fetches the result", async () => {
  const headers = { "idempotency-key": "slow" };
  fs.writeFileSync(hold, "");
  const early = await ask("POST", "/modules/shop/restart?wait=1", { headers });
  fs.rmSync(hold);
  assert.equal(early.status, 202, early.text);
  assert.match((await ask("POST", "/modules/shop/restart", { headers })).json.lines[0], /restarted/);
});

test("check 17: with the console stopped, killed or out of memory, roles stay and writes go on", async () => {
  const primary = await lab.mirrored("shop");
  const before = await epoch();
  const write = () => lab.shell(primary, `dd if=/dev/zero of=${lab.data("shop")}/file bs=4k count=10 oflag=sync`);
  for (const signal of ["STOP", "KILL"]) {
    await lab.signalConsole("s1", signal);
    await write();
  }
  await lab.restartConsole("s1");
  // The hash of a password does not fit into 10 MiB.
  const [pid, bytes] = [lab.consolePid("s1"), ((await memory("VmData")) + 10_240) * 1024];
  const asOwner = `setpriv $(stat -c '--reuid=%u --regid=%g' /proc/${pid}) --clear-groups`;
  await lab.shell("s1", `${asOwner} prlimit --pid ${pid} --core=0 --data=${bytes}`);
  await assert.rejects(call("s1", "POST", "/session", { json: lab.administrator }));
  await write();
  await lab.restartConsole("s1");
  assert.equal(await epoch(), before);
  await get("/session");
});

test("an own certificate is served without a restart, with HSTS", { skip: lab.lacks("openssl") }, async () => {
  const [certificate, secret] = [`${lab.directory}/own.pem`, `${lab.directory}/own.key`];
  const subject = `-subj /CN=own -addext subjectAltName=IP:${lab.addresses.s2}`;
  await lab.shell(
    "s1",
    `openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes ${subject} -out ${certificate} -keyout ${secret}`,
  );
  await lab.skcli("s1", "console", "certificate", certificate, secret);
  const answer = await until("the new certificate", () =>
    call("s2", "GET", "/login", { ca: fs.readFileSync(certificate) }),
  );
  assert.match(answer.headers["strict-transport-security"], /max-age/);
});

test("without its daemon the console says so and is not ready, and it goes on afterwards", async (t) => {
  await until("s1 to be ready", async () => (await ready("s1")) === 200);
  assert.deepEqual([await ready("s2"), await ready("s1", "nothing")], [503, 503]);
  const stream = await follow(t, ticket);
  await lab.killDaemon("s1");
  await stream.next("daemon");
  assert.equal(await ready("s1"), 503);
  for (const route of ["/overview", "/events"]) assert.match(refused(await ask("GET", route), 503).type, /no-daemon/);
  await api("s1", "POST", "/session", { json: lab.administrator });
  await lab.mend();
  await stream.next("overview");
  await until("a call to the new daemon", () => get("/modules/shop/explain"));
});
