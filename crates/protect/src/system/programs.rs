//! Notices that one of the daemons of a script has ended. systemd watches only a main process, and such a daemon may have no port.

use std::collections::BTreeMap;
use std::time::Duration;

use super::health::{GRACE, JOB_MAX, Problem, Record, SERVING_MIN};
use super::sessions::{self, Occupancy};
use super::{monotonic, services};
use crate::processes::Process;
use crate::systemd::Unit;

/// These start programs on behalf of a script. The children of other programs, such as the workers of a daemon, are not watched.
const LAUNCHERS: &str = "ash bash busybox csh dash ksh ksh93 runuser sh su sudo systemd tcsh zsh";
/// The start times of processes are coarse.
const TIME_TOLERANCE: Duration = Duration::from_secs(1);

/// The number of processes with each name.
pub(super) type Programs = BTreeMap<String, usize>;

/// The programs that have counted as daemons of each unit. Unlike the record, it outlasts a stop of that unit.
pub(super) type Known = BTreeMap<String, Programs>;

/// Adds the daemons of the units without `problems`. Forgets those that are reported as lost, so that a stop accepts their loss.
pub(super) fn remember(known: &mut Known, record: &Record, problems: &[(String, Problem)]) {
    for (unit, expected) in record {
        let of_unit = known.entry(unit.clone()).or_default();
        match problems.iter().find(|(name, _)| name == unit) {
            None => {
                for (program, count) in &expected.programs {
                    let most = of_unit.entry(program.clone()).or_default();
                    *most = (*most).max(*count);
                }
            }
            Some((_, Problem::Lost(lost))) => of_unit.retain(|program, _| !lost.contains(program)),
            Some(_) => {}
        }
    }
    known.retain(|_, programs| !programs.is_empty());
}

/// The daemons of a system.
#[derive(Default)]
pub(super) struct Daemons {
    /// Each active unit has an entry.
    of_units: BTreeMap<String, OfUnit>,
    /// Those outside any unit, as after a restart from a login.
    loose: Programs,
}

#[derive(Default)]
struct OfUnit {
    present: Programs,
    /// The name and the age of each one that its start has created.
    original: Vec<(String, Duration)>,
    /// They are in sessions that another unit may have opened.
    is_uncertain: bool,
}

fn count<'a>(names: impl Iterator<Item = &'a String>) -> Programs {
    let mut programs = Programs::new();
    names.for_each(|name| *programs.entry(name.clone()).or_default() += 1);
    programs
}

impl Daemons {
    /// Each of the processes `all` has the name of its unit among `units`.
    pub(super) fn find(
        units: &BTreeMap<String, Unit>,
        all: &[Process],
        occupancy: &Occupancy,
    ) -> Daemons {
        let by_id = BTreeMap::from_iter(all.iter().map(|process| (process.id, process)));
        let is_launcher = |process: &&Process| {
            let program = process.link("exe").unwrap_or_default();
            LAUNCHERS.split(' ').any(|name| program.ends_with(name))
        };
        // The pause in the loop of a script is no daemon.
        let candidates = all.iter().filter(|process| process.name != "sleep");
        let daemons = Vec::from_iter(candidates.filter_map(|process| {
            let (parent, age) = process.parent_and_age()?;
            let is_top = by_id.get(&parent).is_none_or(is_launcher);
            is_top.then_some((process, age))
        }));
        let active = units.iter().filter(|(_, unit)| unit.is_active());
        let of_units = active.map(|(name, unit)| {
            let own = daemons.iter().filter(|(process, _)| {
                process.unit == *name && !services::is_foreign(process, unit)
            });
            let started = Duration::from_micros(unit.number("ActiveEnterTimestampMonotonic"));
            let is_of_init = unit.get("SourcePath").contains("/init.d/");
            let has_main = unit.number("MainPID") > 0 && !is_of_init;
            // What appears beside a daemon after its start may serve one request.
            let is_script = !has_main || own.clone().any(|(process, _)| is_launcher(process));
            let window = if is_script { GRACE } else { TIME_TOLERANCE };
            let age_min = monotonic().saturating_sub(started + window);
            let original = own.clone().filter(|(_, age)| *age >= age_min);
            let mut original =
                Vec::from_iter(original.map(|(process, age)| (process.name.clone(), *age)));
            // systemd watches a sole main process. With that mode, the others are independent of it, as the jobs of cron are.
            if has_main && (original.len() == 1 || unit.get("KillMode") == "process") {
                original.clear();
            }
            let found = OfUnit {
                present: count(own.map(|(process, _)| &process.name)),
                original,
                is_uncertain: !occupancy.certain.contains(name),
            };
            (name.clone(), found)
        });
        // A short command of that name is no substitute.
        let loose = daemons.iter().filter(|(process, age)| {
            process.unit.is_empty() && *age >= SERVING_MIN && !sessions::is_in_container(process)
        });
        Daemons {
            of_units: of_units.collect(),
            loose: count(loose.map(|(process, _)| &process.name)),
        }
    }

