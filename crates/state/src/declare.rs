//! The `tables!` macro and the traits through which snapshots, digests, backups and writes treat all tables alike.

use crate::{
    Change, Digest, State,
    encode::DecodeError,
    table::{Row, Rows},
    unpack::Fields,
};
use floe_model::msgpack::{pack, pack_array_header};
use serde::{Serialize, de::DeserializeOwned};
use std::sync::Arc;

/// Tables introduced up to this cluster version appear in snapshots and digests even when they are empty.
const ALWAYS_LISTED_VERSION: u32 = 12;

/// What backups and restores do with a table.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Backup {
    /// Backed up, replaced by a restore, and part of the content digest and row counts.
    Content,
    /// Backed up and replaced by a restore, but not counted as content.
    Replaced,
    /// Backed up; `State::with_content_of` merges it with the cluster's rows.
    Merged,
    /// Backed up, but a restore keeps the cluster's own rows.
    Kept,
    /// Not backed up. A restore keeps the cluster's own rows.
    Excluded,
}

type Load = fn(&mut State, &Fields<'_>) -> Result<(), DecodeError>;

/// One table, with its row type erased.
pub(crate) struct Declaration {
    pub(crate) name: &'static str,
    pub(crate) since: u32,
    pub(crate) backup: Backup,
    pub(crate) of: fn(&State) -> &dyn AnyTable,
    /// Overwrites the table in the first state with that of the second.
    pub(crate) copy: fn(&mut State, &State),
    pub(crate) redact: fn(&mut State),
    pub(crate) load: Load,
    /// Returns the highest `modify_index` in a table that has a `#[write]` attribute; zero for other tables.
    pub(crate) newest: fn(&State) -> u64,
}

impl State {
    /// The tables to list in snapshots and digests. Newer tables are left out while empty, so that older servers produce the same snapshots
    /// and digests.
    pub(crate) fn listed_tables(&self) -> impl Iterator<Item = (&'static Declaration, &dyn AnyTable)> {
        let all = crate::tables::DECLARATIONS.iter().map(|table| (table, (table.of)(self)));
        all.filter(|(table, rows)| table.since <= ALWAYS_LISTED_VERSION || rows.count() > 0)
    }

    /// Replaces the tables of the given backup kinds with those of `source`.
    pub(crate) fn with_tables_of(mut self, source: &State, kinds: &[Backup]) -> State {
        for table in crate::tables::DECLARATIONS.iter().filter(|table| kinds.contains(&table.backup)) {
            (table.copy)(&mut self, source);
        }
        self
    }
}

/// A table, a set or a singleton.
pub(crate) trait AnyTable {
    fn count(&self) -> usize;
    fn checksum(&self) -> Digest;
    /// Appends the table's snapshot field.
    fn encode(&self, into: &mut Vec<u8>, flush: Flush<'_>);
    /// The encoded size of the rows.
    fn bytes(&self) -> u64 {
        let mut bytes = Vec::new();
        self.encode(&mut bytes, &mut |_| {});
        bytes.len() as u64
    }
}

impl<K: Ord, R: Serialize> AnyTable for Rows<K, Arc<R>> {
    fn count(&self) -> usize {
        self.len()
    }
    fn checksum(&self) -> Digest {
        self.digest()
    }
    fn encode(&self, into: &mut Vec<u8>, flush: Flush<'_>) {
        pack_array_header(self.len(), into);
        for row in self.values() {
            pack(&**row, into);
            flush(into);
        }
    }
    fn bytes(&self) -> u64 {
        let mut buffer = Vec::new();
        let size = |row: &Arc<R>| {
            buffer.clear();
            pack(&**row, &mut buffer);
            buffer.len() as u64
        };
        self.values().map(size).sum()
    }
}

impl AnyTable for Rows<String, ()> {
    fn count(&self) -> usize {
        self.len()
    }
    fn checksum(&self) -> Digest {
        self.digest()
    }
    fn encode(&self, into: &mut Vec<u8>, _: Flush<'_>) {
        pack_array_header(self.len(), into);
        self.keys().for_each(|key| pack(key, into));
    }
}

impl<R: Serialize> AnyTable for Option<Arc<R>> {
    fn count(&self) -> usize {
        usize::from(self.is_some())
    }
    fn checksum(&self) -> Digest {
        Digest::of(&self.as_deref())
    }
    fn encode(&self, into: &mut Vec<u8>, _: Flush<'_>) {
        pack(&self.as_deref(), into);
    }
}

/// Called between rows. It may take the bytes that were encoded so far.
pub(crate) type Flush<'a> = &'a mut dyn FnMut(&mut Vec<u8>);

/// Typed access to a table or a singleton. A singleton's key is `()`.
pub(crate) trait Storage: Default {
    type Key;
    type Row;
    /// The type that the table's snapshot field decodes to.
    type Encoded: IntoIterator<Item = Self::Row> + Default;
    fn find(&self, key: &Self::Key) -> Option<&Arc<Self::Row>>;
    fn all(&self) -> impl Iterator<Item = &Arc<Self::Row>>;
    fn set(&mut self, key: Self::Key, row: Arc<Self::Row>);
    fn unset(&mut self, key: &Self::Key) -> Option<Arc<Self::Row>>;
}

impl<K: Ord + Clone + Serialize, R: Row> Storage for Rows<K, Arc<R>> {
    type Key = K;
    type Row = R;
    type Encoded = Vec<R>;
    fn find(&self, key: &K) -> Option<&Arc<R>> {
        self.get(key)
    }
    fn all(&self) -> impl Iterator<Item = &Arc<R>> {
        self.values()
    }
    fn set(&mut self, key: K, row: Arc<R>) {
        self.insert(key, row);
    }
    fn unset(&mut self, key: &K) -> Option<Arc<R>> {
        self.remove(key)
    }
}

impl<R> Storage for Option<Arc<R>> {
    type Key = ();
    type Row = R;
    type Encoded = Option<R>;
    fn find(&self, (): &()) -> Option<&Arc<R>> {
        self.as_ref()
    }
    fn all(&self) -> impl Iterator<Item = &Arc<R>> {
        self.iter()
    }
    fn set(&mut self, (): (), row: Arc<R>) {
        *self = Some(row);
    }
    fn unset(&mut self, (): &()) -> Option<Arc<R>> {
        self.take()
    }
}

/// A row that knows its table and key.
pub(crate) trait Keyed: Sized {
    type Table: Storage<Row = Self>;
    const KEY: fn(&Self) -> KeyOf<Self>;
    fn table(state: &mut State) -> &mut Self::Table;
}

pub(crate) type KeyOf<R> = <<R as Keyed>::Table as Storage>::Key;

/// A row for `Writer::put` and `Writer::remove`.
pub(crate) trait Writable: Keyed {
    const CHANGE: fn(&Self) -> Change;
    /// Sets the indexes of a row that is written at `index` and replaces `old`.
    fn stamp(&mut self, old: Option<&Self>, index: u64);
}

/// Reads a table from its snapshot field, if there is one.
pub(crate) fn load<R: Keyed>(state: &mut State, fields: &Fields<'_>, name: &str) -> Result<(), DecodeError>
where
    <R::Table as Storage>::Encoded: DeserializeOwned,
{
    for row in fields.get::<<R::Table as Storage>::Encoded>(name)? {
        R::table(state).set(R::KEY(&row), Arc::new(row));
    }
    Ok(())
}

/// Defines `State`, `Table`, `Change` and `DECLARATIONS`. See [`crate::tables`] for the attributes.
macro_rules! tables {
    ($(#[$meta:meta])* pub struct State {$(
        $(#[doc = $doc:literal])*
        $(
            #[table(since = $since:literal, backup = $backup:ident, redact = $redact:expr)]
            $(#[topic($table:ident, $variant:ident $($payload:tt)?)])?
            $(
                #[rows($row:ty, key = $key:expr)]
                $(#[write(change = $change:expr $(, created = $created:ident)?)])?
            )?
        )?
        $field:ident: $type:ty,
    )*}) => {
        $(#[$meta])*
        pub struct State(pub(crate) std::sync::Arc<Tables>);

        /// The fields of a [`State`], which its clones share until one of them is written.
        #[derive(Clone, Debug, Default)]
        pub struct Tables { $($(#[doc = $doc])* pub(crate) $field: $type,)* }

        /// A table that can be watched. The state records the index that last changed it, for blocking queries.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Table { $($($(#[doc = concat!("The `", stringify!($field), "` table.")] $table,)?)?)* }

        /// The number of [`Table`] variants.
        pub(crate) const TABLES: usize = [$($($(Table::$table,)?)?)*].len();

        /// A row that was written or removed.
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[allow(missing_docs, reason = "each variant is the table, with the key of the row")]
        pub enum Change {
            $($($($variant $($payload)?,)?)?)*
            /// A backup was restored, so any row may have changed.
            Everything,
        }

        impl Change {
            /// The row's table; `None` for [`Change::Everything`].
            pub fn table(&self) -> Option<Table> {
                match self {
                    $($($(Change::$variant { .. } => Some(Table::$table),)?)?)*
                    Change::Everything => None,
                }
            }
        }

        pub(crate) static DECLARATIONS: &[$crate::declare::Declaration] = &[$($(
            $crate::declare::Declaration {
                name: stringify!($field),
                since: $since,
                backup: $crate::declare::Backup::$backup,
                of: |state| &state.$field,
                copy: |to, from| to.$field.clone_from(&from.$field),
                redact: |state| {
                    let redact: fn(&mut $type) = $redact;
                    redact(&mut state.$field);
                },
                load: tables!(@load $field $since $($row)?),
                newest: tables!(@newest $field $($($change)?)?),
            },
        )?)*];

        $($($(
            $crate::table::rows_as_written!($row);
            impl $crate::declare::Keyed for $row {
                type Table = $type;
                const KEY: fn(&Self) -> $crate::declare::KeyOf<Self> = $key;
                fn table(state: &mut State) -> &mut $type {
                    &mut state.$field
                }
            }
            $(impl $crate::declare::Writable for $row {
                const CHANGE: fn(&Self) -> Change = $change;
                fn stamp(&mut self, _old: Option<&Self>, index: u64) {
                    $(self.$created = _old.map_or(index, |old| old.$created);)?
                    self.modify_index = index;
                }
            })?
        )?)?)*
    };
    (@load $field:ident $since:literal $row:ty) => { |state, fields| $crate::declare::load::<$row>(state, fields, stringify!($field)) };
    (@load $field:ident $since:literal) => { $crate::declare::loaded_separately($since) };
    (@newest $field:ident $change:expr) => {
        |state| $crate::declare::Storage::all(&state.$field).map(|row| row.modify_index).max().unwrap_or(0)
    };
    (@newest $field:ident) => { |_| 0 };
}
pub(crate) use tables;

/// A no-op loader for the older tables that [`crate::encode`] loads itself. Fails to compile for a new table without `#[rows]`, whose data
/// would be lost on restart.
pub(crate) const fn loaded_separately(since: u32) -> Load {
    assert!(since <= ALWAYS_LISTED_VERSION, "a new table needs #[rows(..)]");
    |_, _| Ok(())
}
