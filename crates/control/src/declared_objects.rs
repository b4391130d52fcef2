//! How an object that a flake declares beside its jobs converges: a namespace, a policy, a variable's key, and so on.
//!
//! ```text
//! (declaration, the owner's mark, what the cluster has)  -->  one step
//! ```
//!
//! A mark records what its owner wrote last. The marks are variables, so they need no cluster version. The mark of a secret has a digest
//! of the value, and is therefore kept in the secret's own namespace.

use floe_model::{Namespace, StringMap, Timestamp, ids::DEFAULT_NAMESPACE, wire};
use std::{collections::BTreeMap, fmt};

/// With the owner's name, in which `~` replaces `.`, the path of its marks in a namespace.
pub const PATH_PREFIX: &str = "floe/declared-objects/";

/// A kind of object. An object refers only to earlier kinds, so they are written in this order and pruned in the reverse one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A node pool.
    NodePool,
    /// A namespace.
    Namespace,
    /// An ACL policy.
    Policy,
    /// An ACL role.
    Role,
    /// An ACL auth method.
    AuthMethod,
    /// An ACL binding rule.
    BindingRule,
    /// A dynamic host volume.
    Volume,
    /// One key of a variable, named `PATH:KEY`.
    Key,
}

impl Kind {
    const ALL: [Kind; 8] =
        [Kind::NodePool, Kind::Namespace, Kind::Policy, Kind::Role, Kind::AuthMethod, Kind::BindingRule, Kind::Volume, Kind::Key];

    /// The name in messages and in stored marks.
    pub fn as_str(self) -> &'static str {
        match self {
            Kind::NodePool => "node-pool",
            Kind::Namespace => "namespace",
            Kind::Policy => "policy",
            Kind::Role => "role",
            Kind::AuthMethod => "auth-method",
            Kind::BindingRule => "binding-rule",
            Kind::Volume => "volume",
            Kind::Key => "variable",
        }
    }

    /// Whether such an object is never deleted. A secret is data too: it may be the only copy of a database's password.
    pub fn holds_data(self) -> bool {
        matches!(self, Kind::Volume | Kind::Key)
    }
}

/// Identifies an object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectKey {
    /// Its kind.
    pub kind: Kind,
    /// Where its mark is. That is the default namespace for an object of the whole cluster.
    pub namespace: Namespace,
    /// Its name in the declaration.
    pub name: String,
}

impl ObjectKey {
    /// The key of an object that is in no namespace.
    pub fn global(kind: Kind, name: &str) -> Self {
        Self { kind, namespace: DEFAULT_NAMESPACE.into(), name: name.to_owned() }
    }
}

impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind.as_str(), self.name)?;
        if self.namespace == DEFAULT_NAMESPACE { Ok(()) } else { write!(f, " in namespace {}", self.namespace) }
    }
}

wire! {
    /// What an owner wrote last.
    pub struct Mark {
        /// A digest of the declaration, without its secret. Empty until the write has succeeded.
        "Spec" spec: String,
        /// A digest of the secret.
        "Secret" secret: String,
        /// When that secret had reached the server which wrote it.
        "Time" time: Timestamp,
        /// Whether the owner created the object, and did not find it.
        "Created" is_created: bool,
        /// The ID of an object that has no name.
        "ID" id: String,
        /// Why the cluster last refused to delete the object.
        "InUse" in_use: String,
    }
}

/// The marks of one owner.
pub type Marks = BTreeMap<ObjectKey, Mark>;

/// Reads the marks in a variable's items.
///
/// # Errors
/// Names an item that is malformed, or of a kind that this version does not know.
pub fn read_marks(namespace: &Namespace, items: &StringMap) -> Result<Marks, String> {
    let read = |item: &str, text: &str| {
        let (kind, name) = item.split_once(' ')?;
        let kind = Kind::ALL.into_iter().find(|known| known.as_str() == kind)?;
        Some((ObjectKey { kind, namespace: namespace.clone(), name: name.to_owned() }, serde_json::from_str(text).ok()?))
    };
    items.iter().map(|(item, text)| read(item, text).ok_or_else(|| format!("the item {item:?} cannot be read"))).collect()
}

/// The items of the variable that has the marks of a namespace.
pub fn mark_items(marks: &Marks, namespace: &Namespace) -> StringMap {
    let own = marks.iter().filter(|(key, _)| key.namespace == *namespace);
    own.map(|(key, mark)| (format!("{} {}", key.kind.as_str(), key.name), serde_json::json!(mark).to_string())).collect()
}

