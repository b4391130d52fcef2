//! Chooses between floe's text output and the headings, columns and key names that scripts written for Nomad parse.

use super::{bold, columns};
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

/// Whether the output is for scripts written for Nomad.
pub(crate) fn is_nomad() -> bool {
    IS_NOMAD.load(Ordering::Relaxed)
}

/// The value for the current layout.
pub(crate) fn pick<T>(floe: T, nomad: T) -> T {
    if is_nomad() { nomad } else { floe }
}

/// Starts a section that has a heading only in Nomad's layout. Scripts written for floe may count its lines.
pub(crate) fn nomad_title(text: &str) {
    if is_nomad() { super::title(text) } else { super::line("") }
}

/// Whether Nomad's CLI would print a variable as JSON by default, which it does for a pipe or a file.
pub(crate) fn is_piped_nomad() -> bool {
    is_nomad() && !super::is_terminal()
}

/// Formats a table whose rows name their cells. `header` lists the columns to show, in order, separated by commas.
pub(crate) fn table<const N: usize>(header: &str, rows: impl IntoIterator<Item = [(&'static str, String); N]>) -> String {
    let names: Vec<&str> = header.split(',').map(str::trim).collect();
    let select = |cells: [(&str, String); N]| -> Vec<String> {
        let cell = |name: &&str| cells.iter().find(|(column, _)| column == name).map(|(_, value)| value.clone());
        names.iter().map(|name| cell(name).expect("invariant: a row has a cell for each column of the header")).collect()
    };
    let mut lines: Vec<Vec<String>> = vec![names.iter().map(|name| bold(name)).collect()];
    lines.extend(rows.into_iter().map(select));
    columns(&lines)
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
    fn the_header_selects_and_orders_the_cells() {
        let text = table("C, A", [[("A", "1".to_owned()), ("B", "2".to_owned()), ("C", "3".to_owned())]]);
        assert_eq!(anstream::adapter::strip_str(&text).to_string(), "C  A\n3  1");
    }

    #[test]
    fn sizes_have_one_decimal_below_ten() {
        assert_eq!([0, 5, 300, 1536, 16_000].map(mebibytes), ["0 B", "5.0 MiB", "300 MiB", "1.5 GiB", "16 GiB"]);
    }
}
