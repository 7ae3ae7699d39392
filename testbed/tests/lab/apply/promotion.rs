//! Every way to promote a stopped server checks its copy: `prim`, a force, a start without the peer, and `boot="on"`.

use super::{DEADLINE, SECRET, Site, assert_says};
use std::fs;
use std::path::PathBuf;
use testbed::wait;

const STOP: &str = "module stop app --all --wait 30";

impl Site {
    /// A pair whose primary, s1, has served the file `orders`.
    fn serving() -> Site {
        let site = Site::skipped_or_new();
        let apply = site.apply_with(SECRET);
        site.run("s1", &apply);
        site.run("s2", &apply);
        let orders = site.lab.data_path().join("app/orders");
        site.shell("s1", &format!("printf served >{}", orders.display()));
        site
    }

    /// The same with `boot="on"`.
    fn serving_from_boot() -> Site {
        let site = Site::serving();
        let module = site.path("module");
        site.run(
            "s1",
            &format!("module config app --export {}", module.display()),
        );
        let file = module.join("conf/userconfig.xml");
        let text = fs::read_to_string(&file).unwrap();
        fs::write(&file, text.replace("<service ", "<service boot=\"on\" ")).unwrap();
        site.run("s1", &format!("module config app {}", module.display()));
        site
    }

    fn orders(&self, server: &str) -> PathBuf {
        self.lab.data_below(server).join("app/orders")
    }

    fn wait_orders(&self, server: &str, expected: &str) {
        wait::until("the resync", DEADLINE, || {
            let now = fs::read_to_string(self.orders(server)).unwrap_or_default();
            (now == expected).then_some(()).ok_or(now)
        })
        .unwrap();
    }

    fn wait_says(&self, server: &str, command: &str, words: &str) {
        wait::until(words, DEADLINE, || {
            let said = self.try_run(server, command).stdout;
            said.contains(words).then_some(()).ok_or(said)
        })
        .unwrap();
    }

    /// Waits until both servers show that the start of s2 at boot was refused.
    fn wait_boot_refused(&self, next: &str) {
        for server in ["s1", "s2"] {
            let why = "app is stopped on s2: boot=\"on\" is not followed: the copy of the last primary, s1, was modified";
            self.wait_says(server, "status", why);
            self.wait_says(server, "status", "critical for ");
            self.wait_says(server, "status", &format!("next: skcli {next}\n"));
        }
    }

    /// Waits until both servers have a quorum and no longer show it.
    fn wait_no_boot_refused(&self) {
        for server in ["s1", "s2"] {
            wait::until("the end of the alert", DEADLINE, || {
                let said = self.try_run(server, "status").stdout;
                let is_known = said.contains("MODULE") && !said.contains("unknown");
                (is_known && !said.contains("is not followed"))
                    .then_some(())
                    .ok_or(said)
            })
            .unwrap();
        }
    }

    /// Waits for the alert about `server`, and returns `orders` of each tree that it has saved.
    fn saved_orders(&self, server: &str) -> Vec<String> {
        self.wait_says(
            "s1",
            "status",
            &format!("accept writes_diverged:app:{server}:"),
        );
        let sets = self.lab.data_below(server).join(".app.sidekick-diverged");
        let trees = fs::read_dir(sets).unwrap().map(|set| set.unwrap().path());
        Vec::from_iter(trees.filter_map(|set| fs::read_to_string(set.join("tree/orders")).ok()))
    }

    fn reboot(&mut self, server: &str) {
        self.lab.power_cut(server).unwrap();
        self.lab.power_on(server).unwrap();
        self.lab.start_daemon(server).unwrap();
        self.wait_daemon(server);
    }
}

#[test]
#[ignore = "needs a lab"]
fn regression_prim_on_a_modified_secondary_saves_the_last_primary() {
    let site = Site::serving();
    site.run("s1", STOP);
    fs::write(site.orders("s2"), "old").unwrap();
    let said = site.run("s1", "module prim app --server s2 --wait 30");
    assert_says(&said, "s1 saves its copy first");
    site.run("s1", "module start app --wait 30");
    site.wait_orders("s1", "old");
    assert_eq!(site.saved_orders("s1"), ["served"]);
}

