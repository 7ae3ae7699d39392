use super::*;

const INSTALLED: &str = "10 db module_installed";
const RUNS: &str = "20 db application_started server=s1";

/// A line is `SECOND MODULE KIND FIELD=VALUE... | EVIDENCE`, with `-` for the cluster. The answer is about the seconds from 5 to 100.
fn availability(lines: &[&str], serves_now: bool) -> ModuleAvailability {
    let event = |line: &&str| {
        let (facts, evidence) = line.split_once(" | ").unwrap_or((*line, ""));
        let words: Vec<&str> = facts.split(' ').collect();
        let fields = words.iter().filter_map(|word| word.split_once('='));
        Event {
            id: 1,
            at_unix_ms: words[0].parse::<u64>().unwrap() * 1000,
            module: words[1].replace('-', ""),
            kind: words[2].to_owned(),
            fields: fields
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
            evidence: evidence.to_owned(),
            ..Event::default()
        }
    };
    let question = Question {
        module: "db",
        servers: BTreeSet::from(["s1", "s2"]),
        from_unix_ms: 5000,
        until_unix_ms: 100_000,
        serves_now,
    };
    let events: Vec<Event> = lines.iter().rev().map(event).collect();
    of_module(&events, &question)
}

fn periods(lines: &[&str], serves_now: bool) -> String {
    let periods = availability(lines, serves_now).periods;
    let told = |each: &ServicePeriod| format!("{} {}", each.from_unix_ms / 1000, each.state.word());
    periods.iter().map(told).collect::<Vec<_>>().join(", ")
}

#[test]
fn an_outage_lasts_from_the_loss_of_the_service_until_the_application_runs() {
    let lines = [
        INSTALLED,
        RUNS,
        "42 - declared server=s1 | not heard; last on LAN 1 9.0 s ago; last on LAN 2 2.0 s ago",
        "42 - server_down server=s1",
        "42 db failed_over from=s1 to=s2",
        "45 db application_started server=s2",
        "63 db switched_over from=s2 to=s1 | application stopped, drained, unmounted in 3000 ms",
        "64 db application_started server=s1",
        "80 db wanted_changed server=s1 wanted=stopped",
        "81 db wanted_changed server=s2 wanted=stopped",
    ];
    assert_eq!(
        periods(&lines, false),
        "10 stopped, 20 up, 40 down, 45 up, 60 down, 64 up, 80 stopped"
    );
}

#[test]
fn the_history_of_every_release_gives_the_same_outage() {
    let samples = include_str!("../../../crates/evidence/testdata/outages.txt");
    for sample in samples.lines().filter(|line| !line.starts_with('#')) {
        let columns = Vec::from_iter(sample.split('|').map(str::trim));
        let [kind, start_s, _, expected, evidence, of_witness] = columns[..] else {
            panic!("{sample}");
        };
        let loss = match kind {
            "failed_over" => format!(
                "42 - declared server=s1 voter=w | {of_witness}\n43 - declared server=s1 voter=s2 | {evidence}\n\
                 43 - server_down server=s1\n43 db failed_over from=s1 to=s2"
            ),
            _ => format!("43 db {kind} from=s1 to=s2 | {evidence}"),
        };
        let history =
            format!("{INSTALLED}\n{RUNS}\n{loss}\n{start_s} db application_started server=s2");
        let down_ms = availability(&Vec::from_iter(history.lines()), true).down_ms;
        assert_eq!(down_ms.to_string(), expected, "{sample}");
    }
}

#[test]
fn time_that_no_event_vouches_for_is_never_up() {
    assert_eq!(periods(&[], true), "5 unknown");
    assert_eq!(periods(&[RUNS], true), "5 unknown, 20 up");
    assert_eq!(periods(&[INSTALLED, RUNS], false), "10 stopped, 20 unknown");
    let (proof, again) = (
        "30 db secondary_added",
        "70 db application_started server=s1",
    );
    for (event, expected) in [
        (
            "60 - server_started server=s1",
            "30 unknown, 60 down, 70 up",
        ),
        ("60 - history_gap", "30 unknown, 70 up"),
        ("60 - server_started server=s2", "30 unknown, 70 up"),
    ] {
        assert_eq!(
            periods(&[INSTALLED, RUNS, proof, event, again], true),
            format!("10 stopped, 20 up, {expected}")
        );
    }
}

#[test]
fn a_primary_that_kept_its_role_is_up_when_it_is_heard_again() {
    let declared = "42 - declared server=s1 | not heard; last on LAN 1 2.0 s ago";
    let (down, up) = ("42 - server_down server=s1", "50 - server_up server=s1");
    for (between, expected) in [
        ("45 - server_up server=s2", "40 down, 50 up"),
        ("42 db failed_over from=s1 to=s2", "40 down"),
        ("42 db farm_server_lost server=s1", "40 down"),
    ] {
        let serves_now = expected.ends_with("up");
        assert_eq!(
            periods(&[INSTALLED, RUNS, declared, down, between, up], serves_now),
            format!("10 stopped, 20 up, {expected}")
        );
    }
}

