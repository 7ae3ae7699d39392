//! The value `none`: a module without a virtual address, or a mirror without files.

/// The word of the virtual address.
pub(super) const ADDRESS: &str = "ADDRESS";
/// The word of the replicated directory.
pub(super) const DIR: &str = "DIR";

pub(super) fn is_none(value: &str) -> bool {
    value.eq_ignore_ascii_case("none")
}

/// The configuration for servers behind a balancer. Checkers look at their own server, and scripts get the address that stands for all.
pub(super) fn without_address(configuration: &str) -> String {
    let instead = "No virtual address: a load balancer polls each server at http://SERVER:9010/var/modules/MODULE/ready.txt";
    let text = without(configuration, ADDRESS, "vip", instead);
    // The macros come first, and their values are the user's text.
    let (macros, service) = text.split_at(
        text.rfind("<macro ")
            .and_then(|last| Some(last + text[last..].find('\n')?))
            .unwrap_or(0),
    );
    let service = service
        .replace("addr=\"%ADDRESS%\"", "addr=\"127.0.0.1\"")
        .replace("%ADDRESS%", "0.0.0.0");
    format!("{macros}{service}")
}

/// The configuration of a mirror that replicates nothing.
pub(super) fn without_files(configuration: &str) -> String {
    without(configuration, DIR, "rfs", "Nothing is replicated.")
}

/// Puts a comment in the place of `element`, and says beside the macro `word` that it has no effect.
fn without(configuration: &str, word: &str, element: &str, instead: &str) -> String {
    let (open, close) = (format!("<{element}"), format!("</{element}>"));
    let (mut text, mut is_inside) = (String::new(), false);
    for line in configuration.lines() {
        let rest = line.trim_start();
        let indent = &line[..line.len() - rest.len()];
        let opens = rest.starts_with(&open);
        if opens {
            text.push_str(&format!("{indent}<!-- {instead} -->\n"));
        }
        if opens || is_inside {
            is_inside = !line.contains(&close);
        } else if rest.starts_with(&format!("<macro name=\"{word}\"")) {
            text.push_str(&format!(
                "{indent}<macro name=\"{word}\" value=\"none\"/> <!-- not used: this module has no element {element} -->\n"
            ));
        } else {
            text.push_str(line);
            text.push('\n');
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Configuration;
    use crate::template::{ALL, CONFIGURATION, Filling, Template, Word};

    /// With this word set to `none`, and the others to their examples.
    fn filling(template: &'static Template, none: &str) -> Filling<'static> {
        let value = |word: &Word| {
            if word.name == none {
                "none".to_owned()
            } else {
                word.example().replace("@NAME@", "app")
            }
        };
        let words = template.words();
        let set = words.iter().map(|word| (word.name.to_owned(), value(word)));
        Filling {
            template,
            module: "app",
            set: set.collect(),
        }
    }

    fn text_of(filling: &Filling<'_>) -> String {
        let mut files = filling.files().unwrap().into_iter();
        files.find(|(path, _)| *path == CONFIGURATION).unwrap().1
    }

    #[test]
    fn every_template_with_an_address_does_without_it() {
        let mut tried = 0;
        for template in ALL {
            if !template.words().iter().any(|word| word.name == ADDRESS) {
                continue;
            }
            let text = text_of(&filling(template, ADDRESS));
            let (ours, notices) = Configuration::read(text.as_bytes()).unwrap();
            let usual = text_of(&filling(template, ""));
            let (usual, _) = Configuration::read(usual.as_bytes()).unwrap();
            assert!(ours.addresses().is_empty(), "{text}");
            assert!(notices.is_empty(), "{notices:?} of {text}");
            assert!(!text.contains("%ADDRESS%"), "{text}");
            assert_eq!((ours.mode, &ours.rfs), (usual.mode, &usual.rfs), "{text}");
            assert_eq!(
                text.contains("<tcp"),
                text.contains("<to addr=\"127.0.0.1\"")
            );
            tried += 1;
        }
        assert!(tried > 5);
    }

    #[test]
    fn only_the_template_mirror_does_without_files() {
        let mirror = filling(Template::named("mirror").unwrap(), DIR);
        let (configuration, notices) = Configuration::read(text_of(&mirror).as_bytes()).unwrap();
        assert!(configuration.rfs.is_left_out);
        assert_eq!(configuration.addresses().len(), 1);
        assert_eq!(notices.len(), 1);
        assert!(notices[0].text.contains("nothing is replicated"));
        assert!(
            !mirror
                .preparation(crate::template::Family::Debian)
                .contains("mkdir")
        );
        let database = filling(Template::named("postgresql").unwrap(), DIR);
        assert!(database.files().is_err());
    }
}
