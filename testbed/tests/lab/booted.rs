//! The main commands on booted systems. `long/protect` has the variations.

use testbed::guest::Image;

use crate::long::pair::Pair;

#[test]
#[ignore = "needs a lab"]
fn a_service_is_protected_survives_a_power_cut_and_is_released() {
    const READ: &str = "redis-cli get order | grep -x kept";
    let setup = "redis-cli config set appendonly yes appendfsync always; redis-cli config rewrite";
    let pair = Pair::boot(Image::Debian13, "redis-server", setup);
    pair.run(
        "s1",
        "skcli protect redis-server --name db --address 10.77.1.100 --yes",
    );
    pair.wait_healthy();
    pair.run("s1", "redis-cli set order kept");

    pair.cut("s1");
    pair.until("s2", &format!("ip address | grep -F 10.77.1.100 && {READ}"));

    pair.run("s2", "skcli unprotect db --yes");
    pair.until("s2", READ);
    pair.run(
        "s2",
        "! findmnt -S sidekick && ! skcli module list | grep -w db",
    );
}
