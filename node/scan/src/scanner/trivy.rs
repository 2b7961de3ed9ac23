//! Runs Trivy as a child process.

use std::fs::{self, File};
use std::io::{BufReader, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use serde::Deserialize;
use tokio::process::Command;
use tokio::time::timeout;
use trow_api_policy::vulnerability::{Gap, Report};
use trow_raft_consensus::blocking;

use super::report::{self, Converted};
use super::{ScannerError, WorkDir};

/// The flags of every scan. Without them, Trivy would download databases and report usage.
pub(super) const OFFLINE: &str =
    "--skip-db-update --skip-java-db-update --skip-version-check --disable-telemetry --timeout 30m";
/// The flags for a report.
pub(super) const REPORT: &str = "--scanners vuln --format json --list-all-pkgs --quiet";
/// The time after which a process that ignores its own timeout is killed.
const TIME_LIMIT: Duration = Duration::from_secs(31 * 60);
/// The maximum size of Trivy's own report in bytes. It repeats a long description for each finding.
pub(super) const OUTPUT_MAX: u64 = 512 << 20;
/// The number of bytes at the end of Trivy's log that are searched for its error, and that an error quotes.
const LOG_TAIL: u64 = 32 << 10;
const QUOTE_MAX: usize = 600;
/// The file in a job's directory with the log of the last run.
pub(super) const LOG: &str = "log";

/// An installed Trivy.
pub struct Trivy {
    program: PathBuf,
    version: String,
    pub(super) dir: WorkDir,
}

impl Trivy {
    /// Finds `program`, which is a path or a name in `PATH`, and asks for its version.
    ///
    /// # Errors
    /// Fails if it cannot be run, or is not Trivy.
    pub async fn open(program: &Path, dir: WorkDir) -> Result<Trivy, ScannerError> {
        #[derive(Deserialize)]
        struct Version {
            #[serde(rename = "Version")]
            version: String,
        }
        let search =
            std::env::var_os("PATH").filter(|_| program.components().count() == 1).unwrap_or_default();
        let found = std::env::split_paths(&search).map(|dir| dir.join(program)).find(|path| path.is_file());
        let program = std::path::absolute(found.as_deref().unwrap_or(program))
            .map_err(ScannerError::local("find Trivy"))?;
        let mut trivy = Trivy { program, version: String::new(), dir };
        let job = trivy.dir.new_job()?;
        let output = trivy.run(&job, &job, "--version --format json", 1 << 20).await?;
        let Version { version } = serde_json::from_reader(BufReader::new(output)).map_err(unexpected)?;
        trivy.version = format!("Trivy {}", version.chars().take(24).collect::<String>());
        Ok(trivy)
    }

    /// Returns the name and version. Versions are only compared for equality, because some builds report `dev`.
    pub fn version(&self) -> &str {
        &self.version
    }

    /// Returns the worker's directory.
    pub fn dir(&self) -> &WorkDir {
        &self.dir
    }

    /// Matches an SBOM against the database in use. This can miss findings, so it is only for results without a usable analysis.
    ///
    /// # Errors
    /// Fails if Trivy cannot read the SBOM, or if the report is too large.
    pub async fn find_vulnerabilities(&self, job: &Path, sbom: &[u8]) -> Result<Report, ScannerError> {
        let cache = self.dir.cache();
        self.with_coverage(job, &cache, self.match_sbom(job, &cache, sbom).await?).await
    }

    /// Returns the report, with a gap unless the database has advisories for the image's OS release.
    pub(super) async fn with_coverage(
        &self,
        job: &Path,
        cache: &Path,
        Converted { mut report, probes }: Converted,
    ) -> Result<Report, ScannerError> {
        let Some(probes) = probes else { return Ok(report) };
        for probe in probes {
            match self.match_sbom(job, cache, probe.to_string().as_bytes()).await {
                Ok(matched) if !matched.report.findings.is_empty() => return Ok(report),
                Ok(_) => {}
                Err(error @ ScannerError::Local(..)) => return Err(error),
                Err(error) => tracing::warn!(cause = error.to_string(), "failed to check database coverage"),
            }
        }
        report.gaps.push(Gap::UnknownOs);
        report.gaps.sort();
        Ok(report)
    }

    pub(super) async fn match_sbom(
        &self,
        job: &Path,
        cache: &Path,
        sbom: &[u8],
    ) -> Result<Converted, ScannerError> {
        fs::write(job.join("sbom.json"), sbom).map_err(ScannerError::local("write the SBOM"))?;
        let arguments = format!("sbom sbom.json --cache-backend memory --offline-scan {REPORT} {OFFLINE}");
        let output = self.run(job, cache, &arguments, OUTPUT_MAX).await?;
        blocking(move || report::convert(BufReader::new(output))).await
    }

    /// Runs Trivy in `job`, where it finds no configuration, and returns its output. Dropping the future kills it.
    pub(super) async fn run(
        &self,
        job: &Path,
        cache: &Path,
        arguments: &str,
        output_max: u64,
    ) -> Result<File, ScannerError> {
        let failed = ScannerError::local("run Trivy");
        let (output, log) = (job.join("output"), job.join(LOG));
        let mut command = Command::new(&self.program);
        command.args(arguments.split_whitespace()).arg("--cache-dir").arg(cache);
        command
            .current_dir(job)
            .env_clear()
            .env("TMPDIR", job.join("tmp"))
            .kill_on_drop(true)
            .stdin(Stdio::null());
        command.stdout(File::create(&output).map_err(&failed)?).stderr(File::create(&log).map_err(&failed)?);
        let late = |_| ScannerError::Trivy("Trivy did not finish within 30 minutes".to_owned());
        let status = timeout(TIME_LIMIT, command.status()).await.map_err(late)?.map_err(&failed)?;
        if !status.success() {
            return Err(ScannerError::Trivy(format!(
                "Trivy failed ({status}): {}",
                tail(&log).unwrap_or_default()
            )));
        }
        let output = File::open(output).map_err(&failed)?;
        match output.metadata().map_err(&failed)?.len() <= output_max {
            true => Ok(output),
            false => Err(ScannerError::Input(format!("Trivy's output exceeds {} MiB", output_max >> 20))),
        }
    }
}

/// Returns the error at the end of a log on one line.
fn tail(log: &Path) -> std::io::Result<String> {
    let (mut file, mut end) = (File::open(log)?, Vec::new());
    file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(LOG_TAIL)))?;
    file.take(LOG_TAIL).read_to_end(&mut end)?;
    let end = String::from_utf8_lossy(&end);
    // With `--debug`, each cause is followed by its place in Trivy's source.
    let lines = end[end.rfind("FATAL").unwrap_or(0)..].lines().filter(|line| !line.starts_with("    "));
    let words = lines.filter(|line| !line.contains("\tDEBUG\t")).flat_map(str::split_whitespace);
    let text = words.filter(|word| *word != "-").collect::<Vec<_>>().join(" ");
    Ok(text[text.ceil_char_boundary(text.len().saturating_sub(QUOTE_MAX))..].to_owned())
}

pub(super) fn unexpected(why: impl std::fmt::Display) -> ScannerError {
    ScannerError::Input(format!("unexpected output from Trivy: {why}"))
}
