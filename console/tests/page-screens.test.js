// Every screen and dialog (checks 7 and 10), and what the first picture costs.

import assert from "node:assert/strict";
import { it } from "node:test";
import * as lab from "./lab.js";
import { browserSuite, isLong, newVisitor, until, visit } from "./page/browser.js";
import { inspect } from "./page/inspect.js";
import { atRest } from "./page/modules.js";
import "./page/sources.js";
import "./page/topology.js";

/** Each screen, the keys of the buttons whose dialogs are inspected, and of those that look alike and are left to long/. */
const TOUR = [
  ["overview", ["swap", "quiet"], []],
  ["modules/shop", ["uninstall", "startMaintenance"], ["restart", "stop", "rulesOff"]],
  ["modules/shop/why", [], []],
  ["modules/shop/log", [], []],
  ["modules/shop/settings", [], []],
  ["modules/shop/aside", [], []],
  ["modules/shop/backup", ["scheduleBackup"], ["runBackup"]],
  ["servers/s2", ["adopt"], ["startMaintenance"]],
  ["servers/w", [], []],
  ["new", [], []],
  ["cluster", ["changeLease"], ["edit", "addServer"]],
  ["history", [], []],
  ["people", ["addUser", "setUp"], ["addToken", "edit", "remove"]],
  ["notifications", ["addChannel"], []],
  ["support", [], []],
  ["account", [], []],
];
let ticket;

async function prepare() {
  [ticket] = await Promise.all([lab.enter(), lab.startMirror("shop", { address: "10.77.1.100" })]);
  await atRest("shop", ticket);
}

async function tour(language) {
  const marie = await visit("s1", { language });
  const { texts } = marie;
  const faults = [];
  const look = () => inspect(marie).catch((error) => faults.push(error.message));
  await marie.type({ [texts.name]: "marie", [texts.password]: "a wrong one" });
  await marie.press(texts.logIn);
  await marie.page.getByRole("alert").waitFor();
  await look();
  await marie.type({ [texts.password]: lab.administrator.password });
  await marie.press(texts.logIn);
  await marie.seesSign("shop", "ready");
  for (const [place, buttons, further] of TOUR) {
    await marie.open(place);
    await look();
    for (const key of isLong ? [...buttons, ...further] : buttons) {
      await marie.press(`${texts[key]}…`);
      await marie.dialog.waitFor();
      if (key === "addChannel") await marie.dialog.locator("summary").click();
      await look();
      await marie.page.keyboard.press("Escape");
    }
  }
  assert.equal(faults.length, 0, faults.join("\n"));
}

/** Runs in the page: the least contrast of each sign with the grounds that it stands on, by the formula of WCAG. */
function contrasts() {
  const probe = document.body.appendChild(document.createElement("i"));
  function luminance(name) {
    probe.style.color = `var(--${name})`;
    const parts = getComputedStyle(probe)
      .color.match(/\d+/g)
      .map((part) => part / 255);
    const [red, green, blue] = parts.map((part) => (part <= 0.04045 ? part / 12.92 : ((part + 0.055) / 1.055) ** 2.4));
    return 0.2126 * red + 0.7152 * green + 0.0722 * blue + 0.05;
  }
  return ["ready", "under_way", "at_risk", "down", "off", "unknown"].flatMap((sign) => {
    probe.className = sign;
    return ["ground", "card", "tint"]
      .map((ground) => luminance(ground) / luminance("tone"))
      .map((ratio) => Math.max(ratio, 1 / ratio));
  });
}

browserSuite("screens", prepare, () => {
  it("check 2: the first picture costs at most 120 KB, all from its own server", async (t) => {
    const marie = await newVisitor("s1", { ticket, language: "fr" });
    const origins = new Set();
    marie.page.on("request", (request) => origins.add(new URL(request.url()).origin));
    await marie.open("overview");
    const sizes = await marie.page.evaluate(() =>
      performance.getEntries().flatMap((entry) => entry.transferSize ?? []),
    );
    // The stream has not ended, so the browser does not count it yet.
    const picture = await lab.call("s1", "GET", "/overview", { ticket });
    const bytes = sizes.reduce((sum, size) => sum + size, picture.bytes.length);
    t.diagnostic(`${bytes} bytes in ${sizes.length + 1} requests`);
    assert(bytes <= 120_000);
    assert.deepEqual([...origins], [lab.url("s1")]);
  });

  it("a page that has lost files on their way says so, and loads again", async () => {
    const marie = await newVisitor("s1", { ticket });
    const { page } = marie;
    const inBothLanguages = /The page has not loaded yet.*La page n’est pas encore chargée/;
    let lost = /vendor\.js/;
    function reloadWithout(files) {
      lost = files;
      return Promise.all([page.waitForEvent("load"), page.getByText("Reload").first().click()]);
    }
    await page.route(/\.(js|css)$/, (route) => (lost?.test(route.request().url()) ? route.abort() : route.continue()));
    await page.goto(`${marie.origin}/#/cluster`);
    await page.evaluate(() => document.getAnimations()[0]?.finish());
    await marie.sees(inBothLanguages);
    await reloadWithout(/screens\/cluster\.js/);
    await marie.sees("The server did not respond.");
    await reloadWithout(/./);
    await marie.sees(inBothLanguages);
    await reloadWithout(undefined);
    await marie.seesSign("shop", "ready");
    assert.doesNotMatch(await page.textContent("body"), /has not loaded/);
  });

  it("a style sheet that was lost on its way is fetched again", async () => {
    const marie = await newVisitor("s1", { ticket });
    await marie.page.route(/style\.css$/, (route) => route.abort(), { times: 1 });
    await marie.open("overview");
    const isStyled = () => getComputedStyle(document.body).overflowWrap === "anywhere";
    await until("the style", () => marie.page.evaluate(isStyled));
  });

  for (const language of isLong ? ["fr", "en"] : ["fr"]) {
    it(`check 7 and check 10: every screen and dialog (${language})`, () => tour(language));
  }

  it("check 7: the signs stand out from every ground", async (t) => {
    const { page } = await visit("s1");
    for (const colorScheme of ["light", "dark"]) {
      await page.emulateMedia({ colorScheme });
      const least = Math.min(...(await page.evaluate(contrasts)));
      t.diagnostic(`${colorScheme}: ${least.toFixed(1)}`);
      assert(least >= 4.5);
    }
  });
});
