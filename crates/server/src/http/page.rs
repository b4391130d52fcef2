//! List endpoints: prefix and namespace selection, filtering, ordering and pagination.

use super::{
    Ctx,
    reply::{Failure, Reply},
};
use floe_api::{
    Filter, Query,
    types::{AllocationDetails, NodeDetails},
};
use floe_model::{Allocation, Deployment, Evaluation, Job, Namespace, Node, ServiceRegistration, acl::Capability, ids::DEFAULT_NAMESPACE};
use floe_state::{State, Table, Topic};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::Serialize;
use serde_json::{Value, json};
use std::sync::Arc;
use tokio::runtime::{Handle, RuntimeFlavor};

/// Maximum number of rows per page.
pub(crate) const MAX_PER_PAGE: u64 = 10_000;

/// A list's sort order. The `reverse` parameter inverts it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// By namespace (for rows with names rather than random IDs), then by ID.
    Id,
    /// Oldest first; by ID if the query has a prefix.
    Oldest,
    /// Newest first.
    Newest,
}

/// A row's sort and pagination key, unique within a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key<'a> {
    pub(crate) created: u64,
    pub(crate) namespace: &'a str,
    pub(crate) id: &'a str,
}

/// A row of a list.
pub(crate) trait Row {
    fn key(&self) -> Key<'_>;

    /// The whole object for a filter, if the list shows only a part of it. A filter reveals the values that it matches, so this must have
    /// only what the caller may read.
    fn whole(&self, _: &Ctx, _: &Filter) -> Value {
        Value::Null
    }
}

/// Listing jobs needs less permission than reading them, and covers their metadata but not their groups.
fn whole_job(job: &Arc<Job>, ctx: &Ctx, _: &Filter) -> Value {
    if ctx.check_capability(&job.namespace, Capability::ReadJob).is_ok() {
        json!(super::scaling::with_policies(job))
    } else {
        json!({"Meta": job.meta})
    }
}

fn whole_alloc(alloc: &Allocation, _: &Ctx, filter: &Filter) -> Value {
    let mut details = AllocationDetails::from(alloc);
    // The job is most of an allocation's size.
    details.allocation.job.take_if(|_| !filter.selects("Job"));
    json!(details)
}

fn whole_node(node: &Node, _: &Ctx, _: &Filter) -> Value {
    json!(NodeDetails(node.clone()))
}

macro_rules! rows {
    ($($row:ident: |$r:ident| $namespace:expr, $id:expr $(, $whole:ident)?;)*) => {$(
        impl Row for Arc<$row> {
            fn key(&self) -> Key<'_> {
                let $r = &**self;
                Key { created: $r.create_index, namespace: $namespace, id: $id }
            }
            $(fn whole(&self, ctx: &Ctx, filter: &Filter) -> Value {
                $whole(self, ctx, filter)
            })?
        }
    )*};
}

rows! {
    Job: |r| r.namespace.as_str(), r.id.as_str(), whole_job;
    ServiceRegistration: |r| r.namespace.as_str(), &r.id;
    Allocation: |r| "", r.id.as_str(), whole_alloc;
    Evaluation: |r| "", r.id.as_str();
    Deployment: |r| "", r.id.as_str();
    Node: |r| "", r.id.as_str(), whole_node;
}

/// The filter, order and page that a list request selects.
struct Page {
    filter: Option<Filter>,
    order: Order,
    reverse: bool,
    size: usize,
    from: Option<(u64, String, String)>,
}

/// Characters to escape in a pagination token, which travels in a header and in a query string.
const TOKEN_ESCAPES: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'/').remove(b'~');

impl Page {
    fn parse(query: &Query, order: Order) -> Result<Page, Failure> {
        let param = |name: &str| query.get(name).filter(|v| !v.is_empty());
        let order = if order == Order::Oldest && param("prefix").is_some() { Order::Id } else { order };
        let size = match query.number("per_page").map_err(Failure::bad)?.unwrap_or(0) {
            0 => usize::MAX,
            size => usize::try_from(size.min(MAX_PER_PAGE)).unwrap_or(usize::MAX),
        };
        Ok(Page {
            filter: param("filter").map(Filter::parse).transpose().map_err(Failure::bad)?,
            order,
            reverse: query.flag("reverse").map_err(Failure::bad)?,
            size,
            from: param("next_token").map(|token| parse_token(order, token)).transpose()?,
        })
    }

