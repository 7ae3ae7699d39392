//! `skcli apply` on the fresh machines of a lab.

mod maintenance;
mod promotion;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use testbed::cluster::observe::control_socket;
use testbed::lab::{self, Lab, Tiebreaker, Topology, topology};
use testbed::wait::{self, Finished};

const SECRET: &str = "6d1f0c9be2a44785a3c0f17d5e8b92c4";
const DEADLINE: Duration = Duration::from_secs(60);
const REFUSE_ONCE: &str = "nft 'add table inet once; add chain inet once in { type filter hook input priority 0; }; \
    add rule inet once in iifname != lo tcp dport 9453 limit rate 1/day burst 1 packets reject with tcp reset'";

/// Two daemons that are in no cluster, and the file that describes theirs.
struct Site {
    lab: Lab,
    file: String,
}

impl Site {
    fn new() -> Site {
        let mut lab = Lab::up(Topology::pair(None)).unwrap();
        let share = lab.share().unwrap();
        let mut text = "cluster: lab\nservers:\n".to_owned();
        for node in lab.topology().nodes.clone() {
            lab.start_daemon(&node.name).unwrap();
            text += &format!(
                "  - {{name: {}, address: {}}}\n",
                node.name,
                node.address(1).ip()
            );
        }
        text += &format!(
            "tiebreaker: {{store: {}}}\nmodules:\n  - {{name: app, template: mirror, set: {{address: {}, dir: {}/app}}}}\n",
            share.display(),
            topology::virtual_v4(),
            lab.data_path().display()
        );
        let mut site = Site {
            lab,
            file: String::new(),
        };
        site.file = site.write("cluster.yaml", &text);
        for server in ["s1", "s2"] {
            site.wait_daemon(server);
        }
        site
    }

    fn wait_daemon(&self, server: &str) {
        let socket = control_socket(&self.lab.root(server));
        let connect = || UnixStream::connect(&socket).map_err(|error| error.to_string());
        wait::until("the control socket", DEADLINE, connect).unwrap();
    }

    fn path(&self, name: &str) -> PathBuf {
        self.lab.site().directory().join(name)
    }

    fn write(&self, name: &str, text: &str) -> String {
        let path = self.path(name);
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        path.display().to_string()
    }

    /// `skcli` inside the server. Blanks separate the `words`.
    fn command(&self, server: &str, words: &str) -> Command {
        let skcli = lab::program("skcli").unwrap().display().to_string();
        let root = self.lab.root(server).display().to_string();
        let mut all = vec![skcli.as_str(), "--root", root.as_str()];
        all.extend(words.split(' '));
        self.lab.command(server, &all).unwrap()
    }

    fn try_run(&self, server: &str, words: &str) -> Finished {
        wait::run(&mut self.command(server, words), DEADLINE).unwrap()
    }

    fn run(&self, server: &str, words: &str) -> String {
        let finished = self.try_run(server, words);
        assert!(
            finished.is_success(),
            "{words} on {server}: {}",
            finished.summary()
        );
        assert!(!finished.summary().contains(SECRET));
        finished.stdout
    }

    fn shell(&self, server: &str, line: &str) {
        self.lab.shell_within(server, line, DEADLINE).unwrap();
    }

    /// Makes the file name its servers by host name.
    fn use_names(&self) {
        let (mut text, mut hosts) = (fs::read_to_string(&self.file).unwrap(), String::new());
        for node in &self.lab.topology().nodes {
            let (name, ip) = (&node.name, node.address(1).ip());
            text = text.replace(&format!(" {ip}}}"), &format!(" {name}.lab}}"));
            hosts += &format!("{ip} {name}.lab\n");
        }
        self.write("cluster.yaml", &text);
        let hosts = self.write("hosts", &hosts);
        for server in ["s1", "s2"] {
            self.shell(server, &format!("mount --bind {hosts} /etc/hosts"));
        }
    }

    fn apply_with(&self, secret: &str) -> String {
        let secret = self.write(&format!("secret-{}", &secret[..2]), secret);
        format!("apply {} --secret-file {secret}", self.file)
    }
}

#[track_caller]
fn assert_says(text: &str, words: &str) {
    assert!(text.contains(words), "no \"{words}\" in: {text}");
}

/// Goal: one file and one secret make a protected module in either order, and nothing else does. Method: two labs at once.
#[test]
#[ignore = "needs a lab"]
fn apply_makes_the_cluster_in_either_order() {
    needs::skip_if(testbed::cluster::missing_for(Some(Tiebreaker::Share)));
    std::thread::scope(|scope| {
        scope.spawn(second_first_and_cut_off);
        scope.spawn(first_first_and_again);
    });
}

