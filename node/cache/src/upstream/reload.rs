//! Reloads the upstream settings and their files when they change.
//!
//! A change is applied after it has been read twice in a row, so that no partially written file is used.
//! If it is invalid, the old settings remain in effect and the error is logged.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio_util::sync::CancellationToken;
use trow_tls::watch::{self, Content};

use super::active_config::ActiveConfig;
use super::files::Files;
use super::settings::UpstreamSettings;
use super::shared::Shared;

/// The interval at which the files are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// File contents by path.
type Contents = BTreeMap<PathBuf, Content>;

/// Keeps the settings of upstreams up to date.
pub(super) struct Reloader<F> {
    pub(super) active: Arc<ArcSwap<ActiveConfig>>,
    pub(super) shared: Arc<Shared>,
    /// The configuration file, if any.
    pub(super) file: Option<PathBuf>,
    /// Reads the settings from the configuration, returning `None` if it is invalid.
    pub(super) read_settings: F,
    /// Whether the configuration file has changed but was invalid.
    pub(super) is_config_invalid: bool,
}

impl<F: FnMut() -> Option<UpstreamSettings>> Reloader<F> {
    /// Runs until `closing`.
    pub(super) async fn run(mut self, closing: CancellationToken) {
        // The configuration file is not included, so that it is reread in case it has changed since startup.
        let mut used = self.active.load().files.contents.clone();
        let mut last = None;
        loop {
            tokio::select! {
                () = closing.cancelled() => return,
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
            let settings = self.active.load().settings.clone();
            let file = self.file.clone();
            // A file system that hangs must not block this thread.
            let Ok(now) = tokio::task::spawn_blocking(move || read_all(file, &settings)).await else {
                return;
            };
            if last.as_ref() == Some(&now) && now != used {
                self.reload(&used, &now);
                used = now.clone();
            }
            last = Some(now);
        }
    }

    fn reload(&mut self, before: &Contents, now: &Contents) {
        let active = self.active.load();
        let mut settings = active.settings.clone();
        let file = self.file.as_ref();
        // An invalid configuration may have become valid, since it depends on the other files too.
        if self.is_config_invalid || file.is_some_and(|file| before.get(file) != now.get(file)) {
            let changed = (self.read_settings)();
            self.is_config_invalid = changed.is_none();
            settings = changed.unwrap_or(settings);
        }
        let is_same =
            |path: &Path| now.get(path).is_some_and(|now| active.files.contents.get(path) == Some(now));
        if settings == active.settings && settings.auth_files().chain(settings.ca_files()).all(is_same) {
            return;
        }
        let read = |path: &Path| now.get(path).cloned().unwrap_or_else(|| watch::read(path));
        let files = Files::load(&settings, &active.files, read);
        tracing::info!("reloaded upstream configuration");
        self.active.store(Arc::new(ActiveConfig::new(settings, files, self.shared.clone())));
    }
}

/// Reads the configuration file and the files that the upstream settings refer to.
fn read_all(file: Option<PathBuf>, settings: &UpstreamSettings) -> Contents {
    let named = settings.auth_files().chain(settings.ca_files()).map(PathBuf::from);
    file.into_iter().chain(named).map(|path| (path.clone(), watch::read(&path))).collect()
}
