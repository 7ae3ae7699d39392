//! The table of alerts ("troubles") and of the other sentences of the headline, with their severity and their text in each language.
//!
//! Messages carry a kind by its name, because a server of another release may have kinds that this one lacks.

use crate::console::v1::Sentence;
use crate::health::Condition;

/// How urgent a [`Kind`] is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Severity {
    /// Service or data is affected.
    Critical,
    /// One more fault may affect them.
    Warning,
    /// A sentence that is never raised as an alert.
    Info,
}

impl Severity {
    /// The `weight` of a trouble in the API.
    pub fn name(self) -> &'static str {
        match self {
            Severity::Critical => "critical",
            Severity::Warning => "warning",
            Severity::Info => "info",
        }
    }
}

/// How a failed probe becomes an alert.
pub struct Rule {
    /// An alert that is about the module alone keeps its acceptance across a failover.
    pub is_per_server: bool,
    /// Until it causes notifications. 10 s is one probe interval, so that a single failed probe notifies nobody.
    pub delay_s: u64,
    /// The pattern of the next command.
    pub next: &'static str,
}

macro_rules! is_server {
    (server) => {
        true
    };
    (module) => {
        false
    };
}

macro_rules! kinds {
    ($($kind:ident $name:literal $severity:ident $(, disproves $condition:ident)?:
        $(each $subject:ident, after $delay_s:literal s, next $next:literal)? en $english:literal fr $french:literal)*) => {
        /// Of two alerts with the same sign, the headline shows the one that comes first here.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Kind {
            $(#[doc = $english] $kind,)*
        }

        impl Kind {
            /// All kinds, in order.
            pub const ALL: &[Kind] = &[$(Kind::$kind),*];

            /// The stable name in the API and in metrics.
            pub fn name(self) -> &'static str {
                match self { $(Kind::$kind => $name,)* }
            }

            /// How urgent it is.
            pub fn severity(self) -> Severity {
                match self { $(Kind::$kind => Severity::$severity,)* }
            }

            /// The condition of a module's health that it disproves.
            pub fn condition(self) -> Option<Condition> {
                match self { $($(Kind::$kind => Some(Condition::$condition),)?)* _ => None }
            }

            /// How a failed probe raises it.
            pub fn rule(self) -> Rule {
                match self {
                    $($(Kind::$kind => Rule { is_per_server: is_server!($subject), delay_s: $delay_s, next: $next },)?)*
                    _ => Rule { is_per_server: false, delay_s: 60, next: "skcli module status {module}" },
                }
            }

            /// The English pattern.
            pub fn english(self) -> &'static str {
                match self { $(Kind::$kind => $english,)* }
            }

            /// The French pattern, for notifications and the page. `{field:en}` marks a value that is English.
            pub fn french(self) -> &'static str {
                match self { $(Kind::$kind => $french,)* }
            }
        }
    };
}

