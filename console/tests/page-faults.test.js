// What the page says when servers, daemons and links fail.

import assert from "node:assert/strict";
import fs from "node:fs";
import { it } from "node:test";
import * as lab from "./lab.js";
import { browserSuite, isLong, until, visit, within } from "./page/browser.js";
import { inspect } from "./page/inspect.js";
import { atRest, leaveBehind, partnerOf, viewOf } from "./page/modules.js";

const ADDRESS = "10.77.1.100";
const MARKUP = '<script>alert(1)"><img src=x onerror=alert(1)>\u202e';
const HOSTILE = `${MARKUP}\u001b[31m`;
const shown = (text) => text.replace("\u202e", "‹U+202E›").replace("\u001b", "‹U+001B›");
let ticket;

async function prepare() {
  const value = MARKUP.replaceAll("<", "&lt;");
  const shop = {
    address: ADDRESS,
    start: `echo '${HOSTILE}'\nsleep 1d &`,
    more: `<user><var name="MOTTO" value='${value}'/></user>`,
  };
  [ticket] = await Promise.all([lab.enter(), lab.startMirror("shop", shop)]);
}

/** Ends the faults of the test before, and returns the primary and the secondary. Task 6: that takes no click. */
async function mended() {
  await lab.mend();
  const { primary } = await atRest("shop", ticket);
  return [primary, partnerOf(primary)];
}

const icon = ({ page }) => page.getAttribute("link[rel=icon]", "href");

/** Waits for a sentence with an age, and until that age has grown. Returns when it appeared. */
async function seesAgeGrow(visitor, sentence) {
  const age = async () => Number((await visitor.sees(sentence, visitor.headline))[1]);
  const [first, appeared] = [await age(), Date.now()];
  await until("a greater age", async () => (await age()) > first);
  return appeared;
}

async function askWhy(t, marie, lost, heir) {
  const { last_move: move } = await viewOf("shop", heir, ticket);
  const gapMs = await until("the gap", async () => {
    const { steps } = await lab.skcli(heir, "module", "explain", "shop");
    return steps.find(({ event }) => event === move.id).service_gap_ms;
  });
  const gap = `${Math.floor(gapMs / 100) / 10} s without service`;
  for (const byKeyboard of [false, true]) {
    marie.byKeyboard = byKeyboard;
    await marie.open("overview");
    await marie.sees(gap, marie.line("shop"));
    await marie.follow(/^moved /);
    await marie.sees(
      new RegExp(`${heir} took over.*${gap} because ${lost} counts as down`),
      marie.page.locator(".timeline"),
    );
    marie.took(t, 1);
  }
}

