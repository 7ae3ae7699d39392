// Several people and tabs at once, and a console that restarts under them.

import assert from "node:assert/strict";
import fs from "node:fs";
import path from "node:path";
import { it } from "node:test";
import * as lab from "./lab.js";
import { browserSuite, until, visit, within } from "./page/browser.js";
import { atRest, partnerOf, switchedOver, switchOver } from "./page/modules.js";
import { makeToken } from "./rest.js";

let ticket;

async function prepare() {
  [ticket] = await Promise.all([lab.enter(), lab.startMirror("shop")]);
}

browserSuite("together", prepare, () => {
  it("check 16: of two people one switches over, also with double clicks", async () => {
    const count = async () => (await lab.api("s1", "GET", "/events?kind=switched_over", { ticket })).events.length;
    const [{ primary, epoch }, before] = [await atRest("shop", ticket), await count()];
    const both = await Promise.all(["s1", "s2"].map((server) => visit(server, { ticket })));
    const places = [];
    for (const person of both) {
      await person.press("Switch over…");
      places.push(await person.dialog.getByRole("button", { name: "Switch shop over", disabled: false }).boundingBox());
    }
    await Promise.all(places.map(({ x, y, width }, index) => both[index].page.mouse.dblclick(x + width - 10, y + 10)));
    const told = await Promise.all(
      both.map((person) => person.sees(/Done\.|marie, console/, person.page.locator(".notice, .refusal"))),
    );
    assert.deepEqual(told.flat().sort(), ["Done.", "marie, console"]);
    assert.equal((await switchedOver("shop", ticket, epoch)).primary, partnerOf(primary));
    assert.equal(await count(), before + 1);
  });

  it("check 15: the pause that is told comes from the last three", async (t) => {
    for (let round = 0; round < 3; round += 1) await switchOver("shop", ticket);
    const { pauses_ms: earlier } = await atRest("shop", ticket);
    assert.equal(earlier.length, 3);
    const marie = await visit("s1", { ticket });
    await marie.press("Switch over…");
    const [, amount, unit] = await marie.sees(/unavailable for about ([\d.]+) (m?s)/, marie.dialog);
    const toldMs = amount * (unit === "s" ? 1000 : 1);
    assert(Math.abs(toldMs - earlier.sort((a, b) => a - b)[1]) <= 100, `${toldMs} is not the median of ${earlier}`);
    const { last_gap_ms: measuredMs } = await switchOver("shop", ticket);
    within(t, `told ${toldMs} ms, off by`, Math.abs(toldMs - measuredMs), Math.max(1000, 0.3 * measuredMs));
  });

  it("check 6: a token logs twelve tabs in, all are live, and the 17th stream is refused", async (t) => {
    const marie = await visit("s1", { ticket });
    await marie.open("people");
    await marie.press("Add token…");
    await marie.type({ Name: "wall" });
    await marie.typePassword();
    await marie.press("Add token", marie.dialog);
    const [token] = await marie.sees(/skt_\w+/, marie.dialog);

    const wall = await visit("s1");
    await wall.page.getByText("Wall screen").click();
    await wall.type({ Token: token });
    await wall.press("Use token");
    await wall.seesSign("shop", "ready");
    assert.equal(await wall.page.getByRole("button").count(), 0);
    const openTab = async () =>
      (await Promise.all([wall.page.waitForEvent("popup"), wall.page.evaluate(() => void open("/"))]))[0];
    const tabs = [wall.page];
    while (tabs.length < 12) tabs.push(await openTab());
    for (const tab of tabs) await tab.locator(".module").waitFor();
    await lab.api("s1", "POST", "/quiet", { ticket, json: {} });
    for (const tab of tabs) await tab.getByText(/No messages about/).waitFor();

    // On the other server no tab competes for the places.
    await until("the token on s2", () => lab.api("s2", "GET", "/session", { ticket: token }));
    const streams = await Promise.all(
      Array.from({ length: 16 }, () => lab.open("s2", "GET", "/watch", { ticket: token })),
    );
    t.after(() => streams.map((stream) => stream.destroy()));
    await (await visit("s2", { ticket: token })).sees("has 16 streams open");
  });

  it("check 6 and check 25: the page is live again after a restart, and loads an update by itself", async (t) => {
    const marie = await visit("s2", { ticket });
    // A draft must not hold the update back once somebody else has logged in.
    await marie.open("modules/shop/settings");
    await marie.type({ Restarts: "5" });
    await marie.open("overview");
    const paul = await makeToken(ticket, "paul", "administrator");
    await until("the token on s2", () => lab.api("s2", "GET", "/session", { ticket: paul }));
    await marie.page.evaluate((paul) => localStorage.setItem("ticket", paul), paul);

    await lab.signalConsole("s2", "KILL");
    await marie.sees("No response from s2", marie.headline);
    await lab.mend();
    await lab.answers("s2");
    const backAt = Date.now();
    await until("a live page", async () => !(await marie.page.title()).startsWith("No response"));
    within(t, "live again after", Date.now() - backAt, 1000);
    await marie.sees("paul", marie.page.getByRole("banner"));

    // Neither does a template that somebody has only looked at.
    await marie.open("new");
    await marie.page.locator(".tile").first().click();
    await marie.open("overview");

    const pages = path.join(lab.directory, "pages");
    fs.cpSync(new URL("../web", import.meta.url), pages, { recursive: true });
    fs.appendFileSync(path.join(pages, "text.en.js"), 'texts.beginQuiet = "Hush";\n');
    await Promise.all([marie.page.waitForEvent("load"), lab.restartConsole("s2", "--pages", pages)]);
    // The quiet time of the test before arrives after the picture, and pushes the button down.
    await marie.sees("No messages about");
    await marie.press("Quiet…");
    await marie.confirm("Hush");
  });
});
