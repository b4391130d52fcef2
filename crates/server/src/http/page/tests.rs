//! Tests of paging, filtering and streaming of lists.
#![allow(clippy::unwrap_used)]

use super::*;
use axum::http::StatusCode;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Evaluations whose ID order is the reverse of their creation order. Counts the rows that are read.
struct Evals {
    rows: Vec<Arc<Evaluation>>,
    scanned: AtomicUsize,
    written: AtomicUsize,
}

fn evals(count: u64) -> Evals {
    let row = |i: u64| {
        let (id, priority) = (format!("é{:05}", count - i).into(), (i % 2).cast_signed());
        Arc::new(Evaluation { id, create_index: 100 + i, priority, ..Evaluation::default() })
    };
    Evals { rows: (0..count).rev().map(row).collect(), scanned: 0.into(), written: 0.into() }
}

impl Source for Evals {
    fn rows(&self) -> Result<Rows<'_, dyn Row>, Failure> {
        Ok(Box::new(self.rows.iter().inspect(|_| _ = self.scanned.fetch_add(1, Relaxed)).map(|row| Some(row as &dyn Row))))
    }
    fn write(&self, row: &dyn Row, out: &mut Writer<'_>) -> Result<(), Failure> {
        self.written.fetch_add(1, Relaxed);
        downcast::<Arc<Evaluation>>(row).serialize(out).map_err(Failure::unwritable)
    }
    fn whole(&self, _: &dyn Row, _: &Filter) -> Value {
        Value::Null
    }
}

fn page(query: &str, order: Order) -> Page {
    Page::parse(&Query::parse(query).unwrap(), order).unwrap()
}

/// Returns the rows by their position in the creation order, and the next page's token. Uses small batches, so that it needs several scans.
async fn read(query: &str, order: Order, evals: &Evals) -> Result<(Vec<u64>, Option<String>), Failure> {
    let (mut sender, mut receiver) = list_body::channel();
    walk::send(&Page { batch_rows: 3, ..page(query, order) }, evals, &mut sender).await?;
    let chunk = receiver.next().await?;
    assert!(chunk.is_last);
    let rows: Vec<Evaluation> = serde_json::from_slice(&chunk.rows).unwrap();
    Ok((rows.iter().map(|eval| eval.create_index - 100).collect(), chunk.next_token))
}

/// Reads all pages of a list. With `shrinks`, deletes a row between every two pages.
async fn all_pages(query: &str, order: Order, shrinks: bool) -> Vec<u64> {
    let (mut evals, mut found, mut token) = (evals(10), Vec::new(), String::new());
    loop {
        let (rows, next) = read(&format!("{query}&next_token={token}"), order, &evals).await.unwrap();
        found.extend(rows);
        let Some(next) = next else { return found };
        assert!(next.is_ascii(), "{next:?} goes into a header");
        let key = parse_token(order, &next).unwrap();
        if shrinks {
            evals.rows.retain(|r| r.id.as_str() != key.2);
        }
        token = next.replace('%', "%25");
    }
}

#[tokio::test]
async fn pages_cover_the_list_in_every_order() {
    let ascending: Vec<u64> = (0..10).collect();
    let descending: Vec<u64> = (0..10).rev().collect();
    for per_page in 0..12 {
        let q = |rest: &str| format!("per_page={per_page}{rest}");
        assert_eq!(all_pages(&q(""), Order::Oldest, false).await, ascending);
        assert_eq!(all_pages(&q("&reverse=true"), Order::Oldest, false).await, descending);
        assert_eq!(all_pages(&q(""), Order::Newest, false).await, descending);
        assert_eq!(all_pages(&q("&reverse"), Order::Newest, false).await, ascending);
        assert_eq!(all_pages(&q(""), Order::Id, false).await, descending, "ID order is the reverse of creation order");
        assert_eq!(all_pages(&q("&reverse"), Order::Id, false).await, ascending);
    }
    assert_eq!(read("prefix=x", Order::Oldest, &evals(3)).await.unwrap().0, [2, 1, 0], "a prefix sorts by id");
}

