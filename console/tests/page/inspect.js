// Checks 7 and 10 for whatever is on the screen.

import assert from "node:assert/strict";
import { frenchEvents } from "../../web/events.fr.js";
import { frenchRefusals } from "../../web/refusals.fr.js";
import { texts as en } from "../../web/text.en.js";
import { texts as fr } from "../../web/text.fr.js";
import { DESK, isLong, PHONE } from "./browser.js";

const WCAG = ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa"];
const RAW_NAMES = /\b(intf|ip)\.\d\S*|os error \d+/g;
const LOOKS = [
  [DESK, "light"],
  [PHONE, "dark"],
  [DESK, "dark"],
  [PHONE, "light"],
];

const wordsOf = (text) =>
  text
    .replace(/\{.*?\}/g, "")
    .toLowerCase()
    .match(/\p{L}{2,}/gu) ?? [];
const frenchTexts = [fr, frenchEvents, frenchRefusals]
  .flatMap(Object.values)
  .filter((text) => typeof text === "string");
const FRENCH = new Set(frenchTexts.flatMap(wordsOf));
const ONLY_ENGLISH = new Set(
  Object.values(en)
    .flatMap(wordsOf)
    .filter((word) => !FRENCH.has(word)),
);

const drivers = new WeakMap();

/** axe runs in a world of its own, because the policy of the page forbids scripts of others. */
async function violations(page) {
  if (!drivers.has(page)) drivers.set(page, await page.context().newCDPSession(page));
  const driver = drivers.get(page);
  const { frameTree } = await driver.send("Page.getFrameTree");
  const world = await driver.send("Page.createIsolatedWorld", { frameId: frameTree.frame.id, worldName: "axe" });
  async function run(expression) {
    const answer = await driver.send("Runtime.evaluate", {
      expression,
      contextId: world.executionContextId,
      awaitPromise: true,
      returnByValue: true,
    });
    assert.equal(answer.exceptionDetails, undefined);
    return answer.result.value;
  }
  if (await run("typeof axe === 'undefined'")) await run(`${(await import("axe-core")).default.source};0`);
  const options = JSON.stringify({ runOnly: WCAG, resultTypes: ["violations"], preload: false });
  const found = await run(`axe.run(${options}).then((result) => result.violations)`);
  return found.flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.html} ${node.failureSummary}`));
}

/** Runs in the page: what leaves the window or its own box, with the usual text size and with twice that. */
function cutElements() {
  const isCut = (element) =>
    element.checkVisibility() &&
    !element.closest(".unseen, svg, option") &&
    (element.getBoundingClientRect().right > innerWidth + 1 ||
      (!element.matches("input, select, textarea") && element.scrollWidth > element.clientWidth + 1));
  return ["200%", ""].flatMap((size) => {
    document.documentElement.style.fontSize = size;
    const cut = [...document.body.querySelectorAll("*")].filter(isCut);
    return cut.slice(-1).map((element) => `cut ${size}: ${element.tagName} ${element.textContent}`);
  });
}

/** Runs in the page: its text, without commands and without what is marked as English. */
function unmarkedText() {
  const elements = [...document.querySelectorAll("#page *")].filter(
    (each) => !each.closest("body [lang=en], [translate=no], code, pre"),
  );
  return elements.flatMap((each) => [...each.childNodes].map((node) => node.data)).join(" ");
}

let inspections = 0;

/** Without a `look`, each call takes the next one. In long/ it takes all four. */
export async function inspect(visitor, look) {
  const { page } = visitor;
  await visitor.settled();
  const words = wordsOf(await page.evaluate(unmarkedText));
  const sentences = await page.evaluate(async () => (await import("/lib/text.js")).language.value.sentences ?? {});
  const served = Object.values(sentences).flatMap(wordsOf);
  const isEnglish = (word) => ONLY_ENGLISH.has(word) && !served.includes(word);
  const isStray = (word) =>
    ["undefined", "null", "nan"].includes(word) || (visitor.language === "fr" && isEnglish(word));
  const faults = words.filter(isStray).map((word) => `stray word: ${word}`);
  faults.push(...((await page.innerText("body")).match(RAW_NAMES) ?? []).map((name) => `raw name: ${name}`));
  const hasCanvas = (await page.locator("canvas").count()) > 0;
  await page.setViewportSize(PHONE);
  if (hasCanvas) await visitor.painted();
  faults.push(...(await page.evaluate(cutElements)));
  for (const [viewport, colorScheme] of isLong ? LOOKS : [look ?? LOOKS[inspections++ % LOOKS.length]]) {
    await page.setViewportSize(viewport);
    await page.emulateMedia({ colorScheme });
    if (hasCanvas) await visitor.painted();
    faults.push(...(await violations(page)), ...(await page.evaluate(cutElements)));
  }
  if (!look) await page.setViewportSize(DESK);
  assert.equal(faults.length, 0, `${page.url()}\n${faults.join("\n")}`);
}