#[test]
fn an_outage_ends_although_the_next_start_is_not_on_record() {
    let lost = [
        INSTALLED,
        RUNS,
        "21 db wanted_changed server=s2 wanted=started",
        "42 - declared server=s1 | not heard; last on LAN 1 2.0 s ago",
        "42 - server_down server=s1",
        "50 - server_started server=s1",
    ];
    let forgot = "50 db secondary_forgot server=s1 holder=s2";
    let resumed = "50 db primary_resumed server=s1";
    let added = "60 db secondary_added primary=s2 server=s1";
    let started = "70 db application_started server=s2";
    let failed = "70 db stepped_down server=s2";
    let stopped = "55 db wanted_changed server=s2 wanted=stopped";
    for (rest, serves_now, expected) in [
        (vec![forgot], false, ""),
        (vec![forgot], true, ", 50 unknown"),
        (vec![resumed], true, ", 50 unknown"),
        (vec![forgot, added], true, ", 50 unknown, 60 up"),
        (vec![forgot, added, started], true, ", 70 up"),
        (
            vec![forgot, added, failed],
            false,
            ", 50 unknown, 60 unknown, 70 down",
        ),
        (vec![forgot, stopped, added], false, ""),
    ] {
        assert_eq!(
            periods(&[lost.as_slice(), rest.as_slice()].concat(), serves_now),
            format!("10 stopped, 20 up, 40 down{expected}"),
            "{rest:?}"
        );
    }
}

#[test]
fn a_server_that_is_gone_for_good_does_not_make_a_stop_an_outage() {
    let second = "21 db wanted_changed server=s2 wanted=started";
    let stop = "80 db wanted_changed server=s1 wanted=stopped";
    for gone in [
        "30 db copy_given_up server=s2",
        "30 - member_removed member=s2",
    ] {
        assert_eq!(
            periods(&[INSTALLED, RUNS, second, gone, stop], false),
            "10 stopped, 20 up, 80 stopped"
        );
    }
}

#[test]
fn a_farm_is_up_while_one_server_takes_clients() {
    let lines = [
        "10 db farm_installed",
        "20 db farm_presence_changed server=s1 presence=taking",
        "21 db farm_presence_changed server=s2 presence=taking",
        "30 db farm_server_lost server=s1",
        "40 web farm_presence_changed server=s2 presence=absent",
        "50 db farm_presence_changed server=s2 presence=absent",
    ];
    assert_eq!(periods(&lines, false), "10 stopped, 20 up, 50 down");
}

#[test]
fn regression_a_server_whose_start_is_missing_from_the_history_may_serve() {
    let farm = [
        "20 db farm_presence_changed server=s1 presence=taking",
        "30 db farm_presence_changed server=s1 presence=absent",
        "40 db farm_presence_changed server=s2 presence=taking",
        "50 db farm_presence_changed server=s2 presence=absent",
    ];
    let expected = "20 up, 30 unknown, 40 up, 50 down";
    assert_eq!(periods(&farm, false), format!("5 unknown, {expected}"));
    let gap = ["10 db farm_installed", "15 - history_gap"];
    assert_eq!(
        periods(&[gap.as_slice(), farm.as_slice()].concat(), false),
        format!("10 unknown, {expected}")
    );
    let mirror = [
        RUNS,
        "42 - declared server=s1 | not heard; last on LAN 1 2.0 s ago",
        "42 - server_down server=s1",
        "50 db secondary_forgot server=s1 holder=s2",
        "60 db secondary_added primary=s2 server=s1",
    ];
    assert_eq!(
        periods(&mirror, true),
        "5 unknown, 20 up, 40 down, 50 unknown, 60 up"
    );
}

#[test]
fn logins_and_other_modules_take_no_room_and_a_cut_has_its_time() {
    let event = |id: u64, module: &str, kind: &str| Event {
        id,
        at_unix_ms: 7,
        module: module.to_owned(),
        kind: kind.to_owned(),
        ..Event::default()
    };
    let mut excerpt = Excerpt::of(BTreeSet::from(["db".to_owned()]));
    for _ in 0..EVENTS_MAX {
        assert!(excerpt.add(event(0, "", "logged_in")));
        assert!(excerpt.add(event(1, "web", "module_installed")));
    }
    assert!(!excerpt.add(event(1, "db", "module_installed")));
    assert_eq!((excerpt.events.len(), excerpt.cut_unix_ms()), (1, None));

    let mut excerpt = Excerpt::of(BTreeSet::from(["db".to_owned()]));
    let last = (1..=EVENTS_MAX).find(|_| !excerpt.add(event(1, "", "declared")));
    assert_eq!((last, excerpt.cut_unix_ms()), (Some(EVENTS_MAX), Some(7)));
}

#[test]
fn a_crash_or_hang_of_the_application_is_an_outage() {
    let hang = "55 db service_interrupted from_unix_ms=30000 until_unix_ms=45000";
    assert_eq!(
        periods(&[INSTALLED, RUNS, hang], true),
        "10 stopped, 20 up, 30 down, 45 up"
    );
    let moved = [
        "44 db switched_over from=s1 to=s2",
        "48 db application_started server=s2",
    ];
    assert_eq!(
        periods(&[INSTALLED, RUNS, moved[0], moved[1], hang], true),
        "10 stopped, 20 up, 30 down, 48 up"
    );
}
