//! `floe job convert`: reads a Compose project, and writes its job files beside it.

mod steps;

use crate::{
    args::{Global, convert::ConvertArgs},
    files::{create_private_dir, read_bounded, read_text, write_atomic},
    output,
};
use anyhow::{Context, anyhow, bail};
use floe_api::Rows;
use floe_compose::{Conversion, Entry, Files, Input, Item, JobFile, MAX_FILE_BYTES, Note, Source, Variable};
use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

/// The names that Compose looks for, in its order.
const DEFAULT_FILES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
/// How long to wait for the list of nodes. Conversion also works without a cluster.
const NODE_TIMEOUT: Duration = Duration::from_secs(10);

/// The directory of the first Compose file.
struct ProjectDir {
    /// As the user wrote it; empty for the working directory.
    path: PathBuf,
    canonical: PathBuf,
}

pub(super) async fn command(global: &Global, args: &ConvertArgs) -> anyhow::Result<ExitCode> {
    let files = compose_files(&args.files)?;
    let documents = read_all(&files)?;
    let path = files.first().and_then(|file| file.parent()).unwrap_or(Path::new("")).to_owned();
    let dir = ProjectDir { canonical: path.join(".").canonicalize().context("find the project's directory")?, path };
    let default_env_file = Some(dir.path.join(".env")).filter(|file| args.env_file.is_empty() && file.is_file());
    let env_files = read_all(&[args.env_file.as_slice(), default_env_file.as_slice()].concat())?;
    let environment = std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?))).collect();
    let directory_name = dir.canonical.file_name().unwrap_or_default().to_string_lossy();
    let convert = |node: Option<&str>| {
        floe_compose::convert(&Input {
            documents: &documents,
            env_files: &env_files,
            environment: &environment,
            directory_name: &directory_name,
            name: args.name.as_deref(),
            profiles: &args.profile,
            node,
            files: &dir,
        })
    };
    let mut node = args.node.clone();
    let mut conversion = convert(node.as_deref())?;
    if conversion.needs_node && node.is_none() {
        match first_node(global).await {
            Ok(name) => {
                output::line(format!("The project runs on the node {name}; -node chooses another."));
                conversion = convert(Some(&name))?;
                node = Some(name);
            }
            Err(error) => output::warning(&format!("the job needs -var node=NAME, because no node could be chosen: {error}")),
        }
    }
    dir.write(&conversion, args.force)?;
    print_notes("Not carried over", &conversion.skipped);
    print_notes("Notes", &conversion.notes);
    steps::print(&conversion, &dir, (&files, &args.env_file), conversion.needs_node && node.is_none());
    Ok(ExitCode::SUCCESS)
}

fn compose_files(given: &[PathBuf]) -> anyhow::Result<Vec<PathBuf>> {
    let override_of =
        |file: &Path| ["override.yaml", "override.yml"].map(|end| file.with_extension(end)).into_iter().find(|file| file.is_file());
    let dir = match given {
        [] => Path::new(""),
        [dir] if dir.is_dir() => dir,
        [file] => {
            if let Some(other) = override_of(file) {
                output::warning(&format!("{} is not read; to apply it, name it after {}", other.display(), file.display()));
            }
            return Ok(given.to_vec());
        }
        _ => return Ok(given.to_vec()),
    };
    let file = DEFAULT_FILES.iter().map(|name| dir.join(name)).find(|file| file.is_file());
    let file = file.context("the directory has no compose.yaml or docker-compose.yml; name the Compose file")?;
    let other = override_of(&file);
    Ok([file].into_iter().chain(other).collect())
}

fn read_all(files: &[PathBuf]) -> anyhow::Result<Vec<Source>> {
    let read = |file: &PathBuf| {
        let name = file.display().to_string();
        anyhow::Ok(Source { text: read_text(file, MAX_FILE_BYTES).with_context(|| format!("read {name}"))?, name })
    };
    files.iter().map(read).collect()
}

/// The first name among the nodes on which a job of the default pool can be placed.
async fn first_node(global: &Global) -> anyhow::Result<String> {
    let client = super::client(global)?;
    let nodes =
        tokio::time::timeout(NODE_TIMEOUT, client.nodes(Rows::default())).await.map_err(|_| anyhow!("the cluster did not respond"))??;
    let usable = nodes.into_iter().filter(|node| {
        node.status.as_str() == "ready" && node.scheduling_eligibility.as_str() == "eligible" && node.node_pool.as_str() == "default"
    });
    usable.map(|node| node.name).min().context("the pool default has no eligible node")
}

