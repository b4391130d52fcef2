//! Image configuration: the container defaults that apply unless the job overrides them.

use crate::{
    digest::Digest,
    limits::MAX_LAYERS,
    manifest::{Platform, WASM},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The container defaults of an image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageConfig {
    /// The user to run as: `name`, `uid`, `name:group` or `uid:gid`; empty for root.
    pub user: String,
    /// Environment variables.
    pub env: BTreeMap<String, String>,
    /// The start of the command line.
    pub entrypoint: Vec<String>,
    /// The rest of the command line, unless the job overrides it.
    pub cmd: Vec<String>,
    /// The working directory; empty for `/`.
    pub work_dir: String,
    /// The stop signal; empty for SIGTERM.
    pub stop_signal: String,
    /// Whether the image is a WebAssembly module rather than native code.
    #[serde(default)]
    pub is_wasm: bool,
    /// The directories that the image declares as volumes, sorted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
}

/// A job's overrides of the image's command line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overrides {
    /// Replaces the image's entrypoint. The image's `cmd` is then ignored.
    pub entrypoint: Option<Vec<String>>,
    /// The command that follows the entrypoint. If set, the image's `cmd` is ignored.
    pub command: Option<String>,
    /// The arguments that follow `command`. If set, the image's `cmd` is ignored.
    pub args: Option<Vec<String>>,
}

/// A program and its arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// The executable.
    pub program: String,
    /// The arguments, excluding the program name.
    pub args: Vec<String>,
}

/// A configuration that floe cannot use.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BadConfig {
    #[error("its configuration cannot be read: {0}")]
    Unreadable(String),
    #[error("it is for {found}, but this node needs {expected}: build it for that platform, or add a constraint on ${{attr.kernel.arch}}")]
    Platform { expected: Platform, found: String },
    #[error("its manifest names {manifest} layers and its configuration {config}")]
    Layers { manifest: usize, config: usize },
    #[error("it has {0} layers, and at most {MAX_LAYERS} are allowed: build it with fewer steps")]
    TooManyLayers(usize),
}

#[derive(Deserialize)]
struct RawConfig {
    #[serde(default)]
    architecture: String,
    #[serde(default)]
    os: String,
    #[serde(default)]
    config: Option<RawContainerConfig>,
    rootfs: RawRootfs,
}

