//! The background tasks of a node, which end when it stops.

use tokio::sync::watch;

/// Starts tasks and stops them all. Clones share them.
#[derive(Clone)]
pub(super) struct Tasks {
    stopped: watch::Sender<bool>,
}

impl Tasks {
    pub(super) fn new() -> Tasks {
        Tasks { stopped: watch::Sender::new(false) }
    }

    /// Runs `task` until it ends or the node stops.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut stopped = self.stopped.subscribe();
        tokio::spawn(async move {
            tokio::select! {
                _ = stopped.wait_for(|stopped| *stopped) => {}
                () = task => {}
            }
        });
    }

    /// Stops all tasks.
    pub(super) fn stop(&self) {
        self.stopped.send_replace(true);
    }

    /// Whether the node is stopping.
    pub(super) fn are_stopped(&self) -> bool {
        *self.stopped.borrow()
    }
}
