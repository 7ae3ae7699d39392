//! Compiles the kernel programs with clang.

use std::process::{Command, ExitCode};

fn main() -> ExitCode {
    println!("cargo::rerun-if-changed=bpf");
    println!("cargo::rerun-if-env-changed=CLANG");
    let clang = std::env::var("CLANG").unwrap_or_else(|_| "clang".to_owned());
    let out = std::env::var("OUT_DIR").expect("cargo sets OUT_DIR");
    // Debian keeps `asm/types.h` in a folder that clang does not search for this target.
    let headers = format!("/usr/include/{}-linux-gnu", std::env::consts::ARCH);
    let compile = |name: &str| {
        let compiled = Command::new(&clang)
            .args(["-target", "bpfel", "-mcpu=v2", "-O2", "-g", "-Wall"])
            .args(["-fno-strict-aliasing", "-fdebug-compilation-dir=."])
            .args(["-idirafter", &headers, "-c", &format!("bpf/{name}.c"), "-o"])
            .arg(format!("{out}/{name}.o"))
            .status();
        match compiled {
            Ok(status) if status.success() => return true,
            Ok(status) => eprintln!("{clang} did not compile bpf/{name}.c: {status}"),
            Err(error) => eprintln!("cannot run {clang}: {error}"),
        }
        false
    };
    if ["calls", "filter", "replies", "socket_calls"]
        .into_iter()
        .all(compile)
    {
        return ExitCode::SUCCESS;
    }
    eprintln!("the farm filter needs clang and the headers of libbpf: run `make setup`");
    ExitCode::FAILURE
}
