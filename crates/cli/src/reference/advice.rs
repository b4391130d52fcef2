//! Checks that the commands and flags which the sources mention exist.

use super::repo_path;
use crate::{args::Cli, argv::ALIASES};
use clap::{Command, CommandFactory};
use std::{fs, path::Path};

/// After one of these, `floe` starts a command. Elsewhere it can be the subject of a sentence, so an unknown word may follow.
const COMMAND_STARTS: [&str; 4] = ["`", "run ", "Run ", "run: "];

fn cli() -> Command {
    let mut cli = Cli::command();
    cli.build();
    cli
}

fn has_flag(command: &Command, flag: &str) -> bool {
    command.get_arguments().any(|arg| {
        let mut names = arg.get_long().into_iter().chain(arg.get_all_aliases().unwrap_or_default());
        names.any(|name| name == flag) || arg.get_short().is_some_and(|short| short.to_string() == flag)
    })
}

/// The first word of `text` that should be a subcommand or a flag, and is none. The command ends at punctuation, or where prose resumes.
fn unknown_word<'a>(cli: &Command, text: &'a str, is_command: bool) -> Option<&'a str> {
    let text = text.split(|c: char| !c.is_ascii_alphanumeric() && !" -_={}/".contains(c)).next().unwrap();
    let mut words: Vec<&str> = text.split(' ').take_while(|word| !["", "-", "--"].contains(word)).collect();
    if let Some((_, expansion)) = ALIASES.iter().find(|(alias, _)| words.first() == Some(alias)) {
        words.splice(..1, expansion.iter().copied());
    }
    let (mut command, mut may_be_value) = (cli, false);
    for (position, word) in words.into_iter().enumerate() {
        let name = word.split(['{', '=']).next().unwrap();
        let is_plain = name.starts_with(|c: char| c.is_ascii_lowercase());
        if let Some(subcommand) = command.find_subcommand(name) {
            command = subcommand;
        } else if position == 0 && !is_command {
            return None;
        } else if let Some(flag) = name.strip_prefix('-').map(|flag| flag.trim_start_matches('-')) {
            if !flag.is_empty() && !has_flag(command, flag) {
                return Some(word);
            }
        } else if !may_be_value && (is_plain || command.is_subcommand_required_set()) {
            return (is_plain && command.is_subcommand_required_set()).then_some(word);
        }
        may_be_value = word.starts_with('-');
    }
    None
}

/// The unknown words in a source file, each with its line.
fn mistakes(cli: &Command, source: &str) -> Vec<(String, String)> {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let joined: String = code.split("\\\n").map(str::trim_start).collect();
    let mut found = Vec::new();
    for line in joined.lines().map(str::trim) {
        for (start, _) in line.match_indices("floe ") {
            let (before, rest) = line.split_at(start);
            // Comments, which include the help texts, also name internal helpers that the parser does not know.
            let is_command = !line.starts_with("//") && COMMAND_STARTS.iter().any(|start| before.ends_with(start));
            let is_noun = before.rsplit([' ', '"']).nth(1).is_some_and(|word| word.eq_ignore_ascii_case("a"));
            if !is_noun && !before.ends_with(|c: char| c.is_alphanumeric() || "-_./".contains(c)) {
                let word = unknown_word(cli, rest.trim_start_matches("floe "), is_command);
                found.extend(word.map(|word| (word.to_owned(), line.to_owned())));
            }
        }
    }
    found
}

fn mistakes_below(cli: &Command, path: &Path) -> Vec<String> {
    if path.ends_with("tests") || path.ends_with(file!()) {
        Vec::new()
    } else if path.is_dir() {
        fs::read_dir(path).unwrap().flat_map(|entry| mistakes_below(cli, &entry.unwrap().path())).collect()
    } else if path.extension().is_some_and(|extension| ["rs", "nix", "ts", "tsx", "svelte"].iter().any(|known| extension == *known)) {
        let found = mistakes(cli, &fs::read_to_string(path).unwrap());
        found.iter().map(|(word, line)| format!("{}: {word:?} in {line}", path.display())).collect()
    } else {
        Vec::new()
    }
}

#[test]
fn advised_commands_exist() {
    let cli = cli();
    let found = ["crates", "modules", "nix/lib", "templates", "ui/src"].map(|dir| mistakes_below(&cli, &repo_path(dir))).concat();
    assert!(found.is_empty(), "no such command or flag:\n{}", found.join("\n"));
}

#[test]
fn unknown_commands_and_flags_are_found() {
    let source = "remove it with `floe node \\\n    erase` or run floe repair (floe stop {job} -wipe)
        floe has aliases: floe job history{REGION} lists them, unlike -this; `floe node drain -deadline=1h -address {url} -enable NODE`";
    let words: Vec<String> = mistakes(&cli(), source).into_iter().map(|(word, _)| word).collect();
    assert_eq!(words, ["erase", "repair", "-wipe"]);
}
