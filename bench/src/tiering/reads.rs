//! A consumer of remote records: its speed, and its effect on the clients of recent records.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use std::{io, thread};

use super::plan::Plan;
use super::remote_topic::{RemoteTopic, fetch};
use super::s3_server::Bucket;
use super::table::{Figures, Table};
use crate::cli::load::LoadArgs;
use crate::cli::target::await_idle_disks;
use crate::clock::{Clock, sleep};
use crate::command_error::CommandError;
use crate::measure::process::cpu_us_of_all;
use crate::sys;
use crate::target::start_error::{StartError, io_error};
use crate::units::parse::Rate;
use crate::wait::wait_for;

/// The plain download has the defaults of Amazon's command line.
const CONNECTIONS: usize = 10;
const RANGE_BYTES: u64 = 8 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Reader {
    None,
    Download,
    Consumer,
}

/// Compares the consumer with a plain parallel download of the same objects.
pub fn measure_speed(plan: &Plan, topic: &mut RemoteTopic) -> Result<Table, CommandError> {
    let title = "remote reads";
    let [plain, consumer] =
        plan.in_turn(title, [Reader::Download, Reader::Consumer], |reader| {
            // This empties the broker's caches.
            topic.restart(true)?;
            topic.await_segments(1)?;
            let reading = Reading::new(topic)?;
            let clock = Clock::start();
            if reader == Reader::Consumer {
                topic.await_record()?;
            } else {
                Bucket::at(&topic.endpoint)
                    .download(&reading.ranges[0].0, &(0..1024))
                    .map_err(failed)?;
            }
            let first_ms = clock.now_ns() as f64 / 1e6;
            reading.beside(reader, || {
                let clock = Clock::start();
                while clock.now_ns() < plan.duration.as_nanos() as u64 && !sys::is_interrupted() {
                    sleep(Duration::from_millis(100));
                }
                Ok(vec![("first record, ms", first_ms)])
            })
        })?;
    Ok(Table::new(title, [("plain download", &plain), ("consumer", &consumer)]))
}

/// The plain download bypasses the broker, so it shows how much the store and the proxy disturb on this machine.
pub fn measure_recent(plan: &Plan, topic: &RemoteTopic) -> Result<[Table; 2], CommandError> {
    let load = LoadArgs {
        topic: Some("millrace-bench-recent".into()),
        topic_config: vec![("remote.storage.enable".into(), "true".into())],
        rate: Rate::Records(5_000.0),
        consumers: 1,
        warmup: Duration::from_secs(1),
        ..plan.bulk_load()?
    };
    let (title, readers) = ("recent records", [Reader::None, Reader::Consumer, Reader::Download]);
    let [alone, consumer, plain] = plan.in_turn(title, readers, |reader| {
        await_idle_disks();
        Reading::new(topic)?.beside(reader, || {
            let result = plan.run(&topic.running, &load, |_| ())?;
            Ok(vec![
                ("produce p99, ms", result.produce.map_or(f64::NAN, |it| it.latency_us.p99 / 1e3)),
                ("end-to-end p99, ms", result.end_to_end.latency_us.p99 / 1e3),
            ])
        })
    })?;
    Ok([("beside the consumer", consumer), ("beside a plain download", plain)]
        .map(|(name, runs)| Table::new(title, [("alone", &alone), (name, &runs)])))
}

fn failed(error: ureq::Error) -> StartError {
    io_error("cannot download from the store")(io::Error::other(error))
}

/// The state of the threads that read the remote records over and over.
struct Reading<'t> {
    topic: &'t RemoteTopic,
    ranges: Vec<(String, Range<u64>)>,
    next_range: AtomicUsize,
    bytes: AtomicU64,
    is_over: AtomicBool,
}

impl<'t> Reading<'t> {
    fn new(topic: &'t RemoteTopic) -> Result<Self, StartError> {
        let (bucket, mut ranges) = (Bucket::at(&topic.store.address), Vec::new());
        let list = || bucket.segments().map(|found| (!found.is_empty()).then_some(found));
        for (key, size) in wait_for("segments in the bucket", list)? {
            let starts = (0..size).step_by(RANGE_BYTES as usize);
            ranges.extend(starts.map(|start| (key.clone(), start..size.min(start + RANGE_BYTES))));
        }
        Ok(Self { topic, ranges, next_range: 0.into(), bytes: 0.into(), is_over: false.into() })
    }

    /// Reads while `work` runs, and adds the speed and the cost of that to its figures.
    fn beside(
        &self,
        reader: Reader,
        work: impl FnOnce() -> Result<Figures, CommandError>,
    ) -> Result<Figures, CommandError> {
        let (before, clock) = (self.totals(), Clock::start());
        let mut figures = thread::scope(|scope| {
            let threads = match reader {
                Reader::None => Vec::new(),
                Reader::Consumer => vec![scope.spawn(|| self.consume())],
                Reader::Download => {
                    (0..CONNECTIONS).map(|_| scope.spawn(|| self.download())).collect()
                }
            };
            let figures = work();
            self.is_over.store(true, Relaxed);
            for thread in threads {
                thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            }
            figures
        })?;
        let micros = clock.now_ns() as f64 / 1e3;
        let totals = before.into_iter().zip(self.totals());
        figures
            .extend(totals.map(|((name, before), (_, after))| (name, (after - before) / micros)));
        Ok(figures)
    }

    /// Bytes and microseconds so far, under the names of their rates.
    fn totals(&self) -> Figures {
        let cpu_us = |pids: &[u32]| cpu_us_of_all(pids).map_or(f64::NAN, |time| time as f64);
        let downloaded = self.topic.metric("millrace_tiering_downloaded_bytes_total");
        vec![
            ("read, MB/s", self.bytes.load(Relaxed) as f64),
            ("downloaded by the broker, MB/s", downloaded.ok().flatten().unwrap_or(f64::NAN)),
            ("broker, CPU s/s", cpu_us(self.topic.broker_pid().as_slice())),
            ("store, CPU s/s", cpu_us(&[self.topic.store.pid()])),
            ("clients and proxy, CPU s/s", cpu_us(&[std::process::id()])),
        ]
    }

    fn consume(&self) -> Result<(), StartError> {
        let (mut client, mut offset) = (self.topic.target.connect()?, 0);
        while !self.is_over.load(Relaxed) {
            if let Some((next, bytes)) = fetch(&mut client, offset)? {
                offset = if next < self.topic.local_start { next } else { 0 };
                self.bytes.fetch_add(bytes, Relaxed);
            }
        }
        Ok(())
    }

    fn download(&self) -> Result<(), StartError> {
        let bucket = Bucket::at(&self.topic.endpoint);
        while !self.is_over.load(Relaxed) {
            let (key, range) =
                &self.ranges[self.next_range.fetch_add(1, Relaxed) % self.ranges.len()];
            self.bytes.fetch_add(bucket.download(key, range).map_err(failed)?, Relaxed);
        }
        Ok(())
    }
}
