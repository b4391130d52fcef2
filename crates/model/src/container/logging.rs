//! The `logging` block of container tasks.

use super::blocks;
use crate::{StringMap, Task, Value, report::quoted, resources::parse_bytes, validate::runs_images};

/// The destination of a task's output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Logging {
    /// The task's log files. Each limit applies only if it is lower than the one in the `logs` block.
    Files {
        /// `max-file`.
        max_files: Option<u32>,
        /// `max-size`.
        max_bytes: Option<u64>,
    },
    /// The task's log files and the node's journal. Holds the options `tag`, `labels` and `env`.
    Journal(StringMap),
    /// The output is discarded.
    Discard,
}

impl Logging {
    /// The `logging` block of a validated task.
    pub fn of(task: &Task) -> Option<Self> {
        Self::parse(task.config.get("logging").filter(|_| runs_images(&task.driver))?).ok().map(|(logging, _)| logging)
    }

    /// Reads Docker's `type` and `config`, or Podman's `driver` and `options`. Also returns the options that have no effect.
    pub(crate) fn parse(value: &Value) -> Result<(Self, Vec<String>), String> {
        let (mut kind, mut options) = ("", StringMap::new());
        for (key, field) in blocks(value).filter_map(Value::as_object).flatten() {
            match key.as_str() {
                "type" | "driver" => kind = field.as_str().filter(|text| !text.is_empty()).unwrap_or(kind),
                "config" | "options" => {
                    let entries = blocks(field).filter_map(Value::as_object).flatten();
                    options.extend(entries.map(|(k, v)| (k.clone(), v.as_str().map_or_else(|| v.to_string(), str::to_owned))));
                }
                _ => return Err(format!("{} is unknown; use type and config", quoted(key))),
            }
        }
        let logging = match kind {
            "" | "json-file" | "local" | "k8s-file" | "nomad" => Self::Files {
                max_files: take_limit(&mut options, "max-file")?.map(|n| u32::try_from(n).unwrap_or(u32::MAX)),
                max_bytes: take_limit(&mut options, "max-size")?,
            },
            "none" => Self::Discard,
            "journald" | "syslog" if !options.contains_key("syslog-address") => {
                Self::Journal(["tag", "labels", "env"].into_iter().filter_map(|key| options.remove_entry(key)).collect())
            }
            _ => {
                return Err(format!(
                    "type {} sends logs off the node; use \"json-file\" or \"journald\", and a log forwarder in the client configuration",
                    quoted(kind)
                ));
            }
        };
        Ok((logging, options.into_keys().collect()))
    }
}

fn take_limit(options: &mut StringMap, key: &str) -> Result<Option<u64>, String> {
    let parse =
        |text: String| parse_bytes(&text).filter(|n| *n > 0).ok_or_else(|| format!("{key} {} is not a positive amount", quoted(&text)));
    options.remove(key).filter(|text| text != "-1").map(parse).transpose()
}
