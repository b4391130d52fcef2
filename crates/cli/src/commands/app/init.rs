//! `floe app init`.

use crate::{
    args::app::InitArgs,
    commands::{build::DEFAULT_FILES, compose, source},
    output::{self, View},
};
use anyhow::{Context, anyhow, bail, ensure};
use std::{fs::File, io::Write, path::Path};

const FILE: &str = "jobs.nix";

pub(super) fn command(args: &InitArgs) -> anyhow::Result<View> {
    if let Some(file) = DEFAULT_FILES.iter().find(|file| Path::new(file).symlink_metadata().is_ok()) {
        bail!("{file} exists, and this command overwrites nothing");
    }
    ensure!(
        Path::new("Dockerfile").is_file(),
        "this directory has no Dockerfile; the manual's page on the short form shows an app with an image"
    );
    let name = args.name.clone().map_or_else(directory_name, Ok)?;
    let port = args.port.map_or_else(exposed_port, Ok)?;
    let text = include_str!("init.nix").replace("NAME", &name).replace("PORT", &port.to_string());
    File::create_new(FILE).and_then(|mut file| file.write_all(text.as_bytes())).with_context(|| format!("create {FILE}"))?;
    if compose::is_project("".as_ref()) {
        output::warning(&format!("floe deploy now reads {FILE} in place of the Compose project"));
    }
    Ok(View::line(format!("Wrote {FILE}: the app {name}, on port {port}. Add its host name there, and run floe deploy.")))
}

fn directory_name() -> anyhow::Result<String> {
    let directory = std::env::current_dir().context("find the working directory")?;
    let name = directory.file_name().unwrap_or_default().to_string_lossy().to_ascii_lowercase();
    let name = name.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect::<Vec<_>>().join("-");
    floe_model::app::check_name(&name).map_err(|reason| anyhow!("{reason}; name the app, as in floe app init shop"))?;
    Ok(name)
}

fn exposed_port() -> anyhow::Result<u16> {
    match Vec::from_iter(floe_compose::exposed_ports(&source::read_file("Dockerfile".as_ref())?)).as_slice() {
        [only] => Ok(*only),
        [] => bail!("the Dockerfile exposes no TCP port: name the app's, as in -port 8000"),
        several => bail!("the Dockerfile exposes the ports {several:?}: choose the one for HTTP with -port"),
    }
}
