// Several clusters on one page: real ones, hostile ones, and 200 simulated ones.

import assert from "node:assert/strict";
import { it } from "node:test";
import * as lab from "../lab.js";
import { browserSuite, newVisitor, visit, within } from "../page/browser.js";
import { inspect } from "../page/inspect.js";
import { picture, WINDOW } from "../page/picture.js";
import { makeToken, refused } from "../rest.js";
import { event, falseSites, fleetFile, newToken, play, startAlone, startCluster, tableOf } from "../sites.js";

const MARKUP = "<img src=x onerror=alert(1)><script>alert(2)</script>";
const here = lab.addresses.client;
const isHeard = (row) => !row.fault;
let ticket;
let sample;
let paris;

async function prepare() {
  ticket = await lab.enter();
  await lab.startMirror("shop");
  sample = await lab.api("s1", "GET", "/overview", { ticket });
  const { certificate } = await lab.skcli("s1", "console", "certificate");
  const table = await tableOf("paris", "operator", "s1", { ticket }, certificate);
  paris = { addresses: [lab.addresses.s1, lab.addresses.s2], ...table };
}

async function openList(token) {
  const visitor = await newVisitor("client", { ticket: token });
  await visitor.page.goto(visitor.origin);
  return visitor;
}

/** Writes for as long as the other side reads. */
function flood(answer, type, text) {
  answer.writeHead(200, { "content-type": type });
  const fill = () => {
    while (!answer.stream.destroyed && answer.write(text));
  };
  answer.on("drain", fill);
  fill();
}

