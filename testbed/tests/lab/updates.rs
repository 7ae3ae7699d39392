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
        let file = self
            .arena
            .lab()
            .root(server)
            .join("var/lib/sidekick/package-updates.json");
        self.until(server, &format!(r#"grep '"run":null' {}"#, file.display()));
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
fn an_update_reaches_the_data_in_either_order() {
    let site = Site::with_shop();
    site.update("s2", "2");
    site.wait_for(&[INCOMPLETE]);
    site.refuses("module finish-update web", "not the primary");
    site.update("s1", "2");
    site.has_version("s1", 2, "first");

    site.update("s2", "3");
    site.shell("s1", "echo second >>web/orders.v2");
    site.run("module swap web --wait 30");
    site.until("s1", "skcli module state -q web --server s1 | grep SECOND");
    site.update("s1", "3");
    site.wait_for(&[INCOMPLETE]);
    site.prints("status", "skcli module finish-update web    # on s2");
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
    site.arena.lab_mut().power_cut("s1").unwrap();
    site.wait_served_by("s2");
    site.shell("s2", "rm hold killed");
    site.wait_for(&[INCOMPLETE]);
    site.shell(
        "s2",
        "test -e web/orders.v1; skcli module finish-update web",
    );
    site.power_on("s1");
    site.has_version("s2", 2, "first second");
}
