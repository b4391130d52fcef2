//! `floe job init`.

use crate::{args::authoring::InitArgs, output};
use anyhow::{Context, bail};
use floe_jobspec::Format;
use std::{fs::File, io::Write, process::ExitCode};

pub(super) fn command(args: &InitArgs) -> anyhow::Result<ExitCode> {
    let name = args.file.to_string_lossy();
    let example = match Format::from_path(&name) {
        Format::Hcl2 => include_str!("example.hcl"),
        Format::Nix => include_str!("example.nix"),
        Format::Json => bail!("create {name}: examples are HCL or Nix; `floe job run -output` converts one to JSON"),
    };
    let text: String = example.split_inclusive('\n').filter(|line| !(args.short && line.trim_start().starts_with('#'))).collect();
    File::create_new(&args.file).and_then(|mut file| file.write_all(text.as_bytes())).with_context(|| format!("create {name}"))?;
    output::line(format!("Example job file written to {name}"));
    Ok(ExitCode::SUCCESS)
}
