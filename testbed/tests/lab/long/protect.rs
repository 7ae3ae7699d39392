//! `skcli protect` on booted systems, with the distribution's own packages. `--no-capture` shows each command and its output.

mod applications;
mod checkers;
mod containers;
mod copying;
mod cost;
mod databases;
mod farms;
mod faults;
mod following;
mod hosts;
mod housekeeping;
mod no_loss;
mod recovery;
mod reports;
mod second_year;
mod services;
mod sites;
mod surroundings;
mod systems;
mod triggers;
mod upgrade;
mod witness;

use testbed::guest::Image;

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
    pair.browse("protect.js");
    pair.run(
        "s2",
        "grep THEME=dark /etc/shop/shop.env; grep hello /etc/motto",
    );
    pair.until("s1", "curl -fs localhost:8080; ! findmnt -S sidekick");
}
