//! Snapshot encoding: a header followed by MessagePack with field names, so that a newer build can read an older build's snapshots.
//!
//! Equal states encode to equal bytes, because every map is ordered. Jobs shared by allocations are written once, and allocations and
//! evaluations omit their empty fields (see [`pack_compact`]). Rows are decoded in batches, which the caller can run in parallel. The store
//! adds a checksum; this module validates only the structure.

use crate::{
    command::CLUSTER_VERSION,
    declare::{AnyTable, Flush},
    state::{State, TABLES, TableIndexes},
    table::Row,
    tables::DECLARATIONS,
    unpack::{Fields, run_serially},
};
use floe_model::{
    Allocation, Job, JobKey,
    job::JobSubmission,
    msgpack::{Reader, pack, pack_array_header, pack_compact},
};
use serde::Serialize;
use std::{
    borrow::Cow,
    collections::BTreeMap,
    io::{self, Write},
    sync::Arc,
};

pub use crate::unpack::{Executor, WorkItem};

/// The first bytes of every snapshot.
const MAGIC: &[u8; 8] = b"floesnap";
/// The snapshot format version.
const FORMAT: u32 = 1;
/// How many tables there were before cluster version 5.
const INITIAL_TABLES: usize = 6;
/// The number of fields besides the one for each table.
const OTHER_FIELDS: usize = 8;
/// Rows are written once this much has been encoded.
const WRITE_BYTES: usize = 256 << 10;

/// The cluster version from which Raft logs and snapshots hold [`floe_model::Packed`] values in compressed form.
pub const PACKED_ALLOCS: u32 = 14;

/// A failure to decode a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The input does not start with the snapshot magic.
    #[error("decode snapshot: not a floe snapshot")]
    NotASnapshot,
    /// Written by a newer build.
    #[error("decode snapshot: written in format {0}, but this build reads up to {FORMAT}; upgrade floe on this server")]
    FutureFormat(u32),
    /// The snapshot's cluster version is newer than this build supports.
    #[error("decode snapshot: of cluster version {0}, but this build knows up to {CLUSTER_VERSION}; upgrade floe on this server")]
    FutureVersion(u32),
    /// The body is damaged.
    #[error("decode snapshot: the body is damaged")]
    Body(#[from] floe_model::msgpack::Error),
    /// An allocation refers to a job that is not in the snapshot.
    #[error("decode snapshot: allocation {0} refers to a job that is not in the snapshot")]
    MissingJob(String),
}

/// Deduplicates jobs, so that each is written once.
#[derive(Default)]
struct JobPool<'a> {
    /// Caches pool indexes by address: most jobs are looked up repeatedly, and comparing whole jobs is slow.
    by_address: BTreeMap<*const Job, u32>,
    slots: BTreeMap<(JobKey, u64, u64), Vec<u32>>,
    jobs: Vec<&'a Job>,
}

impl<'a> JobPool<'a> {
    fn slot(&mut self, job: &'a Job) -> u32 {
        if let Some(slot) = self.by_address.get(&std::ptr::from_ref(job)) {
            return *slot;
        }
        let slots = self.slots.entry((job.key(), job.version, job.modify_index)).or_default();
        let found = slots.iter().copied().find(|p| self.jobs.get(*p as usize) == Some(&job));
        let slot = found.unwrap_or_else(|| {
            let slot = u32::try_from(self.jobs.len()).expect("invariant: fewer than 2^32 jobs fit in memory");
            self.jobs.push(job);
            slots.push(slot);
            slot
        });
        self.by_address.insert(job, slot);
        slot
    }
}

/// Writes the fields of a snapshot body in sequence.
struct BodyWriter<'a> {
    bytes: Vec<u8>,
    fields: Vec<&'static str>,
    flush: Flush<'a>,
}

impl<'a> BodyWriter<'a> {
    fn new(fields: usize, flush: Flush<'a>) -> Self {
        let count = u16::try_from(fields).expect("invariant: there are few tables").to_be_bytes();
        Self { bytes: [MAGIC.as_slice(), &FORMAT.to_be_bytes(), &[0xde], &count].concat(), fields: Vec::new(), flush }
    }

    fn name(&mut self, name: &'static str) {
        pack(name, &mut self.bytes);
        self.fields.push(name);
    }

    fn field(&mut self, name: &'static str, value: &impl Serialize) {
        self.name(name);
        pack(value, &mut self.bytes);
    }

    /// Writes an array field, encoding each row with `write`.
    fn rows<T>(&mut self, name: &'static str, rows: impl ExactSizeIterator<Item = T>, mut write: impl FnMut(T, &mut Vec<u8>)) {
        self.name(name);
        pack_array_header(rows.len(), &mut self.bytes);
        for row in rows {
            write(row, &mut self.bytes);
            (self.flush)(&mut self.bytes);
        }
    }

