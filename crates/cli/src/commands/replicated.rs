//! Lists of objects that can replicate between regions.

use crate::output::{self, columns, layout};
use floe_api::types::Listed;

/// Prints a table. If any object is a replica, a last column names its region. Nomad's layout has no such column.
pub(super) fn print_table<T>(header: &[&str], items: &[Listed<T>], row: impl Fn(&T) -> Vec<String>) {
    let has_origins = !layout::is_nomad() && items.iter().any(|item| item.replicated_from.is_some());
    let header = header.iter().copied().chain(has_origins.then_some("Replicated From")).map(output::bold).collect();
    let rows = items.iter().map(|item| {
        let origin = has_origins.then(|| item.replicated_from.clone().unwrap_or_else(|| "-".to_owned()));
        row(&item.object).into_iter().chain(origin).collect()
    });
    output::line(columns(&std::iter::once(header).chain(rows).collect::<Vec<_>>()));
}
