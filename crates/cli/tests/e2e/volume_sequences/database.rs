//! The workload: SQLite in a container, with one database file on each volume.
//!
//! Each task connects its `sqlite3` to the test, over its host's loopback interface. The test therefore sees every writer, also one that
//! the servers cannot reach or do not know. One thread makes all queries, so the events are in their real order.

use super::{
    oracle::{Event, Rows, Writer},
    sequence::{Kind, Setup},
};
use crate::{
    command::run,
    job::{Job, service},
    world::{WAIT_TIMEOUT, World, hosts::Host},
};
use serde_json::json;
use std::{
    io::{BufRead, BufReader, Write},
    net::{TcpListener, TcpStream},
    path::Path,
    sync::mpsc::{self, Receiver, RecvTimeoutError, Sender},
    thread,
    time::Duration,
};

const WRITE_INTERVAL: Duration = Duration::from_millis(80);
/// Like a database server, the task keeps serving for a moment after its kill signal.
const TASK: &str = r#"trap 'busybox sleep 0.4; exit 0' TERM INT
busybox nc 127.0.0.1 7000 -e /bin/sh -c '
  [ -e /data/db ] && content=used || content=empty
  echo $NOMAD_ALLOC_ID $NOMAD_ALLOC_INDEX $content
  exec sqlite3 -batch -init /dev/null 2>&1' &
wait; exit 1"#;
const BUILD_IMAGE: &str = r#"mkdir -p "$0/root/bin"; cd "$0"; sqlite=$(command -v sqlite3)
cp /usr/bin/busybox "$sqlite" root/bin; ln -s busybox root/bin/sh
cp --parents $(ldd "$sqlite" | grep -o '/[^ ]*') root
tar -cf layer.tar -C root .
printf '{"architecture":"%s","os":"linux","config":{"Env":["PATH=/bin"]},"rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
  "$1" "$(sha256sum layer.tar | cut -c-64)" >config.json
echo '[{"Config":"config.json","RepoTags":["sqlite:1"],"Layers":["layer.tar"]}]' >manifest.json
tar -cf sqlite.tar manifest.json config.json layer.tar"#;

/// Builds an image of the machine's SQLite in `images`, and returns a job that runs it.
pub(super) fn job(world: &World, images: &Path, setup: Setup) -> Job {
    let architecture = if cfg!(target_arch = "x86_64") { "amd64" } else { "arm64" };
    run(world.program("sh", &["-exc", BUILD_IMAGE, images.to_str().unwrap(), architecture])).ok();
    service("db", TASK).driver("docker").restarts(100, 200).group(|group| {
        group["Backup"] = json!({ "Schedule": "manual", "Consistency": "stop", "KeepLast": 2 });
        group["ReschedulePolicy"] = json!({ "Unlimited": true, "Delay": crate::job::seconds(5), "DelayFunction": "constant" });
        let (task, names) = (&mut group["Tasks"][0], setup.volumes.iter());
        task["Config"]["image"] = json!(format!("docker-archive:{}/sqlite.tar", images.display()));
        task["Config"]["network_mode"] = json!("host");
        if setup.kind == Kind::Named {
            task["Config"]["mount"] = names.map(|name| json!({ "type": "volume", "source": name, "target": format!("/{name}") })).collect();
            return;
        }
        task["VolumeMounts"] = names.map(|name| json!({ "Volume": name, "Destination": format!("/{name}") })).collect();
        for name in setup.volumes {
            group["Volumes"][name] = json!({ "Type": "host", "Source": name, "AccessMode": access_mode(setup) });
        }
    })
}

pub(super) fn access_mode(setup: Setup) -> &'static str {
    if setup.is_single_writer { "single-node-single-writer" } else { "single-node-writer" }
}

/// The rows in a volume that no task uses.
pub(super) fn read(world: &World, volume: &Path) -> Rows {
    let sql = "create table if not exists t (n integer primary key); select n from t";
    run(world.program("sqlite3", &[volume.join("db").to_str().unwrap(), sql])).ok().lines().map(|row| row.parse().unwrap()).collect()
}

/// Inserts rows through every running task, until it is dropped.
pub(super) struct Client {
    pub(super) events: Receiver<Event>,
    _running: Sender<()>,
}

impl Client {
    pub(super) fn start(hosts: [Host; 2], volumes: &'static [&'static str]) -> Self {
        let listeners = hosts.map(|host| host.run(|| TcpListener::bind("127.0.0.1:7000").unwrap()));
        listeners.iter().for_each(|listener| listener.set_nonblocking(true).unwrap());
        let ((sender, events), (_running, dropped)) = (mpsc::channel(), mpsc::channel());
        thread::spawn(move || {
            let (mut connections, mut writers, mut rows) = (Vec::new(), 0.., 0..);
            while dropped.recv_timeout(WRITE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let mut events = Vec::new();
                for (node, listener) in listeners.iter().enumerate() {
                    let Ok((stream, _)) = listener.accept() else { continue };
                    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
                    let mut connection = Connection { stream: BufReader::new(stream), writer: writers.next().unwrap(), volumes };
                    events.extend(connection.open(node).unwrap_or_else(Some));
                    connections.push(connection);
                }
                connections.retain_mut(|connection| {
                    let result = connection.insert(rows.next().unwrap());
                    let is_open = result.is_ok();
                    events.extend(result.unwrap_or_else(Some));
                    is_open
                });
                if events.into_iter().any(|event| sender.send(event).is_err()) {
                    return;
                }
            }
        });
        Self { events, _running }
    }
}

/// A connection to one task. The error of each method is the event that ends it.
struct Connection {
    stream: BufReader<TcpStream>,
    writer: u32,
    volumes: &'static [&'static str],
}

impl Connection {
    fn open(&mut self, node: usize) -> Result<Option<Event>, Event> {
        let greeting = self.line()?;
        let [alloc, index, content] = greeting.split(' ').collect::<Vec<_>>()[..] else { return Err(Event::Failed(greeting)) };
        // A second instance may get an empty volume of its own. That is another database, which stays unused.
        if index != "0" && content == "empty" {
            self.volumes = &[];
            return Ok(None);
        }
        let mut found = Vec::new();
        for name in self.volumes {
            let create = format!("create table if not exists {name}.t (n integer primary key);");
            found.push(
                self.query(&format!("attach '/{name}/db' as {name}; pragma {name}.synchronous = off; {create} select n from {name}.t;"))?,
            );
        }
        Ok(Some(Event::Started(Writer { id: self.writer, node, alloc: alloc.to_owned(), index: index.parse().unwrap() }, found)))
    }

    fn insert(&mut self, row: u32) -> Result<Option<Event>, Event> {
        self.query(&self.volumes.iter().map(|name| format!("insert into {name}.t values ({row});")).collect::<String>())?;
        Ok((!self.volumes.is_empty()).then_some(Event::Acknowledged { writer: self.writer, row }))
    }

    fn query(&mut self, sql: &str) -> Result<Rows, Event> {
        self.stream.get_mut().write_all(format!("{sql} select 'done';\n").as_bytes()).map_err(|_| Event::Ended(self.writer))?;
        let mut rows = Rows::new();
        loop {
            match self.line()?.as_str() {
                "done" => return Ok(rows),
                line => rows.insert(line.parse().map_err(|_| Event::Failed(format!("{sql} {line}")))?),
            };
        }
    }

    fn line(&mut self) -> Result<String, Event> {
        let mut line = String::new();
        self.stream.read_line(&mut line).map_err(|_| Event::Ended(self.writer))?;
        line.strip_suffix('\n').map(str::to_owned).ok_or(Event::Ended(self.writer))
    }
}