fn first_first_and_again() {
    let site = Site::new();
    site.use_names();
    let bare = "  - {name: bare, template: mirror, set: {address: none, dir: none}}\n";
    let text = fs::read_to_string(&site.file).unwrap();
    site.write("cluster.yaml", &format!("{text}{bare}"));
    let apply = site.apply_with(SECRET);
    assert_says(
        &site.run("s1", &format!("{apply} --dry-run")),
        "would install app",
    );
    assert!(!site.try_run("s1", "cluster state").is_success());
    assert_says(&site.run("s1", &apply), "next: the same command on s2");

    let wrong = site.apply_with(&"ab".repeat(16));
    let refused = site.try_run("s2", &format!("{wrong} --wait 0"));
    assert_says(&refused.stderr, "does not expect s2");

    // s2 is added, and cannot keep its keys: the cluster is left as by a daemon that dies at that moment.
    let obstacle = site
        .lab
        .root("s2")
        .join("var/lib/sidekick/identity/ca.crt.new");
    fs::create_dir_all(&obstacle).unwrap();
    let cut_off = site.try_run("s2", &format!("{apply} --wait 0"));
    assert_says(&cut_off.stderr, "ca.crt");
    fs::remove_dir(&obstacle).unwrap();

    // The copy that has files leads, although it is the second in the file.
    let directory = site.lab.data_below("s2").join("app");
    fs::create_dir(&directory).unwrap();
    fs::write(directory.join("precious"), "kept").unwrap();
    let said = site.run("s2", &apply);
    assert_says(&said, "app: s2 starts first, because only it has files");
    assert_says(&said, "app runs on s1 and s2");
    assert_says(&said, "bare runs on s1 and s2\n");
    let copy = site.lab.data_below("s1").join("app/precious");
    assert_eq!(fs::read_to_string(copy).unwrap(), "kept");

    let exported = site.run("s1", "export");
    assert_says(&exported, "template: mirror");
    assert_says(&exported, "store:");
    assert_says(&exported, "DIR: none");
    assert_says(&exported, "s1.lab:9453");
    assert_says(&exported, "s2.lab:9453");
    let again = format!("apply {}", site.write("exported.yaml", &exported));
    for server in ["s1", "s2"] {
        assert_says(&site.run(server, &apply), "nothing was changed");
        assert_says(&site.run(server, &again), "nothing was changed");
        let log = fs::read_to_string(site.lab.server(server).unwrap().log()).unwrap();
        assert!(!log.is_empty() && !log.contains(SECRET));
        site.run(server, "cluster events");
    }

    let (module, data) = (site.path("more"), site.lab.data_path().join("more"));
    let new = format!(
        "module new more -t mirror -o {} --dir {} --set ADDRESS={} --install",
        module.display(),
        data.display(),
        topology::address_v4(1, 112)
    );
    assert_says(&site.run("s1", &new), "more runs on s1 and s2; connect to");
}

fn second_first_and_cut_off() {
    let mut site = Site::new();
    let apply = site.apply_with(SECRET);
    assert_says(&site.run("s2", &apply), "next: the same command on s1");

    // s2 refuses one connection, as if it made its cluster just after the look of s1. The wrong secret keeps s1 outside for what follows.
    site.shell("s2", REFUSE_ONCE);
    let wrong = site.apply_with(&"ab".repeat(16));
    let raced = site.try_run("s1", &format!("{wrong} --wait 2"));
    assert_says(&raced.stdout, "done: discard the new cluster");
    assert_says(
        &site.try_run("s1", "cluster state").stderr,
        "belongs to no cluster",
    );

    // `timeout` runs inside the server, so that it kills `skcli` itself, a little later each time.
    let skcli = lab::program("skcli").unwrap().display().to_string();
    let root = site.lab.root("s1").display().to_string();
    let mut cuts = 0;
    for after_ms in [20, 40, 60, 90, 130, 200, 300, 450, 700] {
        let line = format!("timeout -s KILL 0.{after_ms:03} {skcli} --root {root} {apply}");
        let words: Vec<&str> = line.split(' ').collect();
        let finished = site.lab.exec("s1", &words, DEADLINE).unwrap();
        cuts += u32::from(!finished.is_success());
    }
    assert!(cuts > 1, "only {cuts} runs were cut off");
    assert_says(&site.run("s1", &apply), "app runs on s1 and s2");

    // The first server of the file comes back without its state, beside the living cluster.
    site.lab.power_cut("s1").unwrap();
    fs::remove_dir_all(site.lab.root("s1").join("var/lib/sidekick")).unwrap();
    site.lab.power_on("s1").unwrap();
    site.lab.start_daemon("s1").unwrap();
    site.wait_daemon("s1");
    let refused = site.try_run("s1", &format!("{apply} --wait 0"));
    assert_says(&refused.stderr, "--replaces s1");
    assert_says(
        &site.try_run("s1", "cluster state").stderr,
        "belongs to no cluster",
    );
}
