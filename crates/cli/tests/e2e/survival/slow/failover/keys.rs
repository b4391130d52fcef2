//! The sessions and keys that a member's Patroni gets: beside the real Consul's, and under the linearizability checker.

use super::{
    faults::make_leader,
    shop::{REPLICATED, Shop, on_machines},
};
use crate::{
    api::text,
    command::Running,
    histories::mix,
    http::{Request, Response},
    world::{World, eventually},
};
use base64::Engine;
use floe_history::{DEFAULT_STEPS, History, Register, RegisterInput, RegisterOutput, check_each};
use serde_json::{Value, json};
use std::{
    fs,
    net::SocketAddr,
    path::PathBuf,
    sync::{Arc, Mutex},
    thread,
    time::{Duration, Instant},
};

struct Store {
    netns: PathBuf,
    address: SocketAddr,
    token: String,
}

impl Store {
    /// The endpoint of the member on a machine.
    fn of(shop: &Shop<'_>, index: usize) -> Self {
        let agent = &shop.machines.all[index].agent;
        let members = shop.status(index).unwrap()["Members"].clone();
        let alloc = text(&members.as_array().unwrap().iter().find(|member| member["NodeName"] == agent.name()).unwrap()["AllocID"]);
        let file = agent.data().join(format!("alloc/{alloc}/db/secrets/floe-settings.patroni.yml"));
        let settings: Value = serde_json::from_slice(&fs::read(file).unwrap()).unwrap();
        let (address, token) = (text(&settings["consul"]["host"]).parse().unwrap(), text(&settings["consul"]["token"]).to_owned());
        Self { netns: format!("/run/{}/netns/{alloc}", agent.name()).into(), address, token }
    }

    fn try_send(&self, method: &str, path: &str, body: &str) -> Option<Response> {
        let request = Request::new(method, &format!("/v1/{path}")).header("X-Consul-Token", &self.token).body(body);
        World::in_netns(&self.netns, || request.send(self.address)).ok()
    }

    fn send(&self, method: &str, path: &str, body: &str) -> Response {
        self.try_send(method, path, body).unwrap()
    }

    fn session(&self) -> String {
        let settings = json!({ "TTL": "10s", "Behavior": "delete", "LockDelay": "0.001s", "Checks": [] });
        text(&self.send("PUT", "session/create", &settings.to_string()).json()["ID"]).to_owned()
    }

    /// Makes Patroni's kinds of requests, and returns what it would see of the responses.
    fn transcript(&self) -> Vec<String> {
        let (a, b, mut lines) = (self.session(), self.session(), Vec::new());
        let index = |key: &str| {
            self.try_send("GET", &format!("kv/probe/{key}"), "")
                .filter(|found| found.status() == 200)
                .map_or(1, |found| found.json()[0]["ModifyIndex"].as_u64().unwrap())
        };
        let mut step = |method: &str, path: &str, body: &str| {
            let before = index("k");
            let sent = path.replace("@a", &a).replace("@b", &b).replace("@index", &before.to_string());
            let response = self.send(method, &sent, body);
            let entry = |entry: &Value| json!([entry["Key"], entry["Value"], entry["LockIndex"], entry["Session"]]);
            let seen = match response.status() {
                200 if method == "GET" => response.json().as_array().unwrap().iter().map(entry).collect::<Value>().to_string(),
                200 if path.contains("renew") => response.json()[0]["ID"].to_string(),
                200 => response.text().trim().to_owned(),
                _ => format!("invalid session: {}", response.text().contains("invalid session")),
            };
            let has_changed = index("k") != before;
            lines.push(format!("{method} {path} {body}: {} {seen} {has_changed}", response.status()).replace(&a, "@a").replace(&b, "@b"));
        };
        for line in [
            "GET kv/probe/k",
            "PUT kv/probe/k?cas=1 x",
            "PUT kv/probe/k?cas=0 x",
            "PUT kv/probe/k?cas=0 y",
            "PUT kv/probe/k x",
            "PUT kv/probe/k?cas=@index y",
            "PUT kv/probe/k?cas=1 z",
            "GET kv/probe/k?consistent=1",
            "PUT kv/probe/k?acquire=@a a",
            "PUT kv/probe/k?acquire=@a a",
            "PUT kv/probe/k?acquire=@a again",
            "PUT kv/probe/k?acquire=@b b",
            "PUT kv/probe/empty",
            "GET kv/probe/?recurse=1",
            "DELETE kv/probe/k?cas=1",
            "DELETE kv/probe/absent?cas=5",
            "DELETE kv/probe/k?cas=@index",
            "PUT kv/probe/k?acquire=@b b",
            "PUT session/renew/@b",
            "PUT session/destroy/@b",
            "GET kv/probe/k",
            "PUT session/renew/@b",
            "PUT kv/probe/other?acquire=@b b",
            "DELETE kv/probe/?recurse=1",
            "GET kv/probe/?recurse=1",
            "PUT kv/probe/held?acquire=@a a",
            "PUT session/renew/@a",
        ] {
            let mut words = line.split(' ');
            step(words.next().unwrap(), words.next().unwrap(), words.next().unwrap_or_default());
        }
        // The session outlasts its TTL, and its end wakes a reader.
        let (renewed, held) = (Instant::now(), index("held"));
        eventually("the session ends", || {
            (self.send("GET", &format!("kv/probe/held?index={held}&wait=5s"), "").status() == 404).then_some(())
        });
        lines.push(format!("it lasts twice its TTL: {}", renewed.elapsed() > Duration::from_secs(15)));
        lines
    }
}

