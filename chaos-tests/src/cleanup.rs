//! Cleanup that also runs when a test is killed, which skips `Drop`.
//!
//! A watchdog shell reads from a pipe that only the test can write to. The kernel closes the pipe however the test
//! ends. Each watchdog has its own process group, so Ctrl-C and nextest's timeout do not reach it.
//!
//! The integration tests of `node` include this file too.

use std::io::{self, Read as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;

/// A shell script that runs when this value is dropped, or when this process ends.
#[derive(Debug)]
pub struct Cleanup(Child);

impl Cleanup {
    /// Registers `script`, with `arguments` as `$1`, `$2` and so on.
    pub fn new(script: &str, arguments: &[&str]) -> io::Result<Self> {
        Self::with_setup(Command::new("sh"), "true", script, arguments)
    }

    /// Runs `setup` in `shell`, and registers `script` if it succeeds. A kill between the two cannot skip `script`.
    pub fn with_setup(mut shell: Command, setup: &str, script: &str, arguments: &[&str]) -> io::Result<Self> {
        let watchdog = format!(
            "trap '' HUP INT PIPE TERM; {setup} >&2 || exit; echo; exec >/dev/null; read -r _; {script}"
        );
        shell.args(["-c", &watchdog, "cleanup"]).args(arguments).process_group(0);
        let mut cleanup = Cleanup(shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?);
        let mut ready = cleanup.0.stdout.take().expect("stdout is piped");
        ready.read_exact(&mut [0]).map_err(|_| io::Error::other(format!("`{setup}` failed")))?;
        Ok(cleanup)
    }
}

impl Drop for Cleanup {
    fn drop(&mut self) {
        // `wait` closes the pipe first.
        let status = self.0.wait();
        if !status.as_ref().is_ok_and(|status| status.success()) {
            eprintln!("cleanup failed: {status:?}");
        }
    }
}

/// Returns a process group that is killed when this process exits. Start nodes, daemons and clients in it.
///
/// # Panics
/// The watchdog does not start.
pub fn group() -> i32 {
    static LEADER: LazyLock<Cleanup> =
        LazyLock::new(|| Cleanup::new("kill -s KILL -- -$$", &[]).expect("failed to start the watchdog"));
    LEADER.0.id() as i32
}
