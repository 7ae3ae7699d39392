//! Recognizes the responses with which a running server refuses new clients.

use module::ProbeProtocol;

/// Protocol 3.0, for the user `sidekick_probe`.
pub(super) const POSTGRESQL_STARTUP: &[u8] = b"\0\0\0\x1d\0\x03\0\0user\0sidekick_probe\0\0";

pub(super) const AT_LIMIT: &str = "its connection limit is reached";
const NOT_OPEN: &str = "it is starting, recovering or shutting down";
const NOT_SAVING: &str = "it cannot save its data, and so takes no writes";

/// Why the server that sent `response` takes no new client, if it does not.
pub(super) fn of(protocol: ProbeProtocol, response: &[u8]) -> Option<&'static str> {
    match protocol {
        ProbeProtocol::Postgresql => match sql_state(response)? {
            b"53300" => Some(AT_LIMIT),
            b"57P03" => Some(NOT_OPEN),
            _ => None,
        },
        // Error 1040 instead of the greeting.
        ProbeProtocol::Mysql if response.get(4..7)? == b"\xff\x10\x04" => Some(AT_LIMIT),
        ProbeProtocol::Redis if response.starts_with(b"-ERR max number of clients") => {
            Some(AT_LIMIT)
        }
        ProbeProtocol::Redis if response.starts_with(b"-LOADING") => Some(NOT_OPEN),
        ProbeProtocol::Redis if response.starts_with(b"-MISCONF") => Some(NOT_SAVING),
        _ => None,
    }
}

/// True if PostgreSQL has rejected the probe's address, or trusts it and so finds that its user does not exist.
pub(super) fn is_failed_login(response: &[u8]) -> bool {
    const AUTHENTICATION_OK: &[u8] = b"R\0\0\0\x08\0\0\0\0";
    let is_rejected = sql_state(response).is_some_and(|it| it.starts_with(b"28"));
    is_rejected || response.starts_with(AUTHENTICATION_OK)
}

/// The field `C` of an ErrorResponse, whose fields follow its type and length.
fn sql_state(response: &[u8]) -> Option<&[u8]> {
    let fields = response.strip_prefix(b"E")?.get(4..)?;
    let mut fields = fields.split(|byte| *byte == 0);
    fields.find_map(|it| it.strip_prefix(b"C"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_error_1040_is_the_connection_limit_of_mysql() {
        let responses = [
            &b"\x17\0\0\0\xff\x10\x04Too many connections"[..],
            b"\x07\0\0\0\xff\x6a\x04Host",
            b"",
        ];
        assert_eq!(
            responses.map(|it| of(ProbeProtocol::Mysql, it)),
            [Some(AT_LIMIT), None, None]
        );
    }

    #[test]
    fn only_a_login_that_postgresql_logs_is_not_repeated() {
        assert_eq!(usize::from(POSTGRESQL_STARTUP[3]), POSTGRESQL_STARTUP.len());
        for (response, refusal, is_failed) in [
            (&b"R\0\0\0\x17\0\0\0\x0aSCRAM-SHA-256\0\0"[..], None, false),
            (b"R\0\0\0\x08\0\0\0\0E", None, true),
            (b"E\0\0\0\x14SFATAL\0C28000\0\0", None, true),
            (b"E\0\0\0\x14SFATAL\0C57P03\0\0", Some(NOT_OPEN), false),
            (b"E\0", None, false),
        ] {
            assert_eq!(of(ProbeProtocol::Postgresql, response), refusal);
            assert_eq!(is_failed_login(response), is_failed);
        }
    }
}
