//! The types of a job diff. floe-scheduler computes it.

mod annotate;
mod types;

pub use annotate::UpdateKind;
pub use types::{DesiredUpdates, DiffType, FieldDiff, JobDiff, ObjectDiff, TaskDiff, TaskGroupDiff};
