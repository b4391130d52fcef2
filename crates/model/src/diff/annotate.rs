//! The kinds of update with which a diff is annotated.

use super::DesiredUpdates;

string_enum! {
    /// The kind of update to an allocation. API clients match these strings.
    pub enum UpdateKind {
        Ignore = "ignore",
        Create = "create",
        Destroy = "destroy",
        Migrate = "migrate",
        Canary = "canary",
        InPlace = "in-place update",
        Destructive = "create/destroy update",
    }
}

impl DesiredUpdates {
    /// The number of allocations per update kind, in display order.
    pub fn counts(&self) -> [(UpdateKind, u64); 7] {
        [
            (UpdateKind::Create, self.place),
            (UpdateKind::Destructive, self.destructive_update),
            (UpdateKind::InPlace, self.in_place_update),
            (UpdateKind::Migrate, self.migrate),
            (UpdateKind::Destroy, self.stop),
            (UpdateKind::Canary, self.canary),
            (UpdateKind::Ignore, self.ignore),
        ]
    }
}
