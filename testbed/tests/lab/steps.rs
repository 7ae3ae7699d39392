//! Steps that the tests of several areas take on a [`Site`].

use crate::health::Site;

impl Site {
    #[track_caller]
    pub(crate) fn refuses(&self, command: &str, text: &str) {
        let output = self.fails(command);
        assert!(output.contains(text), "{command}: {output}");
    }

    #[track_caller]
    pub(crate) fn prints(&self, command: &str, text: &str) {
        let output = self.run(command);
        assert!(output.contains(text), "{command}: {output}");
    }

    pub(crate) fn until(&self, place: &str, condition: &str) {
        self.shell(place, &format!("until {condition}; do sleep 0.1; done"));
    }

    pub(crate) fn power_cycle(&mut self, server: &str) {
        self.arena.lab_mut().power_cut(server).unwrap();
        self.power_on(server);
    }

    pub(crate) fn power_on(&mut self, server: &str) {
        self.arena.lab_mut().power_on(server).unwrap();
        self.arena.lab_mut().start_daemon(server).unwrap();
        self.arena.cluster().wait_answers(server).unwrap();
        self.arena.wait_members().unwrap();
    }

    /// Waits for the alert about saved files on `server`, runs `check` in their set, and discards that.
    pub(crate) fn discard_replaced(&self, server: &str, check: &str) {
        let module = self.wait_for(&[&format!("files_replaced:web:{server}")]);
        let set = module["saved"][0]["directory"].as_str().unwrap();
        self.prints("status", set);
        self.shell(
            server,
            &format!("(cd {set}; {check}); skcli module diverged web --discard $(basename {set})"),
        );
    }

    /// The command that gives `web` these directories.
    pub(crate) fn configure(&self, directories: &[&str]) -> String {
        let (package, data) = (
            self.arena.lab().site().directory().join("web"),
            self.arena.lab().data_path(),
        );
        let listed = String::from_iter(
            directories
                .iter()
                .map(|it| format!(r#"<replicated dir="{}/{it}"/>"#, data.display())),
        );
        self.shell(
            "s1",
            &format!(
                "sed -i 's|<rfs>.*</rfs>|<rfs>{listed}</rfs>|' {}/conf/userconfig.xml",
                package.display()
            ),
        );
        format!("module config web {}", package.display())
    }
}
