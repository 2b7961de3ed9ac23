//! `--follow`: runs in a DaemonSet and keeps the files on its Kubernetes node up to date.
//!
//! Unmanaged files are never changed. Managed files are kept across a restart, and removed when the DaemonSet
//! is deleted.

mod cleanup;
mod containerd_config;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tokio::signal::unix::{SignalKind, signal};
use trow_cli::failure::Failure;
use trow_kubernetes::{DaemonSetName, OwnDaemonSet};

use super::config_file::ConfigFile;
use super::write::{self, Unmanaged};

pub(super) use containerd_config::ContainerdConfig;

/// The interval at which the files are reconciled.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(60);

/// The files with the mirror's secret, whenever that changes.
pub(super) type Updates = BoxStream<'static, Vec<ConfigFile>>;

/// The files to keep up to date.
pub(super) struct Follow {
    /// The runtime's directory.
    pub(super) dir: PathBuf,
    pub(super) files: Vec<ConfigFile>,
    /// containerd's `config.toml`, which is only read.
    pub(super) containerd_config: Option<ContainerdConfig>,
    /// The DaemonSet that runs this command. If `None`, the files are kept on exit.
    pub(super) daemonset: Option<OwnDaemonSet>,
}

/// The warnings already logged, so that they are not repeated every minute.
#[derive(Default)]
struct LoggedWarnings {
    unmanaged: BTreeSet<PathBuf>,
    problem: Option<String>,
}

/// Removes the DaemonSet's file for CRI-O if it lists an IPv6 mirror. Earlier versions wrote such files, which break
/// all pulls. Any other file is kept, because it still works.
pub(super) fn remove_broken(dir: &Path, daemonset: &DaemonSetName) {
    let file = std::fs::read_to_string(dir.join("registries.conf.d").join(super::containers::CONF));
    if file.is_ok_and(|text| text.contains("\nlocation = \"[")) {
        cleanup::remove(dir, &daemonset.to_string(), &BTreeSet::new());
    }
}

impl Follow {
    /// Reconciles the files until SIGTERM or SIGINT.
    pub(super) async fn run(self, updates: Option<Updates>) -> Result<(), Failure> {
        let catch = |kind| signal(kind).map_err(|error| Failure::Failed(format!("catch signals: {error}")));
        let (mut term, mut int) = (catch(SignalKind::terminate())?, catch(SignalKind::interrupt())?);
        let end = async {
            tokio::select! {
                _ = term.recv() => {}
                _ = int.recv() => {}
            }
        };
        self.until(end, RECONCILE_INTERVAL, updates).await
    }

    async fn until(
        mut self,
        end: impl Future<Output = ()>,
        every: Duration,
        updates: Option<Updates>,
    ) -> Result<(), Failure> {
        let mut end = std::pin::pin!(end);
        let mut said = LoggedWarnings::default();
        let mut is_complete = updates.is_none();
        let mut updates = updates.unwrap_or_else(|| stream::empty().boxed()).fuse();
        self.remove_obsolete();
        // A failure at startup usually means wrong arguments, so exit to make it visible.
        self.reconcile(&mut said, is_complete).map_err(Failure::Failed)?;
        loop {
            tokio::select! {
                () = end.as_mut() => break,
                () = tokio::time::sleep(every) => {}
                Some(files) = updates.next() => (self.files, is_complete) = (files, true),
            }
            if let Err(why) = self.reconcile(&mut said, is_complete) {
                tracing::warn!(why, "failed to write mirror configuration, will retry");
            }
        }
        self.clean_up().await;
        Ok(())
    }

    /// Writes missing or modified files, and warns about unmanaged ones.
    ///
    /// Until the files are complete with the mirror's secret, existing ones are kept, because they may have it.
    fn reconcile(&self, said: &mut LoggedWarnings, is_complete: bool) -> Result<(), String> {
        let files = self.files.iter().filter(|file| is_complete || !self.dir.join(&file.path).exists());
        let written = write::all(&self.dir, files.cloned().collect(), Unmanaged::Keep)?;
        for file in written.files.iter().filter(|file| file.changed) {
            tracing::info!(file = %file.path.display(), "written");
        }
        for path in written.unmanaged.iter().filter(|path| !said.unmanaged.contains(*path)) {
            tracing::warn!(file = %path.display(), "skipping unmanaged file, pulls from this registry may bypass Trow");
        }
        said.unmanaged = written.unmanaged.into_iter().collect();
        let problem = self.containerd_config.as_ref().and_then(ContainerdConfig::problem);
        if let Some(why) = problem.as_ref().filter(|_| problem != said.problem) {
            tracing::warn!("{why}");
        }
        said.problem = problem;
        Ok(())
    }

    /// Removes the files that this DaemonSet wrote with earlier settings.
    fn remove_obsolete(&self) {
        let Some(daemonset) = &self.daemonset else { return };
        let kept = self.files.iter().map(|file| self.dir.join(&file.path)).collect();
        cleanup::remove(&self.dir, &daemonset.name().to_string(), &kept);
    }

    async fn clean_up(&self) {
        let Some(own) = &self.daemonset else { return };
        let daemonset = own.name();
        match own.is_deleted().await {
            Ok(true) => {
                tracing::info!(%daemonset, "DaemonSet was deleted, removing mirror configuration");
                cleanup::remove(&self.dir, &daemonset.to_string(), &BTreeSet::new());
                cleanup::remove_cas(&self.dir, &self.files);
            }
            Ok(false) => tracing::info!(%daemonset, "DaemonSet still exists, keeping mirror configuration"),
            Err(why) => {
                tracing::warn!(%daemonset, %why, "failed to look up DaemonSet, keeping mirror configuration")
            }
        }
    }
}
