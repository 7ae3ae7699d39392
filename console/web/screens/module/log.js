// The log of the module on one server, as it grows.

import { moment } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { isLive } from "../../lib/picture.js";
import { Refusal, stream } from "../../lib/rest.js";
import { t } from "../../lib/text.js";
import { named, OneOf } from "../../parts/fields.js";
import { loaded } from "../../parts/loading.js";
import { useEffect, useLayoutEffect, useRef, useState } from "../../vendor.js";

/** @import { LogLine, ModuleServer, ModuleView } from "../../api.js" */

const LINES_MAX = 500;
/** Within this distance from the end, the reader follows the log. */
const NEAR_END_PX = 40;

/** @param {{line: LogLine}} props */
const Line = ({ line }) => html`
  <p data-level=${line.level}>
    <time>${moment(line.at_unix_ms, "medium")}</time> <span lang="en">${line.script && html`<b>${line.script}: </b>`}${line.text}</span>
  </p>`;

/** @param {{lines: LogLine[]}} props */
export function LogLines({ lines }) {
  const box = useRef(/** @type {HTMLElement | null} */ (null));
  const { scrollHeight = 0, scrollTop = 0, clientHeight = 0 } = box.current ?? {};
  useLayoutEffect(() => {
    if (scrollHeight - scrollTop - clientHeight < NEAR_END_PX) box.current?.scrollTo(0, box.current.scrollHeight);
  }, [lines]);
  return html`
    <section class="card log" ref=${box} tabindex="0" aria-label=${t("tab_log")}>
      ${lines.length === 0 ? t("noLines") : lines.map((line) => html`<${Line} key=${line} line=${line} />`)}
    </section>`;
}

/** @param {string} module @param {ModuleServer} server */
function useLog(module, server) {
  const [lines, setLines] = useState(/** @type {LogLine[]} */ ([]));
  const [error, setError] = useState(/** @type {unknown} */ (undefined));
  useEffect(() => {
    if (!isLive.value) return;
    const end = new AbortController();
    const query = { server: server.name, newest: `${LINES_MAX}`, follow: "1" };
    setLines([]);
    setError(undefined);
    stream({ path: `/modules/${module}/log`, query, signal: end.signal }, (name, data) => {
      if (name === "problem") throw new Refusal(data);
      setLines((old) => [...old, data].slice(-LINES_MAX));
    })
      .then(() => Promise.reject(new Error("the log has ended")))
      .catch((failure) => end.signal.aborted || setError(failure));
    return () => end.abort();
  }, [server.name, server.state === "UNKNOWN", isLive.value]);
  return { value: lines, error };
}

/** @param {{module: ModuleView}} props */
export function LogTab({ module }) {
  const [chosen, choose] = useState(module.primary);
  const server = module.servers.find(({ name }) => name === chosen) ?? module.servers[0];
  return html`
    <${OneOf} label=${t("server")} options=${named(module.servers)} value=${server.name} set=${choose} />
    ${loaded(useLog(module.name, server), (lines) => html`<${LogLines} lines=${lines} />`)}`;
}
