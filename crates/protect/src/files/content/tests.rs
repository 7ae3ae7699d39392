//! `www` plays both servers in turn: it is `source` while that is read, and `target` while that is written.

use super::*;

struct Site(tempfile::TempDir);

impl Site {
    fn after(script: &str) -> Site {
        let site = Site(tempfile::tempdir().unwrap());
        site.sh(&format!("mkdir source target; {script}"));
        site
    }

    fn sh(&self, script: &str) {
        let mut shell = std::process::Command::new("sh");
        let status = shell
            .args(["-ec", script])
            .current_dir(self.0.path())
            .status();
        assert!(status.unwrap().success(), "{script}");
    }

    fn on<T>(&self, server: &str, task: impl FnOnce(&Path) -> T) -> T {
        let [real, www] = [server, "www"].map(|it| self.0.path().join(it));
        fs::rename(&real, &www).unwrap();
        let output = task(self.0.path());
        fs::rename(www, real).unwrap();
        output
    }

    /// Runs `meanwhile` after the listing.
    fn copy(&self, replaces: bool, meanwhile: &str) -> Result<Vec<String>> {
        let matching = Matching {
            content: [self.0.path().join("www")].into(),
            ..Matching::default()
        };
        let wanted = self.on("source", |root| ListContent(matching.clone()).run(root))?;
        self.sh(meanwhile);
        let begin = |removes| BeginCopy {
            removes,
            module: "web".to_owned(),
            matching: matching.clone(),
            wanted: wanted.clone(),
            replaces,
            backup: "saved".into(),
            is_dry_run: false,
        };
        let mut plan = self.on("target", |root| begin(false).run(root))?;
        let mut offset = 0;
        while !plan.needed.is_empty() {
            let files = Vec::from_iter(
                plan.needed
                    .iter()
                    .map(|it| (it.clone(), wanted.files[it].clone())),
            );
            let parts = self.on("source", |root| ReadContent { files, offset }.run(root))?;
            plan.needed
                .drain(..parts.iter().filter(|it| it.next_offset.is_none()).count());
            offset = parts.last().and_then(|it| it.next_offset).unwrap_or(0);
            self.on("target", |root| WriteContent(parts).run(root))?;
            self.sh("test ! -L target/current || test -s target/current/index");
        }
        self.on("target", |root| begin(true).run(root))?;
        Ok(Vec::from_iter(
            plan.kept.iter().map(|it| tree::name(it).to_owned()),
        ))
    }
}

const EQUAL: &str = "diff -r --no-dereference source target";

#[test]
fn the_first_copy_saves_what_it_replaces_and_later_ones_follow_every_kind_of_change() {
    let site = Site::after("head -c 9000000 /dev/urandom >source/video; mkdir source/a; echo new >source/index; : >source/a/b; ln -s a source/l
        echo older >target/index; echo own >target/extra");
    assert_eq!(site.copy(false, ":"), Ok(Vec::new()));
    site.sh(&format!("{EQUAL}; grep -qx older saved/$PWD/www/index; grep -qx own saved/$PWD/www/extra; rm -r saved"));
    site.sh("cd source; rm -r a video; echo file >a; mkdir video; : >video/1; echo NEW >index; chmod 750 .; ln -sfn video l");
    assert_eq!(site.copy(false, ":"), Ok(Vec::new()));
    site.sh(&format!("{EQUAL}; test ! -e saved; test $(stat -c %a target) = 750; test \"$(stat -c %y source/index)\" = \"$(stat -c %y target/index)\""));
}

#[test]
fn an_upload_on_another_server_stays_until_an_operator_replaces_it() {
    let site = Site::after("mkdir source/old; echo 1 >source/index; echo 1 >source/page");
    site.copy(false, ":").unwrap();
    site.sh("echo upload >target/old/photo; echo edit >target/page; rmdir source/old; echo 22 | tee source/index >source/page");
    for _ in 0..2 {
        assert_eq!(site.copy(false, ":").unwrap(), ["photo", "page"]);
        site.sh("cmp source/index target/index; grep -qx upload target/old/photo; grep -qx edit target/page");
    }
    site.copy(true, ":").unwrap();
    site.sh(&format!(
        "{EQUAL}; grep -qx upload saved/$PWD/www/old/photo; grep -qx edit saved/$PWD/www/page"
    ));
}

#[test]
fn an_empty_source_removes_nothing_and_a_changing_file_waits_for_the_next_copy() {
    let site = Site::after("echo 1 >source/a; echo 1 >source/b");
    site.copy(false, "echo 22 >source/a").unwrap();
    site.sh("test \"$(ls -A target)\" = b");
    site.copy(false, ":").unwrap();
    site.sh(&format!("{EQUAL}; rm source/*"));
    assert!(
        site.copy(false, ":")
            .unwrap_err()
            .why
            .contains("is empty or unmounted on the source")
    );
    site.sh("test -e target/a");
    site.copy(true, ":").unwrap();
    site.sh(&format!("{EQUAL}; grep -qx 22 saved/$PWD/www/a"));
}

#[test]
fn a_link_to_a_release_always_leads_to_its_files() {
    let release = |number| {
        format!(
            "cd source; rm -rf release*; mkdir release{number}; head -c 9000000 /dev/zero >release{number}/index; ln -sfn release{number} current"
        )
    };
    let site = Site::after(":");
    for number in [1, 2] {
        site.sh(&release(number));
        site.copy(false, ":").unwrap();
        site.sh(EQUAL);
    }
}

#[test]
fn the_record_of_0_4_is_read() {
    let received: Received =
        serde_json::from_str(r#"{"/var/www":[7,18446744073709551615]}"#).unwrap();
    assert!(received[Path::new("/var/www")].contains(&u64::MAX));
}

#[test]
#[ignore = "needs root"]
fn regression_the_files_of_a_volume_that_the_source_has_unmounted_stay() {
    needs::root();
    let site = Site::after(
        "mkdir disk source/media; echo 1 >source/index; echo 1 >disk/photo; mount --bind disk source/media",
    );
    let copied = site.copy(false, ":");
    site.sh("umount source/media; : >source/media/placeholder");
    copied.unwrap();
    assert!(
        site.copy(false, ":")
            .unwrap_err()
            .why
            .contains("media has files, but is empty or unmounted on the source")
    );
    site.sh("test -s target/media/photo");
    site.copy(true, ":").unwrap();
    site.sh(&format!("{EQUAL}; test -s saved/$PWD/www/media/photo"));
}
