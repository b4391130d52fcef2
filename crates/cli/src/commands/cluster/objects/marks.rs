//! Reads and writes the variables that say which owner has which object.

use anyhow::anyhow;
use floe_api::{ApiClient, Rows, types::Variable};
use floe_control::declared_objects::{Marks, ObjectKey, PATH_PREFIX, mark_items, read_marks};
use floe_model::{Namespace, declared::Owner};
use std::collections::{BTreeMap, BTreeSet};

/// The marks of all owners, as one of them sees them.
pub(super) struct Ownership {
    path: String,
    pub(super) own: Marks,
    /// `own`, as the cluster has it.
    stored: Marks,
    /// The names of the other objects' owners.
    pub(super) others: BTreeMap<ObjectKey, String>,
}

impl Ownership {
    pub(super) async fn read(client: &ApiClient, owner: &Owner) -> anyhow::Result<Self> {
        let path = format!("{PATH_PREFIX}{}", owner.name().replace('.', "~"));
        let (mut own, mut others) = (Marks::new(), BTreeMap::new());
        for found in client.in_namespace("*").variables(Rows::with_prefix(PATH_PREFIX)).await? {
            let items = client.in_namespace(found.namespace.as_str()).variable(&found.path).await?.items;
            let marks = read_marks(&found.namespace, &items)
                .map_err(|error| anyhow!("variable {0}: {error}: floe var purge -namespace {1} {0}", found.path, found.namespace))?;
            if found.path == path {
                own.extend(marks);
            } else {
                let name = found.path.trim_start_matches(PATH_PREFIX).replace('~', ".");
                others.extend(marks.into_keys().map(|key| (key, name.clone())));
            }
        }
        Ok(Self { path, stored: own.clone(), own, others })
    }

    /// Stores the changes to `own`. The caller holds the lock.
    pub(super) async fn save(&mut self, client: &ApiClient) -> anyhow::Result<()> {
        let namespaces: BTreeSet<Namespace> = self.own.keys().chain(self.stored.keys()).map(|key| key.namespace.clone()).collect();
        for namespace in namespaces {
            let (client, items) = (client.in_namespace(namespace.as_str()), mark_items(&self.own, &namespace));
            if items == mark_items(&self.stored, &namespace) {
                continue;
            }
            if items.is_empty() {
                client.delete_variable(&self.path, None).await?;
            } else {
                client.put_variable(&Variable { path: self.path.clone(), items, ..Variable::default() }, None).await?;
            }
        }
        self.stored = self.own.clone();
        Ok(())
    }
}
