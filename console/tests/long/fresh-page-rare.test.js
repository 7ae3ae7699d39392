// What people do seldom: join through the page, upload a package, edit a script, run a farm, rename and remove a member.

import assert from "node:assert/strict";
import fs from "node:fs";
import { it } from "node:test";
import * as lab from "../lab.js";
import { browserSuite, newVisitor, visit } from "../page/browser.js";
import { inspect } from "../page/inspect.js";

let ticket;

const joinLine = async () => (await lab.api("s1", "POST", "/cluster/tokens", { ticket, json: {} })).command;

async function prepare() {
  const link = (await lab.link("s1")).split("#enter=")[1];
  await lab.api("s1", "POST", "/cluster", { json: { link, name: "paris", addresses: [`${lab.addresses.s1}:9453`] } });
  ({ ticket } = await lab.api("s1", "POST", "/enter", { json: { link, ...lab.administrator } }));
  await lab.shell("s2", await joinLine());
  await lab.startMirror("shop");
}

browserSuite("rare changes", prepare, () => {
  it("a changed script needs the password, and settings that somebody else has changed are not overwritten", async () => {
    const [marie, paul] = [await visit("s1", { ticket }), await visit("s1", { ticket })];
    await paul.open("modules/shop/settings");
    await paul.type({ Restarts: "5" });
    await marie.open("modules/shop/settings");
    await marie.choose("XML and scripts");
    await marie.type({ "bin/stop_prim": "#!/bin/sh\necho bye\n" });
    await inspect(marie);
    await marie.press("Check…");
    await marie.typePassword();
    await inspect(marie);
    await marie.confirm("Apply to shop");
    await paul.press("Check…");
    await paul.sees("marie", paul.dialog.getByRole("alert"));
    await paul.press("Close", paul.dialog);
    await paul.follow("Log");
    await paul.follow("Settings");
    assert.equal(await paul.page.getByLabel("Restarts").inputValue(), "5");
    await paul.press("Keep my edits");
    await paul.press("Check…");
    await paul.sees('maxloop="5"', paul.dialog.locator("ins"));
  });

  it("a module is exported, stopped, uninstalled, uploaded and started for the first time", async () => {
    const marie = await visit("s1", { ticket });
    await marie.open("modules/shop/settings");
    const [download] = await Promise.all([marie.page.waitForEvent("download"), marie.press("Export .safe")]);
    await marie.follow("Now");
    await marie.press("Stop…");
    await marie.confirm("Stop shop");
    await marie.sees(/s1 off.*s2 off.*stopped by marie/);
    await marie.press("Uninstall…");
    await marie.confirm("Uninstall shop");
    await lab.shell("s1", `echo mine >${lab.data("shop")}/own`);
    await marie.follow("New module");
    const file = { name: "shop.safe", mimeType: "application/zip", buffer: fs.readFileSync(await download.path()) };
    await marie.page.setInputFiles("[type=file]", file);
    await marie.press("Check…");
    await marie.typePassword();
    await marie.confirm("Install shop");
    await marie.sees("Never started. Which server has the right files?");
    await inspect(marie);
    await marie.press("s2…");
    await marie.press("Start shop");
    await marie.sees("will be saved where they differ", marie.dialog);
    await marie.confirm("Start on s1");
    await marie.sees(/s1 up to date.*s2 serving PRIM/);
  });

  it("a fresh server joins through its own page", async () => {
    const marie = await newVisitor("s3");
    await marie.page.goto(lab.url("s3") + new URL(await lab.link("s3")).hash);
    await marie.press("Join an existing cluster instead");
    await marie.type({ "Line from the other cluster": await joinLine() });
    await marie.press("Next");
    await marie.press("Join the cluster");
    await marie.type({ Name: "marie", Password: lab.administrator.password });
    await marie.press("Log in");
    await marie.seesSign("shop", "ready");
  });

  it("a farm is installed, gets another server, and one is drained", { skip: lab.lacks("nginx") }, async () => {
    const marie = await visit("s1", { ticket });
    await marie.follow("New module");
    await marie.press(/^nginx farm/);
    await marie.type({ Name: "www", Address: "10.77.1.120", Directory: lab.data("") });
    await marie.tick("s3");
    await marie.press("Check…");
    await marie.typePassword();
    await marie.confirm("Install and start www");
    await marie.sees(/s1 serving 50 %.*s2 serving 50 %/);
    await marie.follow("Cluster");
    await marie.press("Drain…", marie.line("s2"));
    await marie.confirm("Drain");
    await marie.open("modules/www");
    await marie.sees(/s1 serving 100 %.*s2 takes no new clients/);
    await marie.press("Add server…");
    await marie.confirm("Add server");
    await marie.page.getByRole("region", { name: "s3" }).waitFor();
    await inspect(marie);
  });

  it("a member is renamed, and removed when it is gone", async () => {
    const marie = await visit("s1", { ticket });
    await marie.follow("s3");
    await marie.press("Edit…");
    await marie.type({ Name: "lyon" });
    await marie.confirm("Save");
    await marie.sees("lyon", marie.page.locator("h1"));
    await marie.follow("Cluster");
    await lab.powerCut("s3");
    await marie.press("Remove…", marie.line("lyon"));
    await inspect(marie);
    await marie.confirm("Remove lyon");
    await marie.line("lyon").waitFor({ state: "detached" });
  });
});
