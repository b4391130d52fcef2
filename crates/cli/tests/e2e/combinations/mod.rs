//! Features together, on real servers: every acknowledged row exists, one server wrote, and the newest backup restores.
//!
//! A row of `table.txt` releases an app whose programs write without pause, takes one action, and then makes and restores a backup.

mod actions;
mod axes;
mod cluster;
mod oracle;
mod programs;
mod project;
mod table;
mod trial;
mod witness;

pub(crate) use {axes::Row, programs::Programs, trial::Trial};

use crate::{command::FLOE, world::world};
use std::{env, panic::catch_unwind, sync::Mutex, thread, time::Instant};

fn check(row: Row) {
    assert_eq!(row.impossibility(), None);
    let programs = Programs::prepare(row);
    let binary = env::var("FLOE_SEQUENCE_BINARY").unwrap_or_else(|_| FLOE.to_owned());
    world(|world| {
        let trial = Trial::start(world, row, &programs, &binary);
        trial.act();
        trial.verify("after the action");
        trial.restore(&trial.back_up());
    });
}

/// Runs rows side by side, and fails at the end with the fault of each row that has one.
fn check_all(rows: &[Row], parallel: usize) {
    let (queue, failures) = (Mutex::new(rows.iter()), Mutex::new(Vec::new()));
    let run = |&row: &Row| {
        let began = Instant::now();
        let Err(panic) = catch_unwind(|| check(row)) else { return eprintln!("passed in {:.0?}: {row}", began.elapsed()) };
        let message = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
        let failure = format!("{row}: {}", message.unwrap_or_default());
        eprintln!("failed in {:.0?}: {failure}", began.elapsed());
        failures.lock().unwrap().push(failure);
    };
    thread::scope(|scope| {
        for _ in 0..parallel {
            scope.spawn(|| std::iter::from_fn(|| queue.lock().unwrap().next()).for_each(run));
        }
    });
    let failures = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "{} of {} rows failed:\n{}", failures.len(), rows.len(), failures.join("\n"));
}

#[test]
fn quick_rows() {
    check_all(&table::select("postgres update; sqlite upgrade; files rollback"), 3);
}

mod slow {
    use super::*;

    #[test]
    fn all_rows() {
        let cores = thread::available_parallelism().unwrap().get();
        let parallel = env::var("FLOE_SEQUENCE_PARALLEL").map_or(cores + 1, |count| count.parse().unwrap());
        check_all(&table::select(&env::var("FLOE_COMBINATIONS").unwrap_or_default()), parallel);
    }
}
