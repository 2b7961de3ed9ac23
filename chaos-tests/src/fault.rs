//! Faults that are injected into a node from outside, and recorded in the history.

use std::io::{Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::time::Duration;

use anyhow::Result;

use crate::history::History;
use crate::process::Node;

/// Returns how often a repeating scenario kills a node: `TROW_KILLS`, or 3.
pub fn kills() -> usize {
    std::env::var("TROW_KILLS").ok().and_then(|text| text.parse().ok()).unwrap_or(3)
}

/// Sends SIGKILL and waits for the process to exit.
pub fn kill(node: &mut Node, history: &History) {
    history.fault(&node.name, "kill");
    node.kill();
}

/// Restarts the node with the same configuration.
pub fn restart(node: &mut Node, history: &History) -> Result<()> {
    history.fault(&node.name, "restart");
    node.start()
}

/// Waits until a restarted node is ready, and records that it must serve requests again.
pub async fn ready(node: &mut Node, history: &History, limit: Duration) -> Result<()> {
    node.ready(limit).await?;
    history.fault(&node.name, "ready");
    Ok(())
}

/// Pauses the node with SIGSTOP. It keeps its connections and its timers.
pub fn pause(node: &Node, history: &History) {
    history.fault(&node.name, "pause");
    node.pause();
}

/// Resumes a paused node.
pub fn resume(node: &Node, history: &History) {
    node.resume();
    history.fault(&node.name, "resume");
}

/// A kind of file corruption.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Corruption {
    /// Flips one bit at this offset.
    Flip(u64),
    /// Truncates the file at this offset.
    Truncate(u64),
    /// Zeroes a range, given as offset and length.
    Zero(u64, u64),
}

/// Corrupts `file` in place.
pub fn damage(file: &Path, how: Corruption) -> Result<()> {
    let mut open = std::fs::File::options().read(true).write(true).open(file)?;
    match how {
        Corruption::Flip(at) => {
            let mut byte = [0];
            open.seek(SeekFrom::Start(at))?;
            open.read_exact(&mut byte)?;
            open.seek(SeekFrom::Start(at))?;
            open.write_all(&[byte[0] ^ 1])?;
        }
        Corruption::Truncate(len) => open.set_len(len)?,
        Corruption::Zero(at, len) => {
            open.seek(SeekFrom::Start(at))?;
            open.write_all(&vec![0; len as usize])?;
        }
    }
    Ok(open.sync_all()?)
}
