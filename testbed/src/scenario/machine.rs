//! The template `vm`, with a machine that is nothing but a boot sector.

mod uefi;

pub(super) use uefi::with_uefi;

use super::arena::{Arena, ms_since};
use super::figures::Figures;
use crate::wait;
use anyhow::ensure;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const DEADLINE: Duration = Duration::from_secs(60);
/// A machine that has reported so many more writes runs.
const WRITES: usize = 5;

/// Counts in the first byte of the second sector, and reports each number when the disk has acknowledged it.
pub(crate) const COUNTER: &[&[u8]] = &[
    &[0x31, 0xc0, 0x8e, 0xd8, 0x8e, 0xc0, 0xfb], // ds = es = 0; sti
    &[0xbb, 0x00, 0x80, 0xb9, 0x02, 0x00, 0xb6, 0x00], // buffer 0x8000, sector 2, head 0
    &[0xb8, 0x01, 0x02, 0xcd, 0x13, 0x72, 0xfe], // read; stay here after an error
    &[0xfe, 0x07],                               // again: inc byte [bx]
    &[0xb8, 0x01, 0x03, 0xcd, 0x13, 0x72, 0xfe], // write; stay here after an error
    &[0x8a, 0x07, 0xe6, 0xe9],                   // the number goes to the debug console
    &[0xf4, 0xeb, 0xf0],                         // wait for the timer; jmp again
];

/// How the machine is started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Starter {
    /// The module runs QEMU itself.
    Qemu,
    /// The same, with emulated devices and a disk that is converted from VHDX.
    QemuFromVhdx,
}

impl Starter {
    /// Why this machine cannot run it, if it cannot.
    pub(super) fn missing(self) -> Option<String> {
        let lacks = |program| Command::new(program).arg("--version").output().is_err();
        if lacks("qemu-system-x86_64") {
            return Some("QEMU is not installed: tools/setup test".to_owned());
        }
        (self == Starter::QemuFromVhdx && lacks("qemu-img"))
            .then(|| "qemu-img is not installed: apt-get install qemu-utils".to_owned())
    }
}

