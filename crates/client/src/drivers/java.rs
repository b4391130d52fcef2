//! The `java` driver: runs the host's JVM like an `exec` task.

use super::{
    program::{self, Program},
    text, texts,
};
use floe_model::{StringMap, Value};
use floe_runtime::{TaskSpec, ViewEntry};
use floe_tasks::env::TaskEnv;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

/// The driver's name in jobs.
pub(crate) const NAME: &str = "java";
/// The argument that prints the version.
pub(super) const VERSION: &str = "-version";
/// Where a JVM is mounted if it is outside the host paths that tasks see by default.
const OWN_PLACE: &str = "/opt/java";
/// JVM configuration files that distributions symlink into /etc.
const SETTINGS: [&str; 5] =
    ["lib/jvm.cfg", "conf/security/java.security", "conf/logging.properties", "lib/amd64/jvm.cfg", "lib/security/java.security"];

/// Locates the host's JVM.
///
/// # Errors
/// Why tasks cannot use a JVM, and how to fix that.
pub(super) fn find() -> Result<Program, String> {
    let program = Program::find(NAME).ok_or("there is no java on this node: install a JVM, or put it into the agent's PATH")?;
    place(&program.host).map(|_| program)
}

/// Parses the output of `java -version`: three lines, the first with the version in quotes.
pub(super) fn attributes(words: &str) -> Option<StringMap> {
    // A JVM may first print the options that it picked up from its environment.
    let mut lines = words.lines().skip_while(|line| !line.contains(" version \""));
    let version = lines.next()?.split('"').nth(1).filter(|version| !version.is_empty())?;
    let mut line = || lines.next().unwrap_or_default().trim().to_owned();
    let (runtime, vm) = (line(), line());
    Some([("version", version.to_owned()), ("runtime", runtime), ("vm", vm)].map(|(key, value)| (key.to_owned(), value)).into())
}

/// The executable's path inside the task, and the directory to mount for that, if any.
fn place(host: &Path) -> Result<(PathBuf, Option<ViewEntry>), String> {
    if program::is_seen(host) {
        return Ok((host.to_owned(), None));
    }
    // Expose a directory to tasks only if it looks like a dedicated JVM home.
    let home = host.parent().and_then(Path::parent).filter(|home| home.join("release").is_file() && home.join("lib").is_dir());
    let home =
        home.ok_or_else(|| format!("{} is not visible to tasks: install the JVM in /usr, or in its own directory", host.display()))?;
    let own = |path: &Path| Path::new(OWN_PLACE).join(path.strip_prefix(home).unwrap_or(path));
    Ok((own(host), Some(ViewEntry { host: home.to_owned(), container: OWN_PLACE.into() })))
}

/// The directories under /etc that hold the JVM's configuration.
fn settings(host: &Path) -> BTreeSet<PathBuf> {
    let home = host.parent().and_then(Path::parent).unwrap_or(host);
    let files = SETTINGS.iter().filter_map(|file| home.join(file).canonicalize().ok());
    let folders = files.filter_map(|file| Some(Path::new("/etc").join(file.strip_prefix("/etc").ok()?.iter().next()?)));
    // Distributions name these `java*`. Never expose any other directory of /etc.
    folders.filter(|folder| folder.file_name().is_some_and(|name| name.to_string_lossy().starts_with("java"))).collect()
}

/// Sets up the task to run the JVM as its `config` specifies.
///
/// # Errors
/// If the node no longer has a JVM.
pub(crate) fn configure(spec: &mut TaskSpec, config: &BTreeMap<String, Value>, env: &TaskEnv) -> Result<(), String> {
    let program = find()?;
    let (command, shown) = place(&program.host)?;
    spec.command = command.to_string_lossy().into_owned();
    spec.args = arguments(config, env);
    spec.work_dir = text(config, "work_dir", env).map(PathBuf::from);
    spec.host_view.extend(shown);
    spec.host_view.extend(settings(&program.host).into_iter().map(|folder| ViewEntry { host: folder.clone(), container: folder }));
    Ok(())
}

fn arguments(config: &BTreeMap<String, Value>, env: &TaskEnv) -> Vec<String> {
    let option = |flag: &str, key: &str| text(config, key, env).map(|value| [flag.to_owned(), value]).into_iter().flatten();
    let mut arguments = texts(config, "jvm_options", env);
    arguments.extend(option("-cp", "class_path"));
    arguments.extend(option("-jar", "jar_path"));
    arguments.extend(text(config, "class", env));
    arguments.extend(texts(config, "args", env));
    arguments
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;
    use serde_json::json;
    use std::fs;

    fn read(config: Value) -> Vec<String> {
        arguments(&serde_json::from_value(config).unwrap(), &TaskEnv::default())
    }

    #[test]
    fn options_come_before_the_program_and_arguments_after_it() {
        let jar = json!({ "jar_path": "local/a.jar", "jvm_options": ["-Xmx64m", "-Dx=y"], "args": ["a", "-b"] });
        assert_eq!(read(jar), ["-Xmx64m", "-Dx=y", "-jar", "local/a.jar", "a", "-b"]);
        assert_eq!(
            read(json!({ "class": "Main", "class_path": "local:local/lib/*", "jar_path": "" })),
            ["-cp", "local:local/lib/*", "Main"]
        );
    }

    #[test]
    fn a_jvm_tells_its_version_after_whatever_else() {
        let words = "Picked up JAVA_TOOL_OPTIONS: -Dx\nopenjdk version \"17.0.15\" 2025-04-15\nOpenJDK Runtime Environment (build 17)\n\
                     OpenJDK 64-Bit Server VM (build 17, mixed mode)\n";
        let found = attributes(words).unwrap();
        assert_eq!((found["version"].as_str(), found["runtime"].as_str()), ("17.0.15", "OpenJDK Runtime Environment (build 17)"));
        assert_eq!(found["vm"], "OpenJDK 64-Bit Server VM (build 17, mixed mode)");
        assert_eq!(attributes("command not found"), None);
    }

    #[test]
    fn only_a_folder_that_is_a_jvm_is_shown_to_tasks() {
        assert_eq!(place(Path::new("/usr/lib/jvm/x/bin/java")), Ok(("/usr/lib/jvm/x/bin/java".into(), None)));
        let dir = tempfile::tempdir().unwrap();
        let host = dir.path().join("bin/java");
        assert!(place(&host).unwrap_err().contains("install the JVM in /usr"));
        fs::create_dir(dir.path().join("lib")).unwrap();
        fs::write(dir.path().join("release"), "").unwrap();
        let (command, shown) = place(&host).unwrap();
        assert_eq!((command, shown.unwrap().host), (PathBuf::from("/opt/java/bin/java"), dir.path().to_owned()));
    }
}
