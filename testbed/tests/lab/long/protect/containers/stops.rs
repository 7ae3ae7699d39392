//! A stop of one container, or a signal that is none, does not end the supervision.

use super::{DOCKER, Engine, PODMAN, PROTECT, UP, boot};

fn supervision_continues(engine: Engine) {
    let pair = boot(engine);
    // No restart policy hides the crashes.
    pair.run(
        "s1",
        &format!(
            "echo 'services: {{db: {{restart: \"no\"}}}}' >/srv/shop/docker-compose.override.yml
        {UP}; {PROTECT}"
        ),
    );
    pair.wait_healthy();
    let crash = "kill -KILL $(engine inspect -f '{{.State.Pid}}' $(id-of db))";
    let serves = "curl -fsm 5 10.77.1.100:8080/cgi-bin/order | grep -x '[0-9]\\+'";

    pair.run(
        "s1",
        "engine kill --signal HUP $(id-of db); date +%s >/root/reloaded",
    );
    pair.until(
        "s1",
        r#"grep '"is_signalled": *true' /var/lib/sidekick-containers/shop/containers.json"#,
    );
    // An exit within the stop timeout of 10 s would count as the result of that signal.
    pair.until("s1", "[ $(($(date +%s) - $(cat /root/reloaded))) -gt 12 ]");
    pair.run("s1", crash);
    pair.wait_reported("s1", "1 has exited with status 137");
    pair.until("s1", serves);
    pair.wait_healthy();

    pair.run("s1", "engine kill --signal CONT $(id-of worker)");
    pair.until(
        "s1",
        r#"grep '"is_signalled": *true' /var/lib/sidekick-containers/shop/containers.json"#,
    );
    pair.run("s1", "engine stop $(id-of worker)");
    pair.wait_reported("s1", "1 was stopped");
    pair.run("s1", crash);
    pair.wait_reported("s1", "1 has exited with status 137");
    pair.until("s1", serves);
    pair.run(
        "s1",
        "engine inspect -f '{{.State.Running}}' $(id-of worker) | grep false",
    );
}

#[test]
#[ignore = "needs a lab"]
fn regression_the_supervision_of_docker_continues() {
    supervision_continues(DOCKER);
}

#[test]
#[ignore = "needs a lab"]
fn regression_the_supervision_of_podman_continues() {
    supervision_continues(PODMAN);
}
