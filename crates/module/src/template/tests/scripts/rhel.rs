//! The scripts with the paths of the RHEL family. The scenario `templates_rhel` runs real applications in that layout.

use super::Server;
use crate::template::Template;

/// A server whose scripts find no application of this machine, and the paths of RHEL below its own directory.
fn rhel_server(template: &str, programs: &[(&str, &str)]) -> Server {
    let server = Server::with(template, programs);
    let root = server.path("").display().to_string();
    for (path, _) in Template::named(template).unwrap().files {
        let path = format!("package/{path}");
        let mut text = server
            .read(&path)
            .replace("command -v", &format!("PATH={root}programs command -v"));
        for place in [
            "/etc/debian_version",
            "/usr/lib/",
            "/usr/libexec/",
            "/usr/pgsql-",
            "/usr/bin/postgres",
        ] {
            text = text.replace(place, &format!("{root}{place}"));
        }
        server.write(&path, &text);
    }
    server
}

#[test]
fn a_missing_application_is_installed_with_dnf() {
    for (template, script, package) in [
        ("compose", "start_prim", "podman"),
        ("firebird", "start_prim", "firebird"),
        ("mariadb", "start_prim", "mariadb-server"),
        ("nfs", "start_prim", "nfs-ganesha"),
        ("nginx", "start_prim", "nginx"),
        ("nginx-farm", "start_both", "nginx"),
        ("ocf", "start_prim", "resource-agents"),
        ("postgresql", "start_prim", "postgresql-server"),
        ("redis", "start_prim", "redis"),
        ("samba", "start_prim", "samba"),
        ("vm", "start_prim", "qemu-kvm"),
    ] {
        let variables = [("AGENT", "ocf:heartbeat:anything"), ("TIMEOUT", "1")];
        let (is_started, output) = rhel_server(template, &[]).run(script, &variables);
        assert!(!is_started && !output.contains("apt-get"), "{output}");
        assert!(
            output.contains(&format!("dnf install {package}")),
            "{output}"
        );
    }
}

#[test]
fn postgresql_uses_only_the_version_of_its_data() {
    let server = rhel_server("postgresql", &[("find", "")]);
    server.write("usr/bin/postgres", "echo 'postgres (PostgreSQL) 13.20'");
    for version in [16, 17] {
        server.write(&format!("usr/pgsql-{version}/bin/postgres"), "");
        server.write(
            &format!("usr/pgsql-{version}/bin/pg_ctl"),
            &format!("echo started {version}"),
        );
    }
    for (version, expected) in [
        ("16\n", "started 16"),
        ("15\n", "PostgreSQL 15 is not installed"),
    ] {
        server.write("data/data/PG_VERSION", version);
        let (_, output) = server.run("start_prim", &[]);
        assert!(output.contains(expected), "{output}");
    }
}

#[test]
fn a_farm_runs_as_the_user_nginx() {
    let server = rhel_server("nginx-farm", &[("nginx", "")]);
    let pages = server.path("data").display().to_string();
    let (is_started, output) =
        server.run("start_both", &[("DIR", &pages), ("SAFEUSERCONF", &pages)]);
    assert!(is_started, "{output}");
    assert!(server.read("state/run/nginx.conf").contains("user nginx;"));
}

#[test]
fn a_machine_starts_with_qemu_kvm() {
    let server = rhel_server("vm", &[]);
    server.write("usr/libexec/qemu-kvm", "echo started");
    server.write("data/disk.img", "");
    let variables = [
        ("BRIDGE", "none"),
        ("FORMAT", "raw"),
        ("MEMORY", "16"),
        ("CPUS", "1"),
    ];
    let (is_started, output) = server.run("start_prim", &variables);
    assert!(is_started && output.contains("started"), "{output}");
}

#[test]
fn nginx_takes_over_from_a_debian_server() {
    let server = rhel_server("nginx", &[("nginx", "")]);
    server.write("etc/debian_version", "");
    assert!(server.run("start_prim", &[]).0);
    std::fs::remove_file(server.path("etc/debian_version")).unwrap();
    assert!(server.run("start_prim", &[]).0);
    let settings = server.read("data/nginx.conf") + &server.read("data/sidekick-user.conf");
    assert!(
        settings.contains("user nginx;") && !settings.contains("www-data"),
        "{settings}"
    );
}
