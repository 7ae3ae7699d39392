//! Checks of single values on the command line. An error text says what was expected.

/// Checks the name of a cluster or of a member.
pub(crate) fn member_name(text: &str) -> Result<String, String> {
    name(
        text,
        "-",
        "a lowercase letter, then at most 31 lowercase letters, digits and -",
    )
}

pub(crate) fn module_name(text: &str) -> Result<String, String> {
    name(
        text,
        "_-",
        "a lowercase letter, then at most 31 lowercase letters, digits, _ and -",
    )
}

fn name(text: &str, also: &str, expected: &str) -> Result<String, String> {
    let starts = text.starts_with(|first: char| first.is_ascii_lowercase());
    let fits = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || also.contains(c);
    if starts && text.len() <= 32 && text.chars().all(fits) {
        Ok(text.to_owned())
    } else {
        Err(format!("expected {expected}"))
    }
}

/// Checks the name of a resource. The daemon knows which ones the module has.
pub(super) fn resource_name(text: &str) -> Result<String, String> {
    let has_form = text
        .split_once('.')
        .is_some_and(|(class, id)| !class.is_empty() && !id.is_empty());
    if has_form && !text.contains(|c: char| c.is_whitespace() || c.is_control()) {
        Ok(text.to_owned())
    } else {
        Err("expected a class and a name, such as custom.license".to_owned())
    }
}

/// Reads a word of a template, in capital or small letters, and its value.
pub(super) fn word(text: &str) -> Result<(String, String), String> {
    let (word, value) = text
        .split_once('=')
        .ok_or("expected KEY=VALUE, such as ADDRESS=10.0.0.100")?;
    Ok((word.to_ascii_uppercase(), value.to_owned()))
}

/// Checks a name that the events and the resources record.
pub(super) fn author_name(text: &str) -> Result<String, String> {
    if crate::author::is_name(text) {
        Ok(text.to_owned())
    } else {
        Err("expected 1 to 64 bytes without control characters".to_owned())
    }
}

/// Reads a number of seconds, which may end in s, m, h or d.
pub(super) fn seconds(text: &str) -> Result<u64, String> {
    match module::duration(text, "s").filter(|time| time.subsec_nanos() == 0) {
        None => Err("expected a number, optionally with s, m, h or d".to_owned()),
        Some(time) if time.as_secs() > 30 * 86_400 => {
            Err("expected a number, at most 30d".to_owned())
        }
        Some(time) => Ok(time.as_secs()),
    }
}

#[cfg(test)]
mod tests {
    use super::{member_name, module_name, resource_name, seconds, word};

    #[test]
    fn names_and_times() {
        assert!(module_name("pg_1-a").is_ok());
        for bad in ["", "PG", "1a", "a.b", "../x", "a b", &"a".repeat(33)] {
            assert!(module_name(bad).is_err(), "{bad:?}");
        }
        assert!(member_name("s_1").is_err());
        assert!(resource_name("tcp.http").is_ok() && resource_name("ip.10.0.0.1").is_ok());
        for bad in ["", "tcp", "tcp.", ".http", "custom.a b"] {
            assert!(resource_name(bad).is_err(), "{bad:?}");
        }
        assert_eq!(word("dir=/a"), Ok(("DIR".to_owned(), "/a".to_owned())));
        assert_eq!(seconds("15m"), Ok(900));
        assert_eq!(seconds("7"), Ok(7));
        assert!(seconds("1w").is_err() && seconds("").is_err() && seconds("31d").is_err());
    }
}
