//! Reads the notes that `floe cluster jobs` leaves about declared jobs.

use crate::core::{Server, variables::read_items};
use floe_control::declarations::{Notes, PATH_PREFIX, Record};
use floe_model::{Timestamp, Variable, VariableKey, ids::DEFAULT_NAMESPACE};
use floe_state::State;
use std::collections::BTreeMap;

/// Each owner's notes, and the index of the variable that they were read from.
#[derive(Default)]
pub(super) struct Cache(BTreeMap<String, (u64, Notes)>);

impl Cache {
    pub(super) async fn get(&mut self, server: &Server, state: &State) -> BTreeMap<String, Notes> {
        let mut previous = std::mem::take(&mut self.0);
        let prefix = VariableKey { namespace: DEFAULT_NAMESPACE.into(), path: PATH_PREFIX.to_owned() };
        // A root key that cannot be decrypted has a problem of its own.
        let rows: Vec<_> = state.variables_with_prefix(prefix).filter(|row| server.root_keys().get(&row.items.key).is_some()).collect();
        for row in rows {
            let owner = row.key.path.trim_start_matches(PATH_PREFIX).replace('~', ".");
            let notes = match previous.remove(&owner) {
                Some((index, notes)) if index == row.modify_index => notes,
                _ => read(server, row).await.unwrap_or_else(|error| {
                    tracing::warn!(owner, error, "failed to read the record of declared jobs");
                    Notes::default()
                }),
            };
            self.0.insert(owner, (row.modify_index, notes));
        }
        self.0.iter().map(|(owner, (_, notes))| (owner.clone(), notes.clone())).collect()
    }
}

async fn read(server: &Server, row: &Variable) -> Result<Notes, String> {
    let record = Record::from_items(&read_items(server, row).await?, Timestamp::default());
    record.map(|record| record.notes).map_err(|error| error.to_string())
}
