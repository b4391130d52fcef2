//! Background work of a server that has panicked, is stuck or keeps failing.

use crate::{Finding, Kind, finding::Object};
use floe_model::{
    StringMap,
    problem::{ObjectType, Severity},
};

/// The member tag with one line for each faulty controller.
pub const FAULTS_TAG: &str = "controller_faults";

/// The problem of the server with these member tags.
pub fn check(id: &str, name: &str, tags: &StringMap) -> Option<Finding> {
    let (server, faults) = (Object { id, ..Object::named(ObjectType::Server, name) }, tags.get(FAULTS_TAG)?);
    let finding = Finding::new(server, Kind::ControllerFailed, Severity::Critical, &format!("Background work on server {name} is failing"));
    Some(
        finding
            .causes(faults.lines())
            .next("That server's log has the cause. If the work is stuck or has ended, restart its agent.", "journalctl -u floe"),
    )
}
