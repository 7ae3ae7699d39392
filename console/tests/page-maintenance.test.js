// Planned work through the page: by keyboard, on a phone, in French and in the dark. page-screens tries the other looks.

import assert from "node:assert/strict";
import { it } from "node:test";
import { texts } from "../web/text.fr.js";
import * as lab from "./lab.js";
import { browserSuite, PHONE, visit } from "./page/browser.js";
import { inspect } from "./page/inspect.js";
import { atRest } from "./page/modules.js";
import "./page/sources.js";

let ticket;

async function prepare() {
  [ticket] = await Promise.all([lab.enter(), lab.startMirror("shop", { address: "10.77.1.100" })]);
  await lab.shell("s1", `echo '<i>row 1' >${lab.data("shop")}/rows`);
  await atRest("shop", ticket);
}

const onPhone = () => visit("s1", { ticket, language: "fr", byKeyboard: true, viewport: PHONE, colorScheme: "dark" });
const check = (visitor) => inspect(visitor, [PHONE, "dark"]);
const region = ({ page }, name) => page.getByRole("region", { name, exact: true });

/** Opens the dialog of a button, fills it in, and confirms it. */
async function change(visitor, button, fields = {}, confirmation = button) {
  await visitor.press(`${button}…`);
  await visitor.type(fields, visitor.dialog);
  await visitor.confirm(confirmation);
}

browserSuite("maintenance", prepare, () => {
  it("a module in maintenance shows who set it, why, and until when", async () => {
    const marie = await onPhone();
    await marie.follow("shop");
    await marie.sees("Interface réseau 10.77.1.100");
    await marie.press(`${texts.startMaintenance}…`);
    await marie.type({ [texts.reason]: "<b>lundi" });
    await marie.select(texts.duration, "3600");
    await marie.confirm(texts.startMaintenance);
    await marie.sees(/depuis .* de marie\. Fin automatique .* <b>lundi/, region(marie, texts.maintenance));
    await check(marie);
    await change(marie, texts.endMaintenance);
    await region(marie, texts.maintenance).waitFor({ state: "detached" });
  });

  it("a backup is scheduled, run, and shown in the overview", async () => {
    await atRest("shop", ticket);
    const marie = await onPhone();
    await marie.follow(texts.noBackup);
    await change(marie, texts.scheduleBackup, { [texts.command]: `cat ${lab.data("shop")}/rows` }, texts.save);
    await marie.sees(`0 2 * * * ${texts.nextRun}`);
    await change(marie, texts.runBackup);
    await marie.sees("<i>row 1", region(marie, texts.output));
    await check(marie);
    await marie.follow(texts.screen_overview);
    await marie.sees("Sauvegarde il y a", marie.line("shop"));
    await marie.sees("la sauvegarde a réussi sur s2", marie.page.locator(".recent"));
    await check(marie);
  });

  it("a server shows its usage, and hands its role over for maintenance", async () => {
    await atRest("shop", ticket);
    const marie = await onPhone();
    await marie.follow("s1");
    await marie.sees(/Charge \d.* Mémoire \d+ %/, region(marie, texts.system));
    await marie.sees(/\d+ %/, region(marie, texts.disks));
    await change(marie, texts.startMaintenance, { [texts.reason]: "noyau" });
    await marie.sees(/marie.* noyau/, region(marie, texts.maintenance));
    await marie.sees("s1 en maintenance", marie.line("shop"));
    await check(marie);
    await change(marie, texts.endMaintenance);
    await marie.sees("s1 à jour", marie.line("shop"));
    await marie.follow(texts.screen_cluster);
    await marie.page.locator(".station", { hasText: /^s2.*shop10\.77\.1\.100$/ }).waitFor();
    assert.equal(await marie.page.locator(".service").count(), 1);
  });
});
