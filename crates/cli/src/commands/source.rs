//! Reads and parses job files, with their variable values.

use crate::{
    args::{JobFileArgs, VariableArgs},
    files::{SearchPath, SourceDir, read_stdin, read_text},
    output,
};
use anyhow::{Context, anyhow};
use floe_jobspec::{Format, Limits, NoFiles, ParseInput, VariableFile, Variables, limits::MAX_SOURCE_BYTES};
use floe_model::{Job, job::JobSubmission};
use std::path::Path;

/// Prefixes of the environment variables that set job file variables.
const ENV_PREFIXES: [&str; 2] = ["NOMAD_VAR_", "FLOE_VAR_"];

/// A parsed job and its source text.
pub(super) struct Source {
    pub(super) job: Job,
    pub(super) submission: JobSubmission,
}

/// Reads and parses a job file.
pub(super) fn read(args: &JobFileArgs) -> anyhow::Result<Source> {
    let name = args.file.to_string_lossy().into_owned();
    let text = if name == "-" { read_stdin_source()? } else { read_file(&args.file)? };
    let format = match () {
        () if args.json => Format::Json,
        () if name == "-" => Format::sniff(&text),
        () => Format::from_path(&name),
    };
    let variables = variables(&args.variables)?;
    let dir = (name != "-").then(|| SourceDir::containing(&args.file)).transpose().with_context(|| format!("directory of {name}"))?;
    let search_path = SearchPath::new(dir.as_ref());
    let files: &dyn floe_jobspec::Files = match (format, &dir) {
        (Format::Nix, Some(dir)) => dir,
        (Format::Nix, None) => &NoFiles,
        _ => &search_path,
    };
    let input = ParseInput { source: &text, name: &name, format, files, variables: variables.clone(), limits: Limits::default() };
    let parsed = floe_jobspec::parse(&input).map_err(|e| anyhow!("{e}"))?;
    for warning in &parsed.warnings {
        output::warning(&warning.to_string());
    }
    let submission = JobSubmission {
        source: text.clone(),
        format: parsed.format.as_str().to_owned(),
        variable_flags: variables.flags,
        variables: variables.files.iter().map(|f| f.text.as_str()).collect::<Vec<_>>().join("\n"),
    };
    Ok(Source { job: parsed.job, submission })
}

pub(super) fn read_file(path: &Path) -> anyhow::Result<String> {
    read_text(path, MAX_SOURCE_BYTES).with_context(|| format!("read file {}", path.display()))
}

pub(super) fn read_stdin_source() -> anyhow::Result<String> {
    read_stdin(MAX_SOURCE_BYTES)
}

fn variables(args: &VariableArgs) -> anyhow::Result<Variables> {
    let mut variables = Variables { strict: args.hcl2_strict, ..Variables::default() };
    for pair in &args.vars {
        let (name, value) = pair.split_once('=').ok_or_else(|| anyhow!("-var {pair:?}: write -var NAME=VALUE"))?;
        variables.flags.insert(name.trim().to_owned(), value.to_owned());
    }
    for path in &args.var_file {
        let name = path.to_string_lossy().into_owned();
        let text = read_text(path, MAX_SOURCE_BYTES).with_context(|| format!("read variable file {name}"))?;
        variables.files.push(VariableFile { name, text });
    }
    for prefix in ENV_PREFIXES {
        for (key, value) in std::env::vars_os() {
            if let (Some(key), Some(value)) = (key.to_str().and_then(|k| k.strip_prefix(prefix)), value.to_str()) {
                variables.environment.insert(key.to_owned(), value.to_owned());
            }
        }
    }
    Ok(variables)
}