/// An object's declaration on one server.
#[derive(Clone, Debug, Default)]
pub struct Declared {
    /// As in [`Mark`].
    pub spec: String,
    /// As in [`Mark`]; empty without a secret.
    pub secret: String,
    /// When the secret reached this server; `None` if that is not known.
    pub time: Option<Timestamp>,
    /// Whether floe made up the secret.
    pub is_generated: bool,
}

/// How the cluster's object compares with the declaration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stored {
    /// There is none.
    Absent,
    /// It is as declared.
    Same,
    /// It is as declared, except perhaps for a secret that the API does not show.
    SameButHidden,
    /// It differs, or is no longer declared.
    Different,
}

/// What to do with an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing: it is as declared.
    Unchanged,
    /// Write the object, which becomes the owner's to prune.
    Create,
    /// Write the object.
    Update,
    /// Write only the mark.
    Adopt,
    /// Leave a change that somebody made by hand.
    KeepManualChange,
    /// Leave a value that another server has written from a newer file.
    KeepNewerSecret,
    /// Leave a value that a generated one would replace.
    KeepExistingValue,
    /// Delete the object and its mark.
    Prune,
    /// Delete only the mark.
    Release,
    /// Change nothing at all, because another owner has the object.
    RefuseOwned,
    /// Change nothing at all, because the object was made by hand, and differs.
    RefuseUnowned,
}

impl Step {
    /// Whether the step writes a declared object or its mark.
    pub fn writes(self) -> bool {
        matches!(self, Step::Create | Step::Update | Step::Adopt)
    }

    /// Whether the step leaves a declared object that differs.
    pub fn keeps(self) -> bool {
        matches!(self, Step::KeepManualChange | Step::KeepNewerSecret | Step::KeepExistingValue)
    }
}

/// All that is known about one object.
#[derive(Clone, Copy, Debug)]
pub struct Case<'a> {
    /// Its kind.
    pub kind: Kind,
    /// `None` if it is no longer declared.
    pub declared: Option<&'a Declared>,
    /// This owner's mark.
    pub mark: Option<&'a Mark>,
    /// Whether another owner has a mark for it.
    pub has_other_owner: bool,
    /// What the cluster has.
    pub stored: Stored,
    /// Whether manual changes are undone, as by `floe cluster apply`.
    pub is_forced: bool,
    /// The server's clock.
    pub now: Timestamp,
}

