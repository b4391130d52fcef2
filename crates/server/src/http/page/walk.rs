//! Writes a page's rows in order, with bounded memory and without holding up other tasks.
//!
//! Tables are ordered by ID, but most lists by age. Each scan of the table therefore keeps only the rows that come next.

use super::{Key, Order, Page, Row, Rows, run_blocking};
use crate::http::{
    json::Writer,
    list_body::{CHUNK_BYTES, Chunk, Sender},
    reply::Failure,
};
use floe_api::{Filter, filter::Selection};
use serde_json::Value;
use tokio::task::yield_now;

/// The rows that one scan keeps. It needs 64 bytes for each.
pub(super) const BATCH_ROWS: usize = 1 << 17;
/// The rows that are scanned or filtered before other tasks get a turn.
const ROWS_PER_TURN: usize = 2_048;
/// Has space for the row that fills a chunk, unless it is unusually large.
const CHUNK_CAPACITY: usize = CHUNK_BYTES + (16 << 10);

/// The rows of a list, from one version of the state.
pub(super) trait Source: Sync {
    /// Every call yields the same rows, by namespace and ID.
    fn rows(&self) -> Result<Rows<'_, dyn Row>, Failure>;
    fn write(&self, row: &dyn Row, out: &mut Writer<'_>) -> Result<(), Failure>;
    /// See [`Row::whole`].
    fn whole(&self, row: &dyn Row, filter: &Filter) -> Value;
}

/// Sorts like the row in its list. Consists of the creation index and the position in the source, so comparisons read no IDs.
type Rank = (u64, usize);

struct Walk<'a> {
    page: &'a Page,
    source: &'a dyn Source,
    filter: Option<(&'a Filter, Selection<'a>)>,
    /// What is left of the last scan.
    pending: std::vec::IntoIter<(Rank, &'a dyn Row)>,
    /// The last row of the last scan.
    after: Option<Rank>,
    has_scanned_all: bool,
}

/// Sends the page. The first batch is selected before the first chunk, so its errors and the next page's token precede the headers.
pub(super) async fn send(page: &Page, source: &dyn Source, sender: &mut Sender) -> Result<(), Failure> {
    let filter = page.filter.as_ref().map(|filter| (filter, filter.selection()));
    let mut walk = Walk { page, source, filter, pending: Vec::new().into_iter(), after: None, has_scanned_all: false };
    let wanted = page.size.map_or(page.batch_rows, |size| size + 1);
    let (mut out, mut next_token, mut is_complete) = (new_chunk(), None, false);
    while !is_complete {
        let mut rows = walk.take(wanted).await?;
        is_complete = rows.len() < wanted || page.size.is_some();
        if page.size.is_some() && rows.len() == wanted {
            next_token = rows.pop().map(|row| page.token(row.key()));
        }
        if let Some((_, selection)) = walk.filter.take_if(|_| is_complete) {
            selection.finish().map_err(Failure::bad)?;
        }
        for row in rows {
            if out.len() >= CHUNK_BYTES {
                sender.send(Ok(finish(std::mem::replace(&mut out, new_chunk()), false, next_token.take()))).await?;
                yield_now().await;
            }
            source.write(row, &mut out)?;
            out.end_element();
        }
    }
    sender.send(Ok(finish(out, true, next_token))).await
}

fn new_chunk() -> Writer<'static> {
    let mut out = Writer::new(CHUNK_CAPACITY, None);
    out.open(b'[');
    out
}

fn finish(mut out: Writer<'_>, is_last: bool, next_token: Option<String>) -> Chunk {
    out.close(b']');
    Chunk { rows: out.into_bytes(), is_last, next_token }
}

impl<'a> Walk<'a> {
    /// The next `count` rows that match the filter; fewer at the end of the list.
    async fn take(&mut self, count: usize) -> Result<Vec<&'a dyn Row>, Failure> {
        let mut kept = Vec::new();
        while kept.len() < count && !(self.pending.len() == 0 && self.has_scanned_all) {
            if self.pending.len() == 0 {
                self.scan(if self.filter.is_some() { self.page.batch_rows } else { count }).await?;
            } else if self.filter.is_some() {
                // One row can use up the filter's whole budget.
                run_blocking(|| self.keep_pending(&mut kept, count))?;
                yield_now().await;
            } else {
                self.keep_pending(&mut kept, count)?;
            }
        }
        Ok(kept)
    }

    fn keep_pending(&mut self, kept: &mut Vec<&'a dyn Row>, count: usize) -> Result<(), Failure> {
        for (_, row) in self.pending.by_ref().take(ROWS_PER_TURN) {
            if let Some((filter, selection)) = &mut self.filter
                && !selection.keeps_json(filter_input(self.source, row, filter)?).map_err(Failure::bad)?
            {
                continue;
            }
            kept.push(row);
            if kept.len() == count {
                break;
            }
        }
        Ok(())
    }

    /// Finds the next `limit` rows.
    async fn scan(&mut self, limit: usize) -> Result<(), Failure> {
        let (page, source) = (self.page, self.source);
        let is_in_source_order = page.order == Order::Id && !page.is_descending;
        self.pending = Vec::new().into_iter();
        let (mut best, mut cutoff, mut position) = (Vec::new(), None, 0);
        for row in source.rows()? {
            position += 1;
            if position % ROWS_PER_TURN == 0 {
                yield_now().await;
            }
            let Some(row) = row else { continue };
            let key = page.key(row.key());
            let rank = if page.is_descending { (!key.created, !position) } else { (key.created, position) };
            if Some(rank) <= self.after || cutoff.is_some_and(|cutoff| rank > cutoff) || page.precedes(key) {
                continue;
            }
            best.push((rank, row));
            if is_in_source_order && best.len() == limit {
                break;
            }
            if best.len() == 2 * limit {
                cutoff = Some(run_if_large(limit, || best.select_nth_unstable_by_key(limit - 1, rank_of).1.0));
                best.truncate(limit);
            }
        }
        run_if_large(if is_in_source_order { 0 } else { best.len() }, || best.sort_unstable_by_key(rank_of));
        best.truncate(limit);
        (self.after, self.has_scanned_all) = (best.last().map(rank_of), best.len() < limit);
        self.pending = best.into_iter();
        Ok(())
    }
}

fn rank_of(ranked: &(Rank, &dyn Row)) -> Rank {
    ranked.0
}

/// Runs work on `rows` rows, as blocking work if they take more than about a millisecond to sort.
fn run_if_large<T>(rows: usize, work: impl FnOnce() -> T) -> T {
    if rows > 16 * ROWS_PER_TURN { run_blocking(work) } else { work() }
}

impl Page {
    /// Whether a row is on an earlier page. The token's own row may have been deleted, and the page then starts at its former position.
    fn precedes(&self, key: Key<'_>) -> bool {
        self.from.as_ref().is_some_and(|(created, namespace, id)| {
            let from = Key { created: *created, namespace, id };
            if self.is_descending { key > from } else { key < from }
        })
    }
}

/// What a filter sees of a row: the fields that it selects. If one is missing, it gets all, so that its error can suggest another.
fn filter_input(source: &dyn Source, row: &dyn Row, filter: &Filter) -> Result<Value, Failure> {
    let read = |only| -> Result<Value, Failure> {
        let mut out = Writer::new(256, only);
        source.write(row, &mut out)?;
        serde_json::from_slice(&out.into_bytes()).map_err(Failure::unwritable)
    };
    let selected = read(Some(filter))?;
    let stub = if filter.field_names().all(|name| selected.get(name).is_some()) { selected } else { read(None)? };
    Ok(filter.complete(stub, || source.whole(row, filter)))
}
