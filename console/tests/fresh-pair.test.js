// Two servers and nothing else: how ties are broken, and the step by hand when nothing breaks them.

import assert from "node:assert/strict";
import { it } from "node:test";
import * as lab from "./lab.js";
import { browserSuite, visit } from "./page/browser.js";
import { inspect } from "./page/inspect.js";
import { refused } from "./rest.js";

const PATH = "/cluster/tiebreaker";
const TAKE_OVER = "The other server is powered off: take over…";
const { name, password } = lab.administrator;
const orders = `${lab.data("shop")}/orders`;
let ticket;

async function prepare() {
  const address = `${lab.addresses.s1}:9453`;
  await lab.answers("s1");
  await lab.skcli("s1", "cluster", "init", "paris", "--address", address);
  await lab.answers("s2");
  await lab.skcli("s2", "cluster", "join", address, (await lab.skcli("s1", "cluster", "token")).token);
  ticket = await lab.enter();
  await lab.startMirror("shop");
  await lab.shell("s1", `echo 42 >${orders}`);
}

const metrics = async (server) => (await lab.call(server, "GET", "//metrics", { ticket })).text;

/** Logs in on s2 once it misses s1, and opens the dialog of the button. */
async function askToTakeOver() {
  await lab.until("the silence of s1", () => lab.api("s2", "POST", `${PATH}/seize?dry_run=1`, { ticket, json: {} }));
  const marie = await visit("s2");
  await marie.type({ Name: name, Password: password });
  await marie.press("Log in");
  await marie.press(TAKE_OVER, marie.headline);
  await marie.sees(/Make sure that s1 is off.*What will happen.*shop runs here/, marie.dialog);
  return marie;
}

browserSuite("a pair", prepare, () => {
  it("refuses what is no tie-breaker, and a takeover while the other server is heard", async () => {
    const { client } = lab.addresses;
    for (const json of [{}, { router: client }, { store: lab.directory }, { store: "/a", router: client }])
      refused(await lab.call("s1", "PUT", PATH, { ticket, json }), [400, 409], JSON.stringify(json));
    const json = { reason: "s1 is heard" };
    refused(await lab.call("s2", "POST", `${PATH}/seize`, { ticket, json }), 409);
    assert.equal((await lab.api("s1", "GET", PATH, { ticket })).kind, "none");
  });

  it("the server that is left lets a person log in and take over, also after its reboot", async (t) => {
    await lab.powerCut("s1");
    await askToTakeOver();
    await lab.powerCut("s2");
    await lab.powerOn("s2");
    const marie = await askToTakeOver();
    await marie.type({ Reason: "its power supply is dead" });
    await inspect(marie);
    await marie.confirm("Take over on s2");
    await marie.sees("s2 serving", marie.line("shop"));
    marie.took(t, 3);
    assert.equal(await marie.page.getByRole("button", { name: TAKE_OVER }).count(), 0);
    assert.equal(await lab.shell("s2", `cat ${orders}`), "42\n");
    const { events } = await lab.api("s2", "GET", "/overview", { ticket });
    const seized = events.find(({ kind }) => kind === "vote_seized");
    assert.equal(seized.author, `${name}, console, ${lab.addresses.client}`);
    assert.match(JSON.stringify(seized), /its power supply is dead/);
    await lab.powerOn("s1");
    await marie.sees("s1 up to date", marie.line("shop"));
  });

  it("gets a router as its tie-breaker, tests it, and goes on without one", async () => {
    const marie = await visit("s1", { ticket });
    const card = marie.page.getByRole("region", { name: "Tie-breaker" });
    await marie.follow("Cluster");
    await marie.press("Choose…");
    await inspect(marie);
    await marie.press("Choose…", marie.line("Router"));
    await marie.type({ "Router address": lab.addresses.client });
    await marie.tick("I accept that both servers may serve at the same time");
    await marie.press("Check", marie.dialog);
    await marie.sees(`set --router ${lab.addresses.client} --accept-split-brain`, marie.dialog);
    await marie.typePassword();
    await marie.confirm("Use this tie-breaker");
    await marie.sees(/Router.*Either server can continue without the other/, card);
    await inspect(marie);
    assert.match(await metrics("s1"), /^sidekick_tiebreaker_info\{.*kind="router"\} 1$/m);
    assert.match(await metrics("s1"), /^sidekick_tiebreaker_healthy\{.*\} 1$/m);
    await marie.press("Test…");
    await marie.confirm("Test");
    await marie.sees(/Done\. s1: .*s2: /);
    await marie.press("Choose…");
    await marie.press("Choose…", marie.line("None"));
    await marie.confirm("Remove tie-breaker");
    await marie.sees("the other one waits until an operator orders a takeover", card);
  });

  it("the line of Add witness makes a fresh machine a witness, whose console ends", async () => {
    const fresh = (await lab.api("s2", "POST", "/session", { json: lab.administrator })).ticket;
    const invitation = { ticket: fresh, json: { witness: true } };
    const { command, token } = await lab.api("s2", "POST", "/cluster/tokens", invitation);
    const json = { link: (await lab.link("s3")).split("#enter=")[1], address: `${lab.addresses.s2}:9453`, token };
    assert.match(refused(await lab.call("s3", "POST", "/cluster/join", { json }), 409).detail, /has no console/);
    await lab.shell("s3", command);
    await lab.until("the witness", async () => (await lab.api("s2", "GET", PATH, { ticket })).kind === "witness");
    const isClosed = () =>
      lab.call("s3", "GET", "/login").then(
        () => false,
        ({ code }) => code === "ECONNREFUSED",
      );
    await lab.until("the end of the console on the witness", isClosed);
  });
});
