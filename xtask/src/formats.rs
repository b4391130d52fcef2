//! Checks that every change to a stored type is recorded in `formats/`, under a new cluster version and with a test of its version gate.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};

use crate::schema::Types;

/// Root types and files of the replicated schema: Raft log entries and state rows.
const REPLICATED_ROOTS: &[&str] = &["state::Entry", "state::State", "consensus/src/server_id.rs"];
/// Root types and files of the local schema, which is not replicated: client state, shim records, images, log cursors, identity files,
/// volume journals, contexts and the messages that link regions.
const LOCAL_ROOTS: &[&str] = &[
    "client::Change",
    "client/src/history/frame.rs",
    "client/src/steps/volume_files/merge.rs",
    "storage/src/volumes/manifest.rs",
    "storage/src/volumes/ledger.rs",
    "store/src/local/mod.rs",
    "runtime/src/records.rs",
    "runtime/src/spec.rs",
    "runtime/src/shim/external.rs",
    "images/src/store.rs",
    "forward/src/table.rs",
    "agent/src/identity/file.rs",
    "agent/src/departure.rs",
    "storage/src/csi/claims.rs",
    "api::CsiClaim",
    "storage/src/operations/fs_snapshot.rs",
    "storage/src/operations/kept.rs",
    "storage/src/operations/swap.rs",
    "storage/src/transfer/journal.rs",
    "cli/src/commands/connect/store.rs",
    "server/src/core/federation/protocol.rs",
];

/// Rust names that have changed since `formats/` recorded them, as (current, recorded). None of them is serialized. Replacements apply in
/// order.
const RENAMED: &[(&str, &str)] = &[
    ("ArchiveChunk", "Piece"),
    ("CaState", "Authorities"),
    ("Checkpoint", "Saved"),
    ("DrainMarker", "Note"),
    ("DynamicMetadata", "Said"),
    ("DynamicVolume", "MadeVolume"),
    ("EncryptedCa", "SealedAuthority"),
    ("ImageRecord", "Record"),
    ("InitialServers", "Founding"),
    ("Reencrypted", "Resealed"),
    ("TableIndexes", "[u64;TABLES]"),
    ("client::Change Metadata", "client::Change Said"),
    ("client::Change RemoveAllocation", "client::Change Forget"),
    ("client::Change RemoveNetwork", "client::Change NoNetwork"),
    ("client::Change RemoveVolume", "client::Change NoVolume"),
    ("storage::MadeVolume", "client::MadeVolume"),
    ("storage::Manifest", "client::Manifest"),
    // The package version was 0.1.0 for as long as it was part of the digest version.
    (r#"FORM "0.1.0/5""#, r#"FORM concat!(env!("CARGO_PKG_VERSION"), "/5")"#),
];

/// Replaces the current Rust names in a member (a line describing one field or variant) with their recorded names. Only whole words are
/// replaced.
fn with_recorded_names(member: &str) -> String {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    RENAMED.iter().fold(member.to_owned(), |mut text, (current, recorded)| {
        let is_whole = |at: &usize| !text[..*at].ends_with(is_word) && !text[at + current.len()..].starts_with(is_word);
        let found: Vec<usize> = text.rmatch_indices(current).map(|(at, _)| at).filter(is_whole).collect();
        found.into_iter().for_each(|at| text.replace_range(at..at + current.len(), recorded));
        text
    })
}

/// The schema, cluster version and test names in the current source.
#[derive(Debug)]
pub(crate) struct SourceSchema {
    /// Fields and variants, each prefixed with `raft` or `local`.
    members: BTreeSet<String>,
    cluster_version: u32,
    tests: BTreeSet<String>,
}

impl SourceSchema {
    /// Extracts the schema, version and test names from `sources`, which maps the path of every Rust file, relative to `crates/`, to its
    /// text.
    pub(crate) fn read(sources: &BTreeMap<String, String>) -> Result<Self> {
        let mut types = Types::default();
        for (path, text) in sources.iter().filter(|(path, _)| path.contains("/src/")) {
            types.add(path, text)?;
        }
        let replicated = types.reachable(REPLICATED_ROOTS, &["model"])?;
        let local = types.reachable(LOCAL_ROOTS, &["model", "network", "runtime", "storage"])?;
        let constant = |name: &str| {
            let value = sources.values().find_map(|text| text.split_once(&format!("pub const {name} = "))?.1.split(';').next());
            value.with_context(|| format!("find the constant {name}"))
        };
        let members = (replicated.iter().map(|member| format!("raft {member}")))
            .chain(local.difference(&replicated).map(|member| format!("local {member}")))
            .chain([format!("FORM {}", constant("DIGEST_VERSION: &str")?)])
            .map(|member| with_recorded_names(&member));
        let tests = sources.values().flat_map(|text| text.split("#[test]").skip(1).chain(text.split("#[tokio::test").skip(1)));
        let tests = tests.filter_map(|rest| Some(rest.split_once("fn ")?.1.split_once('(')?.0.to_owned()));
        Ok(Self { members: members.collect(), cluster_version: constant("CLUSTER_VERSION: u32")?.parse()?, tests: tests.collect() })
    }
}

/// The line that records the removal of `member` as it was before its type was wrapped in `Packed`.
fn unpacked_line(member: &str) -> String {
    let unpacked = member.split_once(": Packed<").and_then(|(field, rest)| Some(format!("{field}: {}", rest.strip_suffix('>')?)));
    format!("\n- {}\n", unpacked.unwrap_or_default())
}

/// Compares the current schema with the recorded one. `records` maps each version to the text of its `VERSION.schema`. The first record is
/// a full schema, and the later ones are diffs.
pub(crate) fn check(current: &SourceSchema, records: &BTreeMap<u32, String>) -> Vec<String> {
    let mut violations = Vec::new();
    let mut recorded = BTreeSet::new();
    for (nth, (version, text)) in records.iter().enumerate() {
        let older_types: BTreeSet<_> = recorded.iter().map(|member: &String| type_of(member).to_owned()).collect();
        let mut has_test = nth == 0;
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let problem = match line.split_once(' ') {
                None if line.is_empty() => {
                    has_test = nth == 0;
                    None
                }
                Some(("test", name)) => {
                    has_test = true;
                    // The replay of its logs takes over from a released version's tests.
                    (nth + 1 == records.len() && !current.tests.contains(name)).then_some("there is no such test")
                }
                Some((sign @ ("+" | "-"), member)) => {
                    let is_change = if sign == "+" { recorded.insert(member.to_owned()) } else { recorded.remove(member) };
                    let is_replicated = member.starts_with("raft ");
                    let is_new_field = sign == "+" && member.contains(": ") && older_types.contains(type_of(member));
                    // A new table needs no new digest version, because the state digest omits empty tables.
                    let is_table = type_of(member) == "state::State";
                    // Wrapping a field in `Packed` changes no digest either.
                    let keeps_digests = is_table || member.contains("skip_serializing_if") || text.contains(&unpacked_line(member));
                    let changes_digests = is_replicated && is_new_field && !keeps_digests;
                    [
                        (!is_change, "this changes nothing"),
                        (!has_test, "name the test of its version gate or migration above it, as `test NAME`"),
                        (is_replicated && *version > current.cluster_version, "raise CLUSTER_VERSION"),
                        (changes_digests && !text.contains("\n+ FORM "), "skip the field when it is empty, or raise DIGEST_VERSION"),
                    ]
                    .into_iter()
                    .find_map(|(applies, problem)| applies.then_some(problem))
                }
                _ => Some("expected `test NAME`, `+ MEMBER` or `- MEMBER`"),
            };
            violations.extend(problem.map(|problem| format!("formats/{version}.schema: {line}: {problem}")));
        }
    }
    if recorded != current.members {
        violations.push("stored types have changed: gate the change, then record these lines as formats/README.md describes".to_owned());
        violations.extend(recorded.difference(&current.members).map(|member| format!("- {member}")));
        violations.extend(current.members.difference(&recorded).map(|member| format!("+ {member}")));
    }
    violations
}

