//! Runs the scripts of formats/scripts, whose results are those of the releases. formats/README.md describes them.

use crate::{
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
    Everything,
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
        let mut cli = if older == Older::Nothing { FLOE.to_owned() } else { older_floe() };
        for line in script.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            if line != "upgrade" {
                let (code, text) = line.split_once(' ').unwrap();
                let mut shell = world.program("bash", &["-c", &format!(". \"$SCRIPTS/functions.sh\"; {text}")]);
                shell.current_dir(world.dir()).env("SCRIPTS", DIRECTORY).env("CLI", &cli);
                let outcome = run(shell);
                assert_eq!(outcome.code, Some(code.parse().unwrap()), "{name}, older: {older:?}: {text}: {outcome:#?}");
            } else if matches!(older, Older::UntilUpgrade | Older::Cli) {
                agent.terminate();
                agent.upgrade();
                agent.start();
                wait_keys_settled(&agent);
                if older == Older::UntilUpgrade {
                    cli = FLOE.to_owned();
                }
            }
        }
    });
}

/// Plays the scripts whose first line names `release`, side by side.
fn play_all(release: &str, older: Older) {
    let mut played = 0;
    thread::scope(|scope| {
        for path in fs::read_dir(DIRECTORY).unwrap().map(|entry| entry.unwrap().path()) {
            let script = fs::read_to_string(&path).unwrap();
            if script.lines().next().and_then(|line| line.strip_prefix("# true of:")).is_some_and(|names| names.contains(release)) {
                played += 1;
                scope.spawn(move || play(path.file_name().unwrap().to_str().unwrap(), &script, older));
            }
        }
    });
    assert_ne!(played, 0, "{release} has no script");
}

#[test]
fn scripts_keep_their_results() {
    let Ok(release) = env::var("FLOE_OLDER_RELEASE") else { return play_all("new-cluster", Older::Nothing) };
    for older in [Older::Everything, Older::UntilUpgrade, Older::Cli] {
        play_all(&release, older);
    }
}
