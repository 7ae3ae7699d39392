// The texts of this folder, which the first picture does not load.

import { language } from "../lib/text.js";

const en = {
  span: "Period",
  hour: "Last hour",
  day: "Last day",
  week: "Last week",
  bytes: "Bytes replicated",
  operations: "Operations replicated",
  waits: "Wait for the secondary",
  writes: "Writes",
  syncs: "Syncs",
  roundTrip: "Round trip between the servers",
  free: "Free disk space",
  connections: "Connections",
  all: "All",
  latest: "Latest",
  least: "Minimum",
  most: "Maximum",
  nothing: "Nothing was measured in this period.",
  fullOn: "At the rate of the last day, the disk of {server} will be full on {day}.",
  silent: "{server} is not reporting its metrics. The newest values may be missing.",
  marks: "Marked in the graphs",
  share: "Up for {share} of the time",
  basis: "Counted from {from}. Unknown time counts as not up. Stopped time is excluded.",
  neverStarted: "Not started in this period",
  up: "Up",
  down: "Outage",
  stopped: "Stopped",
  unknown: "Unknown",
  outages: "Outages and other interruptions",
  exportAll: "Export all modules",
};

/** @type {typeof en} */
const fr = {
  span: "Période",
  hour: "Dernière heure",
  day: "Dernier jour",
  week: "Dernière semaine",
  bytes: "Octets répliqués",
  operations: "Opérations répliquées",
  waits: "Attente du secondaire",
  writes: "Écritures",
  syncs: "Synchronisations",
  roundTrip: "Aller-retour entre les serveurs",
  free: "Espace disque libre",
  connections: "Connexions",
  all: "Total",
  latest: "Dernier",
  least: "Minimum",
  most: "Maximum",
  nothing: "Rien n’a été mesuré pendant cette période.",
  fullOn: "Au rythme du dernier jour, le disque de {server} sera plein le {day}.",
  silent: "{server} ne donne pas ses mesures. Les plus récentes peuvent manquer.",
  marks: "Marqué dans les graphiques",
  share: "En service {share} du temps",
  basis: "Début du calcul : {from}. Le temps inconnu compte comme hors service. Les arrêts voulus sont exclus.",
  neverStarted: "Pas démarré pendant cette période",
  up: "En service",
  down: "Panne",
  stopped: "Arrêté",
  unknown: "Inconnu",
  outages: "Pannes et autres interruptions",
  exportAll: "Exporter tous les modules",
};

/** @param {keyof typeof en} key @param {Record<string, string>} fields */
export const g = (key, fields = {}) =>
  (language.value.code === "fr" ? fr : en)[key].replace(/\{(\w+)\}/g, (_, name) => fields[name]);
