//! The settings of sysctl(8), by their paths below `/proc/sys`.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use super::{assignments, text_of};
use crate::error::{Context as _, Result};
use crate::tree;

const KERNEL: &str = "/proc/sys";
/// It sorts after `99-sysctl.conf`.
const KERNEL_FILE: &str = "/etc/sysctl.d/zz-sidekick.conf";
pub(super) const FORWARDING: [&str; 2] = ["net/ipv4/ip_forward", "net/ipv6/conf/all/forwarding"];
const NAMES_OF_SERVER: [&str; 2] = ["kernel/domainname", "kernel/hostname"];
/// The limits that installation guides raise with `sysctl -w`, each with the defaults of the kernel and of systemd. Most others are
/// derived from the hardware, so a difference would not show that anybody has chosen one.
const LIMITS: [(&str, &[&str]); 11] = [
    ("fs/aio-max-nr", &["65536", "1048576"]),
    ("fs/inotify/max_user_instances", &["128"]),
    ("kernel/sem", &["32000 1024000000 500 32000"]),
    ("net/core/rmem_max", &["212992", "4194304"]),
    ("net/core/somaxconn", &["4096"]),
    ("net/core/wmem_max", &["212992", "4194304"]),
    ("net/ipv4/ip_nonlocal_bind", &["0"]),
    ("net/ipv4/ip_unprivileged_port_start", &["1024"]),
    ("vm/max_map_count", &["65530", "1048576"]),
    ("vm/nr_hugepages", &["0"]),
    ("vm/overcommit_memory", &["0"]),
];

/// Those that an administrator has set, in a file or by hand.
pub(super) fn chosen() -> impl Iterator<Item = String> {
    let mut files = tree::children(Path::new("/etc/sysctl.d"));
    files.retain(|file| {
        file.extension()
            .is_some_and(|extension| extension == "conf")
    });
    files.push("/etc/sysctl.conf".into());
    let configured = files
        .into_iter()
        .flat_map(|file| Vec::from_iter(kernel_paths(&text_of(file))));
    let changed = LIMITS.into_iter().filter(|(path, defaults)| {
        read(path).is_some_and(|value| !defaults.contains(&value.as_str()))
    });
    configured.chain(changed.map(|(path, _)| path.to_owned()))
}

pub(super) fn read(path: &str) -> Option<String> {
    let file = Path::new(KERNEL).join(path);
    // The others are secrets of one server, such as `tcp_fastopen_key`.
    let is_public = file.metadata().is_ok_and(|file| file.mode() & 0o004 != 0);
    let value = fs::read_to_string(file).ok().filter(|_| is_public);
    value.map(|value| Vec::from_iter(value.split_whitespace()).join(" "))
}

/// Converts between a name such as `net.ipv4.conf.eth0/7.rp_filter` and its path.
pub(super) fn swap_separators(name: &str) -> String {
    let swapped = name.chars().map(|sign| match sign {
        '.' => '/',
        '/' => '.',
        other => other,
    });
    swapped.collect()
}

/// The paths of the kernel settings that `text` sets.
fn kernel_paths(text: &str) -> impl Iterator<Item = String> {
    let paths =
        assignments(text).map(
            |(name, _)| match name.chars().find(|sign| "./".contains(*sign)) {
                Some('.') => swap_separators(name),
                _ => name.trim_start_matches('/').to_owned(),
            },
        );
    paths.filter(|path| module::is_program_name(path) && !NAMES_OF_SERVER.contains(&path.as_str()))
}

/// The file is written only once the kernel has accepted the value. The value is withdrawn if it would not last.
pub(super) fn set(path: &str, value: &str) -> Result<()> {
    let (file, name) = (Path::new(KERNEL).join(path), swap_separators(path));
    let before = fs::read(&file).at("read", &file)?;
    fs::write(&file, format!("{value}\n")).at("write", &file)?;
    let text = text_of(KERNEL_FILE);
    let mut all = BTreeMap::from_iter(assignments(&text));
    all.insert(&name, value);
    let lines = String::from_iter(
        all.iter()
            .map(|(name, value)| format!("{name} = {value}\n")),
    );
    let text = format!(
        "# From the other server, by `skcli module match --host-settings`. These override all other files.\n{lines}"
    );
    tree::replace(Path::new(KERNEL_FILE), text.as_bytes())
        .inspect_err(|_| drop(fs::write(&file, before)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host_settings::Setting;

    #[test]
    fn a_file_of_sysctl_names_paths_below_proc() {
        let text = "# vm.swappiness = 1\r\n vm.max_map_count=1\r\n-net.ipv4.conf.eth0/7.rp_filter = 2\nnet/ipv4/conf/eth0.8/forwarding = 1\n\
            ; a = b\nkernel.hostname = s1\nnet/../../../etc/shadow = 1";
        let expected = [
            "vm/max_map_count",
            "net/ipv4/conf/eth0.7/rp_filter",
            "net/ipv4/conf/eth0.8/forwarding",
        ];
        assert_eq!(Vec::from_iter(kernel_paths(text)), expected);
        let setting = Setting::Kernel(expected[1].to_owned());
        assert_eq!(setting.to_string(), "net.ipv4.conf.eth0/7.rp_filter");
    }

    #[test]
    fn a_secret_of_the_kernel_is_not_read() {
        let is_read = |path: &str| read(path).is_some();
        assert!(is_read("net/ipv4/tcp_fastopen") && !is_read("net/ipv4/tcp_fastopen_key"));
    }
}