    fn table(&mut self, name: &'static str, rows: &dyn AnyTable) {
        self.name(name);
        rows.encode(&mut self.bytes, self.flush);
    }
}

impl State {
    /// Encodes the state as a snapshot.
    pub fn encode(&self) -> Vec<u8> {
        self.encode_body(self.cluster_version >= PACKED_ALLOCS, &mut |_| {})
    }

    /// Like [`State::encode`], but holds only a few encoded rows at a time. Returns the size.
    ///
    /// # Errors
    /// If a write fails.
    pub fn write(&self, out: &mut dyn Write) -> io::Result<u64> {
        self.write_body(self.cluster_version >= PACKED_ALLOCS, out)
    }

    /// Writes the state for a backup. It has no packed values, so that a restore can check all of it.
    pub(crate) fn write_backup(&self, out: &mut dyn Write) -> io::Result<u64> {
        self.write_body(false, out)
    }

    fn write_body(&self, keeps_packed: bool, out: &mut dyn Write) -> io::Result<u64> {
        let mut written = Ok(0);
        let mut write = |bytes: &mut Vec<u8>| {
            if let Ok(size) = written {
                written = out.write_all(bytes).map(|()| size + bytes.len() as u64);
            }
            bytes.clear();
        };
        let mut rest = self.encode_body(keeps_packed, &mut |bytes| {
            if bytes.len() >= WRITE_BYTES {
                write(bytes);
            }
        });
        write(&mut rest);
        written
    }

    /// Returns the bytes that `flush` has not taken.
    fn encode_body(&self, keeps_packed: bool, flush: Flush<'_>) -> Vec<u8> {
        let (mut pool, fields) = (JobPool::default(), self.listed_tables().count() + OTHER_FIELDS);
        let mut body = BodyWriter::new(fields, flush);
        let (first, later) = self.stored_table_indexes().split_at(INITIAL_TABLES);
        body.field("index", &self.log_index);
        body.field("offset", &self.offset);
        body.field("cluster_version", &self.cluster_version);
        body.field("table_index", &first);
        body.field("later_table_index", &later);
        body.rows("present", self.jobs.values(), |job, out| pack(&pool.slot(job), out));
        body.rows("versions", self.job_versions.values(), |job, out| pack(&pool.slot(job), out));
        body.rows("allocs", self.allocs.values(), |alloc, out| {
            pack_array_header(2, out);
            pack_compact(&*if keeps_packed { Cow::Borrowed(&**alloc) } else { Cow::Owned(unpacked(alloc)) }, "Job", out);
            pack(&alloc.job.as_deref().map(|job| pool.slot(job)), out);
        });
        body.rows("jobs", pool.jobs.into_iter(), pack);
        body.rows("submissions", self.submissions.iter(), |((job, version), submission), out| pack(&(job, version, &**submission), out));
        body.table("nodes", &self.nodes);
        body.rows("evals", self.evals.values(), |eval, out| pack_compact(&**eval, "", out));
        for (table, rows) in self.listed_tables() {
            // Skip the tables that were written above. `job_versions` was written as "versions".
            if table.name != "job_versions" && !body.fields.contains(&table.name) {
                body.table(table.name, rows);
            }
            // Write these fields right after "founding", to keep the field order of released snapshots.
            if table.name == "founding" {
                body.field("restored", &self.restored);
                body.field("staging", &self.staging.as_deref());
                body.table("requests", &self.requests);
            }
        }
        assert_eq!(body.fields.len(), fields, "invariant: every field is counted");
        body.bytes
    }

    /// Decodes a snapshot written by [`State::encode`].
    ///
    /// # Errors
    /// If the input is not a snapshot, is from a newer build, or is damaged. No partial state is returned.
    pub fn decode(bytes: &[u8]) -> Result<State, DecodeError> {
        Self::decode_with(bytes, run_serially)
    }

    /// Like [`State::decode`], but runs parallelizable work on `executor`.
    ///
    /// # Errors
    /// As [`State::decode`].
    pub fn decode_with(bytes: &[u8], executor: Executor) -> Result<State, DecodeError> {
        Self::decode_body(bytes, executor, Reader::stored)
    }

    /// Decodes the output of [`State::write_backup`], which a user has supplied.
    pub(crate) fn decode_backup(bytes: &[u8]) -> Result<State, DecodeError> {
        Self::decode_body(bytes, run_serially, Reader::new)
    }

