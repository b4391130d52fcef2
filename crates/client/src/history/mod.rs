//! The node's usage history. Runners only add to memory, so a slow or failing disk never delays a task.

mod archive;
mod forecast;
mod frame;
mod meter;
#[cfg(test)]
mod tests;

use crate::usage::{core_mhz, host};
use archive::Archive;
use floe_api::{history::History, rpc::HistoryQuery};
use floe_model::{
    AllocId, Allocation, Nanos, Node, Timestamp,
    history::{DISKS_FILLING, Figures, KEEPS_HISTORY, RESOLUTIONS, SeriesKey, SeriesKind, interval_start},
};
use floe_node::{clock, paths::NodePaths};
use floe_runtime::{TaskProcess, TaskStats};
use floe_services::Traffic;
use frame::Frame;
use meter::Meter;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

const SAMPLE_INTERVAL: Nanos = Nanos::from_secs(10);
/// The first sample comes early, so that a restarted agent soon has current figures.
const FIRST_SAMPLE: Duration = Duration::from_secs(2);
/// How many samples make up the current usage.
const RECENT_SAMPLES: usize = 2;
/// How long a query or a stopping agent waits for the file.
const DISK_WAIT: Duration = Duration::from_secs(3);

type TaskId = (AllocId, String);

#[derive(Default)]
struct Live {
    runs: BTreeMap<TaskId, (Meter, Arc<TaskProcess>)>,
    /// What has happened since the last sample.
    next: Frame,
    recent: VecDeque<Frame>,
}

pub(crate) struct Recorder {
    paths: NodePaths,
    node: watch::Sender<Arc<Node>>,
    traffic: Option<Arc<Traffic>>,
    live: Mutex<Live>,
    last_sample: Mutex<(Timestamp, host::CpuTimes)>,
    archive: Mutex<Archive>,
}

impl Recorder {
    pub(crate) fn new(paths: NodePaths, node: watch::Sender<Arc<Node>>, traffic: Option<Arc<Traffic>>) -> Self {
        node.send_modify(|node| _ = Arc::make_mut(node).attributes.insert(KEEPS_HISTORY.to_owned(), "1".to_owned()));
        let (archive, last_sample) = (Mutex::new(Archive::new(paths.history())), Mutex::new((clock::now(), host::cpu_times())));
        Self { paths, node, traffic, live: Mutex::default(), last_sample, archive }
    }

    /// Follows a running task from a first reading.
    pub(crate) fn track(&self, alloc: &Allocation, task: &str, process: Arc<TaskProcess>, first: (Timestamp, TaskStats)) {
        self.live.lock().runs.insert((alloc.id.clone(), task.to_owned()), (Meter::new(alloc, task, first), process));
    }

    /// Records the end of a followed task. Reads its exit record.
    pub(crate) fn finish(&self, alloc: &AllocId, task: &str) {
        let Some((meter, process)) = self.live.lock().runs.remove(&(alloc.clone(), task.to_owned())) else { return };
        self.add_last_reading(meter, process.try_exit().and_then(|status| status.usage));
    }

    /// Records a task that exited before it could be followed.
    pub(crate) fn add_short_run(&self, alloc: &Allocation, task: &str, started: Timestamp, usage: Option<Box<TaskStats>>) {
        self.add_last_reading(Meter::new(alloc, task, (started, TaskStats::default())), usage);
    }

    fn add_last_reading(&self, mut meter: Meter, usage: Option<Box<TaskStats>>) {
        if let Some(figures) = usage.and_then(|stats| meter.advance(clock::now(), *stats, core_mhz(&self.node.borrow()))) {
            self.live.lock().next.add_row(&meter.key, &figures);
        }
    }

    pub(crate) fn count_restart(&self, alloc: &Allocation, task: &str) {
        self.live.lock().next.add_row(&meter::task_key(alloc, task), &Figures { restarts: 1, ..Figures::default() });
    }

