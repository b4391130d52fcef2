//! An app's daily commands: releases, secrets, consoles and stages.

mod consoles;
mod data;
mod ownership;
mod releases;
mod secrets;
mod short_form;
mod stages;
mod teams;
mod unclaimed_data;

use crate::{
    agent::{Agent, AgentBuilder},
    api::id,
    command::{Outcome, Running, cli, run},
    volume_backups::fixtures::assert_contains,
    workload_identity::signing_agent,
    world::{World, eventually},
};
use serde_json::Value;
use std::{fs, process::Command, sync::Arc};

/// A project with jobs.nix, and the agent that its commands reach.
struct Project<'w> {
    world: &'w World,
    agent: Arc<Agent>,
}

/// A node with the migration's volume.
fn node(world: &World) -> AgentBuilder<'_> {
    signing_agent(world, "n1").static_volume("data", &world.dir().join("data"))
}

impl<'w> Project<'w> {
    fn new(world: &'w World, agent: Arc<Agent>) -> Self {
        world.file("app/jobs.nix", include_str!("jobs.nix"));
        let project = Self { world, agent };
        eventually("the key is stored", || (project.floe("var set nomad/apps/web KEY=a").code == Some(0)).then_some(()));
        project
    }

    /// A project whose version 1 is serving.
    fn deployed(world: &'w World) -> Self {
        let project = Self::new(world, node(world).start());
        project.floe("deploy").ok();
        project
    }

    /// `line` is split by a shell.
    fn command(&self, line: &str) -> Command {
        let mut command = self.world.program("sh", &["-c", &format!("exec {} {line}", cli())]);
        command
            .current_dir(self.world.dir().join("app"))
            .env("FLOE_ADDR", format!("http://{}", self.agent.http()))
            .env("FLOE_PERSON", "ci");
        command
    }

    fn floe(&self, line: &str) -> Outcome {
        run(self.command(line))
    }

    /// Runs a command that must exit with 2 and print `expected`.
    fn fails(&self, line: &str, expected: &[&str]) {
        let outcome = self.floe(line);
        assert_eq!(outcome.code, Some(2), "{outcome:#?}");
        assert_contains(&outcome.stdout, expected);
    }

    /// Deploys a version, and returns while its migration waits for [`Self::resume`].
    fn hold(&self, version: u32) -> Running {
        self.world.file("data/hold", "");
        let deploy = Running::start(self.command(&format!("deploy -var v={version}")));
        deploy.wait_for(&format!("migrating {version}"));
        deploy
    }

    fn resume(&self) {
        fs::remove_file(self.world.dir().join("data/hold")).unwrap();
    }

    /// The versions that the migration ran for.
    fn runs(&self) -> String {
        fs::read_to_string(self.world.dir().join("data/runs")).unwrap().replace('\n', "")
    }

    fn version(&self, job: &str) -> Value {
        self.agent.api().get(&format!("/v1/job/{job}"))["TaskGroups"][0]["Tasks"][0]["Env"]["V"].clone()
    }

    /// Waits until the site's only instance has this version and key, and returns its ID.
    fn serving(&self, expected: &str) -> String {
        let api = self.agent.api();
        eventually(&format!("the site serves {expected}"), || {
            let all = api.try_get("/v1/job/web/allocations")?;
            let running: Vec<_> = all.as_array()?.iter().filter(|alloc| alloc["ClientStatus"] == "running").map(id).collect();
            let [only] = &running[..] else { return None };
            api.logs(only, "t", "stdout").contains(&format!("serving {expected}.")).then(|| only.clone())
        })
    }

    /// The flag for a new token with this policy.
    fn token(&self, name: &str, rules: &str) -> String {
        self.floe(&format!("acl policy apply {name} {}", self.world.file("policy.hcl", rules).display())).ok();
        format!("-token {}", self.floe(&format!("acl token create -name {name} -policy {name} -json")).json()["SecretID"])
    }
}
