//! Scans an image, and keeps what Trivy needs to repeat that without the layers.
//!
//! An SBOM lacks details that Trivy's matching uses, such as an Alpine branch or a package's vendor. A rescan therefore
//! runs `trivy image` again, with Trivy's own cache of the layers. An *analysis* is an archive of that cache and of the
//! image's OCI layout without its layers.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use trow_api_admin::types::scan::worker::{ANALYSIS_MAX, DOCUMENT_MAX};
use trow_api_policy::vulnerability::{Gap, Report};
use trow_raft_consensus::blocking;

use super::trivy::{LOG, OFFLINE, OUTPUT_MAX, REPORT, unexpected};
use super::{DatabaseKind, ScannerError, Trivy, report, unknown_os};

/// The entries of an analysis: the layout, Trivy's cache, and an empty file if Trivy does not know the image's OS.
const LAYOUT: &str = "image";
const LAYER_CACHE: &str = "cache/fanal";
const UNKNOWN_OS: &str = "unknown-os";
/// A further entry with the SBOM, if Trivy could not use its cache.
const FALLBACK: &str = "fallback.json";
/// The maximum size of an unpacked analysis in bytes.
const UNPACKED_MAX: u64 = 2 << 30;
/// Trivy's debug messages for each Java archive, and for one that neither its metadata nor its hash identifies.
const PARSED_JAR: &str = "Parsing Java artifacts";
const UNIDENTIFIED_JAR: [&str; 2] = ["No such POM", "Unable to identify POM"];

/// An image as an OCI layout in a job's directory.
pub struct PulledImage {
    /// The name of the layout's directory, which the SBOM records.
    pub layout: String,
    /// The file of the config.
    pub config: PathBuf,
    /// The files of the layers.
    pub layers: Vec<PathBuf>,
}

/// The outcome of reading an image's layers.
pub struct NewScan {
    /// The SBOM as CycloneDX JSON.
    pub sbom: Vec<u8>,
    /// The compressed analysis.
    pub analysis: Vec<u8>,
    /// The findings.
    pub report: Report,
    /// Whether a newer Java index could identify further packages.
    pub has_unidentified_jars: bool,
}

impl Trivy {
    /// Scans an image, and deletes its layers.
    ///
    /// # Errors
    /// Fails if Trivy cannot read the image, or if its output is too large.
    pub async fn scan(&self, job: &Path, image: PulledImage) -> Result<NewScan, ScannerError> {
        let cache = self.job_cache(job)?;
        let arguments =
            format!("image --input {} --format cyclonedx --cache-backend fs --debug {OFFLINE}", image.layout);
        let (mut output, mut sbom) =
            (self.run(job, &cache, &arguments, DOCUMENT_MAX as u64).await?, Vec::new());
        output.read_to_end(&mut sbom).map_err(ScannerError::local("read the SBOM"))?;

        let dir = job.to_owned();
        let (sbom, jars) = blocking(move || {
            let disk = ScannerError::local("prepare the analysis");
            let jars = read_jar_log(&dir.join(LOG)).map_err(&disk)?;
            let marked = unknown_os::mark(&sbom, &image.config, &image.layers).map_err(unexpected)?;
            marked.as_ref().map(|_| fs::write(dir.join(UNKNOWN_OS), "")).transpose().map_err(&disk)?;
            // This first report already shows whether a rescan will work. A manifest may list a layer twice.
            let mut layers = image.layers.iter().filter(|layer| **layer != image.config && layer.exists());
            layers.try_for_each(fs::remove_file).map_err(&disk)?;
            fs::rename(dir.join(&image.layout), dir.join(LAYOUT)).map_err(&disk)?;
            Ok::<_, ScannerError>((marked.unwrap_or(sbom), jars))
        })
        .await?;
        let report = match self.report(job, &cache).await {
            // Trivy does not promise to work without the layers, and a later version must not make every scan fail.
            Err(error) => {
                fs::write(job.join(FALLBACK), &sbom).map_err(ScannerError::local("write the SBOM"))?;
                self.fall_back(job, error).await?
            }
            Ok(report) => report,
        };

        let dir = job.to_owned();
        let analysis =
            blocking(move || pack(&dir)).await.map_err(ScannerError::local("pack the analysis"))?;
        if analysis.len() > ANALYSIS_MAX {
            return Err(ScannerError::Input(format!("Trivy's analysis exceeds {} MiB", ANALYSIS_MAX >> 20)));
        }
        // A version of Trivy with other messages must not make every archive look identified.
        let has_jars = || {
            report.packages.iter().any(|it| it.purl.starts_with("pkg:maven/") && it.path.ends_with(".jar"))
        };
        Ok(NewScan { sbom, analysis, has_unidentified_jars: jars.unwrap_or_else(has_jars), report })
    }

