//! The template `vm` with OVMF and swtpm. The machine is the shell of the firmware, which runs a script.

use super::DEADLINE;
use crate::scenario::arena::{Arena, ms_since};
use crate::scenario::figures::Figures;
use crate::wait;
use anyhow::ensure;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// Shows a variable, and then sets it to [`VALUE`].
const SCRIPT: &str = "@echo -off\r
dmpstore Kept -guid 5d1e6f0a-7c3b-4e2d-9a41-0b6c8d2f3e57\r
setvar Kept -guid 5d1e6f0a-7c3b-4e2d-9a41-0b6c8d2f3e57 -nv -bs =5A5A5A5A5A5A5A5A\r
echo BOOT-DONE\r
";
const VALUE: &str = "ZZZZZZZZ";
const TPM_STATE: &str = "vm/tpm/tpm2-00.permall";

/// Goal: after a power cut the machine has its UEFI variables and the same TPM on the other server.
pub(in crate::scenario) fn with_uefi(arena: &mut Arena) -> anyhow::Result<Figures> {
    let mut figures = Figures::default();
    let screen = arena.lab().site().directory().join("screen");
    install(arena, &screen)?;
    let shown = wait_booted(&screen)?;
    ensure!(!shown.contains(VALUE), "a new machine has it: {shown}");
    let first = fs::read(arena.lab().data_below("s1").join(TPM_STATE))?;

    fs::write(&screen, "")?;
    let cut = arena.lab_mut().power_cut("s1")?.done_ns;
    let shown = wait_booted(&screen)?;
    figures.set("booted_ms", ms_since(cut));
    ensure!(shown.contains(VALUE), "the variable is lost: {shown}");
    let second = fs::read(arena.lab().data_below("s2").join(TPM_STATE))?;
    // A TPM counts its starts.
    ensure!(first != second, "the TPM on s2 did not use its copy");
    ensure!(share_a_seed(&first, &second), "s2 has made a new TPM");

    arena.lab_mut().mend()?;
    arena.cluster().wait_answers("s1")?;
    let skcli = arena.cluster().skcli("s2")?;
    skcli.run(&["module", "stop", "vm", "--all", "--wait", "50"])?;
    skcli.run(&["module", "uninstall", "vm"])?;
    Ok(figures)
}

fn install(arena: &Arena, screen: &Path) -> anyhow::Result<()> {
    let lab = arena.lab();
    let site = lab.site().directory();
    let (package, stick) = (site.join("new-vm"), site.join("stick"));
    let directory = lab.data_path().join("vm");
    let (package, directory) = (package.display(), directory.display());
    for server in ["s1", "s2"] {
        let prepare = format!("rm -rf {package} {directory}; mkdir {directory}");
        arena.run(server, &prepare)?;
    }
    fs::create_dir_all(&stick)?;
    fs::write(stick.join("startup.nsh"), SCRIPT)?;
    fs::write(screen, "")?;
    let below = lab.data_below("s1").join("vm");
    fs::write(below.join("disk.img"), vec![0_u8; 1 << 20])?;
    let options = format!(
        "-chardev\nfile,id=screen,append=on,path={}\n-serial\nchardev:screen\n-drive\nif=virtio,format=raw,readonly=on,file=fat:{}\n",
        screen.display(),
        stick.display()
    );
    fs::write(below.join("options"), options)?;
    let skcli = arena.cluster().skcli("s1")?;
    let run = |command: &str| skcli.run(&command.split(' ').collect::<Vec<_>>());
    run(&format!(
        "module new vm --template vm -o {package} --set DIR={directory} BRIDGE=none MEMORY=256 GRACE=0 FIRMWARE=uefi TPM=yes"
    ))?;
    run(&format!("module install {package} -m vm --servers s1,s2"))?;
    run("module prim vm --server s1 --wait 50")?;
    run("module second vm --server s2 --wait 50")?;
    Ok(())
}

/// Returns what the machine has shown until the end of its script.
fn wait_booted(screen: &Path) -> anyhow::Result<String> {
    let look = || -> Result<String, String> {
        let bytes = fs::read(screen).map_err(|error| error.to_string())?;
        let shown = String::from_utf8_lossy(&bytes).replace('\x1b', "^");
        if shown.contains("BOOT-DONE") {
            Ok(shown)
        } else {
            Err(shown)
        }
    };
    Ok(wait::until("the end of the script", DEADLINE, look)?)
}

/// True when both states have the same 32 random bytes, as two TPMs never do.
fn share_a_seed(first: &[u8], second: &[u8]) -> bool {
    let is_random = |bytes: &[u8]| bytes.iter().collect::<BTreeSet<_>>().len() >= 28;
    first
        .windows(32)
        .any(|seed| is_random(seed) && second.windows(32).any(|other| other == seed))
}
