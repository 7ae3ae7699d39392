//! Package updates in any order, with the real dpkg and a database of its own on each server.

use crate::health::{PROBE, START, Site};

/// Version N has the files `plugin` and `only-N`, and converts `orders.vN-1` as packages often do: copy, then remove. In between it
/// waits while the file `hold` exists. Version 3.1 changes nothing.
const PACKAGES: &str = r#"for version in 1 2 3 3.1; do
    n=${version%.1} top=build/$version
    mkdir -p $top/DEBIAN $top$PWD/web
    printf '%s\n' 'Package: shop' "Version: $version" 'Architecture: all' 'Maintainer: nobody' 'Description: a shop' >$top/DEBIAN/control
    echo $n | tee $top$PWD/web/plugin >$top$PWD/web/only-$n
    install /dev/stdin $top/DEBIAN/postinst <<END
#!/bin/sh -e
cd $PWD
chown -R 0:0 web
if dpkg --compare-versions "\$2" lt-nl $n && [ -e web/orders.v$((n - 1)) ]; then
    cp web/orders.v$((n - 1)) web/orders.v$n
    while [ -e hold ]; do touch copied; sleep 0.1; done
    rm web/orders.v$((n - 1))
fi
echo "\$2>$version" >>configured
END
    dpkg-deb -Znone -b $top shop-$version.deb
done"#;
const INCOMPLETE: &str = "update_incomplete:web";

impl Site {
    fn with_shop() -> Site {
        needs::programs(&["dpkg", "dpkg-deb"]);
        let site = Site::with("", PROBE, START);
        for server in ["s1", "s2"] {
            site.shell(server, PACKAGES);
            site.update(server, "1");
        }
        site.shell("s1", "echo first >web/orders.v1");
        site
    }

    fn dpkg(&self, server: &str, version: &str) -> String {
        let root = self.arena.lab().root(server).display().to_string();
        let hook = format!(
            "{} --root {root} package-hook",
            testbed::lab::program("skcli").unwrap().display()
        );
        format!(
            "mkdir -p {root}/var/lib/dpkg/{{info,updates}}; dpkg --admindir {root}/var/lib/dpkg --log /dev/null --pre-invoke '{hook}' --post-invoke '{hook} --done' -i shop-{version}.deb"
        )
    }

