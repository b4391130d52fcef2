//! The history through restarts, clock steps and faults of its file.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use super::*;
use floe_model::traffic::RequestCounts;
use std::path::Path;

const MIB: u64 = 1 << 20;

fn at(minute: i64) -> Timestamp {
    Timestamp(Nanos::from_hours(500_000).0).plus(Nanos::from_mins(minute))
}

fn key(kind: SeriesKind, name: &str) -> SeriesKey {
    SeriesKey { kind, namespace: "default".into(), name: name.to_owned(), ..SeriesKey::default() }
}

fn task_sample(minute: i64, memory_peak_bytes: u64) -> Frame {
    let rows = vec![(key(SeriesKind::Task, "t"), Figures { millis: 60_000, memory_peak_bytes, ..Figures::default() })];
    Frame { start: at(minute), ingress_ms: 60_000, rows, is_truncated: false }
}

fn open(dir: &Path) -> Archive {
    Archive::new(dir.join("history.redb"))
}

fn read(archive: &mut Archive, [since, until]: [i64; 2], step: i64) -> History {
    let query = HistoryQuery { since: at(since), until: at(until), step: Nanos::from_mins(step), has_points: true, ..Default::default() };
    read_range(archive, &query).unwrap()
}

fn peaks(history: &History) -> Vec<u64> {
    history.series.iter().flat_map(|series| &series.points).map(|point| point.figures.memory_peak_bytes).collect()
}

#[test]
fn history_survives_a_restart_and_shows_it_as_a_gap() {
    let dir = tempfile::tempdir().unwrap();
    let mut archive = open(dir.path());
    for (minute, peak) in [(0, 1), (1, 9)] {
        archive.add(&task_sample(minute, peak));
    }
    archive.save();
    archive = open(dir.path());
    archive.add(&task_sample(12, 3));
    let history = read(&mut archive, [0, 12], 1);
    assert_eq!(peaks(&history), [1, 9, 3]);
    assert_eq!(history.gaps.iter().map(|gap| (gap.start, gap.end)).collect::<Vec<_>>(), [(at(2), at(12))]);
    assert_eq!(peaks(&read(&mut archive, [0, 12], 10)), [9, 3]);
    assert_eq!(read(&mut archive, [0, 12], 60).series[0].total.millis, 180_000);
}

#[test]
fn samples_are_aligned_with_the_clock() {
    assert_eq!([0, 3_000, 9_999].map(|ms| until_next_sample(at(0).plus(Nanos::from_millis(ms))).as_millis()), [10_000, 7_000, 10_001]);
}

#[test]
fn an_idle_site_is_zero_only_while_requests_are_counted() {
    let dir = tempfile::tempdir().unwrap();
    let (mut archive, mut busy) = (open(dir.path()), task_sample(0, 1));
    let requests = RequestCounts { successful: 7, ..Default::default() };
    busy.add_row(&key(SeriesKind::Site, "a.test"), &Figures { requests, ..Figures::default() });
    for sample in [busy, Frame { ingress_ms: 0, ..task_sample(1, 1) }, task_sample(3, 1)] {
        archive.add(&sample);
    }
    let site = &read(&mut archive, [0, 3], 1).series[0];
    assert_eq!(site.points.iter().map(|point| (point.time, point.figures.requests.total())).collect::<Vec<_>>(), [(at(0), 7), (at(3), 0)]);
    assert_eq!(site.total.millis, 120_000);
}

#[test]
fn slots_are_reused_and_a_clock_step_erases_nothing_else() {
    let dir = tempfile::tempdir().unwrap();
    let mut archive = open(dir.path());
    for (minute, peak) in [(0, 1), (1, 2), (1_000_000, 3), (-40_000_000, 4), (2, 5), (1_441, 6), (1_445, 7)] {
        archive.add(&task_sample(minute, peak));
    }
    assert_eq!(peaks(&read(&mut archive, [0, 2], 1)), [2, 5]);
    assert_eq!(peaks(&read(&mut archive, [0, 1_445], 60)), [5, 7]);
}

#[test]
fn a_damaged_file_is_set_aside_and_named() {
    let damages: [fn(&mut Vec<u8>); 3] = [|bytes| bytes.truncate(5_000), |bytes| bytes[..9].fill(1), |bytes| bytes[4_096..].fill(0x55)];
    for damage in damages {
        let dir = tempfile::tempdir().unwrap();
        let (mut archive, path) = (open(dir.path()), dir.path().join("history.redb"));
        archive.add(&task_sample(0, 1));
        archive.save();
        archive.close();
        let mut bytes = std::fs::read(&path).unwrap();
        damage(&mut bytes);
        std::fs::write(&path, bytes).unwrap();
        assert!(read(&mut archive, [0, 2], 1).warnings.concat().contains("was damaged"));
        archive.add(&task_sample(1, 2));
        archive.save();
        assert_eq!(peaks(&read(&mut archive, [0, 2], 1)), [2]);
    }
}

