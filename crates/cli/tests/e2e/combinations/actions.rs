//! What the operator does. Each action checks that it has taken effect, so that no row passes because nothing has happened.

use super::{
    axes::{Action, Data, Writers},
    trial::{SHOP, Trial, succeeded},
};
use crate::{
    api::{id, text},
    command::Outcome,
};
use serde_json::Value;
use std::time::{Duration, Instant};

const STAGE: &str = "shop--qa";
/// How long a run goes on once a command waits for it, and how long a second server is given to start.
const PATIENCE: Duration = Duration::from_secs(8);
/// A site that has written nothing for this long is down.
const OUTAGE: Duration = Duration::from_secs(30);

impl Trial<'_> {
    pub(super) fn act(&self) {
        match self.row.action {
            Action::Update => self.update(),
            Action::Scale => self.scale(),
            Action::Rollback => self.roll_back(),
            Action::Restore => self.restore(&self.await_backup()),
            Action::Upgrade => self.upgrade(),
            Action::Stage => self.stage(),
            Action::Drain => self.drain(),
            Action::Restart => self.restart_agent(),
            Action::Replace => self.replace_node(),
        }
    }

    fn await_release(&self, release: u32) {
        self.await_acks(&format!("the site of release {release} writes"), |ack| ack.role == "site" && ack.release == release);
    }

    fn owners(&self) -> Vec<String> {
        self.running(&self.project.owner()).iter().map(id).collect()
    }

    /// The version and the allocations of the job that has the volume.
    fn owner_state(&self) -> (Value, Vec<String>) {
        (self.get(&format!("/v1/job/{}", self.project.owner()))["Version"].clone(), self.owners())
    }

    /// A refusal names its subject, unlike an accident, and changes nothing.
    fn assert_refused(&self, outcome: &Outcome, subject: &str, earlier: &(Value, Vec<String>)) {
        assert!(outcome.stderr.contains(subject), "the error does not name {subject:?}: {}", outcome.stderr);
        assert_eq!(&self.owner_state(), earlier, "a refusal has changed the job");
    }

    fn replace_tasks(&self, line: &str, release: u32) {
        let before = self.owners();
        self.sh(line);
        self.await_release(release);
        assert!(self.owners().iter().all(|alloc| !before.contains(alloc)), "`{line}` has not replaced the tasks of the volume");
    }

    pub(crate) fn update(&self) {
        self.project.write(2);
        self.replace_tasks(self.project.release(), 2);
    }

    fn roll_back(&self) {
        self.update();
        self.replace_tasks(&format!("floe rollback -namespace {SHOP} -yes shop"), 1);
    }

    /// Adds an instance of the job that has the volume, and removes it again.
    fn scale(&self) {
        let (job, before) = (self.project.owner(), self.owners());
        let scale = |count: usize| format!("floe job scale -namespace {SHOP} -detach {job} {count}");
        let (earlier, line) = (self.owner_state(), scale(before.len() + 1));
        let outcome = self.attempt(&line);
        if self.row.data.has_server() && outcome.code != Some(0) {
            let reason = if self.row.data == Data::Replicated { "replicated".to_owned() } else { self.project.volume() };
            return self.assert_refused(&outcome, &reason, &earlier);
        }
        succeeded(&line, outcome);
        // The node may hold a second server back, but nothing else.
        if !self.row.data.has_server() {
            self.wait("the new instance runs", || (self.owners().len() > before.len()).then_some(()));
        }
        self.wait("the site writes beside it", {
            let (mark, began) = (self.mark(), Instant::now());
            move || (began.elapsed() > PATIENCE && self.count_since(mark, |ack| ack.role == "site") > 0).then_some(())
        });
        self.sh(&scale(before.len()));
        let is_live = |alloc: &&Value| ["pending", "running"].contains(&text(&alloc["ClientStatus"]));
        let live = || self.list(&format!("/v1/job/{job}/allocations")).iter().filter(is_live).count();
        self.wait("the new instance is gone", || (live() == before.len()).then_some(()));
    }

    /// The other writer goes on while the release could do harm, and ends once the site has served beside it for a while.
    fn upgrade(&self) {
        let (number, earlier) = (self.get("/v1/release/shop")["Number"].clone(), self.owner_state());
        let line = self.project.write_upgrade(2);
        let (mut is_running, mut was_down) = (self.row.writers != Writers::None, false);
        let (mut mark, mut fetched, mut served) = (self.mark(), Instant::now(), Instant::now());
        let outcome = self.attempt_with(&line, || {
            if !is_running {
                return;
            }
            let release = self.get("/v1/release/shop");
            let mut steps = release["Steps"].as_array().into_iter().flatten();
            if release["Number"] == number || steps.any(|step| step["Action"] == "fetch" && step["Status"] == "running") {
                fetched = Instant::now();
            }
            if self.count_since(mark, |ack| ack.role == "site" && ack.release == 1) > 0 {
                (mark, served) = (self.mark(), Instant::now());
            }
            was_down = served.elapsed() > OUTAGE;
            if was_down || served > fetched + PATIENCE {
                self.finish_runs();
                is_running = false;
            }
        });
        // The site's own dump command needs the site, which would go on writing.
        if self.row.data == Data::Files && outcome.code != Some(0) {
            self.project.take_upgrade_back();
            return self.assert_refused(&outcome, "web", &earlier);
        }
        succeeded(&line, outcome);
        self.await_release(2);
        self.verify("after the upgrade");
        assert!(!was_down, "the upgrade has kept the site down for {OUTAGE:?} while the {} job was running", self.row.writers.word());
        let volume = self.project.volume();
        let is_claimed = self.list("/v1/volumes/claims").iter().any(|claim| claim["VolumeName"] == volume);
        assert!(is_claimed, "no job uses {volume}");
    }

    fn stage(&self) {
        let backup = self.back_up();
        self.sh("floe deploy -stage qa -from shop");
        self.await_writes(STAGE, "site");
        let own = self.promised(STAGE, self.mark());
        self.assert_has(STAGE, &[self.promised(SHOP, backup.began), own.clone()].concat(), "in the stage");
        let original = self.rows(SHOP);
        assert!(own.iter().all(|ack| !original.contains(&ack.id)), "the stage has written to the original's data");
        self.assert_stage_is_harmless();
        self.sh("floe stage remove -namespace shop -yes qa");
    }

    /// The stage has launched no cron, and cannot connect to the original's database, as the original's site can.
    fn assert_stage_is_harmless(&self) {
        assert_eq!(self.count_since(0, |ack| ack.namespace == STAGE && ack.role == "cron"), 0, "the stage's cron has run");
        if !self.row.data.has_server() {
            return;
        }
        let exec =
            |namespace: &str, line: &str| self.sh(&format!("floe exec -namespace {namespace} -job {} sh -c '{line}'", self.project.site()));
        let connects = |namespace: &str, target: &str| exec(namespace, &format!("busybox nc -w 2 {target} -e true; echo $?")) == "0\n";
        let answer = exec(SHOP, &format!("busybox nslookup -type=a {}.service.floe", self.project.owner()));
        let service = format!("{} {}", answer.split_whitespace().last().unwrap(), if self.row.data == Data::Mariadb { 3306 } else { 5432 });
        assert!(connects(SHOP, &service), "the site does not reach its database at {service}");
        let instances = self.list(&format!("/v1/service/{}", self.project.owner()));
        for target in instances.iter().map(|instance| format!("{} {}", text(&instance["Address"]), instance["Port"])).chain([service]) {
            assert!(!connects(STAGE, &target), "the stage reaches {target}");
        }
    }

    /// The node of the volume, or of the primary.
    fn data_node(&self) -> String {
        self.await_members().unwrap_or_else(|| text(&self.running(&self.project.owner())[0]["NodeName"]).to_owned())
    }

    fn drain(&self) {
        let (node, before) = (self.data_node(), self.owners());
        let flags = match (self.row.has_spare_node(), self.row.data) {
            (true, _) => "-move-volumes n1",
            (false, Data::Replicated) => "",
            // As before a reboot of the only node.
            (false, _) => "-deadline 2s",
        };
        // A drain waits for batch work.
        let (began, mut is_running) = (Instant::now(), true);
        self.operate(&format!("floe node drain -enable {flags} {node}"), || {
            if is_running && began.elapsed() > PATIENCE {
                self.finish_runs();
                is_running = false;
            }
        });
        assert_ne!(self.owners(), before, "the drain has stopped no task of the volume");
        if !self.row.has_spare_node() {
            self.sh(&format!("floe node eligibility -enable {node}"));
        }
    }

    fn restart_agent(&self) {
        let agent = &self.cluster.node(&self.data_node()).agent;
        agent.kill();
        agent.launch();
        let is_healthy = |health: Value| ["server", "client"].iter().all(|part| health[part]["ok"] != false);
        self.wait("the agent is healthy", || agent.api().try_get("/v1/agent/health").is_some_and(is_healthy).then_some(()));
    }

    fn replace_node(&self) {
        let (backup, node) = (self.back_up(), self.data_node());
        self.await_writes(SHOP, "site");
        self.cluster.power_off(self.world, &node);
        // The standbys have every commit.
        if self.row.data != Data::Replicated {
            self.go_back_to(&backup);
        }
        let is_lost = |found: &Value| found["Name"] == node && found["Status"] != "ready";
        self.wait("the node is lost", || self.list("/v1/nodes").iter().any(is_lost).then_some(()));
        self.sh(&format!("floe node replace -yes -with n1 {node}"));
    }
}
