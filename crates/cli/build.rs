//! Sets the `web_ui` cfg if the web UI bundle has been built.

use std::{env, path::Path};

fn main() {
    println!("cargo::rustc-check-cfg=cfg(web_ui)");
    let ui = Path::new(&env::var("CARGO_MANIFEST_DIR").unwrap_or_default()).join("../../ui");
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
