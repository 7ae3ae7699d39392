//! Generates the administration API and the calls between servers from their one definition.

/// Messages of `sidekick.admin.v1` that the REST API answers with. A message whose name ends in `View` needs no entry.
const ADMIN_ANSWERS: &str = "ConfigurationVersion DivergedFile DivergedServer DivergedSet ExplainReply ExplainStep \
    LogLine ReintegrationReply ResourceChange ResourceReply TiebreakerServer";
/// The same of `sidekick.console.v1`.
const CONSOLE_ANSWERS: &str =
    "Beat Bucket Gone Headline Hearing HistoryReply MirrorFigures ModuleServer Overview QuietTime";
/// The same of `graphs.proto`.
const GRAPH_ANSWERS: &str = "Graphs ReplicationPoint ServerGraph ServerPoint";
/// Messages that are also kept in files, which a later version may have written.
const KEPT: &str = "Acceptance Event Sentence Trouble";
/// Messages that people send as well, so an unknown field is a typing error.
const SENT: &str = "Channel Grant GroupGrant Ldap OpenId";
const ANSWER: &str = "#[derive(serde::Serialize, utoipa::ToSchema)]";

fn main() -> std::io::Result<()> {
    let protos = [
        "proto/sidekick/admin/v1/admin.proto",
        "proto/sidekick/admin/v1/maintenance.proto",
        "proto/sidekick/admin/v1/protection.proto",
        "proto/sidekick/console/v1/access.proto",
        "proto/sidekick/console/v1/graphs.proto",
        "proto/sidekick/console/v1/overview.proto",
        "proto/sidekick/peer/v1/peer.proto",
        "proto/sidekick/peer/v1/probes.proto",
        "proto/sidekick/peer/v1/survey.proto",
    ];
    let mut builder = tonic_prost_build::configure()
        .bytes(".")
        .btree_map(".sidekick.console.v1");
    for (package, messages, reading) in [
        ("admin", ADMIN_ANSWERS, ""),
        ("console", CONSOLE_ANSWERS, ""),
        ("console", GRAPH_ANSWERS, ""),
        (
            "console",
            KEPT,
            "#[derive(serde::Deserialize)] #[serde(default)]",
        ),
        (
            "console",
            SENT,
            "#[derive(serde::Deserialize)] #[serde(default, deny_unknown_fields)]",
        ),
    ] {
        for message in messages.split(' ') {
            builder = builder.message_attribute(
                format!(".sidekick.{package}.v1.{message}"),
                format!("{ANSWER} {reading}"),
            );
        }
    }
    for proto in protos {
        for line in std::fs::read_to_string(proto)?.lines() {
            if let ["message", name, ..] = line.split(' ').collect::<Vec<_>>()[..]
                && name.ends_with("View")
            {
                builder = builder.message_attribute(name, ANSWER);
            }
        }
    }
    builder.compile_protos(&protos, &["proto"])
}
