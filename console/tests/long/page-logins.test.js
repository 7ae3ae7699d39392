// Passwords, links and directories, through the forms of the page.

import assert from "node:assert/strict";
import { it } from "node:test";
import * as directories from "../directories.js";
import * as lab from "../lab.js";
import { browserSuite, newVisitor, until, visit } from "../page/browser.js";
import { inspect } from "../page/inspect.js";
import { atRest } from "../page/modules.js";
import { aged, ticketKey } from "../rest.js";

let ticket;

async function prepare() {
  [ticket] = await Promise.all([lab.enter(), lab.startMirror("shop")]);
  await lab.api("s1", "PUT", "/users/night", {
    ticket,
    json: { role: "operator", modules: ["shop"], password: "the night is long" },
  });
}

const ticketOf = ({ page }) => page.evaluate(() => localStorage.ticket);

/** Makes the members of the last group operators of the shop. */
async function setUp(name, { ca_pem, groups }, fields) {
  const marie = await visit("s1", { ticket });
  await marie.follow("Users");
  await marie.press("Set up…", marie.line(name));
  await marie.type({ ...fields, "Certificate authorities": ca_pem, Group: groups.at(-1).group });
  await marie.choose("operator");
  await marie.tick("shop");
  await marie.press("Check");
  await marie.sees("No risks found.", marie.dialog);
  await inspect(marie);
  await marie.typePassword();
  await marie.confirm("Save");
}

browserSuite("logins", prepare, () => {
  it("a click prolongs the right to change, and after a pause a change asks for the password", async () => {
    const key = await ticketKey();
    const drowsy = aged(ticket, 10, key);
    const paul = await visit("s1", { ticket: drowsy });
    await paul.follow("History");
    await until("a new ticket", async () => (await ticketOf(paul)) !== drowsy);

    const marie = await visit("s1", { ticket: aged(ticket, 16, key) });
    await marie.press("Quiet…");
    await marie.typePassword();
    await marie.press("Check");
    await marie.confirm("Start quiet time");
    await marie.press("End quiet time…");
    await marie.confirm("End quiet time");
    assert.deepEqual(await lab.api("s1", "GET", "/quiet", { ticket }), []);
  });

  it("LDAP is set up, and lets a person in", { skip: lab.lacks("slapd", "openssl") }, async (t) => {
    const { settings, stop } = await directories.ldap();
    t.after(stop);
    const { url, base_dn, bind_dn, bind_password } = settings;
    await setUp("LDAP", settings, { URL: url, "Base DN": base_dn, "Bind DN": bind_dn, Password: bind_password });
    const guest = await visit("s1");
    await guest.type({ Name: "audit", Password: "secret of audit" });
    await guest.press("Log in");
    await guest.sees("Switch over…");
  });

  it("OpenID Connect is set up, and after a pause its guest logs in again in another tab", {
    skip: lab.lacks("openssl"),
  }, async () => {
    const settings = await directories.openId();
    const { issuer, client_id, client_secret } = settings;
    await setUp("OpenID Connect", settings, { Issuer: issuer, "Client ID": client_id, "Client secret": client_secret });
    const guest = await newVisitor("s1");
    // The form of the provider names a font on another host.
    await guest.page.context().route(
      ({ hostname }) => !Object.values(lab.addresses).includes(hostname),
      (route) => route.abort(),
    );
    await guest.page.goto(`${guest.origin}/?code=1&state=2`);
    await guest.sees("This login was not started in this tab.");
    await guest.press("Log in with OpenID Connect");
    async function signIn(page) {
      await page.fill("[name=login]", "night");
      await page.fill("[name=password]", "any");
      await page.click("text=Sign-in >> nth=-1");
    }
    await signIn(guest.page);
    await guest.press("Continue");
    await guest.seesSign("shop", "ready");

    await guest.page.evaluate(
      (old) => localStorage.setItem("ticket", old),
      aged(await ticketOf(guest), 16, await ticketKey()),
    );
    await guest.press("Quiet…");
    const [tab] = await Promise.all([guest.page.waitForEvent("popup"), guest.follow(/^Log in again/)]);
    await signIn(tab);
    await tab.locator(".module").waitFor();
    await guest.press("Check");
    await guest.confirm("Start quiet time");
  });

  it("the night shift logs in, restarts the shop, is offered nothing else, and changes its password", async () => {
    await atRest("shop", ticket);
    const night = await visit("s1");
    await night.type({ Name: "night", Password: "the night is long" });
    await night.press("Log in");
    await night.follow("shop");
    await night.press("Restart…");
    await night.confirm("Restart shop");
    assert.doesNotMatch(await night.page.innerText("body"), /Users|Support|Uninstall/);
    await night.follow("night");
    await night.type({ "Your password": "the night is long", "New password": "the night is over" });
    await night.press("Set password");
    await night.sees("Your password has been changed");
    await night.press("Log out everywhere");
    await night.sees("Forgot your password?");
  });

  it("a link gives a new password, once", async () => {
    const link = lab.url("s1") + new URL(await lab.link("s1")).hash;
    const marie = await newVisitor("s1");
    await marie.page.goto(link);
    await marie.type({ "Your name": "marie", Password: "she had forgotten it" });
    await marie.press("Set password");
    await marie.line("shop").waitFor();
    await marie.page.goto(link);
    await marie.sees("skcli console open", marie.page.getByRole("alert"));
  });
});
