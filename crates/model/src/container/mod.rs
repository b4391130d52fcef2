//! Interprets the container settings in a task's `config`. Shared by admission, the scheduler and clients.

pub mod capabilities;
pub mod compose;
pub mod compose_secrets;
pub mod image_details;
pub(crate) mod legacy_network;
pub mod logging;
pub mod moved_ports;
pub mod network_volume;
pub mod requirements;

use crate::{Task, Value, validate::runs_images};

/// The block of `config` that `floe deploy` replaces with an image.
pub const BUILD_KEY: &str = "build";

/// Iterates over a value that is either a single block or a list of blocks.
pub fn blocks(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().map_or_else(|| std::slice::from_ref(value), Vec::as_slice).iter().filter(|item| !item.is_null())
}

/// The non-empty strings of a `config` key that holds one string or a list.
pub fn config_strings<'a>(task: &'a Task, key: &str) -> Vec<&'a str> {
    task.config.get(key).into_iter().flat_map(blocks).filter_map(Value::as_str).filter(|text| !text.is_empty()).collect()
}

/// A non-empty string from the `config` of a task that runs a container image.
pub fn image_setting<'a>(task: &'a Task, key: &str) -> Option<&'a str> {
    task.config.get(key)?.as_str().filter(|text| !text.is_empty() && runs_images(&task.driver))
}

/// Maximum length of a named volume's or CNI network's name, in bytes.
pub const MAX_NAME_BYTES: usize = 255;

/// Whether `name` is valid for a named volume or a CNI network. Such a name is a safe file name.
pub fn is_valid_name(name: &str) -> bool {
    name.len() <= MAX_NAME_BYTES
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"_.-".contains(&b))
}

/// An entry of `security_opt`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecurityOption {
    /// An option that only restates what applies to every task: no new privileges, no AppArmor profile, no SELinux label.
    Default,
    /// No system call filter.
    NoSeccomp,
    /// No masked or read-only paths in `/proc`.
    Unmasked,
}

impl SecurityOption {
    /// Parses `key=value` or `key:value`; `None` if the option is not supported.
    pub fn parse(text: &str) -> Option<Self> {
        match text.split_once(['=', ':']).unwrap_or((text, "true")) {
            ("no-new-privileges", "true") | ("apparmor", "unconfined") | ("label", "disable") | ("seccomp", "builtin") => {
                Some(Self::Default)
            }
            ("seccomp", "unconfined") => Some(Self::NoSeccomp),
            ("systempaths", "unconfined") | ("unmask", "ALL") => Some(Self::Unmasked),
            _ => None,
        }
    }

    /// Whether the task has this option.
    pub fn is_set(self, task: &Task) -> bool {
        config_strings(task, "security_opt").into_iter().any(|text| Self::parse(text) == Some(self))
    }
}

/// The cores that `cpuset_cpus` restricts the task to; empty if it is not set.
pub fn cpuset(task: &Task) -> Vec<u16> {
    image_setting(task, "cpuset_cpus").and_then(|list| crate::node::parse_core_list(list).ok()).unwrap_or_default()
}

/// Whether the task selects GPUs through `NVIDIA_VISIBLE_DEVICES`, without a reservation by the scheduler.
pub fn uses_unreserved_gpus(task: &Task) -> bool {
    image_setting(task, "runtime") == Some("nvidia") && task.resources.as_ref().is_none_or(|resources| resources.devices.is_empty())
}
