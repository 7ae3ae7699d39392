//! Compiles the empty kernel programs of the farm bench with clang.

use std::process::Command;

const SOURCE: &str = "src/bench/farm/floors.c";

fn main() {
    println!("cargo::rerun-if-changed={SOURCE}");
    println!("cargo::rerun-if-env-changed=CLANG");
    let out = std::env::var("OUT_DIR").expect("cargo sets OUT_DIR");
    let status = Command::new(std::env::var_os("CLANG").unwrap_or("clang".into()))
        .args([
            "-target",
            "bpfel",
            "-O2",
            "-Wall",
            "-c",
            SOURCE,
            "-idirafter",
        ])
        .arg(format!("/usr/include/{}-linux-gnu", std::env::consts::ARCH))
        .arg(format!("-o{out}/floors.o"))
        .status();
    assert!(
        status.is_ok_and(|status| status.success()),
        "{SOURCE} needs clang and the headers of libbpf: run `make setup`"
    );
}
