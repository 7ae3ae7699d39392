// From fresh servers to a module that runs, and a new server in the place of a lost one.

import assert from "node:assert/strict";
import { it } from "node:test";
import * as lab from "./lab.js";
import { browserSuite, newVisitor, visit } from "./page/browser.js";
import { inspect } from "./page/inspect.js";

const { name, password } = lab.administrator;
const orders = `${lab.data("shop")}/orders`;
let ticket;

async function prepare() {
  for (const server of ["s1", "s2", "s3"]) await lab.shell(server, `mkdir -p ${lab.data("shop")}`);
  await lab.shell("s1", `echo 42 >${orders}`);
}

async function followLink(server) {
  const visitor = await newVisitor(server);
  await visitor.page.goto(lab.url(server) + new URL(await lab.link(server)).hash);
  return visitor;
}

const joinLine = async (visitor) =>
  (await visitor.sees(/^skcli cluster join .*/, visitor.page.locator(".copyable code")))[0];

browserSuite("fresh servers", prepare, () => {
  it("task 1: make a cluster of two fresh servers", async (t) => {
    const marie = await followLink("s1");
    await marie.type({ "Cluster name": "paris" });
    assert.doesNotMatch(marie.page.url(), /enter/);
    await inspect(marie);
    await marie.press("Next");
    await marie.type({ "Your name": name, Password: password });
    await inspect(marie);
    await marie.press("Create cluster paris");
    await lab.shell("s2", await joinLine(marie));
    await marie.sees(/s2 has joined\. How are ties broken\? Witness.*Store.*Power switch.*Router.*None current/);
    ticket = await marie.page.evaluate(() => localStorage.ticket);
    await inspect(marie);
    // A look at the form of a store is no step of the task.
    await marie.line("Store").getByRole("button").click();
    await marie.type({ "Directory or URL": lab.directory });
    await marie.page.keyboard.press("Enter");
    await marie.sees(/no tie-breaker was set/i, marie.dialog);
    await inspect(marie);
    await marie.page.keyboard.press("Escape");
    await marie.press("Go to the overview");
    await marie.sees("No module yet.");
    marie.took(t, 3);
    await inspect(marie);
  });

  it("task 2: put my application on it", async (t) => {
    const marie = await visit("s1", { ticket });
    await marie.follow("New module");
    await marie.press(/^Your own mirror/);
    await marie.type({ Name: "shop", Directory: lab.data("shop"), Address: "10.77.1.100" });
    await marie.choose("s1");
    await inspect(marie);
    await marie.press("Check…");
    await marie.sees("may run as root: bin/start_prim, bin/stop_prim", marie.dialog);
    await marie.typePassword();
    await inspect(marie);
    await marie.confirm("Install and start shop");
    await marie.sees(/s1 serving PRIM.*s2 up to date/);
    marie.took(t, 5);
    assert.equal(await lab.shell("s2", `cat ${orders}`), "42\n");
  });

  it("task 14: a server is gone for good, here is a new one", async (t) => {
    await lab.powerCut("s2");
    const marie = await visit("s1", { ticket });
    await marie.follow("Cluster");
    await marie.press("Replace…", marie.line("s2"));
    const line = await joinLine(marie);
    await inspect(marie);
    await lab.shell("s3", line);
    await marie.sees("s3 has joined.", marie.dialog);
    marie.took(t, 2);
    await marie.open("overview");
    await marie.sees("s3 up to date", marie.line("shop"));
    assert.equal(await lab.shell("s3", `cat ${orders}`), "42\n");
  });
});
