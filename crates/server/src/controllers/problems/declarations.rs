//! Reads the record that `floe cluster jobs` leaves about declared jobs.

use crate::core::{Server, variables::read_items};
use floe_control::declarations::{PATH_PREFIX, Record};
use floe_model::{Timestamp, Variable, VariableKey, ids::DEFAULT_NAMESPACE};
use floe_state::State;
use std::{collections::BTreeMap, sync::Arc};

/// Each owner's record, and the index of the variable that it was read from.
#[derive(Default)]
pub(super) struct Cache(BTreeMap<String, (u64, Arc<Record>)>);

impl Cache {
    pub(super) async fn get(&mut self, server: &Server, state: &State) -> BTreeMap<String, Arc<Record>> {
        let mut previous = std::mem::take(&mut self.0);
        let prefix = VariableKey { namespace: DEFAULT_NAMESPACE.into(), path: PATH_PREFIX.to_owned() };
        // A root key that cannot be decrypted has a problem of its own.
        let rows: Vec<_> = state.variables_with_prefix(prefix).filter(|row| server.root_keys().get(&row.items.key).is_some()).collect();
        for row in rows {
            let owner = row.key.path.trim_start_matches(PATH_PREFIX).replace('~', ".");
            let record = match previous.remove(&owner) {
                Some((index, record)) if index == row.modify_index => record,
                _ => read(server, row).await.unwrap_or_else(|error| {
                    tracing::warn!(owner, error, "failed to read the record of declared jobs");
                    Arc::default()
                }),
            };
            self.0.insert(owner, (row.modify_index, record));
        }
        self.0.iter().map(|(owner, (_, record))| (owner.clone(), record.clone())).collect()
    }
}

async fn read(server: &Server, row: &Variable) -> Result<Arc<Record>, String> {
    let record = Record::from_items(&read_items(server, row).await?, Timestamp(row.modify_time));
    record.map(Arc::new).map_err(|error| error.to_string())
}
