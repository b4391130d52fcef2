//! Generates docs/reference/agent.md. Keys and types come from the `wire!` declarations of the agent configuration. Defaults and
//! descriptions come from agent_keys.txt, which must cover exactly the same keys.

use super::{repo_path, sources};
use std::collections::BTreeMap;

/// The label of each kind of `keyring` block, and the struct that it is decoded into.
const KEYRING_BLOCKS: [(&str, &str); 4] =
    [("file", "FileBlock"), ("credential", "CredentialBlock"), ("age", "AgeBlock"), ("transit", "TransitBlock")];

struct Page {
    source: String,
    /// Default and description by key. Each is removed when it is used.
    descriptions: BTreeMap<&'static str, (&'static str, &'static str)>,
    undescribed: Vec<String>,
    text: String,
}

fn type_name(rust_type: &str) -> Option<&'static str> {
    Some(match rust_type {
        "String" => "string",
        "bool" => "bool",
        "u8" | "u16" | "u32" | "u64" | "i64" | "usize" => "number",
        "Nanos" => "duration",
        "Value" => "block",
        "Vec<String>" => "list of strings",
        "StringMap" | "BTreeMap<String, String>" => "map of strings",
        "BTreeMap<String, u64>" => "map of numbers",
        _ => return None,
    })
}

fn unwrap_generic<'a>(rust_type: &'a str, wrapper: &str) -> Option<&'a str> {
    rust_type.strip_prefix(wrapper)?.strip_suffix('>')
}

impl Page {
    /// The keys of a struct, with their Rust types.
    fn fields(&self, name: &str) -> Vec<(String, String)> {
        let name = name.rsplit("::").next().unwrap();
        let (_, body) = self.source.split_once(&format!("struct {name} {{")).unwrap_or_else(|| panic!("unknown configuration type {name}"));
        let lines = body.lines().map(str::trim).take_while(|line| *line != "}");
        let field = |(key, rest): (&str, &str)| {
            let rust_type = rest.split_once(": ").unwrap().1.trim_end_matches(',');
            (key.to_owned(), unwrap_generic(rust_type, "Option<").unwrap_or(rust_type).to_owned())
        };
        lines.filter_map(|line| line.strip_prefix('"')?.split_once('"')).map(field).collect()
    }

    fn describe(&mut self, key: &str) -> (&'static str, &'static str) {
        self.descriptions.remove(key).unwrap_or_else(|| {
            self.undescribed.push(key.to_owned());
            ("", "")
        })
    }

    fn block(&mut self, path: &str, name: &str) {
        let (_, description) = self.describe(path);
        self.text += &format!("\n## {path}\n\n{description}\n");
        self.keys(&format!("{path}."), name);
    }

    fn keys(&mut self, prefix: &str, name: &str) {
        let (values, blocks): (Vec<_>, Vec<_>) = self.fields(name).into_iter().partition(|(_, rust_type)| type_name(rust_type).is_some());
        if !values.is_empty() {
            self.text += "\n| Key | Type | Default | Description |\n|---|---|---|---|\n";
        }
        for (key, rust_type) in values {
            let (default, description) = self.describe(&format!("{prefix}{key}"));
            self.text += &format!("| `{prefix}{key}` | {} | {default} | {description} |\n", type_name(&rust_type).unwrap());
        }
        for (key, rust_type) in blocks {
            match unwrap_generic(&rust_type, "BTreeMap<String, ") {
                _ if key == "keyring" => KEYRING_BLOCKS.iter().for_each(|(kind, name)| self.block(&format!("keyring.{kind}"), name)),
                Some(labelled) => self.block(&format!("{prefix}{key}.NAME"), labelled),
                None => self.block(&format!("{prefix}{key}"), &rust_type),
            }
        }
    }
}

/// Formats one key list from modules/keys.json as Markdown. Another test checks that file against the code.
fn key_list(name: &str) -> String {
    let lists: BTreeMap<String, Vec<String>> = serde_json::from_slice(&std::fs::read(repo_path("modules/keys.json")).unwrap()).unwrap();
    lists.get(name).unwrap().iter().map(|key| format!("- `{key}`\n")).collect()
}

#[test]
fn page_is_current() {
    let table: &'static str = std::fs::read_to_string(repo_path("crates/cli/src/reference/agent_keys.txt")).unwrap().leak();
    let entry = |line: &'static str| match line.split('|').map(str::trim).collect::<Vec<_>>().as_slice() {
        [key, default, description] if !description.is_empty() => (*key, (*default, *description)),
        _ => panic!("expected KEY | DEFAULT | DESCRIPTION: {line}"),
    };
    let mut page = Page {
        source: sources(&repo_path("crates/agent/src/config")).concat(),
        descriptions: table.lines().filter(|line| !line.is_empty()).map(entry).collect(),
        undescribed: Vec::new(),
        text: include_str!("agent_intro.md").to_owned(),
    };
    page.keys("", "ConfigFile");
    assert!(page.undescribed.is_empty(), "describe these keys in agent_keys.txt: {:?}", page.undescribed);
    assert!(page.descriptions.is_empty(), "agent_keys.txt describes keys that do not exist: {:?}", page.descriptions.keys());
    page.text += "\n## Reloading\n\n`floe config reload` or SIGHUP applies these keys and blocks. All others need a restart.\n\n";
    page.text += &key_list("reloadable");
    page.text += "\n## Unsupported Nomad keys\n\nThe agent rejects these keys with \"not supported yet\".\n\n";
    page.text += &key_list("notYet");
    page.text += "\n## Ignored Nomad keys\n\nThese keys give a warning, unless they are [translated](../reference/nomad.md#agent-configuration).\n\n";
    page.text += &key_list("ignored");
    super::assert_page_is_current("agent", &page.text);
}
