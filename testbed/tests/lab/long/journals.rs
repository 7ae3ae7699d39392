//! Damaged journals, on real daemons.

use crate::health::Site;

/// Damages one file of the journal in the working directory. Most of each file is padding, so it aims at the rest.
const DAMAGE: &str = r#"
import glob, os, random, sys
random.seed(sys.argv[1])
[database] = glob.glob('dirty-blocks/*/db')
path = random.choice([database] * 4 + ['journal'] + sorted(filter(os.path.isfile, glob.glob('dirty-blocks/*/*'))))
data = bytearray(open(path, 'rb').read())
at = random.choice([it for it in range(1, len(data)) if data[it] != data[it - 1]])
size = 1 << random.randrange(10)
new = random.choice([bytes([data[at] ^ 1 << random.randrange(8)]), random.randbytes(size), bytes(size), bytes([255]) * size, None])
open(path, 'wb').write(data[:at] + (new + data[at + len(new):] if new else b''))
"#;

#[test]
#[ignore = "needs a lab"]
fn two_hundred_damaged_journals_end_with_equal_copies_and_a_running_daemon() {
    let mut site = Site::with_files();
    let state = site
        .arena
        .lab()
        .root("s1")
        .join("var/lib/sidekick/modules/files");
    let mut full_resyncs = 0;
    for round in 0..200 {
        site.run("module stop files --server s2 --wait 50");
        for save in 0..=round % 2 {
            site.run("module start files --server s1 --wait 50");
            // Because of the rename, the stop saves the marks in the database.
            site.shell("s1", &format!("cd files; mv b* b{round}-{save}; echo {round} | dd of=a bs=8K seek={save} conv=notrunc"));
            site.run("module stop files --server s1 --wait 50");
        }
        site.shell(
            "s1",
            &format!("cd {}; python3 -c \"{DAMAGE}\" {round}", state.display()),
        );
        site.run("module start files --server s1 --wait 50");
        site.run("module start files --server s2 --wait 50");
        site.run("module verify files");
        assert!(!site.arena.lab_mut().daemon_has_ended("s1").unwrap());
        full_resyncs += u32::from(
            site.run("module state files --json")
                .contains(r#""from_journals": false"#),
        );
    }
    assert!(full_resyncs > 100, "{full_resyncs}");
}
