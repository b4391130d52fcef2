//! Table formatting. Each row is one line, whatever its cells contain.

use super::{layout, one_line};

/// Formats rows as aligned columns; the first row is the header. Widths count visible characters, without colour codes.
pub(crate) fn columns(rows: &[Vec<String>]) -> String {
    let rows: Vec<Vec<String>> = rows.iter().map(|row| row.iter().map(|cell| one_line(or_none(cell.trim_end()))).collect()).collect();
    let count = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |c: usize| rows.iter().filter_map(|r| r.get(c)).map(|cell| visible_width(cell)).max().unwrap_or(0);
    let widths: Vec<usize> = (0..count).map(width).collect();
    let mut lines = Vec::with_capacity(rows.len());
    for row in &rows {
        let mut line = String::new();
        for (cell, width) in row.iter().zip(&widths) {
            line.push_str(cell);
            line.push_str(&" ".repeat(width.saturating_sub(visible_width(cell)) + 2));
        }
        lines.push(line.trim_end().to_owned());
    }
    lines.join("\n")
}

/// Formats `name = value` lines with aligned equals signs.
pub(crate) fn pairs(rows: &[(&str, String)]) -> String {
    let width = rows.iter().map(|(k, _)| k.len()).max().unwrap_or(0);
    rows.iter().map(|(k, v)| one_line(format!("{k:<width$} = {}", or_none(v)).trim_end())).collect::<Vec<_>>().join("\n")
}

/// In Nomad's layout no value is empty, so that splitting a line at whitespace keeps the later columns in place.
fn or_none(value: &str) -> &str {
    if value.is_empty() && layout::is_nomad() { "<none>" } else { value }
}

/// The number of visible characters, excluding escape sequences.
fn visible_width(text: &str) -> usize {
    anstream::adapter::strip_str(text).to_string().chars().count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colours_do_not_shift_columns() {
        let row = |cells: &[&str]| cells.iter().map(|c| (*c).to_owned()).collect::<Vec<_>>();
        let text = columns(&[row(&["ID", "Status", "X"]), row(&["1", &crate::output::status("running"), "y"]), row(&["22", "dead", ""])]);
        let plain = anstream::adapter::strip_str(&text).to_string();
        assert_eq!(plain, "ID  Status   X\n1   running  y\n22  dead");
        assert_eq!(columns(&[row(&["a\nb", "c"]), row(&["d", "e"])]), "a\\nb  c\nd     e");
        assert_eq!(pairs(&[("ID", "a".to_owned()), ("Status", "b".to_owned())]), "ID     = a\nStatus = b");
    }
}
