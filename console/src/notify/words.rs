//! A message in English or French, as text for people and as JSON for programs.

use api::alerts::Kind;
use api::console::v1::{Channel, Overview};
use serde_json::json;

use super::message::{Fact, Message, Occasion, Weight};
use crate::text::{utc, visible};

const SUBJECT_CHARS_MAX: usize = 160;
/// The subject tells this many facts; the text tells all.
const SUBJECT_FACTS_MAX: usize = 3;

/// The news, as "KIND[.REASON]|ENGLISH|FRENCH". Without a pattern, or without one of its fields, the daemon's English sentence is used.
const PATTERNS: &str = "\
failed_over|{module} moved to {to}{gap}, because {from} became unreachable|{module} a basculé sur {to}{gap}, car {from} ne répondait plus
handed_over|{module} moved to {to}{gap}, because the daemon of {from} had exited|{module} a basculé sur {to}{gap}, car le démon de {from} s'était arrêté
stepped_down.stopped|{module} moved to {next}{gap}, because it was stopped on {server}|{module} a basculé sur {next}{gap}, car il a été arrêté sur {server}
stepped_down.application_failed|{module} moved to {next}{gap}, because the application failed on {server}|{module} a basculé sur {next}{gap}, car l'application a échoué sur {server}
stepped_down.disk_failed|{module} moved to {next}{gap}, because the disk of {server} failed|{module} a basculé sur {next}{gap}, car le disque de {server} est en panne
switched_over.false|{module} moved to {to}{gap}, because of a failure on {from}|{module} a basculé sur {to}{gap}, à cause d'une défaillance sur {from}
switched_over|{module} was switched over to {to}{gap}|{module} a été permuté vers {to}{gap}
primary_forced|{module} was forced on {server}: writes that only {given_up} had are discarded ({reason})|{module} a été forcé sur {server} : les écritures que seul {given_up} avait sont abandonnées ({reason})
member_added||{member} a rejoint le cluster
member_removed||{member} a quitté le cluster définitivement
user_added||l'utilisateur {name} a été ajouté
user_changed||l'utilisateur {name} a été modifié
user_removed||l'utilisateur {name} a été supprimé
factor_added||{name} a activé un second facteur
factor_removed||le second facteur de {name} est supprimé
factor_reset||{name} a un nouveau mot de passe, et n'a plus de second facteur
token_added||le jeton {name} a été ajouté
token_changed||le jeton {name} a été modifié
token_removed||le jeton {name} a été supprimé
directory_changed||l'annuaire {name} a été modifié
directory_removed||l'annuaire {name} a été supprimé
changes_off||les consoles sont en lecture seule
changes_on||les consoles peuvent faire des modifications
unlisted||il s'est passé quelque chose que seul l'historique indique
test|{author} sent this test|{author} a envoyé cet essai";

/// A message, ready for any kind of channel.
pub(super) struct Letter {
    pub id: String,
    pub thread: String,
    pub occasion: Occasion,
    pub weight: Weight,
    pub left_open: Option<Weight>,
    pub cluster: String,
    /// The modules that it is about, with commas between them.
    pub modules: String,
    /// One line.
    pub subject: String,
    pub text: String,
    pub json: String,
}

/// Who writes, and in which language.
pub(super) struct Writer<'a> {
    cluster: &'a str,
    server: &'a str,
    is_french: bool,
}

impl<'a> Writer<'a> {
    pub(super) fn of(overview: &'a Overview, channel: &Channel) -> Writer<'a> {
        Writer {
            cluster: &overview.cluster,
            server: &overview.answered_by,
            is_french: channel.language == "fr",
        }
    }

    pub(super) fn write(&self, message: &Message) -> Letter {
        let (subject, text) = (self.subject(message), self.text(message));
        let mut modules: Vec<&str> = message
            .facts
            .iter()
            .map(|fact| fact.module.as_str())
            .filter(|name| !name.is_empty())
            .collect();
        modules.sort_unstable();
        modules.dedup();
        let json = json!({
            "id": message.id, "thread": message.thread, "occasion": message.occasion, "weight": message.weight,
            "at_unix_ms": message.at_unix_ms, "cluster": self.cluster, "server": self.server, "modules": modules,
            "subject": subject, "text": text, "count": message.count, "facts": message.facts,
        });
        Letter {
            id: message.id.clone(),
            thread: message.thread.clone(),
            occasion: message.occasion,
            weight: message.weight,
            left_open: message.left_open,
            cluster: self.cluster.to_owned(),
            modules: modules.join(","),
            subject,
            text,
            json: format!("{json}\n"),
        }
    }

    fn say(&self, english: &'static str, french: &'static str) -> &'static str {
        if self.is_french { french } else { english }
    }

    fn subject(&self, message: &Message) -> String {
        let subject = format!("[{}] {}", self.cluster, self.headline(message));
        crate::problem::cut(&subject, SUBJECT_CHARS_MAX)
    }

