use super::*;
use crate::notify::message::NEWS;

fn fact(kind: &str, text: &str, fields: &[(&str, &str)]) -> Fact {
    Fact {
        kind: kind.into(),
        module: "shop".into(),
        member: "s1".into(),
        text: text.into(),
        fields: fields
            .iter()
            .map(|(name, value)| (name.to_string(), value.to_string()))
            .collect(),
        gap_ms: Some(1_890),
        count: 1,
        ..Fact::default()
    }
}

fn write(occasion: Occasion, facts: &[Fact], is_french: bool) -> Letter {
    let message = Message {
        id: "b".into(),
        thread: "a".into(),
        occasion,
        weight: Weight::Warning,
        at_unix_ms: 14 * 60_000,
        count: facts.iter().map(|fact| fact.count).sum(),
        facts: facts.to_vec(),
        left_open: None,
    };
    Writer {
        cluster: "lab",
        server: "s2",
        is_french,
    }
    .write(&message)
}

/// The message about a force with this reason.
pub(in crate::notify) fn forced(reason: &str) -> Letter {
    let fields = [("server", "s2"), ("given_up", "s1"), ("reason", reason)];
    write(Occasion::New, &[fact("primary_forced", "", &fields)], false)
}

#[test]
fn the_subject_tells_the_story_in_both_languages() {
    let facts = [
        fact("failed_over", "", &[("from", "s1"), ("to", "s2")]),
        fact("server_down", "s1 is unreachable", &[]),
        fact(
            "one_copy",
            "shop has only one copy, on s2",
            &[("holder", "s2")],
        ),
    ];
    assert_eq!(
        write(Occasion::New, &facts, false).subject,
        "[lab] Warning: shop moved to s2, 1.9 s without service, because s1 became unreachable. shop has only one copy, on s2"
    );
    assert_eq!(
        write(Occasion::New, &facts, true).subject,
        "[lab] Avertissement : shop a basculé sur s2, 1,9 s sans service, car s1 ne répondait plus. shop n'a plus qu'une copie, sur s2"
    );
    assert_eq!(
        write(Occasion::Over, &facts[1..2], false).subject,
        "[lab] Resolved after 14 minutes: s1 is unreachable"
    );
    let unknown = Fact {
        count: 408,
        ..fact("of_a_later_release", "it rains", &[])
    };
    assert_eq!(
        write(Occasion::New, &[unknown], true).subject,
        "[lab] Avertissement (408 au total) : it rains"
    );
}

#[test]
fn a_mirror_without_files_lacks_a_standby_and_no_copy() {
    let facts = [Fact {
        variant: "no_standby".to_owned(),
        ..fact("one_copy", "any wording", &[("holder", "s2")])
    }];
    assert_eq!(
        write(Occasion::New, &facts, true).subject,
        "[lab] Avertissement : shop n'a pas de serveur de secours pour s2"
    );
}

#[test]
fn an_english_value_is_filled_into_a_french_sentence() {
    let facts = [fact("not_ready", "any wording", &[("detail", "why")])];
    assert_eq!(
        write(Occasion::New, &facts, true).subject,
        "[lab] Avertissement : shop n'est pas prêt sur s1 : why"
    );
}

#[test]
fn all_news_have_french_words() {
    for kind in NEWS.split(' ') {
        assert!(PATTERNS.contains(&format!("\n{kind}|")), "{kind}");
    }
}

#[test]
fn text_of_others_adds_no_line_and_fills_no_field() {
    let letter = forced("{server}\r\nBcc: x@example.com\u{1b}[2J\u{202e}");
    assert_eq!(
        letter.text.lines().count(),
        forced("plain").text.lines().count()
    );
    assert!(
        !letter.text.contains(['\r', '\u{1b}', '\u{202e}']),
        "{}",
        letter.text
    );
    assert!(letter.subject.contains("({server}") && !letter.subject.contains('\n'));
}
