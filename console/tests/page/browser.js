// A real Chromium, and a person who uses the page in it.

import assert from "node:assert/strict";
import fs from "node:fs";
import path from "node:path";
import { after, afterEach, before, describe } from "node:test";
import { texts as en } from "../../web/text.en.js";
import { texts as fr } from "../../web/text.fr.js";
import * as lab from "../lab.js";
import { keepEvidence } from "./evidence.js";

const DEADLINE_MS = Number(process.env.SIDEKICK_PAGE_DEADLINE_MS ?? 30_000);
const TAB_STOPS_MAX = 80;
/** The address bar costs a second for each window. The last ones are from the list of playwright, which this replaces. */
const FEATURES_OFF = [
  "WebUIOmniboxPopup,WebUIOmniboxAimPopup,WebUIOmniboxFullPopup,InitialWebUI,WebUIReloadButton,PreloadTopChromeWebUI",
  "SpareRendererForSitePerProcess,AvoidUnnecessaryBeforeUnloadCheckSync,DestroyProfileOnBrowserClose,RenderDocument",
  "DialMediaRouteProvider,MediaRouter,OptimizationHints,PaintHolding,Translate,AutofillServerCommunication",
];
const FLAGS = [
  `--disable-features=${FEATURES_OFF}`,
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-gpu",
  "--disable-lcd-text",
  "--font-render-hinting=none",
  "--disable-quic",
  "--no-proxy-server",
];

export const DESK = { width: 1200, height: 800 };
export const PHONE = { width: 360, height: 740 };

/** The files in long/ run alone, so they also judge times, and try every look. */
export const isLong = path.basename(path.dirname(process.argv[1])) === "long";

let browser;
let visitors = [];

/** Tests that share a lab and a browser. Each test gets windows of its own. */
export function browserSuite(name, prepare, tests) {
  const hasDriver = fs.existsSync(new URL("../../node_modules/playwright-core", import.meta.url));
  const skip = lab.lacks("chromium") || (!hasDriver && lab.skipped("playwright-core: npm ci in console/"));
  describe(name, { skip }, () => {
    let launching;
    before(() => {
      launching = launch();
      return Promise.all([launching, prepare()]);
    });
    afterEach(dismissVisitors);
    after(() => launching.then(() => browser.close()));
    tests();
  });
}

async function launch() {
  const { chromium } = await import("playwright-core");
  const executablePath = process.env.PATH.split(":")
    .map((place) => path.join(place, "chromium"))
    .find(fs.existsSync);
  browser = await chromium.launch({ executablePath, args: FLAGS });
}

async function dismissVisitors(t) {
  const gone = visitors;
  visitors = [];
  const faults = () => gone.flatMap((visitor) => visitor.faults);
  if (!t.passed || faults().length > 0) {
    const reports = await Promise.all(gone.map((visitor) => visitor.evidence()));
    for (const line of [...reports.flat(), ...faults()]) t.diagnostic(line);
  }
  await Promise.all(gone.map(({ page }) => page.context().close()));
  assert.deepEqual(faults(), [], "the page had an error, or broke its policy");
}

/** A new window that has loaded nothing yet. With a `ticket` it is logged in at `server`. */
export async function newVisitor(server, { ticket, language = "en", byKeyboard = false, ...look } = {}) {
  const context = await browser.newContext({
    ignoreHTTPSErrors: true,
    locale: language === "fr" ? "fr-FR" : "en-GB",
    viewport: DESK,
    ...look,
  });
  context.setDefaultTimeout(DEADLINE_MS);
  if (ticket) {
    await context.addInitScript((ticket) => {
      if (location.protocol === "https:" && localStorage.length === 0)
        Object.assign(localStorage, { ticket, way: "password" });
    }, ticket);
  }
  const visitor = new Visitor(await context.newPage(), lab.url(server), language, byKeyboard);
  visitors.push(visitor);
  return visitor;
}

/** A new window that shows the overview, or the login. */
export async function visit(server, options) {
  const visitor = await newVisitor(server, options);
  await visitor.open("overview");
  return visitor;
}

export const until = (what, look, deadlineMs = DEADLINE_MS) => lab.until(what, look, deadlineMs);

/** Prints a time, and judges it where nothing else runs. */
export function within(t, what, ms, limitMs) {
  t.diagnostic(`${what}: ${Math.round(ms)} ms (limit ${limitMs} ms)`);
  if (isLong) assert(ms <= limitMs, `${what}: ${ms} ms`);
}

class Visitor {
  clicks = 0;
  faults = [];

  constructor(page, origin, language, byKeyboard) {
    Object.assign(this, { page, origin, language, byKeyboard, texts: { en, fr }[language] });
    this.dialog = page.locator("dialog");
    this.headline = page.locator(".headline");
    this.evidence = keepEvidence(page.context());
    page.on("pageerror", (error) => this.faults.push(error.stack));
    page.on("console", (line) => /Content Security|Trusted/.test(line.text()) && this.faults.push(line.text()));
  }

