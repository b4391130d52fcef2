//! Lists of objects that can replicate between regions.

use crate::output::{Text, ToText, View, floe_only, row, when};
use floe_api::types::Listed;

/// A table. If any object is a replica, a last column names its region. Nomad's layout has no such column.
pub(super) fn list<T, const N: usize>(header: [impl ToText; N], items: &[Listed<T>], row: impl Fn(&T) -> [Text; N]) -> View {
    let origin = when(items.iter().any(|item| item.replicated_from.is_some()), floe_only("Replicated From"));
    let cells =
        |item: &Listed<T>| Vec::from_iter(row(&item.object).into_iter().chain(row![item.replicated_from.as_deref().unwrap_or("-")]));
    View::grid(header.iter().map(ToText::to_text).chain([origin]).collect(), items.iter().map(cells))
}
