import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { administrator, api, consolePid, enter, shell, skcli, startMirror, until } from "../lab.js";
import { follow, makeToken, memory } from "../rest.js";

const CHANGES = 40;

/** The processor time of the console of s1, in milliseconds. */
async function used() {
  const fields = (await shell("s1", `cat /proc/${consolePid("s1")}/stat`)).split(" ");
  return 10 * (Number(fields[13]) + Number(fields[14]));
}

test("check 5: 200 tabs at 2 changes a second cost 24 MiB and 5 % of a core", async (t) => {
  const ticket = await enter();
  await startMirror("shop");
  for (let login = 0; login < 5; login++) await api("s1", "POST", "/session", { json: administrator });
  const atRest = (await memory("VmRSS")) / 1024;
  t.diagnostic(`at rest without the pages of the program: ${await memory("RssAnon")} KiB`);
  const tabs = [];
  while (tabs.length < 200) {
    const token = await makeToken(ticket, `wall-${tabs.length}`, "reader");
    for (let tab = 0; tab < 10; tab++) tabs.push(await follow(t, token));
  }
  const [began, before] = [Date.now(), await used()];
  for (let change = 0; change < CHANGES; change++) {
    await Promise.all([skcli("s1", "module", "checkers", change % 2 ? "on" : "off", "-m", "shop"), pause(500)]);
  }
  const percent = (100 * ((await used()) - before)) / (Date.now() - began);
  const loaded = (await memory("VmRSS")) / 1024;
  t.diagnostic(
    `at rest ${atRest.toFixed(1)} MiB; 200 tabs ${loaded.toFixed(1)} MiB and ${percent.toFixed(1)} % of a core`,
  );
  const hasAll = (tab) => tab.events.filter((event) => event.name === "module").length >= CHANGES;
  await until("every change in every tab", () => tabs.every(hasAll));
  assert(atRest <= 16 && loaded <= 24 && percent <= 5);
});