impl Case<'_> {
    /// Chooses the step.
    pub fn step(&self) -> Step {
        match (self.declared, self.mark) {
            (None, mark) => self.undeclared(mark.is_some_and(|mark| mark.is_created)),
            (Some(_), _) if self.has_other_owner && self.stored != Stored::Absent => Step::RefuseOwned,
            // The database behind an existing password would not accept another.
            (Some(declared), _) if declared.is_generated && self.stored == Stored::Different => Step::KeepExistingValue,
            (Some(_), None) => self.unmarked(),
            (Some(declared), Some(mark)) => self.marked(declared, mark),
        }
    }

    fn undeclared(&self, is_created: bool) -> Step {
        let may_delete = is_created && !self.kind.holds_data() && !self.has_other_owner;
        if may_delete && self.stored != Stored::Absent { Step::Prune } else { Step::Release }
    }

    fn unmarked(&self) -> Step {
        match self.stored {
            Stored::Absent => Step::Create,
            Stored::Same => Step::Adopt,
            Stored::SameButHidden => Step::Update,
            // A key that was typed in is the usual start of a declared one.
            Stored::Different if self.kind == Kind::Key => Step::Update,
            Stored::Different => Step::RefuseUnowned,
        }
    }

    fn marked(&self, declared: &Declared, mark: &Mark) -> Step {
        let is_redeclared = declared.spec != mark.spec || declared.secret != mark.secret || !mark.in_use.is_empty();
        match self.stored {
            _ if !self.is_forced && declared.spec == mark.spec && self.has_older_secret(declared, mark) => Step::KeepNewerSecret,
            Stored::Same if is_redeclared => Step::Adopt,
            Stored::SameButHidden if is_redeclared => Step::Update,
            Stored::Same | Stored::SameButHidden => Step::Unchanged,
            Stored::Absent | Stored::Different if !is_redeclared && !self.is_forced => Step::KeepManualChange,
            Stored::Absent => Step::Create,
            Stored::Different => Step::Update,
        }
    }

    /// A server that was left out of a deployment, or has booted an older generation, must not bring the old password back. A clock that
    /// was ahead must not block later secrets.
    fn has_older_secret(&self, declared: &Declared, mark: &Mark) -> bool {
        declared.secret != mark.secret && mark.time <= self.now && declared.time.is_some_and(|time| time <= mark.time)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::{Step::*, Stored::*, *};

    /// The steps for an object that is absent, the same, the same but for a hidden secret, and different.
    fn steps(case: Case<'_>) -> [Step; 4] {
        [Absent, Same, SameButHidden, Different].map(|stored| Case { stored, ..case }.step())
    }

    #[test]
    fn each_case_has_its_step() {
        let declared = Declared { spec: "a".into(), secret: "x".into(), time: Some(Timestamp(5)), is_generated: false };
        let generated = Declared { is_generated: true, ..declared.clone() };
        let undated = Declared { time: None, ..declared.clone() };
        let mark = Mark { spec: "a".into(), secret: "x".into(), time: Timestamp(5), is_created: true, ..Mark::default() };
        let (found, other_spec) = (Mark { is_created: false, ..mark.clone() }, Mark { spec: "b".into(), ..mark.clone() });
        let (interrupted, in_use) = (Mark { is_created: true, ..Mark::default() }, Mark { in_use: "jobs".into(), ..mark.clone() });
        let [older, newer, future] = [4, 6, 11].map(|time| Mark { secret: "y".into(), time: Timestamp(time), ..mark.clone() });
        let new = Case {
            kind: Kind::Policy,
            declared: Some(&declared),
            mark: None,
            has_other_owner: false,
            stored: Absent,
            is_forced: false,
            now: Timestamp(10),
        };
        let (key, marked) = (Case { kind: Kind::Key, ..new }, Case { mark: Some(&mark), ..new });
        let removed = Case { declared: None, ..marked };
        let write = [Create, Adopt, Update, Update];
        let table = [
            ("new", new, [Create, Adopt, Update, RefuseUnowned]),
            ("new, forced", Case { is_forced: true, ..new }, [Create, Adopt, Update, RefuseUnowned]),
            ("another's", Case { has_other_owner: true, is_forced: true, ..new }, [Create, RefuseOwned, RefuseOwned, RefuseOwned]),
            ("new key", key, write),
            ("generated", Case { declared: Some(&generated), is_forced: true, ..key }, [Create, Adopt, Update, KeepExistingValue]),
            ("generated again", Case { declared: Some(&generated), mark: Some(&older), ..key }, [Create, Adopt, Update, KeepExistingValue]),
            ("as before", marked, [KeepManualChange, Unchanged, Unchanged, KeepManualChange]),
            ("as before, forced", Case { is_forced: true, ..marked }, [Create, Unchanged, Unchanged, Update]),
            ("redeclared", Case { mark: Some(&other_spec), ..new }, write),
            ("interrupted", Case { mark: Some(&interrupted), ..new }, write),
            ("declared again", Case { mark: Some(&in_use), ..new }, write),
            ("new file", Case { mark: Some(&older), ..key }, write),
            ("old file", Case { mark: Some(&newer), ..key }, [KeepNewerSecret; 4]),
            ("old file, forced", Case { mark: Some(&newer), is_forced: true, ..key }, write),
            ("undated file", Case { declared: Some(&undated), mark: Some(&newer), ..key }, write),
            ("clock was ahead", Case { mark: Some(&future), ..key }, write),
            ("removed", removed, [Release, Prune, Prune, Prune]),
            ("removed, found", Case { mark: Some(&found), ..removed }, [Release; 4]),
            ("removed, another's now", Case { has_other_owner: true, ..removed }, [Release; 4]),
            ("removed volume", Case { kind: Kind::Volume, is_forced: true, ..removed }, [Release; 4]),
            ("removed key", Case { kind: Kind::Key, is_forced: true, ..removed }, [Release; 4]),
        ];
        for (name, case, expected) in table {
            assert_eq!(steps(case), expected, "{name}");
        }
    }

    #[test]
    fn stored_marks_are_read() {
        let text = r#"{"Created":true,"ID":"c","InUse":"d","Secret":"b","Spec":"a","Time":7}"#;
        let (namespace, items) = (Namespace::from("shop"), StringMap::from([("variable nomad/apps/shop:A B".to_owned(), text.to_owned())]));
        let key = ObjectKey { kind: Kind::Key, namespace: namespace.clone(), name: "nomad/apps/shop:A B".into() };
        let mark = Mark { spec: "a".into(), secret: "b".into(), time: Timestamp(7), is_created: true, id: "c".into(), in_use: "d".into() };
        let marks = read_marks(&namespace, &items).unwrap();
        assert_eq!(marks, Marks::from([(key, mark)]));
        assert_eq!(read_marks(&namespace, &mark_items(&marks, &namespace)).unwrap(), marks);
        assert!(mark_items(&marks, &"other".into()).is_empty());
        assert!(read_marks(&namespace, &StringMap::from([("quota a".to_owned(), text.to_owned())])).is_err());
    }
}
