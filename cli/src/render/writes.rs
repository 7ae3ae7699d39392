//! How a mirror acknowledges writes, and what its secondary has not acknowledged yet.

use api::v1::{ModuleStateReply, ServerModuleReply, WindowReply};
use serde_json::{Value, json};

use super::time::bytes;

/// The report of the primary, whose mount may still have a former cache mode, or else of any server that names the mode.
fn telling(reply: &ModuleStateReply) -> Option<&ServerModuleReply> {
    let servers = reply.servers.iter().filter(|each| !each.cache.is_empty());
    servers.min_by_key(|each| each.server != reply.primary)
}

/// The word of `cache`; `None` when no server says it.
pub(super) fn cache(reply: &ModuleStateReply) -> Option<&str> {
    telling(reply).map(|server| server.cache.as_str())
}

/// The word of `async`. The record alone does not tell `second` from `semisync`.
pub(super) fn async_word(reply: &ModuleStateReply) -> Option<&'static str> {
    match reply.ack.as_str() {
        "disk" => Some("none"),
        "receipt" if telling(reply)?.syncs_on_receipt => Some("semisync"),
        "receipt" => Some("second"),
        _ => None,
    }
}

fn window(reply: &ModuleStateReply) -> Option<&WindowReply> {
    telling(reply)?.window.as_ref()
}

pub(super) fn window_json(reply: &ModuleStateReply) -> Option<Value> {
    window(reply).map(|window| json!({ "bytes": window.bytes, "age_ms": window.age_ms }))
}

pub(super) fn line(reply: &ModuleStateReply) -> Option<String> {
    let (cache, word) = (cache(reply)?, async_word(reply)?);
    let window = match window(reply) {
        None => String::new(),
        Some(window) if window.bytes == 0 => ", window empty".to_owned(),
        Some(window) => format!(", window {}, {} ms old", bytes(window.bytes), window.age_ms),
    };
    Some(format!("cache {cache}, async {word}{window}\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_primary_says_which_mode_is_in_force() {
        let server = |name: &str, cache: &str| ServerModuleReply {
            server: name.into(),
            cache: cache.into(),
            syncs_on_receipt: true,
            ..ServerModuleReply::default()
        };
        let mut reply = ModuleStateReply {
            primary: "s2".into(),
            ack: "receipt".into(),
            servers: vec![server("s1", "writeback"), server("s2", "writebehind")],
            ..ModuleStateReply::default()
        };
        reply.servers[1].window = Some(WindowReply {
            bytes: 3 << 19,
            age_ms: 12,
        });
        let text = crate::render::module::state(&reply);
        let expected = "acknowledges after receipt, even for a sync\n\
                        cache writebehind, async semisync, window 1.5 MiB, 12 ms old\n";
        assert!(text.contains(expected), "{text}");
        let json = crate::render::json::module(&reply);
        assert_eq!(json["ack"], "receipt");
        assert_eq!(json["async"], "semisync");
        assert_eq!(json["cache"], "writebehind");
        assert_eq!(json["window"], json!({ "bytes": 3 << 19, "age_ms": 12 }));

        reply.servers.pop();
        assert_eq!(line(&reply).unwrap(), "cache writeback, async semisync\n");
        reply.servers.clear();
        assert_eq!((line(&reply), async_word(&reply)), (None, None));
    }
}