    /// Clears the parts of a key that this order ignores.
    fn key<'k>(&self, key: Key<'k>) -> Key<'k> {
        if self.order == Order::Id { Key { created: 0, ..key } } else { Key { namespace: "", ..key } }
    }

    /// Returns the page's rendered rows, and the token of the next page.
    fn paginate<T: Row, U: Serialize>(
        &self,
        mut rows: Vec<T>,
        render: impl Fn(&T) -> U,
        whole: impl Fn(&T, &Filter) -> Value,
    ) -> Result<(Vec<U>, Option<String>), Failure> {
        rows.sort_by(|a, b| self.key(a.key()).cmp(&self.key(b.key())));
        let descending = self.reverse != (self.order == Order::Newest);
        if descending {
            rows.reverse();
        }
        // The token's row may have been deleted. The page then starts at its former position.
        let start = self.from.as_ref().map_or(0, |(created, namespace, id)| {
            let from = Key { created: *created, namespace, id };
            rows.partition_point(|row| if descending { self.key(row.key()) > from } else { self.key(row.key()) < from })
        });
        let mut selection = self.filter.as_ref().map(Filter::selection);
        let (mut kept, mut next) = (Vec::new(), None);
        for row in rows.iter().skip(start) {
            let rendered = render(row);
            if let (Some(filter), Some(selection)) = (&self.filter, &mut selection)
                && !selection.keeps_json(filter.complete(json!(rendered), || whole(row, filter))).map_err(Failure::bad)?
            {
                continue;
            }
            if kept.len() == self.size {
                next = Some(self.token(row.key()));
                break;
            }
            kept.push(rendered);
        }
        selection.map_or(Ok(()), floe_api::filter::Selection::finish).map_err(Failure::bad)?;
        Ok((kept, next))
    }

    /// Encodes the opaque token of a page that starts at `key`.
    fn token(&self, key: Key<'_>) -> String {
        let id = utf8_percent_encode(key.id, TOKEN_ESCAPES);
        match self.order {
            Order::Id => format!("{}.{id}", utf8_percent_encode(key.namespace, TOKEN_ESCAPES)),
            Order::Oldest | Order::Newest => format!("{}.{id}", key.created),
        }
    }
}

fn parse_token(order: Order, token: &str) -> Result<(u64, String, String), Failure> {
    let bad = || Failure::bad(format!("invalid next_token {token:?}: it does not belong to this list and sort order"));
    let decode = |text: &str| percent_decode_str(text).decode_utf8().map(|t| t.into_owned()).map_err(|_| bad());
    let (first, id) = token.split_once('.').ok_or_else(bad)?;
    match order {
        Order::Id => Ok((0, decode(first)?, decode(id)?)),
        Order::Oldest | Order::Newest => Ok((first.parse().map_err(|_| bad())?, String::new(), decode(id)?)),
    }
}

/// Runs blocking work, which may take up to half a second, without holding up this thread's other requests.
pub(super) fn run_blocking<T>(work: impl FnOnce() -> T) -> T {
    match Handle::current().runtime_flavor() {
        // There is no other worker thread to take over.
        RuntimeFlavor::CurrentThread => work(),
        _ => tokio::task::block_in_place(work),
    }
}

impl Ctx {
    /// Serves a list of `rows`, each converted by `render`. The response index is the highest index of `tables`, because row indexes would
    /// not reflect a deletion.
    pub(crate) async fn list<T: Row, U: Serialize>(
        &self,
        tables: &[Table],
        order: Order,
        rows: impl FnOnce(&State) -> Result<Vec<T>, Failure>,
        render: impl Fn(&State, &T) -> U,
    ) -> Result<Reply, Failure> {
        let page = Page::parse(&self.query, order)?;
        let topics = tables.iter().copied().map(Topic::Table).collect();
        let (state, mut meta) = self.state_after(topics, |state| tables.iter().map(|t| state.table_index(*t)).max().unwrap_or(0)).await?;
        // Like Nomad, report index 0 before the first evaluation or allocation exists. A caller that may block gets 1 instead, so that its
        // next request waits.
        if let [table @ (Table::Evals | Table::Allocs)] = tables
            && state.table_index(*table) == 0
            && ["index", "wait"].iter().all(|name| self.query.get(name).is_none())
        {
            meta.index = 0;
        }
        let rows = rows(&state).map_err(|failure| failure.with_meta(meta))?;
        let build_page = || page.paginate(rows, |row| render(&state, row), |row, filter| row.whole(self, filter));
        let (rows, next) = if page.filter.is_some() { run_blocking(build_page)? } else { build_page()? };
        Ok(Reply::read(&rows, meta)?.with_next_token(next))
    }

    /// Whether a row's ID has the requested prefix.
    pub(crate) fn matches_prefix(&self, id: &str) -> bool {
        self.query.get("prefix").is_none_or(|prefix| id.starts_with(prefix))
    }

    /// Whether `namespace` is requested, and visible to the caller.
    pub(crate) fn selects_namespace(&self, namespace: &Namespace) -> bool {
        self.matches_namespace(namespace) && self.may_see(namespace)
    }

