//! Sets the `web_ui` cfg if the web UI bundle has been built, computes the build identifier, and selects a release build's linker options.

#[path = "src/revision.rs"]
mod revision;

use std::{env, fs, io, path::Path, process::Command};

/// Options that shrink the binary, but that not every toolchain has. Packed relocations need glibc 2.36; GNU ld cannot fold identical code.
const LINKER_OPTIONS: [&str; 2] = ["-Wl,-z,pack-relative-relocs", "-Wl,--icf=all"];

fn main() -> io::Result<()> {
    detect_ui();
    set_revision()?;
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

fn set_revision() -> io::Result<()> {
    let root = Path::new(&variable("CARGO_MANIFEST_DIR")).join("../..");
    let sources = revision::sources(&root)?;
    // Directories also hold tests, so watch only files. A new file is not compiled until one of these names it.
    for name in &sources {
        println!("cargo::rerun-if-changed={}", root.join(name).display());
    }
    println!("cargo::rustc-env=FLOE_REVISION={}", revision::hash(&root, &sources)?);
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
    let stamp = ui.join("dist/stamp");
    if stamp.exists() {
        println!("cargo::rustc-cfg=web_ui");
        println!("cargo::rerun-if-changed={}", stamp.display());
    } else {
        println!("cargo::rerun-if-changed={}", ui.display());
    }
}
