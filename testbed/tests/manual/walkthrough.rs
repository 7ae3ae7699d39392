//! Goal: whoever types what the README and the tutorial say sees what they show. Method: read the commands from the pages, and type them
//! on two fresh servers of a lab. Only the network and two directories are the lab's own.

use crate::transcript::{Step, is_shown, steps};
use std::fs;
use std::time::Duration;
use testbed::lab::{self, Lab, Tiebreaker, Topology};
use testbed::{cluster, wait};

const README: &str = "README.md";
const TUTORIAL: &str = "docs/guide/tutorial.md";

/// A lab of namespaces cannot run these. `install.rs` runs those of the README on booted systems, and the tutorial compares what it installs
/// for PostgreSQL with the advice of `skcli module new`.
const NOT_RUN: [&str; 7] = [
    "(umask 077; openssl rand -hex 32 >secret)",
    "apt install ./sidekick_*.deb postgresql",
    "skcli apply cluster.yaml --secret-file secret",
    "skcli protect postgresql --address 10.0.1.100",
    "apt install ./dist/sidekick_*.deb",
    "apt install postgresql",
    "systemctl disable --now postgresql",
];
/// These change nothing, so a reader repeats them until the cluster has settled.
const LOOKING: [&str; 4] = ["skcli status", "skcli cluster check", "curl ", "SELECT "];
/// A reader copies the first line that a command with this ending prints, and pastes it for this word.
const PASTED: [(&str, &str); 2] = [("cluster token", "TOKEN"), ("/password", "SECRET")];

/// Longer than any `--wait` of the pages.
const COMMAND_DEADLINE: Duration = Duration::from_secs(70);
/// A failover or a resync has ended within this time.
const SETTLED_DEADLINE: Duration = Duration::from_secs(15);

fn read(page: &str) -> String {
    fs::read_to_string(crate::file(page)).unwrap()
}

#[test]
fn what_no_lab_can_run_is_a_target_of_make_or_named() {
    let makefile = read("Makefile");
    for page in [README, TUTORIAL].map(read) {
        for step in steps(&page) {
            let Step::OutsideTheLab(line) = step else {
                continue;
            };
            let command = line.split('#').next().unwrap().trim();
            let is_known = match command.strip_prefix("make ") {
                Some(target) => makefile.contains(&format!("\n{target}:")),
                None => NOT_RUN.contains(&command),
            };
            assert!(is_known, "nothing checks this command: {command}");
        }
    }
}

#[test]
#[ignore = "needs a lab"]
fn the_readme_works_as_written() {
    needs::skip_if(cluster::missing_for(Some(Tiebreaker::Share)));
    needs::programs(&["curl", "python3"]);
    follow(README);
}

#[test]
#[ignore = "needs a lab"]
fn the_tutorial_works_as_written() {
    needs::skip_if(cluster::missing_for(Some(Tiebreaker::Share)));
    needs::programs(&["psql", "pg_ctlcluster"]);
    follow(TUTORIAL);
}

/// Goes on after other output than the page shows, so that one run tells all that must be corrected.
fn follow(page: &str) {
    let text = read(page);
    let mut reader = Reader::new();
    for step in steps(&text) {
        match step {
            Step::Type {
                places,
                command,
                shown,
            } => {
                for place in places {
                    reader.enter(place, command, &shown.join("\n"));
                }
            }
            Step::OutsideTheLab(_) => {}
            Step::PowerCut(server) => {
                reader.lab.power_cut(server).unwrap();
            }
            Step::PowerOn(server) => {
                reader.lab.power_on(server).unwrap();
                reader.boot(server);
            }
        }
    }
    assert!(!reader.screen.is_empty(), "{page} has no commands");
    assert!(!reader.is_surprised, "{page}:\n{}", reader.screen);
}

/// Somebody with two servers, a client and a file share.
struct Reader {
    lab: Lab,
    /// Words of the page, and what they are in the lab.
    words: Vec<(&'static str, String)>,
    /// All commands so far with their real output, in the words of the page.
    screen: String,
    is_surprised: bool,
}

/// What a command has printed, in the words of the page.
struct Answer {
    text: String,
    is_success: bool,
}

impl Reader {
    fn new() -> Reader {
        let mut lab = Lab::up(Topology::pair(None)).unwrap();
        let words = vec![
            ("/mnt/nas", lab.share().unwrap().display().to_string()),
            ("/srv", lab.data_path().display().to_string()),
            ("10.0.1.", "10.77.1.".to_owned()),
        ];
        let mut reader = Reader {
            lab,
            words,
            screen: String::new(),
            is_surprised: false,
        };
        reader.boot("s1");
        reader.boot("s2");
        reader
    }

    /// Does what systemd would do.
    fn boot(&mut self, server: &str) {
        self.lab.start_daemon(server).unwrap();
        let answers = || {
            let answer = self.run(server, "skcli status");
            answer.is_success.then_some(()).ok_or(answer.text)
        };
        wait::until("an answer of the daemon", SETTLED_DEADLINE, answers).unwrap();
    }

    fn enter(&mut self, place: &str, command: &str, shown: &str) {
        let fits = |answer: &Answer| {
            answer.is_success && (shown.is_empty() || is_shown(shown, &answer.text))
        };
        let is_looking = LOOKING.iter().any(|words| command.contains(words));
        let mut answer = self.run(place, command);
        if is_looking && !fits(&answer) {
            // The last answer is judged below.
            let _timed_out = wait::until(command, SETTLED_DEADLINE, || {
                answer = self.run(place, command);
                fits(&answer).then_some(()).ok_or_else(String::new)
            });
        }
        self.screen += &format!("{place}# {command}\n{}", answer.text);
        if !fits(&answer) {
            self.screen += &format!("^^^^^^^^ it failed, or the page shows:\n{shown}\n^^^^^^^^\n");
            self.is_surprised = true;
        }
        // Later commands build on this one.
        assert!(answer.is_success || is_looking, "{}", self.screen);
        if let Some(&(_, word)) = PASTED.iter().find(|(end, _)| command.ends_with(end)) {
            let copied = answer.text.lines().next().unwrap();
            self.words.push((word, copied.to_owned()));
        }
    }

    /// Runs a command in a shell of root, in a home directory of that machine.
    fn run(&self, place: &str, command: &str) -> Answer {
        let home = self.lab.site().directory().join(place).join("home");
        fs::create_dir_all(&home).unwrap();
        let mut command = command.to_owned();
        for (ours, theirs) in &self.words {
            command = command.replace(ours, theirs);
        }
        let script = format!("exec 2>&1; cd; {command}");
        let skcli = lab::program("skcli").unwrap();
        let programs = skcli.parent().unwrap().display();
        let mut shell = self.lab.command(place, &["bash", "-c", &script]).unwrap();
        // The variables of this machine, such as a proxy, mean nothing in the lab.
        shell
            .env_clear()
            .env("PATH", format!("{programs}:/usr/sbin:/usr/bin:/sbin:/bin"))
            .env("HOME", home)
            .env("SIDEKICK_ROOT", self.lab.root(place));
        let finished = wait::run(&mut shell, COMMAND_DEADLINE).unwrap();
        let is_success = finished.is_success();
        let mut text = finished.stdout + &finished.stderr;
        for (ours, theirs) in &self.words {
            text = text.replace(theirs, ours);
        }
        Answer { text, is_success }
    }
}
