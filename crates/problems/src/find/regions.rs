//! Problems of the links to other regions.

use crate::{Finding, Kind, finding::Object};
use floe_model::{
    Nanos,
    problem::{ObjectType, Severity},
};

/// How long a configuration change may take to reach all regions.
const CHANGE_GRACE: Nanos = Nanos::from_mins(15);

/// This region and its links, as the leader sees them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Regions {
    /// This region's name.
    pub name: String,
    /// This region's `authoritative_region`; empty if it has none.
    pub authoritative: String,
    /// The regions that it is linked to.
    pub linked: Vec<LinkedRegion>,
}

/// A linked region.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LinkedRegion {
    /// The region's name.
    pub name: String,
    /// False for a declared peer that has never been linked.
    pub has_joined: bool,
    /// Why it is unreachable; `None` if it is reachable.
    pub error: Option<String>,
    /// Its `authoritative_region`; empty if it has none.
    pub authoritative: String,
}

pub(super) fn check(regions: &Regions) -> impl Iterator<Item = Finding> {
    regions.linked.iter().filter_map(|other| {
        let id = format!("region-{}", other.name);
        let object = Object::named(ObjectType::Cluster, &id);
        match &other.error {
            Some(error) if !other.has_joined => Some(not_joined(object, other, error)),
            Some(error) => Some(unreachable(object, other, error)),
            None => disagrees(regions, other).then(|| mismatch(object, regions, other)),
        }
    })
}

fn unreachable(object: Object<'_>, other: &LinkedRegion, error: &str) -> Finding {
    let next = "Check its servers, and the network to their federation port. If it is gone for good, remove it with floe region leave.";
    Finding::new(object, Kind::RegionUnreachable, Severity::Warning, &format!("Region {:?} is unreachable", other.name))
        .cause(error)
        .cause("Requests for that region fail. This region keeps running.")
        .next(next, "floe region list")
}

fn not_joined(object: Object<'_>, other: &LinkedRegion, error: &str) -> Finding {
    Finding::new(object, Kind::RegionUnreachable, Severity::Warning, &format!("Region {:?} is declared, but has not joined", other.name))
        .cause(error)
        .next("Check that it is running, and that both regions declare each other with the same secret.", "floe region list")
        .grace(CHANGE_GRACE)
}

/// A region without `authoritative_region` keeps its own logins. That is a conflict only if the other region names it as authoritative.
fn disagrees(own: &Regions, other: &LinkedRegion) -> bool {
    match (own.authoritative.as_str(), other.authoritative.as_str()) {
        ("", theirs) => theirs == own.name,
        (ours, "") => ours == other.name,
        (ours, theirs) => ours != theirs,
    }
}

fn mismatch(object: Object<'_>, own: &Regions, other: &LinkedRegion) -> Finding {
    let setting = |region: &str, authoritative: &str| match authoritative {
        "" => format!("Region {region:?} names none."),
        name => format!("Region {region:?} names {name:?}."),
    };
    let summary = format!("Regions {:?} and {:?} disagree on the authoritative region", own.name, other.name);
    Finding::new(object, Kind::AuthoritativeRegionMismatch, Severity::Warning, &summary)
        .causes([setting(&own.name, &own.authoritative), setting(&other.name, &other.authoritative)])
        .cause("They do not share policies and global tokens.")
        .next("Set the same server.authoritative_region on the servers of both, and restart them.", "floe region list")
        .grace(CHANGE_GRACE)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(ours: &str, theirs: &str, error: Option<&str>) -> Vec<Finding> {
        let hel =
            LinkedRegion { name: "hel".to_owned(), has_joined: true, error: error.map(str::to_owned), authoritative: theirs.to_owned() };
        check(&Regions { name: "fsn".to_owned(), authoritative: ours.to_owned(), linked: vec![hel] }).collect()
    }

    #[test]
    fn regions_disagree_unless_they_name_the_same_or_one_stays_apart() {
        for (ours, theirs) in [("", ""), ("fsn", "fsn"), ("ash", "ash"), ("fsn", ""), ("", "hel"), ("", "ash")] {
            assert_eq!(found(ours, theirs, None), [], "{ours:?} and {theirs:?}");
        }
        for (ours, theirs) in [("fsn", "hel"), ("hel", "fsn"), ("fsn", "ash"), ("hel", ""), ("", "fsn")] {
            let kinds: Vec<_> = found(ours, theirs, None).into_iter().map(|finding| finding.problem.kind).collect();
            assert_eq!(kinds, ["authoritative-region-mismatch"], "{ours:?} and {theirs:?}");
        }
    }

    #[test]
    fn unreachable_region_has_the_error_and_its_old_setting_is_not_compared() {
        let problems: Vec<_> = found("fsn", "hel", Some("connection refused")).into_iter().map(|finding| finding.problem).collect();
        let seen: Vec<_> = problems.iter().map(|problem| (problem.id.as_str(), problem.cause.first().map(String::as_str))).collect();
        assert_eq!(seen, [("cluster/region-hel/link", Some("connection refused"))]);
    }
}
