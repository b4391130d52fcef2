//! What a backup preserves, and the stores that hold it, with real restic.

mod slow;

use crate::world::unmount;
use crate::{
    agent::{Agent, AgentBuilder},
    integrations::programs::shell,
    volume_backups::fixtures::Repository,
    world::World,
};
use serde_json::{Value, json};
use std::{collections::BTreeSet, fs, os::unix::fs::MetadataExt, path::Path};

/// Fills `data` with every kind of file. Two links lead to the directory `outside`.
const FILL: &str = "mkdir outside; echo private >outside/file; cd data
    echo rows >table; chown 999:998 table; chmod 4750 table; ln table hard; setfattr -n user.note -v kept table
    mkdir -p deep/empty; chmod 1733 deep; echo odd >\"deep/$(printf 'a b\\n*')\"; mkfifo pipe
    ln -s table relative; ln -s missing dangling; ln -s \"$HOME/outside\" absolute; ln -s ../outside upward; chown -h 7:8 relative
    truncate -s 64M sparse; echo middle | dd of=sparse bs=1M seek=20 conv=notrunc status=none
    setfattr -n user.top -v kept .; chown 70:71 .; chmod 2750 .; touch -d 2020-02-02 table deep .";

/// Everything about a tree that a restore must keep.
fn describe(world: &World, directory: &Path) -> String {
    let list = "find . -type d -printf '%p %m %U:%G %T@\\n' -o -printf '%p %y %m %U:%G %n %s %l %T@\\n' | sort";
    let content = "find . -type f -exec cksum {} + | sort; getfattr -d -m ^user . table";
    shell(world, &format!("cd {}; {list}; {content}", directory.display()))
}

/// Only what a restore has replaced may remain.
fn assert_no_staging(world: &World, agent: &Agent) {
    let journals =
        fs::read_dir(agent.data().join("volume_operations")).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let kept: BTreeSet<_> = journals.map(|name| format!(".floe-staging-{}", name.strip_suffix(".kept").unwrap())).collect();
    assert_eq!(shell(world, "find . -name '.floe-staging-*' -printf '%f\\n'").lines().map(str::to_owned).collect::<BTreeSet<_>>(), kept);
}

fn set_backup(world: &World, agent: &Agent, key: &str, value: Value) {
    agent.reconfigure(|c| c["backup"][key] = value);
    assert_eq!(world.floe(&["config", "reload", "-json"]).json()["NeedRestart"], json!([]));
}

/// Backs up the volume `data`, changes it and restores it.
fn round_trip(world: &World) {
    let table = world.file("data/table", "rows");
    world.floe(&["volume", "backup", "data"]).ok();
    fs::write(&table, "changed").unwrap();
    world.floe(&["volume", "restore", "-yes", "data"]).ok();
    assert_eq!(fs::read_to_string(table).unwrap(), "rows");
}

/// Restores in place and to a mount point, and returns the agent's version of restic.
fn check_fidelity(world: &World, agent: AgentBuilder<'_>) -> String {
    let (repository, data, mounted) = (Repository::new(world), world.dir().join("data"), world.dir().join("mounted"));
    shell(world, "mkdir disk mounted; mount --bind disk mounted");
    let agent = agent.backs_up_to(&repository).static_volume("data", &data).static_volume("mounted", &mounted).start();
    shell(world, FILL);
    let original = describe(world, &data);
    shell(world, "mkdir data/.floe-staging-1; echo old >data/.floe-staging-1/file; touch -d 2020-02-02 data");
    world.floe(&["volume", "backup", "data"]).ok();
    let listed = repository.restic(world, &["ls", "--no-lock", "latest"]).ok();
    assert!(listed.contains("\n/volume/table\n") && !listed.contains("/file") && !listed.contains("staging"), "{listed}");

    // Where the backup has a directory and a file, the volume now has links that lead outside.
    shell(world, "cd data; rm -r .floe-staging-1 deep table; ln -s ../outside deep; ln -s ../outside/file table; : >later; chmod 777 .");
    shell(world, "setfattr -n user.later -v 1 data; echo old >mounted/table");
    world.floe(&["volume", "restore", "-yes", "data"]).ok();
    world.floe(&["volume", "restore", "-yes", "-to", "mounted", "data"]).ok();
    for restored in [&data, &mounted] {
        assert_eq!(describe(world, restored), original);
        assert!(fs::metadata(restored.join("sparse")).unwrap().blocks() * 512 < 16 << 20, "the holes are kept");
    }
    assert_eq!(shell(world, "ls outside; cat outside/file"), "file\nprivate\n");
    assert_no_staging(world, &agent);
    unmount(&mounted);
    let node = world.floe(&["node", "status", "-self", "-json"]).json();
    node["Attributes"]["backup.restic.version"].as_str().unwrap().to_owned()
}
