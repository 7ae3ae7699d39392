//! Applications of Debian, protected with printed commands only. docs/internals/testing.md describes their recipes.

use std::path::Path;
use std::time::Duration;

use testbed::guest::Image;
use testbed::wait;

use super::Pair;

const RECIPES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/guest/applications");
const EVENTUALLY: &str = r#"eventually() { local end=$((SECONDS + 90)); until "$@"; do ((SECONDS < end)) || return 1; sleep 0.5; done; }"#;
/// Runs each `module add` that the status advises, and succeeds once there is nothing to do.
const FOLLOW_ADVICE: &str = r"skcli cluster check >/tmp/status || { sed -n 's/^ *next: \(skcli module add .*\)    #.*/\1 --yes/p' /tmp/status | tee -a /tmp/advice | sh; cat /tmp/status; sleep 3; false; }";
/// An addition restarts its application, whose settings follow a minute later.
const ADVICE_DEADLINE: Duration = Duration::from_secs(240);

struct Recipe {
    name: String,
    text: String,
    address: String,
}

impl Recipe {
    fn read_all(round: &str) -> Vec<Recipe> {
        let entries = Path::new(RECIPES).join(round).read_dir().unwrap();
        let mut paths = Vec::from_iter(entries.map(|it| it.unwrap().path()));
        paths.sort();
        Vec::from_iter(paths.iter().zip(100..).map(|(path, host)| Recipe {
            name: path.file_name().unwrap().display().to_string(),
            text: std::fs::read_to_string(path).unwrap(),
            address: format!("10.77.1.{host}"),
        }))
    }

    fn packages(&self) -> &str {
        self.text
            .lines()
            .find_map(|it| it.strip_prefix("packages="))
            .unwrap()
            .trim_matches('\'')
    }

    fn install(&self, pair: &Pair) {
        let Recipe {
            name,
            text,
            address,
        } = self;
        pair.on_both(&format!("cat >/var/tmp/{name}.sh <<'RECIPE'\nset +o pipefail; MODULE={name} AT={address}\n{EVENTUALLY}\n{text}RECIPE"));
    }

    fn script(&self, commands: &str) -> String {
        format!(". /var/tmp/{}.sh; {commands}", self.name)
    }
}

fn run_round(round: &str) {
    let recipes = Recipe::read_all(round);
    let packages = Vec::from_iter(recipes.iter().map(Recipe::packages)).join("\n");
    let pair = Pair::with_packages(Image::Applications, &packages);
    recipes.iter().for_each(|it| it.install(&pair));
    let each = |server, commands| {
        recipes
            .iter()
            .for_each(|it| _ = pair.run(server, &it.script(commands)))
    };
    let verify = |server| {
        for recipe in &recipes {
            pair.until(
                server,
                &recipe.script("verify old; verify new; verify_change"),
            );
        }
    };
    let follow_advice = |server| {
        wait::until("a healthy cluster", ADVICE_DEADLINE, || {
            pair.attempt(server, FOLLOW_ADVICE)
        })
        .unwrap();
        pair.run(server, "touch /tmp/advice; sort -u /tmp/advice");
    };
    // The watcher sees none of this.
    each("s1", "AT=10.77.1.1; { setup; store old; } >/dev/null");
    pair.form_cluster();
    each(
        "s1",
        "skcli protect $units --name $MODULE --address $AT --yes ${options:-}",
    );
    each(
        "s1",
        "{ eventually verify old; store new; change; } >/dev/null",
    );
    follow_advice("s1");
    // Each server runs its own helper of Erlang, which package scripts need on the standby too.
    pair.run(
        "s2",
        "test ! -e /etc/systemd/system/epmd.service.d/zz-sidekick.conf",
    );
    pair.cut("s1");
    verify("s2");

    pair.power_on("s1");
    follow_advice("s2");
    let names = Vec::from_iter(recipes.iter().map(|it| it.name.as_str()));
    for batch in names.chunks(5) {
        let output = pair.run(
            "s2",
            &format!(
                "echo {} | xargs -n 1 -P 0 skcli module drill",
                batch.join(" ")
            ),
        );
        assert!(!output.contains("not recorded"), "{output}");
    }
    for recipe in &recipes {
        pair.on_both(&recipe.script("apt-get install --reinstall $packages"));
    }
    pair.run("s2", "logrotate -f /etc/logrotate.conf");
    verify("s2");
    pair.wait_healthy();
    pair.guest("s2").reboot().unwrap();
    verify("s1");
    pair.wait_healthy();
}

#[test]
#[ignore = "needs a lab"]
fn release_applications_of_round_0_keep_their_data_users_and_settings() {
    run_round("0");
}

#[test]
#[ignore = "needs a lab"]
fn release_applications_of_round_1_keep_their_data_users_and_settings() {
    run_round("1");
}

#[test]
#[ignore = "needs a lab"]
fn release_applications_of_round_2_keep_their_data_users_and_settings() {
    run_round("2");
}

#[test]
#[ignore = "needs a lab"]
fn release_applications_of_round_3_keep_their_data_users_and_settings() {
    run_round("3");
}
