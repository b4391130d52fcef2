//! List endpoints: prefix and namespace selection, filtering, ordering and pagination.
//!
//! A long list has a task, which writes it from a clone of the state while the caller reads it.

#[cfg(test)]
mod tests;
mod walk;

use super::{
    Ctx,
    json::Writer,
    list_body,
    reply::{Failure, Meta, Reply},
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
use std::{any::Any, sync::Arc};
use tokio::runtime::{Handle, RuntimeFlavor};
use walk::Source;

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
pub(crate) trait Row: Any + Send + Sync + 'static {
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

/// Rows that are borrowed from the state. `None` stands for a row that is not listed, so that a long search can be interrupted.
pub(super) type Rows<'s, T> = Box<dyn Iterator<Item = Option<&'s T>> + Send + 's>;

/// Lists those of `rows` that satisfy `is_listed`.
pub(super) fn select<'s, T: 's>(
    rows: impl Iterator<Item = &'s T> + Send + 's,
    is_listed: impl Fn(&T) -> bool + Send + 's,
) -> Result<Rows<'s, T>, Failure> {
    Ok(Box::new(rows.map(move |row| is_listed(row).then_some(row))))
}

type Scan = Box<dyn for<'s> Fn(&'s Ctx, &'s State) -> Result<Rows<'s, dyn Row>, Failure> + Send + Sync>;
type Render = Box<dyn Fn(&State, &dyn Row, &mut Writer<'_>) -> serde_json::Result<()> + Send + Sync>;

enum Origin {
    Collected(Vec<Box<dyn Row>>),
    Scanned(Scan),
}

/// A list in progress. The row type is erased, so that sorting, filtering and streaming are compiled once.
struct Listing {
    ctx: Ctx,
    state: State,
    meta: Meta,
    origin: Origin,
    render: Render,
}

fn downcast<T: Row>(row: &dyn Row) -> &T {
    (row as &dyn Any).downcast_ref().expect("invariant: a list's rows and its renderer are made for one type")
}

fn erase<T: Row, U: Serialize>(render: impl Fn(&State, &T) -> U + Send + Sync + 'static) -> Render {
    Box::new(move |state, row, out| render(state, downcast(row)).serialize(out))
}

impl Source for Listing {
    fn rows(&self) -> Result<Rows<'_, dyn Row>, Failure> {
        match &self.origin {
            Origin::Collected(rows) => Ok(Box::new(rows.iter().map(|row| Some(&**row)))),
            Origin::Scanned(scan) => scan(&self.ctx, &self.state).map_err(|failure| failure.with_meta(self.meta)),
        }
    }

    fn write(&self, row: &dyn Row, out: &mut Writer<'_>) -> Result<(), Failure> {
        (self.render)(&self.state, row, out).map_err(Failure::unwritable)
    }

    fn whole(&self, row: &dyn Row, filter: &Filter) -> Value {
        row.whole(&self.ctx, filter)
    }
}

impl Listing {
    /// Starts writing the list, and waits for its first chunk.
    async fn start(mut self, page: Page) -> Result<Reply, Failure> {
        if let Origin::Collected(rows) = &mut self.origin {
            rows.sort_by(|a, b| page.key(a.key()).cmp(&page.key(b.key())));
        }
        let (meta, (mut sender, mut receiver)) = (self.meta, list_body::channel());
        let mut writing = Box::pin(async move {
            let closed = sender.closed();
            let failure = tokio::select! {
                biased;
                sent = walk::send(&page, &self, &mut sender) => sent.err(),
                () = closed => None,
            };
            drop(self);
            if let Some(failure) = failure
                && let Err(reason) = sender.send(Err(failure)).await
            {
                tracing::debug!(%reason, "abandoned a list");
            }
        });
        // Most lists are complete at once, and need no task.
        if futures::poll!(&mut writing).is_pending() {
            tokio::spawn(writing);
        }
        let first = receiver.next().await?;
        Ok(Reply::list(first.rows, (!first.is_last).then_some(receiver), meta, first.next_token))
    }
}

/// The filter, order and page that a list request selects.
struct Page {
    filter: Option<Filter>,
    order: Order,
    is_descending: bool,
    size: Option<usize>,
    from: Option<(u64, String, String)>,
    batch_rows: usize,
}

/// Characters to escape in a pagination token, which travels in a header and in a query string.
const TOKEN_ESCAPES: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'/').remove(b'~');

impl Page {
    fn parse(query: &Query, order: Order) -> Result<Page, Failure> {
        let param = |name: &str| query.get(name).filter(|v| !v.is_empty());
        let order = if order == Order::Oldest && param("prefix").is_some() { Order::Id } else { order };
        let size = query.number("per_page").map_err(Failure::bad)?.filter(|size| *size > 0);
        Ok(Page {
            filter: param("filter").map(Filter::parse).transpose().map_err(Failure::bad)?,
            order,
            is_descending: query.flag("reverse").map_err(Failure::bad)? != (order == Order::Newest),
            size: size.and_then(|size| usize::try_from(size.min(MAX_PER_PAGE)).ok()),
            from: param("next_token").map(|token| parse_token(order, token)).transpose()?,
            batch_rows: walk::BATCH_ROWS,
        })
    }

    /// Clears the parts of a key that this order ignores.
    fn key<'k>(&self, key: Key<'k>) -> Key<'k> {
        if self.order == Order::Id { Key { created: 0, ..key } } else { Key { namespace: "", ..key } }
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

/// Runs long work, such as a scan of all allocations, without holding up this thread's other requests.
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
    pub(super) async fn list<T: Row, U: Serialize>(
        &self,
        tables: &[Table],
        order: Order,
        rows: impl FnOnce(&State) -> Result<Vec<T>, Failure>,
        render: impl Fn(&State, &T) -> U + Send + Sync + 'static,
    ) -> Result<Reply, Failure> {
        let (page, state, meta) = self.list_state(tables, order).await?;
        let rows = rows(&state).map_err(|failure| failure.with_meta(meta))?;
        let origin = Origin::Collected(rows.into_iter().map(|row| Box::new(row) as Box<dyn Row>).collect());
        Listing { ctx: self.clone(), state, meta, origin, render: erase(render) }.start(page).await
    }

    /// Like [`Ctx::list`], for rows that are too many to collect. `rows` may be called repeatedly, and must yield them by namespace and ID.
    pub(super) async fn scan<T: Row, U: Serialize>(
        &self,
        tables: &[Table],
        order: Order,
        rows: impl for<'s> Fn(&'s Ctx, &'s State) -> Result<Rows<'s, T>, Failure> + Send + Sync + 'static,
        render: impl Fn(&State, &T) -> U + Send + Sync + 'static,
    ) -> Result<Reply, Failure> {
        let (page, state, meta) = self.list_state(tables, order).await?;
        let scan: Scan = Box::new(move |ctx, state| Ok(Box::new(rows(ctx, state)?.map(|row| Some(row? as &dyn Row)))));
        Listing { ctx: self.clone(), state, meta, origin: Origin::Scanned(scan), render: erase(render) }.start(page).await
    }

    async fn list_state(&self, tables: &[Table], order: Order) -> Result<(Page, State, Meta), Failure> {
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
        Ok((page, state, meta))
    }

    /// The requested ID prefix; empty if there is none.
    pub(super) fn prefix(&self) -> &str {
        self.query.get("prefix").unwrap_or_default()
    }

    /// Whether a row's ID has the requested prefix.
    pub(crate) fn matches_prefix(&self, id: &str) -> bool {
        id.starts_with(self.prefix())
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
