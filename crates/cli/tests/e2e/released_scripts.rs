//! Runs the scripts of formats/scripts, whose results are those of the previous release. formats/README.md describes them.

use crate::{
    agent::Agent,
    command::{FLOE, run},
    data_dirs::files::older_floe,
    keyring::wait_keys_settled,
    volume_backups::fixtures::Repository,
    workload_identity::signing_agent,
    world::world,
};
use std::{env, fs, thread};

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../formats/scripts");

/// Which parts are of the older build.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Older {
    Nothing,
    /// The cluster was created by the older build and upgraded, and returns to it at the line `upgrade`.
    AfterRollback,
    UntilUpgrade,
    /// Only the agent is upgraded.
    Cli,
}

fn play(name: &str, script: &str, older: Older) {
    world(|world| {
        let mut builder = signing_agent(world, "n1");
        if script.contains("floe volume backup") {
            builder = builder.backs_up_to(&Repository::new(world));
        }
        for volume in ["rows", "files"] {
            builder = builder.static_volume(volume, &world.dir().join(volume));
        }
        let agent = if older == Older::Nothing { builder.start() } else { builder.older_build().start() };
        wait_keys_settled(&agent);
        let restart = |change: fn(&Agent)| {
            agent.terminate();
            change(&agent);
            agent.start();
            wait_keys_settled(&agent);
        };
        if older == Older::AfterRollback {
            restart(Agent::upgrade);
        }
        let mut cli = if matches!(older, Older::Nothing | Older::AfterRollback) { FLOE.to_owned() } else { older_floe() };
        for line in script.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            if line != "upgrade" {
                let (code, text) = line.split_once(' ').unwrap();
                let mut shell = world.program("bash", &["-c", &format!(". \"$SCRIPTS/functions.sh\"; {text}")]);
                shell.current_dir(world.dir()).env("SCRIPTS", DIRECTORY).env("CLI", &cli);
                let outcome = run(shell);
                assert_eq!(outcome.code, Some(code.parse().unwrap()), "{name}, older: {older:?}: {text}: {outcome:#?}");
            } else if older != Older::Nothing {
                restart(if older == Older::AfterRollback { Agent::roll_back } else { Agent::upgrade });
                cli = if older == Older::UntilUpgrade { FLOE.to_owned() } else { older_floe() };
            }
        }
    });
}

/// Plays all scripts, side by side.
fn play_all(older: Older) {
    let mut paths: Vec<_> = fs::read_dir(DIRECTORY).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "txt"));
    assert!(!paths.is_empty());
    thread::scope(|scope| {
        for path in &paths {
            scope.spawn(move || play(path.file_name().unwrap().to_str().unwrap(), &fs::read_to_string(path).unwrap(), older));
        }
    });
}

#[test]
fn scripts_keep_their_results() {
    match env::var_os("FLOE_OLDER_BUILD") {
        None => play_all(Older::Nothing),
        Some(_) => [Older::UntilUpgrade, Older::Cli, Older::AfterRollback].into_iter().for_each(play_all),
    }
}
