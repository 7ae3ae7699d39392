// Replaces the daemon's internal names with words. `english` passes every message of the daemon through here.

/** @type {Record<string, Record<string, string>>} */
const RESOURCE_CLASSES = {
  connections: { en: "connection check", fr: "contrôle des connexions" },
  custom: { en: "custom check", fr: "contrôle personnalisé" },
  heartbeat: { en: "heartbeat", fr: "pulsation" },
  intf: { en: "network interface", fr: "interface réseau" },
  ip: { en: "virtual IP", fr: "IP virtuelle" },
  module: { en: "module", fr: "module" },
  mount: { en: "mount", fr: "montage" },
  ping: { en: "ping check", fr: "contrôle ping" },
  port: { en: "port", fr: "port" },
  proc: { en: "process", fr: "processus" },
  rfs: { en: "replication state", fr: "état de la réplication" },
  splitbrain: { en: "split-brain check", fr: "contrôle de scission" },
  tcp: { en: "TCP check", fr: "contrôle TCP" },
};

/** CLASS.IDENT, unless it is quoted, part of a path, or the value of an option. */
const DOTTED_NAME = /(?<=^|[\s(])(?<!\s--?\w+ )[a-z]+\.[\w.:@/-]*\w/g;
/** The label of a built-in or generated rule, which only repeats the resource after it. */
const GENERATED_RULE =
  /(by the rule )?\b(?:(?:[tpc]|proc)_[\w.@-]+|(?:module|interface|splitbrain)_failure): (?=[a-z]+\.\S+ (?:is|has been) )/g;
const RESOURCE_STATE = /^ (is|was|has been) (up|down|overdue|unknown)\b/;

/** @param {string} name such as "tcp.db" */
export const resourceLabel = (name, language = "en") =>
  name.replace(/^(\w+)\./, (prefix, kind) => RESOURCE_CLASSES[kind]?.[language]?.concat(" ") ?? prefix);

/**
 * "custom.conf" may be a file, so a name must be a known resource or be followed by a state.
 * @param {string} text
 * @param {(name: string) => boolean} isResource
 */
export const readable = (text, isResource) =>
  text
    .replace(/ \(os error \d+\)/g, "")
    .replace(GENERATED_RULE, (_, by) => (by ? "because " : ""))
    .replace(DOTTED_NAME, (name, at, all) =>
      isResource(name) || RESOURCE_STATE.test(all.slice(at + name.length)) ? resourceLabel(name) : name,
    );