    /// Matches an analysis against the database in use.
    ///
    /// # Errors
    /// Fails if the analysis is unusable, as it is if another build of Trivy created it.
    pub async fn rescan(&self, job: &Path, analysis: Vec<u8>) -> Result<Report, ScannerError> {
        let (cache, dir) = (self.job_cache(job)?, job.to_owned());
        let unpack = move || tar::Archive::new(GzDecoder::new(&analysis[..]).take(UNPACKED_MAX)).unpack(dir);
        blocking(unpack).await.map_err(ScannerError::local("unpack the analysis"))?;
        match self.report(job, &cache).await {
            Err(error) => self.fall_back(job, error).await,
            report => report,
        }
    }

    /// Matches the SBOM in an analysis, if it has one. Otherwise returns `error`.
    async fn fall_back(&self, job: &Path, error: ScannerError) -> Result<Report, ScannerError> {
        let Ok(sbom) = fs::read(job.join(FALLBACK)) else { return Err(error) };
        let Ok(mut report) = self.find_vulnerabilities(job, &sbom).await else { return Err(error) };
        tracing::warn!(cause = error.to_string(), "matched SBOM instead of analysis");
        report.gaps.push(Gap::SbomOnly);
        Ok(report)
    }

    /// Creates a cache directory for one job, with links to the databases in use.
    fn job_cache(&self, job: &Path) -> Result<PathBuf, ScannerError> {
        let link = |kind: DatabaseKind| {
            let name = kind.location().0;
            symlink(self.dir.cache().join(name), job.join("cache").join(name))
        };
        fs::create_dir_all(job.join(LAYER_CACHE))
            .and_then(|()| [DatabaseKind::Vulnerabilities, DatabaseKind::Java].into_iter().try_for_each(link))
            .map_err(ScannerError::local("create Trivy's cache"))?;
        Ok(job.join("cache"))
    }

    async fn report(&self, job: &Path, cache: &Path) -> Result<Report, ScannerError> {
        let arguments = format!("image --input {LAYOUT} --cache-backend fs {REPORT} {OFFLINE}");
        let output = self.run(job, cache, &arguments, OUTPUT_MAX).await?;
        let converted = blocking(move || report::convert(BufReader::new(output))).await?;
        let mut report = self.with_coverage(job, cache, converted).await?;
        if job.join(UNKNOWN_OS).exists() && !report.gaps.contains(&Gap::UnknownOs) {
            report.gaps.push(Gap::UnknownOs);
        }
        Ok(report)
    }
}

/// Returns whether a debug log mentions an unidentified Java archive, or `None` if it mentions no archive. Blocks.
fn read_jar_log(log: &Path) -> io::Result<Option<bool>> {
    let mut found = None;
    for line in BufReader::new(File::open(log)?).split(b'\n') {
        let line = String::from_utf8_lossy(&line?).into_owned();
        if UNIDENTIFIED_JAR.iter().any(|message| line.contains(message)) {
            return Ok(Some(true));
        }
        found = found.or(line.contains(PARSED_JAR).then_some(false));
    }
    Ok(found)
}

fn pack(job: &Path) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    archive.mode(tar::HeaderMode::Deterministic);
    archive.sparse(false);
    for dir in [LAYOUT, LAYER_CACHE] {
        archive.append_dir_all(dir, job.join(dir))?;
    }
    for file in [UNKNOWN_OS, FALLBACK].into_iter().filter(|file| job.join(file).exists()) {
        archive.append_path_with_name(job.join(file), file)?;
    }
    archive.into_inner()?.finish()
}
