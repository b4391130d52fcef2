//! The `-t` flag, which formats the data of `-json` with a Go template.

use clap::{Arg, ArgMatches, Command, builder::ArgPredicate};

const ID: &str = "output_template";
const JSON: &str = "json";

/// The commands, and groups of commands, that take `-t` if they have `-json`. Each must print its JSON with [`crate::output::View::json`].
const COMMANDS: &[&str] = &[
    "acl",
    "agent-info",
    "alloc checks",
    "alloc status",
    "deployment list",
    "deployment status",
    "eval list",
    "eval status",
    "job allocs",
    "job deployments",
    "job inspect",
    "job status",
    "job versions",
    "login",
    "namespace inspect",
    "namespace list",
    "namespace status",
    "node meta",
    "node pool info",
    "node pool jobs",
    "node pool list",
    "node pool nodes",
    "node status",
    "operator autopilot",
    "operator scheduler",
    "plugin",
    "scaling",
    "server members",
    "service",
    "status",
    "volume claim",
    "volume status",
];

/// Adds the flag to a top-level command and its subcommands.
pub(super) fn add_flag(command: Command) -> Command {
    add_below("", command)
}

fn add_below(parent: &str, command: Command) -> Command {
    let path = format!("{parent}{} ", command.get_name());
    let is_listed = COMMANDS.iter().any(|listed| path.strip_prefix(listed).is_some_and(|rest| rest.starts_with(' ')));
    let Some(json) = command.get_arguments().find(|arg| is_listed && arg.get_id() == JSON) else {
        return command.mut_subcommands(|subcommand| add_below(&path, subcommand));
    };
    // clap does not check the conflicts of a flag that is only implied.
    let conflict = |a: &Arg, b: &Arg| command.get_arg_conflicts_with(a).iter().any(|other| other.get_id() == b.get_id());
    let conflicts = command.get_arguments().filter(|arg| conflict(arg, json) || conflict(json, arg));
    let flag = Arg::new(ID)
        .short('t')
        .value_name("TEMPLATE")
        .help("Format the output with a Go template")
        .value_parser(|source: &str| floe_template::check_json(source).map(|()| source.to_owned()))
        .conflicts_with(JSON)
        .conflicts_with_all(conflicts.map(|arg| arg.get_id().clone()));
    command.mut_args(|arg| if arg.get_id() == JSON { arg.default_value_if(ID, ArgPredicate::IsPresent, "true") } else { arg }).arg(flag)
}

/// The template on the command line.
pub(crate) fn given(matches: &ArgMatches) -> Option<String> {
    match matches.subcommand() {
        Some((_, inner)) => given(inner),
        None => matches.ids().any(|id| id == ID).then(|| matches.get_one::<String>(ID).cloned()).flatten(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    fn has_flag(command: &Command) -> bool {
        command.get_arguments().any(|arg| arg.get_id() == ID) || command.get_subcommands().any(has_flag)
    }

    #[test]
    fn each_listed_command_has_the_flag() {
        let root = crate::args::Cli::command();
        for listed in COMMANDS {
            assert!(listed.split(' ').try_fold(&root, |parent, word| parent.find_subcommand(word)).is_some_and(has_flag), "{listed}");
        }
    }
}
