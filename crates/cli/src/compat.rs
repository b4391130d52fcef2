//! `FLOE_COMPAT` names the release that a script was written for. Commands then keep its behaviour where later releases differ.

use anyhow::bail;

/// The releases between which commands differ, oldest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Release {
    /// d2415432 and earlier.
    V0_1,
    V0_4,
}

/// The selected release, if any.
pub(crate) fn selected() -> anyhow::Result<Option<Release>> {
    match &*std::env::var_os("FLOE_COMPAT").unwrap_or_default().to_string_lossy() {
        "" | "0.5.0" => Ok(None),
        "0.1.0" => Ok(Some(Release::V0_1)),
        "0.4.0" => Ok(Some(Release::V0_4)),
        other => bail!("FLOE_COMPAT is {other:?}: use 0.1.0, 0.4.0 or 0.5.0"),
    }
}

/// Whether `release` or an earlier one is selected. An invalid value has ended the program before any command runs.
pub(crate) fn keeps(release: Release) -> bool {
    matches!(selected(), Ok(Some(selected)) if selected <= release)
}
