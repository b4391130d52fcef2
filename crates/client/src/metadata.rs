//! Node metadata, which jobs see as `${meta.KEY}`: the configured values, overridden by dynamic values that are set at runtime and survive
//! agent restarts.

use crate::{
    db::{Change, Db, DynamicMetadata},
    host::Host,
};
use floe_api::node::{NodeError, NodeMetadata};
use floe_model::{Node, StringMap};
use parking_lot::Mutex;
use std::sync::Arc;

/// The maximum total size of the dynamic metadata, in bytes. It is limited because every server stores it.
const MAX_DYNAMIC_BYTES: usize = 64 * 1024;

/// The node's metadata. `write_lock` is held until an update is on disk.
pub(crate) struct Metadata {
    state: Mutex<NodeMetadata>,
    write_lock: tokio::sync::Mutex<()>,
}

impl Metadata {
    pub(crate) fn new(configured: StringMap, dynamic: DynamicMetadata) -> Self {
        let state = NodeMetadata { meta: merged(&configured, &dynamic), dynamic, configured };
        Metadata { state: Mutex::new(state), write_lock: tokio::sync::Mutex::default() }
    }

    pub(crate) fn get(&self) -> NodeMetadata {
        self.state.lock().clone()
    }

    fn change(&self, change: impl FnOnce(&mut NodeMetadata)) {
        let mut state = self.state.lock();
        change(&mut state);
        state.meta = merged(&state.configured, &state.dynamic);
    }

    /// Replaces the configured values after a reload.
    pub(crate) fn configure(&self, configured: StringMap) {
        self.change(|state| state.configured = configured);
    }

    /// Sets or unsets dynamic values, and persists them.
    async fn update(&self, db: &Db, updates: DynamicMetadata) -> Result<(), NodeError> {
        let _guard = self.write_lock.lock().await;
        let before = self.get();
        let dynamic = apply_updates(&before, updates)?;
        if dynamic != before.dynamic {
            db.write(vec![Change::Metadata(dynamic.clone())]).await.map_err(|e| NodeError::Failed(e.to_string()))?;
        }
        self.change(|state| state.dynamic = dynamic);
        Ok(())
    }
}

/// Updates the dynamic metadata and publishes the changed node to the servers.
pub(crate) async fn update(metadata: &Metadata, db: &Db, host: &Host, updates: DynamicMetadata) -> Result<NodeMetadata, NodeError> {
    metadata.update(db, updates).await?;
    host.node.send_if_modified(|node| {
        // Read inside the closure, so that of two concurrent updates the newer is published last.
        let meta = metadata.get().meta;
        let is_changed = node.meta != meta;
        if is_changed {
            *node = Arc::new(Node { meta, ..(**node).clone() });
        }
        is_changed
    });
    Ok(metadata.get())
}

fn merged(configured: &StringMap, dynamic: &DynamicMetadata) -> StringMap {
    let kept = configured.iter().filter(|(key, _)| !dynamic.contains_key(*key)).map(|(key, value)| (key.clone(), value.clone()));
    kept.chain(dynamic.iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?)))).collect()
}

/// The dynamic metadata after applying `updates`. Values equal to the configured ones, and unsets of keys that are not configured, are
/// dropped.
fn apply_updates(before: &NodeMetadata, updates: DynamicMetadata) -> Result<DynamicMetadata, NodeError> {
    if let Some(key) =
        updates.keys().find(|key| key.is_empty() || key.contains(|c: char| c.is_whitespace() || c.is_control() || "{}$\"".contains(c)))
    {
        return Err(NodeError::Invalid(format!(
            "{key:?} is not a valid node metadata key: jobs must be able to reference it as ${{meta.KEY}}"
        )));
    }
    let mut dynamic = before.dynamic.clone();
    dynamic.extend(updates);
    dynamic.retain(|key, value| value.as_ref() != before.configured.get(key));
    let bytes: usize = dynamic.iter().map(|(key, value)| key.len() + value.as_ref().map_or(0, String::len)).sum();
    if bytes > MAX_DYNAMIC_BYTES {
        return Err(NodeError::Invalid(format!("dynamic node metadata would total {bytes} bytes; the limit is {MAX_DYNAMIC_BYTES}")));
    }
    Ok(dynamic)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn map(pairs: &[(&str, &str)]) -> StringMap {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    fn dynamic(pairs: &[(&str, Option<&str>)]) -> DynamicMetadata {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), value.map(str::to_owned))).collect()
    }

    #[test]
    fn dynamic_values_override_until_unset() {
        let metadata = Metadata::new(map(&[("rack", "r1"), ("old", "1")]), dynamic(&[("rack", Some("r2")), ("old", None)]));
        assert_eq!(metadata.get().meta, map(&[("rack", "r2")]));
        let next = apply_updates(&metadata.get(), dynamic(&[("rack", None), ("new", Some("")), ("never", None)])).unwrap();
        assert_eq!(next, dynamic(&[("rack", None), ("old", None), ("new", Some(""))]));
        metadata.configure(map(&[("rack", "r3"), ("more", "x")]));
        assert_eq!(metadata.get().meta, map(&[("rack", "r2"), ("more", "x")]));
    }

    #[test]
    fn invalid_keys_and_oversized_values_are_refused() {
        let metadata = Metadata::new(StringMap::new(), DynamicMetadata::new()).get();
        for key in ["", "a b", "x}"] {
            assert!(matches!(apply_updates(&metadata, dynamic(&[(key, Some("x"))])), Err(NodeError::Invalid(_))), "{key:?}");
        }
        let long = "x".repeat(MAX_DYNAMIC_BYTES);
        assert!(apply_updates(&metadata, dynamic(&[("k", Some(&long))])).unwrap_err().to_string().contains("65537 bytes"));
    }
}
