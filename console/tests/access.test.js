// Directories, the certificate, and logins on a bad day.

import assert from "node:assert/strict";
import fs from "node:fs";
import { test } from "node:test";
import * as directories from "./directories.js";
import * as lab from "./lab.js";
import { codeOf } from "./logins.js";
import { browserSuite, visit } from "./page/browser.js";
import { certificate } from "./receivers.js";
import { refused } from "./rest.js";

const ADDRESS = "10.77.1.100";
const ticket = await lab.enter();
const ca = (await lab.skcli("s1", "console", "certificate")).certificate;
await lab.startMirror("shop", { address: ADDRESS });

const logIn = (name, password, server = "s1") => lab.call(server, "POST", "/session", { json: { name, password } });
const put = (route, json) => lab.api("s1", "PUT", route, { ticket, json });

test("the certificate takes in a new virtual address, and a saved one goes on working", async () => {
  for (const place of [ADDRESS, "s1", "s2"])
    await lab.until(`trust in ${place}`, () => lab.api(place, "GET", "/login", { ca }));
});

test("groups of LDAP give roles, and the history names the person", {
  skip: lab.lacks("slapd", "openssl"),
}, async () => {
  const { settings, stop } = await directories.ldap();
  const risks = async (other) => (await put("/directories/ldap?dry_run=1", { ...settings, ...other })).risks.join();
  assert.equal(await risks({ url: settings.url.replace("ldap:", "ldaps:") }), "");
  assert.match(await risks({ ca_pem: ca }), /certificate/);
  assert.match(await risks({ bind_password: "wrong" }), /log in as bind_dn/);
  await put("/directories/ldap", settings);
  const shown = (await lab.api("s1", "GET", "/directories", { ticket })).ldap;
  assert.equal(shown.bind_password, "");
  await put("/directories/ldap", shown);

  for (const wrong of [
    ["night", "wrong"],
    ["night", ""],
    ["n*", "secret of night"],
    ["sales", "secret of sales"],
  ]) {
    assert.equal((await logIn(...wrong)).status, 401, wrong.join());
  }
  assert.equal((await logIn("audit", "secret of audit")).json.role, "reader");
  const night = { ticket: (await logIn("Night", "secret of night")).json.ticket };
  assert.equal((await lab.call("s1", "DELETE", "/modules/shop", night)).status, 403);
  await lab.api("s1", "POST", "/modules/shop/restart", night);
  const event = await lab.until("the record of the restart", async () => {
    const { events } = await lab.api("s1", "GET", "/overview", night);
    return events.find(({ kind }) => kind === "restarted");
  });
  assert.equal(event.author, `night (ldap), console, ${lab.addresses.client}`);
  await lab.api("s1", "DELETE", "/session", night);
  assert.equal((await lab.call("s1", "GET", "/overview", night)).status, 401);

  stop();
  assert.equal((await logIn("night", "secret of night")).status, 503);
  assert.equal((await logIn(lab.administrator.name, lab.administrator.password)).status, 200);
  await lab.api("s1", "DELETE", "/directories/ldap", { ticket });
});

test("a second factor is confirmed by a code, asked for with each password, and a code works once in the cluster", async () => {
  const login = { name: "ann", password: "a password of ann" };
  await put("/users/ann", { role: "reader", password: login.password });
  const ann = async (server) => (await lab.api(server, "GET", "/users", { ticket })).find(({ name }) => name === "ann");
  await lab.until("ann on s2", () => ann("s2"));
  const enter = (server, code) => lab.call(server, "POST", "/session", { json: { ...login, code } });
  const first = (await enter("s2")).json.ticket;
  const { secret } = await lab.api("s2", "POST", "/session/factor", { ticket: first });
  const confirm = (code) =>
    lab.call("s2", "PUT", "/session/factor", { ticket: first, json: { password: login.password, secret, code } });
  assert.match(refused(await confirm(codeOf(secret, -9)), 400).type, /code-mismatch/);
  const second = (await confirm(codeOf(secret))).json.ticket;
  refused(await lab.call("s2", "GET", "/session", { ticket: first }), 401);

  assert.match(refused(await enter("s2"), 401).type, /code-needed/);
  const json = { password: login.password, new_password: "another password" };
  assert.match(
    refused(await lab.call("s2", "PUT", "/session/password", { ticket: second, json }), 401).type,
    /code-needed/,
  );
  await lab.until("the second factor on s1", async () => (await ann("s1")).has_factor);
  const code = codeOf(secret, 1);
  assert.equal((await enter("s1", code)).status, 200);
  assert.match(refused(await enter("s2", code), 401).type, /wrong-code/);

  await lab.api("s2", "DELETE", "/users/ann/factor", { ticket });
  assert.equal((await enter("s2")).status, 200);
});

