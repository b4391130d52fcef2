//! Keeps the region in the follow-up commands that hints print.

use super::quote;
use std::{fmt, sync::OnceLock};

static FLAG: OnceLock<String> = OnceLock::new();

/// Displays as this command's ` -region NAME`, or as nothing. A region from the environment needs no flag.
pub(crate) const REGION: RegionFlag = RegionFlag;

/// The type of [`REGION`].
pub(crate) struct RegionFlag;

impl fmt::Display for RegionFlag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(FLAG.get().map_or("", String::as_str))
    }
}

/// Records the value of `-region`.
pub(crate) fn choose_region(region: Option<&str>) {
    FLAG.get_or_init(|| region_flag(region));
}

/// ` -region NAME`, or nothing. For hints about a job, whose own region overrides the command's.
pub(crate) fn region_flag(region: Option<&str>) -> String {
    region.filter(|name| !name.is_empty()).map(|name| format!(" -region {}", quote(name))).unwrap_or_default()
}

/// Adds this command's region to a floe command that a server suggests.
pub(crate) fn in_region(command: &str) -> String {
    command.strip_prefix("floe ").map_or_else(|| command.to_owned(), |rest| format!("floe{REGION} {rest}"))
}
