//! The specification file format. Unknown fields are errors, because the file's author relies on their effect.

use crate::{registry::Kind, validate};
use serde::Deserialize;
use std::collections::BTreeMap;

/// Maximum file size in bytes. The file for a machine with eight GPUs is about 100 kB.
pub const MAX_FILE_BYTES: usize = 1 << 20;
/// Maximum length of any list in a file.
pub const MAX_LIST_LEN: usize = 1_024;
/// Maximum length of a name, path, argument or value in bytes. Matches the kernel's path limit.
pub const MAX_TEXT_BYTES: usize = 4_096;

/// A parsed and validated specification file.
#[derive(Clone, Debug, PartialEq)]
pub struct Specification {
    pub(crate) kind: Kind,
    pub(crate) annotations: BTreeMap<String, String>,
    pub(crate) devices: Vec<RawDevice>,
    pub(crate) edits: RawEdits,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct RawSpecification {
    cdi_version: String,
    kind: String,
    #[serde(default)]
    annotations: BTreeMap<String, String>,
    devices: Vec<RawDevice>,
    #[serde(default)]
    container_edits: RawEdits,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct RawDevice {
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) annotations: BTreeMap<String, String>,
    #[serde(default)]
    pub(crate) container_edits: RawEdits,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub(crate) struct RawEdits {
    pub(crate) env: Vec<String>,
    pub(crate) device_nodes: Vec<RawNode>,
    pub(crate) net_devices: Vec<serde_json::Value>,
    pub(crate) mounts: Vec<RawMount>,
    pub(crate) hooks: Vec<RawHook>,
    pub(crate) additional_gids: Vec<u32>,
    pub(crate) intel_rdt: Option<serde_json::Value>,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct RawNode {
    pub(crate) path: String,
    #[serde(default)]
    pub(crate) host_path: String,
    #[serde(default, rename = "type")]
    pub(crate) kind: String,
    pub(crate) major: Option<i64>,
    pub(crate) minor: Option<i64>,
    pub(crate) file_mode: Option<u32>,
    #[serde(default)]
    pub(crate) permissions: String,
    pub(crate) uid: Option<u32>,
    pub(crate) gid: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct RawMount {
    pub(crate) host_path: String,
    pub(crate) container_path: String,
    #[serde(default)]
    pub(crate) options: Vec<String>,
    #[serde(default, rename = "type")]
    pub(crate) kind: String,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct RawHook {
    pub(crate) hook_name: String,
    pub(crate) path: String,
    #[serde(default)]
    pub(crate) args: Vec<String>,
    #[serde(default)]
    pub(crate) env: Vec<String>,
    pub(crate) timeout: Option<i64>,
}

/// The format of a specification file, determined by its extension.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// `.json`.
    Json,
    /// `.yaml` and `.yml`.
    Yaml,
}

/// Parses and validates a specification.
///
/// # Errors
/// A description of the problem, to which the caller prepends the file name.
pub fn parse(text: &str, format: Format) -> Result<Specification, String> {
    if text.len() > MAX_FILE_BYTES {
        return Err(format!("is larger than {MAX_FILE_BYTES} bytes"));
    }
    let raw: Result<RawSpecification, String> = match format {
        Format::Json => serde_json::from_str(text).map_err(|e| e.to_string()),
        // Omit the source snippet to keep the error on one line.
        Format::Yaml => serde_saphyr::from_str(text).map_err(|e| e.without_snippet().to_string()),
    };
    let raw = raw.map_err(|e| format!("is not a CDI specification: {e}"))?;
    validate::version(&raw.cdi_version)?;
    let kind = Kind::parse(&raw.kind)?;
    validate::edits(&raw.container_edits)?;
    validate::annotations(&raw.annotations)?;
    validate::devices(&raw.devices)?;
    Ok(Specification { kind, annotations: raw.annotations, devices: raw.devices, edits: raw.container_edits })
}