    /// Whether `namespace` is requested, regardless of the caller's permissions.
    pub(crate) fn matches_namespace(&self, namespace: &Namespace) -> bool {
        let requested = self.query.get("namespace").filter(|n| !n.is_empty()).unwrap_or(DEFAULT_NAMESPACE);
        requested == "*" || *namespace == *requested
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::Evaluation;

    /// Evaluations whose ID order is the reverse of their creation order.
    fn rows(n: u64) -> Vec<Arc<Evaluation>> {
        (0..n)
            .map(|i| {
                Arc::new(Evaluation {
                    id: format!("é{:02}", n - i).into(),
                    create_index: 100 + i,
                    priority: (i % 2).cast_signed(),
                    ..Evaluation::default()
                })
            })
            .collect()
    }

    fn page(query: &str, order: Order) -> Page {
        Page::parse(&Query::parse(query).unwrap(), order).unwrap()
    }

    fn creation_order(rendered: &[Arc<Evaluation>]) -> Vec<u64> {
        rendered.iter().map(|e| e.create_index - 100).collect()
    }

    /// Reads all pages of a list. With `shrinks`, deletes a row between every two pages.
    fn all_pages(query: &str, order: Order, shrinks: bool) -> Vec<u64> {
        let (mut rows, mut found, mut token) = (rows(10), Vec::new(), String::new());
        loop {
            let (rendered, next) =
                page(&format!("{query}&next_token={token}"), order).paginate(rows.clone(), Arc::clone, |_, _| Value::Null).unwrap();
            found.extend(creation_order(&rendered));
            let Some(next) = next else { return found };
            assert!(next.is_ascii(), "{next:?} goes into a header");
            let (key, order) = (parse_token(order, &next).unwrap(), order);
            if shrinks {
                rows.retain(|r| if order == Order::Id { r.id.as_str() != key.2 } else { r.create_index != key.0 });
            }
            token = next.replace('%', "%25");
        }
    }

    #[test]
    fn pages_cover_the_list_in_every_order() {
        let ascending: Vec<u64> = (0..10).collect();
        let descending: Vec<u64> = (0..10).rev().collect();
        for per_page in 1..12 {
            let q = |rest: &str| format!("per_page={per_page}{rest}");
            assert_eq!(all_pages(&q(""), Order::Oldest, false), ascending);
            assert_eq!(all_pages(&q("&reverse=true"), Order::Oldest, false), descending);
            assert_eq!(all_pages(&q(""), Order::Newest, false), descending);
            assert_eq!(all_pages(&q("&reverse"), Order::Newest, false), ascending);
            assert_eq!(all_pages(&q(""), Order::Id, false), descending, "ID order is the reverse of creation order");
            assert_eq!(all_pages(&q("&reverse"), Order::Id, false), ascending);
        }
        assert_eq!(
            creation_order(&page("prefix=x", Order::Oldest).paginate(rows(3), Arc::clone, |_, _| Value::Null).unwrap().0),
            [2, 1, 0],
            "a prefix sorts by id"
        );
    }

    #[test]
    fn filtered_pages_are_full_and_hold_only_matches() {
        for per_page in 1..7 {
            for (reverse, expected) in [("", [1, 3, 5, 7, 9]), ("&reverse", [9, 7, 5, 3, 1])] {
                assert_eq!(all_pages(&format!("per_page={per_page}&filter=Priority==1{reverse}"), Order::Oldest, false), expected);
            }
        }
        let (rendered, next) =
            page("per_page=5&filter=Priority==1", Order::Oldest).paginate(rows(10), Arc::clone, |_, _| Value::Null).unwrap();
        assert_eq!((rendered.len(), next), (5, None), "there is no next page if no further row matches");
    }

    #[test]
    fn page_starts_at_the_position_of_a_deleted_row() {
        for order in [Order::Oldest, Order::Newest, Order::Id] {
            for reverse in ["", "&reverse"] {
                let found = all_pages(&format!("per_page=3{reverse}"), order, true);
                let mut sorted = found.clone();
                sorted.sort_unstable();
                sorted.dedup();
                assert_eq!((found.len(), sorted.len()), (8, 8), "two rows were deleted, and none is repeated: {found:?}");
            }
        }
    }

    #[test]
    fn page_size_is_bounded() {
        assert_eq!(page("", Order::Id).size, usize::MAX);
        assert_eq!(page("per_page=10000", Order::Id).size, 10_000);
        assert_eq!(page("per_page=10001", Order::Id).size, 10_000);
    }

    #[test]
    fn invalid_parameters_are_rejected() {
        for query in ["per_page=x", "reverse=maybe", "filter=Name", "next_token=no-number.x", "next_token=x"] {
            assert!(Page::parse(&Query::parse(query).unwrap(), Order::Oldest).is_err(), "{query}");
        }
    }
}
