//! [`Keks`]: an agent's key-encryption keys, in configuration order. Holds no root keys.

use crate::{
    KekConfig, KekError, Provider, RootKey, UnwrapFailure,
    age::{self, AgeKek},
    payload,
    symmetric::{self, SymmetricKek},
    transit::{self, TransitKek},
};
use floe_https::secret_file::{self, Readers};
use floe_model::keyring::{KeyId, Wrapped};
use std::{collections::BTreeMap, fmt, path::Path};

/// Maximum number of key-encryption keys per agent.
pub const MAX_KEKS: usize = 16;

/// The key-encryption keys of an agent.
pub struct Keks {
    keks: Vec<Kek>,
}

struct Kek {
    /// The name used in messages: the configuration block and the key's location.
    label: String,
    active: bool,
    kind: Kind,
}

enum Kind {
    Symmetric(SymmetricKek),
    Age(AgeKek),
    Transit(Box<TransitKek>),
}

impl Keks {
    /// Loads the keys that `configs` name, without any network calls. Key files inside the agent's `data_dir` are rejected, because a key
    /// stored next to what it wraps protects nothing. An empty `configs` yields a set that can neither wrap nor unwrap.
    ///
    /// # Errors
    /// If a key is unreadable, invalid, readable by other users, inside `data_dir`, or configured twice.
    pub fn load(configs: Vec<KekConfig>, data_dir: Option<&Path>) -> Result<Self, KekError> {
        if configs.len() > MAX_KEKS {
            return Err(unusable("keyring", format!("{} key-encryption keys: at most {MAX_KEKS} are allowed", configs.len())));
        }
        let keks = configs.iter().map(|config| Kek::load(config, data_dir)).collect::<Result<Vec<_>, _>>()?;
        let mut seen: BTreeMap<String, &str> = BTreeMap::new();
        for kek in &keks {
            for id in kek.ids() {
                if let Some(other) = seen.insert(id, &kek.label) {
                    return Err(KekError::Duplicate { label: kek.label.clone(), other: other.to_owned() });
                }
            }
        }
        Ok(Self { keks })
    }

    /// Generates a single in-memory key, for a cluster whose state does not outlive the process.
    ///
    /// # Errors
    /// If the kernel's random number generator fails.
    pub fn ephemeral() -> Result<Self, KekError> {
        let label = "the key of this process";
        let key_file = symmetric::generate_key_file().map_err(|error| unusable(label, format!("generate random numbers: {error}")))?;
        let kek = SymmetricKek::parse(key_file.as_bytes()).map_err(|error| unusable(label, error.to_string()))?;
        Ok(Self { keks: vec![Kek { label: label.to_owned(), active: true, kind: Kind::Symmetric(kek) }] })
    }

    /// The IDs of the active keys, in order. A root key is up to date when it is wrapped by exactly these.
    pub fn ids(&self) -> Vec<String> {
        self.keks.iter().filter(|kek| kek.active).flat_map(Kek::ids).collect()
    }

    /// Wraps `key` with every active key-encryption key.
    ///
    /// # Errors
    /// If no key is active, or any active key fails.
    pub async fn wrap(&self, key: &RootKey) -> Result<Vec<Wrapped>, KekError> {
        let payload = payload::encode(key).expect("invariant: generating and unwrapping a root key both ensure a valid ID");
        let mut wrapped = Vec::new();
        for kek in self.keks.iter().filter(|kek| kek.active) {
            wrapped.extend(kek.wrap(key.id(), &payload).await?);
        }
        if wrapped.is_empty() { Err(KekError::NoneActive) } else { Ok(wrapped) }
    }

    /// Unwraps root key `id` from the first usable wrapped copy, trying the key-encryption keys in configuration order.
    ///
    /// # Errors
    /// If no copy can be unwrapped. The error lists the cause for each.
    pub async fn unwrap(&self, id: &KeyId, wrapped: &[Wrapped]) -> Result<RootKey, KekError> {
        let mut failures = Vec::new();
        for kek in &self.keks {
            for wrap in wrapped.iter().filter(|wrap| kek.handles(&wrap.kek)) {
                match kek.unwrap(id, wrap).await {
                    Ok(key) => return Ok(key),
                    Err(failure) => failures.push(failure),
                }
            }
        }
        let unknown = wrapped.iter().filter(|wrap| !self.keks.iter().any(|kek| kek.handles(&wrap.kek)));
        failures.extend(unknown.map(|wrap| failure(&wrap.kek, missing_kek_hint(&wrap.kek), false)));
        Err(KekError::Unwrap { key: id.clone(), failures })
    }
}

impl Kek {
    fn load(config: &KekConfig, data_dir: Option<&Path>) -> Result<Self, KekError> {
        let label = config.provider.to_string();
        let kind = Kind::load(config, data_dir).map_err(|reason| unusable(&label, reason))?;
        Ok(Self { label, active: config.active, kind })
    }

    fn ids(&self) -> Vec<String> {
        match &self.kind {
            Kind::Symmetric(kek) => vec![kek.id().to_owned()],
            Kind::Age(kek) => kek.recipients().iter().map(|recipient| format!("{}{recipient}", age::ID_PREFIX)).collect(),
            Kind::Transit(kek) => vec![kek.id().to_owned()],
        }
    }

    /// Whether this key is responsible for the KEK ID `kek`, and thus for explaining a failure to unwrap.
    fn handles(&self, kek: &str) -> bool {
        match &self.kind {
            Kind::Symmetric(symmetric) => symmetric.id() == kek,
            Kind::Age(age) => age.handles(kek),
            Kind::Transit(transit) => transit.handles(kek),
        }
    }

