//! The inputs, dependencies and result of a rendering.
//!
//! The content of variables and files is treated as secret, and never printed.

use floe_model::{Namespace, ServiceRegistration, StringMap};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

/// A key-value store outside the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Store {
    /// Vault or OpenBao.
    Vault,
    /// Consul's key-value store.
    Consul,
}

impl Store {
    /// The name of the store's block in the agent configuration.
    pub fn block(self) -> &'static str {
        match self {
            Store::Vault => "vault",
            Store::Consul => "consul",
        }
    }
}

impl fmt::Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Store::Vault => "Vault",
            Store::Consul => "Consul",
        })
    }
}

/// External data that a template reads.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Dependency {
    /// The variable at this path, in the job's namespace unless the path ends with `@NAMESPACE`.
    Variable(String),
    /// The variables with this prefix that the task may list. The namespace is chosen as for [`Dependency::Variable`].
    Variables(String),
    /// The variables with this prefix in the job's namespace that the task may read, with their items.
    VariableTree(String),
    /// A request to Vault with the task's own token.
    Vault(crate::VaultRequest),
    /// The instances of this service in the job's namespace.
    Service(String),
    /// The names of all services in the job's namespace.
    Services,
    /// One of the task's files.
    File(String),
    /// The Vault secret at this path.
    Secret(String),
    /// The Consul key at this path.
    Key(String),
    /// All Consul keys below this prefix.
    Tree(String),
    /// The instances of a service in the node's Consul, as `NAME` or `NAME@DATACENTER`.
    ConsulService(String),
    /// The names of all services in the node's Consul.
    ConsulServices,
}

impl Dependency {
    /// The external store that provides this dependency; `None` if the cluster or the node does.
    pub fn store(&self) -> Option<Store> {
        match self {
            Dependency::Secret(_) | Dependency::Vault(_) => Some(Store::Vault),
            Dependency::Key(_) | Dependency::Tree(_) | Dependency::ConsulService(_) | Dependency::ConsulServices => Some(Store::Consul),
            Dependency::Variable(_) | Dependency::Variables(_) | Dependency::Service(_) | Dependency::Services | Dependency::File(_) => {
                None
            }
            Dependency::VariableTree(_) => None,
        }
    }
}

impl fmt::Display for Dependency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Dependency::Variable(path) => write!(f, "variable {path}"),
            Dependency::Variables(prefix) => write!(f, "the variables with prefix {prefix:?}"),
            Dependency::VariableTree(prefix) => write!(f, "the variables below {prefix}"),
            Dependency::Vault(request) => write!(f, "secret {}", request.path),
            Dependency::Service(name) => write!(f, "service {name}"),
            Dependency::Services => f.write_str("the list of services"),
            Dependency::File(path) => write!(f, "file {path}"),
            Dependency::Secret(path) => write!(f, "secret {path}"),
            Dependency::Key(path) => write!(f, "key {path}"),
            Dependency::Tree(dir) => write!(f, "the keys below {dir}"),
            Dependency::ConsulService(name) => write!(f, "service {name} in Consul"),
            Dependency::ConsulServices => f.write_str("the list of services in Consul"),
        }
    }
}

/// A variable with its items.
#[derive(Clone, PartialEq, Eq)]
pub struct VariableItems {
    /// The variable's namespace.
    pub namespace: Namespace,
    /// The Raft index at which the variable was created.
    pub create_index: u64,
    /// The Raft index at which the variable was last changed.
    pub modify_index: u64,
    /// The variable's key-value pairs.
    pub items: StringMap,
}

impl fmt::Debug for VariableItems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("VariableItems").field("modify_index", &self.modify_index).finish_non_exhaustive()
    }
}

/// A service name with its tags.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceName {
    /// The name.
    pub name: String,
    /// The tags of all of its instances.
    pub tags: Vec<String>,
}

/// The fetched value of a [`Dependency`].
#[derive(Clone, PartialEq)]
pub enum Found {
    /// The variable, file, secret or key does not exist. Listings are empty rather than absent.
    Absent,
    /// A variable.
    Variable(Arc<VariableItems>),
    /// Variables by path. They have items only for [`Dependency::VariableTree`].
    Variables(Arc<BTreeMap<String, VariableItems>>),
    /// Vault's whole response.
    Vault(Arc<serde_json::Value>),
    /// The instances of a service.
    Service(Arc<Vec<ServiceRegistration>>),
    /// Names of services.
    Services(Arc<Vec<ServiceName>>),
    /// The text of a file.
    File(Arc<str>),
    /// The data of a secret, and its `lease_duration` in seconds.
    Secret(Arc<serde_json::Value>, u64),
    /// The value of a key.
    Key(Arc<[u8]>),
    /// Values by key, relative to the prefix.
    Tree(Arc<BTreeMap<String, Vec<u8>>>),
}

impl fmt::Debug for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Found::Absent => "Absent",
            Found::Variable(_) => "Variable(..)",
            Found::Variables(_) => "Variables(..)",
            Found::Vault(_) => "Vault(..)",
            Found::Service(_) => "Service(..)",
            Found::Services(_) => "Services(..)",
            Found::File(_) => "File(..)",
            Found::Secret(..) => "Secret(..)",
            Found::Key(_) => "Key(..)",
            Found::Tree(_) => "Tree(..)",
        })
    }
}

/// Everything that a template may read.
#[derive(Clone, Debug, Default)]
pub struct Values {
    /// The task's environment.
    pub env: StringMap,
    /// Whether the task has a Vault token, whose policies then replace the node's path rules.
    pub has_vault_token: bool,
    /// Whether `key` and related functions read variables even if the node has Consul.
    pub prefers_variable_keys: bool,
    /// The node's external stores, each with the path prefixes that the task's job may read.
    pub stores: BTreeMap<Store, Vec<String>>,
    /// The dependencies fetched so far. Others have not been looked up yet.
    pub found: BTreeMap<Dependency, Found>,
}

/// The result of a rendering.
#[derive(Clone, PartialEq, Eq)]
pub struct Rendered {
    /// The text; `None` while a dependency is missing.
    pub text: Option<String>,
    /// The exact output when it is not UTF-8, in which case `text` has replacement characters.
    pub binary: Option<Vec<u8>>,
    /// Every dependency that was read, whether or not it was available. Rendering again with the same values reads the same set.
    pub reads: BTreeSet<Dependency>,
    /// Dependencies that are not fetched yet, or are absent but required.
    pub missing: BTreeSet<Dependency>,
    /// The keys that the text uses although they do not exist, if the template reads a variable or a Vault secret.
    pub missing_keys: BTreeSet<String>,
}

impl fmt::Debug for Rendered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rendered").field("reads", &self.reads).field("missing", &self.missing).finish_non_exhaustive()
    }
}
