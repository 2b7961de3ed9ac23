//! What limits every registry on this machine: the speed of hashing, and the time of a durable write.

use std::fs::File;
use std::hint::black_box;
use std::io::{self, Write as _};
use std::path::Path;
use std::time::{Duration, Instant};

use serde::Serialize;
use trow_raft::Digest;

use super::error::BenchError;
use super::figures::{GB, median};

/// How often each limit is measured, unless that takes longer than [`TIME`].
const SAMPLES: usize = 200;
const TIME: Duration = Duration::from_secs(1);

/// The limits of the machine that `trow bench` runs on.
#[derive(Debug, Serialize)]
pub struct Machine {
    /// The cores that it may use.
    pub cores: Option<usize>,
    /// How fast one core computes SHA-256, as a node does it; the best of many tries.
    pub sha256_gb_per_second: f64,
    /// The directory that was written to.
    pub disk: Option<String>,
    /// The median time to append 4 KiB to a file there and sync it.
    pub durable_write_ms: Option<f64>,
}

impl Machine {
    /// Measures them. Blocks.
    pub(super) fn measure(disk: Option<&Path>) -> Result<Machine, BenchError> {
        let write = disk.map(|dir| durable_write_seconds(dir).map_err(BenchError::disk(dir))).transpose()?;
        Ok(Machine {
            cores: std::thread::available_parallelism().ok().map(usize::from),
            sha256_gb_per_second: hashed_bytes_per_second() / GB,
            disk: disk.map(|dir| dir.display().to_string()),
            durable_write_ms: write.map(|seconds| seconds * 1000.0),
        })
    }
}

/// Writes out what waits for the file system of `dir`. Blocks.
///
/// Otherwise what a registry wrote without a sync would go to the disk during the round of the next one.
pub(super) fn flush(dir: &Path) -> Result<(), BenchError> {
    let flushed = File::open(dir).and_then(|dir| Ok(rustix::fs::syncfs(dir)?));
    flushed.map_err(BenchError::disk(dir))
}

fn hashed_bytes_per_second() -> f64 {
    let bytes = vec![7; 256 << 10];
    let times = times(&mut || {
        black_box(Digest::sha256(black_box(&bytes)));
        Ok(())
    });
    // The best, since other work on the core only ever makes it slower.
    bytes.len() as f64 / times.into_iter().flatten().fold(f64::INFINITY, f64::min)
}

fn durable_write_seconds(dir: &Path) -> io::Result<f64> {
    let mut file = tempfile::NamedTempFile::new_in(dir)?;
    let times = times(&mut || file.write_all(&[7; 4096]).and_then(|()| file.as_file().sync_data()))?;
    Ok(median(times))
}

/// The seconds that each of many calls takes.
fn times(step: &mut dyn FnMut() -> io::Result<()>) -> io::Result<Vec<f64>> {
    let (begin, mut times) = (Instant::now(), Vec::new());
    while times.is_empty() || (times.len() < SAMPLES && begin.elapsed() < TIME) {
        let at = Instant::now();
        step()?;
        times.push(at.elapsed().as_secs_f64());
    }
    Ok(times)
}
