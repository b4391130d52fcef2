//! Sets the `web_ui` cfg if the web UI bundle has been built, and selects the linker options of a release build.

use std::{env, fs, io, path::Path, process::Command};

/// Options that shrink the binary, but that not every toolchain has. Packed relocations need glibc 2.36; GNU ld cannot fold identical code.
const LINKER_OPTIONS: [&str; 2] = ["-Wl,-z,pack-relative-relocs", "-Wl,--icf=all"];

fn main() -> io::Result<()> {
    detect_ui();
    // A cross build cannot run the probe.
    if variable("PROFILE") == "release" && variable("HOST") == variable("TARGET") {
        for option in LINKER_OPTIONS {
            if links_and_runs(option)? {
                println!("cargo::rustc-link-arg-bins={option}");
            }
        }
    }
    Ok(())
}

fn variable(name: &str) -> String {
    env::var(name).unwrap_or_default()
}

/// Whether an empty program works when this build's toolchain links it with `option`.
fn links_and_runs(option: &str) -> io::Result<bool> {
    let program = Path::new(&variable("OUT_DIR")).join("probe");
    let source = program.with_extension("rs");
    fs::write(&source, "fn main() {}")?;
    let mut rustc = Command::new(variable("RUSTC"));
    rustc.args(variable("CARGO_ENCODED_RUSTFLAGS").split('\x1f').filter(|flag| !flag.is_empty()));
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    rustc.arg(format!("-Clink-arg={option}")).arg(source).arg("-o").arg(&program);
    Ok(rustc.output()?.status.success() && Command::new(program).output()?.status.success())
}

fn detect_ui() {
    println!("cargo::rustc-check-cfg=cfg(web_ui)");
    let ui = Path::new(&variable("CARGO_MANIFEST_DIR")).join("../../ui");
    // Watch only the stamp file, which is written once. rustc tracks the bundle itself, so a changed bundle rebuilds the binary but not the
    // tests.
    let stamp = ui.join("dist/stamp");
    if stamp.exists() {
        println!("cargo::rustc-cfg=web_ui");
        println!("cargo::rerun-if-changed={}", stamp.display());
    } else {
        println!("cargo::rerun-if-changed={}", ui.display());
    }
}