/// The primary has written nothing alone, so its journal is empty.
#[test]
#[ignore = "needs a lab"]
fn regression_a_force_onto_a_restored_copy_saves_the_idle_primary() {
    let site = Site::serving();
    site.run("s2", "module stop app --wait 30");
    site.run("s1", "module stop app --wait 30");
    fs::write(site.orders("s2"), "old").unwrap();
    let force = "module prim app --server s2 --force";
    let plan = site.run("s2", &format!("{force} --dry-run"));
    assert_says(&plan, "s1 saves its copy first");
    assert!(!plan.contains("may still be serving"), "{plan}");
    let (_, epoch) = plan.split_once("--epoch ").unwrap();
    let (epoch, _) = epoch.split_once(' ').unwrap();
    site.run(
        "s2",
        &format!("{force} --epoch {epoch} --reason drill --wait 30"),
    );
    site.run("s1", "module start app --wait 30");
    site.wait_orders("s1", "old");
    assert_eq!(site.saved_orders("s1"), ["served"]);
}

#[test]
#[ignore = "needs a lab"]
fn regression_an_emptied_copy_does_not_start_beside_an_outdated_one() {
    let site = Site::serving();
    site.run("s2", "module stop app --wait 30");
    site.run("s1", "module stop app --wait 30");
    fs::remove_file(site.orders("s1")).unwrap();
    for command in ["module start app", "module start app --all"] {
        site.refuses(command, "all its files were removed");
    }
    site.run("s1", "module prim app --server s1 --wait 30");
    site.run("s2", "module start app --wait 30");
    assert_eq!(site.saved_orders("s2"), ["served"]);
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_start_at_boot_checks_the_copies() {
    let mut site = Site::serving_from_boot();

    // A restore on the last primary is not undone.
    site.run("s1", STOP);
    fs::write(site.orders("s1"), "restored").unwrap();
    site.reboot("s2");
    site.wait_boot_refused("module start app --all");
    site.run("s1", "module start app --all --wait 30");
    site.wait_no_boot_refused();
    site.wait_orders("s2", "restored");

    // Old files on the last secondary replace nothing silently.
    site.run("s1", STOP);
    fs::write(site.orders("s2"), "old").unwrap();
    site.reboot("s2");
    site.wait_says("s1", "module state app", "ALONE");
    site.run("s1", "module start app --wait 30");
    site.wait_orders("s1", "old");
    assert_eq!(site.saved_orders("s1"), ["restored"]);
}

#[test]
#[ignore = "needs a lab"]
fn a_start_at_boot_without_the_last_primary_warns_in_its_event() {
    let mut site = Site::serving_from_boot();
    site.run("s1", STOP);
    site.lab.power_cut("s1").unwrap();
    site.wait_says("s2", "status", "s1 is unreachable");
    site.reboot("s2");
    let warning = "risk: the copy of the last primary, s1, was not checked";
    site.wait_says("s2", "cluster events", warning);
}

#[test]
#[ignore = "needs a lab"]
fn the_alert_of_a_refused_start_ends_with_a_stop_or_start_on_that_server() {
    let mut site = Site::serving_from_boot();
    site.run("s1", STOP);
    fs::write(site.orders("s1"), "restored").unwrap();
    site.reboot("s2");
    site.wait_boot_refused("module start app --all");
    site.run("s1", "module stop app --server s2");
    site.wait_no_boot_refused();

    // The alert returns with the next boot, and lasts while only the other server runs the module.
    site.reboot("s2");
    site.wait_boot_refused("module start app --all");
    site.run("s1", "module start app --wait 30");
    site.wait_boot_refused("module start app --server s2");
    site.run("s1", "module start app --server s2 --wait 30");
    site.wait_no_boot_refused();
    site.wait_orders("s2", "restored");
}
