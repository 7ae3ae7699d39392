//! `skcli protect` on booted systems, with the distribution's own packages. `--no-capture` shows each command and its output.

mod applications;
mod cost;
mod databases;
mod faults;
mod following;
mod housekeeping;
mod no_loss;
mod recovery;
mod second_year;
mod services;
mod upgrade;

use testbed::guest::Image;
use testbed::lab::CLIENT;

use super::pair::{DEADLINE, Pair};

const PROTECT_SHOP: &str = "skcli protect shop.service postgresql --address 10.77.1.100 --yes";

#[test]
#[ignore = "needs a lab"]
fn in_the_console() {
    needs::programs(&["node", "chromium"]);
    let pair = Pair::boot(
        Image::Debian13,
        "postgresql",
        include_str!("protect/shop.sh"),
    );
    // Once the standby has a copy, the configuration changes on the primary.
    pair.run("s1", "echo hello >/etc/motto; systemd-run sh -c 'until skcli module state shop | grep -q SECOND..Ready; do sleep 1; done; echo THEME=dark >>/etc/shop/shop.env; skcli cluster check'");
    let link = pair.until(
        "s1",
        "skcli console open | grep -om 1 'https://[^ ]*#enter=[^ ]*'",
    );
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../console/tests/protect.js");
    let directory = format!("SIDEKICK_LAB={}", pair.lab.site().directory().display());
    let finished = pair
        .lab
        .exec(
            CLIENT,
            &[
                "env",
                &directory,
                "SIDEKICK_LAB_ADDRESSES={}",
                "node",
                script,
                &link,
            ],
            3 * DEADLINE,
        )
        .unwrap();
    assert!(
        finished.is_success(),
        "{}{}",
        finished.stdout,
        finished.stderr
    );
    pair.run(
        "s2",
        "grep THEME=dark /etc/shop/shop.env; grep hello /etc/motto",
    );
    pair.until("s1", "curl -fs localhost:8080; ! findmnt -S sidekick");
}
