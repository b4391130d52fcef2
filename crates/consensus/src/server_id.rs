//! Server identity and address. The ID never changes; the address may change at any time.

use floe_state::command::CLUSTER_VERSION;
use floe_store::{DataDir, LogError, LogStore};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::{fmt, sync::Arc};

/// A server ID, which the agent derives from the server's key pair. It is also stored in the log, so that a log is never used under another
/// ID. A server that lost its log needs a new key pair and becomes a different server.
/// Clones share the string, because openraft clones IDs constantly.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServerId(Arc<str>);

impl ServerId {
    /// Generates a unique ID.
    pub fn random() -> Self {
        uuid::Uuid::new_v4().to_string().into()
    }

    /// Returns the ID stored in the directory's log, or a new one that the log stores when the server is opened. For agents without a key
    /// pair, such as a single-server development cluster. Blocks and reads the whole log.
    ///
    /// # Errors
    /// If the log cannot be opened.
    pub fn load_or_generate(data: &DataDir) -> Result<Self, LogError> {
        let log = LogStore::open(data)?;
        let stored = log.server_id();
        log.close();
        Ok(stored.map_or_else(Self::random, Self::from))
    }

    /// The ID as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<String> for ServerId {
    fn from(id: String) -> Self {
        Self(id.into())
    }
}

impl Serialize for ServerId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ServerId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(Self::from)
    }
}

impl fmt::Display for ServerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A server's name, address and supported version, as recorded in the membership.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerAddress {
    /// Display name.
    pub name: String,
    /// RPC host and port.
    pub rpc: String,
    /// The highest supported cluster version, or zero if not reported. See [`ServerAddress::supported_version`].
    #[serde(default)]
    pub version: u32,
}

/// The version assumed for builds that predate version reporting.
pub(crate) const DEFAULT_VERSION: u32 = 1;

impl ServerAddress {
    /// Creates an address with this build's version.
    pub fn new(name: String, rpc: String) -> Self {
        Self { name, rpc, version: CLUSTER_VERSION }
    }

    /// The highest cluster version that the server supports.
    pub fn supported_version(&self) -> u32 {
        self.version.max(DEFAULT_VERSION)
    }
}

/// A server with its address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Server {
    /// The server's ID.
    pub id: ServerId,
    /// The server's address.
    pub address: ServerAddress,
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({} at {})", self.id, self.address.name, self.address.rpc)
    }
}
