//! The files of a row's app, and the commands that release them. The directory `app` has the jobs of each route.

use super::{
    axes::{Driver, Route, Row, Writers},
    programs::{Edition, Programs, SOURCES},
};
use crate::{command::run, world::World};
use serde_json::json;
use std::{cell::Cell, process::Command};

pub(super) struct Project<'w> {
    world: &'w World,
    row: Row,
    programs: &'w Programs,
    edition: Cell<Edition>,
}

impl<'w> Project<'w> {
    pub(super) fn create(world: &'w World, row: Row, programs: &'w Programs) -> Self {
        let project = Self { world, row, programs, edition: Cell::new(row.editions()[0]) };
        run(world.program("mkdir", &[world.dir().join("shop").to_str().unwrap()])).ok();
        run(project.command(&format!("cp -r {SOURCES}/app ."))).ok();
        if project.has_flake() {
            let nixpkgs = world.dir().join("nixpkgs").display().to_string();
            world.file("shop/flake.nix", format!(r#"{{ inputs.nixpkgs.url = "path:{nixpkgs}"; outputs = _: {{ }}; }}"#));
            let copy =
                format!("mkdir {nixpkgs}; cp app/nixpkgs.nix {nixpkgs}/flake.nix; cp -r {SOURCES}/../../../../../nix/stub/lib {nixpkgs}");
            run(project.command(&copy)).ok();
            world.file("nixpkgs/row.json", project.parameters(1));
        }
        project.write(1);
        project
    }

    /// The short form takes its tools from `pkgs`.
    fn has_flake(&self) -> bool {
        (self.row.route, self.row.driver) == (Route::Short, Driver::Nix)
    }

    fn parameters(&self, release: u32) -> String {
        let (Row { route, driver, data, writers, action }, [first, last]) = (self.row, self.row.editions());
        let Edition { image, version, .. } = self.edition.get();
        let parameters = json!({
            "route": route.word(), "driver": driver.word(), "data": data.word(), "writers": writers.word(), "action": action.word(),
            "release": release, "server": image, "version": version, "client": last.image, "packages": self.programs.packages,
            "volume": self.volume(), "firstVolume": self.volume_of(first),
        });
        parameters.to_string()
    }

    /// Changes a variable of the site, the cron and the database, which replaces their tasks.
    pub(super) fn write(&self, release: u32) {
        self.world.file("shop/app/row.json", self.parameters(release));
        let jobs = match self.row.route {
            Route::Short if self.has_flake() => "{ pkgs, ... }: import ./app/short.nix pkgs",
            Route::Short => "import ./app/short.nix null",
            Route::Long | Route::Declared => "import ./app/long.nix",
            Route::Compose => {
                let render = "nix eval --json --file app/compose.nix";
                run(self.command(&format!("{render} project >compose.yaml; {render} backfill >../backfill.json"))).ok();
                return;
            }
        };
        // The revision of declared jobs is a digest of this file, without its imports.
        self.world.file("shop/jobs.nix", format!("# Release {release}\n{jobs}"));
    }

    /// Writes the next edition, and returns the command that upgrades to it.
    pub(super) fn write_upgrade(&self, release: u32) -> String {
        let earlier = self.volume();
        self.edition.set(self.row.editions()[1]);
        self.write(release);
        match self.row.route {
            // The file has `upgrade_from`.
            Route::Declared => self.release().to_owned(),
            _ => format!("floe deploy -upgrade {earlier}"),
        }
    }

    pub(super) fn take_upgrade_back(&self) {
        self.edition.set(self.row.editions()[0]);
        self.write(1);
    }

    /// The command that releases the files, and waits for the result.
    pub(super) fn release(&self) -> &'static str {
        match self.row.route {
            Route::Declared => "floe cluster jobs -owner cluster.test -prune .; floe releases status -namespace shop -monitor shop",
            _ => "floe deploy",
        }
    }

    /// The command that starts the batch job, if the files cannot have it.
    pub(super) fn start_batch(&self) -> Option<&'static str> {
        let command = "floe job run -namespace shop -detach ../backfill.json";
        ((self.row.route, self.row.writers) == (Route::Compose, Writers::Batch)).then_some(command)
    }

    /// The name under which the cluster knows a job or a volume.
    fn qualified(&self, separator: char, name: &str) -> String {
        if self.row.route == Route::Compose { format!("shop{separator}{name}") } else { name.to_owned() }
    }

    fn volume_of(&self, edition: Edition) -> String {
        self.qualified('_', edition.volume)
    }

    pub(super) fn volume(&self) -> String {
        self.volume_of(self.edition.get())
    }

    pub(super) fn site(&self) -> String {
        self.qualified('-', "web")
    }

    /// The job that has the volume.
    pub(super) fn owner(&self) -> String {
        self.qualified('-', if self.row.data.has_server() { "db" } else { "web" })
    }

    /// A shell line in the project's directory. Its Nix has a store of its own.
    pub(super) fn command(&self, line: &str) -> Command {
        let (mut command, home) = (self.world.program("sh", &["-ec", line]), self.world.dir().join("home"));
        command.current_dir(self.world.dir().join("shop")).env("PATH", &self.programs.path);
        command.envs(
            [("NIX_STORE_DIR", "store"), ("NIX_STATE_DIR", "state"), ("NIX_LOG_DIR", "log")].map(|(key, name)| (key, home.join(name))),
        );
        command.env("HOME", home).env_remove("XDG_CACHE_HOME");
        command
    }
}
