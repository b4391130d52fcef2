//! Loads inventories from a file or a directory.

use super::nix;
use crate::{
    files::{SourceDir, read_bounded},
    output,
};
use anyhow::{Context, anyhow, bail, ensure};
use floe_inventory::{FileKind, ReadError, Validation, check_data, check_file, file_kind, read::region_files};
use floe_jobspec::Files as _;
use floe_nixlang::NixPath;
use serde_json::Value;
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

/// Maximum number of .nix files in an inventory directory.
const MAX_FILES: usize = 256;

/// A loaded inventory file.
pub(super) struct Inventory {
    /// The file's path, for display.
    pub(super) file: String,
    /// The validation result, or an error if the file cannot be evaluated.
    pub(super) validation: anyhow::Result<Validation>,
}

/// Reads the inventory at `path`, or all inventories in the directory `path`. Fails if there is none.
pub(super) fn read(path: &Path) -> anyhow::Result<Vec<Inventory>> {
    let metadata = fs::metadata(path).with_context(|| format!("read inventory {}", path.display()))?;
    if !metadata.is_dir() {
        return Ok(vec![load(path)]);
    }
    let mut found = Vec::new();
    let files = nix_files(path)?;
    let parts = region_parts(&files);
    for file in files {
        if let Some(whole) = parts.get(&file) {
            output::note(&format!("{}: read as a part of {}", file.display(), whole.display()));
            continue;
        }
        match kind(&file) {
            Ok(FileKind::Inventory) => found.push(load(&file)),
            Ok(FileKind::Other) => output::note(&format!("{}: skipped: it has neither cluster nor hosts", file.display())),
            Ok(FileKind::Function) => {
                output::note(&format!("{}: skipped: it is a function; pass the file explicitly to read it", file.display()))
            }
            Err(ReadError::NeedsNix(reason)) => {
                output::note(&format!(
                    "{}: skipped: only Nix can evaluate it; pass the file explicitly to read it ({reason})",
                    file.display()
                ));
            }
            Err(ReadError::Invalid(reason)) => found.push(Inventory { file: file.display().to_string(), validation: Err(anyhow!(reason)) }),
        }
    }
    if found.is_empty() {
        bail!("no inventory in {}: it is a .nix file with {{ cluster = {{ name = \"...\"; }}; hosts = {{ ... }}; }}", path.display());
    }
    Ok(found)
}

/// Maps each file that is imported as a region to the inventory that imports it.
fn region_parts(files: &[PathBuf]) -> BTreeMap<PathBuf, PathBuf> {
    // `kind` reports a file that cannot be opened.
    let imports = |file: &Path| open(file).map(|(name, dir)| region_files(&name, &dir)).unwrap_or_default();
    let mut parts = BTreeMap::new();
    for file in files {
        parts.extend(imports(file).into_iter().map(|part| (file.with_file_name(part), file.clone())));
    }
    // A list of regions stays an inventory of its own, even if another file imports it.
    parts.retain(|part, _| imports(part).is_empty());
    parts
}

/// Lists a directory's .nix files, sorted by name. Subdirectories, which hold the hosts' hardware configuration, are skipped.
fn nix_files(dir: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let context = || format!("list directory {}", dir.display());
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).with_context(context)? {
        let path = entry.with_context(context)?.path();
        if crate::files::has_extension(&path, &["nix"]) && path.is_file() {
            files.push(path);
        }
        if files.len() > MAX_FILES {
            bail!("directory {} has more than {MAX_FILES} .nix files; name the inventory", dir.display());
        }
    }
    files.sort();
    Ok(files)
}

fn kind(file: &Path) -> Result<FileKind, ReadError> {
    let (name, dir) = open(file).map_err(|e| ReadError::Invalid(e.to_string()))?;
    file_kind(&name, &dir)
}

fn load(file: &Path) -> Inventory {
    Inventory { file: file.display().to_string(), validation: validation(file) }
}

fn validation(file: &Path) -> anyhow::Result<Validation> {
    let (name, dir) = open(file)?;
    let reason = match check_file(&name, &dir) {
        Ok(validation) => return Ok(validation),
        Err(ReadError::Invalid(reason)) => return Err(anyhow!(reason)),
        Err(ReadError::NeedsNix(reason)) => reason,
    };
    let data = nix::evaluate(file, &reason)?;
    output::note(&format!("{}: evaluated by nix eval, because the built-in evaluator does not support it: {reason}", file.display()));
    check_data(&data).map_err(|e| anyhow!("{}: {e}", file.display()))
}

/// Returns the text of an inventory, and its value without validation.
pub(super) fn read_unchecked(file: &Path) -> anyhow::Result<(String, Value)> {
    let (name, dir) = open(file)?;
    let source = fs::read_to_string(file).with_context(|| format!("read inventory {}", file.display()))?;
    let value = match evaluate_as(file, &source) {
        Ok(value) => value,
        Err(error) => match check_file(&name, &dir) {
            Err(ReadError::Invalid(reason)) => bail!(reason),
            _ => serde_json::from_str(&nix::evaluate(file, &error.to_string())?).context("read the output of nix eval")?,
        },
    };
    ensure!(value.get("cluster").or(value.get("regions")).is_some(), "{} is not an inventory: it has no cluster", file.display());
    Ok((source, value))
}

/// Evaluates `source` as if it were the text of `file`.
pub(super) fn evaluate_as(file: &Path, source: &str) -> anyhow::Result<Value> {
    let (name, dir) = open(file)?;
    Ok(floe_inventory::read::evaluate_source(&name, source, &dir)?)
}

/// Returns a file's name and its containing directory.
fn open(file: &Path) -> anyhow::Result<(String, InventoryDir)> {
    let name = file.file_name().and_then(|n| n.to_str()).with_context(|| format!("{} is not a file name", file.display()))?;
    let dir = SourceDir::containing(file).with_context(|| format!("directory of {}", file.display()))?;
    // Report an unreadable file here, because Nix's error would name a different file.
    read_bounded(file, floe_nixlang::limits::DEFAULT_SOURCE_BYTES).with_context(|| format!("read inventory {}", file.display()))?;
    Ok((name.to_owned(), InventoryDir(dir)))
}

/// Gives the Nix evaluator access to the inventory's directory.
struct InventoryDir(SourceDir);

impl floe_nixlang::Files for InventoryDir {
    fn read(&self, path: &NixPath, max_bytes: usize) -> Result<String, floe_nixlang::FilesError> {
        let bytes = self.0.read(path.as_str(), max_bytes).map_err(|error| match error {
            floe_jobspec::FilesError::NotFound => floe_nixlang::FilesError::NotFound,
            floe_jobspec::FilesError::IsDir => floe_nixlang::FilesError::IsDir,
            floe_jobspec::FilesError::TooLarge(max) => floe_nixlang::FilesError::TooLarge(max),
            other => floe_nixlang::FilesError::Other(other.to_string()),
        })?;
        String::from_utf8(bytes).map_err(|_| floe_nixlang::FilesError::NotText)
    }

    fn exists(&self, path: &NixPath) -> bool {
        self.0.exists(path.as_str()).unwrap_or(false)
    }
}