/// The struct or struct variant that a member belongs to.
fn type_of(member: &str) -> &str {
    member.split_once(" { ").map_or_else(|| member.split(' ').nth(1).unwrap_or_default(), |(variant, _)| variant)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = "raft model::Job id: Id";
    const SKIPPED_IF_EMPTY: &str = "raft model::Job new: bool #[serde(skip_serializing_if=\"not\")]";
    const ALWAYS_WRITTEN: &str = "raft model::Job new: bool";

    fn violations(members: &[&str], cluster_version: u32, changes: &str) -> String {
        let current =
            SourceSchema { members: members.iter().map(|&m| m.to_owned()).collect(), cluster_version, tests: ["gate".into()].into() };
        check(&current, &[(12, format!("+ {OLD}")), (13, changes.to_owned())].into()).join("\n")
    }

    #[test]
    fn a_change_needs_a_record_a_version_and_a_test() {
        assert_eq!(violations(&[OLD], 12, ""), "");
        assert!(violations(&[], 13, "").ends_with(&format!("- {OLD}")));
        assert!(violations(&[OLD, SKIPPED_IF_EMPTY], 13, "").ends_with(&format!("+ {SKIPPED_IF_EMPTY}")));
        assert!(violations(&[OLD, SKIPPED_IF_EMPTY], 13, &format!("test gate\n\n+ {SKIPPED_IF_EMPTY}")).contains("name the test"));
        assert!(violations(&[OLD, SKIPPED_IF_EMPTY], 13, &format!("test other\n+ {SKIPPED_IF_EMPTY}")).contains("no such test"));
        assert!(violations(&[OLD, SKIPPED_IF_EMPTY], 12, &format!("test gate\n+ {SKIPPED_IF_EMPTY}")).contains("raise CLUSTER_VERSION"));
        assert_eq!(violations(&[OLD, SKIPPED_IF_EMPTY], 13, &format!("test gate\n+ {SKIPPED_IF_EMPTY}")), "");
    }

    #[test]
    fn always_written_field_needs_new_digest_version() {
        assert!(violations(&[OLD, ALWAYS_WRITTEN], 13, &format!("test gate\n+ {ALWAYS_WRITTEN}")).contains("raise DIGEST_VERSION"));
        assert_eq!(violations(&[OLD, ALWAYS_WRITTEN, "FORM 6"], 13, &format!("test gate\n+ {ALWAYS_WRITTEN}\n+ FORM 6")), "");
    }

    #[test]
    fn renamed_types_keep_their_recorded_names() {
        assert_eq!(with_recorded_names("raft state::CaState a: Vec<CaState>"), "raft state::Authorities a: Vec<Authorities>");
        assert_eq!(with_recorded_names("raft state::OldCaState a: CaStates"), "raft state::OldCaState a: CaStates");
    }
}
