//! Layouts on a real disk.

use std::fs;

use serde_json::json;
use tempfile::tempdir;
use trow_raft_types::{Algorithm, Digest};

use super::*;

fn blob(bytes: &[u8]) -> Blob {
    Blob { digest: Digest::of(Algorithm::Sha512, bytes), size: bytes.len() as u64 }
}

fn add(writer: &LayoutWriter, bytes: &[u8]) -> Blob {
    let mut partial = writer.begin(blob(bytes)).unwrap().unwrap();
    partial.append(bytes).unwrap();
    partial.finish().unwrap();
    blob(bytes)
}

#[test]
fn a_layout_is_read_only_after_a_writer_has_finished_it() {
    let dir = tempdir().unwrap();
    let writer = LayoutWriter::open(dir.path()).unwrap();
    writer.begin(blob(b"layer")).unwrap().unwrap().append(b"lay").unwrap();
    assert!(matches!(LayoutWriter::open(dir.path()), Err(LayoutError::InUse(_))));
    drop(writer);
    assert!(matches!(Layout::open(dir.path()), Err(LayoutError::Unfinished(_))));

    let writer = LayoutWriter::open(dir.path()).unwrap();
    let mut partial = writer.begin(blob(b"layer")).unwrap().unwrap();
    assert_eq!(partial.written(), 3);
    partial.append(b"er").unwrap();
    partial.finish().unwrap();
    writer.finish(&[], BlobList::default()).unwrap();
    Layout::open(dir.path()).unwrap().verify(blob(b"layer"), |_| ()).unwrap();
}

#[test]
fn wrong_bytes_get_no_name_and_are_not_kept() {
    let dir = tempdir().unwrap();
    let writer = LayoutWriter::open(dir.path()).unwrap();
    let mut partial = writer.begin(blob(b"right")).unwrap().unwrap();
    partial.append(b"wrong").unwrap();
    assert!(matches!(partial.finish(), Err(LayoutError::Corrupt(..))));
    assert!(!writer.has_file(blob(b"right")));
    let right = add(&writer, b"right");
    assert!(writer.begin(right).unwrap().is_none());
}

#[test]
fn a_directory_with_other_files_is_left_alone() {
    let dir = tempdir().unwrap();
    fs::write(dir.path().join(INDEX), "mine").unwrap();
    assert!(matches!(LayoutWriter::open(dir.path()), Err(LayoutError::NotEmpty(_))));
    assert!(matches!(Layout::open(dir.path()), Err(LayoutError::NoLayout(_))));
    assert!(matches!(Layout::open(&dir.path().join(INDEX)), Err(LayoutError::NoLayout(_))));
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
}

#[test]
fn a_repository_that_looks_like_a_host_keeps_its_name() {
    let bytes = br#"{"schemaVersion":2,"manifests":[]}"#;
    let manifest = Manifest::parse(blob(bytes).digest, None, bytes.to_vec().into()).unwrap();
    let (repo, tag) = ("example.com/app".parse().unwrap(), "v1".parse().ok());
    assert_eq!(Entry::new(&repo, tag.as_ref(), &manifest).name(), Ok(EntryName { repo: Some(repo), tag }));
}

#[test]
fn a_cached_image_that_an_earlier_version_exported_is_not_assumed_to_be_public() {
    let visibility =
        |repo: &str| Entry::from_descriptor(&repo.parse().unwrap(), None, "", blob(b"")).visibility();
    assert_eq!(visibility("f/quay.io/team/app"), Some(trow_raft_types::Visibility::Restricted));
    assert_eq!(visibility("f/imported_from/quay.io/team/app"), None);
}

#[test]
fn a_layer_with_an_address_is_foreign_and_a_subject_is_not() {
    let [config, layer, subject] = [b"c", b"l", b"s"].map(|bytes| blob(bytes));
    let image = json!({
        "schemaVersion": 2,
        "config": { "digest": config.digest, "size": 1 },
        "layers": [{ "digest": layer.digest, "size": 1, "urls": ["https://example.com/layer"] }],
        "subject": { "digest": subject.digest, "size": 1 },
    })
    .to_string();
    let manifest = Manifest::parse(blob(image.as_bytes()).digest, None, image.into()).unwrap();
    assert_eq!((manifest.blobs, manifest.foreign_layers), (vec![config], vec![layer]));
}

#[test]
fn a_list_is_read_back_and_a_wrong_line_is_named() {
    let dir = tempdir().unwrap();
    let path = dir.path().join("list");
    let list = BlobList([(blob(b"").digest, "team/app".parse().unwrap())].into());
    list.write(&path).unwrap();
    assert_eq!(BlobList::read(&path).unwrap(), list);
    fs::write(&path, fs::read_to_string(&path).unwrap() + "team/app@sha256:0").unwrap();
    assert!(BlobList::read(&path).unwrap_err().to_string().contains("line 3"));
}
