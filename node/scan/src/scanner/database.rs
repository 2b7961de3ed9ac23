//! Unpacks and checks Trivy's two databases, and switches to them.

use std::fs::{self, File};
use std::io::{self, BufReader, Read as _};
use std::path::Path;

use flate2::read::GzDecoder;
use serde::Deserialize;
use trow_raft_consensus::blocking;
use trow_raft_types::{Digest, clock};

use super::directory::remove_dir;
use super::{ScannerError, Trivy, parse_time};
use crate::records::DAY;

/// The maximum size of an unpacked archive in bytes.
const UNPACKED_MAX: u64 = 8 << 30;
const METADATA: &str = "metadata.json";
/// The file with the digest of the manifest that a database came from.
const ORIGIN: &str = "origin";
/// The file with the size that the database had when it was installed.
const SIZE: &str = "size";

/// An empty database makes every image look clean, so a new one must find this vulnerability in this SBOM.
const KNOWN_VULNERABILITY: &str = "CVE-2021-44228";
const KNOWN_SBOM: &str = r#"{"bomFormat": "CycloneDX", "specVersion": "1.5", "version": 1, "components": [{
    "bom-ref": "log4j", "type": "library", "group": "org.apache.logging.log4j", "name": "log4j-core",
    "version": "2.14.1", "purl": "pkg:maven/org.apache.logging.log4j/log4j-core@2.14.1"}]}"#;

/// One of Trivy's databases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DatabaseKind {
    /// The advisories.
    Vulnerabilities,
    /// The index that identifies Java archives. Without it, Trivy fails on any image that has one.
    Java,
}

impl DatabaseKind {
    /// Returns the media type of the layer that contains the database.
    pub fn media_type(self) -> &'static str {
        match self {
            DatabaseKind::Vulnerabilities => "application/vnd.aquasec.trivy.db.layer.v1.tar+gzip",
            DatabaseKind::Java => "application/vnd.aquasec.trivy.javadb.layer.v1.tar+gzip",
        }
    }

    /// Returns the directory in Trivy's cache, and the name of the database in it.
    pub(super) fn location(self) -> (&'static str, &'static str) {
        match self {
            DatabaseKind::Vulnerabilities => ("db", "trivy.db"),
            DatabaseKind::Java => ("java-db", "trivy-java.db"),
        }
    }
}

impl Trivy {
    /// Returns the date of the database in use, and the digest of its manifest.
    pub fn database(&self, kind: DatabaseKind) -> Option<(u64, Digest)> {
        let (name, file) = kind.location();
        let dir = self.dir.cache().join(name);
        let installed = fs::read_to_string(dir.join(SIZE)).ok().and_then(|text| text.parse().ok());
        fs::metadata(dir.join(file)).ok().filter(|it| it.is_file() && Some(it.len()) >= installed)?;
        date(&dir).zip(fs::read_to_string(dir.join(ORIGIN)).ok()?.parse().ok())
    }

    /// Switches to the database in `archive`, which came from the manifest `origin`, if it passes the checks.
    ///
    /// # Errors
    /// Fails if it is corrupt, empty or older than the one in use, which is then kept.
    pub async fn install(
        &self,
        kind: DatabaseKind,
        job: &Path,
        archive: &Path,
        origin: Digest,
    ) -> Result<(), ScannerError> {
        let ((name, file), cache) = (kind.location(), job.join("cache"));
        let (archive, new) = (archive.to_owned(), cache.join(name));
        let new = blocking(move || unpack(&archive, &new, file).map(|()| new)).await?;

        let rejected = |why: String| Err(ScannerError::Input(why));
        let Some(date) = date(&new) else {
            return rejected(format!("its {METADATA} has no valid UpdatedAt"));
        };
        if date > clock::now() + DAY {
            return rejected(format!("its date, {}, is in the future", clock::timestamp(date)));
        }
        if self.database(kind).is_some_and(|(current, _)| date < current) {
            return rejected(format!("it is from {}, and older than the one in use", clock::timestamp(date)));
        }
        match kind {
            DatabaseKind::Vulnerabilities => {
                let report = self.match_sbom(job, &cache, KNOWN_SBOM.as_bytes()).await?.report;
                if !report.findings.iter().any(|finding| finding.has_id(KNOWN_VULNERABILITY)) {
                    return rejected(format!("it lacks {KNOWN_VULNERABILITY}, so it is empty or incomplete"));
                }
            }
            DatabaseKind::Java if !is_sqlite(&new.join(file)) => {
                return rejected(format!("{file} is not an SQLite file"));
            }
            DatabaseKind::Java => {}
        }

        // The old one is moved away first, so that an interruption cannot leave half of it in use.
        let (current, old) = (self.dir.cache().join(name), job.join("old"));
        let switch = || {
            fs::write(new.join(ORIGIN), origin.to_string())?;
            fs::write(new.join(SIZE), fs::metadata(new.join(file))?.len().to_string())?;
            fs::create_dir_all(&current)?;
            fs::rename(&current, &old)?;
            fs::rename(&new, &current)?;
            remove_dir(&old)
        };
        switch().map_err(ScannerError::local("switch the database"))
    }
}

/// Extracts the database and its metadata, and nothing else. Blocks.
fn unpack(archive: &Path, into: &Path, database: &str) -> Result<(), ScannerError> {
    let disk = ScannerError::local("unpack the database");
    let corrupt = |error: io::Error| match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => disk(error),
        _ => ScannerError::Input(format!(
            "it is not a gzipped tar file of up to {} GiB: {error}",
            UNPACKED_MAX >> 30
        )),
    };
    fs::create_dir_all(into).map_err(&disk)?;
    let mut tar = tar::Archive::new(
        GzDecoder::new(BufReader::new(File::open(archive).map_err(&disk)?)).take(UNPACKED_MAX),
    );
    for entry in tar.entries().map_err(corrupt)? {
        let mut entry = entry.map_err(corrupt)?;
        let path = entry.path().map_err(corrupt)?;
        let name =
            [database, METADATA].into_iter().find(|name| path.file_name().is_some_and(|it| it == *name));
        if let Some(name) = name.filter(|_| entry.header().entry_type().is_file()) {
            let mut file = File::create(into.join(name)).map_err(&disk)?;
            if io::copy(&mut entry, &mut file).map_err(corrupt)? != entry.size() {
                return Err(corrupt(io::ErrorKind::UnexpectedEof.into()));
            }
            file.sync_all().map_err(&disk)?;
        }
    }
    into.join(database)
        .exists()
        .then_some(())
        .ok_or_else(|| ScannerError::Input(format!("it has no {database}")))
}

fn date(dir: &Path) -> Option<u64> {
    #[derive(Deserialize)]
    struct Metadata {
        #[serde(rename = "UpdatedAt")]
        updated_at: String,
    }
    let file = BufReader::new(File::open(dir.join(METADATA)).ok()?).take(1 << 16);
    parse_time(&serde_json::from_reader::<_, Metadata>(file).ok()?.updated_at)
}

fn is_sqlite(path: &Path) -> bool {
    let mut start = [0; 16];
    File::open(path).and_then(|mut file| file.read_exact(&mut start)).is_ok()
        && start == *b"SQLite format 3\0"
}