#[tokio::test]
async fn rows_of_one_age_are_ordered_by_id_across_batches() {
    let mut evals = evals(10);
    evals.rows.iter_mut().for_each(|eval| Arc::make_mut(eval).create_index = 100 + eval.create_index % 2);
    assert_eq!(read("", Order::Oldest, &evals).await.unwrap().0, [0, 0, 0, 0, 0, 1, 1, 1, 1, 1]);
    for (query, next) in [("per_page=6", "101.%C3%A900003"), ("per_page=6&reverse", "100.%C3%A900008")] {
        assert_eq!(read(query, Order::Oldest, &evals).await.unwrap().1.unwrap(), next);
    }
}

#[tokio::test]
async fn filtered_pages_are_full_and_hold_only_matches() {
    for per_page in 0..7 {
        for (reverse, expected) in [("", [1, 3, 5, 7, 9]), ("&reverse", [9, 7, 5, 3, 1])] {
            assert_eq!(all_pages(&format!("per_page={per_page}&filter=Priority==1{reverse}"), Order::Oldest, false).await, expected);
        }
    }
    let (rows, next) = read("per_page=5&filter=Priority==1", Order::Oldest, &evals(10)).await.unwrap();
    assert_eq!((rows.len(), next), (5, None), "there is no next page if no further row matches");
}

#[tokio::test]
async fn page_starts_at_the_position_of_a_deleted_row() {
    for order in [Order::Oldest, Order::Newest, Order::Id] {
        for reverse in ["", "&reverse"] {
            let found = all_pages(&format!("per_page=3{reverse}"), order, true).await;
            let mut sorted = found.clone();
            sorted.sort_unstable();
            sorted.dedup();
            assert_eq!((found.len(), sorted.len()), (8, 8), "two rows were deleted, and none is repeated: {found:?}");
        }
    }
}

#[tokio::test]
async fn a_page_in_id_order_reads_only_its_rows() {
    let evals = evals(100);
    read("per_page=5", Order::Id, &evals).await.unwrap();
    assert_eq!((evals.scanned.load(Relaxed), evals.written.load(Relaxed)), (6, 5));
}

#[tokio::test]
async fn a_list_is_written_no_faster_than_it_is_read() {
    let (evals, page, (mut sender, mut receiver)) = (evals(5_000), page("", Order::Oldest), list_body::channel());
    let mut sending = std::pin::pin!(walk::send(&page, &evals, &mut sender));
    for _ in 0..100 {
        assert!(futures::poll!(&mut sending).is_pending());
    }
    let first: Vec<Evaluation> = serde_json::from_slice(&receiver.next().await.unwrap().rows).unwrap();
    assert_eq!(evals.written.load(Relaxed), 3 * first.len(), "two chunks are queued, and one waits");
    drop(receiver);
    assert!(sending.await.is_err());
}

#[tokio::test]
async fn a_filter_error_precedes_the_first_chunk() {
    let (page, (mut sender, _receiver)) = (page("filter=Priorty!=1", Order::Oldest), list_body::channel());
    let failure = walk::send(&page, &evals(1_000), &mut sender).await.unwrap_err();
    assert!(failure.status() == StatusCode::BAD_REQUEST && failure.to_string().contains("did you mean Priority"), "{failure}");
}

#[test]
fn page_size_is_bounded() {
    assert_eq!(page("", Order::Id).size, None);
    assert_eq!(page("per_page=10000", Order::Id).size, Some(10_000));
    assert_eq!(page("per_page=10001", Order::Id).size, Some(10_000));
}

#[test]
fn invalid_parameters_are_rejected() {
    for query in ["per_page=x", "reverse=maybe", "filter=Name", "next_token=no-number.x", "next_token=x"] {
        assert!(Page::parse(&Query::parse(query).unwrap(), Order::Oldest).is_err(), "{query}");
    }
}
