//! Sources in the formats of other tools. The `air_gap` scenarios use the tools themselves.

use std::fs;

use serde_json::json;
use trow_raft_types::Digest;

use super::*;
use crate::archive::Compression;
use crate::archive::tests::{compress, tar};

const IMAGE: &str = "application/vnd.oci.image.manifest.v1+json";
const VERSION: &[u8] = br#"{"imageLayoutVersion":"1.0.0"}"#;

fn open(files: &[(&str, &[u8])]) -> Result<Source, LayoutError> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, tar(files)).unwrap();
    open_source(file.path(), None)
}

fn descriptor(media_type: &str, content: &str) -> Value {
    json!({ "mediaType": media_type, "digest": Digest::sha256(content.as_bytes()), "size": content.len() })
}

fn blob_name(content: &str) -> String {
    format!("blobs/sha256/{}", Digest::sha256(content.as_bytes()).hex())
}

/// Returns Docker's `manifest.json` and config for an image whose only layer is `layer`, in the file `name`.
fn saved(name: &str) -> (String, String) {
    let list =
        json!([{ "Config": "config.json", "RepoTags": ["nginx:1", "quay.io/team/web:2"], "Layers": [name] }]);
    (list.to_string(), json!({ "rootfs": { "diff_ids": [Digest::sha256(b"layer")] } }).to_string())
}

fn open_saved(name: &str, layer: &[u8]) -> Result<Source, LayoutError> {
    let (list, config) = saved(name);
    open(&[("a/layer.tar", layer), ("config.json", config.as_bytes()), ("manifest.json", list.as_bytes())])
}

#[test]
fn dockers_older_format_gets_a_manifest_and_full_names() {
    for (layer, suffix) in [(b"layer".to_vec(), "tar"), (compress(Compression::Gzip, b"layer"), "tar+gzip")] {
        let Source { layout, entries, .. } = open_saved("a/layer.tar", &layer).unwrap();
        let name =
            |entry: &Entry| format!("{}/{}", entry.host().unwrap(), entry.name().unwrap().repo.unwrap());
        assert_eq!(
            entries.iter().map(name).collect::<Vec<_>>(),
            ["docker.io/library/nginx", "quay.io/team/web"]
        );
        let manifest: Value =
            serde_json::from_slice(&layout.manifest_bytes(entries[0].file()).unwrap()).unwrap();
        assert_eq!(
            manifest["layers"][0]["mediaType"],
            format!("application/vnd.oci.image.layer.v1.{suffix}")
        );
        assert_eq!(layout.content(&Digest::sha256(&layer)).unwrap().read_all(100).unwrap(), layer);
    }
}

#[test]
fn a_layer_that_does_not_match_dockers_config_is_corrupt() {
    for layer in [b"other".to_vec(), compress(Compression::Gzip, b"other")] {
        assert!(matches!(open_saved("a/layer.tar", &layer), Err(LayoutError::Corrupt(..))));
    }
}

#[test]
fn a_path_in_dockers_manifest_cannot_leave_a_directory() {
    let root = tempfile::tempdir().unwrap();
    let (dir, outside) = (root.path().join("saved"), root.path().join("outside"));
    fs::create_dir(&dir).unwrap();
    fs::write(&outside, "layer").unwrap();
    std::os::unix::fs::symlink(&outside, dir.join("link")).unwrap();
    for name in ["../outside", "link", outside.to_str().unwrap()] {
        let (list, config) = saved(name);
        fs::write(dir.join("manifest.json"), list).unwrap();
        fs::write(dir.join("config.json"), config).unwrap();
        assert!(matches!(open_source(&dir, None), Err(LayoutError::Outside(..))), "{name}");
    }
}

#[test]
fn unknown_media_types_and_digest_algorithms_are_ignored_with_a_warning() {
    let unknown_algorithm = json!({ "mediaType": IMAGE, "digest": "blake3:00", "size": 1 });
    let index = json!({ "manifests": [descriptor("application/xml", "<a/>"), descriptor(IMAGE, "{}"), unknown_algorithm] });
    let index = format!("\u{feff}{index}");
    // The layout is in a directory, next to the metadata that macOS adds.
    let files = [
        ("images/._oci-layout", &b""[..]),
        ("images/oci-layout", VERSION),
        ("images/index.json", index.as_bytes()),
    ];
    let Source { entries, warnings, .. } = open(&files).unwrap();
    assert_eq!(entries.len(), 1);
    assert!(
        warnings[0].contains("application/xml") && warnings[1].contains("algorithm \"blake3\""),
        "{warnings:?}"
    );
}

#[test]
fn an_archive_without_one_clear_root_is_rejected() {
    assert!(matches!(open(&[("etc/passwd", b"")]), Err(LayoutError::NoImages(_))));
    let error = open(&[("a/oci-layout", VERSION), ("b/c/manifest.json", b"[]")]).unwrap_err();
    assert!(error.to_string().contains("both a/ and b/c/"), "{error}");
}