    /// Samples until the agent stops, and then saves the last minute.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        for pause in [FIRST_SAMPLE].into_iter().chain(std::iter::repeat_with(|| until_next_sample(clock::wall()))) {
            let (is_last, recorder) = (stop.run_until_cancelled(tokio::time::sleep(pause)).await.is_none(), self.clone());
            let pass = floe_node::spawn_blocking(move || {
                let (sample, mut archive) = (recorder.sample(), recorder.archive.lock());
                if archive.add(&sample) && !is_last {
                    recorder.report_filling_disks(&mut archive, &sample);
                }
                if is_last {
                    archive.save();
                    archive.close();
                }
            });
            tokio::select! {
                done = pass => done.unwrap_or_else(|error| tracing::error!(%error, "failed to sample the usage")),
                () = async { stop.cancelled().await; tokio::time::sleep(DISK_WAIT).await } => {
                    return tracing::warn!("the last minute of the usage history is not saved, because the disk is slow");
                }
            }
            if is_last {
                return;
            }
        }
    }

    fn sample(&self) -> Frame {
        let mhz = core_mhz(&self.node.borrow());
        let runs: Vec<_> = self.live.lock().runs.iter().map(|(id, (_, process))| (id.clone(), process.clone())).collect();
        for (id, process) in runs {
            let stats = process.stats();
            let Live { runs, next, .. } = &mut *self.live.lock();
            let Some((meter, _)) = runs.get_mut(&id).filter(|(_, current)| Arc::ptr_eq(current, &process)) else { continue };
            meter.advance(clock::now(), stats, mhz).iter().for_each(|figures| next.add_row(&meter.key, figures));
        }
        // The sample at a full minute belongs to the minute that it ends.
        let mut frame =
            Frame { start: clock::wall().plus(Nanos(-Nanos::from_std(FIRST_SAMPLE).0)), ..std::mem::take(&mut self.live.lock().next) };
        let millis = self.sample_host(&mut frame, mhz);
        if let Some(counts) = self.traffic.as_ref().and_then(|traffic| traffic.take_counts()) {
            frame.ingress_ms = millis;
            for (site, requests) in counts {
                let (kind, namespace, name, service) = (SeriesKind::Site, site.namespace, site.hostname, site.service);
                frame.add_row(
                    &SeriesKey { kind, namespace, name, service, ..SeriesKey::default() },
                    &Figures { requests, ..Figures::default() },
                );
            }
        }
        let recent = &mut self.live.lock().recent;
        recent.push_front(frame.clone());
        recent.truncate(RECENT_SAMPLES);
        frame
    }

    /// Adds the node and its disks. Returns the milliseconds since the previous sample.
    fn sample_host(&self, frame: &mut Frame, core_mhz: f64) -> u64 {
        let (now, times) = (clock::now(), host::cpu_times());
        let (since, before) = std::mem::replace(&mut *self.last_sample.lock(), (now, times.clone()));
        let (usage, millis) =
            (host::usage(&before, &times, core_mhz, self.paths.allocs(), now), now.since(since).as_millis().max(1).unsigned_abs());
        let figures = Figures {
            millis,
            cpu_mhz: usage.cpu_ticks_consumed,
            cpu_peak_mhz: usage.cpu_ticks_consumed.round(),
            cpu_reserved_mhz: self.node.borrow().node_resources.cpu.cpu_shares.unsigned_abs(),
            memory_bytes: usage.memory.used,
            memory_peak_bytes: usage.memory.used,
            memory_reserved_bytes: usage.memory.total,
            restarts: frame.rows.iter().map(|(_, figures)| figures.restarts).sum(),
            oom_kills: frame.rows.iter().map(|(_, figures)| figures.oom_kills).sum(),
            ..Figures::default()
        };
        frame.add_row(&SeriesKey { kind: SeriesKind::Node, ..SeriesKey::default() }, &figures);
        for disk in usage.writable_disks() {
            let figures = Figures { millis, disk_used_bytes: disk.used, disk_size_bytes: disk.used + disk.available, ..Figures::default() };
            frame.add_row(&SeriesKey { kind: SeriesKind::Disk, name: disk.mountpoint.clone(), ..SeriesKey::default() }, &figures);
        }
        millis
    }

    fn report_filling_disks(&self, archive: &mut Archive, sample: &Frame) {
        let reported = self.node.borrow().attributes.get(DISKS_FILLING).cloned().unwrap_or_default();
        let text = forecast::filling_disks(archive, sample, &reported);
        if text != reported {
            self.node.send_modify(|node| {
                let attributes = &mut Arc::make_mut(node).attributes;
                attributes.remove(DISKS_FILLING);
                attributes.extend((!text.is_empty()).then(|| (DISKS_FILLING.to_owned(), text)));
            });
        }
    }

    /// Responds to a query. Blocks.
    pub(crate) fn read(&self, query: &HistoryQuery) -> Result<History, String> {
        if query.step == Nanos::ZERO {
            let recent = self.live.lock().recent.clone();
            return frame::collect(query, recent.into_iter().rev());
        }
        // The next sample may still fall into the current interval, which is therefore no gap.
        let sampled = self.live.lock().recent.front().map_or_else(clock::wall, |frame| frame.start);
        let mut archive = self.archive.try_lock_for(DISK_WAIT).ok_or("its disk is busy")?;
        read_range(&mut archive, &HistoryQuery { until: query.until.plus(Nanos(-1)).min(sampled), ..query.clone() })
    }
}

/// Samples are aligned with the clock, so that none spans two minutes.
fn until_next_sample(now: Timestamp) -> Duration {
    interval_start(now.plus(Nanos::from_std(FIRST_SAMPLE)), SAMPLE_INTERVAL).plus(SAMPLE_INTERVAL).since(now).to_std()
}

fn read_range(archive: &mut Archive, query: &HistoryQuery) -> Result<History, String> {
    let resolution = RESOLUTIONS.into_iter().find(|(step, _)| *step == query.step).ok_or("it does not have that resolution")?;
    let first = interval_start(query.since.max(query.until.plus(Nanos(-resolution.1.0))), query.step);
    let times = std::iter::successors(Some(first), |time| Some(time.plus(query.step))).take_while(|time| *time <= query.until);
    let mut history = frame::collect(query, archive.read(times, resolution))?;
    history.warnings.extend(archive.warnings());
    Ok(history)
}
