//! Tells an image without an operating system from one whose operating system Trivy does not know.
//!
//! Trivy names none in both cases. For the latter, the SBOM gets an unknown one, and the report gets a gap.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read};
use std::path::{Path, PathBuf};

use flate2::bufread::MultiGzDecoder;
use serde::Deserialize;
use serde_json::{Value, json};

/// An image that has one of these has more than an application's own files.
const OS_PATHS: [&str; 5] = ["etc/os-release", "usr/lib/os-release", "bin/sh", "usr/bin/sh", "nix/store"];
/// The number of uncompressed bytes after which a layer counts as unreadable.
const LAYER_MAX: u64 = 32 << 30;
const OS_TYPE: &str = "operating-system";

/// Returns the SBOM with an unknown operating system, unless it has one or the image certainly has none. Blocks.
pub(super) fn mark(sbom: &[u8], config: &Path, layers: &[PathBuf]) -> serde_json::Result<Option<Vec<u8>>> {
    let mut document: serde_json::Map<String, Value> = serde_json::from_slice(sbom)?;
    let Some(components) = document.get_mut("components").and_then(Value::as_array_mut) else {
        return Ok(None);
    };
    if components.iter().any(|it| it["type"] == OS_TYPE)
        || is_for_linux(config) && !layers.iter().any(|it| has_os(it).unwrap_or(true))
    {
        return Ok(None);
    }
    components.push(json!({ "bom-ref": "unknown-os", "type": OS_TYPE, "name": "unknown" }));
    serde_json::to_vec_pretty(&document).map(Some)
}

fn is_for_linux(config: &Path) -> bool {
    #[derive(Deserialize)]
    struct Config {
        os: Option<String>,
    }
    let config = File::open(config).ok().and_then(|file| serde_json::from_reader(BufReader::new(file)).ok());
    config.is_some_and(|Config { os }| os.is_none_or(|os| os.is_empty() || os.eq_ignore_ascii_case("linux")))
}

fn has_os(layer: &Path) -> io::Result<bool> {
    let mut file = BufReader::new(File::open(layer)?);
    let tar: Box<dyn Read> = match file.fill_buf()? {
        [0x1f, 0x8b, ..] => Box::new(MultiGzDecoder::new(file)),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => Box::new(zstd::Decoder::with_buffer(file)?),
        _ => Box::new(file),
    };
    let mut archive = tar::Archive::new(tar.take(LAYER_MAX));
    for entry in archive.entries()? {
        let path = entry?.path()?.into_owned();
        let path = path.strip_prefix("/").or_else(|_| path.strip_prefix(".")).unwrap_or(&path);
        if OS_PATHS.iter().any(|os| path.starts_with(os)) {
            return Ok(true);
        }
    }
    Ok(archive.into_inner().limit() == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layer(path: &str) -> Vec<u8> {
        let (mut archive, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
        header.set_size(0);
        archive.append_data(&mut header, path, io::empty()).unwrap();
        archive.into_inner().unwrap()
    }

    #[test]
    fn only_linux_images_that_certainly_have_no_os_stay_unmarked() {
        let [file, config] = [(); 2].map(|()| tempfile::NamedTempFile::new().unwrap());
        let zstd = |path| zstd::encode_all(&layer(path)[..], 1).unwrap();
        for (os, bytes, expected) in [
            ("linux", layer("app/bin/sh"), false),
            ("linux", crate::compress(&layer("app")), false),
            ("linux", zstd("app"), false),
            ("linux", layer("./etc/os-release"), true),
            ("linux", crate::compress(&layer("nix/store/a")), true),
            ("linux", zstd("bin/sh"), true),
            ("linux", vec![7; 2000], true),
            ("windows", layer("Files/app"), true),
        ] {
            std::fs::write(&file, bytes).unwrap();
            std::fs::write(&config, json!({ "os": os }).to_string()).unwrap();
            let sbom = mark(br#"{"components": []}"#, config.path(), &[file.path().to_owned()]).unwrap();
            assert_eq!(sbom.is_some_and(|sbom| String::from_utf8(sbom).unwrap().contains(OS_TYPE)), expected);
        }
    }
}
