//! Archives on a real disk.

use std::fs;
use std::io::{Read as _, Write as _};

use tar::{Builder, EntryType, Header};

use super::*;

/// Builds an archive. A content of `-> TARGET` makes a symbolic link, and `=> TARGET` a hard link.
pub fn tar(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut builder = Builder::new(Vec::new());
    for (name, content) in files {
        let mut header = Header::new_gnu();
        // The builder would reject some of these names.
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        let (kind, target, content) = match content {
            [b'-', b'>', b' ', target @ ..] => (EntryType::Symlink, target, &[][..]),
            [b'=', b'>', b' ', target @ ..] => (EntryType::Link, target, &[][..]),
            _ => (EntryType::Regular, &[][..], *content),
        };
        header.as_old_mut().linkname[..target.len()].copy_from_slice(target);
        header.set_entry_type(kind);
        header.set_size(content.len() as u64);
        header.set_cksum();
        builder.append(&header, content).unwrap();
    }
    builder.into_inner().unwrap()
}

pub fn compress(compression: Compression, bytes: &[u8]) -> Vec<u8> {
    let mut encoder: Box<dyn std::io::Read> = match compression {
        Compression::Gzip => Box::new(flate2::read::GzEncoder::new(bytes, flate2::Compression::fast())),
        Compression::Zstd => Box::new(zstd::stream::read::Encoder::new(bytes, 1).unwrap()),
        Compression::Xz => Box::new(liblzma::read::XzEncoder::new(bytes, 0)),
        Compression::Bzip2 => Box::new(bzip2::read::BzEncoder::new(bytes, bzip2::Compression::fast())),
    };
    let mut compressed = Vec::new();
    encoder.read_to_end(&mut compressed).unwrap();
    compressed
}

const COMPRESSIONS: [Compression; 4] =
    [Compression::Gzip, Compression::Zstd, Compression::Xz, Compression::Bzip2];

fn open(bytes: &[u8]) -> Result<(Archive, Vec<String>), LayoutError> {
    let (dir, mut warnings) = (tempfile::tempdir().unwrap(), Vec::new());
    fs::write(dir.path().join("archive"), bytes).unwrap();
    let archive = Archive::open(&dir.path().join("archive"), Some(dir.path()), &mut warnings);
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "a file was written");
    Ok((archive?, warnings))
}

fn read(archive: &Archive, name: &str) -> Result<String, LayoutError> {
    Ok(String::from_utf8(archive.open_file(name)?.read_all(1 << 20)?.into()).unwrap())
}

#[test]
fn compressed_archives_are_read_even_in_several_parts() {
    let plain = tar(&[("./a/b", b"old"), ("c", &[b'c'; 3000]), ("a//b", b"new")]);
    let mut variants = vec![plain.clone(), [compress(Compression::Gzip, &plain), vec![0; 700]].concat()];
    for compression in COMPRESSIONS {
        variants.push(compress(compression, &plain));
        variants.push(plain.chunks(1500).flat_map(|part| compress(compression, part)).collect());
    }
    for bytes in variants {
        let (archive, _) = open(&bytes).unwrap();
        assert_eq!(read(&archive, "a/b").unwrap(), "new");
        assert_eq!(read(&archive, "c").unwrap().len(), 3000);
    }
}

#[test]
fn an_archive_that_ends_early_is_called_truncated() {
    let plain = tar(&[("a", &[1; 1024]), ("b", &[2; 700])]);
    // The second block of zeros at the end is optional.
    for length in (0..plain.len() - 512).step_by(64) {
        let error = open(&plain[..length]).unwrap_err().to_string();
        assert!(error.contains("truncated"), "{length}: {error}");
    }
    for compression in COMPRESSIONS {
        let whole = compress(compression, &plain);
        for length in 0..whole.len() {
            let error = open(&whole[..length]).unwrap_err().to_string();
            assert!(error.contains("truncated"), "{compression:?}, {length}: {error}");
        }
    }
}

#[test]
fn links_resolve_only_to_other_entries() {
    let mut outside = tempfile::NamedTempFile::new().unwrap();
    outside.write_all(b"outside").unwrap();
    let absolute = format!("-> {}", outside.path().display());
    let (archive, warnings) = open(&tar(&[
        ("one/layer", b"inside"),
        ("two/layer", b"-> ../one/layer"),
        ("three/layer", b"=> ./one/layer"),
        ("four", b"-> two"),
        ("absolute", absolute.as_bytes()),
        ("up", b"-> ../one/layer"),
        ("hard-up", b"=> ../one/layer"),
        ("circle", b"-> circle"),
        ("../escaped", b"outside"),
    ]))
    .unwrap();
    for name in ["two/layer", "three/layer", "four/layer"] {
        assert_eq!(read(&archive, name).unwrap(), "inside", "{name}");
    }
    for name in ["absolute", "up", "hard-up", "circle", "../escaped", "four/../../one/layer"] {
        assert!(matches!(read(&archive, name), Err(LayoutError::Outside(..))), "{name}");
    }
    assert!(matches!(read(&archive, "escaped"), Err(LayoutError::Missing(_))));
    assert_eq!(
        warnings,
        [r#"ignoring the archive entry "../escaped", because its path leads outside the archive"#]
    );
}

#[test]
fn other_files_are_named_for_what_they_are() {
    let mut long_name = Builder::new(Vec::new());
    let mut header = Header::new_gnu();
    header.set_size(0);
    long_name.append_data(&mut header, "a".repeat(2 << 20), &[][..]).unwrap();
    let mut flipped = compress(Compression::Gzip, &tar(&[("a", b"content")]));
    let checksum = flipped.len() - 8;
    flipped[checksum] ^= 1;
    for (bytes, cause) in [
        (b"PK\x03\x04".to_vec(), "zip file"),
        (b"\xff\xfem\0a\0".to_vec(), "PowerShell"),
        (compress(Compression::Gzip, &[b'x'; 600]), "not a tar archive"),
        (long_name.into_inner().unwrap(), "header exceeds 1 MiB"),
        (tar(&[("a", b"")]).repeat(2), "several tar archives"),
        (flipped, "decompression failed"),
    ] {
        let error = open(&bytes).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn no_changed_byte_causes_a_panic() {
    let plain = tar(&[("a", b"content"), ("b", b"-> a")]);
    for at in (0..512).chain(1024..1536) {
        for value in [0, b'7', b'L', b'S', b'x', 0x80, 0xff] {
            let mut bytes = plain.clone();
            bytes[at] = value;
            let block = &mut bytes[at / 512 * 512..][..512];
            let mut header = Header::from_byte_slice(block).clone();
            header.set_cksum();
            block.copy_from_slice(header.as_bytes());
            let content = open(&bytes).and_then(|(archive, _)| Ok(archive.open_file("b")?.size()));
            assert!(content.unwrap_or_default() < bytes.len() as u64, "byte {at} as {value}");
        }
    }
}
