// The page of a module: how to connect, readiness, verify and resync, the search in the log, and the editor.

import assert from "node:assert/strict";
import fs from "node:fs";
import { it } from "node:test";
import * as lab from "../lab.js";
import { browserSuite, PHONE, until, visit } from "../page/browser.js";
import { inspect } from "../page/inspect.js";
import { atRest, leaveBehind, startCatchingUp } from "../page/modules.js";
import { makeToken } from "../rest.js";

const SECRET = "what only the primary knows";
let ticket;

const get = (route) => lab.api("s1", "GET", route, { ticket });
const card = ({ page }, name) => page.getByRole("region", { name, exact: true });
const startSecondary = () => lab.skcli("s2", "module", "start", "shop", "--wait", "30");

/** Waits until the newest reintegration of the shop says what it has compared. */
const hasCompared = (scope) =>
  until("the end of the reintegration in the history", async () => {
    const { events } = await get("/events?module=shop&kind=secondary_added");
    assert.match(events[0].evidence, scope);
    return events[0].evidence;
  });

async function prepare() {
  const start = "echo Needle first; seq 700; sleep 1d &";
  const folder = await lab.writeMirror("shop", { address: "10.77.1.100", start });
  const file = `${folder}/conf/userconfig.xml`;
  const head = `<!-- The user admin has the password in DIR/password. -->
<safe><macro name="DIR" value="${lab.data("shop")}"/><macro name="PORT" value="5432"/>`;
  fs.writeFileSync(file, fs.readFileSync(file, "utf8").replace("<safe>", head));
  const install = `echo ${SECRET} >${lab.data("shop")}/password
    skcli module install ${folder} -m shop --servers s1,s2
    skcli module prim shop --wait 30
    skcli module second shop --server s2 --wait 30`;
  [ticket] = await Promise.all([lab.enter(), lab.shell("s1", install)]);
  await atRest("shop", ticket);
}