    async fn wrap(&self, id: &KeyId, payload: &[u8]) -> Result<Vec<Wrapped>, KekError> {
        let failed = |kek: &str, reason: String, transient| KekError::Wrap { key: id.clone(), kek: kek.to_owned(), reason, transient };
        let wrapped = |kek: &str, bytes| Wrapped { kek: kek.to_owned(), bytes };
        match &self.kind {
            Kind::Symmetric(kek) => {
                let bytes =
                    kek.wrap(id, payload).map_err(|reason| failed(kek.id(), format!("generate random numbers: {reason}"), false))?;
                Ok(vec![wrapped(kek.id(), bytes)])
            }
            Kind::Age(kek) => {
                let wrap = |recipient| {
                    let name = format!("{}{recipient}", age::ID_PREFIX);
                    AgeKek::wrap(recipient, payload).map(|bytes| wrapped(&name, bytes)).map_err(|reason| failed(&name, reason, false))
                };
                kek.recipients().iter().map(wrap).collect()
            }
            Kind::Transit(kek) => {
                let bytes = kek.wrap(id, payload).await.map_err(|error| failed(kek.id(), error.reason, error.transient))?;
                Ok(vec![wrapped(kek.id(), bytes)])
            }
        }
    }

    async fn unwrap(&self, id: &KeyId, wrap: &Wrapped) -> Result<RootKey, UnwrapFailure> {
        let failed = |reason: String, transient| failure(&wrap.kek, format!("{reason} ({})", self.label), transient);
        match &self.kind {
            Kind::Symmetric(kek) => kek.unwrap(id, &wrap.bytes).map_err(|reason| failed(reason.to_string(), false)),
            Kind::Age(kek) => kek.unwrap(id, &wrap.kek, &wrap.bytes).map_err(|reason| failed(reason, false)),
            Kind::Transit(kek) => kek.unwrap(id, &wrap.bytes).await.map_err(|error| failed(error.reason, error.transient)),
        }
    }
}

impl Kind {
    fn load(config: &KekConfig, data_dir: Option<&Path>) -> Result<Self, String> {
        let check_location =
            |path: &Path| secret_file::ensure_outside(data_dir, path).map_err(|reason| format!("{} {reason}", path.display()));
        match &config.provider {
            Provider::File { path } => {
                // The error is printed after the block's label, which already includes the path.
                secret_file::ensure_outside(data_dir, path).map_err(|reason| reason.to_string())?;
                load_symmetric(path, Readers::Owner)
            }
            Provider::Credential { name, directory } => {
                let path = credential_path(name, directory.as_deref())?;
                load_symmetric(&path, Readers::Group).map_err(|reason| format!("{} {reason}", path.display()))
            }
            Provider::Age { recipients, identity_file } => {
                identity_file.as_deref().map_or(Ok(()), check_location)?;
                let kek = AgeKek::load(recipients, identity_file.as_deref())?;
                if kek.recipients().is_empty() && config.active {
                    return Err("recipients is missing: list the public keys (age1...) to encrypt to, or set active = false".to_owned());
                }
                if !kek.has_identities() && !config.active {
                    return Err("identity_file is missing: with active = false, the block is only used to decrypt".to_owned());
                }
                Ok(Self::Age(kek))
            }
            Provider::Transit(transit) => {
                check_location(&transit.token_file)?;
                Ok(Self::Transit(Box::new(TransitKek::load(transit)?)))
            }
        }
    }
}

fn load_symmetric(path: &Path, readers: Readers) -> Result<Kind, String> {
    let file = secret_file::read(path, readers, symmetric::MAX_FILE_BYTES).map_err(|reason| reason.to_string())?;
    SymmetricKek::parse(&file).map(Kind::Symmetric).map_err(|reason| reason.to_string())
}

fn credential_path(name: &str, directory: Option<&Path>) -> Result<std::path::PathBuf, String> {
    let is_valid = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-@".contains(c)) && !matches!(name, "." | "..");
    if !is_valid {
        return Err("name is not a valid credential name: use letters, digits, ., _, - and @".to_owned());
    }
    let unit_directives = format!(
        "LoadCredentialEncrypted={name}:/etc/credstore.encrypted/{name} (made by systemd-creds encrypt), or LoadCredential={name}:PATH"
    );
    let directory = directory
        .ok_or_else(|| format!("CREDENTIALS_DIRECTORY is not set: write into the agent's unit, under [Service], {unit_directives}"))?;
    let path = directory.join(name);
    if path.exists() {
        Ok(path)
    } else {
        Err(format!("the agent's unit has no such credential: write into it, under [Service], {unit_directives}"))
    }
}

/// Returns a configuration hint for a wrapped copy that none of this agent's key-encryption keys handles.
fn missing_kek_hint(kek: &str) -> String {
    let kind = kek.split_once(':').map(|(kind, _)| format!("{kind}:"));
    match kind.as_deref() {
        Some(symmetric::ID_PREFIX) => "not configured here: give keyring \"file\" or \"credential\" the key with this id".to_owned(),
        Some(age::ID_PREFIX) => "not configured here: give keyring \"age\" an identity_file with its identity".to_owned(),
        Some(transit::ID_PREFIX) => "not configured here: give keyring \"transit\" the engine that has this key".to_owned(),
        _ => "of a kind that this version does not know".to_owned(),
    }
}

fn unusable(label: &str, reason: String) -> KekError {
    KekError::Unusable { label: label.to_owned(), reason }
}

fn failure(kek: &str, reason: String, transient: bool) -> UnwrapFailure {
    UnwrapFailure { kek: kek.to_owned(), reason, transient }
}

impl fmt::Debug for Keks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.keks.iter().map(|kek| &kek.label)).finish()
    }
}
