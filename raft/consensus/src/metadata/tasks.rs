//! Background tasks that are cancelled when the node stops.

use tokio::sync::watch;

/// A group of tasks that are stopped together. Clones share the group.
#[derive(Clone)]
pub(super) struct Tasks {
    stopped: watch::Sender<bool>,
}

impl Tasks {
    pub(super) fn new() -> Tasks {
        Tasks { stopped: watch::Sender::new(false) }
    }

    /// Runs `task` until it completes or the node stops.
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

    /// Returns whether the node is stopping.
    pub(super) fn are_stopped(&self) -> bool {
        *self.stopped.borrow()
    }
}
