// The bar and the time left of a large reintegration. SIDEKICK_REINTEGRATION_MB sets its size.

import assert from "node:assert/strict";
import fs from "node:fs";
import path from "node:path";
import { it } from "node:test";
import * as lab from "../lab.js";
import { browserSuite, visit } from "../page/browser.js";
import { leaveBehind } from "../page/modules.js";

const MEGABYTES = Number(process.env.SIDEKICK_REINTEGRATION_MB ?? 10_000);
const DEADLINE_MS = 850_000;
/** The page rounds to seconds, and learns of the end up to half a second late. */
const GRAIN_MS = 1000;
let ticket;

async function prepare() {
  [ticket] = await Promise.all([lab.enter(), lab.startMirror("wiki")]);
  await leaveBehind("wiki", MEGABYTES);
}

/** Runs in the page: notes each state of the bar. */
function noteProgress() {
  window.seen = [];
  new MutationObserver(() => {
    const bar = document.querySelector(".progress > progress");
    const text = bar?.parentElement.textContent;
    if (text !== window.seen.at(-1)?.text) window.seen.push({ at: Date.now(), percent: bar?.value ?? 100, text });
  }).observe(document.body, { subtree: true, childList: true, characterData: true });
}

/** By how much each time left was wrong after the first tenth, as a share of the true one. */
function errors(seen) {
  const end = seen[seen.findLastIndex(({ text }) => text?.startsWith("Copying")) + 1].at;
  return seen.flatMap(({ at, percent, text }) => {
    const [, amount, unit] = text?.match(/(\d+)\s(s|min) left/) ?? [];
    const wrongMs = Math.abs(amount * (unit === "s" ? 1000 : 60_000) - (end - at));
    return amount && percent >= 10 ? Math.max(0, wrongMs - GRAIN_MS) / (end - at) : [];
  });
}

browserSuite("reintegration", prepare, () => {
  it("check 14: under load the bar never goes back, the time left is right, and a slow last step has a name", async (t) => {
    const loaded = path.join(lab.directory, "loaded");
    fs.writeFileSync(loaded, "");
    const load = lab.shell(
      "s1",
      `while [ -e ${loaded} ]; do dd if=/dev/urandom of=${lab.data("wiki")}/load bs=64k count=4 conv=notrunc,fsync status=none; sleep 0.1; done`,
    );
    t.after(() => fs.promises.rm(loaded).then(() => load));
    const marie = await visit("s1", { ticket });
    await marie.page.evaluate(noteProgress);
    await marie.press("Start…");
    await marie.confirm("Start wiki");
    await marie.page.locator(".module[data-sign=ready]").waitFor({ timeout: DEADLINE_MS });

    const seen = await marie.page.evaluate(() => window.seen);
    const wrong = errors(seen)
      .map((share) => Math.round(100 * share))
      .sort((a, b) => a - b);
    t.diagnostic(`${MEGABYTES} MB in ${seen.at(-1).at - seen[0].at} ms; last text: ${seen.at(-2).text}`);
    t.diagnostic(
      `${wrong.length} times left, wrong by ${wrong[wrong.length >> 1]} % in the median, ${wrong.at(-1)} % at worst`,
    );
    assert.deepEqual(
      seen.filter(({ percent }, index) => percent < seen[index - 1]?.percent),
      [],
    );
    // A fast disk ends the last step between two updates of the page.
    const [last, end] = seen.slice(-2);
    if (end.at - last.at > GRAIN_MS) assert.match(last.text, /^Last step/);
    assert(wrong.at(-1) <= 20);
  });
});
