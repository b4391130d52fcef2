//! Reads a Compose project from this machine.

use crate::{
    args::convert::ComposeArgs,
    files::{read_bounded, read_text},
    output,
};
use anyhow::Context;
use floe_compose::{Conversion, Entry, Facts, Files, Input, Loaded, MAX_FILE_BYTES, Options, Source};
use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::OnceLock,
};

/// The names that Compose looks for, in its order.
const DEFAULT_FILES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];

#[derive(Clone)]
pub(in crate::commands) struct Project {
    pub(in crate::commands) files: Vec<PathBuf>,
    /// The directory of the first file as the user wrote it; empty for the working directory.
    pub(in crate::commands) path: PathBuf,
    pub(super) canonical: PathBuf,
    documents: Vec<Source>,
    env_files: Vec<Source>,
    environment: BTreeMap<String, String>,
    name: Option<String>,
    /// The value of `x-floe.app`.
    pub(in crate::commands) app: Option<String>,
    profiles: Vec<String>,
    stage: Option<String>,
    /// Set by the first conversion.
    loaded: OnceLock<Loaded>,
}

pub(in crate::commands) fn default_file(dir: &Path) -> Option<PathBuf> {
    DEFAULT_FILES.iter().map(|name| dir.join(name)).find(|file| file.is_file())
}

impl Project {
    /// `given` is empty, a directory, or Compose files. A stage's `.env.STAGE` overrides `.env`.
    pub(in crate::commands) fn read(
        given: &[PathBuf],
        name: Option<&str>,
        args: &ComposeArgs,
        stage: Option<&str>,
    ) -> anyhow::Result<Self> {
        let mut environment: BTreeMap<String, String> =
            std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?))).collect();
        // The shell's may lead through a link, and so seem to be outside the project.
        environment.insert("PWD".to_owned(), std::env::current_dir().context("read the current directory")?.display().to_string());
        let parent = |files: &[PathBuf]| files.first().and_then(|file| file.parent()).unwrap_or(Path::new("")).to_owned();
        let searched = match given {
            [] => Some(PathBuf::new()),
            [dir] if dir.is_dir() => Some(dir.clone()),
            _ => None,
        };
        let dir = searched.clone().unwrap_or_else(|| parent(given));
        let env_files = read_env_files(&dir, &args.env_file, stage)?;
        let files = match (searched, floe_compose::variable("COMPOSE_FILE", &env_files, &environment)?) {
            (Some(dir), Some(list)) => list.split(':').map(|name| dir.join(name)).collect(),
            (Some(dir), None) => {
                let file = default_file(&dir).context("the directory has no compose.yaml or docker-compose.yml; name the Compose file")?;
                [Some(file.clone()), override_of(&file)].into_iter().flatten().collect()
            }
            (None, _) => given.to_vec(),
        };
        if let [file] = files.as_slice()
            && let Some(other) = override_of(file)
        {
            output::warning(&format!("{} is not read; to apply it, name it after {}", other.display(), file.display()));
        }
        let (documents, path) = (read_all(&files)?, parent(&files));
        let canonical = path.join(".").canonicalize().context("find the project's directory")?;
        let app = floe_compose::app_name(&documents)?;
        anyhow::ensure!(app.as_deref().zip(name).is_none_or(|(own, given)| own == given), "x-floe.app gives the project another name");
        Ok(Self {
            files,
            path,
            canonical,
            documents,
            env_files,
            environment,
            name: app.as_deref().or(name).map(str::to_owned),
            app,
            profiles: args.profile.clone(),
            stage: stage.map(str::to_owned),
            loaded: OnceLock::new(),
        })
    }

    /// The project as a plain `floe deploy` reads it.
    pub(super) fn without_stage(&self) -> anyhow::Result<Self> {
        Ok(Self { stage: None, loaded: OnceLock::new(), env_files: read_env_files(&self.path, &[], None)?, ..self.clone() })
    }

    pub(in crate::commands) fn convert(
        &self,
        options: Options,
        node: Option<&str>,
        facts: &Facts,
    ) -> Result<Conversion, floe_compose::Error> {
        let input = Input {
            documents: &self.documents,
            env_files: &self.env_files,
            environment: &self.environment,
            directory: &self.canonical.to_string_lossy(),
            name: self.name.as_deref(),
            profiles: &self.profiles,
            stage: self.stage.as_deref(),
            node,
            files: self,
            options,
            facts,
        };
        let loaded = match self.loaded.get() {
            Some(loaded) => loaded,
            None => floe_compose::load(&input).map(|loaded| self.loaded.get_or_init(|| loaded))?,
        };
        floe_compose::convert(&input, loaded)
    }

    pub(in crate::commands) fn resolve(&self, path: &str) -> PathBuf {
        match Path::new(path).strip_prefix("~").ok().zip(std::env::home_dir()) {
            Some((rest, home)) => home.join(rest),
            None => self.path.join(if path.is_empty() { "." } else { path.trim_start_matches("./") }),
        }
    }
}

/// The app that the directory's project names. In a file that is broken, that is a line `app: NAME` right below `x-floe:`.
pub(in crate::commands) fn app_in(dir: &Path) -> Option<String> {
    let file = default_file(dir)?;
    let documents = read_all(&[file.clone()].into_iter().chain(override_of(&file)).collect::<Vec<_>>()).ok()?;
    floe_compose::app_name(&documents).unwrap_or_else(|_| {
        let line = documents.first()?.text.lines().skip_while(|line| *line != "x-floe:").nth(1)?;
        Some(line.trim().strip_prefix("app: ")?.trim_matches(['"', '\'']).to_owned())
    })
}

fn override_of(file: &Path) -> Option<PathBuf> {
    ["override.yaml", "override.yml"].map(|end| file.with_extension(end)).into_iter().find(|file| file.is_file())
}

/// The `given` files or else `.env`, each with its `FILE.STAGE` or `FILE.stages`.
fn read_env_files(dir: &Path, given: &[PathBuf], stage: Option<&str>) -> anyhow::Result<Vec<Source>> {
    let default = [dir.join(".env")];
    let mut sources = Vec::new();
    for file in if given.is_empty() { &default } else { given } {
        let own = Some(file.clone()).filter(|file| !given.is_empty() || file.is_file());
        let staged = floe_compose::stage_files(&file.display().to_string(), stage).map(PathBuf::from).find(|file| file.is_file());
        let mut found = read_all(&own.into_iter().chain(staged).collect::<Vec<_>>())?.into_iter();
        sources.extend(found.next().map(|source| Source { overrides: found.next().map(Box::new), ..source }));
    }
    Ok(sources)
}

fn read_all(files: &[PathBuf]) -> anyhow::Result<Vec<Source>> {
    let read = |file: &PathBuf| {
        let name = file.display().to_string();
        anyhow::Ok(Source { text: read_text(file, MAX_FILE_BYTES).with_context(|| format!("read {name}"))?, name, overrides: None })
    };
    files.iter().map(read).collect()
}

impl Files for Project {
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
            mode: metadata.permissions().mode() & 0o777,
            is_inside: path.canonicalize().is_ok_and(|path| path.starts_with(&self.canonical)),
        })
    }
}
