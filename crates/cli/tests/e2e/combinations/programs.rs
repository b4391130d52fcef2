//! The images and Nix packages of a row, and the Nix store in which its nodes find the packages.

use super::axes::{Action, Data, Driver, Row};
use crate::{command::run, databases::slow::build_images, world::World};
use nix::mount::{MntFlags, umount2};
use serde_json::{Value, json};
use std::process::Command;

pub(super) const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/combinations");

/// A version of a kind of data, and the image of `databases/images` that has its programs.
#[derive(Clone, Copy)]
pub(super) struct Edition {
    pub(super) image: &'static str,
    pub(super) version: &'static str,
    /// As the short form names it.
    pub(super) volume: &'static str,
}

impl Row {
    /// The editions with which the row begins and ends. Only an upgrade changes it.
    pub(super) fn editions(self) -> [Edition; 2] {
        let [earlier, present] = match self.data {
            Data::Postgres => [("postgres15", "15", "postgres15"), ("postgres17", "17", "postgres17")],
            // Debian has Patroni 4 only with one version of PostgreSQL.
            Data::Replicated => [("patroni17", "16", "postgres16"), ("patroni17", "17", "postgres17")],
            Data::Mariadb => [("mariadb", "10.11", "mariadb10-11"), ("mariadb11", "11.8", "mariadb11-8")],
            Data::Sqlite | Data::Files => [("sqlite", "1", "earlier"), ("sqlite", "2", "data")],
        };
        let first = if self.action == Action::Upgrade { earlier } else { present };
        [first, present].map(|(image, version, volume)| Edition { image, version, volume })
    }
}

pub(crate) struct Programs {
    /// `PATH` with Nix.
    pub(super) path: String,
    /// The store path of each image's package, for a row with packages.
    pub(super) packages: Value,
}

fn output(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output().unwrap();
    assert!(output.status.success(), "{program}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

impl Programs {
    /// Builds what is not cached. Call it outside a world, which cannot reach Debian's mirrors.
    pub(crate) fn prepare(row: Row) -> Self {
        let images = row.editions().map(|edition| edition.image);
        build_images(&images);
        let nix = output(concat!(env!("CARGO_MANIFEST_DIR"), "/../../nix/get-nix"), &[]);
        let packages = match row.driver {
            Driver::Image => json!({}),
            Driver::Nix => serde_json::from_str(&output(&format!("{SOURCES}/packages"), &images)).unwrap(),
        };
        Self { path: format!("{}:{}", nix.trim(), std::env::var("PATH").unwrap()), packages }
    }
}

/// The cached packages at /srv, with a database of the world's own. All nodes share it, as if they had been switched together.
pub(super) struct Store;

impl Store {
    pub(super) fn mount(world: &World) -> Self {
        let script = "mount -t tmpfs nix /srv; mkdir /srv/store; mount --bind $0/store /srv/store; flock $0/lock cp -r $0/state /srv";
        run(world.program("sh", &["-ec", script, "/var/cache/floe-stack/nix"])).ok();
        Self
    }

    /// The variables of a node.
    pub(super) fn env(&self, programs: &Programs) -> Vec<(&'static str, String)> {
        let at = |name: &str| format!("/srv/{name}");
        vec![
            ("PATH", programs.path.clone()),
            ("NIX_STORE_DIR", at("store")),
            ("NIX_STATE_DIR", at("state")),
            ("NIX_LOG_DIR", at("log")),
            ("NIX_CONF_DIR", at("none")),
            ("NIX_DAEMON_SOCKET_PATH", at("socket")),
        ]
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        // The world's leak check reports a mount that stays.
        umount2("/srv", MntFlags::MNT_DETACH).ok();
    }
}
