// The events in French, by their kind. English shows the text of the daemon.

/** @import { Patterns } from "./lib/text.js" */

/** @type {Record<string, string>} */
const STEP_DOWN_REASONS = {
  stopped: "il a été arrêté",
  application_failed: "l’application y a échoué",
  disk_failed: "son disque est en panne",
};

/** @type {Record<string, string>} */
const PRESENCES = {
  taking: "l’application est en service sur {server}",
  finishing: "{server} ne prend plus de nouveaux clients",
  absent: "l’application s’est arrêtée sur {server}",
};

/** @param {string} pattern @returns {Patterns[string]} */
const withGrant =
  (pattern) =>
  ({ modules }) =>
    `${pattern} : {role:role}${modules && (modules === "*" ? " de tous les modules" : " de {modules}")}`;

/** @type {Patterns} */
export const frenchEvents = {
  cluster_created: "cluster {name} créé",
  token_created: "jeton créé pour un {kind:member}",
  member_added: "le {kind:member} {member} a rejoint le cluster",
  member_removed: "{member} a quitté le cluster définitivement",
  certificate_changed: "{member} a un nouveau certificat",
  member_changed: ({ before, now }) =>
    before === now ? "{now} se trouve désormais à {addresses}" : "{before} s’appelle désormais {now}, à {addresses}",
  copy_given_up: ({ was_only_whole }) =>
    was_only_whole === "true"
      ? "la copie sur {server}, la seule complète, est abandonnée : les écritures qu’elle seule avait sont perdues"
      : "la copie sur {server} est abandonnée",
  copy_placed: "{server} reçoit une copie, mise à jour depuis le primaire",
  server_started: "le démon de {server} a démarré (exécution {incarnation})",
  declared: "{voter} n’entend plus {server}",
  withdrawn: "{voter} entend de nouveau {server}",
  server_down: "{server} est considéré en panne : déclaré par {declared_by} (votants : {voters})",
  server_up: "{server} est de nouveau considéré en marche",
  module_installed: "installé sur {servers}",
  module_reconfigured: ({ first_start_again }) =>
    first_start_again === "true"
      ? "réglages et répertoires modifiés ; il faudra de nouveau dire quels fichiers font foi"
      : "réglages modifiés",
  module_uninstalled: "désinstallé ; ses fichiers sont intacts",
  wanted_changed: ({ wanted }) => `${wanted === "started" ? "démarrage" : "arrêt"} demandé sur {server}`,
  primary_claimed: "{server} est primaire par décision d’un opérateur",
  secondary_dropped: "{primary} continue seul : la copie sur {server} n’est plus à jour",
  addition_ended: "la mise à jour de {server} s’est interrompue, {primary} continue seul",
  secondary_stopped: "arrêté sur {server} : {primary} continue seul, la copie sur {server} n’est plus à jour",
  secondary_forgot: "{server} a redémarré et a pu perdre des écritures : seule la copie sur {holder} est complète",
  secondary_added: "{server} est à jour : toutes les écritures sont sur {primary} et {server}",
  switched_over: ({ is_planned }) =>
    `permutation ${is_planned === "false" ? "après une défaillance" : "planifiée"} : {to} est primaire, {from} secondaire`,
  stepped_down: ({ next, reason }) =>
    `${next ? "{next} est primaire" : "aucun primaire"} : {server} s’est retiré, car ${STEP_DOWN_REASONS[reason] ?? "{reason:en}"}`,
  failed_over: "{to} a pris le relais : {from}, qui était primaire, est considéré en panne",
  handed_over: "{to} a pris le relais : le démon de {from}, qui était primaire, s’était arrêté",
  no_successor: ({ resting }) =>
    resting
      ? "personne ne remplace {primary} : la copie sur {resting} est complète, mais arrêtée ; démarrez-la"
      : "personne ne peut remplacer {primary} : seul {holders} a toutes les écritures acquittées",
  primary_resumed: "{server} reste primaire après un redémarrage : aucun autre serveur ne peut l’être",
  took_over: "{server} est primaire : personne ne l’était, et sa copie est complète",
  primary_forced:
    "{server} est primaire de force : les écritures que seul {given_up} avait sont abandonnées ({reason})",
  diverged_discarded: "le lot {since} des fichiers mis de côté sur {server} est effacé",
  application_started: "l’application tourne sur {server}, {after_ms} ms après qu’il a appris son rôle",
  farm_installed: "installé sur {servers}",
  farm_server_added: "installé aussi sur {server}",
  farm_presence_changed: ({ presence }) => PRESENCES[presence],
  farm_server_lost: "le module continue sans {server}",
  farm_drained: "{server} est délesté : il ne prend plus de nouveaux clients",
  farm_undrained: "{server} n’est plus délesté",
  logged_in: "connexion de {name} depuis {address}",
  login_refused: "connexion refusée depuis {address} ({name:en}) : {refusal:en}",
  history_gap: "événements que ce serveur n’a pas pu enregistrer : {count}",
  user_added: withGrant("utilisateur {name} ajouté"),
  user_changed: withGrant("utilisateur {name} modifié"),
  user_removed: "utilisateur {name} supprimé",
  password_changed: "{name} a un nouveau mot de passe",
  factor_added: "{name} a activé un second facteur",
  factor_removed: "le second facteur de {name} est supprimé",
  factor_reset: "{name} a un nouveau mot de passe, et n’a plus de second facteur",
  token_added: withGrant("jeton {name} ajouté"),
  token_changed: withGrant("jeton {name} modifié"),
  token_removed: "jeton {name} supprimé",
  directory_changed: "annuaire {name:directory} modifié",
  directory_removed: "annuaire {name:directory} supprimé",
  channel_added: "canal {name:en} ajouté",
  channel_changed: "canal {name:en} modifié",
  channel_removed: "canal {name:en} supprimé",
  quiet_began: ({ modules }) => `aucun message sur ${modules ? "{modules}" : "tout le cluster"} pendant {minutes} min`,
  quiet_ended: ({ modules }) => `fin du silence pour ${modules ? "{modules}" : "tout le cluster"}`,
  restarted: "l’application a été redémarrée sur {server}",
  service_interrupted: "le service a été interrompu sur {server} pendant {seconds} s",
  settings_copied: "la configuration a été copiée sur {server}",
  drill_passed: "l'exercice a réussi sur {server}",
  drill_failed: "l'exercice a échoué sur {server} : {reason:en}",
  drill_missed: "l'exercice planifié n'a pas abouti : {reason:en}",
  module_maintenance_on: ({ reason }) => `mis en maintenance${reason ? " ({reason})" : ""}`,
  module_maintenance_off: "fin de la maintenance",
  server_maintenance_on: ({ reason }) => `{server} est mis en maintenance${reason ? " ({reason})" : ""}`,
  server_maintenance_off: "fin de la maintenance de {server}",
  directory_adopted: "le répertoire {directory:en} est adopté sur {server}",
  backup_scheduled: "sauvegardes planifiées : {schedule}",
  backup_unscheduled: "les sauvegardes ne sont plus planifiées",
  backup_succeeded: "la sauvegarde a réussi sur {server} en {seconds} s",
  backup_failed: "la sauvegarde a échoué sur {server} : {reason:en}",
  lease_changed: "le bail dure désormais {lease_ms} ms",
  stop_confirmed: "reste arrêté sur {server}, où son démarrage automatique a été refusé",
  checkers_off: "les règles de bascule sont suspendues",
  checkers_on: "les règles de bascule sont rétablies",
  changes_off: "les consoles sont en lecture seule",
  changes_on: "les consoles peuvent faire des modifications",
  tiebreaker_set: "l’arbitre est désormais {name:en}",
  tiebreaker_unset: "{name:en} n’est plus l’arbitre",
  vote_taken: "{server} détient la troisième voix et décide seul",
  vote_returned: "{server} a rendu la troisième voix : chaque serveur peut prendre le relais",
  split_resolved: "la scission est résolue en faveur de {server}, qui a les données les plus récentes",
  vote_seized: "{server} prend le relais sur ordre : l’autre serveur est éteint ({reason})",
  rejoined: "{server} est de retour, et a abandonné ce qu’il a décidé sans l’autre serveur",
  standby_ready: "{server} est en attente, et prend le relais si {primary} est perdu",
  standby_gone: "{primary} continue seul jusqu’à ce que {server} soit actif et démarré",
  either_may_lead: "rien n’est répliqué : chaque serveur peut devenir primaire dès qu’il est actif et démarré",
  finding_accepted: "le constat {id:en} est accepté : {reason}",
  finding_revoked: "le constat {id:en} n’est plus accepté",
  console_certificate_changed: "les consoles ont un nouveau certificat",
};
