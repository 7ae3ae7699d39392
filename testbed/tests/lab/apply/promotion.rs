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

    fn wait_says(&self, command: &str, words: &str) {
        wait::until(words, DEADLINE, || {
            let said = self.try_run("s1", command).stdout;
            said.contains(words).then_some(()).ok_or(said)
        })
        .unwrap();
    }

    /// Waits for the alert about `server`, and returns `orders` of each tree that it has saved.
    fn saved_orders(&self, server: &str) -> Vec<String> {
        self.wait_says("status", &format!("accept writes_diverged:app:{server}:"));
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
fn regression_a_force_onto_a_restored_copy_saves_the_idle_primary() {
    let site = Site::serving();
    site.run("s2", "module stop app --wait 30");
    site.run("s1", "module stop app --wait 30");
    fs::write(site.orders("s2"), "old").unwrap();
    let force = "module prim app --server s2 --force";
    let plan = site.run("s2", &format!("{force} --dry-run"));
    assert_says(&plan, "s1 saves its copy first");
    assert!(!plan.contains("may be serving"), "{plan}");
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
fn regression_a_start_at_boot_checks_the_copies() {
    let mut site = Site::serving();
    let module = site.path("module");
    site.run(
        "s1",
        &format!("module config app --export {}", module.display()),
    );
    let file = module.join("conf/userconfig.xml");
    let text = fs::read_to_string(&file).unwrap();
    fs::write(&file, text.replace("<service ", "<service boot=\"on\" ")).unwrap();
    site.run("s1", &format!("module config app {}", module.display()));

    // A restore on the last primary is not undone.
    site.run("s1", STOP);
    fs::write(site.orders("s1"), "restored").unwrap();
    site.reboot("s2");
    site.wait_says("cluster events", "\"on\" is not followed");
    site.run("s1", "module start app --all --wait 30");
    site.wait_orders("s2", "restored");

    // Old files on the last secondary replace nothing silently.
    site.run("s1", STOP);
    fs::write(site.orders("s2"), "old").unwrap();
    site.reboot("s2");
    site.wait_says("module state app", "ALONE");
    site.run("s1", "module start app --wait 30");
    site.wait_orders("s1", "old");
    assert_eq!(site.saved_orders("s1"), ["restored"]);
}
