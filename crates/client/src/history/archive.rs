//! The frames on disk. Everything here blocks, and nothing fails: a frame that cannot be read is a gap.
//!
//! Each resolution is a ring, in which a time has one slot. Nothing expires by age, so a wrong clock costs only the slots that it overwrites.

use super::frame::Frame;
use floe_model::{
    Nanos, Timestamp,
    history::{RESOLUTIONS, interval_start},
    msgpack,
};
use floe_store::rings::{Record, Rings, RingsError};
use std::path::PathBuf;

pub(super) struct Archive {
    path: PathBuf,
    /// Opened at its first use, and again after an error.
    rings: Option<Rings>,
    /// The current minute.
    unsaved: Frame,
    error: Option<String>,
}

fn slot(start: Timestamp, (step, kept): (Nanos, Nanos)) -> u64 {
    // One more, for the interval in progress.
    let slots = kept.0 / step.0 + 1;
    (step.as_millis().unsigned_abs() << 32) + (start.0 / step.0 % slots).unsigned_abs()
}

impl Archive {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path, rings: None, unsaved: Frame::default(), error: None }
    }

    /// What an operator should know about the file.
    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        let damaged = Some(self.damaged_path()).filter(|path| path.exists());
        let damaged =
            damaged.map(|path| format!("its history was damaged and has started again; delete {} to end this warning", path.display()));
        self.error.clone().into_iter().chain(damaged)
    }

    fn damaged_path(&self) -> PathBuf {
        self.path.with_extension("redb.damaged")
    }

    /// Adds a sample. Returns whether it began a new minute, which saves the previous one.
    pub(super) fn add(&mut self, sample: &Frame) -> bool {
        let [(minute, _), ..] = RESOLUTIONS;
        let start = interval_start(sample.start, minute);
        let is_new = start != self.unsaved.start;
        if is_new {
            self.save();
            self.unsaved.start = start;
        }
        self.unsaved.add(sample);
        is_new
    }

    /// Adds the current minute to each resolution. If that fails, the minute is lost.
    pub(super) fn save(&mut self) {
        if self.unsaved.rows.is_empty() {
            return;
        }
        let saved = self.try_save();
        self.unsaved = Frame::default();
        match saved {
            Ok(()) => self.error = None,
            Err(error) => self.fail(&error),
        }
    }

    fn try_save(&mut self) -> Result<(), RingsError> {
        let mut records = Vec::new();
        for resolution in RESOLUTIONS {
            let start = interval_start(self.unsaved.start, resolution.0);
            let mut frame = self.stored(start, resolution)?;
            frame.add(&self.unsaved);
            records.push(loop {
                let bytes = msgpack::to_vec(&frame).map_err(|error| RingsError::Io(error.to_string()))?;
                match Record::new(slot(start, resolution), &bytes) {
                    Some(record) => break record,
                    None => frame.truncate(),
                }
            });
        }
        self.rings()?.put(&records)
    }

    fn rings(&mut self) -> Result<&Rings, RingsError> {
        let rings = self.rings.take().map_or_else(|| Rings::open(&self.path), Ok)?;
        Ok(self.rings.insert(rings))
    }

    fn stored(&mut self, start: Timestamp, resolution: (Nanos, Nanos)) -> Result<Frame, RingsError> {
        let frame = self.rings()?.get(slot(start, resolution))?.map(|bytes| msgpack::from_slice::<Frame>(&bytes));
        let frame = frame.transpose().map_err(|error| RingsError::Damaged(error.to_string()))?;
        Ok(frame.filter(|frame| frame.start == start).unwrap_or(Frame { start, ..Frame::default() }))
    }

    /// Reads the frames that contain these times. After an error, the others are not tried.
    pub(super) fn read(&mut self, times: impl Iterator<Item = Timestamp>, resolution: (Nanos, Nanos)) -> impl Iterator<Item = Frame> {
        let mut is_readable = true;
        times.map(move |time| {
            let start = interval_start(time, resolution.0);
            let stored = is_readable.then(|| self.stored(start, resolution).inspect_err(|error| self.fail(error)).ok()).flatten();
            is_readable = stored.is_some();
            let mut frame = stored.unwrap_or(Frame { start, ..Frame::default() });
            if interval_start(self.unsaved.start, resolution.0) == start {
                frame.add(&self.unsaved);
            }
            frame
        })
    }

    /// Closes the file, which the next use opens again.
    pub(super) fn close(&mut self) {
        self.rings.take().into_iter().for_each(Rings::close);
    }

    fn fail(&mut self, error: &RingsError) {
        self.close();
        let message = format!("cannot use {}: {error}", self.path.display());
        if self.error.as_ref() != Some(&message) {
            tracing::warn!("the usage history is incomplete: {message}");
        }
        let is_set_aside = matches!(error, RingsError::Damaged(_)) && std::fs::rename(&self.path, self.damaged_path()).is_ok();
        self.error = (!is_set_aside).then_some(message);
    }
}
