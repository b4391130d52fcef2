//! What a rendering reads, and what it wanted to read.
//!
//! Nothing here prints what variables and files hold: they are secrets until somebody says otherwise.

use floe_model::{Namespace, ServiceRegistration, StringMap};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

/// A store of values outside of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Store {
    /// The secrets of Vault or OpenBao.
    Vault,
    /// The keys and values of Consul.
    Consul,
}

impl Store {
    /// Its block in the configuration of agents.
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

/// Something outside of the template that it reads.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Dependency {
    /// The variable of this path, in the namespace of the job unless it ends with `@NAMESPACE`.
    Variable(String),
    /// The variables with this prefix that the task may list; the namespace is as for one variable.
    Variables(String),
    /// A request to Vault with the task's own token.
    Vault(crate::VaultRequest),
    /// The instances of the service of this name, in the namespace of the job.
    Service(String),
    /// The names of all services of the job's namespace.
    Services,
    /// A file among the task's own.
    File(String),
    /// The secret of this path in Vault.
    Secret(String),
    /// The key of this path in Consul.
    Key(String),
    /// All keys below this folder in Consul.
    Tree(String),
    /// The instances of a service in the node's Consul, as `NAME` or `NAME@DATACENTER`.
    ConsulService(String),
    /// The names of all services in the node's Consul.
    ConsulServices,
}

impl Dependency {
    /// The store outside of the cluster that has it; `None` for what the cluster or the node has.
    pub fn store(&self) -> Option<Store> {
        match self {
            Dependency::Secret(_) | Dependency::Vault(_) => Some(Store::Vault),
            Dependency::Key(_) | Dependency::Tree(_) | Dependency::ConsulService(_) | Dependency::ConsulServices => Some(Store::Consul),
            Dependency::Variable(_) | Dependency::Variables(_) | Dependency::Service(_) | Dependency::Services | Dependency::File(_) => {
                None
            }
        }
    }
}

impl fmt::Display for Dependency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Dependency::Variable(path) => write!(f, "variable {path}"),
            Dependency::Variables(prefix) => write!(f, "the variables with prefix {prefix:?}"),
            Dependency::Vault(request) => write!(f, "secret {}", request.path),
            Dependency::Service(name) => write!(f, "service {name}"),
            Dependency::Services => f.write_str("the list of services"),
            Dependency::File(path) => write!(f, "file {path}"),
            Dependency::Secret(path) => write!(f, "secret {path}"),
            Dependency::Key(path) => write!(f, "key {path}"),
            Dependency::Tree(folder) => write!(f, "the keys below {folder}"),
            Dependency::ConsulService(name) => write!(f, "service {name} in Consul"),
            Dependency::ConsulServices => f.write_str("the list of services in Consul"),
        }
    }
}

/// A variable with what it holds.
#[derive(Clone, PartialEq, Eq)]
pub struct VariableItems {
    /// Its namespace.
    pub namespace: Namespace,
    /// When it was made.
    pub create_index: u64,
    /// When it changed last.
    pub modify_index: u64,
    /// What it holds.
    pub items: StringMap,
}

impl fmt::Debug for VariableItems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("VariableItems").field("modify_index", &self.modify_index).finish_non_exhaustive()
    }
}

/// A service by its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceName {
    /// The name.
    pub name: String,
    /// The tags of all of its instances.
    pub tags: Vec<String>,
}

/// What is known of a [`Dependency`].
#[derive(Clone, PartialEq)]
pub enum Found {
    /// There is no such variable, file, secret or key. What lists things is empty rather than absent.
    Absent,
    /// A variable.
    Variable(Arc<VariableItems>),
    /// Variables by path, without their items.
    Variables(Arc<BTreeMap<String, VariableItems>>),
    /// In place of a list, which servers of an older version cannot make: the paths to read one by one.
    VariablePaths(Vec<String>),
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
    /// Values by their keys, which begin after the folder.
    Tree(Arc<BTreeMap<String, Vec<u8>>>),
}

impl fmt::Debug for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Found::Absent => "Absent",
            Found::Variable(_) => "Variable(..)",
            Found::Variables(_) => "Variables(..)",
            Found::VariablePaths(_) => "VariablePaths(..)",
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

/// All that a template may read.
#[derive(Clone, Debug, Default)]
pub struct Values {
    /// The task's environment.
    pub env: StringMap,
    /// Whether the task has a Vault token, whose policies then replace the node's path rules.
    pub has_vault_token: bool,
    /// The stores that the node reads, each with the folders of it that the task's job may read.
    pub stores: BTreeMap<Store, Vec<String>>,
    /// What is known so far. What is not here was not looked for yet.
    pub found: BTreeMap<Dependency, Found>,
}

/// What a rendering came to.
#[derive(Clone, PartialEq, Eq)]
pub struct Rendered {
    /// The text; `None` while something is missing.
    pub text: Option<String>,
    /// The exact output when it is not UTF-8, in which case `text` has replacement characters.
    pub binary: Option<Vec<u8>>,
    /// All that was read, or would have been. Another rendering over the same values reads the same.
    pub reads: BTreeSet<Dependency>,
    /// What is not known, or absent and yet needed.
    pub missing: BTreeSet<Dependency>,
}

impl fmt::Debug for Rendered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rendered").field("reads", &self.reads).field("missing", &self.missing).finish_non_exhaustive()
    }
}
