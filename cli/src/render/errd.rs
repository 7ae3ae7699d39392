//! Classes of processes and the count of failures, as text and as JSON.

use api::v1::{ClassReply, FailuresReply};
use serde_json::{Value, json};

pub(crate) fn classes(classes: &[ClassReply]) -> String {
    if classes.is_empty() {
        return "no custom class is defined; skcli module resources shows everything that is watched\n"
            .to_owned();
    }
    let line = |class: &ClassReply| {
        let word = if class.enabled { "enabled" } else { "disabled" };
        format!("{}: {word} ({})\n", class.name, class.resources.join(", "))
    };
    classes.iter().map(line).collect()
}

pub(crate) fn classes_json(classes: &[ClassReply]) -> Value {
    let one = |class: &ClassReply| json!({ "name": class.name, "enabled": class.enabled, "resources": class.resources });
    json!({ "classes": classes.iter().map(one).collect::<Vec<_>>() })
}

pub(crate) fn failures(reply: &FailuresReply) -> String {
    let within = match reply.within_s {
        0 => return "failures are not counted, because loop_interval is 0\n".to_owned(),
        seconds if seconds.is_multiple_of(3600) => format!("{} h", seconds / 3600),
        seconds => format!("{seconds} s"),
    };
    format!(
        "failures within {within}: {}; maxloop allows {}\n",
        reply.failures, reply.failures_max
    )
}

pub(crate) fn failures_json(reply: &FailuresReply) -> Value {
    json!({ "failures": reply.failures, "failures_max": reply.failures_max, "within_s": reply.within_s })
}
