//! PostgreSQL under the real Patroni and pgBackRest, on three machines.

mod data;
mod faults;
mod keys;
mod recovery;
mod repair;
mod shop;
mod speed;
mod stores;