/// Goal: a frozen QEMU is reported and restarted in time, without the grace period of an orderly stop.
pub(super) fn hangs(arena: &mut Arena) -> anyhow::Result<Figures> {
    let mut figures = Figures::default();
    let directory = arena.lab().site().directory();
    let (reports, package) = (directory.join("reports"), directory.join("patient"));
    install(arena, Starter::Qemu, &reports)?;
    wait_counting(&reports)?;
    let (skcli, path) = (arena.cluster().skcli("s1")?, package.display().to_string());
    skcli.run(&["module", "config", "vm", "--export", &path])?;
    arena.run(
        "s1",
        &format!(r#"sed -i '/macro name="GRACE"/s/"0"/"120"/' {path}/conf/userconfig.xml"#),
    )?;
    skcli.run(&["module", "config", "vm", &path])?;
    super::templates::recovers_from_a_hang(arena, "s1", &mut figures)?;
    wait_counting(&reports)?;
    // The boot sector ignores the power button.
    skcli.run(&["module", "config", "vm", "--restore", "v1"])?;
    skcli.run(&["module", "stop", "vm", "--all", "--wait", "50"])?;
    skcli.run(&["module", "uninstall", "vm"])?;
    std::fs::remove_dir_all(package)?;
    Ok(figures)
}

/// Goal: a machine keeps every acknowledged write over a switchover, a restart by its checker and a power cut. Method: all its
/// lives report to one file, in which no number may come again.
pub(super) fn virtual_machine(arena: &mut Arena, starter: Starter) -> anyhow::Result<Figures> {
    let mut figures = Figures::default();
    let reports = arena.lab().site().directory().join("reports");
    install(arena, starter, &reports)?;
    wait_counting(&reports)?;

    let skcli = arena.cluster().skcli("s1")?;
    let begun = wait::boot_ns();
    skcli.run(&["module", "swap", "vm", "--wait", "50"])?;
    wait_counting(&reports)?;
    figures.set("swap_ms", ms_since(begun));

    let (begun, root) = (wait::boot_ns(), arena.lab().root("s2"));
    let pause = format!(
        "cd $(find {} -name control.in -printf %h); pid=$(<pid); echo stop >control.in; tail -s 0.1 --pid=$pid -f /dev/null",
        root.display()
    );
    arena.run("s2", &pause)?;
    wait_counting(&reports)?;
    figures.set("restart_ms", ms_since(begun));

    arena.run("s2", "ip link show master br0 | grep tap")?;
    let cut = arena.lab_mut().power_cut("s2")?.done_ns;
    let numbers = wait_counting(&reports)?;
    figures.set("counts_again_ms", ms_since(cut));
    // A machine that ends between a write and its report leaves one number out.
    let goes_on = |pair: &[u8]| matches!(pair[1].wrapping_sub(pair[0]), 1 | 2);
    ensure!(
        numbers.windows(2).all(goes_on),
        "the machine lost writes: it counted {numbers:?}"
    );

    arena.lab_mut().mend()?;
    arena.cluster().wait_answers("s2")?;
    skcli.run(&["module", "stop", "vm", "--all", "--wait", "50"])?;
    skcli.run(&["module", "uninstall", "vm"])?;
    Ok(figures)
}

fn install(arena: &Arena, starter: Starter, reports: &Path) -> anyhow::Result<()> {
    let lab = arena.lab();
    let (package, directory) = (
        lab.site().directory().join("new-vm"),
        lab.data_path().join("vm"),
    );
    let (package, directory) = (package.display(), directory.display());
    for server in ["s1", "s2"] {
        let prepare = format!(
            "rm -rf {package} {directory}; mkdir {directory}; ip link show br0 || ip link add br0 type bridge"
        );
        arena.run(server, &prepare)?;
    }
    let settings = if starter == Starter::QemuFromVhdx {
        " FORMAT=qcow2 DEVICES=emulated"
    } else {
        ""
    };
    let skcli = arena.cluster().skcli("s1")?;
    let run = |command: &str| skcli.run(&command.split(' ').collect::<Vec<_>>());
    run(&format!(
        "module new vm --template vm -o {package} --set DIR={directory} BRIDGE=br0 MEMORY=16 GRACE=0{settings}"
    ))?;
    write_machine(arena, reports)?;
    if starter == Starter::QemuFromVhdx {
        // The boot sector never flushes, so its disk must have no write cache.
        arena.run(
            "s1",
            &format!(
                r"cd {directory}; qemu-img convert -f raw -O vhdx disk.img disk.vhdx
                qemu-img convert -f vhdx -O qcow2 disk.vhdx disk.img; rm disk.vhdx
                printf '%s\n' -global ide-hd.write-cache=off >>options"
            ),
        )?;
    }
    let hurry = r#"s|</service>|<failover handle_time="500" period="500"/>&|"#;
    arena.run(
        "s1",
        &format!("sed -i '{hurry}' {package}/conf/userconfig.xml"),
    )?;
    run(&format!("module install {package} -m vm --servers s1,s2"))?;
    run("module prim vm --server s1 --wait 50")?;
    run("module second vm --server s2 --wait 50")?;
    Ok(())
}

/// Puts the files of the machine into the copy of s1.
fn write_machine(arena: &Arena, reports: &Path) -> anyhow::Result<()> {
    let mut disk = COUNTER.concat();
    disk.resize(4 << 20, 0);
    disk[510..512].copy_from_slice(&[0x55, 0xaa]);
    let below = arena.lab().data_below("s1").join("vm");
    fs::write(below.join("disk.img"), disk)?;
    fs::write(reports, "")?;
    fs::set_permissions(reports, fs::Permissions::from_mode(0o666))?;
    let options = format!(
        "-chardev\nfile,id=reports,append=on,path={}\n-device\nisa-debugcon,chardev=reports\n",
        reports.display()
    );
    Ok(fs::write(below.join("options"), options)?)
}

/// Returns all numbers that were reported.
fn wait_counting(reports: &Path) -> anyhow::Result<Vec<u8>> {
    let before = fs::read(reports)?.len();
    Ok(wait::until("writes of the machine", DEADLINE, || {
        let numbers = fs::read(reports).map_err(|error| error.to_string())?;
        let seen = format!("{} writes, {before} before", numbers.len());
        (numbers.len() >= before + WRITES)
            .then_some(numbers)
            .ok_or(seen)
    })?)
}