browserSuite("several clusters", prepare, () => {
  it("hostile answers stay text, within limits, and harm no other cluster", async (t) => {
    const sentences = [{ kind: "constructor", fields: {}, text: MARKUP }];
    const marked = { ...sample, version: MARKUP, headline: { sign: "down", sentences } };
    const routes = {
      "/api/v1/watch": (answer) => play(answer, marked),
      "/api/v1/overview": (answer) => answer.writeHead(200, { "content-type": "text/html" }).end(MARKUP),
      "/api/v1/session": (answer) => answer.writeHead(401).end(),
      "/api/v1/users": (answer) => answer.writeHead(302, { location: "/api/v1/tokens" }).end(),
      "/api/v1/events": (answer) => flood(answer, "application/json", " ".repeat(60_000)),
    };
    const tables = await falseSites(t, {
      markup: (request, answer) => routes[request.url](answer),
      huge: (_, answer) => flood(answer, "text/event-stream", "x".repeat(60_000)),
      endless: (_, answer) => flood(answer, "text/event-stream", event("module", sample.modules[0])),
      malformed: (_, answer) => answer.end("event: overview\ndata: {\n\n"),
      mute: () => {},
      impostor: () => assert.fail("the token went to a certificate that is not pinned"),
    });
    tables["clusters.impostor"].fingerprint = "0".repeat(64);
    const hub = await startAlone(t, { ...tables, "clusters.paris": paris });
    const faults = {
      huge: /more than/,
      endless: /does not respond/,
      malformed: /cannot be read/,
      mute: /does not respond/,
      impostor: /fingerprint/,
    };
    for (const [name, fault] of Object.entries(faults))
      await hub.row(name, (row) => row.sign === "unknown" && fault.test(row.fault));
    await hub.row("paris", (row) => isHeard(row) && row.age_ms < 2500);
    for (const route of ["/overview", "/session", "/users"])
      refused(await hub.ask(hub.anna, "markup", "GET", route), 502, route);
    await assert.rejects(hub.ask(hub.anna, "markup", "GET", "/events"));
    refused(await hub.ask(hub.anna, "nowhere", "GET", "/overview"), 404);
    assert.equal((await hub.list())[0].name, "markup");
    const rita = await openList(hub.rita);
    await rita.sees(MARKUP, rita.line("markup"));
    assert.equal(await rita.page.locator("main img, main script").count(), 0);
    assert(hub.peakKib() < 100 * 1024, `${hub.peakKib()} KiB`);
  });

  it("200 clusters: the first picture in 2 s, under 100 MiB", async (t) => {
    const names = Array.from({ length: 200 }, (_, index) => `site-${index}`);
    const behaviours = Object.fromEntries(names.map((name) => [name, (_, answer) => play(answer, sample)]));
    const hub = await startAlone(t, await falseSites(t, behaviours));
    await lab.until("all 200", async () => (await hub.list()).every(isHeard));
    const rita = await newVisitor("client", { ticket: hub.rita });
    const began = Date.now();
    await rita.page.goto(rita.origin);
    await rita.line("site-199").waitFor();
    within(t, "the first picture", Date.now() - began, 2000);
    await rita.type({ Search: "SITE-19" });
    await rita.sees("11 of 200 shown");
    t.diagnostic(`skconsole: ${hub.peakKib()} KiB`);
    assert(hub.peakKib() < 100 * 1024);
  });

  it("without a cluster: the login by a token and the list, in French and by keyboard", async (t) => {
    const hub = await startAlone(t, { "clusters.paris": paris });
    await hub.row("paris", isHeard);
    const rita = await visit("client", { language: "fr", byKeyboard: true });
    await rita.type({ Jeton: newToken() });
    await rita.press("Se connecter");
    await rita.page.getByRole("alert").waitFor();
    await inspect(rita);
    await rita.type({ Jeton: hub.rita });
    await rita.press("Se connecter");
    await rita.type({ Rechercher: "shop" });
    await rita.sees("1 sur 1 affichés");
    await inspect(rita);
    await rita.follow("paris");
    await rita.seesSign("shop", "ready");
  });

  it("the console of a cluster passes on no more than the role here", async (t) => {
    const { table } = await startCluster(t, "nice", 9480, "administrator");
    await lab.restartConsole(
      "s1",
      "--fleet",
      fleetFile("s1", { "clusters.nice": { addresses: [`${here}:9481`], ...table } }),
    );
    const night = await makeToken(ticket, "night", "operator", ["shop"]);
    const ask = (ticket, method, route) =>
      lab.call("s1", method, route, { ticket, headers: { "sidekick-cluster": "nice" } });
    await lab.until("the picture of nice", async () => (await ask(night, "GET", "/overview")).json.cluster === "nice");
    assert.match(refused(await ask(night, "POST", "/modules/shop/stop"), 403).detail, /all modules here/);
    refused(await ask(night, "GET", "/modules/shop/explain"), 403);
    refused(await ask(night, "GET", "/users"), 403);
    assert.equal((await ask(ticket, "GET", "/users")).status, 200);
    refused(await ask(ticket, "DELETE", "/session"), 400);
    await lab.restartConsole("s1");
  });

  it("three real clusters: rights, the record, a site that dials out, a cut, and a takeover", async (t) => {
    const dialing = fleetFile("lyon", { dial_out: { to: here, name: "lyon" } });
    const lyon = await startCluster(t, "lyon", 9460, "administrator", "--fleet", dialing);
    const metz = await startCluster(t, "metz", 9470, "reader");
    const hub = await startAlone(t, {
      "clusters.paris": paris,
      // Nothing listens on this port, so only the call of the site can bring its picture.
      "clusters.lyon": { addresses: [`${here}:9`], dials_in: true, ...lyon.table },
      "clusters.metz": { addresses: [`${here}:9471`], ...metz.table },
    });
    for (const name of ["paris", "lyon", "metz"])
      await hub.row(name, (row) => isHeard(row) && row.version === sample.version);
    const metrics = (await lab.call("client", "GET", "//metrics", { ticket: hub.rita })).text;
    assert.equal(metrics.match(/^sidekick_fleet_state\{/gm).length, 3, metrics);

    const wall = { role: "reader", modules: ["*"] };
    assert.match(refused(await hub.ask(hub.anna, "metz", "PUT", "/tokens/wall", wall), 403).detail, /token hq/);
    assert.equal((await metz.get("/tokens")).length, 1);
    assert.match(refused(await hub.ask(hub.rita, "lyon", "PUT", "/tokens/wall", wall), 403).detail, /rita/);
    assert.equal((await hub.ask(hub.anna, "lyon", "PUT", "/tokens/wall", wall)).status, 200);
    await lab.until("the record in lyon", async () =>
      JSON.stringify(await lyon.get("/events")).includes("token hq for anna"),
    );

    const anna = await openList(hub.anna);
    await anna.sees("3 of 3 shown");
    await inspect(anna);
    await anna.follow("paris");
    await anna.press("Switch over…", anna.line("shop"));
    await anna.confirm("Switch shop over");
    assert.equal(await lab.mirrored("shop"), "s2");
    assert.match(JSON.stringify(await lab.api("s1", "GET", "/events", { ticket })), /token hq for anna/);
    await anna.follow("All clusters");
    await anna.sees("shop (s2)", anna.line("paris"));

    lyon.child.kill("SIGSTOP");
    await anna.sees(/unknown.*last reached \d+ s ago/, anna.line("lyon"));
    await hub.row("lyon", (row) => row.sign === "unknown" && row.age_ms >= 4500);
    lyon.child.kill("SIGCONT");
    await hub.row("lyon", isHeard);

    await lab.powerCut("s2");
    await lab.until(
      "the takeover",
      async () => (await lab.api("s1", "GET", "/overview", { ticket })).modules[0].primary === "s1",
    );
    const taken = Date.now();
    await anna.sees("shop (s1)", anna.line("paris"));
    within(t, "from the takeover to the list", Date.now() - taken, 2000);
    await anna.page.setViewportSize(WINDOW);
    await picture("fleet", anna);
  });
});
