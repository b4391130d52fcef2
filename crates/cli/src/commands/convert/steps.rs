//! Prints the commands that take a converted project to the cluster.

use super::Project;
use crate::output::{self, quote};
use floe_compose::{Conversion, Item};
use std::path::{Path, PathBuf};

/// `lacks_node` says that the jobs' `node` variable has no default.
pub(super) fn print(
    conversion: &Conversion,
    dir: &Project,
    (files, env_files): (&[PathBuf], &[PathBuf]),
    is_upgraded: bool,
    lacks_node: bool,
) {
    let mut steps = Vec::new();
    if !conversion.builds.is_empty() {
        let env_files = env_files.iter().map(|file| format!(" --env-file {}", path(file)));
        let files: String = files.iter().map(|file| format!(" -f {}", path(file))).chain(env_files).collect();
        let services: String = conversion.builds.iter().map(|build| format!(" {}", quote(&build.service))).collect();
        steps.push(format!("docker compose -p {}{files} build{services}", conversion.project));
    }
    steps.extend(conversion.builds.iter().map(|build| format!("floe image push {} {}", quote(&build.local_name), build.pushed_name)));

    for copy in &conversion.copies {
        let excluded = copy.excluded.iter().filter(|rest| dir.resolve(&copy.path).join(rest).exists());
        let excluded: String = excluded.map(|rest| format!(" -exclude={}", quote(rest))).collect();
        steps.push(format!("floe image push{excluded} files:{} {}", path(&dir.resolve(&copy.path)), copy.pushed_name));
    }
    let mut has_values = false;
    for variable in &conversion.variables {
        let mut words = vec![format!("floe var {} {}", if is_upgraded { "set -detach" } else { "put" }, variable.path)];
        if let Some((file, _)) = dir.secrets_file(conversion, variable) {
            words.push(format!("@{}", path(&file)));
            has_values = true;
        }
        words.extend(variable.items.iter().filter_map(|(key, item)| match item {
            Item::Value(_) => None,
            Item::File(file) => Some(format!("{key}=@{}", path(&dir.resolve(file)))),
            Item::External => Some(format!("{key}=@FILE")),
        }));
        if variable.items.values().any(|item| *item == Item::External) {
            words.push("  # replace FILE: the project does not contain this value".to_owned());
        }
        steps.push(words.join(" "));
    }
    steps.extend(has_values.then(|| format!("rm -r {}", path(&dir.secrets_dir(conversion)))));

    let node = if lacks_node { " -var node=NAME" } else { "" };
    let files: String = conversion.jobs.iter().map(|job| format!(" {}", path(&dir.job_file(job)))).collect();
    // A release reports a migration that fails, and repeats it the next time.
    steps.push(format!("floe {}{node}{files}", if conversion.jobs.len() > 1 { "deploy" } else { "job run" }));
    if !is_upgraded && !conversion.variables.is_empty() {
        steps.push(format!("# If a secret has changed: floe job restart {}", conversion.project));
    }
    output::line(format!("\n{}", output::bold("Next steps")));
    steps.iter().for_each(|step| output::line(format!("  {}", output::one_line(step))));
}

fn path(path: &Path) -> String {
    let text = path.to_string_lossy();
    quote(&if text.starts_with('-') { format!("./{text}") } else { text.into_owned() })
}
