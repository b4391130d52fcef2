//! Generates docs/reference/cli.md from the same clap definitions as `--help`.

use crate::{args::Cli, argv::ALIASES};
use clap::{Arg, Command, CommandFactory};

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

fn table<'a>(args: impl Iterator<Item = &'a Arg>) -> String {
    let rows: String = args.filter(|arg| arg.get_id() != "help" && !arg.is_hide_set()).map(row).collect();
    if rows.is_empty() { rows } else { format!("\n| Argument | Description |\n|---|---|\n{rows}") }
}

fn section(command: &Command, parent: &str) -> String {
    let name = format!("{parent} {}", command.get_name());
    let about = command.get_about().unwrap_or_else(|| panic!("{name} has no help text"));
    let mut text = format!("\n{} {name}\n\n{about}.\n", if parent == "floe" { "##" } else { "###" });
    text.extend(command.get_visible_aliases().map(|alias| format!("\nAlias: `{parent} {alias}`.\n")));
    if !command.has_subcommands() {
        text +=
            &format!("\n```text\n{}\n```\n", command.clone().render_usage().to_string().trim_start_matches("Usage: ").replace("--", "-"));
    }
    text += &table(command.get_arguments().filter(|arg| !arg.is_global_set()));
    text.extend(command.get_after_help().map(|more| format!("\n{more}\n")));
    text.extend(command.get_subcommands().map(|sub| section(sub, &name)));
    text
}

#[test]
fn page_is_current() {
    let mut root = Cli::command();
    root.build();
    let mut text = format!("{INTRO}\n| Command | Description |\n|---|---|\n");
    text.extend(root.get_subcommands().map(|c| format!("| [`floe {0}`](#floe-{0}) | {1} |\n", c.get_name(), c.get_about().unwrap())));
    text += &format!("\n## Global flags\n{}", table(root.get_arguments().filter(|arg| arg.is_global_set())));
    text += "\n## Shortcuts\n\n| Shortcut | Command |\n|---|---|\n";
    text.extend(ALIASES.iter().map(|(short, long)| format!("| `floe {short}` | `floe {}` |\n", long.join(" "))));
    text.extend(root.get_subcommands().map(|command| section(command, "floe")));
    super::assert_page_is_current("cli", &text);
}
