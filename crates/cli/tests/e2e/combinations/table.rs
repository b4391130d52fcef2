//! The rows of `table.txt`, and the proof that they cover the axes and the product.

use super::axes::{Data, Driver, Row};
use floe_model::{
    backup_policy::Database,
    validate::{BUILTIN_DRIVERS, has_named_volumes},
};
use std::collections::BTreeSet;

fn rows() -> Vec<Row> {
    let lines = include_str!("table.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| Row::parse(line).unwrap_or_else(|| panic!("table.txt: {line:?} is no value of each axis"))).collect()
}

/// The rows that have all words of one of the filters, which `;` separates. A word for each axis may also name a row that the table lacks.
pub(super) fn select(filters: &str) -> Vec<Row> {
    let matching = |filter: &str| {
        let has_words = |row: &Row| filter.split_whitespace().all(|word| row.words().contains(&word));
        let found = Row::parse(filter).map_or_else(|| rows().into_iter().filter(has_words).collect(), |row| vec![row]);
        assert!(!found.is_empty(), "no row has {filter:?}");
        found
    };
    filters.split(';').flat_map(matching).collect()
}

fn pairs(rows: &[Row]) -> BTreeSet<(&'static str, &'static str)> {
    let mut pairs = BTreeSet::new();
    for words in rows.iter().map(|row| row.words()) {
        for (index, first) in words.iter().enumerate() {
            pairs.extend(words[index + 1..].iter().map(|second| (*first, *second)));
        }
    }
    pairs
}

#[test]
fn every_possible_pair_has_a_row() {
    for row in rows() {
        assert_eq!(row.impossibility(), None, "{row}");
    }
    let possible: Vec<_> = Row::all().into_iter().filter(|row| row.impossibility().is_none()).collect();
    let missing = &pairs(&possible) - &pairs(&rows());
    assert!(missing.is_empty(), "add rows with these pairs to table.txt: {missing:?}");
}

#[test]
fn every_driver_with_named_volumes_has_rows() {
    for &name in BUILTIN_DRIVERS {
        let driver = match name {
            // These are names of one driver.
            "docker" | "podman" | "oci" => Some(Driver::Image),
            "nix" => Some(Driver::Nix),
            "exec" | "raw_exec" | "java" | "qemu" | "wasm" | "wasm.spin" => None,
            _ => panic!("the driver {name} is new: if it can mount volumes, add it to the axis Driver"),
        };
        assert_eq!(rows().iter().any(|row| Some(row.driver) == driver), has_named_volumes(name), "the rows of the driver {name}");
    }
}

#[test]
fn every_preset_has_rows() {
    for preset in Database::ALL {
        let data = match preset {
            Database::Postgres => Data::Postgres,
            // Both presets are one script.
            Database::Mariadb | Database::Mysql => Data::Mariadb,
            Database::Sqlite => Data::Sqlite,
            _ => panic!("the preset {preset} is new: add it to the axis Data"),
        };
        assert!(rows().iter().any(|row| row.data == data), "the preset {preset} has no row");
    }
}
