//! A volume of GlusterFS with two replicas and its default settings, on the servers of the lab. It ends with them.

use crate::lab::Lab;
use crate::wait;
use std::path::Path;
use std::time::Duration;

const DEADLINE: Duration = Duration::from_secs(60);

pub(super) fn is_installed() -> bool {
    Path::new("/usr/sbin/glusterd").exists()
}

/// Mounts the volume on s1, as `gluster` in its data directory.
pub(super) fn mount(lab: &Lab) -> anyhow::Result<()> {
    let data = lab.data_path().display().to_string();
    let on = |server, script: &str| lab.shell_within(server, script, DEADLINE).map(drop);
    for server in ["s1", "s2"] {
        on(
            server,
            "for own in /var/lib/glusterd /var/log/glusterfs /run/gluster; do mkdir -p $own; mount -t tmpfs own $own; done; \
             glusterd -p /run/gluster/pid --xlator-option management.glusterd-sockfile=/run/gluster/control >/dev/null 2>&1",
        )?;
    }
    let gluster = "gluster --glusterd-sock=/run/gluster/control --mode=script";
    on("s1", &format!("{gluster} peer probe 10.77.1.2"))?;
    let create = format!(
        "{gluster} volume create bench replica 2 10.77.1.1:{data}/brick 10.77.1.2:{data}/brick force"
    );
    wait::until("the peer of GlusterFS", DEADLINE, || {
        on("s1", &create).map_err(|error| error.to_string())
    })?;
    on(
        "s1",
        &format!(
            "{gluster} volume start bench; mkdir {data}/gluster; mount -t glusterfs 10.77.1.1:/bench {data}/gluster"
        ),
    )
}