async function logInAtProvider(name) {
  const visitor = await visit("s1");
  // The forms of the provider ask the internet for a font.
  await visitor.page.route(
    (url) => !url.hostname.startsWith("10.77."),
    (route) => route.abort(),
  );
  await visitor.press("Log in with OpenID Connect");
  await visitor.page.fill("[name=login]", name);
  await visitor.page.fill("[name=password]", "any");
  await visitor.press("Sign-in");
  await visitor.press("Continue");
  return visitor;
}

browserSuite(
  "OpenID Connect",
  async () => put("/directories/openid", await directories.openId()),
  () => {
    test("a member of a group gets its role, and anybody else is told why not", async () => {
      await (await logInAtProvider("night")).sees(/night.*shop.*Switch over/);
      await (await logInAtProvider("sales")).sees(/no group of this user has a role/i);
    });
  },
);

test("an own certificate is served by all, and a wrong key changes nothing", {
  skip: lab.lacks("openssl"),
}, async () => {
  const [own, other] = [certificate("own"), certificate("other")];
  const mismatch = await lab.exec("s1", "skcli", "console", "certificate", own.files[0], other.files[1]);
  assert.equal(mismatch.code, 2);
  assert.match(mismatch.stderr, /the key does not belong/);
  const before = await lab.skcli("s1", "console", "certificate");
  const plan = await lab.skcli("s1", "console", "certificate", ...own.files, "--dry-run");
  assert.match(plan.lines.join(), /risk: .*plain HTTP/);
  assert.deepEqual(await lab.skcli("s1", "console", "certificate"), before);
  assert.equal((await lab.call("s1", "GET", "/login", { ca })).headers["strict-transport-security"], undefined);

  await lab.skcli("s1", "console", "certificate", ...own.files);
  const trust = { ca: own.cert, checkServerIdentity: () => undefined };
  const { headers } = await lab.until("the own certificate on s2", () => lab.call("s2", "GET", "/login", trust));
  assert.match(headers["strict-transport-security"], /max-age/);
  assert.match((await lab.skcli("s2", "console", "certificate", "--reset")).lines.join(), /risk: .*by its address/);
  await lab.until("the certificate of the cluster on s1", () => lab.api("s1", "GET", "/login", { ca }));
});

test("the log of the witness has the notes, but no hash and no key", async () => {
  const search = async (text) =>
    (await lab.exec("w", "grep", "-rqa", text, `${lab.root("w")}/var/lib/sidekick/raft`)).code;
  assert.deepEqual(
    [await search("user marie added"), await search("argon2id"), await search("PRIVATE KEY")],
    [0, 1, 1],
  );
});

test("a server that starts without a majority lets people in", async () => {
  await lab.powerCut("s2");
  await lab.powerCut("w");
  await lab.powerCut("s1");
  await lab.powerOn("s1");
  await lab.answers("s1");
  const session = await lab.api("s1", "POST", "/session", { json: lab.administrator });
  assert.equal((await lab.api("s1", "GET", "/overview", { ticket: session.ticket })).has_majority, false);
});

test("a server that must not take part says why, and does not pass for a fresh one", async () => {
  fs.writeFileSync(`${lab.root("s2")}/var/lib/sidekick/identity/unfit`, "it was removed");
  await lab.powerOn("s2");
  const problem = await lab.until("the refusal", async () => refused(await lab.call("s2", "GET", "/login"), 409));
  assert.match(problem.detail, /does not take part in the cluster: it was removed/);
  assert.match(problem.next, /^skcli cluster leave --alone/);
});
