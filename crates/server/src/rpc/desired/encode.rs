//! Encodes a node's updates as [`rpc::DesiredFrame`]s. A job is encoded once for all nodes, and sent once per update.

use crate::core::nodes::{AllocChanges, SentAllocs};
use axum::body::Bytes;
use floe_api::rpc;
use floe_model::{AllocId, Allocation, Job, msgpack};
use parking_lot::Mutex;
use serde::Serialize;
use std::{
    collections::{BTreeMap, HashMap},
    io,
    sync::{Arc, Weak},
};

/// The cache of encoded jobs is emptied when it exceeds this size.
const MAX_CACHED_BYTES: usize = 16 << 20;

#[derive(Default)]
pub(super) struct Encoder(Mutex<JobFrames>);

#[derive(Default)]
struct JobFrames {
    /// By the job's address, which the weak pointer keeps from being reused.
    frames: HashMap<usize, (Weak<Job>, Bytes)>,
    bytes: usize,
}

#[derive(Serialize)]
struct JobFrame<'a> {
    job: &'a Job,
}

#[derive(Serialize)]
struct AllocFrame {
    alloc: Allocation,
}

#[derive(Serialize)]
struct EndFrame<'a> {
    index: u64,
    allocs: Option<&'a BTreeMap<AllocId, u64>>,
    removed: Vec<AllocId>,
}

fn frame(message: &impl Serialize) -> io::Result<Bytes> {
    rpc::frame(&msgpack::to_vec(message).map_err(io::Error::other)?).map_err(io::Error::other)
}

impl Encoder {
    /// Takes the next update from `sent`. See [`rpc::WatchDesired::incremental`].
    pub(super) fn encode(&self, sent: &mut SentAllocs, incremental: bool) -> io::Result<Bytes> {
        if !incremental {
            return frame(&sent.take_whole());
        }
        let AllocChanges { index, is_first, mut changed, removed } = sent.take_changes();
        // Allocations without a job come first, before any job frame.
        let job_of = |alloc: &Arc<Allocation>| alloc.job.as_ref().map(Arc::as_ptr);
        changed.sort_by_key(job_of);
        let mut frames = Vec::new();
        for allocs in changed.chunk_by(|a, b| job_of(a) == job_of(b)) {
            if let Some(job) = allocs.first().and_then(|alloc| alloc.job.as_ref()) {
                frames.push(self.job_frame(job)?);
            }
            for alloc in allocs {
                let alloc = Allocation { job: None, metrics: Default::default(), ..Allocation::clone(alloc) };
                frames.push(frame(&AllocFrame { alloc })?);
            }
        }
        frames.push(frame(&EndFrame { index, allocs: is_first.then(|| sent.list()), removed })?);
        Ok(frames.concat().into())
    }

    fn job_frame(&self, job: &Arc<Job>) -> io::Result<Bytes> {
        let (address, mut cache) = (Arc::as_ptr(job).addr(), self.0.lock());
        if let Some((_, frame)) = cache.frames.get(&address) {
            return Ok(frame.clone());
        }
        // Only before the table would grow, so that the cost is spread over the insertions.
        if cache.frames.len() == cache.frames.capacity() {
            cache.frames.retain(|_, (job, _)| job.strong_count() > 0);
            cache.bytes = cache.frames.values().map(|(_, frame)| frame.len()).sum();
        }
        if cache.bytes > MAX_CACHED_BYTES {
            *cache = JobFrames::default();
        }
        let frame = frame(&JobFrame { job })?;
        cache.bytes += frame.len();
        cache.frames.insert(address, (Arc::downgrade(job), frame.clone()));
        Ok(frame)
    }
}
