//! Measures the hardware limits of this host: hashing throughput and durable write latency.

use std::fs::{self, File};
use std::hint::black_box;
use std::io::{self, Write as _};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use serde::Serialize;
use trow_raft_types::Digest;

use super::error::BenchError;
use super::stats::{GB, median};

/// The number of samples per measurement, unless that takes longer than [`TIME`].
const SAMPLES: usize = 200;
const TIME: Duration = Duration::from_secs(1);
/// The number of threads that create durable files concurrently.
pub(super) const WRITERS: usize = 8;

/// The hardware limits of the host that runs `trow bench`.
#[derive(Debug, Serialize)]
pub struct Machine {
    /// The number of available cores.
    pub cores: Option<usize>,
    /// The best single-core SHA-256 throughput, with the implementation that nodes use.
    pub sha256_gb_per_second: f64,
    /// The directory that was written to.
    pub disk: Option<String>,
    /// The median time to append 4 KiB to a file there and sync it.
    pub durable_write_ms: Option<f64>,
    /// The median time to create a 4 KiB file as a node stores a blob: write, sync, rename, sync the directory.
    pub durable_file_ms: Option<f64>,
    /// The number of such files that eight threads create per second. Each blob replica is one file.
    pub durable_files_per_second: Option<f64>,
}

impl Machine {
    /// Measures the limits. Blocks.
    pub(super) fn measure(disk: Option<&Path>) -> Result<Machine, BenchError> {
        let write = disk.map(|dir| durable_write_seconds(dir).map_err(BenchError::disk(dir))).transpose()?;
        let files =
            |writers| disk.map(|dir| durable_files(dir, writers).map_err(BenchError::disk(dir))).transpose();
        let rate = |times: Vec<f64>| times.len() as f64 / times.iter().sum::<f64>();
        Ok(Machine {
            cores: std::thread::available_parallelism().ok().map(usize::from),
            sha256_gb_per_second: hashed_bytes_per_second() / GB,
            disk: disk.map(|dir| dir.display().to_string()),
            durable_write_ms: write.map(|seconds| seconds * 1000.0),
            durable_file_ms: files(1)?.map(|times| median(times.concat()) * 1000.0),
            durable_files_per_second: files(WRITERS)?.map(|times| times.into_iter().map(rate).sum()),
        })
    }
}

/// Syncs the file system of `dir`. Blocks.
///
/// Otherwise one registry's unsynced writes would reach the disk during the next registry's round.
pub(super) fn flush(dir: &Path) -> Result<(), BenchError> {
    let flushed = File::open(dir).and_then(|dir| Ok(rustix::fs::syncfs(dir)?));
    flushed.map_err(BenchError::disk(dir))
}

fn hashed_bytes_per_second() -> f64 {
    let bytes = vec![7; 256 << 10];
    let times = sample(&mut || {
        black_box(Digest::sha256(black_box(&bytes)));
        Ok(())
    });
    // Use the fastest sample, since other work on the core can only slow it down.
    bytes.len() as f64 / times.into_iter().flatten().fold(f64::INFINITY, f64::min)
}

fn durable_write_seconds(dir: &Path) -> io::Result<f64> {
    let mut file = tempfile::NamedTempFile::new_in(dir)?;
    let times = sample(&mut || file.write_all(&[7; 4096]).and_then(|()| file.as_file().sync_data()))?;
    Ok(median(times))
}

/// Returns the seconds that each file took to create, per writer.
fn durable_files(dir: &Path, writers: usize) -> io::Result<Vec<Vec<f64>>> {
    let staging = tempfile::tempdir_in(dir)?;
    let write = |writer: usize| {
        let (staged, own) =
            (staging.path().join(format!("{writer}.new")), staging.path().join(writer.to_string()));
        fs::create_dir(&own)?;
        let mut made = 0;
        sample(&mut || {
            made += 1;
            let mut file = File::create_new(&staged)?;
            file.write_all(&[7; 4096])?;
            file.sync_all()?;
            fs::rename(&staged, own.join(made.to_string()))?;
            File::open(&own)?.sync_all()
        })
    };
    thread::scope(|scope| {
        let threads: Vec<_> = (0..writers).map(|writer| scope.spawn(move || write(writer))).collect();
        threads.into_iter().map(|thread| thread.join().expect("it does not panic")).collect()
    })
}

/// Calls `step` repeatedly and returns the duration of each call in seconds.
fn sample(step: &mut dyn FnMut() -> io::Result<()>) -> io::Result<Vec<f64>> {
    let (begin, mut times) = (Instant::now(), Vec::new());
    while times.is_empty() || (times.len() < SAMPLES && begin.elapsed() < TIME) {
        let at = Instant::now();
        step()?;
        times.push(at.elapsed().as_secs_f64());
    }
    Ok(times)
}
