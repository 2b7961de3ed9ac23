//! A log append, vote, truncation and checkpoint each survive a power loss right after they are acknowledged.
//!
//! In a full node, the next append would sync whatever an earlier step missed. The steps therefore run one at a time in
//! `storage_probe`, an example of the consensus crate that pauses after each.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use chaos_tests::disk::{Disk, MountNamespace};
use chaos_tests::{binary, require};
use serde_json::Value;

/// A step, what it changes, and what must be read after the cut.
const STEPS: [(&str, &str, &str, i64); 5] = [
    ("append", "skip-fsync-log-append", "last", 11),
    ("append-ahead", "skip-fsync-log-append", "last", 11),
    ("vote", "skip-fsync-vote", "term", 2),
    ("truncate", "skip-fsync-truncate", "last", 5),
    ("checkpoint", "skip-fsync-checkpoint", "applied", 10),
];

/// The probe, running in a room.
struct Probe(Child);

impl Drop for Probe {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Probe {
    fn start(
        namespace: &MountNamespace,
        dir: &Path,
        step: &str,
        planted: &str,
        speak: &Path,
    ) -> Result<Self> {
        let (enter, program) = (namespace.enter(), binary::storage_probe());
        let mut command = Command::new(&enter[0]);
        command.args(&enter[1..]).arg(program).arg(dir).arg(step).env("TROW_PLANTED", planted);
        let said = std::fs::File::create(speak).context("where the probe speaks")?;
        Ok(Probe(
            command
                .stdin(Stdio::null())
                .stdout(said)
                .process_group(chaos_tests::cleanup::group())
                .spawn()
                .context("start the probe")?,
        ))
    }
}

/// Waits for the probe's line; it is written outside the disk that is cut.
fn said(file: &Path) -> Result<String> {
    let until = Instant::now() + Duration::from_secs(20);
    loop {
        let text = std::fs::read_to_string(file)?;
        if text.ends_with('\n') {
            return Ok(text.trim().to_owned());
        }
        if Instant::now() > until {
            bail!("the probe says nothing");
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Does `step` under `planted`, cuts the power when it is said to be done, and reads what is left.
fn after_the_cut(step: &str, planted: &str) -> Result<Value> {
    let scratch = tempfile::tempdir()?;
    let namespace = MountNamespace::new()?;
    let at: PathBuf = scratch.path().join("disk");
    let disk = Disk::new(&namespace, &scratch.path().join("disk.img"), 256 << 20, &at)?;
    let speak = scratch.path().join("said");
    drop(done(&namespace, &at, "prepare", "", &speak)?);
    // What was prepared is on the disk for good, whatever is planted.
    disk.power_on(&namespace)?;
    let probe = done(&namespace, &at, step, planted, &speak)?;
    disk.cut(&namespace)?;
    drop(probe);
    disk.power_on(&namespace)?;
    let _probe = Probe::start(&namespace, &at, "read", "", &speak)?;
    Ok(serde_json::from_str(&said(&speak)?)?)
}

fn done(namespace: &MountNamespace, dir: &Path, step: &str, planted: &str, speak: &Path) -> Result<Probe> {
    let probe = Probe::start(namespace, dir, step, planted, speak)?;
    let line = said(speak)?;
    ensure!(line == "done", "{step} says {line}");
    Ok(probe)
}

#[test]
fn each_durable_step_of_log_and_state_survives_a_power_cut() {
    if !require::loop_disks() {
        return;
    }
    for (step, _, field, expected) in STEPS {
        let left = after_the_cut(step, "").unwrap();
        assert_eq!(left[field], expected, "after {step}: {left}");
    }
}

#[test]
fn each_step_that_is_not_synced_is_caught() {
    if !require::loop_disks() {
        return;
    }
    for (step, variant, field, expected) in STEPS {
        let left = after_the_cut(step, variant).unwrap();
        assert_ne!(left[field], expected, "{variant} went unnoticed: {left}");
        eprintln!("{variant} is caught: after {step} the disk has {left}");
    }
}
