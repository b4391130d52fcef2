//! Measures floe's JSON writer and MessagePack codec against serde_json and rmp-serde, on a job and an allocation.
#![allow(clippy::print_stdout, clippy::unwrap_used)]

#[allow(dead_code, reason = "shared with the server")]
#[path = "../src/http/json.rs"]
mod json;

use floe_model::{Allocation, Job, TaskEvent, TaskState, msgpack};
use serde::{Serialize, de::DeserializeOwned};
use std::{hint::black_box, time::Instant};

const ROUNDS: u32 = 5_000;
const BUFFER_BYTES: usize = 8 << 10;

fn main() {
    let task = serde_json::json!({ "Name": "web", "Driver": "docker", "Config": { "image": "nginx" }, "Resources": { "CPU": 100 } });
    let job: Job = serde_json::from_value(serde_json::json!({ "ID": "shop", "TaskGroups": [{ "Name": "web", "Tasks": [task] }] })).unwrap();
    let id = "0f8fad5b-d9cb-469f-a165-70867728950e";
    let events = vec![TaskEvent { event_type: "Started".to_owned(), time: 1 << 60, ..TaskEvent::default() }; 3];
    let task_states = [("web".to_owned(), TaskState { events, ..TaskState::default() })].into();
    measure("job", &job);
    let mut alloc = Allocation { id: id.into(), eval_id: id.into(), node_id: id.into(), task_states, ..Allocation::default() };
    measure("allocation", &alloc);

    // Only floe's codec can pass on compressed fields, and omit empty ones.
    alloc.pack();
    let (plain, mut stored) = (msgpack::to_vec(&alloc).unwrap(), Vec::new());
    msgpack::pack_compact(&alloc, "Job", &mut stored);
    let (own, library) = (time(|| msgpack::to_vec(&alloc).unwrap()), time(|| rmp_serde::to_vec_named(&alloc).unwrap()));
    row("stored allocation", "write MessagePack", own, library);
    let own = time(|| msgpack::from_stored::<Allocation>(&stored).unwrap());
    row("stored allocation", "read MessagePack", own, time(|| rmp_serde::from_slice::<Allocation>(&plain).unwrap().pack()));
    println!("stored allocation: {} bytes, library {}", stored.len(), plain.len());
}

fn row(name: &str, label: &str, own: f64, library: f64) {
    println!("{name}, {label}: {own:.2} µs, library {library:.2} µs, {:.1}x", library / own);
}

fn measure<T: Serialize + DeserializeOwned>(name: &str, value: &T) {
    let row = |label, own, library| row(name, label, own, library);
    let (buffer, packed) = (|| Vec::with_capacity(BUFFER_BYTES), msgpack::to_vec(value).unwrap());
    row(
        "write JSON",
        time(|| value.serialize(black_box(&mut json::Writer::new(BUFFER_BYTES, None))).unwrap()),
        time(|| serde_json::to_writer(black_box(&mut buffer()), value).unwrap()),
    );
    row(
        "write MessagePack",
        time(|| msgpack::pack(value, black_box(&mut buffer()))),
        time(|| rmp_serde::encode::write_named(black_box(&mut buffer()), value).unwrap()),
    );
    row("read MessagePack", time(|| msgpack::from_slice::<T>(&packed).unwrap()), time(|| rmp_serde::from_slice::<T>(&packed).unwrap()));
}

/// Microseconds per call, in the best of nine runs.
fn time<T>(work: impl Fn() -> T) -> f64 {
    let run = |_| {
        let start = Instant::now();
        (0..ROUNDS).for_each(|_| drop(black_box(work())));
        start.elapsed()
    };
    (0..9).map(run).min().unwrap().as_secs_f64() * 1e6 / f64::from(ROUNDS)
}
