//! The `java` driver: runs the host's JVM like an `exec` task.

use super::{
    config_string, config_strings,
    executable::{self, Executable},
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
pub(super) const VERSION_ARG: &str = "-version";
/// Where a JVM is mounted if it is outside the host paths that tasks see by default.
const JVM_MOUNT_POINT: &str = "/opt/java";
/// JVM configuration files that distributions symlink into /etc.
const CONFIG_FILES: [&str; 5] =
    ["lib/jvm.cfg", "conf/security/java.security", "conf/logging.properties", "lib/amd64/jvm.cfg", "lib/security/java.security"];

/// Locates the host's JVM.
///
/// # Errors
/// Why tasks cannot use a JVM, and how to fix that.
pub(super) fn find() -> Result<Executable, String> {
    let executable = Executable::find(NAME).ok_or("there is no java on this node: install a JVM, or put it into the agent's PATH")?;
    container_path(&executable.host).map(|_| executable)
}

/// Parses the output of `java -version`: three lines, the first with the version in quotes.
pub(super) fn attributes(output: &str) -> Option<StringMap> {
    // A JVM may first print the options that it picked up from its environment.
    let mut lines = output.lines().skip_while(|line| !line.contains(" version \""));
    let version = lines.next()?.split('"').nth(1).filter(|version| !version.is_empty())?;
    let mut line = || lines.next().unwrap_or_default().trim().to_owned();
    let (runtime, vm) = (line(), line());
    Some([("version", version.to_owned()), ("runtime", runtime), ("vm", vm)].map(|(key, value)| (key.to_owned(), value)).into())
}

/// The executable's path inside the task, and the directory to mount for that, if any.
fn container_path(host: &Path) -> Result<(PathBuf, Option<ViewEntry>), String> {
    if executable::is_visible(host) {
        return Ok((host.to_owned(), None));
    }
    // Expose a directory to tasks only if it looks like a dedicated JVM home.
    let home = host.parent().and_then(Path::parent).filter(|home| home.join("release").is_file() && home.join("lib").is_dir());
    let home =
        home.ok_or_else(|| format!("{} is not visible to tasks: install the JVM in /usr, or in its own directory", host.display()))?;
    let in_container = |path: &Path| Path::new(JVM_MOUNT_POINT).join(path.strip_prefix(home).unwrap_or(path));
    Ok((in_container(host), Some(ViewEntry { host: home.to_owned(), container: JVM_MOUNT_POINT.into() })))
}

/// The directories under /etc that hold the JVM's configuration.
fn config_dirs(host: &Path) -> BTreeSet<PathBuf> {
    let home = host.parent().and_then(Path::parent).unwrap_or(host);
    let files = CONFIG_FILES.iter().filter_map(|file| home.join(file).canonicalize().ok());
    let dirs = files.filter_map(|file| Some(Path::new("/etc").join(file.strip_prefix("/etc").ok()?.iter().next()?)));
    // Distributions name these `java*`. Never expose any other directory of /etc.
    dirs.filter(|dir| dir.file_name().is_some_and(|name| name.to_string_lossy().starts_with("java"))).collect()
}

/// Shows an `exec` task the configuration of every installed JVM, to which the JDK's tools in `/usr` link. Blocks.
pub(crate) fn add_config_dirs(spec: &mut TaskSpec) {
    let homes = std::fs::read_dir("/usr/lib/jvm").into_iter().flatten().flatten();
    let dirs: BTreeSet<PathBuf> = homes.flat_map(|home| config_dirs(&home.path().join("bin/java"))).collect();
    spec.host_view.extend(dirs.into_iter().map(|dir| ViewEntry { host: dir.clone(), container: dir }));
}

/// Sets up the task to run the JVM as its `config` specifies.
///
/// # Errors
/// If the node no longer has a JVM.
pub(crate) fn configure(spec: &mut TaskSpec, config: &BTreeMap<String, Value>, env: &TaskEnv) -> Result<(), String> {
    let executable = find()?;
    let (command, mount) = container_path(&executable.host)?;
    spec.command = command.to_string_lossy().into_owned();
    spec.args = arguments(config, env);
    spec.work_dir = config_string(config, "work_dir", env).map(PathBuf::from);
    spec.host_view.extend(mount);
    spec.host_view.extend(config_dirs(&executable.host).into_iter().map(|dir| ViewEntry { host: dir.clone(), container: dir }));
    Ok(())
}

fn arguments(config: &BTreeMap<String, Value>, env: &TaskEnv) -> Vec<String> {
    let option = |flag: &str, key: &str| config_string(config, key, env).map(|value| [flag.to_owned(), value]).into_iter().flatten();
    let mut arguments = config_strings(config, "jvm_options", env);
    arguments.extend(option("-cp", "class_path"));
    arguments.extend(option("-jar", "jar_path"));
    arguments.extend(config_string(config, "class", env));
    arguments.extend(config_strings(config, "args", env));
    arguments
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;
    use serde_json::json;
    use std::fs;

    fn args_for(config: Value) -> Vec<String> {
        arguments(&serde_json::from_value(config).unwrap(), &TaskEnv::default())
    }

    #[test]
    fn jvm_options_precede_the_main_class_and_args_follow_it() {
        let jar = json!({ "jar_path": "local/a.jar", "jvm_options": ["-Xmx64m", "-Dx=y"], "args": ["a", "-b"] });
        assert_eq!(args_for(jar), ["-Xmx64m", "-Dx=y", "-jar", "local/a.jar", "a", "-b"]);
        assert_eq!(
            args_for(json!({ "class": "Main", "class_path": "local:local/lib/*", "jar_path": "" })),
            ["-cp", "local:local/lib/*", "Main"]
        );
    }

    #[test]
    fn version_is_parsed_after_leading_output() {
        let output = "Picked up JAVA_TOOL_OPTIONS: -Dx\nopenjdk version \"17.0.15\" 2025-04-15\nOpenJDK Runtime Environment (build 17)\n\
                     OpenJDK 64-Bit Server VM (build 17, mixed mode)\n";
        let found = attributes(output).unwrap();
        assert_eq!((found["version"].as_str(), found["runtime"].as_str()), ("17.0.15", "OpenJDK Runtime Environment (build 17)"));
        assert_eq!(found["vm"], "OpenJDK 64-Bit Server VM (build 17, mixed mode)");
        assert_eq!(attributes("command not found"), None);
    }

    #[test]
    fn only_a_jvm_home_is_mounted_into_tasks() {
        assert_eq!(container_path(Path::new("/usr/lib/jvm/x/bin/java")), Ok(("/usr/lib/jvm/x/bin/java".into(), None)));
        let dir = tempfile::tempdir().unwrap();
        let host = dir.path().join("bin/java");
        assert!(container_path(&host).unwrap_err().contains("install the JVM in /usr"));
        fs::create_dir(dir.path().join("lib")).unwrap();
        fs::write(dir.path().join("release"), "").unwrap();
        let (command, mount) = container_path(&host).unwrap();
        assert_eq!((command, mount.unwrap().host), (PathBuf::from("/opt/java/bin/java"), dir.path().to_owned()));
    }
}
