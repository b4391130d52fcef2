//! Chooses between floe's text output and the headings, columns and key names that scripts written for Nomad parse.

use anyhow::bail;
use std::{
    ffi::OsStr,
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
};

static IS_NOMAD: AtomicBool = AtomicBool::new(false);

/// Sets the layout from `FLOE_OUTPUT`, or else from the name under which the program was started.
pub(crate) fn choose() -> anyhow::Result<()> {
    let is_nomad = match std::env::var_os("FLOE_OUTPUT").filter(|value| !value.is_empty()) {
        Some(value) if value == "nomad" => true,
        Some(value) if value == "floe" => false,
        Some(other) => bail!("FLOE_OUTPUT is {other:?}: use floe or nomad"),
        None => std::env::args_os().next().is_some_and(|program| Path::new(&program).file_name() == Some(OsStr::new("nomad"))),
    };
    IS_NOMAD.store(is_nomad, Ordering::Relaxed);
    Ok(())
}

/// A renderer of views. Commands do not see which one is chosen.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Layout {
    Floe,
    Nomad,
}

impl Layout {
    pub(super) fn current() -> Self {
        if IS_NOMAD.load(Ordering::Relaxed) { Self::Nomad } else { Self::Floe }
    }

    pub(super) fn pick<T>(self, floe: T, nomad: T) -> T {
        if self == Self::Nomad { nomad } else { floe }
    }

    /// Makes a request whose result only this layout shows. In the other layout it is not sent, so it cannot fail, warn or delay.
    pub(crate) async fn fetch<T>(self, request: impl Future<Output = T>) -> Option<T> {
        if self == Self::current() { Some(request.await) } else { None }
    }
}

/// Formats a size as Nomad does: with a decimal only below 10 units.
pub(crate) fn bytes(amount: u64) -> String {
    let (mut rest, mut unit) = (amount as f64, "B");
    for next in ["KiB", "MiB", "GiB", "TiB", "PiB"] {
        if rest >= 1024.0 {
            (rest, unit) = (rest / 1024.0, next);
        }
    }
    if rest < 9.95 && unit != "B" { format!("{rest:.1} {unit}") } else { format!("{rest:.0} {unit}") }
}

/// Like [`bytes`], for a size in MiB.
pub(crate) fn mebibytes(amount: i64) -> String {
    bytes(u64::try_from(amount).unwrap_or(0).saturating_mul(1 << 20))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_one_decimal_below_ten() {
        assert_eq!([0, 5, 300, 1536, 16_000].map(mebibytes), ["0 B", "5.0 MiB", "300 MiB", "1.5 GiB", "16 GiB"]);
    }
}