    /// Returns when the daemon has evaluated the update.
    fn update(&self, server: &str, version: &str) {
        self.shell(server, &self.dpkg(server, version));
        self.until(
            server,
            &format!(r#"grep '"run":null' {}"#, self.record(server)),
        );
    }

    /// Like apt, keeps its lock after `dpkg` has exited. Creates the file `killed` when it is killed.
    fn start_apt(&self, server: &str, dpkg: &str) {
        let lock = self
            .arena
            .lab()
            .root(server)
            .join("var/lib/dpkg/lock-frontend");
        let apt = "import fcntl, os, sys, time; f = open(sys.argv[1], 'w'); fcntl.lockf(f, fcntl.LOCK_EX); os.system(sys.argv[2]); time.sleep(100)";
        self.shell(server, &format!(r#"(DPKG_FRONTEND_LOCKED=1 /usr/bin/python3 -c "{apt}" {} "{dpkg} && touch exited" || touch killed) >/dev/null 2>&1 &"#, lock.display()));
        self.until(server, "test -e exited");
    }

    fn fail_over(&mut self) {
        self.arena.lab_mut().power_cut("s1").unwrap();
        self.wait_served_by("s2");
    }

    /// Builds `shop-NAME.deb`, the package NAME with one script.
    fn build(&self, server: &str, name: &str, script: &str, line: &str) {
        self.shell(server, &format!(r#"mkdir -p {name}/DEBIAN; sed 's/^Package: shop/Package: {name}/' build/1/DEBIAN/control >{name}/DEBIAN/control
            printf '%s\n' '#!/bin/sh -e' "cd $PWD" '{line}' | install /dev/stdin {name}/DEBIAN/{script}; dpkg-deb -b {name} shop-{name}.deb"#));
    }

    fn record(&self, server: &str) -> String {
        let root = self.arena.lab().root(server);
        format!("{}/var/lib/sidekick/package-updates.json", root.display())
    }

    #[track_caller]
    fn has_version(&self, server: &str, version: u32, orders: &str) {
        self.wait_for(&[]);
        assert_eq!(
            self.shell(server, "cd web; echo * $(cat plugin orders*)"),
            format!("only-{version} orders.v{version} plugin {version} {orders}\n")
        );
    }
}

#[test]
#[ignore = "needs a lab"]
fn an_update_reaches_the_data_in_either_order() {
    let site = Site::with_shop();
    site.update("s2", "2");
    site.wait_for(&[INCOMPLETE]);
    site.shell(
        "s2",
        "skcli module finish-update web 2>&1 | grep 'not the primary'",
    );
    site.update("s1", "2");
    site.has_version("s1", 2, "first");

    site.update("s2", "3");
    site.shell("s1", "echo second >>web/orders.v2");
    site.run("module swap web --wait 30");
    site.until("s1", "skcli module state -q web --server s1 | grep SECOND");
    site.update("s1", "3");
    site.wait_for(&[INCOMPLETE]);
    site.prints("status", "skcli module finish-update web    # on s2");
    // Ctrl-C in the middle of the conversion.
    site.shell("s2", "touch hold; set -m; skcli module finish-update web & until [ -e copied ]; do sleep 0.1; done; kill -INT -$!; wait; rm hold");
    site.wait_for(&[INCOMPLETE]);
    site.shell(
        "s2",
        "skcli module finish-update web; skcli module finish-update web | grep 'nothing to do'",
    );
    site.has_version("s2", 3, "first second");

    let saved = site.wait_for(&[])["saved"].take();
    site.update("s1", "3.1");
    assert_eq!(site.wait_for(&[])["saved"], saved);
}

#[test]
#[ignore = "needs a lab"]
fn a_failover_between_two_calls_of_dpkg_kills_their_caller() {
    let mut site = Site::with_shop();
    site.start_apt("s2", &site.dpkg("s2", "2").replace(" -i ", " --unpack "));
    site.fail_over();
    site.shell("s2", "rm killed");
    site.wait_for(&[INCOMPLETE]);
    // apt advises this, and it converts the data.
    site.shell(
        "s2",
        &site
            .dpkg("s2", "2")
            .replace("-i shop-2.deb", "--configure -a"),
    );
    site.until("s2", &format!(r#"grep '"run":null' {}"#, site.record("s2")));
    site.shell("s2", "skcli module finish-update web");
    assert_eq!(
        site.shell("s2", "cat configured web/plugin"),
        ">1\n1>2\n2\n"
    );
}

#[test]
#[ignore = "needs a lab"]
fn a_script_that_began_on_the_overlay_never_reaches_the_data() {
    let mut site = Site::with_shop();
    site.shell(
        "s2",
        &format!(
            "touch hold; ({} || touch killed) >/dev/null 2>&1 &",
            site.dpkg("s2", "2")
        ),
    );
    site.until("s2", "test -e copied");
    site.refuses("module swap web", "package manager is still running on s2");
    site.shell("s1", "echo second >>web/orders.v1");
    site.fail_over();
    site.shell("s2", "rm hold killed");
    site.shell(
        "s2",
        "test -e web/orders.v1; skcli module finish-update web",
    );
    site.power_on("s1");
    site.has_version("s2", 2, "first second");
}

#[test]
#[ignore = "needs a lab"]
fn updates_that_cannot_be_recorded_are_reported() {
    let site = Site::with_shop();
    let file = site.record("s2");
    site.shell("s2", &format!("mv {file} updates; mkdir {file}"));
    site.shell("s2", &site.dpkg("s2", "2"));
    site.wait_for(&["unchecked:web:s2"]);
    site.prints("status", "the package updates are not recorded");
    site.shell("s2", &format!("rmdir {file}; mv updates {file}"));
    site.wait_for(&[INCOMPLETE]);
}

#[test]
#[ignore = "needs a lab"]
fn the_scripts_run_once_and_from_the_version_of_the_data() {
    let site = Site::with_shop();
    site.update("s1", "2");
    site.update("s2", "3");
    site.until("s2", &format!(r#"grep '"from":"2"' {}"#, site.record("s2")));
    site.run("module swap web --wait 30");
    site.build("s2", "other", "postinst", "false");
    site.shell(
        "s2",
        &format!("{} || rm configured", site.dpkg("s2", "other")),
    );
    for outcome in ["dpkg failed", "nothing to do"] {
        site.shell(
            "s2",
            &format!("skcli module finish-update web 2>&1 | grep '{outcome}'"),
        );
    }
    assert_eq!(
        site.shell("s2", "cat configured web/orders.v3"),
        "2>3\nfirst\n"
    );
}

#[test]
#[ignore = "needs a lab"]
fn a_version_that_never_met_the_data_does_not_clear_the_alert() {
    let site = Site::with_shop();
    site.update("s2", "2");
    site.run("module swap web --wait 30");
    site.until(
        "s2",
        &format!(r#"grep '"was_primary":true' {}"#, site.record("s2")),
    );
    // As on a replacement that was installed before it joined.
    let root = site.arena.lab().root("s1");
    site.shell(
        "s1",
        &format!(
            "sed -i 's/^Version: 1/Version: 2/' {}/var/lib/dpkg/status; skcli package-hook --done",
            root.display()
        ),
    );
    site.run("module swap web --wait 30");
    site.shell(
        "s1",
        "for _ in 1 2 3 4; do sleep 1; skcli status | grep 'have not reached the data'; done",
    );
}

#[test]
#[ignore = "needs a lab"]
fn a_package_that_is_installed_just_after_a_failover_is_converted_once() {
    let mut site = Site::with_shop();
    site.build("s2", "other", "preinst", r#"touch waiting; while grep -q "overlay sidekick" /proc/self/mountinfo || ! touch web; do sleep 0.01; done"#);
    let both = site.dpkg("s2", "2").replace(" -i ", " -i shop-other.deb ");
    site.shell("s2", &format!("({both}) >/dev/null 2>&1 &"));
    site.until("s2", "test -e waiting");
    site.arena.lab_mut().power_cut("s1").unwrap();
    site.until("s2", &format!(r#"grep '"run":null' {}"#, site.record("s2")));
    site.shell(
        "s2",
        "skcli module finish-update web | grep 'nothing to do'",
    );
    assert_eq!(
        site.shell("s2", "cat configured web/orders.v2"),
        ">1\n1>2\nfirst\n"
    );
}

#[test]
#[ignore = "needs a lab"]
fn a_removal_by_an_unknown_package_is_reported() {
    let site = Site::with_shop();
    site.build("s2", "other", "postinst", "rm web/orders.v1");
    site.update("s2", "other");
    site.discard_replaced(
        "s2",
        "pwd | grep '/9000001$'; grep -x orders.v1 update/sidekick-changed-paths",
    );
    site.has_version("s1", 1, "first");
}

#[test]
#[ignore = "needs a lab"]
fn a_rolling_downgrade_reaches_the_data_after_a_directory_is_removed() {
    let site = Site::with_shop();
    for server in ["s1", "s2"] {
        site.update(server, "2");
        site.shell(server, "mkdir reports");
    }
    site.run(&site.configure(&["web", "reports"]));
    site.wait_for(&[]);
    site.update("s2", "1");
    site.run(&site.configure(&["web"]));
    site.until("s2", "skcli module swap web --wait 30");
    site.wait_for(&[INCOMPLETE]);
    site.shell("s2", "skcli module finish-update web; grep -x 1 web/plugin");
    site.wait_for(&[]);
}

#[test]
#[ignore = "needs a lab"]
fn scripts_run_in_the_order_of_dependencies_and_only_the_failed_one_is_repeated() {
    let site = Site::with_shop();
    site.build("s2", "addon", "preinst", "echo preinst >>configured");
    site.build(
        "s2",
        "addon",
        "postinst",
        "[ ! -e broken ]; echo postinst >>configured",
    );
    site.shell("s2", "echo 'Depends: shop (>= 2)' >>addon/DEBIAN/control; mkdir -p addon$PWD/web; touch addon$PWD/web/addon; dpkg-deb -b addon shop-addon.deb");
    site.update("s2", "2");
    site.update("s2", "addon");
    site.run("module swap web --wait 30");
    site.shell("s2", "mv configured broken; skcli module finish-update web 2>&1 | grep 'postinst failed'; rm broken; skcli module finish-update web");
    assert_eq!(
        site.shell("s2", "cat configured"),
        "preinst\n1>2\npostinst\n"
    );
}

#[test]
#[ignore = "needs a lab"]
fn an_interrupted_update_converts_once_and_from_the_version_of_the_data() {
    for (updated, follows_apt, conversions) in [
        ("s2", false, "1>3\n"),
        ("s1", false, "2>3\n"),
        ("s1", true, "1>3\n"),
    ] {
        let mut site = Site::with_shop();
        site.update(updated, "2");
        site.start_apt("s2", &site.dpkg("s2", "3").replace(" -i ", " --unpack "));
        site.fail_over();
        site.shell("s2", "rm configured");
        if follows_apt {
            site.wait_for(&[INCOMPLETE]);
            site.shell(
                "s2",
                &site
                    .dpkg("s2", "3")
                    .replace("-i shop-3.deb", "--configure -a"),
            );
        }
        site.shell("s2", "skcli module finish-update web");
        assert_eq!(site.shell("s2", "cat configured"), conversions);
    }
}

#[test]
#[ignore = "needs a lab"]
fn a_conversion_by_a_lost_primary_is_not_repeated() {
    const FINISH: &str = "skcli module finish-update web";
    for returns in [true, false] {
        let mut site = Site::with_shop();
        site.update("s2", "2");
        site.start_apt("s1", &site.dpkg("s1", "2"));
        site.fail_over();
        for (option, why) in [
            ("", "may have converted the data to shop 2"),
            ("--data-version shop=new", "not a package version"),
            ("--data-version shp=2", "no unfinished update of shp"),
        ] {
            site.shell(
                "s2",
                &format!("! {FINISH} {option} 2>refusal && grep '{why}' refusal"),
            );
        }
        if !returns {
            site.shell("s2", &format!("{FINISH} --data-version shop=2"));
        }
        site.power_on("s1");
        site.until("s2", FINISH);
        site.has_version("s2", 2, "first");
        assert_eq!(site.shell("s2", "cat configured"), ">1\n1>2\n");
    }
}
