//! `userconfig.xml` for the support file. A password can have any form, so only what is known to be harmless stays.

use std::collections::BTreeSet;

use crate::xml::{self, Attribute, Element};

const REMOVED: &str = "[removed]";
/// Attributes whose values are numbers, keywords, names, addresses or paths that Sidekick itself interprets.
const HARMLESS: &str = "acl action addr allocthreshold arpelapse arpinterval arpreroute async atleast atmax automatic_reboot boot \
    boot_delay cache check checkintv checktime class connections defaultprim dir exclusive exec extends failover filter \
    forcestoptimeout handle_time ident interval iotimeout local_addr locktimeout logging loop_interval maxloop mode name nbrei netmask \
    nicestoptimeout path period polltimer port power proto pulse regexpath reiallowedbw reitimeout retry scriptcontrol service start_after \
    starttimeout syncat syncdelta tcpreset timeout type userlogsize verifyat virtual_addr when where";

/// A configuration without comments, free text, arguments and the values of variables.
#[derive(Debug, Default)]
pub struct Redacted {
    /// What is left, as XML. It is empty if the file cannot be parsed.
    pub text: String,
    /// The values of the attributes that were removed.
    pub removed: Vec<String>,
}

impl Redacted {
    /// Redacts the text of a `userconfig.xml`.
    #[must_use]
    pub fn of(configuration: &str) -> Redacted {
        let mut redacted = Redacted::default();
        if let Ok(document) = xml::parse(configuration) {
            redacted.write(&document.root, &harmless_macros(&document.root), "");
        }
        redacted
    }

    fn write(&mut self, element: &Element, macros: &BTreeSet<&str>, indent: &str) {
        let name = &element.name;
        let names_harmless =
            |it: &Attribute| it.name == "name" && macros.contains(it.value.as_str());
        let is_harmless_macro = name == "macro" && element.attributes.iter().any(names_harmless);
        self.text += &format!("{indent}<{name}");
        for attribute in &element.attributes {
            let mut value = attribute.value.as_str();
            let reference = value.strip_prefix('%').and_then(|it| it.strip_suffix('%'));
            let stays = is_harmless(attribute)
                || is_harmless_macro
                || value.is_empty()
                || reference.is_some_and(|it| macros.contains(it));
            if !stays {
                self.removed.push(value.to_owned());
                value = REMOVED;
            }
            self.text += &format!(
                " {}=\"{}\"",
                attribute.name,
                quick_xml::escape::escape(value)
            );
        }
        if element.children.is_empty() {
            self.text += "/>\n";
            return;
        }
        self.text += ">\n";
        for child in &element.children {
            self.write(child, macros, &format!("{indent}  "));
        }
        self.text += &format!("{indent}</{name}>\n");
    }
}

fn is_harmless(attribute: &Attribute) -> bool {
    // A program may be followed by its arguments.
    let has_arguments = attribute.name == "exec" && attribute.value.contains(char::is_whitespace);
    !has_arguments && HARMLESS.split(' ').any(|name| name == attribute.name)
}

/// The macros that harmless attributes use.
fn harmless_macros(element: &Element) -> BTreeSet<&str> {
    let harmless = element.attributes.iter().filter(|it| is_harmless(it));
    harmless
        .flat_map(|it| it.value.split('%').skip(1).step_by(2))
        .chain(element.children.iter().flat_map(harmless_macros))
        .collect()
}
