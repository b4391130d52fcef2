//! A table with a running sum of its row hashes. All inserts and removals go through [`Rows`], so the sum is always current.

use crate::{digest::Digest, requests::Request};
use floe_model::{Allocation, Deployment, Evaluation, Job, Node, ServiceRegistration, Variable, job::JobSubmission};
use imbl::{OrdMap, ordmap::DiffItem};
use serde::Serialize;
use std::{borrow::Borrow, ops::RangeBounds, sync::Arc};

/// A value that contributes to its table's digest.
pub(crate) trait Row {
    /// Hashes the row together with its key.
    fn digest(&self, key: &impl Serialize) -> Digest;
}

/// Implements [`Row`] by hashing the row's snapshot encoding.
macro_rules! rows_as_written {
    ($($row:ty),*) => {$(
        impl $crate::table::Row for $row {
            fn digest(&self, key: &impl serde::Serialize) -> $crate::Digest {
                $crate::Digest::of(&(key, self))
            }
        }
    )*};
}
pub(crate) use rows_as_written;

rows_as_written!(Job, JobSubmission, Node, Evaluation, Deployment, ServiceRegistration, Variable, Request, ());

impl<T: Row> Row for Arc<T> {
    fn digest(&self, key: &impl Serialize) -> Digest {
        (**self).digest(key)
    }
}

/// An allocation's job is large and shared, so only its key, version and indexes are hashed. If two servers hold different jobs under the
/// same identity, the digests of the job tables differ.
impl Row for Allocation {
    fn digest(&self, key: &impl Serialize) -> Digest {
        // Destructure exhaustively, so that a new field cannot be missed.
        let Allocation {
            id,
            namespace,
            eval_id,
            name,
            node_id,
            node_name,
            job_id,
            job,
            task_group,
            allocated_resources,
            metrics,
            desired_status,
            desired_description,
            desired_transition,
            client_status,
            client_description,
            task_states,
            deployment_id,
            deployment_status,
            followup_eval_id,
            previous_allocation,
            next_allocation,
            reschedule_tracker,
            network_status,
            service_values,
            checks,
            preempted_allocations,
            preempted_by_allocation,
            create_index,
            modify_index,
            alloc_modify_index,
            create_time,
            modify_time,
        } = self;
        let job = job.as_deref().map(|j| (j.key(), j.version, j.modify_index, j.job_modify_index));
        let identity = (id, namespace, eval_id, name, node_id, node_name, job_id, job, task_group);
        let desired = (desired_status, desired_description, desired_transition, preempted_allocations, preempted_by_allocation);
        let reported = (client_status, client_description, task_states, network_status);
        let rollout = (deployment_id, deployment_status, followup_eval_id, previous_allocation, next_allocation, reschedule_tracker);
        let indexes = (create_index, modify_index, alloc_modify_index, create_time, modify_time);
        let row = (key, identity, allocated_resources, metrics, desired, reported, rollout, indexes);
        // Hash the service values and checks only if there are any, so that the digest otherwise matches the one that older servers
        // compute.
        if service_values.is_empty() && checks.is_empty() { Digest::of(&row) } else { Digest::of(&(row, service_values, checks)) }
    }
}

/// The rows of one table, ordered by key. A clone costs a few pointers.
#[derive(Clone, Debug)]
pub(crate) struct Rows<K: Ord, V> {
    rows: OrdMap<K, Hashed<V>>,
    sum: Digest,
}

/// A row with its cached hash, which is subtracted from the sum when the row is removed.
#[derive(Clone, Debug)]
struct Hashed<V> {
    row: V,
    digest: (u64, u64),
}

/// Rows are compared by their digests.
impl<V> PartialEq for Hashed<V> {
    fn eq(&self, other: &Self) -> bool {
        self.digest == other.digest
    }
}

impl<K: Ord, V> Default for Rows<K, V> {
    fn default() -> Self {
        Self { rows: OrdMap::default(), sum: Digest::default() }
    }
}

impl<K: Ord + Clone + Serialize, V: Row + Clone> Rows<K, V> {
    /// Returns the previous row.
    pub(crate) fn insert(&mut self, key: K, row: V) -> Option<V> {
        let digest = row.digest(&key);
        self.insert_hashed(key, row, digest)
    }

    /// Like [`Rows::insert`], with a precomputed digest.
    pub(crate) fn insert_hashed(&mut self, key: K, row: V, digest: Digest) -> Option<V> {
        self.sum = self.sum.plus(digest);
        let old = self.rows.insert(key, Hashed { row, digest: digest.into() })?;
        self.sum = self.sum.minus(old.digest.into());
        Some(old.row)
    }

