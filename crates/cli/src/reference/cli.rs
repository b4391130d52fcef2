//! Generates docs/reference/cli.md from the same clap definitions as `--help`.

use crate::{args::Cli, argv::ALIASES};
use clap::{Arg, Command, CommandFactory};
use std::collections::BTreeMap;

const INTRO: &str = "# Command-line reference

Flags take one dash or two: `-json` and `--json` are the same. Every command accepts `-help`.

Unless a command states otherwise, it exits with 0 on success, 1 on error, and 2 if a job was submitted but did not start.
";

fn syntax(arg: &Arg) -> String {
    let value = arg.get_value_names().unwrap_or_default().iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
    let names = arg.get_short().map(String::from).into_iter().chain(arg.get_long().map(String::from));
    let flag = names.map(|name| format!("-{name}")).collect::<Vec<_>>().join(", ");
    match (arg.is_positional(), arg.get_action().takes_values()) {
        (true, _) => value,
        (false, true) if arg.is_require_equals_set() => format!("{flag}[={value}]"),
        (false, true) => format!("{flag} {value}"),
        (false, false) => flag,
    }
}

fn row(arg: &Arg) -> String {
    let mut help = arg.get_help().unwrap_or_else(|| panic!("{} has no help text", arg.get_id())).to_string();
    if arg.get_action().takes_values() {
        let values: Vec<String> = arg.get_possible_values().iter().map(|value| format!("`{}`", value.get_name())).collect();
        if !values.is_empty() {
            help += &format!(". One of {}", values.join(", "));
        }
        if let Some(default) = arg.get_default_values().first().filter(|default| !default.is_empty()) {
            help += &format!(". Default: `{}`", default.to_string_lossy());
        }
    }
    format!("| `{}` | {} |\n", syntax(arg).replace('|', "\\|"), help.replace('\\', "\\\\").replace('|', "\\|").replace('*', "\\*"))
}

fn is_listed(arg: &&Arg) -> bool {
    arg.get_id() != "help" && !arg.is_hide_set()
}

fn flags(command: &Command) -> Vec<&Arg> {
    let own = command.get_arguments().filter(is_listed).filter(|arg| !arg.is_global_set() && !arg.is_positional());
    own.chain(command.get_subcommands().flat_map(flags)).collect()
}

/// The most frequent row of each flag that at least three commands describe alike, by its syntax.
fn common_rows(root: &Command) -> BTreeMap<String, String> {
    let mut counts: BTreeMap<_, usize> = BTreeMap::new();
    for arg in flags(root) {
        *counts.entry((syntax(arg), row(arg))).or_default() += 1;
    }
    let mut repeated: Vec<_> = counts.into_iter().filter(|(_, count)| *count >= 3).collect();
    repeated.sort_by_key(|(_, count)| *count);
    repeated.into_iter().map(|(flag, _)| flag).collect()
}

fn table<'a>(args: impl Iterator<Item = &'a Arg>) -> String {
    let rows: String = args.filter(is_listed).map(row).collect();
    if rows.is_empty() { rows } else { format!("\n| Argument | Description |\n|---|---|\n{rows}") }
}

fn section(command: &Command, parent: &str, common: &BTreeMap<String, String>) -> String {
    let name = format!("{parent} {}", command.get_name());
    let about = command.get_about().unwrap_or_else(|| panic!("{name} has no help text"));
    let mut text = format!("\n{} {name}\n\n{about}.\n", if parent == "floe" { "##" } else { "###" });
    text.extend(command.get_visible_aliases().map(|alias| format!("\nAlias: `{parent} {alias}`.\n")));
    let args = command.get_arguments().filter(is_listed).filter(|arg| !arg.is_global_set());
    let (shared, own): (Vec<_>, Vec<_>) = args.partition(|arg| common.get(&syntax(arg)) == Some(&row(arg)));
    let usage = command.clone().render_usage().to_string().replace(" [OPTIONS]", "").replace("--", "-");
    let usage = usage.trim_start_matches("Usage: ");
    if !command.has_subcommands() && usage != name {
        text.extend(usage.lines().map(|line| format!("\n    {}\n", line.trim())));
    }
    text += &table(own.into_iter());
    if !shared.is_empty() {
        text += &format!("\n[Common flags](#common-flags): `{}`.\n", shared.into_iter().map(syntax).collect::<Vec<_>>().join("`, `"));
    }
    text.extend(command.get_after_help().map(|more| format!("\n{more}\n")));
    text.extend(command.get_subcommands().map(|sub| section(sub, &name, common)));
    text
}

#[test]
fn page_is_current() {
    let mut root = Cli::command();
    root.build();
    let common = common_rows(&root);
    let links: Vec<_> = root.get_subcommands().map(|command| format!("[`{0}`](#floe-{0})", command.get_name())).collect();
    let mut text = format!("{INTRO}\nCommands: {}.\n", links.join(", "));
    text += &format!("\n## Global flags\n{}", table(root.get_arguments().filter(|arg| arg.is_global_set())));
    text += "\n## Common flags\n\nA command accepts those that it lists.\n\n| Flag | Description |\n|---|---|\n";
    text.extend(common.values().cloned());
    text += "\n## Shortcuts\n\n| Shortcut | Command |\n|---|---|\n";
    text.extend(ALIASES.iter().map(|(short, long)| format!("| `floe {short}` | `floe {}` |\n", long.join(" "))));
    text.extend(root.get_subcommands().map(|command| section(command, "floe", &common)));
    super::assert_page_is_current("cli", &text);
}
