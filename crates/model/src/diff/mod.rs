//! The types of a job diff. floe-scheduler computes it.

// The record of the released interface names `UpdateKind` by this path too.
pub mod annotate;
mod types;

pub use annotate::UpdateKind;
pub use types::{DesiredUpdates, DiffType, FieldDiff, JobDiff, ObjectDiff, TaskDiff, TaskGroupDiff};