kinds! {
    NoPrimary "no_primary" Critical, disproves Application:
        en "{module} is down"
        fr "{module} est en panne"
    ApplicationFailed "application_failed" Critical, disproves Application:
        en "{module} does not start on {member}: {detail}"
        fr "{module} ne démarre pas sur {member} : {detail:en}"
    Unresponsive "unresponsive" Critical, disproves Application:
        each server, after 10 s, next "skcli module log {module}    # on {member}"
        en "{module} does not respond on {member}: {detail}"
        fr "{module} ne répond pas sur {member} : {detail:en}"
    CutOff "cut_off" Critical, disproves Clients:
        each module, after 10 s, next "ip neighbour    # on {member}: check its cable, VLAN and virtual switch"
        en "clients cannot reach {module}, because {member} is cut off from their network"
        fr "les clients ne peuvent pas joindre {module}, car {member} est coupé de leur réseau"
    OperationStalled "operation_stalled" Critical:
        en "{module} is stopped, and an unfinished command cannot start its application: {detail}"
        fr "{module} est arrêté, et une commande inachevée ne peut pas démarrer son application : {detail:en}"
    BootRefused "boot_refused" Critical:
        en "{module} is stopped on {member}: {detail}"
        fr "{module} est arrêté sur {member} : {detail:en}"
    NoMajority "no_majority" Critical:
        en "{member} has no quorum"
        fr "{member} n'entend pas de majorité"
    DaemonSilent "daemon_silent" Critical:
        en "the Sidekick daemon on {member} does not respond"
        fr "le démon Sidekick de {member} ne répond pas"
    DiskFailed "disk_failed" Critical, disproves Copies:
        en "the disk of {member} failed under {module}: {detail}"
        fr "le disque de {member} est en panne sous {module} : {detail:en}"
    UpgradeFailed "upgrade_failed" Critical:
        en "the upgrade has stopped at {member}: {detail}"
        fr "la mise à niveau s'est arrêtée à {member} : {detail:en}"
    WritesUnsaved "writes_unsaved" Critical:
        en "writes to {module} that {member} acknowledged are no longer served, and its resync waits until they are saved: {detail}"
        fr "des écritures de {module} confirmées par {member} ne sont plus servies, et sa resynchronisation attend leur sauvegarde : {detail:en}"
    WritesDiverged "writes_diverged" Critical:
        en "writes to {module} that {member} acknowledged are no longer served; they are saved on {member} in {names}"
        fr "des écritures de {module} confirmées par {member} ne sont plus servies ; elles sont sauvegardées sur {member} dans {names}"
    CopiesDiffer "copies_differ" Critical, disproves Copies:
        each module, after 0 s, next "skcli module verify {module}    # lists them; --repair keeps the files of the current primary"
        en "the copies of {module} differ; differences found while {holder} was primary: {count}"
        fr "les copies de {module} diffèrent ; différences trouvées quand {holder} était primaire : {count}"
    ModuleMaintenance "module_maintenance" Warning, disproves Failover:
        en "{module} is in maintenance, so its application is neither restarted nor started after a failover ({detail})"
        fr "{module} est en maintenance : son application n’est ni redémarrée, ni démarrée après une bascule ({detail:en})"
    ServerMaintenance "server_maintenance" Warning:
        en "{member} is in maintenance and cannot take over ({detail})"
        fr "{member} est en maintenance et ne peut pas prendre le relais ({detail:en})"
    OneCopy "one_copy" Warning, disproves Copies:
        en "{module} has only one copy, on {holder}"
        fr "{module} n'a plus qu'une copie, sur {holder}"
    ServerDown "server_down" Warning:
        en "{member} is unreachable"
        fr "{member} ne répond plus"
    TakeFailed "take_failed" Warning:
        en "{member} could not take the third vote: {detail}"
        fr "{member} n'a pas pu prendre la troisième voix : {detail:en}"
    TiebreakerFailed "tiebreaker_failed" Warning, disproves Failover:
        en "{member} cannot use the tie-breaker, so it could not continue alone: {detail}"
        fr "{member} ne peut pas utiliser l'arbitre, et ne pourrait donc pas continuer seul : {detail:en}"
    VoteHeld "vote_held" Warning:
        en "{member} still holds the third vote, so the other server could not continue without it"
        fr "{member} détient encore la troisième voix : l'autre serveur ne pourrait pas continuer sans lui"
    VoteNotReady "vote_not_ready" Warning:
        en "{member} is not ready to take the third vote"
        fr "{member} n'est pas prêt à prendre la troisième voix"
    LanSilent "lan_silent" Warning:
        en "LAN {lan} carries no heartbeats between {member} and {others}"
        fr "le LAN {lan} est muet entre {member} et {others}"
    DiskFull "disk_full" Warning:
        en "{directory} on {member} has {percent}% free"
        fr "il reste {percent} % de place sur {member} dans {directory:en}"
    CertificateLate "certificate_late" Warning:
        en "the certificate of {member} was not renewed; days until the others refuse it: {days}"
        fr "le certificat de {member} n'a pas été renouvelé ; jours avant son refus : {days}"
    SetAside "set_aside" Warning:
        en "diverged files of {module} saved on {member}: {files}"
        fr "fichiers de {module} qui vous attendent sur {member} : {files}"
    UpdateIncomplete "update_incomplete" Warning:
        en "packages were updated on a standby, and their changes have not reached the data of {module}: {names}"
        fr "des paquets ont été mis à jour sur un serveur de secours, et leurs modifications n'ont pas atteint les données de {module} : {names}"
    FilesReplaced "files_replaced" Warning:
        en "files of {module} on {member} differed from the primary, and were saved in {names}"
        fr "des fichiers de {module} sur {member} différaient du primaire, et ont été sauvegardés dans {names}"
    NotReady "not_ready" Warning:
        en "{module} is not ready on {member}: {detail}"
        fr "{module} n'est pas prêt sur {member} : {detail:en}"
    StandbyUnwritable "standby_unwritable" Warning, disproves Standby:
        each server, after 10 s, next "df -h; df -i; journalctl -k    # on {member}"
        en "{member} could not take over {module}: {detail}"
        fr "{member} ne pourrait pas reprendre {module} : {detail:en}"
    EvidenceMissing "evidence_missing" Warning:
        en "the health of {module} is unknown: {detail}"
        fr "l'état de santé de {module} est inconnu : {detail:en}"
    BackupFailed "backup_failed" Warning:
        en "the backup of {module} has failed: {detail}"
        fr "la sauvegarde de {module} a échoué : {detail:en}"
    BackupOverdue "backup_overdue" Warning:
        en "the scheduled backup of {module} is more than an hour overdue"
        fr "la sauvegarde planifiée de {module} a plus d’une heure de retard"
    BackupOutdated "backup_outdated" Warning:
        en "the backup of {module} was scheduled before these directories were added or removed: {names}"
        fr "la sauvegarde de {module} a été planifiée avant l'ajout ou le retrait de ces répertoires : {names}"
    BackupOrphaned "backup_orphaned" Warning:
        en "the scheduled backup of {name} no longer runs, because that module was uninstalled"
        fr "la sauvegarde planifiée de {name} ne s'exécute plus, car ce module a été désinstallé"
    SingleVoter "single_voter" Warning, disproves Failover:
        en "{member} is the only voter, so its loss stops {names} on the other server too"
        fr "{member} est le seul votant : sa perte arrête {names} sur l'autre serveur aussi"
    ClientsBlocked "clients_blocked" Warning, disproves Clients:
        each module, after 60 s, next "ss -ltn; nft list ruleset    # on {member}: the application must listen, and the firewall must admit the standby"
        en "clients may not reach {module}: {detail}"
        fr "les clients risquent de ne pas joindre {module} : {detail:en}"
    PortClosed "port_closed" Warning, disproves Clients:
        each server, after 60 s, next "skcli module switchover {module}    # if the other server works; then compare the application's settings on both"
        en "{module} does not listen for clients on {member}: {detail}"
        fr "{module} n'écoute pas les clients sur {member} : {detail:en}"
    StandbyFailed "standby_failed" Warning, disproves Standby:
        each server, after 0 s, next "skcli module drill {module}    # after fixing the cause on {member}"
        en "{module} kept failing when it last ran on {member}: {detail}"
        fr "{module} échouait sans cesse lors de sa dernière exécution sur {member} : {detail:en}"
    PortWasClosed "port_was_closed" Warning, disproves Standby:
        each server, after 0 s, next "skcli module drill {module}    # after fixing the cause on {member}"
        en "{module} did not listen for clients when it last ran on {member}: {detail}"
        fr "{module} n'écoutait pas les clients lors de sa dernière exécution sur {member} : {detail:en}"
    PortTaken "port_taken" Warning, disproves Standby:
        each server, after 60 s, next "ss -ltnp    # on {member}; then stop that program and keep it from starting"
        en "{module} could not start on {member}, where another program listens on {detail}"
        fr "{module} ne pourrait pas démarrer sur {member}, où un autre programme écoute sur {detail:en}"
    ContainerFailed "container_failed" Warning, disproves Application:
        each module, after 60 s, next "{command}    # on {member}"
        en "the containers of {module} do not run as they should: {detail}"
        fr "les conteneurs de {module} ne fonctionnent pas comme prévu : {detail:en}"
    ContainerUnprotected "container_unprotected" Warning, disproves Data:
        each module, after 10 s, next "{command}"
        en "a part of {module} would not survive a failover from {member}: {detail}"
        fr "une partie de {module} ne survivrait pas à une bascule depuis {member} : {detail:en}"
    EngineUnfit "engine_unfit" Warning, disproves Standby:
        each server, after 60 s, next "{command}"
        en "the standby could not run the containers of {module}: {detail}"
        fr "le serveur de secours ne pourrait pas exécuter les conteneurs de {module} : {detail:en}"
    GuestHalted "guest_halted" Warning, disproves Application:
        each module, after 60 s, next "{command}    # on {member}"
        en "the guest of {module} is {detail}"
        fr "la machine virtuelle de {module} ne tourne pas : {detail:en}"
    GuestJobInterrupted "guest_job_interrupted" Warning, disproves Data:
        each module, after 0 s, next "{command}    # on {member}, after checking the data in the guest"
        en "a crash has interrupted a block job of the guest of {module}: {detail}"
        fr "une panne a interrompu une opération sur un disque de la machine virtuelle de {module} : {detail:en}"
    GuestTransient "guest_transient" Warning, disproves Data:
        each module, after 0 s, next "skcli protect --vm {module}    # on {member}; the guest keeps running"
        en "{module} starts its guest from domain.xml, so a restart or switchover loses its TPM state, its edits and all writes since an external snapshot"
        fr "{module} démarre sa machine virtuelle depuis domain.xml : un redémarrage ou une bascule perd son TPM, ses modifications et toute écriture depuis un instantané externe"
    GuestUnprotected "guest_unprotected" Warning, disproves Data:
        each module, after 10 s, next "{command}    # on {member}"
        en "a part of the guest of {module} would not survive a failover: {detail}"
        fr "une partie de la machine virtuelle de {module} ne survivrait pas à une bascule : {detail:en}"
    HostUnfit "host_unfit" Warning, disproves Standby:
        each server, after 60 s, next "skcli cluster check    # after fixing that on {member}"
        en "{member} cannot take over the guest of {module}: {detail}"
        fr "{member} ne peut pas reprendre la machine virtuelle de {module} : {detail:en}"
    SystemDegraded "system_degraded" Warning, disproves Application:
        each module, after 60 s, next "{command}    # on {member}"
        en "the system of {module} does not run as it should: {detail}"
        fr "le système de {module} ne fonctionne pas comme prévu : {detail:en}"
    SystemUnbootable "system_unbootable" Warning, disproves Standby:
        each server, after 60 s, next "{command}"
        en "the standby could not boot the system of {module}: {detail}"
        fr "le serveur de secours ne pourrait pas démarrer le système de {module} : {detail:en}"
    StandbyBlocked "standby_blocked" Warning, disproves Standby:
        each server, after 60 s, next "nft list ruleset    # on {member}; also compare the rules of both servers at your provider"
        en "clients may not reach {module} after a failover, because a firewall blocks {detail} only on {member}"
        fr "les clients risquent de ne pas joindre {module} après une bascule, car un pare-feu bloque {detail:en} sur {member} seulement"
    Unpolled "unpolled" Warning, disproves Failover:
        each server, after 60 s, next "nft list ruleset    # on {member}: the balancer must reach its health port, and have it as a target"
        en "a load balancer checks {module} on another server, but not on {member}"
        fr "un répartiteur de charge contrôle {module} sur un autre serveur, mais pas sur {member}"
    DependencyMissing "dependency_missing" Warning, disproves Standby:
        each server, after 60 s, next "skcli cluster check    # after installing the packages of these files on {member}; for a locale, run dpkg-reconfigure locales or install its glibc-langpack"
        en "{member} lacks what {module} may need after a failover: {names}"
        fr "il manque sur {member} ce dont {module} peut avoir besoin après une bascule : {names:en}"
    UnitRunning "unit_running" Warning, disproves Standby:
        each server, after 10 s, next "systemctl disable --now {units}    # on {member}; if they must run on both servers, accept this finding instead"
        en "units of {module} are also running on the standby {member}: {names}"
        fr "des unités de {module} tournent aussi sur le serveur de secours {member} : {names}"
    StopFailed "stop_failed" Warning, disproves Standby:
        each server, after 10 s, next "skcli module start {module} --server {member}    # runs the script again; `skcli module log {module}` on {member} shows why it failed"
        en "the application of {module} may still be running on {member}, because its stop script failed"
        fr "l'application de {module} tourne peut-être encore sur {member}, car son script d'arrêt a échoué"
    ScriptFailed "script_failed" Warning, disproves Application:
        each server, after 10 s, next "skcli module log {module}    # on {member}; fix the cause, then stop and start the module there"
        en "{module} continues on {member}, although scripts have failed: {names}"
        fr "{module} continue sur {member}, bien que des scripts aient échoué : {names:en}"
    DataOutside "data_outside" Warning, disproves Data:
        each module, after 0 s, next "skcli module restart {module}    # after moving the data into a replicated directory"
        en "{module} writes data that is not replicated, in {detail}"
        fr "{module} écrit des données non répliquées, dans {detail:en}"
    PathsUnprotected "paths_unprotected" Warning, disproves Standby:
        each module, after 10 s, next "skcli module add {module} {options}    # or with --local, if each server has its own"
        en "{module} uses files that would not follow a failover: {names}"
        fr "{module} utilise des fichiers qui ne suivraient pas une bascule : {names}"
    Unmatched "unmatched" Warning, disproves Standby:
        each server, after 60 s, next "skcli module match {module} --from {holder}    # if {holder} is lost, configure the application on {member}, and accept this finding"
        en "the new server {member} (member {detail}) does not run {module} before it has its settings and accounts"
        fr "le nouveau serveur {member} (membre {detail}) n'exécute pas {module} avant d'en avoir la configuration et les comptes"
    SettingsReverted "settings_reverted" Warning, disproves Standby:
        each server, after 0 s, next "skcli module restart {module}    # after fixing all those files and copying them back; to keep the present ones: skcli module match {module} --from {member}"
        en "{module} did not start with its newer settings, and runs with earlier ones; {member} has saved the newer ones in {names}"
        fr "{module} n'a pas démarré avec sa nouvelle configuration et tourne avec une précédente ; {member} a sauvegardé la nouvelle dans {names}"
    SettingsHeld "settings_held" Warning, disproves Standby:
        each module, after 10 s, next "{command}"
        en "settings of {module} do not follow to its standby: {detail}"
        fr "une partie de la configuration de {module} ne suit pas sur son serveur de secours : {detail:en}"
    HostsDiffer "hosts_differ" Warning, disproves Standby:
        each module, after 60 s, next "{command}"
        en "{module} may behave differently after a failover, because its hosts differ in {detail}"
        fr "{module} risque de se comporter autrement après une bascule, car ses hôtes diffèrent : {detail:en}"
    RolloutStopped "rollout_stopped" Warning, disproves Data:
        each module, after 10 s, next "{command}"
        en "the servers of {module} do not all have the same files: {detail}"
        fr "les serveurs de {module} n'ont pas tous les mêmes fichiers : {detail:en}"
    NeedsMirror "needs_mirror" Warning, disproves Data:
        each server, after 0 s, next "skcli module add {module} {options}    # if each server may keep its own; otherwise: skcli unprotect {module}, and protect it without --farm"
        en "{module} writes data that only {member} has, so it may need a mirror: {names}"
        fr "{module} écrit des données que seul {member} possède, et a peut-être besoin d'un miroir : {names}"
    RenewalUnreliable "renewal_unreliable" Warning, disproves Clients:
        each module, after 60 s, next "certbot renew --dry-run    # on {member}, after changing to the DNS challenge; or forward /.well-known/acme-challenge there, and accept this"
        en "certificates of {module} may expire, because the HTTP challenge of certbot can reach another server than {member}: {names}"
        fr "des certificats de {module} risquent d'expirer, car le défi HTTP de certbot peut atteindre un autre serveur que {member} : {names}"
    LoginsDiffer "logins_differ" Warning, disproves Standby:
        each module, after 60 s, next "skcli module match {module} --from SERVER    # the one with the right logins; to replace an own account of the standby, run userdel there"
        en "logins that {module} may need differ on its standby: {names}"
        fr "des comptes dont {module} peut avoir besoin diffèrent sur son serveur de secours : {names:en}"
    HostNameLost "host_name_lost" Warning, disproves Standby:
        each module, after 60 s, next "systemctl edit --full UNIT    # on {member}: remove that setting"
        en "{module} may not find its data after a failover: {names}"
        fr "{module} risque de ne pas retrouver ses données après une bascule : {names:en}"
    DataInMemory "data_in_memory" Warning, disproves Data:
        each module, after 60 s, next "{command}    # on {member}{then}"
        en "a failover of {module} loses the changes that are only in memory: {detail}"
        fr "une bascule de {module} perd les modifications qui ne sont qu'en mémoire : {detail:en}"
    MountInside "mount_inside" Warning, disproves Data:
        en "file systems that are mounted inside {module} on {member} are not replicated: {names}"
        fr "des systèmes de fichiers montés dans {module} sur {member} ne sont pas répliqués : {names}"
    LinkOutside "link_outside" Warning, disproves Data:
        en "links in {module} point to data that is not replicated: {names}"
        fr "des liens de {module} mènent à des données non répliquées : {names:en}"
    LeftBehind "left_behind" Warning, disproves Failover:
        en "a failover of {module} may be incomplete: {names}"
        fr "une bascule de {module} risque d'être incomplète : {names:en}"
    ReplicationSlow "replication_slow" Warning, disproves Copies:
        each server, after 60 s, next "skcli module stats {module}    # then check the disk and the link of {member}"
        en "writes to {module} are delayed, because {member} is slow"
        fr "les écritures de {module} sont retardées, car {member} est lent"
    CheckersOff "checkers_off" Warning, disproves Failover:
        each module, after 3600 s, next "skcli module checkers on -m {module}"
        en "the checkers of {module} are off, so a failed check causes no restart or failover"
        fr "les contrôles de {module} sont désactivés : un échec ne provoque ni redémarrage ni bascule"
    FailoverDisabled "failover_disabled" Warning, disproves Failover:
        en "{module} would not fail over automatically: {detail}"
        fr "{module} ne basculerait pas automatiquement : {detail:en}"
    DrillFailed "drill_failed" Warning, disproves Standby:
        each server, after 0 s, next "skcli module drill {module}    # after fixing the cause on {member}"
        en "the last drill of {module} failed on {member}: {detail}"
        fr "le dernier exercice de {module} a échoué sur {member} : {detail:en}"
    CredentialsExpire "credentials_expire" Warning, disproves Failover:
        en "the credentials of {member} for the tie-breaker expire soon; days left: {days}"
        fr "les identifiants de {member} pour l'arbitre expirent bientôt ; jours restants : {days}"
    ProxyOnServer "proxy_on_server" Warning, disproves Failover:
        en "the proxy for the tie-breaker runs on {member}, so the other server could not take over after its loss"
        fr "le proxy de l'arbitre tourne sur {member} : l'autre serveur ne pourrait pas prendre le relais après sa perte"
    SingleServer "single_server" Warning, disproves Failover:
        en "{module} has only one server, {member}"
        fr "{module} n'a qu'un serveur, {member}"
    Unfenced "unfenced" Warning, disproves Failover:
        en "{module} has no replicated directory and runs outside its control group, so it may run on both servers at the same time"
        fr "{module} n'a pas de répertoire répliqué et tourne hors de son groupe de contrôle ; il peut tourner sur les deux serveurs à la fois"
    ProgramMissing "program_missing" Warning, disproves Standby:
        en "{member} is missing what {module} needs: {names}"
        fr "il manque sur {member} ce dont {module} a besoin : {names:en}"
    OwnersDiffer "owners_differ" Warning, disproves Standby:
        en "file owners of {module} do not have the same IDs on {first} and {second}: {names}"
        fr "des propriétaires des fichiers de {module} n'ont pas les mêmes numéros sur {first} et {second} : {names:en}"
    SettingsDiffer "settings_differ" Warning, disproves Standby:
        en "configuration files of {module} differ between {first} and {second}: {names}"
        fr "des fichiers de configuration de {module} diffèrent entre {first} et {second} : {names}"
    UnitUnguarded "unit_unguarded" Warning, disproves Standby:
        en "units of {module} could start on {member} while it is the standby, because their drop-in was removed or edited: {names}"
        fr "des unités de {module} pourraient démarrer sur {member} lorsqu'il est en secours, car leur drop-in a été supprimé ou modifié : {names}"
    UnitEnabled "unit_enabled" Warning, disproves Standby:
        en "{module} may not start after a reboot of {member}, because conflicting units start at boot: {names}"
        fr "{module} risque de ne pas démarrer après un redémarrage de {member}, car des unités en conflit démarrent au boot : {names}"
    DaemonDisabled "daemon_disabled" Warning:
        en "the daemon would not start after a reboot of {member}, because its unit is disabled"
        fr "le démon ne démarrerait pas après un redémarrage de {member}, car son unité est désactivée"
    WitnessTrusted "witness_trusted" Warning:
        en "the witness {member} is not restricted, so root there controls the servers"
        fr "le témoin {member} n'est pas restreint : root y a le contrôle des serveurs"
    ScriptsForbidden "scripts_forbidden" Warning, disproves Standby:
        en "the scripts of {module} cannot run on {member}, because {names} is mounted with noexec"
        fr "les scripts de {module} ne peuvent pas s'exécuter sur {member}, car {names} est monté avec noexec"
    NfsExport "nfs_export" Warning, disproves Clients:
        en "clients of the kernel's NFS server on {member} do not survive a failover of {module}: {names}"
        fr "les clients du serveur NFS du noyau sur {member} ne survivent pas à une bascule de {module} : {names:en}"
    DiskSmaller "disk_smaller" Warning, disproves Standby:
        en "{member} has a smaller disk than {other}, which the data of {module} will outgrow: {names}"
        fr "{member} a un disque plus petit que {other}, que les données de {module} finiront par remplir : {names:en}"
    FileSystemsDiffer "file_systems_differ" Warning, disproves Copies:
        en "{module} is on different types of file system on {first} and {second}, so one may refuse what the other stores: {names}"
        fr "{module} repose sur des systèmes de fichiers différents sur {first} et {second} ; l'un peut refuser ce que l'autre accepte : {names:en}"
    LabelsDiffer "labels_differ" Warning, disproves Standby:
        en "directories of {module} have different SELinux types on {first} and {second}, so the application may be denied access after a failover: {names}"
        fr "des répertoires de {module} n'ont pas le même type SELinux sur {first} et {second} ; l'accès peut être refusé à l'application après une bascule : {names:en}"
    SelinuxDiffers "selinux_differs" Warning, disproves Standby:
        en "SELinux is enforcing on {first} but not on {second}, so it may deny {module} what works on {second}"
        fr "SELinux est en mode enforcing sur {first} mais pas sur {second} ; il peut refuser à {module} ce qui fonctionne sur {second}"
    UpdatesFail "updates_fail" Warning, disproves Standby:
        en "automatic updates can fail on {member} while it is the standby of {module}, because rpm cannot relabel a read-only copy: {names}"
        fr "les mises à jour automatiques peuvent échouer sur {member} tant qu'il est le secours de {module}, car rpm ne peut pas réétiqueter une copie en lecture seule : {names}"
    VersionsDiffer "versions_differ" Warning, disproves Standby:
        en "programs of {module} have different versions on {first} and {second}, so one may not read the files of the other: {names}"
        fr "des programmes de {module} n'ont pas la même version sur {first} et {second} ; l'un peut ne pas lire les fichiers de l'autre : {names:en}"
    NameChanged "name_changed" Warning:
        en "{member} resolves {name} to {names}, but {kept} stays in use"
        fr "{member} résout {name} en {names}, mais {kept} reste en service"
    ClockDiffers "clock_differs" Warning:
        en "the clock of {member} differs from that of {other} by {seconds} s"
        fr "l'horloge de {member} s'écarte de {seconds} s de celle de {other}"
    ChannelFailed "channel_failed" Warning:
        en "notifications through the channel {name} are not delivered"
        fr "les notifications du canal {name} ne sont pas distribuées"
    ConsoleCertificate "console_certificate" Warning:
        en "the console certificate expires soon; days until browsers refuse it: {days}"
        fr "le certificat des consoles expire bientôt ; jours avant son refus par les navigateurs : {days}"
    Unchecked "unchecked" Warning, disproves Standby:
        en "{member} has not checked its readiness for {module}: {detail}"
        fr "{member} n'a pas vérifié qu'il est prêt pour {module} : {detail:en}"
    AllWell "all_well" Info:
        en "all is well"
        fr "tout va bien"
    AllOff "all_off" Info:
        en "all modules are stopped"
        fr "tous les modules sont arrêtés"
    NoModules "no_modules" Info:
        en "no module is installed yet"
        fr "aucun module n'est encore installé"
    NoCluster "no_cluster" Info:
        en "{member} belongs to no cluster"
        fr "{member} n'appartient à aucun cluster"
    Unfit "unfit" Info:
        en "{member} does not take part in the cluster: {detail}"
        fr "{member} ne participe à rien : {detail:en}"
    TookOver "took_over" Info:
        en "{member} took over {module} from {from}"
        fr "{member} a repris {module} à {from}"
    Starting "starting" Info:
        en "{module} is starting on {member}"
        fr "{module} démarre sur {member}"
    Checking "checking" Info:
        en "{module} is being checked"
        fr "{module} est en cours de vérification"
    Stopping "stopping" Info:
        en "{module} is stopping on {member}"
        fr "{module} s'arrête sur {member}"
    SwitchingOver "switching_over" Info:
        en "{module} is switching over to {member}"
        fr "{module} passe sur {member}"
    Reintegrating "reintegrating" Info:
        en "the copy of {module} on {member} is being brought up to date"
        fr "la copie de {module} sur {member} se met à jour"
    BackingUp "backing_up" Info:
        en "{member} is backing up {module}, and cannot take over until it has caught up"
        fr "{member} sauvegarde {module} et ne pourra prendre le relais qu’après sa resynchronisation"
    CopyStopped "copy_stopped" Info:
        en "{module} has only one copy, because it is stopped on {member}"
        fr "{module} n'a qu'une copie, car il est arrêté sur {member}"
    NoStandby "no_standby" Info:
        en "{module} has no standby for {holder}"
        fr "{module} n'a pas de serveur de secours pour {holder}"
    StandbyStopped "standby_stopped" Info:
        en "{module} has no standby, because it is stopped on {member}"
        fr "{module} n'a pas de serveur de secours, car il est arrêté sur {member}"
    NotKnown "not_known" Info:
        en "{member} does not report"
        fr "{member} ne donne pas son état"
    NotRunning "not_running" Info:
        en "not running on {member}: {names}"
        fr "hors service sur {member} : {names}"
    RegainMajority "regain_majority" Info:
        en "to regain quorum, start these members or repair the network to them: {names}"
        fr "pour retrouver la majorité, démarrez ces membres ou réparez le réseau vers eux : {names}"
    More "more" Info:
        en "other alerts: {count}"
        fr "autres problèmes : {count}"
}

