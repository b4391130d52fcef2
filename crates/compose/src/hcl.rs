//! Writes HCL, with the escapes that keep a string literal through each stage that would interpolate it.

use std::fmt::Display;

/// The `meta` key whose value is `$`. The node has no escape in `env` and checks, but does not expand a replacement again.
pub(crate) const DOLLAR_KEY: &str = "dollar";

/// A block. Attributes come first, whatever the order of the calls.
pub(crate) struct Block {
    header: String,
    comment: Option<String>,
    attributes: Vec<String>,
    blocks: Vec<Block>,
}

impl Block {
    pub(crate) fn new(header: &str) -> Self {
        Self { header: header.to_owned(), comment: None, attributes: Vec::new(), blocks: Vec::new() }
    }

    pub(crate) fn labelled(kind: &str, label: &str) -> Self {
        Self::new(&format!("{kind} {}", string(label)))
    }

    /// A block of keys and expressions, or an object if a key is not an identifier.
    pub(crate) fn map(name: &str, entries: Vec<(String, String)>) -> Self {
        let is_identifier = |key: &str| {
            key.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_') && key.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        };
        let is_block = entries.iter().all(|(key, _)| is_identifier(key));
        let mut block = Self::new(&if is_block { name.to_owned() } else { format!("{name} =") });
        for (key, value) in entries {
            block.set(&if is_block { key } else { string(&key) }, value);
        }
        block
    }

    pub(crate) fn set(&mut self, key: &str, expression: impl Display) {
        self.attributes.push(format!("{key} = {expression}"));
    }

    pub(crate) fn with(mut self, key: &str, expression: impl Display) -> Self {
        self.set(key, expression);
        self
    }

    pub(crate) fn comment(self, text: &str) -> Self {
        Self { comment: Some(text.to_owned()), ..self }
    }

    /// Adds a nested block, unless it is empty and has no label.
    pub(crate) fn push(&mut self, block: Block) {
        if block.header.ends_with('"') || !block.attributes.is_empty() || !block.blocks.is_empty() {
            self.blocks.push(block);
        }
    }

    /// The text, which the formatter still has to indent and align.
    pub(crate) fn render(&self) -> String {
        let comment: String = self.comment.iter().flat_map(|text| text.lines()).map(|line| format!("# {line}\n")).collect();
        let attributes = Some(self.attributes.iter().map(|line| format!("{line}\n")).collect::<String>()).filter(|text| !text.is_empty());
        let parts: Vec<String> = attributes.into_iter().chain(self.blocks.iter().map(Block::render)).collect();
        format!("{comment}{} {{\n{}}}\n", self.header, parts.join("\n"))
    }
}

/// A string that the node does not interpolate.
pub(crate) fn string(text: &str) -> String {
    let escape = |c: char| match c {
        '"' | '\\' => format!("\\{c}"),
        '\n' => "\\n".to_owned(),
        '\t' => "\\t".to_owned(),
        c if c.is_control() => format!("\\u{:04x}", u32::from(c)),
        c => c.to_string(),
    };
    format!("\"{}\"", escape_templates(text).chars().map(escape).collect::<String>())
}

/// A string in a task's `config`, where the node removes a second level of escapes.
pub(crate) fn config_string(text: &str) -> String {
    string(&escape_templates(text))
}

/// A string in `env` or in a check. If it contains `${`, the group needs [`DOLLAR_KEY`].
pub(crate) fn env_string(text: &str) -> String {
    string(&text.replace("${", &format!("${{NOMAD_META_{DOLLAR_KEY}}}{{")))
}

/// A heredoc for ordinary lines of text, and otherwise a quoted string.
pub(crate) fn long_string(text: &str) -> String {
    let is_ordinary = text.ends_with('\n') && !text.contains("EOT") && !text.contains(|c: char| c.is_control() && c != '\n' && c != '\t');
    if is_ordinary { format!("<<EOT\n{}EOT", escape_templates(text)) } else { string(text) }
}

pub(crate) fn list(items: impl IntoIterator<Item = String>) -> String {
    let items: Vec<String> = items.into_iter().collect();
    let line = items.join(", ");
    if line.len() <= 100 { format!("[{line}]") } else { format!("[\n{},\n]", items.join(",\n")) }
}

fn escape_templates(text: &str) -> String {
    text.replace("${", "$${").replace("%{", "%%{")
}
