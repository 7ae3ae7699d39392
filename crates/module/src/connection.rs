//! How clients reach the application of a module. The templates tell it by the words `PORT` and `DIR`, and in their first comment.

use crate::package::{CONFIGURATION, Package};
use crate::text::text_of;
use std::path::PathBuf;

/// What a client needs. A package never holds the password itself: the first start makes it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Connection {
    /// The virtual addresses, or the names that the configuration has for them.
    pub addresses: Vec<String>,
    /// The value of the word `PORT`.
    pub port: Option<u16>,
    /// Whose password it is.
    pub user: Option<String>,
    /// Where the primary has the password.
    pub password_file: Option<PathBuf>,
}

impl Connection {
    /// All that the package tells.
    #[must_use]
    pub fn of(package: &Package) -> Connection {
        let configuration = package.configuration();
        let file = package.files().find(|(path, _)| *path == CONFIGURATION);
        let text = file.and_then(|(_, bytes)| text_of(bytes));
        let addresses = configuration.addresses().into_iter();
        Connection {
            addresses: addresses
                .map(|ip| configuration.names.shown(ip.to_string()))
                .collect(),
            ..Connection::told_by(&text.unwrap_or_default())
        }
    }

    fn told_by(text: &str) -> Connection {
        let about = text.split_once("-->").map_or("", |(about, _)| about);
        let directory = macro_value(text, "DIR").filter(|_| about.contains("DIR/password"));
        let user = about
            .split_once(" has the password in DIR/password")
            .and_then(|(before, _)| before.rsplit_once("The user "));
        Connection {
            addresses: Vec::new(),
            port: macro_value(text, "PORT").and_then(|port| port.parse().ok()),
            user: user.map(|(_, name)| name.to_owned()),
            password_file: directory
                .map(|directory| format!("{}/password", directory.trim_end_matches('/')).into()),
        }
    }
}

/// The value of a word in a configuration that was made from a template.
#[must_use]
pub fn macro_value(configuration: &str, word: &str) -> Option<String> {
    let (_, rest) = configuration.split_once(&format!("<macro name=\"{word}\" value=\""))?;
    let (value, _) = rest.split_once('"')?;
    crate::literal::text_of_literal(value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::template::{Filling, Template};

    fn of_template(name: &str) -> Connection {
        let filling = Filling {
            template: Template::named(name).unwrap(),
            module: "shop",
            set: std::iter::once(("ADDRESS".to_owned(), "10.0.0.100".to_owned())).collect(),
        };
        let files = filling.files().unwrap();
        let files = files.iter().map(|(path, text)| (*path, text.as_bytes()));
        let bytes = Package::pack_files(&files.collect()).unwrap();
        Connection::of(&Package::read(&bytes).unwrap())
    }

    #[test]
    fn a_template_tells_how_to_connect() {
        for (template, port, user, file) in [
            (
                "postgresql",
                5432,
                Some("postgres"),
                Some("/srv/shop/password"),
            ),
            ("redis", 6379, None, Some("/srv/shop/password")),
            ("nginx", 80, None, None),
        ] {
            let expected = Connection {
                addresses: vec!["10.0.0.100".to_owned()],
                port: Some(port),
                user: user.map(str::to_owned),
                password_file: file.map(PathBuf::from),
            };
            assert_eq!(of_template(template), expected, "{template}");
        }
    }

    #[test]
    fn a_configuration_without_those_words_tells_nothing() {
        let text =
            r#"<safe><macro name="DIR" value="/srv"/><macro name="PORT" value="any"/></safe>"#;
        assert_eq!(Connection::told_by(text), Connection::default());
    }
}
