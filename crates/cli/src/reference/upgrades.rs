//! The tables of old behaviours in upgrades.md. The rest of that page is written by hand.

use super::{assert_current, repo_path};
use crate::compat::RELEASES;
use floe_model::behaviour::{Behaviour, Scope};
use floe_state::command::CLUSTER_VERSION;
use std::{collections::HashSet, fs};

const PAGE: &str = "docs/reference/upgrades.md";
const END: &str = "<!-- End of the generated table. -->";
/// The cluster version of the first release.
const FIRST_VERSION: u32 = 12;
/// The first version that the templates have written into flake.nix.
const FIRST_FLAKE_VERSION: u32 = 17;

/// The values of `FLOE_COMPAT`, or the cluster versions, that have the old behaviour.
fn holders(row: Behaviour) -> String {
    let holders: Vec<_> = if row.scope() == Scope::Script {
        RELEASES.iter().filter(|(_, version)| row.is_old_at(*version)).map(|(name, _)| format!("`{name}`")).collect()
    } else if row.scope() == Scope::Flake {
        let stated = (FIRST_FLAKE_VERSION..=CLUSTER_VERSION).filter(|version| row.is_old_at(*version));
        std::iter::once("none".to_owned()).chain(stated.map(|version| version.to_string())).collect()
    } else {
        (FIRST_VERSION..=CLUSTER_VERSION).filter(|version| row.is_old_at(*version)).map(|version| version.to_string()).collect()
    };
    assert!(!holders.is_empty() && row.since() <= CLUSTER_VERSION, "{row:?} has a version that no release has changed");
    holders.join(", ")
}

fn table(scope: Scope) -> String {
    let column = match scope {
        Scope::Format => "At cluster version",
        Scope::Script => "`FLOE_COMPAT`",
        Scope::Flake => "`flakeVersion`",
        _ => "Created at version",
    };
    let rows = Behaviour::ALL.iter().filter(|row| row.scope() == scope);
    let lines: Vec<_> = rows.map(|row| format!("| `{}` | {} | {} |", row.name(), holders(*row), row.old())).collect();
    format!("| Name | {column} | Old behaviour |\n|---|---|---|\n{}", lines.join("\n"))
}

#[test]
fn tables_are_current() {
    let mut page = fs::read_to_string(repo_path(PAGE)).unwrap();
    let mut seen = HashSet::new();
    for scope in Behaviour::ALL.iter().map(|row| row.scope()).filter(|scope| seen.insert(scope.name())) {
        let start = format!("<!-- Generated from crates/model/src/behaviour.rs: scope {}. -->", scope.name());
        let (before, rest) = page.split_once(&start).unwrap_or_else(|| panic!("{PAGE} lacks the line {start}"));
        let (_, after) = rest.split_once(END).unwrap();
        page = format!("{before}{start}\n\n{}\n\n{END}{after}", table(scope));
    }
    assert_current(PAGE, &page);
}

#[test]
fn the_rows_for_nix_are_current() {
    let rows = Behaviour::ALL.iter().filter(|row| row.scope() == Scope::Flake);
    let lines: Vec<_> = rows.map(|row| format!("    {} = {};\n", row.name(), row.since())).collect();
    let head = "# Generated from crates/model/src/behaviour.rs: the newest flakeVersion, and that from which each new behaviour applies.";
    assert_current(
        "nix/lib/behaviours.nix",
        &format!("{head}\n{{\n  latest = {CLUSTER_VERSION};\n  since = {{\n{}  }};\n}}\n", lines.concat()),
    );
}