#[test]
fn they_behave_like_those_of_consul() {
    on_machines(&[], |shop| {
        shop.declare(REPLICATED, "patroni17", "db");
        shop.sh("floe deploy").ok();
        let (host, own) = (shop.world.host(), Store::of(shop, 0));
        let command = shop.world.program("consul", &["agent", "-dev", "-hcl", "disable_update_check = true"]);
        let _agent = host.run(|| Running::start(command));
        let consul = Store { netns: host.netns(), address: "127.0.0.1:8500".parse().unwrap(), token: String::new() };
        eventually("Consul has its node", || consul.try_send("GET", "catalog/nodes", "").filter(|nodes| nodes.text().contains("Node")));
        let (ours, theirs) = thread::scope(|scope| {
            let theirs = scope.spawn(|| consul.transcript());
            (own.transcript(), theirs.join().unwrap())
        });
        ours.iter().zip(&theirs).for_each(|(ours, theirs)| assert_eq!(ours, theirs));
        assert_eq!(Store { token: "wrong".to_owned(), ..own }.send("GET", "kv/service/db/leader", "").status(), 403);
    });
}

type Recorded = Mutex<History<(u64, RegisterInput<u64>), RegisterOutput<u64>>>;

/// Reads, writes and swaps registers until `is_over`.
fn use_registers(store: &Store, client: u64, history: &Recorded, is_over: impl Fn() -> bool) {
    let mut seen = [(None, 0); 16];
    for step in (1..).take_while(|_| !is_over()) {
        let (random, new) = (mix(client, step), step * 10 + client);
        let (key, path) = (random % 16, format!("kv/probe/{}", random % 16));
        let last = &mut seen[usize::try_from(key).unwrap()];
        let (input, method, query) = match random / 16 % 4 {
            0 => (RegisterInput::Write(Some(new)), "PUT", String::new()),
            1 => (RegisterInput::Swap { expected: last.0, new: Some(new) }, "PUT", format!("?cas={}", last.1)),
            _ => (RegisterInput::Read, "GET", String::new()),
        };
        let call = history.lock().unwrap().call(client, (key, input.clone()));
        let body = if method == "PUT" { new.to_string() } else { String::new() };
        let response = store.try_send(method, &(path + &query), &body).filter(|response| response.status() < 500);
        let output = response.map(|response| match input {
            RegisterInput::Write(_) => RegisterOutput::Written,
            RegisterInput::Swap { .. } => RegisterOutput::Swapped(response.json() == true),
            RegisterInput::Read if response.status() == 404 => RegisterOutput::Read(None),
            RegisterInput::Read => {
                let entry = &response.json()[0];
                let value = base64::engine::general_purpose::STANDARD.decode(text(&entry["Value"])).unwrap();
                *last = (Some(String::from_utf8(value).unwrap().parse().unwrap()), entry["ModifyIndex"].as_u64().unwrap());
                RegisterOutput::Read(last.0)
            }
        });
        output.into_iter().for_each(|output| history.lock().unwrap().complete(call, output));
        thread::sleep(Duration::from_millis(30));
    }
}

#[test]
fn they_are_linearizable_while_leaders_are_cut_off() {
    on_machines(&[], |shop| {
        shop.declare(REPLICATED, "patroni17", "db");
        shop.sh("floe deploy").ok();
        let (stores, history) = ([0, 1, 2].map(|index| Store::of(shop, index)), Recorded::default());
        let await_operations = || {
            let before = history.lock().unwrap().completed();
            eventually("the clients are answered", || (history.lock().unwrap().completed() > before + 150).then_some(()));
        };
        thread::scope(|scope| {
            // The clients hold it weakly, so that they also end if this thread fails.
            let running = Arc::new(());
            for (client, store) in (0..6).zip(stores.iter().cycle()) {
                let (history, running) = (&history, Arc::downgrade(&running));
                scope.spawn(move || use_registers(store, client, history, || running.strong_count() == 0));
            }
            for victim in 0..3 {
                make_leader(shop, victim);
                await_operations();
                shop.machines.isolate(Some(victim));
                thread::sleep(Duration::from_secs(6));
                shop.machines.isolate(None);
            }
            await_operations();
        });
        check_each(&Register::default(), &history.into_inner().unwrap(), DEFAULT_STEPS).unwrap();
    });
}
