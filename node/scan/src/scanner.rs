//! The worker's side: runs Trivy, and keeps its databases and temporary files in one directory.
//!
//! Trivy needs neither a network nor credentials, because the caller downloads images and databases.

mod analysis;
mod coverage;
mod database;
mod directory;
mod report;
mod trivy;
mod unknown_os;

pub use analysis::{NewScan, PulledImage};
pub use database::DatabaseKind;
pub use directory::WorkDir;
pub use trivy::Trivy;

/// The reason that a scan or a database update failed.
#[derive(Debug, thiserror::Error)]
pub enum ScannerError {
    /// The image or the database is unusable, so the same input would fail again.
    #[error("{0}")]
    Input(String),
    /// Trivy failed, which may or may not be caused by its input.
    #[error("{0}")]
    Trivy(String),
    /// The worker's own files or processes failed.
    #[error("failed to {0}: {1}")]
    Local(&'static str, std::io::Error),
}

impl ScannerError {
    fn local(action: &'static str) -> impl Fn(std::io::Error) -> ScannerError {
        move |error| ScannerError::Local(action, error)
    }
}

/// Parses an RFC 3339 time as milliseconds since the Unix epoch.
fn parse_time(text: &str) -> Option<u64> {
    let time = time::OffsetDateTime::parse(text, &time::format_description::well_known::Rfc3339).ok()?;
    u64::try_from(time.unix_timestamp_nanos() / 1_000_000).ok()
}