fn print_notes(title: &str, notes: &[Note]) {
    if !notes.is_empty() {
        output::line(format!("\n{}", output::bold(title)));
    }
    for Note { path, text } in notes {
        output::line(format!("  {}", output::one_line(&if text.is_empty() { path.clone() } else { format!("{path}: {text}") })));
    }
}

impl ProjectDir {
    fn resolve(&self, path: &str) -> PathBuf {
        match path.strip_prefix("~/").zip(std::env::home_dir()) {
            Some((rest, home)) => home.join(rest),
            None => self.path.join(path.trim_start_matches("./")),
        }
    }

    fn job_file(&self, job: &JobFile) -> PathBuf {
        self.path.join(format!("{}.nomad.hcl", job.id))
    }

    fn secrets_dir(&self, conversion: &Conversion) -> PathBuf {
        self.path.join(format!("{}.secrets", conversion.project))
    }

    /// The file for the values that the project contains, with its text. `None` if the variable has no such values.
    fn secrets_file(&self, conversion: &Conversion, variable: &Variable) -> Option<(PathBuf, String)> {
        let values = variable.items.iter().filter_map(|(key, item)| if let Item::Value(value) = item { Some((key, value)) } else { None });
        let items = Some(values.collect::<BTreeMap<_, _>>()).filter(|items| !items.is_empty())?;
        let text = format!("{:#}\n", serde_json::json!({ "Items": items }));
        Some((self.secrets_dir(conversion).join(format!("{}.json", variable.group)), text))
    }

    /// Writes nothing if any of the files exists, unless `overwrite` is set.
    fn write(&self, conversion: &Conversion, overwrite: bool) -> anyhow::Result<()> {
        let jobs: Vec<_> = conversion.jobs.iter().map(|job| (self.job_file(job), job.text.clone())).collect();
        let secrets: Vec<_> = conversion.variables.iter().filter_map(|variable| self.secrets_file(conversion, variable)).collect();
        if let Some((file, _)) = jobs.iter().chain(&secrets).find(|(file, _)| !overwrite && file.symlink_metadata().is_ok()) {
            bail!("{} exists; add -force to overwrite it", file.display());
        }
        for (file, text) in &jobs {
            fs::write(file, text).with_context(|| format!("write {}", file.display()))?;
            output::line(format!("Wrote {}", file.display()));
        }
        if !secrets.is_empty() {
            let dir = self.secrets_dir(conversion);
            create_private_dir(&dir).with_context(|| format!("create {}", dir.display()))?;
            write_atomic(&dir.join(".gitignore"), b"*\n", true)?;
            secrets.iter().try_for_each(|(file, text)| write_atomic(file, text.as_bytes(), overwrite))?;
            output::line(format!("Wrote the secret values to {}/", dir.display()));
        }
        Ok(())
    }
}

impl Files for ProjectDir {
    fn read(&self, path: &str) -> Result<Entry, String> {
        let path = Path::new(".").join(self.resolve(path));
        let metadata = match path.metadata() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Entry::Missing),
            result => result.map_err(|error| error.to_string())?,
        };
        if metadata.is_dir() {
            let name = |entry: io::Result<fs::DirEntry>| entry.map(|entry| entry.file_name().to_string_lossy().into_owned());
            let names = fs::read_dir(&path).and_then(|entries| entries.map(name).collect::<io::Result<Vec<_>>>());
            let mut names = names.map_err(|error| error.to_string())?;
            names.sort();
            return Ok(Entry::Directory(names));
        }
        if !metadata.is_file() || metadata.len() > MAX_FILE_BYTES as u64 {
            return Ok(Entry::Other);
        }
        Ok(Entry::File {
            bytes: read_bounded(&path, MAX_FILE_BYTES).map_err(|error| error.to_string())?,
            is_executable: metadata.permissions().mode() & 0o100 != 0,
            is_inside: path.canonicalize().is_ok_and(|path| path.starts_with(&self.canonical)),
        })
    }
}
