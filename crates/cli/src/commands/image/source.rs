//! Opens the source of an image: a path, standard input, or a local container engine.
//!
//! Streams and compressed archives are copied into temporary files that have no name, so nothing remains however the command ends.

use crate::args::image::Engine;
use anyhow::{Context, anyhow, bail};
use floe_images::{ImageFiles, MAX_UNPACKED_BYTES, decompress_archive};
use std::{
    fs::File,
    io::{self, IsTerminal, Read, Seek, Write},
    os::unix::fs::{FileExt, PermissionsExt},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// The prefixes by which skopeo and Podman name a file. `:NAME` may follow the path.
const TRANSPORTS: [&str; 3] = ["oci:", "oci-archive:", "docker-archive:"];
/// The endings that mark a source as a file rather than the name of an image.
const ARCHIVE_SUFFIXES: [&str; 6] = [".tar", ".tgz", ".gz", ".zst", ".xz", ".bz2"];
/// How many of the last lines of a failed program's standard error are shown.
const ERROR_LINES: usize = 10;

/// The location of a local image.
pub(super) enum Source {
    Stdin,
    Path(PathBuf),
    /// The archive that a command prints, and its description for messages.
    Output(Box<Command>, String),
    /// An image in the first of these engines that has it.
    Engine(String, Vec<Engine>),
}

/// An opened source.
pub(super) struct Opened {
    pub(super) files: ImageFiles,
    /// Describes the source in messages.
    pub(super) label: String,
    /// The reference by which an engine found the image, unless that was its ID.
    pub(super) reference: Option<String>,
}

impl Source {
    /// Parses a command-line argument. Also returns the name that selects one of several images.
    pub(super) fn parse(text: &str, engine: Option<Engine>) -> anyhow::Result<(Self, Option<String>)> {
        if let Some(engine) = engine {
            return Ok((Self::Engine(text.to_owned(), vec![engine]), None));
        }
        if let Some(rest) = TRANSPORTS.iter().find_map(|prefix| text.strip_prefix(prefix)) {
            let (path, name) = rest.split_once(':').map_or((rest, None), |(path, name)| (path, Some(name.to_owned())));
            return Ok((Self::Path(path.into()), name));
        }
        let source = match text {
            "-" if io::stdin().is_terminal() => bail!("standard input is a terminal; pipe an image archive into floe image push -"),
            "-" => Self::Stdin,
            _ if is_path(text) => Self::Path(text.into()),
            _ => Self::Engine(text.to_owned(), vec![Engine::Docker, Engine::Podman]),
        };
        Ok((source, None))
    }

    /// Opens the source. Blocks until an engine or a script has written the whole image.
    pub(super) fn open(self) -> anyhow::Result<Opened> {
        let (label, files) = match self {
            Self::Stdin => ("standard input".to_owned(), copy_stream(io::stdin().lock()).and_then(index)),
            Self::Path(path) => (path.display().to_string(), open_path(&path)),
            Self::Output(command, label) => (label, copy_output(*command, "the command").and_then(index)),
            Self::Engine(name, engines) => return save_from_engine(&name, &engines),
        };
        Ok(Opened { files: files.with_context(|| format!("read the image in {label}"))?, label, reference: None })
    }
}

/// Whether a source is a path. That a file exists is not enough: a project often has a directory or a program with the name of its image.
fn is_path(text: &str) -> bool {
    let path = Path::new(text);
    text.starts_with(['/', '.'])
        || ARCHIVE_SUFFIXES.iter().any(|suffix| text.ends_with(suffix))
        || path.join("oci-layout").is_file()
        || path.read_link().is_ok_and(|target| target.starts_with("/nix/store"))
}

fn open_path(path: &Path) -> anyhow::Result<ImageFiles> {
    let file = File::open(path)?;
    let metadata = file.metadata()?;
    if metadata.is_dir() {
        return Ok(ImageFiles::in_dir(path.to_owned()));
    }
    if metadata.is_file() && ImageFiles::is_plain_archive(&file) {
        return index(file);
    }
    let mut magic = [0; 2];
    if metadata.permissions().mode() & 0o111 != 0 && file.read_exact_at(&mut magic, 0).is_ok() && &magic == b"#!" {
        // The script that `dockerTools.streamLayeredImage` builds writes an archive to standard output.
        return copy_output(Command::new(std::path::absolute(path)?), "the script").and_then(index);
    }
    copy_stream(file).and_then(index)
}

fn index(archive: File) -> anyhow::Result<ImageFiles> {
    Ok(ImageFiles::in_archive(archive)?)
}

fn temporary_file_context() -> String {
    format!("write a temporary file in {} (TMPDIR chooses another directory)", std::env::temp_dir().display())
}

/// Decompresses an archive into a temporary file, because its members are needed in any order.
fn copy_stream(archive: impl Read) -> anyhow::Result<File> {
    let mut copy = tempfile::tempfile().with_context(temporary_file_context)?;
    let (mut archive, mut chunk, mut size) = (decompress_archive(archive)?, vec![0; 1 << 20], 0);
    while size <= MAX_UNPACKED_BYTES {
        let count = archive.read(&mut chunk).map_err(|e| anyhow!("it is truncated or damaged: {e}; save or copy it again"))?;
        if count == 0 {
            return Ok(copy);
        }
        copy.write_all(chunk.get(..count).unwrap_or_default()).with_context(temporary_file_context)?;
        size += count as u64;
    }
    bail!("it has more than the {MAX_UNPACKED_BYTES} uncompressed bytes that are allowed")
}

/// Runs a program, and copies the archive that it prints into a temporary file.
fn copy_output(mut command: Command, program: &str) -> anyhow::Result<File> {
    let mut errors = tempfile::tempfile().with_context(temporary_file_context)?;
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(errors.try_clone()?);
    let mut child = command.spawn().with_context(|| format!("run {program}"))?;
    // After a failed copy, the closed pipe ends the program.
    let copied = copy_stream(child.stdout.take().expect("invariant: standard output is piped"));
    let status = child.wait().with_context(|| format!("wait for {program}"))?;
    if status.success() {
        return copied;
    }
    let mut text = Vec::new();
    errors.rewind().and_then(|()| errors.read_to_end(&mut text)).with_context(|| format!("read the errors of {program}"))?;
    let failure = format!("{program} failed ({status}): {}", last_lines(&text));
    Err(copied.map_or_else(|error| anyhow!("{error:#}; {failure}"), |_| anyhow!("{failure}")))
}

fn last_lines(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text);
    text.trim().lines().skip(text.trim().lines().count().saturating_sub(ERROR_LINES)).collect::<Vec<_>>().join("\n")
}

