//! Loads the inputs of `floe up`: one job file, or a directory of jobs with their volumes, variables and agent configuration.

use crate::{
    args::{JobFileArgs, VariableArgs},
    commands::{
        source::{self, Source},
        var, volume,
    },
};
use anyhow::{Context, ensure};
use floe_api::types::Variable;
use floe_model::{HostVolume, Job};
use std::path::{Path, PathBuf};

/// The inputs of `floe up`, all parsed and validated before the agent starts.
#[derive(Default)]
pub(super) struct Project {
    pub(super) agent_config: Vec<PathBuf>,
    pub(super) volumes: Vec<HostVolume>,
    pub(super) variables: Vec<Variable>,
    /// In file name order: each job as written, and with its defaults applied.
    pub(super) jobs: Vec<(Source, Job)>,
}

impl Project {
    pub(super) fn read(path: &Path, variables: &VariableArgs) -> anyhow::Result<Self> {
        let mut project = Self::default();
        if !path.is_dir() {
            project.add_job(path, variables)?;
            return Ok(project);
        }
        ensure!(
            variables.vars.is_empty() && variables.var_file.is_empty(),
            "-var and -var-file apply to a single job file: for a directory, set NOMAD_VAR_<name> in the environment"
        );
        let listed = path.read_dir().and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
        let mut files: Vec<PathBuf> = listed.with_context(|| format!("list {}", path.display()))?;
        files.sort();
        for file in files.iter().filter(|file| !file.is_dir()) {
            project.add(file, variables).with_context(|| file.display().to_string())?;
        }
        ensure!(!project.jobs.is_empty(), "{} has no job files (.hcl, .nomad, .nix or .json)", path.display());
        Ok(project)
    }

    fn add(&mut self, file: &Path, variables: &VariableArgs) -> anyhow::Result<()> {
        let name = file.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
        match name.split('.').collect::<Vec<_>>()[..] {
            ["", ..] | ["flake", "nix"] => {}
            ["agent", "hcl" | "json"] => self.agent_config.push(file.to_owned()),
            [_, .., "volume", "hcl" | "json"] => self.volumes.push(volume::read_spec(file)?),
            [_, .., "nv", "hcl" | "json"] => {
                let variable = var::read_spec(&format!("@{}", file.display()))?;
                ensure!(!variable.path.is_empty(), "the variable has no Path");
                self.variables.push(variable);
            }
            [_, .., "hcl" | "nomad" | "nix" | "json"] => self.add_job(file, variables)?,
            _ => {}
        }
        Ok(())
    }

    fn add_job(&mut self, file: &Path, variables: &VariableArgs) -> anyhow::Result<()> {
        let source = source::read(&JobFileArgs { file: file.to_owned(), json: false, variables: variables.clone() })?;
        let mut job = source.job.clone();
        floe_admission::validate(&mut job, &[])?;
        ensure!(self.jobs.iter().all(|(_, other)| other.id != job.id), "job {:?} is defined more than once", job.id);
        self.jobs.push((source, job));
        Ok(())
    }
}
