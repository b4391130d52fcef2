//! Renders a view in a layout, without I/O. Each row of a table is one line, whatever its cells contain.

use super::{Layout, Sink, Text, View, bold, one_line, view::Block};

impl Layout {
    /// The texts to write, in order.
    pub(super) fn render(self, view: &View) -> Vec<(Sink, String)> {
        let render_block = |block: &Block| match block {
            Block::Text(sink, text) => Vec::from_iter(text.get(self).map(|text| (*sink, text.to_owned()))),
            Block::Pairs(rows) => vec![(Sink::Line, self.pairs(rows))],
            Block::Table { header, rows } => vec![(Sink::Line, self.table(header, rows))],
            Block::Either { floe, nomad } => self.render(self.pick(floe, nomad)),
        };
        view.blocks.iter().flat_map(render_block).collect()
    }

    /// Formats `name = value` lines with aligned equals signs.
    fn pairs(self, rows: &[(Text, Text)]) -> String {
        let rows: Vec<_> = rows.iter().filter_map(|(key, value)| key.get(self).zip(value.get(self))).collect();
        let width = rows.iter().map(|(k, _)| k.len()).max().unwrap_or(0);
        rows.iter().map(|(k, v)| one_line(format!("{k:<width$} = {}", self.or_none(v)).trim_end())).collect::<Vec<_>>().join("\n")
    }

    fn table(self, header: &[Text], rows: &[Vec<Text>]) -> String {
        let is_shown = |column: usize| header.get(column).is_none_or(|title| title.get(self).is_some());
        let cell = |text: &Text| text.get(self).map(|text| one_line(self.or_none(text.trim_end()))).unwrap_or_default();
        let cells =
            |row: &[Text]| Vec::from_iter(row.iter().enumerate().filter(|(column, _)| is_shown(*column)).map(|(_, text)| cell(text)));
        let titles = (!header.is_empty()).then(|| cells(header).iter().map(|title| bold(title)).collect());
        align(&titles.into_iter().chain(rows.iter().map(|row| cells(row))).collect::<Vec<_>>())
    }

    /// In Nomad's layout no value is empty, so that splitting a line at whitespace keeps the later columns in place.
    fn or_none(self, value: &str) -> &str {
        if value.is_empty() { self.pick("", "<none>") } else { value }
    }
}

/// Formats rows as aligned columns. Widths count visible characters, without colour codes.
fn align(rows: &[Vec<String>]) -> String {
    let count = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |c: usize| rows.iter().filter_map(|r| r.get(c)).map(|cell| visible_width(cell)).max().unwrap_or(0);
    let widths: Vec<usize> = (0..count).map(width).collect();
    let mut lines = Vec::with_capacity(rows.len());
    for row in rows {
        let mut line = String::new();
        for (cell, width) in row.iter().zip(&widths) {
            line.push_str(cell);
            line.push_str(&" ".repeat(width.saturating_sub(visible_width(cell)) + 2));
        }
        lines.push(line.trim_end().to_owned());
    }
    lines.join("\n")
}

/// The number of visible characters, excluding escape sequences.
fn visible_width(text: &str) -> usize {
    anstream::adapter::strip_str(text).to_string().chars().count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::{self, either, floe_only, for_terminal, nomad_only, optional, pairs, row, table, when};

    impl View {
        /// The text in floe's layout and in Nomad's, escaped and without colours.
        pub(crate) fn plain(&self) -> [String; 2] {
            [Layout::Floe, Layout::Nomad].map(|layout| {
                let lines: Vec<_> = layout.render(self).iter().map(|(_, text)| for_terminal(text)).collect();
                anstream::adapter::strip_str(&lines.join("\n")).to_string()
            })
        }
    }

    #[test]
    fn colours_do_not_shift_columns() {
        let view =
            table(["ID", "Status", "X"], [(1, "running", "y"), (22, "dead", "")], |(id, status, x)| row![id, output::status(status), x]);
        assert_eq!(view.plain(), ["ID  Status   X\n1   running  y\n22  dead", "ID  Status   X\n1   running  y\n22  dead     <none>"]);
    }

    #[test]
    fn each_layout_has_its_own_columns_and_keys() {
        let view = table(row![floe_only("A"), when(false, "B"), either("C", "c"), nomad_only("D")], [()], |()| row![1, 2, 3, 4]);
        assert_eq!(view.plain(), ["A  C\n1  3", "c  D\n3  4"]);
        let view = pairs![("ID", ""), (nomad_only("Longer"), 1), ("Left Out", optional("")), ("At", output::time(0))];
        assert_eq!(view.plain(), ["ID =\nAt = -", "ID     = <none>\nLonger = 1\nAt     = N/A"]);
    }

    #[test]
    fn an_empty_table_is_a_header_a_message_or_nothing() {
        let empty = || table(["A"], [0; 0], |n| row![n]);
        assert_eq!(empty().titled("T").plain(), ["\nT\nA"; 2]);
        assert_eq!(empty().or(either("none", "nil")).plain(), ["none", "nil"]);
        assert_eq!(Layout::Floe.render(&empty().titled_if_any("T")), []);
    }

    #[test]
    fn users_text_stays_on_its_line() {
        let (text, escaped) = ("a\n\u{1b}[31m", r"a\n\u001b[31m");
        let view = pairs![(text, text)].then(table(["A"], [text], |text| row![text])).titled(text);
        assert_eq!(view.plain(), [format!("\n{escaped}\n{escaped} = {escaped}\nA\n{escaped}").as_str(); 2]);
    }

    #[test]
    fn streams_keep_their_order() {
        let view = View::line("a").warnings(["b"]).then(View::line("c").only(Layout::Nomad)).note("d");
        let expected = [(Sink::Line, "a"), (Sink::Warning, "b"), (Sink::Note, "d")];
        assert_eq!(Layout::Floe.render(&view), expected.map(|(sink, text)| (sink, text.to_owned())));
    }
}
