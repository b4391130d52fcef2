//! Commands of Nomad and other tools that have no meaning in floe, each with the reason.

use std::ffi::OsString;

const JOIN: &str = "servers join with a token: see floe server token, and server.retry_join";
const LEAVE: &str = "floe has no gossip protocol: use floe operator raft remove-peer";
const SERVERS: &str = "a client learns its servers from heartbeats: floe agent-info lists them, and client.servers adds more";
const DEBUG: &str = "floe collects no debug bundles: use floe agent-info, floe monitor and floe operator metrics";
const STATE: &str = "floe has its own storage: use floe operator snapshot inspect, or the API";
const ENTERPRISE: &str = "it is part of Nomad Enterprise";

const REASONS: &[(&str, &str)] = &[
    ("server join", JOIN),
    ("server-join", JOIN),
    ("server force-leave", LEAVE),
    ("server-force-leave", LEAVE),
    ("node config", SERVERS),
    ("client-config", SERVERS),
    ("node identity", "a node's identity is its certificate, which it renews by itself"),
    ("node intro", "clients join with a token: see floe server token"),
    ("debug", DEBUG),
    ("operator debug", DEBUG),
    ("monitor export", "floe logs to standard error: use journalctl -u floe"),
    ("operator autopilot set-config", "autopilot is set by the autopilot block of the servers' configuration"),
    ("operator gossip", "floe has no gossip protocol, and so no gossip keys"),
    ("operator client-state", STATE),
    ("operator raft info", STATE),
    ("operator raft logs", STATE),
    ("operator raft state", STATE),
    ("operator raft migrate-backend", "floe has one storage backend"),
    ("operator snapshot state", STATE),
    ("service delete", "registrations are derived from allocations and cannot outlive them: stop the allocation instead"),
    ("setup", "floe does not configure other systems: docs/guide/workload-identity.md has the commands for Vault"),
    ("system reconcile", "job summaries are derived from allocations, and need no reconciliation"),
    ("tls", "floe has a built-in CA that issues and renews certificates: see floe operator ca"),
    ("license", ENTERPRISE),
    ("quota", ENTERPRISE),
    ("recommendation", ENTERPRISE),
    ("sentinel", ENTERPRISE),
];

/// What users of other tools try first.
const GUESSES: &[(&str, &str)] = &[("secrets", "secrets are variables: see floe var set"), ("restart", "use floe job restart JOB")];

/// Returns an explanation if the command line starts with an unsupported Nomad command, or one that this build lacks.
pub(crate) fn reason(line: &[OsString]) -> Option<String> {
    let starts_with =
        |command: &str| command.split(' ').zip(1..).all(|(word, position)| line.get(position).is_some_and(|given| given == word));
    #[cfg(not(feature = "agent"))]
    if ["up", "config validate", "operator reset"].into_iter().any(starts_with) {
        return crate::agent::refuse::<()>().err().map(|error| error.to_string());
    }
    let found = REASONS.iter().chain(GUESSES).find(|(command, _)| starts_with(command));
    found.map(|(command, reason)| format!("not supported: floe {command}: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn each_command_is_documented_and_shadows_no_real_command() {
        let (root, guide) = (crate::args::Cli::command(), include_str!("../../../docs/reference/nomad.md"));
        for (command, _) in REASONS {
            assert!(command.split(' ').try_fold(&root, |parent, word| parent.find_subcommand(word)).is_none(), "{command}");
            assert!(guide.contains(&format!("`{command}`")), "{command}");
            assert!(reason(&format!("floe {command} x").split(' ').map(OsString::from).collect::<Vec<_>>()).is_some());
        }
        assert!(reason(&["floe", "secrets"].map(OsString::from)).is_some_and(|text| text.contains("var set")));
        assert_eq!(reason(&["floe", "server"].map(OsString::from)), None);
    }
}
