//! The integration tests of floe-runtime, in one binary so that they are compiled and linked once.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

mod support;

mod secrets;
mod task_devices;
mod task_dir;
mod task_enter;
mod task_image;
mod task_init;
mod task_isolation;
mod task_lifecycle;
mod task_volumes;
