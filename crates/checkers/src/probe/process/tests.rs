use super::*;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};
use std::time::Duration;

/// Processes of this test alone: `sleep` under a name of its own, which ends with the test.
struct Sleeper(Child);

impl Sleeper {
    fn new(name: &str, seconds: &str) -> Sleeper {
        let directory = tempfile::tempdir().unwrap();
        let program = directory.path().join(name);
        std::os::unix::fs::symlink("/bin/sleep", &program).unwrap();
        // The kernel takes the name from the file, and a `sleep` that is one of many commands in a program takes it from here.
        let mut command = Command::new(&program);
        let child = command.arg0("sleep").arg(seconds).spawn().unwrap();
        // `spawn` returns before the kernel has given the process its name and, after that, its arguments.
        let arguments = format!("/proc/{}/cmdline", child.id());
        let sleeper = Sleeper(child);
        while std::fs::read_to_string(&arguments).unwrap() != format!("sleep\0{seconds}\0") {
            std::thread::yield_now();
        }
        sleeper
    }
}

impl Drop for Sleeper {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn probe(name: &str) -> ProcessProbe {
    ProcessProbe {
        name: name.to_owned(),
        name_regex: None,
        argument_regex: None,
        at_least: 1,
        at_most: None,
        looks_skipped: 0,
    }
}

async fn look(wanted: &ProcessProbe) -> Found {
    let processes = Arc::new(Processes::new());
    Process::new(wanted, processes).look().await
}

#[tokio::test]
async fn a_process_counts_until_it_dies_and_not_as_a_zombie() {
    let name = format!("ck{}-long-name", std::process::id());
    let mut sleeper = Sleeper::new(&name, "100");
    let wanted = probe(&name);
    let said = format!("1 process {name} runs");
    assert_eq!(look(&wanted).await, Ok(said));
    // Killed but not waited for: a zombie.
    sleeper.0.kill().unwrap();
    let gone = Err(Fault::Down(format!("no process {name} runs")));
    while look(&wanted).await != gone {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn expressions_choose_processes_by_name_and_arguments() {
    let name = format!("cx{}", std::process::id());
    let _sleepers = [Sleeper::new(&name, "101"), Sleeper::new(&name, "102")];
    let with = |arguments: Option<&str>, least, most| ProcessProbe {
        name_regex: Some(format!("^{name}$")),
        argument_regex: arguments.map(str::to_owned),
        at_least: least,
        at_most: most,
        ..probe("unused")
    };
    let like = format!("like \"^{name}$\"");
    let with_arguments = |text| format!("{like} with arguments like \"{text}\"");
    let one = format!("1 process {} runs", with_arguments(" 101$"));
    let two = format!("2 processes {} run", with_arguments(" 10[12]$"));
    for (wanted, found) in [
        (with(None, 1, None), Ok(format!("2 processes {like} run"))),
        (with(Some(" 101$"), 1, Some(1)), Ok(one.clone())),
        (
            with(Some(" 101$"), 2, None),
            Err(Fault::Down(format!("{one}, at least 2 should"))),
        ),
        (
            with(Some(" 10[12]$"), 1, Some(1)),
            Err(Fault::Down(format!("{two}, at most 1 should"))),
        ),
    ] {
        assert_eq!(look(&wanted).await, found);
    }
}

#[tokio::test]
async fn an_expression_that_cannot_be_used_says_nothing_about_processes() {
    let wanted = ProcessProbe {
        argument_regex: Some("(".to_owned()),
        ..probe("sleep")
    };
    let Err(Fault::Unclear(said)) = look(&wanted).await else {
        panic!("nobody can have looked");
    };
    assert!(
        said.starts_with("the expression \"(\" cannot be used"),
        "{said}"
    );
}

#[test]
fn regression_a_module_for_mysql_finds_mariadb() {
    let fits = |wanted, name| Tests::new(&probe(wanted)).unwrap().name.fits(name);
    assert!(fits("mysqld", "mariadbd") && !fits("postgres", "mariadbd"));
}
