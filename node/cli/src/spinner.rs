//! A progress spinner for terminals.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

/// Starts a spinner, which disappears when dropped.
pub(crate) fn spinner(message: String) -> ProgressBar {
    let bar = ProgressBar::new_spinner().with_message(message);
    if let Ok(style) = ProgressStyle::with_template("{spinner} {msg} ({elapsed})") {
        bar.set_style(style);
    }
    bar.enable_steady_tick(Duration::from_millis(120));
    bar
}