    fn decode_body<'a>(bytes: &'a [u8], executor: Executor, reader: fn(&'a [u8]) -> Reader<'a>) -> Result<State, DecodeError> {
        let rest = bytes.strip_prefix(MAGIC.as_slice()).ok_or(DecodeError::NotASnapshot)?;
        let (format, rest) = rest.split_first_chunk::<4>().ok_or(DecodeError::NotASnapshot)?;
        let format = u32::from_be_bytes(*format);
        if format > FORMAT {
            return Err(DecodeError::FutureFormat(format));
        }
        let body = Fields::read(rest, reader)?;
        let version = body.get("cluster_version")?;
        if version > CLUSTER_VERSION {
            return Err(DecodeError::FutureVersion(version));
        }
        build(&body, executor)
    }
}

fn unpacked(alloc: &Allocation) -> Allocation {
    Allocation {
        allocated_resources: alloc.allocated_resources.unpack().into_owned().into(),
        metrics: alloc.metrics.unpack().into_owned().into(),
        task_states: alloc.task_states.unpack().into_owned().into(),
        ..alloc.clone()
    }
}

/// Concatenates the two stored lists of table indexes. Tables that an older build did not know get index zero.
fn table_index(first: &[u64], later: &[u64]) -> [u64; TABLES] {
    let mut all = [0; TABLES];
    for (to, from) in all.iter_mut().zip(first.iter().chain(later)) {
        *to = *from;
    }
    all
}

fn build(body: &Fields<'_>, executor: Executor) -> Result<State, DecodeError> {
    let first: [u64; INITIAL_TABLES] = body.get("table_index")?;
    let later: Vec<u64> = body.get("later_table_index")?;
    let mut state = State(Arc::new(crate::tables::Tables {
        log_index: body.get("index")?,
        offset: body.get("offset")?,
        cluster_version: body.get("cluster_version")?,
        table_index: TableIndexes(table_index(&first, &later)),
        restored: body.get("restored")?,
        staging: body.get::<Option<_>>("staging")?.map(Arc::new),
        ..Default::default()
    }));
    load_workload(&mut state, body, executor)?;
    load_other_tables(&mut state, body)?;
    Ok(state)
}

/// Loads jobs, nodes, allocations, evaluations, deployments and services, which make up nearly all of the state.
fn load_workload(state: &mut State, body: &Fields<'_>, executor: Executor) -> Result<(), DecodeError> {
    let jobs = body.rows("jobs", executor, |job: Job| Ok(Arc::new(job)))?;
    let job_at = |slot: u32, referrer: &str| jobs.get(slot as usize).cloned().ok_or_else(|| DecodeError::MissingJob(referrer.to_owned()));
    for slot in body.get::<Vec<_>>("present")? {
        let job = job_at(slot, "jobs")?;
        state.set_job(job);
    }
    for slot in body.get::<Vec<_>>("versions")? {
        let job = job_at(slot, "versions")?;
        state.job_versions.insert((job.key(), job.version), job);
    }
    for (key, version, submission) in body.get::<Vec<(JobKey, u64, JobSubmission)>>("submissions")? {
        state.submissions.insert((key, version), Arc::new(submission));
    }
    for node in body.rows("nodes", executor, |node| Ok(Arc::new(node)))? {
        state.set_node(node);
    }
    let allocs = body.rows("allocs", executor, |(mut alloc, slot): (Allocation, Option<u32>)| {
        alloc.job = slot.map(|p| job_at(p, alloc.id.as_str())).transpose()?;
        let digest = alloc.digest(&alloc.id);
        alloc.pack();
        Ok((Arc::new(alloc), digest))
    })?;
    state.set_allocs(allocs, executor);
    for eval in body.rows("evals", executor, |eval| Ok(Arc::new(eval)))? {
        state.set_eval(eval);
    }
    for deployment in body.rows("deployments", executor, |deployment| Ok(Arc::new(deployment)))? {
        state.set_deployment(deployment);
    }
    for service in body.rows("services", executor, |service| Ok(Arc::new(service)))? {
        state.set_service(service);
    }
    Ok(())
}

fn load_other_tables(state: &mut State, body: &Fields<'_>) -> Result<(), DecodeError> {
    for variable in body.get::<Vec<_>>("variables")? {
        state.set_variable(Arc::new(variable));
    }
    for id in body.get::<Vec<_>>("refused_agents")? {
        state.refused_agents.insert(id, ());
    }
    for id in body.get::<Vec<_>>("refused_clients")? {
        state.refused_clients.insert(id, ());
    }
    for request in body.get::<Vec<_>>("requests")? {
        state.set_request(request);
    }
    DECLARATIONS.iter().try_for_each(|table| (table.load)(state, body))
}
