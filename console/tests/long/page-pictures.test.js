// The pictures of the manual. Those of the graphs and of the fleet are made by their own tests.

import { it } from "node:test";
import * as lab from "../lab.js";
import { browserSuite, PHONE, visit } from "../page/browser.js";
import { atRest, startCatchingUp, switchOver } from "../page/modules.js";
import { picture, WINDOW } from "../page/picture.js";

let ticket;

/** The witness of a lab is trusted, and that finding would be in the pictures. */
async function restrictWitness() {
  const { members } = await lab.skcli("s1", "cluster", "status");
  const addresses = members.find(({ name }) => name === "w").lans.flatMap(({ address }) => ["--address", address]);
  await lab.skcli("w", "cluster", "leave", "--yes");
  const { token } = await lab.skcli("s1", "cluster", "token", "--witness");
  const join = ["cluster", "join", lab.addresses.s1, token, "--server", "w", ...addresses];
  await lab.until("the witness to be free", () => lab.skcli("w", ...join, "--dry-run"));
  await lab.skcli("w", ...join);
}

async function prepare() {
  await restrictWitness();
  ticket = await lab.enter();
  await lab.startMirror("shop", {
    address: "10.77.1.100",
    start: "sleep 1; sleep 1d &",
    more: '<user nicestoptimeout="60s"/>',
  });
  await lab.startMirror("web", { address: "10.77.1.101", start: "sleep 1; sleep 1d &" });
  await lab.startMirror("trial");
  await lab.api("s1", "POST", "/modules/trial/stop", { ticket, json: { all: true } });
  await lab.api("s1", "PUT", "/users/night", {
    ticket,
    json: { role: "operator", modules: ["shop"], password: "the night is long" },
  });
  await lab.api("s1", "PUT", "/tokens/wall", { ticket, json: { role: "reader" } });
  await switchOver("web", ticket);
  await lab.shell(
    "s1",
    `skcli module drill shop
    touch ${lab.data("shop")}/orders.db ${lab.data("shop")}/customers.db
    skcli module backup shop --schedule '0 2 * * *' -- tar -cvf ${lab.data("shop.tar")} -C ${lab.data("shop")} .
    skcli module backup shop`,
  );
  await atRest("shop", ticket);
}

browserSuite("pictures", prepare, () => {
  it("while all is well", async () => {
    const marie = await visit("s2", { ticket, viewport: WINDOW });
    await marie.press("Switch over…", marie.line("web"));
    await marie.sees("unavailable for about", marie.dialog);
    await picture("switch-over", marie);
    await marie.open("modules/shop/settings");
    await marie.type({ "Stop timeout": "90s" });
    await picture("settings", marie);
    for (const [name, place] of [
      ["new-module", "new"],
      ["module", "modules/shop"],
      ["backup", "modules/shop/backup"],
      ["server", "servers/s1"],
      ["people", "people"],
      ["cluster-well", "cluster"],
    ]) {
      await marie.open(place);
      await picture(name, marie);
    }
  });

  it("after a power cut", async () => {
    const marie = await visit("s2", { ticket, viewport: WINDOW });
    await lab.powerCut("s1");
    await marie.sees("without service", marie.line("shop"));
    await picture("phone", await visit("s2", { ticket, viewport: PHONE, language: "fr" }));
    for (const [name, place] of [
      ["why", "modules/shop/why"],
      ["cluster", "cluster"],
    ]) {
      await marie.open(place);
      await picture(name, marie);
    }
  });

  it("while a copy catches up", async () => {
    await lab.mend();
    await Promise.all(["shop", "web"].map((name) => atRest(name, ticket)));
    await startCatchingUp("wiki", { address: "10.77.1.102" });
    const marie = await visit("s2", { ticket, viewport: { ...WINDOW, height: 1000 } });
    await marie.sees(/\d\d % .* left/, marie.line("wiki"));
    await picture("overview", marie);
  });
});
