//! Loads the inputs of `floe up`: one job file, or a directory of jobs with their volumes, variables and agent configuration.

use crate::{
    args::VariableArgs,
    commands::{
        job::message_prefix,
        source::{self, Role, SharedFiles, Source},
        var, volume,
    },
};
use anyhow::{Context, anyhow, ensure};
use floe_api::types::Variable;
use floe_model::{HostVolume, Job};
use std::path::{Path, PathBuf};

/// The inputs of `floe up`, all parsed and validated before the agent starts.
#[derive(Default)]
pub(super) struct Project {
    pub(super) agent_config: Vec<PathBuf>,
    pub(super) volumes: Vec<HostVolume>,
    pub(super) variables: Vec<Variable>,
    /// The jobs of each file, in file name order: as written, and with their defaults applied.
    pub(super) job_files: Vec<Vec<(Source, Job)>>,
}

impl Project {
    pub(super) fn read(path: &Path, variables: &VariableArgs) -> anyhow::Result<Self> {
        let mut project = Self::default();
        if !path.is_dir() {
            project.add_jobs(path, variables)?;
            return Ok(project);
        }
        ensure!(
            variables.vars.is_empty() && variables.var_file.is_empty(),
            "-var and -var-file apply to a single job file: for a directory, set NOMAD_VAR_<name> in the environment"
        );
        let listed = path.read_dir().and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
        let mut files: Vec<PathBuf> = listed.with_context(|| format!("list {}", path.display()))?;
        files.sort();
        files.retain(|file| !file.is_dir());
        let mut shared = SharedFiles::scan(&files);
        for file in &files {
            project.add(file, variables, &mut shared).with_context(|| file.display().to_string())?;
        }
        ensure!(!project.job_files.is_empty(), "{} has no job files (.hcl, .nomad, .nix or .json)", path.display());
        Ok(project)
    }

    /// All jobs, with their defaults applied.
    pub(super) fn jobs(&self) -> impl Iterator<Item = &Job> {
        self.job_files.iter().flatten().map(|(_, job)| job)
    }

    fn add(&mut self, file: &Path, variables: &VariableArgs, shared: &mut SharedFiles) -> anyhow::Result<()> {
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
            [_, .., "hcl" | "nomad" | "nix" | "json"] => match shared.role(file)? {
                Role::Jobs => self.add_jobs(file, variables)?,
                Role::Skipped(reason) => {
                    crate::output::line(format!("skipped {}: {reason}, and it has no jobs of its own", file.display()))
                }
            },
            _ => {}
        }
        Ok(())
    }

    fn add_jobs(&mut self, file: &Path, variables: &VariableArgs) -> anyhow::Result<()> {
        let sources = source::read_without_nix(file, variables)?;
        let (count, mut jobs) = (sources.len(), Vec::new());
        for source in sources {
            let mut job = source.job.clone();
            floe_admission::validate(&mut job, &[]).map_err(|rejection| anyhow!("{}{rejection}", message_prefix(&job, count)))?;
            ensure!(self.jobs().all(|other| other.id != job.id), "job {:?} is defined more than once", job.id);
            jobs.push((source, job));
        }
        self.job_files.push(jobs);
        Ok(())
    }
}
