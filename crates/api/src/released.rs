//! Reads the facts that daemons before 0.3 send only as sentences.
//!
//! These phrases are what those releases wrote, so they never change. A reply with typed fields does not pass through here.

use crate::console::v1::CertificateReply;
use crate::plan::{Kind, Line, Plan};
use crate::v1::{Explained, ServerModuleReply};
use crate::{KIND_TOKEN_FOR_WITNESS, KIND_WITNESS};

pub(crate) fn plan(printed: &[String]) -> Plan {
    // The difference of two packages comes first, and may quote any text.
    let starts = ["conf/", "bin/", "web/", "  "];
    let is_difference = |line: &&String| starts.iter().any(|start| line.starts_with(start));
    let (difference, rest) = printed.split_at(printed.iter().take_while(is_difference).count());
    let difference = difference.iter().map(|it| Line::new(Kind::Difference, it));
    difference.chain(rest.iter().map(|it| line(it))).collect()
}

fn line(printed: &str) -> Line {
    match printed.split_once(": ") {
        Some(("would be", text)) => Line::step(text),
        Some(("notice", text)) => Line::notice(text),
        Some(("to do it", text)) => Line::new(Kind::Command, text),
        Some(("risk", "none seen")) => Line::no_risk(),
        Some(("risk", text)) => match text.strip_prefix("none seen; ") {
            Some(remark) => Line::new(Kind::NoRisk, remark),
            None if text.starts_with("it is unknown") => Line::new(Kind::UnknownRisk, text),
            None => Line::risk(text),
        },
        _ if printed.contains("skcli ") => Line::advice(printed),
        Some(_) | None => Line::info(printed),
    }
}

impl ServerModuleReply {
    /// Whether this secondary waits for the next time of `syncat`.
    pub fn is_waiting_for_schedule(&self) -> bool {
        self.waits_for_schedule.unwrap_or_else(|| {
            self.detail
                .starts_with("not up to date: waits by syncat until")
        })
    }

    /// Whether the application is being stopped on this server.
    pub fn is_stopping(&self) -> bool {
        self.stops.unwrap_or(self.detail == "stopping")
    }

    /// Whether this server has stopped, and the cluster state still names it primary.
    pub fn is_stopped_as_primary(&self) -> bool {
        self.stopped_as_primary.unwrap_or_else(|| {
            self.detail
                .starts_with("stopped, but stays the primary on record")
        })
    }
}

impl CertificateReply {
    /// Whether the daemon has understood the names of the request.
    pub fn has_set_names(&self) -> bool {
        self.sets_names
            .unwrap_or_else(|| self.lines.iter().any(|line| line.starts_with("names: ")))
    }
}

impl Explained {
    /// The `kind` of this refusal; empty if it has none.
    pub fn stable_kind(&self) -> &str {
        match self.kind.as_str() {
            "" if self.why.contains("this token lets in a witness") => KIND_TOKEN_FOR_WITNESS,
            "" if self.why == "a witness has no console" => KIND_WITNESS,
            kind => kind,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_printed_lines_of_0_2_are_read_and_printed_again_unchanged() {
        for sample in [
            &[
                (Kind::Difference, "bin/start_prim: changed"),
                (Kind::Difference, "  + risk: no"),
                (Kind::Notice, "notice: port 5432 is in use"),
                (Kind::Step, "would be: db: shall be started on s2"),
                (Kind::Risk, "risk: db stops on s1: clients wait"),
                (
                    Kind::UnknownRisk,
                    "risk: it is unknown which files only s2 has in /srv",
                ),
                (Kind::Command, "to do it: skcli module prim -m db"),
                (
                    Kind::Info,
                    "s2 is down: it takes the new configuration when it is back",
                ),
            ][..],
            &[(Kind::Advice, "next: skcli module state -m db --watch")],
            &[(Kind::NoRisk, "risk: none seen")],
            &[(Kind::NoRisk, "risk: none seen; connections go on")],
        ] {
            let printed = Vec::from_iter(sample.iter().map(|(_, line)| (*line).to_owned()));
            let plan = Plan::received(None, &printed);
            assert!(
                plan.lines
                    .iter()
                    .map(Line::kind)
                    .eq(sample.iter().map(|(kind, _)| *kind))
            );
            assert_eq!(plan.printed(), printed);
        }
    }

    #[test]
    fn a_sentence_counts_only_without_its_field() {
        let mut reply = ServerModuleReply {
            detail: "not up to date: waits by syncat until 02:00".to_owned(),
            ..ServerModuleReply::default()
        };
        assert!(reply.is_waiting_for_schedule() && !reply.is_stopped_as_primary());
        reply.detail = "stopped, but stays the primary on record: mount its disk".to_owned();
        assert!(!reply.is_waiting_for_schedule() && reply.is_stopped_as_primary());
        (reply.waits_for_schedule, reply.stopped_as_primary) = (Some(true), Some(false));
        assert!(reply.is_waiting_for_schedule() && !reply.is_stopped_as_primary());
        assert!(!reply.is_stopping());
        reply.detail = "stopping".to_owned();
        assert!(reply.is_stopping());

        let mut certificate = CertificateReply::default();
        assert!(!certificate.has_set_names());
        certificate.lines.push("names: console.example".to_owned());
        assert!(certificate.has_set_names());

        let mut refusal = Explained {
            why: "this token lets in a witness, not a server".to_owned(),
            ..Explained::default()
        };
        assert_eq!(refusal.stable_kind(), KIND_TOKEN_FOR_WITNESS);
        refusal.why = "a witness has no console".to_owned();
        assert_eq!(refusal.stable_kind(), KIND_WITNESS);
        refusal.kind = "stale_epoch".to_owned();
        assert_eq!(refusal.stable_kind(), "stale_epoch");
    }
}