#[derive(Deserialize)]
struct RawRootfs {
    #[serde(default)]
    diff_ids: Option<Vec<Digest>>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
struct RawContainerConfig {
    user: Option<String>,
    env: Option<Vec<String>>,
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    working_dir: Option<String>,
    stop_signal: Option<String>,
    volumes: Option<BTreeMap<String, serde::de::IgnoredAny>>,
}

/// Parses the configuration of an image with `layers` layers. Also returns the diff IDs (digests of the uncompressed layers), lowest first.
pub(crate) fn parse(content: &[u8], platform: &Platform, layers: usize) -> Result<(ImageConfig, Vec<Digest>), BadConfig> {
    let raw: RawConfig = serde_json::from_slice(content).map_err(|e| BadConfig::Unreadable(e.to_string()))?;
    let ids = raw.rootfs.diff_ids.unwrap_or_default();
    if layers > MAX_LAYERS {
        return Err(BadConfig::TooManyLayers(layers));
    }
    if ids.len() != layers {
        return Err(BadConfig::Layers { manifest: layers, config: ids.len() });
    }
    let matches = |found: &str, expected: &str| found.is_empty() || found == expected;
    let is_wasm = raw.architecture == WASM;
    if !is_wasm && (!matches(&raw.os, "linux") || !matches(&raw.architecture, &platform.architecture)) {
        return Err(BadConfig::Platform { expected: platform.clone(), found: format!("{}/{}", raw.os, raw.architecture) });
    }
    let container = raw.config.unwrap_or_default();
    let env = container.env.unwrap_or_default();
    let env = env.iter().filter_map(|line| line.split_once('=')).filter(|(key, _)| !key.is_empty());
    let config = ImageConfig {
        user: container.user.unwrap_or_default(),
        env: env.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
        entrypoint: container.entrypoint.unwrap_or_default(),
        cmd: container.cmd.unwrap_or_default(),
        work_dir: container.working_dir.unwrap_or_default(),
        stop_signal: container.stop_signal.unwrap_or_default(),
        is_wasm,
        volumes: container.volumes.unwrap_or_default().into_keys().collect(),
    };
    Ok((config, ids))
}

impl ImageConfig {
    /// The command line: the entrypoint followed by the command. `None` if neither the image nor the job names a program.
    pub fn command(&self, job: &Overrides) -> Option<Command> {
        let mut argv = job.entrypoint.clone().unwrap_or_else(|| self.entrypoint.clone());
        // Job files clear the entrypoint by setting it to a single empty string.
        argv.retain(|arg| !arg.is_empty());
        if job.command.is_some() || job.args.is_some() {
            argv.extend(job.command.iter().filter(|c| !c.is_empty()).cloned());
            argv.extend(job.args.iter().flatten().cloned());
        } else if job.entrypoint.is_none() {
            argv.extend(self.cmd.iter().cloned());
        }
        let mut argv = argv.into_iter();
        Some(Command { program: argv.next()?, args: argv.collect() })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use serde_json::json;

    fn strings(argv: &[&str]) -> Vec<String> {
        argv.iter().map(|w| (*w).to_owned()).collect()
    }

    #[test]
    fn entrypoint_and_command_are_combined() {
        let image = ImageConfig { entrypoint: strings(&["/entry"]), cmd: strings(&["serve", "-x"]), ..ImageConfig::default() };
        let run = |entrypoint: Option<&[&str]>, command: Option<&str>, args: Option<&[&str]>| {
            let job = Overrides { entrypoint: entrypoint.map(strings), command: command.map(str::to_owned), args: args.map(strings) };
            image.command(&job).map(|c| [vec![c.program], c.args].concat().join(" "))
        };
        let some = |text: &str| Some(text.to_owned());
        assert_eq!(run(None, None, None), some("/entry serve -x"));
        assert_eq!(run(None, None, Some(&["-y"])), some("/entry -y"));
        assert_eq!(run(None, Some("go"), Some(&["-y"])), some("/entry go -y"));
        assert_eq!(run(None, Some("go"), None), some("/entry go"));
        assert_eq!(run(Some(&["/other", "-z"]), None, None), some("/other -z"));
        assert_eq!(run(Some(&["/other"]), Some("go"), None), some("/other go"));
        assert_eq!(run(Some(&[""]), Some("go"), None), some("go"));
        assert_eq!(run(Some(&[""]), None, None), None);
        assert_eq!(ImageConfig::default().command(&Overrides::default()), None);
    }

    #[test]
    fn a_record_without_volumes_round_trips() {
        let record = r#"{"user":"","env":{},"entrypoint":[],"cmd":["x"],"work_dir":"","stop_signal":"","is_wasm":false}"#;
        assert_eq!(serde_json::to_string(&serde_json::from_str::<ImageConfig>(record).unwrap()).unwrap(), record);
    }

    #[test]
    fn the_layer_limit_is_named() {
        let with_layers = |count: usize| {
            let config = json!({ "rootfs": { "diff_ids": vec![Digest::of(b"x"); count] } });
            parse(config.to_string().as_bytes(), &Platform::of("x86_64"), count)
        };
        assert!(with_layers(MAX_LAYERS).is_ok());
        assert!(with_layers(MAX_LAYERS + 1).unwrap_err().to_string().contains("128 layers, and at most 127 are allowed"));
    }

    #[test]
    fn a_configuration_is_read_and_checked() {
        let id = Digest::of(b"x");
        let text = |architecture: &str| {
            json!({ "architecture": architecture, "os": "linux", "rootfs": { "type": "layers", "diff_ids": [id] },
                    "config": { "Env": ["A=1", "B=x=y", "odd", "=z"], "Cmd": ["/hello"], "WorkingDir": "/w", "Entrypoint": null, "User": "7" } })
            .to_string()
        };
        let amd64 = Platform::of("x86_64");
        let (config, ids) = parse(text("amd64").as_bytes(), &amd64, 1).unwrap();
        assert_eq!((ids, config.work_dir.as_str(), config.user.as_str()), (vec![id], "/w", "7"));
        assert_eq!(config.env, [("A", "1"), ("B", "x=y")].map(|(k, v)| (k.to_owned(), v.to_owned())).into());
        assert!(
            parse(text("arm64").as_bytes(), &amd64, 1)
                .unwrap_err()
                .to_string()
                .contains("for linux/arm64, but this node needs linux/amd64")
        );
        assert!(parse(text("amd64").as_bytes(), &amd64, 2).unwrap_err().to_string().contains("2 layers"));
        assert!(parse(b"{}", &amd64, 0).is_err());
    }
}
