// The pages of the cluster and its servers: live in a lab, and with more members and modules than a lab has.

import assert from "node:assert/strict";
import { it } from "node:test";
import * as lab from "../lab.js";
import { browserSuite, visit } from "../page/browser.js";
import { inspect } from "../page/inspect.js";
import { atRest, partnerOf } from "../page/modules.js";

let ticket;

async function prepare() {
  [ticket] = await Promise.all([lab.enter(), lab.startMirror("shop")]);
  await atRest("shop", ticket);
}

/** Seven members on two LANs, of which one link is cut, and a hundred modules like the one of the lab. */
function crowded(overview) {
  const names = ["s1", "s2", "s3", "s4", "s5", "paris-nord-b2-r14-06", "w"];
  const hearing = (listener, member, lan) => ({
    member,
    lan,
    age_ms: lan === 2 && listener === "s1" && member === "s4" ? 60_000 : 100,
  });
  const members = names.map((name, id) => ({
    ...overview.members[0],
    id,
    name,
    is_witness: name === "w",
    addresses: [`10.0.1.${id}:9453`, `10.0.2.${id}:9453`],
    hears: names.filter((other) => other !== name).flatMap((other) => [1, 2].map((lan) => hearing(name, other, lan))),
  }));
  const [shop] = overview.modules;
  const modules = Array.from({ length: 100 }, (_, index) => {
    const hosts = [names[index % 6], names[(index % 6) ^ 1]];
    const servers = shop.servers.map((server, place) => ({ ...server, name: hosts[place] }));
    const inSync = index === 40 ? [hosts[0]] : hosts;
    return { ...shop, name: `shop-${index}`, primary: hosts[0], in_sync: inSync, servers };
  });
  return { ...overview, members, modules };
}

/** Runs in the page: the stream tells this picture, again and again. */
function tellOnly(overview) {
  const fetchReally = window.fetch;
  const event = new TextEncoder().encode(`event: overview\ndata: ${JSON.stringify(overview)}\n\n`);
  function start(stream) {
    stream.enqueue(event);
    setInterval(() => stream.enqueue(event), 1000);
  }
  window.fetch = async (url, options) =>
    `${url}`.includes("/watch") ? new Response(new ReadableStream({ start })) : fetchReally(url, options);
}

browserSuite("topology", prepare, () => {
  it("seven members and a hundred modules stay readable", async () => {
    const marie = await visit("s1", { ticket, language: "fr" });
    await marie.page.addInitScript(tellOnly, crowded(await lab.api("s1", "GET", "/overview", { ticket })));
    await marie.page.reload();
    await marie.open("cluster");
    await marie.sees("s1 – s4 (LAN 2)", marie.page.locator("figcaption"));
    assert.equal(await marie.page.locator("figure").count(), 1);
    assert.equal(await marie.page.locator(".wire.ready").count(), 41);
    assert.equal(await marie.page.locator(".wire.down").getAttribute("data-ends"), "s1 – s4");
    assert.equal(await marie.page.locator(".flows a").count(), 100);
    assert.equal(await marie.page.locator(".flows > li").count(), 7);
    await marie.sees("s5 ne réplique pas vers", marie.page.locator(".flows > li").first());
    await inspect(marie);
  });

  it("a pair is drawn with its tie-breaker, and the keyboard leads to its module", async () => {
    const overview = await lab.api("s1", "GET", "/overview", { ticket });
    const members = overview.members.filter((member) => !member.is_witness);
    const servers = members.map(({ name }) => ({ server: name, is_healthy: name === "s1", detail: "" }));
    const tiebreaker = { kind: "switch", name: "", is_ready: false, servers };
    const marie = await visit("s1", { ticket, language: "fr", byKeyboard: true });
    await marie.page.addInitScript(tellOnly, { ...overview, members, tiebreaker });
    await marie.page.reload();
    await marie.open("cluster");
    assert.equal(await marie.page.locator(".wire.down").getAttribute("data-ends"), `s2 – ${marie.texts.tiebreaker}`);
    await inspect(marie);
    await marie.follow(/shop$/, marie.page.locator(".flows"));
    await marie.sees("Pour se connecter");
  });

  it("a server that is cut off, seen from both sides", async () => {
    const [marie, paul] = await Promise.all(["s1", "s2"].map((server) => visit(server, { ticket })));
    for (const person of [marie, paul]) {
      await person.open("cluster");
      await person.sees("All links are up.");
      await person.sees("s1 replicates to s2 shop");
    }
    await marie.page.locator(".flows a").focus();
    await lab.cutOff("s2");
    await marie.sees("Down: s1 – s2, s2 – w");
    await marie.sees("s1 does not replicate to s2 shop");
    assert.equal(await marie.page.innerText(":focus"), "shop");
    await paul.sees("Down: s1 – s2, s2 – w Unknown: s1 – w");
    assert.equal(await paul.page.locator(".wire.ready, .arrow.ready").count(), 0);
    await lab.mend();
    await marie.sees("All links are up.");
    await marie.sees("s1 replicates to s2 shop");
  });

  it('"Done" goes away', async () => {
    await atRest("shop", ticket);
    const marie = await visit("s1", { ticket });
    await marie.press("Switch over…");
    await marie.dialog.locator("button.primary[aria-disabled=false]").click();
    await marie.page.mouse.move(0, 0);
    await marie.sees("Done.");
    await marie.page.locator(".notice > div").waitFor({ state: "detached" });
  });

  it("a directory that was copied to another place is adopted from the page of its server", async () => {
    const standby = partnerOf((await atRest("shop", ticket)).primary);
    const marie = await visit("s1", { ticket, byKeyboard: true });
    await lab.shell(standby, `skcli node maintenance on; cd ${lab.data("")}; mv shop old; cp -a old shop`);
    await marie.follow(standby);
    await marie.press("Adopt directory…");
    await marie.confirm("Adopt directory");
    await lab.until(
      "the adoption",
      async () => (await lab.api("s1", "GET", "/events?kind=directory_adopted", { ticket })).events[0],
    );
    await marie.press("End maintenance…");
    await marie.confirm("End maintenance");
    await marie.sees(`${standby} up to date`, marie.line("shop"));
  });

  it("the lease profile is changed", async () => {
    await atRest("shop", ticket);
    const marie = await visit("s1", { ticket, byKeyboard: true });
    await marie.follow("Cluster");
    await marie.sees("declared down after 1.5 s");
    await marie.press("Change profile…");
    await marie.choose(marie.texts.lease_wide);
    await marie.sees("skcli cluster lease wide", marie.dialog);
    await marie.confirm("Change profile");
    await marie.page.getByText(/declared down after 10\ss/).waitFor({ timeout: 200_000 });
  });
});
