//! Turns a compressed or piped archive into a seekable tar file.
//!
//! The temporary file has no name, so it disappears however the process ends.

use std::fs::File;
use std::io::{self, BufReader, ErrorKind, IsTerminal as _, Read, Seek as _, Write as _};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};

use super::Compression;
use super::scan::{BLOCK, is_tar};
use crate::LayoutError;

/// The number of bytes copied at a time.
const CHUNK_SIZE: u64 = 1 << 20;
/// The number of chunks between checks of the free space.
const CHECK_INTERVAL: u64 = 32;
/// The free space in bytes that is left for other programs, such as a node that uses the same volume.
const FREE_MIN: u64 = 256 << 20;

/// Returns the uncompressed archive, and its path for messages.
pub(super) fn seekable_tar(path: &Path, temp_dir: Option<&Path>) -> Result<(File, PathBuf), LayoutError> {
    let (opened, path) = match path.to_str() {
        Some("-") => (io::stdin().as_fd().try_clone_to_owned().map(File::from), Path::new("<stdin>")),
        _ => (File::open(path), path),
    };
    let mut file = opened.map_err(LayoutError::io(path))?;
    if file.is_terminal() {
        let why =
            "it is a terminal; redirect an archive to the command, and use `kubectl exec -i` without -t";
        return Err(LayoutError::invalid(path, why));
    }
    let is_seekable =
        file.metadata().is_ok_and(|found| found.is_file()) && file.stream_position().is_ok_and(|at| at == 0);
    let start = read_up_to(&mut file, BLOCK as u64).map_err(LayoutError::io(path))?;
    if is_tar(&start) && is_seekable {
        return Ok((file, path.to_owned()));
    }
    let input = BufReader::with_capacity(CHUNK_SIZE as usize, start.chain(file));
    let tar = match Compression::detect(&start).filter(|_| !is_tar(&start)) {
        Some(compression) => compression.decoder(input).map_err(LayoutError::io(path))?,
        None => Box::new(input),
    };
    Ok((copy_to_temp_file(tar, path, temp_dir)?, path.to_owned()))
}

fn copy_to_temp_file(mut tar: impl Read, path: &Path, temp_dir: Option<&Path>) -> Result<File, LayoutError> {
    let mut next_chunk = || {
        read_up_to(&mut tar, CHUNK_SIZE).map_err(|error| match error.kind() {
            ErrorKind::UnexpectedEof => LayoutError::Truncated(path.to_owned()),
            _ if error.raw_os_error().is_some() => LayoutError::Io(path.to_owned(), error),
            _ => LayoutError::invalid(
                path,
                format!("decompression failed ({error}); copy it again, or decompress it with another tool"),
            ),
        })
    };
    let mut chunk = next_chunk()?;
    if !is_tar(&chunk) {
        return Err(LayoutError::invalid(path, why_not_tar(&chunk)));
    }
    let (mut file, dir) = create_temp_file(temp_dir)?;
    let mut count = 0;
    while !chunk.is_empty() {
        count += 1;
        let has_space = if count % CHECK_INTERVAL == 0 { check_free_space(&file) } else { Ok(()) };
        has_space
            .and_then(|()| file.write_all(&chunk))
            .map_err(|error| LayoutError::TempFile(dir.clone(), error))?;
        chunk = next_chunk()?;
    }
    Ok(file)
}

fn why_not_tar(start: &[u8]) -> &'static str {
    match start {
        [] => "it is empty or truncated; with `kubectl exec`, pass -i",
        [b'P', b'K', 3, 4, ..] => "it is a zip file; unpack it and import the directory",
        [0xff, 0xfe, ..] => {
            "it was converted to UTF-16 text, as by > in PowerShell; use `docker save --output`"
        }
        _ if start.len() < BLOCK => "it is either truncated or not a tar archive",
        _ => "it is not a tar archive, or its compression is not gzip, zstd, xz or bzip2",
    }
}

/// Creates the file in `temp_dir`, or else in the first writable default. `/var/tmp` is preferred to `/tmp`, which
/// is often in memory. In Trow's container image, only the data directory is writable.
fn create_temp_file(temp_dir: Option<&Path>) -> Result<(File, PathBuf), LayoutError> {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let create = |dir: PathBuf| match tempfile::tempfile_in(&dir) {
        Ok(file) => Ok((file, dir)),
        Err(error) => Err(LayoutError::TempFile(dir, error)),
    };
    if let Some(dir) = temp_dir.map(Path::to_owned).or_else(|| variable("TMPDIR")) {
        return create(dir);
    }
    create("/var/tmp".into())
        .or_else(|_| create("/tmp".into()))
        .or_else(|error| variable("TROW_DATA_DIR").map_or(Err(error), create))
}

fn check_free_space(file: &File) -> io::Result<()> {
    match rustix::fs::fstatvfs(file) {
        Ok(disk) if disk.f_blocks > 0 && disk.f_bavail.saturating_mul(disk.f_frsize) < FREE_MIN => {
            Err(io::Error::new(ErrorKind::StorageFull, "less than 256 MiB is free"))
        }
        _ => Ok(()),
    }
}

fn read_up_to(input: impl Read, limit: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(limit as usize);
    input.take(limit).read_to_end(&mut bytes)?;
    Ok(bytes)
}