    fn headline(&self, message: &Message) -> String {
        let facts = &message.facts;
        let began = facts
            .iter()
            .map(|fact| fact.at_unix_ms)
            .min()
            .unwrap_or(message.at_unix_ms);
        let ended = facts
            .iter()
            .filter_map(|fact| fact.ended_unix_ms)
            .max()
            .unwrap_or(message.at_unix_ms);
        let lasted = self.span(ended.saturating_sub(began));
        let mut label = match (message.occasion, message.weight) {
            (Occasion::Over, _) => {
                format!("{} {lasted}", self.say("Resolved after", "Terminé après"))
            }
            (Occasion::Reminder, _) => format!(
                "{} {lasted}",
                self.say("Still open after", "Toujours en cours après")
            ),
            (Occasion::Test, _) => self.say("Test", "Essai").into(),
            (Occasion::New, Weight::Critical) => self.say("Critical", "Critique").into(),
            (Occasion::New, Weight::Warning) => self.say("Warning", "Avertissement").into(),
            (Occasion::New, Weight::News) => self.say("News", "Information").into(),
        };
        if message.count > SUBJECT_FACTS_MAX.min(facts.len()) as u64 {
            label += &format!(" ({} {})", message.count, self.say("in total", "au total"));
        }
        // The sentence of a failover has named the silent server already.
        let is_said = |fact: &Fact| {
            fact.kind == Kind::ServerDown.name()
                && facts.iter().any(|other| {
                    other.kind == "failed_over" && other.fields.get("from") == Some(&fact.member)
                })
        };
        let first = facts
            .iter()
            .filter(|fact| !is_said(fact))
            .take(SUBJECT_FACTS_MAX);
        let sentences: Vec<String> = first.map(|fact| self.sentence(fact)).collect();
        format!("{label}{}{}", self.say(": ", " : "), sentences.join(". "))
    }

    fn text(&self, message: &Message) -> String {
        let mut text = format!("{}.\n\n", self.headline(message));
        for fact in &message.facts {
            text += &format!("{}  {}\n", utc(fact.at_unix_ms), self.sentence(fact));
            for remark in self.remarks(fact) {
                text += &format!("    {}\n", visible(&remark));
            }
        }
        let unlisted = message
            .count
            .saturating_sub(message.facts.iter().map(|fact| fact.count).sum());
        if unlisted > 0 {
            text += &format!(
                "{} {unlisted}\n",
                self.say("Not listed here:", "Non détaillés ici :")
            );
        }
        text + &format!(
            "\nSidekick, cluster {}, {} {}\n",
            self.cluster,
            self.say("sent by", "envoyé par"),
            self.server
        )
    }

    fn remarks(&self, fact: &Fact) -> Vec<String> {
        let mut remarks = Vec::new();
        if fact.count > 1 {
            remarks.push(format!(
                "{} {}",
                fact.count,
                self.say(
                    "times; this was the last",
                    "fois ; celle-ci est la dernière"
                )
            ));
        }
        if !fact.author.is_empty() && !fact.is_failover() {
            remarks.push(format!("{} {}", self.say("by", "par"), fact.author));
        }
        if let Some(ended) = fact.ended_unix_ms {
            remarks.push(format!(
                "{} {}",
                self.say("lasted", "a duré"),
                self.span(ended.saturating_sub(fact.at_unix_ms))
            ));
        } else if !fact.next_command.is_empty() {
            remarks.push(format!(
                "{} {}",
                self.say("next:", "ensuite :"),
                fact.next_command
            ));
        }
        remarks
    }

    fn sentence(&self, fact: &Fact) -> String {
        let alert = match fact.variant.as_str() {
            "" => Kind::named(&fact.kind),
            variant => Kind::named(variant),
        };
        let variant = fact.fields.get("is_planned").or(fact.fields.get("reason"));
        let variant = format!("{}.{}", fact.kind, variant.map_or("", String::as_str));
        let mut rows = PATTERNS.lines().filter_map(|row| row.split_once('|'));
        let patterns = rows
            .find(|(kind, _)| *kind == variant || *kind == fact.kind)
            .and_then(|(_, both)| both.split_once('|'));
        let pattern = patterns
            .or(alert.map(|kind| ("", kind.french())))
            .map(|(english, french)| self.say(english, french))
            .filter(|pattern| !pattern.is_empty());
        visible(
            &pattern
                .and_then(|pattern| self.fill(pattern, fact))
                .unwrap_or_else(|| fact.text.clone()),
        )
    }

    /// Values are never searched for further names.
    fn fill(&self, pattern: &str, fact: &Fact) -> Option<String> {
        let gap = fact.gap_ms.map(|ms| {
            let tenths = (ms + 50) / 100;
            format!(
                ", {}{}{} s {}",
                tenths / 10,
                self.say(".", ","),
                tenths % 10,
                self.say("without service", "sans service")
            )
        });
        let mut parts = pattern.split('{');
        let mut sentence = parts.next()?.to_owned();
        for part in parts {
            let (name, rest) = part.split_once('}')?;
            let name = name.trim_end_matches(":en");
            sentence += match (fact.fields.get(name), name) {
                (Some(value), _) => value,
                (None, "module") => &fact.module,
                (None, "member") => &fact.member,
                (None, "gap") => gap.as_deref().unwrap_or_default(),
                (None, _) => return None,
            };
            sentence += rest;
        }
        Some(sentence)
    }

    fn span(&self, ms: u64) -> String {
        match ms / 1000 {
            seconds @ ..120 => format!("{seconds} s"),
            seconds @ 120..7200 => format!("{} minutes", seconds / 60),
            seconds @ 7200..172_800 => {
                format!("{} {}", seconds / 3600, self.say("hours", "heures"))
            }
            seconds => format!("{} {}", seconds / 86_400, self.say("days", "jours")),
        }
    }
}

#[cfg(test)]
pub(super) mod tests;