impl Kind {
    /// `None` for a kind that this release does not know.
    pub fn named(name: &str) -> Option<Kind> {
        Kind::ALL.iter().copied().find(|kind| kind.name() == name)
    }

    /// Whether [the previous release](crate::release::PREVIOUS) lacks it.
    pub fn is_new(self) -> bool {
        matches!(
            self,
            Kind::SettingsHeld
                | Kind::HostsDiffer
                | Kind::SystemDegraded
                | Kind::SystemUnbootable
                | Kind::WitnessTrusted
        )
    }

    /// The id of the alert of this kind about `subject`.
    pub fn id(self, subject: &str) -> String {
        format!("{}:{subject}", self.name())
    }

    /// The English sentence.
    pub fn sentence(self, fields: &[(&str, &str)]) -> Sentence {
        Sentence {
            kind: self.name().to_owned(),
            text: fill(self.english(), fields),
            fields: fields.iter().map(|it| (it.0.into(), it.1.into())).collect(),
        }
    }
}

/// Puts `fields` into `pattern`. Text of others goes last in them, so that braces in it stay as they are.
pub fn fill(pattern: &str, fields: &[(&str, &str)]) -> String {
    fields
        .iter()
        .fold(pattern.to_owned(), |text, (name, value)| {
            text.replace(&format!("{{{name}}}"), value)
        })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn both_languages_use_the_same_fields() {
        fn fields(pattern: &str) -> BTreeSet<&str> {
            let names = pattern.split(['{', '}']).skip(1).step_by(2);
            names.map(|name| name.trim_end_matches(":en")).collect()
        }
        for kind in Kind::ALL {
            assert_eq!(fields(kind.french()), fields(kind.english()), "{kind:?}");
        }
    }

    #[test]
    fn the_manual_has_one_row_for_each_kind() {
        let manual = include_str!("../../../docs/reference/status.md");
        for kind in Kind::ALL {
            let (name, text) = (kind.name(), kind.english());
            let row = match kind.severity() {
                Severity::Info => format!("| `{name}` | {text} |\n"),
                severity => format!("| `{name}` | {} | {text} |", severity.name()),
            };
            assert!(manual.contains(&row), "status.md lacks: {row}");
        }
        let rows = manual.lines().filter(|row| row.starts_with("| `"));
        for row in rows.filter(|row| row.contains('{')) {
            let name = row.split('`').nth(1).unwrap();
            assert!(Kind::named(name).is_some(), "{name} is not in the table");
        }
    }
}
