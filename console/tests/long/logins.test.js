// Providers that behave like the usual ones, second factors, and further names in the certificate.

import assert from "node:assert/strict";
import { X509Certificate } from "node:crypto";
import { it, test } from "node:test";
import * as directories from "../directories.js";
import * as lab from "../lab.js";
import { atProvider, codeOf } from "../logins.js";
import { browserSuite, visit } from "../page/browser.js";
import { inspect } from "../page/inspect.js";
import { aged, refused, ticketKey } from "../rest.js";

const ticket = await lab.enter();
await lab.startMirror("shop");
const put = (route, json) => lab.api("s1", "PUT", route, { ticket, json });
const PASSWORD = "a long password";

/** Saves the settings. Returns the answer of the console to a login, or the refusal of the provider. */
async function logInWith(settings) {
  await put("/directories/openid", settings);
  const { url, proof } = await lab.api("s1", "POST", "/session/openid/start", { json: {} });
  const { code, status } = await atProvider(url, settings.ca_pem);
  return code ? lab.call("s1", "POST", "/session/openid", { json: { code, proof } }) : { status };
}

test("a provider like Google lets people in once no new login is demanded, and the dry run says so", {
  skip: lab.lacks("openssl"),
}, async () => {
  const settings = await directories.openId("google");
  const tried = (fresh_login) => put("/directories/openid?dry_run=1", { ...settings, fresh_login });
  assert.match((await tried("")).risks.join(), /lacks the claim auth_time/);
  assert.deepEqual(await logInWith(settings), { status: 400 });
  const plan = await tried("off");
  assert.deepEqual(plan.risks, []);
  assert.match(plan.notices.join(), /fresh_login is off/);
  assert.equal((await logInWith({ ...settings, fresh_login: "off" })).json.role, "operator");
  await assert.rejects(tried("never"), /400.*fresh_login must be/);
});

test("a slow second factor at a provider like Entra ID misses strict, and meets lenient", {
  skip: lab.lacks("openssl"),
}, async () => {
  const settings = await directories.openId("slowEntra");
  assert.match(refused(await logInWith(settings), 401).detail, /was 3\d\d s ago.*allows 120 s/);
  assert.equal((await logInWith({ ...settings, fresh_login: "lenient" })).json.role, "operator");
});

test("the certificate takes further names on all servers, keeps them when it is made anew, and drops them", async () => {
  const certificate = (...words) => lab.skcli("s1", "console", "certificate", ...words);
  const before = await certificate();
  const trust = { ca: before.certificate, servername: "ha.example.com" };
  const isTrusted = (server) => lab.api(server, "GET", "/login", trust).then(Boolean, () => false);
  assert.equal(await isTrusted("s1"), false);
  assert.equal((await lab.exec("s1", "skcli", "console", "certificate", "--names", "https://ha")).code, 2);
  assert.match((await certificate("--names", "HA.example.com", "--dry-run")).lines.join(), /ha\.example\.com/);
  assert.deepEqual(await certificate(), before);
  await certificate("--names", "HA.example.com,192.0.2.7");
  await lab.until("the name on s2", () => isTrusted("s2"));
  await certificate("--reset");
  const names = async () => new X509Certificate((await certificate()).certificate).subjectAltName;
  assert.match(await names(), /192\.0\.2\.7.*ha\.example\.com/);
  await certificate("--names", "");
  assert.doesNotMatch(await names(), /example/);
});

/** Makes an administrator with a second factor, whose next code is unused. */
async function protectedUser(name) {
  await put(`/users/${name}`, { role: "administrator", password: PASSWORD });
  const first = { ticket: (await logIn(name)).json.ticket };
  const { secret } = await lab.api("s1", "POST", "/session/factor", first);
  const json = { password: PASSWORD, secret, code: codeOf(secret) };
  return { secret, ...(await lab.api("s1", "PUT", "/session/factor", { ...first, json })) };
}

const logIn = (name, code) => lab.call("s1", "POST", "/session", { json: { name, password: PASSWORD, code } });

test("a new password keeps the second factor, no answer shows its secret, and a link removes it", async () => {
  const bob = await protectedUser("bob");
  for (const route of ["/users", "/session", "/events"])
    assert(!(await lab.call("s1", "GET", route, { ticket: bob.ticket })).text.includes(bob.secret), route);
  refused(await lab.call("s1", "POST", "/session/factor", { ticket: bob.ticket }), 400);
  await put("/users/bob", { role: "reader", password: PASSWORD });
  assert.match(refused(await logIn("bob"), 401).type, /code-needed/);
  const link = (await lab.link("s1")).split("#enter=")[1];
  await lab.api("s1", "POST", "/enter", { json: { link, name: "bob", password: PASSWORD } });
  assert.equal((await logIn("bob")).status, 200);
});

browserSuite(
  "a second factor on the page",
  async () => {},
  () => {
    const CODE = "Code from your authenticator app";

    it("is set up, and asked for at the next login, in French and by keyboard", async () => {
      await put("/users/cleo", { role: "reader", password: PASSWORD });
      const cleo = await visit("s1", { ticket: (await logIn("cleo")).json.ticket, language: "fr", byKeyboard: true });
      const { texts } = cleo;
      await cleo.follow("cleo");
      await cleo.press(`${texts.setUp}…`);
      const secret = await cleo.dialog.locator("code").innerText();
      await inspect(cleo);
      await cleo.type({ [texts.yourPassword]: PASSWORD, [texts.factorCode]: codeOf(secret) }, cleo.dialog);
      await cleo.confirm(texts.factorSwitchOn);
      await cleo.press(texts.logOut);
      await cleo.type({ [texts.name]: "cleo", [texts.password]: PASSWORD });
      await cleo.press(texts.logIn);
      await cleo.type({ [texts.factorCode]: codeOf(secret, 1) });
      await inspect(cleo);
      await cleo.press(texts.logIn);
      await cleo.sees("Il est activé.");
    });

    it("is asked for with the password after 15 minutes, and then not again", async () => {
      const [dan] = [await protectedUser("dan"), await protectedUser("eve")];
      const page = await visit("s1", { ticket: aged(dan.ticket, 16, await ticketKey(), 0) });
      await page.follow("Users");
      await page.press("Remove second factor…", page.line("eve"));
      await page.type({ "Your password": PASSWORD, [CODE]: codeOf(dan.secret, 1) });
      await page.confirm("Remove second factor");
      await page.press("Remove…", page.line("eve"));
      await page.confirm("Remove eve");
    });
  },
);

test("without a quorum a code still lets a person in, once, and wrong codes are slowed down", async () => {
  const { secret } = await protectedUser("fay");
  await lab.powerCut("s2");
  await lab.powerCut("w");
  const code = codeOf(secret, 1);
  assert.equal((await logIn("fay", code)).status, 200);
  const began = Date.now();
  for (let round = 0; round < 6; round += 1) assert.match(refused(await logIn("fay", code), 401).type, /wrong-code/);
  const sixth = Date.now();
  refused(await logIn("fay", code), 401);
  assert(Date.now() - sixth >= 1900, `the seventh try took ${Date.now() - sixth} ms, those before ${sixth - began} ms`);
});
