//! Gives one word at a time to the reader.

use super::super::Configuration;
use super::table::Row;
use crate::error::{ConfigError, Problem};
use crate::notice::Notice;
use crate::xml::{self, Attribute, Element};

/// A configuration with every element that the reader accepts. Some stand twice, because the allowed words depend on `when`.
const BASE: &str = r#"<safe>
<macro name="A" value="1"/>
<service mode="mirror">
  <heart><heartbeat name="lan"/></heart>
  <vip><interface_list><interface arpreroute="on"><real_interface><virtual_addr addr="10.0.0.9"/></real_interface></interface></interface_list></vip>
  <rfs><replicated dir="/srv/a"><notreplicated regexpath="tmp"/><tocheck path="b"/></replicated><replicated dir="/srv/record"/><replicated dir="/srv/other"/><replicated dir="/sidekick-systems/a"/><flow name="lan"/></rfs>
  <user><var name="A" value="%A%"/></user>
  <systemd><unit name="u"/></systemd>
  <guest name="g"/>
  <compose engine="docker" projects="p" dir="/srv/record"/>
  <system interface="eth0"/>
    <match><file path="/a"/><ignore path="/a/b"/><require path="/c"/><account name="a"/><package name="a"/><logins/></match>
    <vhost><virtualhostname name="a"/></vhost>
  <errd><proc name="a" class="prim"/></errd>
  <check>
    <tcp ident="a"><to addr="a" port="1"/></tcp>
    <tcp ident="b" when="pre"><to addr="a" port="1"/></tcp>
    <ping ident="a" when="prim" action="stop"><to addr="a"/></ping>
    <ping ident="b"><to addr="a"/></ping>
    <custom ident="a" exec="a"/>
    <custom ident="b" exec="a" when="pre"/>
    <intf ident="a"><to local_addr="10.0.0.9"/></intf>
    <ip ident="a"><to addr="10.0.0.9"/></ip>
    <module name="a"><to addr="a"/></module>
    <splitbrain ident="a" arg="a"/>
    <test with="a"/>
  </check>
  <failover>a: if (custom.any == down) then stop();</failover>
</service>
</safe>"#;

/// Attributes that work only beside another one with this value.
const NEEDS: &[(&str, &str, &str)] = &[
    ("restart_services", "service", "yes"),
    ("restart_services", "action", "restart"),
];
/// The same for the words of farms.
const FARM: &str = r#"<safe><service mode="farm">
  <farm><lan name="lan"/></farm>
  <match follow="on"><content path="/a"/></match>
  <vip>
    <interface_list><interface><virtual_interface><virtual_addr addr="10.0.0.9"/></virtual_interface></interface></interface_list>
    <loadbalancing_list><group name="a">
      <cluster><host name="a"/></cluster><rule port="1" proto="udp" filter="on_port"/>
    </group></loadbalancing_list>
  </vip>
</service></safe>"#;
/// Every mode but `mirror` fits it.
const BARE: &str = r#"<safe><service mode="mirror"/></safe>"#;

/// No word of the language.
pub(super) const STRANGER: &str = "zzzzzzzz";

/// What the reader does with a word. The texts are its reasons.
#[derive(Debug)]
pub(super) enum Trial {
    /// It changes the configuration, perhaps with a remark.
    Works(Option<String>),
    /// It is accepted, without an effect.
    Notice(String),
    Refused(String),
    /// It is accepted, and nothing is different.
    Same,
}

type Read = Result<(Configuration, Vec<Notice>), ConfigError>;

/// Reads the configuration that fits the word at `path`, after a change to its root.
pub(super) fn read(path: &str, change: impl FnOnce(&mut Element)) -> Read {
    let of_farms = [
        "farm",
        "virtual_interface",
        "loadbalancing_list",
        "content",
        "scriptcontrol=on",
    ];
    let text = match path {
        "service/mode=farm" | "service/mode=light" => BARE,
        _ if path.split('/').any(|word| of_farms.contains(&word)) => FARM,
        _ => BASE,
    };
    let mut document = xml::parse(text).unwrap();
    change(&mut document.root);
    Configuration::of(&document, &crate::hosts::Hosts::new())
}