browserSuite("the page of a module", prepare, () => {
  it("the editor is loaded late, keeps its layers together, points to a mistake, and adds a file", async () => {
    const marie = await visit("s1", { ticket });
    const { page } = marie;
    const hasLibrary = () => page.evaluate(() => performance.getEntries().some(({ name }) => name.includes("syntax")));
    await marie.open("modules/shop/settings");
    assert.equal(await hasLibrary(), false);
    await marie.choose("XML and scripts");
    const xml = page.getByLabel("conf/userconfig.xml", { exact: true });
    const good = await xml.inputValue();
    assert.equal(await hasLibrary(), true);
    await xml.fill(good.replace("<heart>", "<heart pulse2='1'>"));
    await marie.press("Check…");
    await marie.sees(/Line 4, column \d+: .*pulse2/, page.getByRole("alert"));
    const lineOfCaret = (area) =>
      area === document.activeElement && area.value.slice(0, area.selectionStart).split("\n").length;
    assert.equal(await xml.evaluate(lineOfCaret), 4);
    await page.keyboard.press("Tab");
    assert.equal(await xml.evaluate(lineOfCaret), false, "Tab does not leave the editor");
    await inspect(marie);

    await page.setViewportSize(PHONE);
    await xml.fill(`${good}<!--\t${"a long line ".repeat(30)}${"x".repeat(200)}${" ".repeat(200)}-->\n\n`);
    const heights = await xml.evaluate((area) => {
      const shown = area.clientHeight;
      area.style.height = "0";
      const needed = area.scrollHeight;
      area.style.height = "";
      return { shown, needed };
    });
    assert(Math.abs(heights.shown - heights.needed) <= 2, JSON.stringify(heights));
    await xml.fill(good);

    for (const [path, refusal] of [
      ["etc/passwd", "must start with"],
      ["bin/START_prim", "has this file already"],
    ]) {
      await marie.type({ "New file": path });
      await marie.press("Add file");
      await marie.sees(refusal, page.getByRole("alert"));
    }
    for (const path of ["bin/probe", "conf/unwanted"]) {
      await marie.type({ "New file": path });
      await page.keyboard.press("Enter");
    }
    await marie.press("Remove conf/unwanted");
    await marie.type({ "bin/probe": "#!/bin/sh\nexit 0\n" });
    await marie.press("Check…");
    await marie.typePassword();
    await marie.confirm("Apply to shop");
    const { files } = await get("/modules/shop/settings");
    assert.deepEqual([files["bin/probe"], files["conf/unwanted"]], ["#!/bin/sh\nexit 0\n", undefined]);
  });

  it("the search finds a line that is older than those shown, and the filters narrow it", async () => {
    const marie = await visit("s1", { ticket });
    const log = card(marie, "Log");
    await marie.open("modules/shop/log");
    await marie.sees("start_prim: 700", log);
    assert.doesNotMatch(await log.innerText(), /Needle/);
    await marie.type({ Search: "FIRST needle" });
    await marie.sees("Needle first", log);
    assert.doesNotMatch(await log.innerText(), /700/);
    await marie.page.getByLabel("Source").selectOption("start_prim");
    await marie.sees("Needle first", log);
    await inspect(marie);
    await marie.page.getByLabel("Level").selectOption("Errors");
    await marie.sees("No line matches.", log);
  });

  it("it shows the evidence of health, and runs a drill", async () => {
    await atRest("shop", ticket);
    const marie = await visit("s1", { ticket });
    await marie.open("modules/shop");
    await marie.sees("Its data is inside the mirror · confirmed", card(marie, "Readiness"));
    await marie.sees("No successful service is recorded for s2", card(marie, "Readiness"));
    await marie.press("Drill…");
    await marie.sees(/clients are disconnected twice/i, marie.dialog);
    await marie.confirm("Run the drill of shop");
    await marie.sees("s2 last served successfully", card(marie, "Readiness"));
    assert.equal((await get("/events?module=shop&kind=drill_passed")).events.length, 1);
  });

  it("it tells how to connect without the password, verifies, resyncs, and follows the readiness", async () => {
    await atRest("shop", ticket);
    const marie = await visit("s1", { ticket });
    await marie.open("modules/shop");
    await marie.sees(/10\.77\.1\.100 Port 5432 User admin Password \S+\/shop\/password/, card(marie, "How to connect"));
    assert(!(await marie.page.content()).includes(SECRET));
    await marie.press("Verify");
    await marie.sees("The copies were equal", card(marie, "Copies"));
    const { last } = await get("/modules/shop/verifications");
    assert.deepEqual([last.differences_total, last.bytes > 0], [0, true]);
    await inspect(marie);

    await marie.press("Resync…");
    await marie.sees("what differs is saved and replaced", marie.dialog);
    await marie.sees("s2 cannot take over until that has finished", marie.dialog);
    await marie.confirm("Resync shop");
    await until("the resync in the history", async () =>
      (await get("/events?module=shop")).events.some(({ evidence }) => /marie.*full comparison/.test(evidence)),
    );
    await atRest("shop", ticket);
    await hasCompared(/every block compared/);
    await lab.skcli("s2", "module", "stop", "shop", "--wait", "30");
    await card(marie, "Readiness")
      .locator("p", { hasText: /one copy|Not ready/ })
      .waitFor();
    assert.doesNotMatch(await card(marie, "Readiness").innerText(), /could take over/);
  });

  it("in French and by keyboard: a verification shows how far it is, the log is searched, a file is edited", async () => {
    await startSecondary();
    await atRest("shop", ticket);
    const marie = await visit("s1", { ticket, language: "fr", byKeyboard: true });
    await marie.follow("shop");
    // It takes no room, and keeps the verification busy until it is removed.
    const sparse = `${lab.data("shop")}/sparse`;
    await lab.shell("s1", `truncate -s 64G ${sparse}`);
    await marie.press("Comparer");
    await marie.sees(/Comparaison en cours · Fichiers : \d+ · [\d,]+ [MG]o/, card(marie, "Copies"));
    await lab.shell("s1", `rm ${sparse}`);
    await marie.sees("Les copies étaient identiques", card(marie, "Copies"));
    await inspect(marie);

    await marie.follow("Journal");
    await marie.type({ Rechercher: "needle" });
    await marie.select("Origine", "start_prim");
    await marie.sees("Needle first", card(marie, "Journal"));
    await inspect(marie);

    await marie.follow("Réglages");
    await marie.choose("XML et scripts");
    await marie.type({ "Nouveau fichier": "bin/sonde" });
    await marie.press("Ajouter le fichier");
    await marie.type({ "bin/sonde": "exit 0" });
    await inspect(marie);
    await marie.press("Retirer bin/sonde");
    await marie.page.getByLabel("bin/sonde").waitFor({ state: "detached" });
  });

  it("a reintegration from the journals does not claim to have compared every block", async () => {
    await leaveBehind("shop", 1);
    await startSecondary();
    await atRest("shop", ticket);
    assert.doesNotMatch(await hasCompared(/the changes in the journals were compared/), /every block/);
  });

  it("a backup fails and is dismissed; an operator runs and cancels one, without seeing its command", async () => {
    await atRest("shop", ticket);
    const marie = await visit("s1", { ticket });
    await marie.open("modules/shop/backup");
    await marie.press("Back up now…");
    await marie.type({ Command: "echo repository is locked; exit 3" });
    await marie.confirm("Back up now");
    await marie.sees("Last attempt failed", card(marie, "Backup"));
    await marie.sees("repository is locked", card(marie, "Output"));
    await inspect(marie);
    await marie.press("Dismiss failure…");
    await marie.confirm("Dismiss failure");
    await marie.page.getByText("Last attempt failed").waitFor({ state: "detached" });

    await marie.press("Set schedule…");
    await marie.type({ Command: "echo hunter2; sleep 1d", Schedule: "nightly" });
    await marie.dialog.getByRole("alert").waitFor();
    await marie.type({ Schedule: "0 3 1 1 *" });
    await marie.confirm("Save");
    await atRest("shop", ticket);
    const paul = await visit("s2", { ticket: await makeToken(ticket, "paul", "operator", ["shop"]) });
    await paul.open("modules/shop/backup");
    await paul.press("Back up now…");
    await paul.confirm("Back up now");
    await paul.sees("Running on s2");
    await marie.sees("hunter2", card(marie, "Output"));
    assert.doesNotMatch(await paul.page.innerText("body"), /hunter2|Set schedule/);
    await paul.press("Cancel backup…");
    await paul.confirm("Cancel backup");
    await marie.page.getByText("Running on s2 since").waitFor({ state: "detached" });
    await marie.press("Remove schedule…");
    await marie.confirm("Remove schedule");
    await marie.sees("Schedule not set");
  });

  it("the card of the secondary shows how far a resync is", async () => {
    await startCatchingUp("wiki");
    const marie = await visit("s1", { ticket, language: "fr" });
    await marie.open("modules/wiki");
    await marie.sees(/\d+ % · .* sur 60 Mo · encore \d+/, card(marie, "s2"));
    await inspect(marie);
  });
});
