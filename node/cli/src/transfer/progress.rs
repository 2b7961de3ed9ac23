//! Progress bars. They appear only on a terminal, and disappear when dropped.

use std::time::Duration;

use trow_layout::Blob;

use indicatif::{ProgressBar, ProgressStyle};

/// Creates a bar for the total size of these blobs.
pub fn of_bytes<'a>(doing: &str, blobs: impl IntoIterator<Item = &'a Blob>) -> ProgressBar {
    let total = blobs.into_iter().map(|blob| blob.size).fold(0, u64::saturating_add);
    bar(doing, total, "{msg} {wide_bar} {binary_bytes} of {binary_total_bytes}, {binary_bytes_per_sec}")
}

/// Creates a bar for a number of items.
pub fn of_count(doing: &str, total: usize) -> ProgressBar {
    bar(doing, total as u64, "{msg} {wide_bar} {pos} of {len}")
}

/// Returns a callback that adds one file's position to a shared bar. Retransmitted bytes count once.
pub fn of_one_file(bar: &ProgressBar) -> impl FnMut(u64) {
    let mut shown = 0;
    move |position| {
        bar.inc(position.saturating_sub(shown));
        shown = shown.max(position);
    }
}

fn bar(doing: &str, total: u64, form: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(form).unwrap_or_else(|_| ProgressStyle::default_bar());
    let bar = ProgressBar::new(total).with_style(style).with_message(doing.to_owned());
    bar.enable_steady_tick(Duration::from_millis(200));
    bar
}