/// All elements at `path`. The first one is made when there is none.
pub(super) fn elements<'e>(root: &'e mut Element, path: &str) -> Vec<&'e mut Element> {
    let mut found = vec![root];
    for name in path.split('/').filter(|name| !name.is_empty()) {
        let has_it = |element: &&mut Element| element.children.iter().any(|each| each.name == name);
        if !found.iter().any(has_it) {
            let at = found[0].at;
            found[0].children.push(Element {
                name: name.to_owned(),
                written: name.to_owned(),
                at,
                attributes: Vec::new(),
                children: Vec::new(),
                texts: Vec::new(),
            });
        }
        found = found
            .into_iter()
            .flat_map(|element| &mut element.children)
            .filter(|child| child.name == name)
            .collect();
    }
    found
}

pub(super) fn set(element: &mut Element, name: &str, value: &str) {
    element.attributes.retain(|each| each.name != name);
    element.attributes.push(Attribute {
        name: name.to_owned(),
        written: name.to_owned(),
        value: value.to_owned(),
        at: element.at,
    });
}

fn remove(root: &mut Element, path: &str) {
    let (around, name) = path.rsplit_once('/').unwrap_or(("", path));
    for element in elements(root, around) {
        element.children.retain(|child| child.name != name);
    }
}

impl Row {
    /// Compares the configuration with this word and without it.
    pub(super) fn trial(&self) -> Trial {
        if self.attribute.is_empty() {
            return self.trial_of_element();
        }
        let word = format!("{}/{}={}", self.path, self.attribute, self.value);
        let prepare = |root: &mut Element| {
            for (_, name, value) in NEEDS.iter().filter(|(word, ..)| *word == self.attribute) {
                set(elements(root, self.path).remove(0), name, value);
            }
        };
        let with = read(&word, |root| {
            prepare(root);
            let element = elements(root, self.path).remove(0);
            set(element, self.attribute, self.value);
        });
        match compare(read(&word, prepare), with) {
            // Whatever stands within an element without effect has none.
            Trial::Same => match self.trial_of_element() {
                Trial::Notice(why) => Trial::Notice(why),
                _ => Trial::Same,
            },
            found => found,
        }
    }

    fn trial_of_element(&self) -> Trial {
        let mut at = None;
        let mut with = read(self.path, |root| {
            at = elements(root, self.path).first().map(|each| each.at)
        });
        let mut without = read(self.path, |root| remove(root, self.path));
        // Notices on words within it belong to the rows of those.
        for (_, notices) in [&mut with, &mut without].into_iter().flatten() {
            notices.retain(|notice| Some(notice.at) == at);
        }
        compare(without, with)
    }
}

fn compare(without: Read, with: Read) -> Trial {
    let (configuration, notices) = match with {
        Ok(read) => read,
        Err(ConfigError {
            problem: Problem::NotYet { because, .. },
            ..
        }) => return Trial::Refused(because.to_owned()),
        // The configuration still asks for the macro by its old name.
        Err(ConfigError {
            problem: Problem::UnknownMacro { .. },
            ..
        }) => return Trial::Works(None),
        Err(error) => panic!("the sample is wrong: {error}"),
    };
    let (old, known) = match without {
        Ok((old, known)) => (Some(old), known),
        Err(_) => (None, notices.clone()),
    };
    // Another value may only change the text of a notice.
    let is_new = |notice: &&Notice| notices.len() > known.len() && !known.contains(notice);
    let remark = notices.iter().find(is_new);
    let remark = remark.map(|notice| notice.text.clone());
    let is_same = old.as_ref() == Some(&configuration);
    match remark {
        Some(text) if is_same || text.contains("has no effect") => Trial::Notice(text),
        remark if !is_same => Trial::Works(remark),
        _ => Trial::Same,
    }
}

/// The attributes that the reader names when it refuses a stranger.
pub(super) fn allowed_attributes(path: &str) -> Vec<&'static str> {
    match read(path, |root| {
        set(elements(root, path).remove(0), STRANGER, "")
    }) {
        Err(error) => error.problem.allowed().to_vec(),
        Ok(_) => panic!("{path} takes any attribute"),
    }
}

/// The elements that the reader names when it refuses a stranger.
pub(super) fn allowed_children(path: &str) -> Vec<&'static str> {
    match read(path, |root| {
        drop(elements(root, &format!("{path}/{STRANGER}")))
    }) {
        Err(error) => error.problem.allowed().to_vec(),
        Ok(_) => panic!("{path} takes any element"),
    }
}
