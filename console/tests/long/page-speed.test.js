// How soon the page shows something, and how much memory it takes.

import assert from "node:assert/strict";
import { it } from "node:test";
import * as lab from "../lab.js";
import { browserSuite, newVisitor, until, visit, within } from "../page/browser.js";
import { switchOver } from "../page/modules.js";

const NAMES = Array.from({ length: 10 }, (_, index) => `shop${index}`);
/** Each is seen on two screens. */
const SWITCHOVERS = 50;
const CHANGES = 60_000;
let ticket;

async function prepare() {
  ticket = await lab.enter();
  for (const name of NAMES) await lab.startMirror(name);
}

/** Runs in the page: notes when each text of these elements was first drawn. */
function noteTexts(selector) {
  window.drawn = {};
  new MutationObserver(() => {
    const texts = [...document.querySelectorAll(selector)].map((element) => element.textContent.trim());
    requestAnimationFrame(() => {
      for (const text of texts) window.drawn[text] ??= Date.now();
    });
  }).observe(document, { subtree: true, childList: true, characterData: true });
}

/** Runs in the page: when this server was first drawn as something other than the secondary. */
function promotedAt(server) {
  const isNew = (text) => text.startsWith(`${server} `) && !text.includes("up to date");
  return Object.entries(window.drawn).find(([text]) => isNew(text))?.[1];
}

async function firstPictureMs(isSlow) {
  const marie = await newVisitor("s1", { ticket });
  const driver = await marie.page.context().newCDPSession(marie.page);
  if (isSlow) {
    await driver.send("Emulation.setCPUThrottlingRate", { rate: 4 });
    await driver.send("Network.enable");
    await driver.send("Network.emulateNetworkConditions", {
      offline: false,
      latency: 100,
      downloadThroughput: 200_000,
      uploadThroughput: 200_000,
    });
  }
  await marie.page.addInitScript(noteTexts, ".module:last-child a");
  await marie.open("overview");
  const ms = await until("the last module", () =>
    marie.page.evaluate(() => window.drawn.shop9 - performance.timeOrigin),
  );
  await marie.page.close();
  return ms;
}

/** Runs in the page. No cluster makes so many changes in minutes, so the test writes the stream that the page reads. */
function takeOverStream(overview) {
  const { readable, writable } = new TextEncoderStream();
  const writer = writable.getWriter();
  const frame = (name, data) => `event: ${name}\ndata: ${JSON.stringify(data)}\n\n`;
  const realFetch = fetch;
  window.fetch = async (url, options) => (url.endsWith("/watch") ? new Response(readable) : realFetch(url, options));
  writer.write(frame("overview", overview));
  window.makeChanges = async (first, last) => {
    for (let id = first; id <= last; id += 1) {
      const module = { ...overview.modules[id % 10], addresses: [`change ${id}`], sign: id % 7 ? "ready" : "at_risk" };
      const beat = id % 100 ? "" : frame("beat", { at_unix_ms: Date.now() });
      await writer.write(frame("module", module) + frame("event", { ...overview.events[0], id }) + beat);
      if (id % 200 === 0) await new Promise(requestAnimationFrame);
    }
  };
}

browserSuite("speed", prepare, () => {
  it("check 1: the first picture of ten modules, the median of three", async (t) => {
    for (const [what, isSlow, limitMs] of [
      ["in the LAN", false, 1000],
      ["on a slow phone", true, 2500],
    ]) {
      const times = [await firstPictureMs(isSlow), await firstPictureMs(isSlow), await firstPictureMs(isSlow)];
      within(t, what, times.sort((a, b) => a - b)[1], limitMs);
    }
  });

  // The time of an event is that of its proposal, so the commit is counted too.
  it("check 3: a role change is on the screens of both servers", async (t) => {
    const both = [await visit("s1", { ticket }), await visit("s2", { ticket })];
    for (const person of both) {
      await person.open("modules/shop0");
      await person.page.evaluate(noteTexts, ".server .role > span");
    }
    const delays = [];
    for (let round = 0; round < SWITCHOVERS; round += 1) {
      for (const person of both) {
        await person.sees("up to date");
        await person.sees("serving");
        await person.page.evaluate(() => new Promise(requestAnimationFrame).then(() => (window.drawn = {})));
      }
      const { last_move: move, primary } = await switchOver("shop0", ticket);
      for (const { page } of both) {
        const delay = (await until("the new role", () => page.evaluate(promotedAt, primary))) - move.at_unix_ms;
        assert(delay > 0, `the page was ${-delay} ms ahead of the role change`);
        delays.push(delay);
      }
    }
    delays.sort((a, b) => a - b);
    t.diagnostic(`median ${delays[SWITCHOVERS]} ms, worst ${delays.at(-1)} ms`);
    within(t, "99 of 100", delays.at(-2), 250);
  });

  it("check 4: the memory of the page does not grow with changes", async (t) => {
    const marie = await newVisitor("s1", { ticket });
    await marie.page.addInitScript(takeOverStream, await lab.api("s1", "GET", "/overview", { ticket }));
    await marie.open("overview");
    const driver = await marie.page.context().newCDPSession(marie.page);
    const megabytes = [];
    for (const last of [CHANGES, 2 * CHANGES]) {
      await marie.page.evaluate((range) => window.makeChanges(...range), [last - CHANGES + 1, last]);
      await marie.sees(`change ${last}`);
      await driver.send("HeapProfiler.collectGarbage");
      megabytes.push((await driver.send("Runtime.getHeapUsage")).usedSize / 1e6);
    }
    t.diagnostic(`heap: ${megabytes.map((each) => each.toFixed(2)).join(" MB, then ")} MB`);
    assert(megabytes[0] <= 15 && megabytes[1] <= 1.05 * megabytes[0]);
  });
});