fn save_from_engine(name: &str, engines: &[Engine]) -> anyhow::Result<Opened> {
    let mut reasons = String::new();
    for engine in engines {
        let program = engine.program();
        let id = match image_id(program, name) {
            Ok(id) => id,
            Err(reason) => {
                reasons.push_str(&format!("\n  {program}: {reason}"));
                continue;
            }
        };
        // Save by ID: for a name without a tag, Docker would save all tags.
        let mut save = Command::new(program);
        save.args(["save", "--", &id]);
        let label = format!("{name} in {program}");
        let files = copy_output(save, &format!("{program} save")).and_then(index).with_context(|| format!("read the image {label}"))?;
        let is_id = id.trim_start_matches("sha256:").starts_with(name.trim_start_matches("sha256:"));
        return Ok(Opened { files, label, reference: (!is_id).then(|| name.to_owned()) });
    }
    let hint = if Path::new(name).exists() { format!("to push the file, write ./{name}") } else { "build or pull it first".to_owned() };
    bail!("no local image {name:?} found; {hint}{reasons}")
}

/// Asks an engine for the ID of an image.
fn image_id(program: &str, name: &str) -> Result<String, String> {
    match Command::new(program).args(["image", "inspect", "--format", "{{.Id}}", "--", name]).stdin(Stdio::null()).output() {
        Ok(output) if output.status.success() => Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned()),
        Ok(output) => Err(last_lines(&output.stderr)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err("not installed".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}
