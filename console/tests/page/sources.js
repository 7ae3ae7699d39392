// What can be seen in the files of the page. These tests need neither a lab nor a browser.

import assert from "node:assert/strict";
import fs from "node:fs";
import { test } from "node:test";
import { frenchEvents } from "../../web/events.fr.js";
import { readable } from "../../web/lib/readable.js";
import { attributeOf, tagsOf, withAttribute } from "../../web/lib/xml.js";
import { frenchRefusals } from "../../web/refusals.fr.js";
import { texts as en } from "../../web/text.en.js";
import { texts as fr } from "../../web/text.fr.js";

const inRepository = (path) => new URL(`../../../${path}`, import.meta.url);
const read = (path) => fs.readFileSync(inRepository(path), "utf8");
const captures = (text, pattern) => [...text.matchAll(pattern)].map((found) => found[1]);

/** The variants of an enum by their kind, each with the names of its fields. */
function variants(file, name, prefix = "") {
  const body = read(`consensus/src/state/${file}`).split(`pub enum ${name} {`)[1].split("\n}")[0];
  const kindOf = (variant) =>
    prefix +
    variant
      .match(/\w+/)[0]
      .replace(/\B[A-Z]/g, "_$&")
      .toLowerCase();
  return body
    .split(/^ {4}(?=[A-Z])/m)
    .slice(1)
    .map((variant) => [kindOf(variant), captures(variant, /^ {8}(\w+):/gm)]);
}

function assertTranslated(kinds, patterns) {
  assert(kinds.length > 0);
  for (const [kind, fields] of kinds) {
    assert(kind in patterns, `${kind} has no French pattern`);
    const used = typeof patterns[kind] === "string" ? captures(patterns[kind], /\{(\w+)/g) : [];
    for (const field of used) assert(fields.includes(field), `${kind} has no field ${field}`);
  }
}

test("check 10: both languages have the same keys, with the same fields", () => {
  const shape = (texts) => Object.entries(texts).map(([key, text]) => [key, captures(text, /\{(\w+)\}/g).sort()]);
  assert.deepEqual(shape(fr), shape(en));
});

test("check 10: each event and refusal of the state has a French pattern", () => {
  assertTranslated(
    variants("events.rs", "EventKind").filter(([kind]) => kind !== "farm" && kind !== "noted"),
    frenchEvents,
  );
  assertTranslated(
    variants("events/farm.rs", "FarmEvent", "farm_").map(([kind]) => [kind, ["server", "servers"]]),
    frenchEvents,
  );
  assertTranslated(variants("rejection.rs", "Rejection"), frenchRefusals);
});

test("check 20: no file of the page turns text into markup or code", () => {
  const files = fs
    .readdirSync(inRepository("console/web"), { recursive: true })
    .filter((file) => /\.(js|html)$/.test(file) && file !== "vendor.js");
  assert(files.includes("screens/overview.js"));
  const sinks =
    /(inner|outer|Adjacent|set|parse)HTML|document\.write|srcdoc|DOMParser|ContextualFragment|\beval\(|new Function/i;
  assert.deepEqual(
    files.filter((file) => sinks.test(read(`console/web/${file}`))),
    [],
  );
});

test("internal names become words, but files and commands stay as they are", () => {
  const inWords = (text) => readable(text, (name) => ["intf.10.0.1.100", "custom.web"].includes(name));
  assert.equal(inWords("waits for intf.10.0.1.100."), "waits for network interface 10.0.1.100.");
  assert.equal(inWords("t_db: tcp.db has been down for 15 s"), "TCP check db has been down for 15 s");
  assert.equal(
    inWords("tcp.db is down: Connection refused (os error 111)"),
    "TCP check db is down: Connection refused",
  );
  for (const text of ["cannot read custom.conf", "/etc/custom.web", "skcli module set -r custom.web", "db.lan is down"])
    assert.equal(inWords(text), text);
});

test("the form changes one attribute, and leaves the rest of the XML as it is", () => {
  const around = (tag) => `<!-- <user a="0"/> -->\n<![CDATA[<user>]]><users/>${tag}\n`;
  for (const [before, value, after] of [
    ["<user/>", "1", '<user a="1"/>'],
    [`<user b=' a="2" >'\n  a = '1' >`, '$& <"', `<user b=' a="2" >'\n  a="$&amp; &lt;&quot;" >`],
    ['<user a="1" aa="2"/>', undefined, '<user aa="2"/>'],
  ]) {
    const xml = withAttribute(around(before), tagsOf(around(before), "user")[0], "a", value);
    assert.equal(xml, around(after));
    assert.equal(attributeOf(tagsOf(xml, "user")[0], "a"), value);
  }
  assert.equal(attributeOf(tagsOf('<user a="&#233;&#xe9;"/>', "user")[0], "a"), "éé");
});
