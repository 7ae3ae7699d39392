// The log of the module on one server, as it grows, and a search in it.

import { moment } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { isLive } from "../../lib/picture.js";
import { Refusal, stream } from "../../lib/rest.js";
import { inWords, t } from "../../lib/text.js";
import { Field, named, OneOf, Select, useDraft } from "../../parts/fields.js";
import { loaded } from "../../parts/loading.js";
import { useEffect, useLayoutEffect, useRef, useState } from "../../vendor.js";
import { own } from "./texts.js";

/** @import { LogLine, ModuleServer, ModuleView } from "../../api.js" */

const LINES_MAX = 500;
/** The most that the console gives. They are fetched when somebody searches or filters. */
const SEARCHED_LINES_MAX = 10_000;
/** Within this distance from the end, the reader follows the log. */
const NEAR_END_PX = 40;

/** The output of a script is shown verbatim. @param {LogLine} line */
const textOf = ({ script, text }) => (script && script !== "sidekick" ? text : inWords(text));

/** @param {{line: LogLine}} props */
const Line = ({ line }) => html`
  <p data-level=${line.level}>
    <time>${moment(line.at_unix_ms, "medium")}</time> <span lang="en">${line.script && html`<b>${line.script}: </b>`}${textOf(line)}</span>
  </p>`;

/** @param {{lines: LogLine[], none?: string}} props */
export function LogLines({ lines, none = t("noLines") }) {
  const box = useRef(/** @type {HTMLElement | null} */ (null));
  const { scrollHeight = 0, scrollTop = 0, clientHeight = 0 } = box.current ?? {};
  useLayoutEffect(() => {
    if (scrollHeight - scrollTop - clientHeight < NEAR_END_PX) box.current?.scrollTo(0, box.current.scrollHeight);
  }, [lines]);
  return html`
    <section class="card log" ref=${box} tabindex="0" aria-label=${t("tab_log")}>
      ${lines.length === 0 ? none : lines.map((line) => html`<${Line} key=${line} line=${line} />`)}
    </section>`;
}

/** @param {string} module @param {ModuleServer} server @param {number} newest */
function useLog(module, server, newest) {
  const [lines, setLines] = useState(/** @type {LogLine[]} */ ([]));
  const [error, setError] = useState(/** @type {unknown} */ (undefined));
  useEffect(() => {
    if (!isLive.value) return;
    const end = new AbortController();
    const query = { server: server.name, newest: `${newest}`, follow: "1" };
    setLines([]);
    setError(undefined);
    stream({ path: `/modules/${module}/log`, query, signal: end.signal }, (name, data) => {
      if (name === "problem") throw new Refusal(data);
      setLines((old) => [...old, data].slice(-newest));
    })
      .then(() => Promise.reject(new Error("the log stream was closed")))
      .catch((failure) => end.signal.aborted || setError(failure));
    return () => end.abort();
  }, [server.name, server.state === "UNKNOWN", isLive.value, newest]);
  return { value: lines, error };
}

/**
 * Each word must be in the line or in the name of its script, in any case.
 * @param {LogLine[]} lines
 * @param {{words: string, levels: string, source: string}} filter
 */
function matching(lines, { words, levels, source }) {
  const wanted = words.toLowerCase().split(/\s+/);
  return lines.filter((line) => {
    const { level, script } = line;
    const whole = `${script}: ${textOf(line)}`.toLowerCase();
    return (
      (!levels || levels.split(" ").includes(level)) &&
      (!source || source === script) &&
      wanted.every((each) => whole.includes(each))
    );
  });
}

/** @param {{module: ModuleView}} props */
export function LogTab({ module }) {
  const [chosen, choose] = useState(module.primary);
  const server = module.servers.find(({ name }) => name === chosen) ?? module.servers[0];
  const { values: filter, bind } = useDraft({ words: "", levels: "", source: "" });
  const isFiltered = Object.values(filter).some(Boolean);
  const wasFiltered = useRef(false);
  wasFiltered.current ||= isFiltered;
  const log = useLog(module.name, server, wasFiltered.current ? SEARCHED_LINES_MAX : LINES_MAX);
  const found = matching(log.value, filter);
  const scripts = [...new Set([filter.source, ...log.value.map(({ script }) => script)])].filter(Boolean).sort();
  const sources = [["", t("all")], ...scripts.map((script) => [script, script])];
  const levels = [
    ["", t("all")],
    ["warning error", own("warnings")],
    ["error", own("errors")],
  ];
  const counts = [
    own("matches", { count: found.length, total: log.value.length }),
    found.length > LINES_MAX ? own("newestShown", { count: LINES_MAX }) : "",
  ];
  return html`
    <${OneOf} label=${t("server")} options=${named(module.servers)} value=${server.name} set=${choose} />
    <div class="columns">
      <${Field} type="search" label=${own("search")} ...${bind("words")} />
      <${Select} label=${own("level")} options=${levels} ...${bind("levels")} />
      <${Select} label=${own("source")} translate=${false} options=${sources} ...${bind("source")} />
    </div>
    ${isFiltered && html`<small>${counts.join(" ")}</small>`}
    ${loaded(log, () => html`<${LogLines} lines=${found.slice(-LINES_MAX)} none=${isFiltered ? own("noMatch") : undefined} />`)}`;
}