  async open(place) {
    await this.page.goto(`${this.origin}/#/${place}`);
    await this.settled();
  }

  /** Waits until all that is on the screen has loaded. */
  settled() {
    const isSettled = async () => {
      await new Promise(requestAnimationFrame);
      const shown = document.querySelector("main")?.dataset.route;
      if (shown !== undefined && shown !== location.hash.slice(2)) return false;
      return document.querySelector("h1, .headline") !== null && !document.querySelector("[aria-busy]");
    };
    return until("the end of loading", () => this.page.evaluate(isSettled));
  }

  /** A canvas follows a new size or colour scheme in the frame after the one that brings it. */
  async painted() {
    for (let frame = 0; frame < 2; frame++) await this.page.evaluate(() => new Promise(requestAnimationFrame));
  }

  /** The line of a module, a member, a user or a channel. */
  line(name) {
    return this.page.locator(`li[aria-label="${name}"]`);
  }

  async sees(text, area = this.page.locator("body")) {
    const read = async () => (await area.allInnerTexts()).join(" ").replace(/\s+/g, " ");
    return until(`the text ${text}`, async () => {
      const shown = await read();
      const found = text instanceof RegExp ? shown.match(text) : shown.includes(text);
      assert(found, shown);
      return found;
    });
  }

  seesSign(module, sign) {
    return this.line(module)
      .and(this.page.locator(`[data-sign=${sign}]`))
      .waitFor();
  }

  follow(name, area = this.page) {
    return this.#use(area.getByRole("link", { name, exact: true }), "Enter");
  }

  press(name, area = this.page) {
    return this.#use(area.getByRole("button", { name, exact: true, disabled: false }).first(), "Enter");
  }

  tick(name) {
    return this.#use(this.page.getByRole("checkbox", { name, exact: true }), "Space");
  }

  async choose(name) {
    const radio = this.page.getByRole("radio", { name, exact: true });
    if (!this.byKeyboard) return this.#use(radio);
    await this.#reach(this.page.locator("fieldset", { has: radio }).locator(":checked"), "Tab");
    await this.#reach(radio, "ArrowRight");
    this.clicks += 1;
  }

  /** Presses the button of the dialog, and waits until the change is made. */
  async confirm(name, deadlineMs) {
    await this.press(name, this.dialog);
    const isClosed = async () => {
      const open = await this.dialog.allInnerTexts();
      assert.equal(open.length, 0, open[0]);
      return true;
    };
    await until("the end of the dialog", isClosed, deadlineMs);
  }

  /** At a change that needs a recent login: types the password, unless it was typed within 15 minutes and must not be asked. */
  async typePassword() {
    const ticket = await this.page.evaluate(() => localStorage.ticket);
    const { made_ms } = JSON.parse(Buffer.from(ticket.split(".")[0], "base64url"));
    if (Date.now() - made_ms >= 15 * 60_000)
      return this.type({ [this.texts.yourPassword]: lab.administrator.password });
    await this.dialog.locator("footer button:last-child:not([aria-disabled=true])").waitFor();
    assert.equal(await this.page.locator("[data-proof]").count(), 0, "the password is asked again within 15 minutes");
  }

  /** Typing is no click. */
  async type(fields, area = this.page) {
    for (const [label, text] of Object.entries(fields)) {
      const field = area.getByLabel(label, { exact: true });
      if (this.byKeyboard) await this.#reach(field, "Tab");
      await field.fill(text);
    }
  }

  async select(label, option) {
    const field = this.page.getByLabel(label, { exact: true });
    if (this.byKeyboard) await this.#reach(field, "Tab");
    await field.selectOption(option);
  }

  /** Check 9: what was done since the last count took no more clicks than its task allows. */
  took(t, clicksMax) {
    t.diagnostic(`${this.byKeyboard ? "keys in place of clicks" : "clicks"}: ${this.clicks} of ${clicksMax}`);
    assert(this.clicks <= clicksMax);
    this.clicks = 0;
  }

  async #use(control, key) {
    this.clicks += 1;
    if (!this.byKeyboard) return await control.click();
    await this.#reach(control, "Tab");
    await control.waitFor();
    await this.page.keyboard.press(key);
  }

  /** Check 8: the key leads to the control, and the focus is visible there. */
  async #reach(control, key) {
    const element = await control.elementHandle();
    const look = (target) => ({
      outline: target === document.activeElement && getComputedStyle(target).outlineStyle,
      isBehind: target.compareDocumentPosition(document.activeElement) === Node.DOCUMENT_POSITION_FOLLOWING,
    });
    for (let stops = 0; stops < TAB_STOPS_MAX; stops += 1) {
      const { outline, isBehind } = await element.evaluate(look);
      if (outline) return assert.equal(outline, "solid", `the focus is not visible on ${control}`);
      await this.page.keyboard.press(isBehind && key === "Tab" ? "Shift+Tab" : key);
    }
    assert.fail(`${key} does not lead to ${control}`);
  }
}
