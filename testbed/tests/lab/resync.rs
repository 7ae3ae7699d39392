//! What the return of a server costs, on real daemons.

use crate::health::Site;

impl Site {
    /// The module `files` runs on s1. Its directory is a mount point on s2, and its `prestart` runs the file `hook`.
    pub(crate) fn with_files() -> Site {
        let site = Site::empty();
        let package = site.arena.lab().site().directory().join("files");
        site.shell("s1", &format!(
            r#"data=$PWD; mkdir files; seq 99999 | tee files/a files/b >/dev/null; mkdir -p {0}/bin {0}/conf; cd {0}
            echo "<safe><service mode='mirror'><rfs><replicated dir='$data/files'/></rfs><user/></service></safe>" >conf/userconfig.xml
            echo '#!/bin/sh' | tee bin/start_prim bin/stop_prim bin/prestart
            echo "cd $data; ls files >listed; [ ! -e hook ] || . ./hook" >>bin/prestart; chmod +x bin/*"#,
            package.display()
        ));
        site.shell("s2", "mkdir disk files; mount --bind disk files");
        site.run(&format!(
            "module install {} --servers s1,s2",
            package.display()
        ));
        site.run("module prim files --server s1 --wait 50");
        site.run("module second files --server s2 --wait 50");
        // An orderly stop makes a checkpoint.
        site.run("module stop files --server s2 --wait 50");
        site.run("module start files --server s2 --wait 50");
        site
    }

    fn restart_daemon(&mut self, server: &str) {
        self.arena.lab_mut().start_daemon(server).unwrap();
        self.arena.cluster().wait_answers(server).unwrap();
        self.until(server, "skcli module verify files >/dev/null 2>&1");
    }

    fn searches(&self, server: &str) -> usize {
        let log = self.arena.lab().site().server_log(server);
        std::fs::read_to_string(log)
            .unwrap()
            .matches("for offline changes before the resync")
            .count()
    }
}

#[test]
#[ignore = "needs a lab"]
fn a_return_after_a_daemon_crash_searches_the_copy_only_if_it_was_touched() {
    let mut site = Site::with_files();
    for (server, hook, searches) in [
        ("s2", "", 0),
        // The daemon makes a test write every 10 s.
        ("s1", "sleep 11", 0),
        ("s1", "echo mine >>files/a", 1),
    ] {
        let before = site.searches(server);
        site.shell(server, &format!("echo '{hook}' >hook"));
        site.arena.lab_mut().kill_daemon(server).unwrap();
        site.restart_daemon(server);
        assert_eq!(site.searches(server) - before, searches, "{server}: {hook}");
        assert!(
            site.run("module state files --json")
                .contains(r#""from_journals": true"#)
        );
    }
}
