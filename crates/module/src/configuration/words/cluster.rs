//! The words of `cluster.xml` on the page, each with the answer of the real reader.

use super::page::{line, why_in};
use super::table::Answer;
use crate::configuration::Cluster;

const HEAD: &str = "
## `cluster.xml`

`skcli cluster import` reads this file once, to create the cluster.

| Setting | Support | Notes |
|---|---|---|
";

/// The word of a trial takes the place of `{ELEMENT}`, or of the attribute with its name.
const SAMPLE: &str = r#"<cluster><lans {lans}><lan name="default" {lan}>
    <node name="s1" addr="10.0.0.1" {node}/><node name="s2" addr="10.0.0.2"/>
</lan></lans></cluster>"#;

const WORDS: &[(&str, &str, Answer)] = &[
    ("lans", r#"port="4800""#, Answer::Notice),
    ("lans", r#"pulse="100""#, Answer::Notice),
    ("lans", r#"mlost_count="20""#, Answer::Notice),
    ("lans", r#"slost_count="10""#, Answer::Notice),
    ("lan", r#"name="private""#, Answer::Works),
    ("lan", r#"command="on""#, Answer::Notice),
    ("node", r#"name="first""#, Answer::Works),
    ("node", r#"addr="10.0.0.9""#, Answer::Works),
    ("node", r#"addr="[fd00::1]""#, Answer::Works),
    ("node", r#"addr="s1.example.com""#, Answer::Works),
    ("node", r#"laddr="192.168.0.1""#, Answer::Refused),
];

fn sample_with(element: &str, word: &str) -> String {
    let (before, rest) = SAMPLE.split_once(&format!("<{element} ")).unwrap();
    let (attributes, after) = rest.split_once(&format!("{{{element}}}")).unwrap();
    let others = attributes
        .split(' ')
        .filter(|each| name(each) != name(word));
    let others = others.collect::<Vec<_>>().join(" ");
    let text = format!("{before}<{element} {others} {word}{after}");
    ["{lans}", "{lan}", "{node}"]
        .iter()
        .fold(text, |text, place| text.replace(place, ""))
}

fn name(word: &str) -> &str {
    word.split('=').next().unwrap()
}

/// A word works when it changes the result.
fn trial(element: &str, word: &str) -> (Answer, String) {
    let (plain, _) = Cluster::read(sample_with("lans", "").as_bytes()).unwrap();
    match Cluster::read(sample_with(element, word).as_bytes()) {
        Err(errors) => (Answer::Refused, errors.first().problem.to_string()),
        Ok((cluster, notices)) => match notices.first() {
            Some(notice) => (Answer::Notice, why_in(&notice.text).to_owned()),
            None => {
                assert_ne!(cluster, plain, "{word} is ignored in silence");
                (Answer::Works, String::new())
            }
        },
    }
}

pub(super) fn section() -> String {
    let rows = WORDS.iter().map(|(element, word, expected)| {
        let (answer, why) = trial(element, word);
        assert_eq!(answer, *expected, "{word}: {why}");
        line(&format!("`<{element} {word}>`"), answer, &why)
    });
    HEAD.to_owned() + &rows.collect::<String>()
}

/// Method: the refusal of an unknown attribute lists those that the reader knows.
#[test]
fn no_attribute_of_cluster_xml_is_missing() {
    for element in ["lans", "lan", "node"] {
        let stranger = sample_with(element, r#"stranger="1""#);
        let errors = Cluster::read(stranger.as_bytes()).unwrap_err();
        let known = errors.first().problem.allowed();
        assert!(!known.is_empty(), "{errors}");
        for attribute in known {
            let mut words = WORDS.iter().filter(|(of, ..)| *of == element);
            let is_listed = words.any(|(_, word, _)| name(word) == *attribute);
            assert!(is_listed, "{attribute} of <{element}>");
        }
    }
}
