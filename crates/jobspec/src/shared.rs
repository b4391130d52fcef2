//! Tells job files from the files that they share, for commands that read a whole directory.

use floe_nixlang::ErrorKind;
use serde_json::{Map, Value as Json};

use crate::{Format, ParseInput, nix, nix_source_map::SourceMap, parse_jobs};

/// The role of a file that another file refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileRole {
    /// It defines jobs of its own, or has errors that must be reported.
    Jobs,
    /// It holds only values for other files.
    Shared,
    /// It is a valid `{ NAME = JOB; }`, which may also be a set of templates for other files.
    Ambiguous,
}

/// The files in or below a Nix file's directory that it names by a literal path, such as `common.nix` for `./common.nix`.
pub fn referenced_files(nix_source: &str) -> Vec<String> {
    floe_nixlang::relative_paths(nix_source).iter().map(|path| path.as_str().to_owned()).collect()
}

/// Decides the role of a file that a Nix file refers to.
pub fn file_role(input: &ParseInput<'_>) -> FileRole {
    let marks_job = |key: &String| key == "ID" || key.eq_ignore_ascii_case("job") || key.eq_ignore_ascii_case("TaskGroups");
    match input.format {
        Format::Hcl2 => FileRole::Jobs,
        Format::Json => match serde_json::from_str::<Json>(input.source) {
            Ok(json) if !json.as_object().into_iter().flat_map(Map::keys).any(marks_job) => FileRole::Shared,
            _ => FileRole::Jobs,
        },
        Format::Nix => match nix::top_level_names(input) {
            Ok(names) if names.iter().any(marks_job) => FileRole::Jobs,
            // Values under the name `app` were shared before there was a short form, and may happen to be a valid one.
            Ok(_) if parse_jobs(input).is_ok_and(|file| file.long_form.is_none()) => FileRole::Ambiguous,
            Err(error) if error.kind == ErrorKind::Syntax => FileRole::Jobs,
            // A function that needs its caller's arguments cannot be evaluated alone.
            _ => FileRole::Shared,
        },
    }
}

/// Whether the text of a shared file looks as if it defines the job `id`. A job file with a mistake can pass for a shared file.
pub fn may_define_job(source: &str, id: &str) -> bool {
    let expands_to_it = || {
        let parsed = parse_jobs(&ParseInput::text(source, "shared.nix", Format::Nix));
        parsed.is_ok_and(|file| file.long_form.is_some() && file.jobs.iter().any(|job| job.id == id))
    };
    names_job(source, id)
        || expands_to_it()
        || SourceMap::scan(source).paths().any(|path| format!(".{path}").ends_with(&format!(".{id}.task")))
}

/// Whether the text of a Nix file has `id` where only a job's name can stand.
pub fn names_job(source: &str, id: &str) -> bool {
    let unquoted = source.replace('"', "");
    let continues_name = |c: char| c.is_alphanumeric() || matches!(c, '-' | '_');
    let is_written = unquoted.split(&format!("job.{id}")).skip(1).any(|rest| !rest.starts_with(continues_name));
    let (job, group) = (format!(".job.{id}"), format!(".{id}.group"));
    is_written || SourceMap::scan(source).paths().any(|path| [&job, &group].iter().any(|end| format!(".{path}").ends_with(*end)))
}