#[test]
fn only_other_tools_may_omit_a_platform_without_saying_so() {
    let image = |config| json!({ "mediaType": IMAGE, "config": descriptor("config", config) }).to_string();
    let (whole, without_config, absent) = (image("here"), image("not here"), image("nor here"));
    let child = |image: &str, architecture: &str| {
        let mut child = descriptor(IMAGE, image);
        child["platform"] = json!({ "os": "linux", "architecture": architecture });
        child
    };
    let absent_platforms = |children: &[Value], annotations: Value| {
        let index = json!({ "schemaVersion": 2, "manifests": children }).to_string();
        let mut entry = descriptor("application/vnd.oci.image.index.v1+json", &index);
        entry["annotations"] = annotations;
        let top = json!({ "manifests": [entry] }).to_string();
        let blobs = [&index, &whole, &without_config, "here"].map(|content| (blob_name(content), content));
        let mut files = vec![("oci-layout", VERSION), ("index.json", top.as_bytes())];
        files.extend(blobs.iter().map(|(name, content)| (name.as_str(), content.as_bytes())));
        let Source { layout, entries, .. } = open(&files).unwrap();
        layout.drop_absent_children(&entries[0], &mut layout.manifest(entries[0].file(), None).unwrap())
    };
    let children = [child(&whole, "amd64"), child(&without_config, "arm64"), child(&absent, "s390x")];
    assert_eq!(absent_platforms(&children, Value::Null).unwrap(), ["linux/arm64", "linux/s390x"]);
    assert!(absent_platforms(&children, json!({ "io.trow.repository": "app" })).unwrap().is_empty());
    let error = absent_platforms(&children[1..], Value::Null).unwrap_err();
    assert!(error.to_string().contains("none of this index's platforms"), "{error}");
}

/// Opens a layout with these images, each as its config's content and its annotations, and with further `files`.
fn open_images(images: &[(&str, Value)], files: &[(&str, &[u8])]) -> Source {
    let manifest = |config| json!({ "mediaType": IMAGE, "config": descriptor("config", config) }).to_string();
    let manifests: Vec<_> = images.iter().map(|(config, _)| manifest(config)).collect();
    let mut entries: Vec<_> = manifests.iter().map(|manifest| descriptor(IMAGE, manifest)).collect();
    entries.iter_mut().zip(images).for_each(|(entry, image)| entry["annotations"] = image.1.clone());
    let index = json!({ "manifests": entries }).to_string();
    let names: Vec<_> = manifests.iter().map(|manifest| blob_name(manifest)).collect();
    let blobs = names.iter().zip(&manifests).map(|(name, manifest)| (name.as_str(), manifest.as_bytes()));
    open(&blobs.chain([("index.json", index.as_bytes())]).chain(files.iter().copied()).collect::<Vec<_>>())
        .unwrap()
}

#[test]
fn haulers_attachments_follow_the_image_of_their_name_even_without_the_layout_marker() {
    let versions =
        [("dev.cosignproject.cosign", ("oci-layout", VERSION)), ("dev.hauler", ("manifest.json", b"[]"))];
    for (prefix, file) in versions {
        let named =
            |name, kind| json!({ "io.containerd.image.name": name, "kind": format!("{prefix}/{kind}") });
        let images = [
            ("signature", named("quay.io/web:1", "sigs")),
            ("web 1", named("quay.io/web:1", "image")),
            ("web 2", named("quay.io/web:2", "image")),
            ("sbom", named("quay.io/web:2", "sboms")),
            ("bundle", named("quay.io/web:2", "referrers/abc")),
            ("orphan", named("quay.io/db:1", "sigs")),
            ("web 1", named("quay.io/web:latest", "image")),
            ("earlier", named("quay.io/web:latest", "sigs")),
        ];
        let Source { entries, warnings, .. } = open_images(&images, &[file]);
        let digest = |at: usize| entries[at].file().digest;
        let expected = [
            "quay.io/web:1".to_owned(),
            "quay.io/web:2".to_owned(),
            format!("quay.io/web@{}", digest(2)),
            "quay.io/web:latest".to_owned(),
            format!("quay.io/web:sha256-{}.sig", digest(0).hex()),
            format!("quay.io/web:sha256-{}.sbom", digest(1).hex()),
        ];
        assert_eq!(entries.iter().flat_map(Entry::reference).collect::<Vec<_>>(), expected);
        assert!(
            matches!(&warnings[..], [a, b] if a.contains("quay.io/db:1") && b.contains("another one")),
            "{warnings:?}"
        );
    }
}

#[test]
fn an_image_that_only_dockers_manifest_lists_is_named_in_a_warning() {
    let list = json!([{ "Config": blob_name("web"), "RepoTags": ["web:1"] }, { "Config": blob_name("db") }]);
    let list = list.to_string();
    let files = [("oci-layout", VERSION), ("manifest.json", list.as_bytes())];
    let Source { warnings, .. } = open_images(&[("web", Value::Null)], &files);
    assert!(
        warnings.len() == 1 && warnings[0].contains(&Digest::sha256(b"db").hex().to_string()[..12]),
        "{warnings:?}"
    );
}