#[test]
fn a_failing_disk_is_reported_until_it_works_again() {
    let dir = tempfile::tempdir().unwrap();
    let mut archive = open(&dir.path().join("missing"));
    archive.add(&task_sample(0, 1));
    archive.add(&task_sample(1, 2));
    assert!(read(&mut archive, [0, 1], 1).warnings.concat().contains("cannot use"));
    std::fs::create_dir(dir.path().join("missing")).unwrap();
    archive.add(&task_sample(2, 3));
    let history = read(&mut archive, [0, 2], 1);
    assert_eq!((peaks(&history), history.warnings), (vec![2, 3], vec![]));
}

#[test]
fn too_many_series_lose_the_smallest() {
    let dir = tempfile::tempdir().unwrap();
    let (mut archive, mut sample) = (open(dir.path()), task_sample(0, 9_999 * MIB));
    for n in 0..3_000_u128 {
        let name = format!("{:x}", n.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835));
        sample.add_row(&key(SeriesKind::Task, &name), &Figures::default());
    }
    archive.add(&sample);
    archive.save();
    let history = read(&mut archive, [0, 0], 1);
    assert!((500..3_000).contains(&history.series.len()) && peaks(&history).contains(&(9_999 * MIB)));
    assert!(history.warnings.concat().contains("too many series"));
}

#[test]
fn only_steady_growth_fills_a_disk() {
    let forecast = |used: fn(u64) -> u64| {
        let dir = tempfile::tempdir().unwrap();
        let (mut archive, mut sample) = (open(dir.path()), Frame::default());
        for minute in [0_u32, 60, 120, 140, 160, 168, 172, 176, 180] {
            let figures = Figures { disk_used_bytes: used(minute.into()), disk_size_bytes: 10_000, ..Figures::default() };
            sample = Frame { start: at(minute.into()), rows: vec![(key(SeriesKind::Disk, "/"), figures)], ..Frame::default() };
            archive.add(&sample);
        }
        forecast::filling_disks(&mut archive, &sample, "")
    };
    assert!(forecast(|minute| minute * 7).contains("a day"));
    assert!(forecast(|minute| minute.saturating_sub(165) * 200).contains("an hour"));
    assert_eq!(forecast(|minute| minute * 6), "", "it takes 25 hours");
    assert_eq!(forecast(|minute| minute + if minute > 175 { 8_000 } else { 0 }), "", "one large file");
}

#[test]
fn a_peak_between_samples_counts_but_page_cache_does_not() {
    let mut meter = Meter::new(&Allocation::default(), "t", (at(0), TaskStats::default()));
    let mut peak = |memory_rss_bytes, memory_cache_bytes, memory_peak_bytes, oom_kills| {
        let stats =
            TaskStats { cpu_ns: 1, pids: 1, memory_rss_bytes, memory_cache_bytes, memory_peak_bytes, oom_kills, ..Default::default() };
        meter.advance(at(1), stats, 1.0).map(|figures| (figures.memory_peak_bytes, figures.oom_kills)).unwrap()
    };
    assert_eq!(peak(10, 0, 50, 0), (50, 0));
    assert_eq!(peak(10, 0, 50, 0), (10, 0));
    assert_eq!(peak(10, 90, 100, 0), (10, 0));
    assert_eq!(peak(10, 0, 100, 2), (100, 2));
    assert_eq!(peak(10, 0, 100, 2), (10, 0));
    assert_eq!(meter.advance(at(2), TaskStats::default(), 1.0), None, "the cgroup is gone");
}

mod slow {
    use super::*;
    use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

    #[test]
    fn two_weeks_of_100_tasks_take_under_100_mib() {
        let (dir, now) = (tempfile::tempdir().unwrap(), clock::wall());
        let mut archive = open(dir.path());
        // Only the minutes that leave a record of their own.
        let is_kept = |age: &Nanos| RESOLUTIONS.iter().any(|(step, kept)| age <= kept && age.0 % step.0 == 0);
        for age in (0..=14 * 24 * 60).rev().map(Nanos::from_mins).filter(is_kept) {
            let mut sample = Frame { start: now.plus(Nanos(-age.0)), ..Frame::default() };
            for task in 0..100 {
                let noise = |salt: u8, max: u64| BuildHasherDefault::<DefaultHasher>::new().hash_one((age.0, task, salt)) % max;
                let figures = Figures {
                    millis: 60_000 + noise(0, 9),
                    cpu_mhz: noise(1, 99_999) as f64 / 997.0,
                    cpu_peak_mhz: noise(2, 999) as f64,
                    cpu_reserved_mhz: 500,
                    memory_bytes: noise(3, 99 * MIB),
                    memory_peak_bytes: 99 * MIB + noise(4, 99 * MIB),
                    memory_reserved_bytes: 256 * MIB,
                    ..Figures::default()
                };
                sample.add_row(
                    &SeriesKey { job_id: format!("job-{task}").into(), group: "g".to_owned(), ..key(SeriesKind::Task, "t") },
                    &figures,
                );
            }
            archive.add(&sample);
        }
        let query = HistoryQuery { since: Timestamp(0), until: now, step: Nanos::from_hours(1), ..Default::default() };
        let history = read_range(&mut archive, &query).unwrap();
        assert_eq!((history.series.len(), history.gaps, history.warnings), (100, vec![], vec![]));
        let bytes = dir.path().join("history.redb").metadata().unwrap().len();
        assert!(bytes < 100 * MIB, "{bytes}");
    }
}
