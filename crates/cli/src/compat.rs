//! `FLOE_COMPAT` names the release that a script was written for. Commands then keep its behaviour where later releases differ.

use anyhow::bail;
use floe_model::behaviour::{Behaviour, Scope};

/// The values that keep an old behaviour, each with the cluster version of the release that it stands for.
pub(crate) const RELEASES: [(&str, u32); 2] = [("0.1.0", 14), ("0.4.0", 15)];

/// The cluster version of the selected release, if any.
pub(crate) fn selected() -> anyhow::Result<Option<u32>> {
    match &*std::env::var_os("FLOE_COMPAT").unwrap_or_default().to_string_lossy() {
        "" | "0.5.0" | "0.6.0" => Ok(None),
        value => match RELEASES.iter().find(|(name, _)| *name == value) {
            Some((_, version)) => Ok(Some(*version)),
            None => bail!("FLOE_COMPAT is {value:?}: use 0.1.0, 0.4.0, 0.5.0 or 0.6.0"),
        },
    }
}

/// Whether the selected release has the old behaviour. An invalid value has ended the program before any command runs.
pub(crate) fn keeps_old(behaviour: Behaviour) -> bool {
    behaviour.scope() == Scope::Script && matches!(selected(), Ok(Some(version)) if behaviour.is_old_at(version))
}
