//! The top-level help, which lists the commands by topic.

use crate::argv::ALIASES;
use clap::Command;

/// A command that no group names is listed last.
const GROUPS: &[(&str, &[&str])] = &[
    (
        "Daily",
        &[
            "deploy", "apps", "app", "status", "logs", "problems", "top", "releases", "rollback", "console", "exec", "var", "stage",
            "volume", "proxy", "ui",
        ],
    ),
    ("Setup", &["up", "cluster", "context", "doctor"]),
    ("Job", &["job", "alloc", "deployment", "eval", "service", "failover", "image", "scaling", "events", "fmt"]),
    ("Access", &["login", "acl", "namespace"]),
    ("Cluster", &["node", "server", "operator", "region", "silence", "notify", "plugin", "import", "system"]),
    ("Agent", &["agent", "config", "agent-info", "check", "monitor"]),
];

/// The command with this name or shortcut.
fn find<'c>(root: &'c Command, name: &str) -> Option<&'c Command> {
    match ALIASES.iter().find(|(short, _)| *short == name) {
        Some((_, words)) => words.iter().try_fold(root, |parent, word| parent.find_subcommand(word)),
        None => root.find_subcommand(name),
    }
}

pub(crate) fn grouped(root: Command) -> Command {
    let rest: Vec<_> =
        root.get_subcommands().map(Command::get_name).filter(|name| GROUPS.iter().all(|(_, names)| !names.contains(name))).collect();
    let (header, literal) = (root.get_styles().get_header(), root.get_styles().get_literal());
    let mut text = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in GROUPS.iter().copied().chain([("Other", rest.as_slice())]) {
        text += &format!("\n{header}{title} commands:{header:#}\n");
        let shown = names.iter().filter_map(|name| Some((name, find(&root, name).filter(|found| !found.is_hide_set())?.get_about()?)));
        text.extend(shown.map(|(name, about)| format!("  {literal}{name:12}{literal:#} {about}\n")));
    }
    text += &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    root.help_template(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn each_command_is_listed_once_and_the_daily_ones_first() {
        let root = crate::args::Cli::command();
        let help = grouped(root.clone()).render_help().to_string();
        for name in root.get_subcommands().map(Command::get_name).chain(GROUPS.iter().flat_map(|(_, names)| names.iter().copied())) {
            assert_eq!(help.matches(&format!("\n  {name} ")).count(), 1, "{name} in {help}");
        }
        assert!(help.find("\n  logs ") < help.find("\n  job ") && help.contains("--namespace"), "{help}");
    }
}