browserSuite("faults", prepare, () => {
  it("check 11, check 12 and task 4: the primary loses power, seen from both servers and from the address", async (t) => {
    const [lost, heir] = await mended();
    const [marie, stranded, following] = await Promise.all(
      [heir, lost, ADDRESS].map((server) => visit(server, { ticket })),
    );
    const wellIcon = await icon(stranded);
    await lab.powerCut(lost);
    const cutAt = Date.now();
    const [toldAt, missedAt] = await Promise.all([
      marie.sees(`${heir} took over shop from ${lost}`, marie.headline).then(Date.now),
      seesAgeGrow(stranded, new RegExp(`No response from ${lost} for (\\d+) s. Open the console on: ${heir} Reload`)),
    ]);
    within(
      t,
      "from the takeover to the headline",
      toldAt - (await viewOf("shop", heir, ticket)).last_move.at_unix_ms,
      1000,
    );
    within(t, 'check 6: from the cut to "No response"', missedAt - cutAt, 5000);

    assert.equal(await stranded.headline.getByRole("link").getAttribute("href"), `${lab.url(heir)}/#/overview`);
    assert.equal(await stranded.page.locator(".sign.ready").count(), 0);
    assert(await stranded.page.getByRole("button", { name: "Switch over…" }).isDisabled());
    assert.notEqual(await icon(stranded), wellIcon);
    await inspect(stranded);

    await askWhy(t, marie, lost, heir);
    if (isLong) await inspect(marie);
    assert.equal(await marie.page.getByRole("log").getByText(`${lost} is unreachable.`).count(), 1);
    await marie.open("cluster");
    await marie.sees(`${heir} does not replicate to ${lost} shop`);
    await marie.sees(`Down: s1 – s2, ${lost} – w`);
    await following.sees(`${heir} serving`, following.line("shop"));
    await following.sees("marie", following.page.getByRole("banner"));
  });

  it("check 13: without a majority the page says so, and refuses as skcli does", async (t) => {
    const [, server] = await mended();
    const marie = await visit(server, { ticket });
    await lab.cutOff(server);
    const cutAt = Date.now();
    const sentence = new RegExp(`${server} has had no quorum for (\\d+) s. Not running on ${server}: shop.`);
    await marie.sees(sentence, marie.headline);
    within(t, "from the cut to the sentence", Date.now() - cutAt, 3000);
    await marie.sees(
      `start these members or repair the network to them: ${partnerOf(server)}, w.`,
      marie.page.locator(".headline.down"),
    );
    await marie.seesSign("shop", "unknown");
    const { epoch } = await viewOf("shop", server, ticket);
    const typed = lab.exec(server, "sh", "-c", `skcli module stop shop --all --expect-epoch ${epoch} --dry-run`);
    await marie.open("modules/shop");
    await marie.press("Stop…");
    await seesAgeGrow(marie, sentence);
    await inspect(await visit(server, { ticket, language: "fr" }));
    const { stderr } = await typed;
    await marie.sees(/quorum|no leader/, marie.dialog);
    const parts = await marie.dialog.getByRole("alert").locator("[lang=en]").allTextContents();
    // Each call has measured its own wait, and an election may begin between the two.
    const alike = (text) => text.replace(/within [\d.]+s|last leader seen: [\w()]+/g, "");
    assert(parts.length >= 2);
    for (const part of parts) assert(alike(stderr).includes(alike(part)), `"${part}" is not in: ${stderr}`);
  });

  it("a finding is shown with its remedy, and stays visible when it is accepted", async () => {
    await mended();
    const [marie, paul] = await Promise.all(["en", "fr"].map((language) => visit("s2", { ticket, language })));
    const folder = await lab.writeMirror("mill", { start: "/opt/mill/run &" });
    await lab.skcli("s1", "module", "install", folder, "-m", "mill", "--servers", "s1,s2");
    await marie.sees(
      /s1 is missing what mill needs: .opt.mill.run. Next: .* skcli cluster accept program_missing:mill:s1/,
    );
    await lab.skcli("s1", "cluster", "accept", "program_missing:mill:s1", "--reason", "<b>lundi");
    await paul.sees(/Il manque sur s1 ce dont mill a besoin.* Accepté par .* <b>lundi/);
    await inspect(paul);
    await lab.skcli("s1", "module", "uninstall", "mill");
  });

  it("without its daemon the page says so, and is live again when the daemon is", async () => {
    const [, server] = await mended();
    const marie = await visit(server, { ticket, language: "fr" });
    await lab.killDaemon(server);
    await marie.sees(
      /Le démon Sidekick de s. ne répond plus depuis \d+ s. Ensuite : systemctl status sidekick/,
      marie.headline,
    );
    assert(await marie.page.getByRole("button", { name: "Silence…" }).isDisabled());
    await inspect(marie);
    await lab.mend();
    await marie.seesSign("shop", "ready");
  });

  it("task 15: nobody leads, what would I lose?", async (t) => {
    const [lost] = await mended();
    const behind = await leaveBehind("shop", 0);
    await lab.shell(lost, `cd ${lab.data("shop")}; echo order >'${HOSTILE}'; sync ./* .`);
    await lab.powerCut(lost);
    const marie = await visit(behind, { ticket });
    await marie.sees(`shop is down. ${lost} is unreachable.`, marie.headline);
    await inspect(marie);
    await marie.follow("shop");
    await marie.press("Force…");
    await marie.sees(
      new RegExp(
        `${behind} is missing the data that shop has written since .* ${lost} has that data, but has been unreachable since`,
      ),
      marie.dialog,
    );
    const [label, epoch] = await marie.sees(/To confirm, type this number: (\d+)/, marie.dialog);
    await marie.type({ [label]: epoch, Reason: MARKUP });
    await inspect(marie);
    await marie.confirm("Force shop");
    await marie.sees(`${behind} serving`);
    marie.took(t, 3);
  });

  it("check 20: a file name, a reason, a variable and the output of a script stay text", async () => {
    const [server] = await mended();
    const marie = await visit(server, { ticket });
    for (const place of [
      "modules/shop/log",
      "modules/shop/settings",
      "modules/shop/why",
      "modules/shop/aside",
      "history",
    ]) {
      await marie.open(place);
      await marie.sees(shown(place.endsWith("aside") ? HOSTILE : MARKUP));
      assert.equal(await marie.page.locator("body :is(script, img)").count(), 0);
      assert.doesNotMatch(await marie.page.innerText("main"), /(?![\n\t])[\p{Cc}\p{Cf}]/u);
    }
    const [download] = await Promise.all([marie.page.waitForEvent("download"), marie.press("Export")]);
    const csv = fs.readFileSync(await download.path(), "utf8");
    assert(csv.includes("<script>") && !csv.includes("\u202e"));

    await marie.open("modules/shop/log");
    await marie.sees(shown(MARKUP));
    if (isLong) await inspect(marie);
    await marie.open("modules/shop/aside");
    await inspect(marie);
    await marie.press("Discard…");
    await marie.confirm(`Discard on ${partnerOf(server)}`);
    await marie.sees("No diverged files.");
  });
});
