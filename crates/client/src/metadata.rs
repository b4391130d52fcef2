//! Node metadata, which jobs see as `${meta.KEY}`: the configured values, overridden by dynamic values that are set at runtime and survive
//! agent restarts.

use crate::{
    db::{Change, Db, Said},
    runner::Shared,
};
use floe_api::node::{NodeError, NodeMetadata};
use floe_model::{Node, StringMap};
use std::sync::{Arc, Mutex, PoisonError};

/// The limit on all dynamic metadata together, in bytes. Every server stores it.
const MOST: usize = 64 * 1024;

/// The node's metadata. `write_lock` is held until an update is on disk.
pub(crate) struct Metadata {
    known: Mutex<NodeMetadata>,
    changes: tokio::sync::Mutex<()>,
}

impl Metadata {
    pub(crate) fn new(configured: StringMap, said: Said) -> Self {
        let known = NodeMetadata { meta: merged(&configured, &said), dynamic: said, configured };
        Metadata { known: Mutex::new(known), changes: tokio::sync::Mutex::default() }
    }

    pub(crate) fn now(&self) -> NodeMetadata {
        self.known.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn change(&self, change: impl FnOnce(&mut NodeMetadata)) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut known);
        known.meta = merged(&known.configured, &known.dynamic);
    }

    /// Replaces the configured values after a reload.
    pub(crate) fn configure(&self, configured: StringMap) {
        self.change(|known| known.configured = configured);
    }

    /// Sets or unsets dynamic values, and persists them.
    async fn say(&self, db: &Db, more: Said) -> Result<(), NodeError> {
        let _alone = self.changes.lock().await;
        let before = self.now();
        let said = joined(&before, more)?;
        if said != before.dynamic {
            db.write(vec![Change::Said(said.clone())]).await.map_err(|e| NodeError::Failed(e.to_string()))?;
        }
        self.change(|known| known.dynamic = said);
        Ok(())
    }
}

/// Updates the dynamic metadata and publishes the changed node to the servers.
pub(crate) async fn say(shared: Arc<Shared>, more: Said) -> Result<NodeMetadata, NodeError> {
    shared.metadata.say(&shared.db, more).await?;
    shared.node.send_if_modified(|node| {
        // Read inside the closure, so that of two concurrent updates the newer is published last.
        let meta = shared.metadata.now().meta;
        let is_new = node.meta != meta;
        if is_new {
            *node = Arc::new(Node { meta, ..(**node).clone() });
        }
        is_new
    });
    Ok(shared.metadata.now())
}

fn merged(configured: &StringMap, said: &Said) -> StringMap {
    let kept = configured.iter().filter(|(key, _)| !said.contains_key(*key)).map(|(key, value)| (key.clone(), value.clone()));
    kept.chain(said.iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?)))).collect()
}

/// The dynamic metadata after applying `updates`. Values equal to the configured ones, and unsets of keys that are not configured, are
/// dropped.
fn joined(before: &NodeMetadata, more: Said) -> Result<Said, NodeError> {
    if let Some(key) =
        more.keys().find(|key| key.is_empty() || key.contains(|c: char| c.is_whitespace() || c.is_control() || "{}$\"".contains(c)))
    {
        return Err(NodeError::Invalid(format!(
            "{key:?} is not a valid node metadata key: jobs must be able to reference it as ${{meta.KEY}}"
        )));
    }
    let mut said = before.dynamic.clone();
    said.extend(more);
    said.retain(|key, value| value.as_ref() != before.configured.get(key));
    let bytes: usize = said.iter().map(|(key, value)| key.len() + value.as_ref().map_or(0, String::len)).sum();
    if bytes > MOST {
        return Err(NodeError::Invalid(format!("dynamic node metadata would total {bytes} bytes; the limit is {MOST}")));
    }
    Ok(said)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn map(pairs: &[(&str, &str)]) -> StringMap {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    fn said(pairs: &[(&str, Option<&str>)]) -> Said {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), value.map(str::to_owned))).collect()
    }

    #[test]
    fn what_was_said_wins_until_it_is_taken_back() {
        let metadata = Metadata::new(map(&[("rack", "r1"), ("old", "1")]), said(&[("rack", Some("r2")), ("old", None)]));
        assert_eq!(metadata.now().meta, map(&[("rack", "r2")]));
        let next = joined(&metadata.now(), said(&[("rack", None), ("new", Some("")), ("never", None)])).unwrap();
        assert_eq!(next, said(&[("rack", None), ("old", None), ("new", Some(""))]));
        metadata.configure(map(&[("rack", "r3"), ("more", "x")]));
        assert_eq!(metadata.now().meta, map(&[("rack", "r2"), ("more", "x")]));
    }

    #[test]
    fn what_no_job_could_name_or_no_server_should_keep_is_refused() {
        let metadata = Metadata::new(StringMap::new(), Said::new()).now();
        for key in ["", "a b", "x}"] {
            assert!(matches!(joined(&metadata, said(&[(key, Some("x"))])), Err(NodeError::Invalid(_))), "{key:?}");
        }
        let long = "x".repeat(MOST);
        assert!(joined(&metadata, said(&[("k", Some(&long))])).unwrap_err().to_string().contains("65537 bytes"));
    }
}