    /// Those that the start of `unit` has created, and that have run for `age_min`.
    pub(super) fn lasting(&self, unit: &str, age_min: Duration) -> Programs {
        let original = self.of_units.get(unit).into_iter();
        let original = original.flat_map(|found| &found.original);
        let lasting = original.filter(|(_, age)| *age >= age_min);
        count(lasting.map(|(name, _)| name))
    }

    /// Those that are no jobs, because they have run for too long, or are `known` from an earlier start of `unit`.
    pub(super) fn certain(&self, unit: &str, known: &Known) -> Programs {
        let (mut certain, recent) = (self.lasting(unit, JOB_MAX), self.lasting(unit, SERVING_MIN));
        for (program, most) in known.get(unit).into_iter().flatten() {
            if let Some(running) = recent.get(program) {
                let count = certain.entry(program.clone()).or_default();
                *count = (*count).max(*running.min(most));
            }
        }
        certain
    }

    /// The programs of which `unit` has fewer processes than `record` expects, unless enough of them run without a certain unit.
    pub(super) fn lost(&self, unit: &str, record: &Record) -> Vec<String> {
        let is_lost = |program: &&String| {
            let of = |programs: &Programs| programs.get(*program).copied().unwrap_or_default();
            let (mut missing, mut spare, mut is_affected) = (0, of(&self.loose), false);
            for (name, found) in &self.of_units {
                let expected = record.get(name).map_or(0, |known| of(&known.programs));
                let present = of(&found.present);
                missing += expected.saturating_sub(present);
                is_affected |= name == unit && present < expected;
                if found.is_uncertain {
                    spare += present.saturating_sub(expected);
                }
            }
            is_affected && missing > spare
        };
        let expected = record.get(unit).into_iter();
        let expected = expected.flat_map(|known| known.programs.keys());
        expected.filter(is_lost).cloned().collect()
    }
}

#[test]
fn a_daemon_is_lost_unless_it_runs_without_a_certain_unit() {
    let java = |count| Programs::from([("java".to_owned(), count)]);
    let mut record = Record::new();
    record.entry("erp".to_owned()).or_default().programs = java(2);
    record.entry("wiki".to_owned()).or_default().programs = java(1);
    for (of_erp, of_wiki, is_uncertain, loose, expected) in [
        (2, 1, false, 0, [false, false]),
        (1, 1, false, 0, [true, false]),
        (1, 1, false, 1, [false, false]),
        (1, 2, false, 0, [true, false]),
        (1, 2, true, 0, [false, false]),
        (2, 0, true, 0, [false, true]),
        (1, 0, false, 1, [true, true]),
    ] {
        let of_units = [("erp", of_erp), ("wiki", of_wiki)].map(|(name, count)| {
            let found = OfUnit {
                present: java(count),
                original: Vec::new(),
                is_uncertain,
            };
            (name.to_owned(), found)
        });
        let daemons = Daemons {
            of_units: of_units.into(),
            loose: java(loose),
        };
        let found = ["erp", "wiki"].map(|unit| daemons.lost(unit, &record) == ["java"]);
        assert_eq!(found, expected, "{of_erp} {of_wiki} {is_uncertain} {loose}");
    }
}

#[test]
fn regression_a_known_daemon_counts_soon_after_a_new_start() {
    let programs = |list: &[(&str, usize)]| {
        Programs::from_iter(
            list.iter()
                .map(|(name, count)| ((*name).to_owned(), *count)),
        )
    };
    let mut record = Record::new();
    record.entry("erp".to_owned()).or_default().programs = programs(&[("java", 2), ("removed", 1)]);
    let mut known = Known::new();
    remember(&mut known, &record, &[]);
    let mut after_loss = known.clone();
    for problem in [Problem::Lost(vec!["java".to_owned()]), Problem::Starting] {
        remember(&mut after_loss, &record, &[("erp".to_owned(), problem)]);
    }
    remember(&mut known, &Record::new(), &[]);
    let certain = |age, known| {
        let original = ["java", "java", "java", "import"].map(|name| (name.to_owned(), age));
        let found = OfUnit {
            original: original.into(),
            ..OfUnit::default()
        };
        let daemons = Daemons {
            of_units: [("erp".to_owned(), found)].into(),
            ..Daemons::default()
        };
        daemons.certain("erp", known)
    };
    assert_eq!(certain(TIME_TOLERANCE, &known), programs(&[]));
    assert_eq!(certain(SERVING_MIN, &known), programs(&[("java", 2)]));
    assert_eq!(certain(SERVING_MIN, &after_loss), programs(&[]));
    for known in [&known, &after_loss] {
        assert_eq!(
            certain(JOB_MAX, known),
            programs(&[("import", 1), ("java", 3)])
        );
    }
}