    /// Returns the removed row.
    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let old = self.rows.remove(key)?;
        self.sum = self.sum.minus(old.digest.into());
        Some(old.row)
    }
}

impl<K: Ord, V> Rows<K, V> {
    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.rows.get(key).map(|r| &r.row)
    }

    pub(crate) fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.rows.contains_key(key)
    }

    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (&K, &V)> {
        self.rows.iter().map(|(k, r)| (k, &r.row))
    }

    pub(crate) fn keys(&self) -> impl ExactSizeIterator<Item = &K> {
        self.rows.keys()
    }

    pub(crate) fn values(&self) -> impl ExactSizeIterator<Item = &V> {
        self.rows.values().map(|r| &r.row)
    }

    pub(crate) fn range<R: RangeBounds<K>>(&self, range: R) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        self.rows.range(range).map(|(k, r)| (k, &r.row))
    }

    /// The rows that differ from those of an earlier clone, each with whether it still exists. Shared subtrees are skipped.
    pub(crate) fn changes_since<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = (&'a V, bool)> {
        old.rows.diff(&self.rows).map(|item| match item {
            DiffItem::Add(_, new) | DiffItem::Update { new: (_, new), .. } => (&new.row, true),
            DiffItem::Remove(_, old) => (&old.row, false),
        })
    }

    /// The sum of the rows' hashes.
    pub(crate) fn digest(&self) -> Digest {
        self.sum
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_tracks_inserts_and_removals() {
        let mut rows: Rows<String, ()> = Rows::default();
        assert_eq!(rows.insert("a".to_owned(), ()), None);
        let one = rows.digest();
        assert_eq!(rows.insert("a".to_owned(), ()), Some(()), "the same row again");
        assert_eq!(rows.digest(), one);
        rows.insert("b".to_owned(), ());
        assert_ne!(rows.digest(), one);
        assert_eq!(rows.remove("c"), None);
        assert_eq!(rows.remove("b"), Some(()));
        assert_eq!((rows.digest(), rows.len()), (one, 1));
        assert_eq!(rows.remove("a"), Some(()));
        assert_eq!(rows.digest(), Digest::default());
    }

    proptest::proptest! {
        #[test]
        fn digest_is_independent_of_history(steps in proptest::collection::vec((0..6u8, proptest::bool::ANY, 0..3u8), 0..40)) {
            let row = |v: u8| Evaluation { job_id: v.to_string().as_str().into(), ..Evaluation::default() };
            let mut rows: Rows<u8, Evaluation> = Rows::default();
            for (key, is_insert, value) in steps {
                if is_insert { drop(rows.insert(key, row(value))) } else { drop(rows.remove(&key)) }
            }
            let mut rebuilt: Rows<u8, Evaluation> = Rows::default();
            let mut remaining: Vec<_> = rows.iter().map(|(k, r)| (*k, r.clone())).collect();
            remaining.reverse();
            remaining.into_iter().for_each(|(k, r)| drop(rebuilt.insert(k, r)));
            assert_eq!(rebuilt.digest(), rows.digest());
        }
    }

    #[test]
    fn alloc_digest_covers_its_fields_and_job_identity() {
        let digest = |a: &Allocation| a.digest(&a.id);
        let job = Job { id: "j".into(), version: 1, modify_index: 7, ..Job::default() };
        let base = Allocation { id: "a".into(), job: Some(Arc::new(job.clone())), ..Allocation::default() };
        assert_eq!(digest(&base), digest(&base.clone()));
        let digest_after = |edit: &dyn Fn(&mut Allocation)| {
            let mut alloc = base.clone();
            edit(&mut alloc);
            digest(&alloc)
        };
        assert_ne!(digest_after(&|a| a.job = None), digest(&base));
        assert_ne!(digest_after(&|a| a.job = Some(Arc::new(Job { version: 2, ..job.clone() }))), digest(&base));
        assert_ne!(digest_after(&|a| a.job = Some(Arc::new(Job { modify_index: 8, ..job.clone() }))), digest(&base));
        assert_ne!(digest_after(&|a| a.client_description = "x".to_owned()), digest(&base));
        assert_ne!(digest_after(&|a| a.desired_description = "x".to_owned()), digest(&base));
        assert_ne!(digest_after(&|a| a.modify_time = 1), digest(&base));
    }
}
