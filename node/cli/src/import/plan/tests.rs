//! Names and order, for layouts as other programs write them.

use std::path::Path;

use serde_json::{Value, json};
use trow_layout::{Blob, BlobList, LayoutWriter, Source, open_source};
use trow_raft_types::Digest;

use super::*;

/// Adds an index with these fields, and returns its descriptor.
fn add_index(writer: &LayoutWriter, mut fields: serde_json::Value) -> serde_json::Value {
    fields["mediaType"] = json!("application/vnd.oci.image.index.v1+json");
    let bytes = fields.to_string().into_bytes();
    let blob = Blob { digest: Digest::sha256(&bytes), size: bytes.len() as u64 };
    let mut partial = writer.begin(blob).unwrap().unwrap();
    partial.append(&bytes).unwrap();
    partial.finish().unwrap();
    json!({ "mediaType": fields["mediaType"], "digest": blob.digest, "size": blob.size })
}

/// The plan for an index, its child, its SBOM, the SBOM's signature, and another image. Only the index and the other
/// image have names.
fn plan(index_name: &str, other_name: &str, naming: &Naming) -> Result<Repositories, Failure> {
    let dir = tempfile::tempdir().unwrap();
    let writer = LayoutWriter::open(dir.path()).unwrap();
    let child = add_index(&writer, json!({ "manifests": [] }));
    let index = add_index(&writer, json!({ "manifests": [child] }));
    let sbom = add_index(&writer, json!({ "subject": index }));
    let signature = add_index(&writer, json!({ "subject": sbom }));
    let other = add_index(&writer, json!({}));
    let named = |mut entry: Value, name: &str| {
        entry["annotations"] = json!({ "org.opencontainers.image.ref.name": name });
        entry
    };
    let entries = [signature, sbom, child, named(index, index_name), named(other, other_name)];
    writer.finish(&entries.map(|entry| serde_json::from_value(entry).unwrap()), BlobList::default()).unwrap();
    read_dir(dir.path(), naming)
}

fn read_dir(dir: &Path, naming: &Naming) -> Result<Repositories, Failure> {
    let Source { layout, entries, .. } = open_source(dir, None).unwrap();
    read(&layout, entries, naming)
}

fn repo(name: &str) -> RepoName {
    name.parse().unwrap()
}

#[test]
fn entries_without_a_name_follow_their_image_and_an_index_comes_last() {
    let plan = plan("a:v1", "b:v1", &Naming::default()).unwrap();
    let groups = plan[&repo("a")].children_first();
    assert_eq!(groups.iter().map(Vec::len).collect::<Vec<_>>(), [3, 1]);
    assert_eq!(groups[1][0].children.len(), 1);
    assert_eq!(plan[&repo("b")].manifests.len(), 1);
}

#[test]
fn one_repository_can_be_chosen_and_renamed() {
    let naming =
        Naming { only: vec![repo("a")], into: Some(repo("c")), tag: "new".parse().ok(), ..Naming::default() };
    let plan = plan("a:v1", "b:v1", &naming).unwrap();
    assert_eq!(plan.len(), 1);
    assert_eq!(plan[&repo("c")].tags.keys().map(Tag::as_str).collect::<Vec<_>>(), ["new"]);
}

#[test]
fn names_are_never_guessed() {
    let into = || Naming { into: Some(repo("c")), ..Naming::default() };
    for (index, other, naming, said) in [
        ("a:v1", "v2", Naming::default(), "no repository name for v2"),
        ("a:v1", "b:v1", into(), "would mix the repositories a, b"),
        ("v1", "v1", into(), "the tag v1 to both"),
        ("v1", "v2", Naming { tag: "new".parse().ok(), ..into() }, "the layout has 2"),
        ("a:v1", "b:v1", Naming { only: vec![repo("d")], ..into() }, "no repository d"),
        ("a:v1", "f/b:v1", Naming::default(), "does not have the form f/<registry>/<repository>"),
        ("a:v1", "b/../c:v1", Naming::default(), "index.json is not valid"),
    ] {
        let error = plan(index, other, &naming).unwrap_err().to_string();
        assert!(error.contains(said), "{error}");
    }
}

#[test]
fn the_signature_of_a_platform_belongs_to_the_repository_whose_index_lists_it() {
    let dir = tempfile::tempdir().unwrap();
    let writer = LayoutWriter::open(dir.path()).unwrap();
    let platform = add_index(&writer, json!({ "manifests": [] }));
    let index = add_index(&writer, json!({ "manifests": [platform] }));
    let signature = add_index(&writer, json!({ "subject": platform }));
    let entries =
        [("a", &index), ("b", &index), ("b", &signature), ("signatures", &signature)].map(|(repo, entry)| {
            let mut entry = entry.clone();
            entry["annotations"] = json!({ "io.trow.repository": repo });
            serde_json::from_value(entry).unwrap()
        });
    writer.finish(&entries, BlobList::default()).unwrap();
    let plan = read_dir(dir.path(), &Naming { only: vec![repo("a")], ..Naming::default() }).unwrap();
    assert_eq!(plan.keys().map(RepoName::as_str).collect::<Vec<_>>(), ["a", "signatures"]);
}

#[test]
fn upstream_names_are_kept_on_request_or_if_they_name_the_cache() {
    let upstream =
        Naming { upstream: true, own_hosts: ["trow.internal".parse().unwrap()].into(), ..Naming::default() };
    for (name, naming, expected) in [
        ("docker.io/library/nginx:1", &Naming::default(), "library/nginx"),
        ("f/docker.io/nginx:1", &Naming::default(), "f/imported_from/docker.io/library/nginx"),
        ("nginx:1", &upstream, "f/imported_from/docker.io/library/nginx"),
        ("registry.example.com:5000/a:1", &upstream, "f/imported_from/registry.example.com__5000/a"),
        ("trow.example.com/f/quay.io/a/b:1", &upstream, "f/imported_from/quay.io/a/b"),
        ("trow.internal/team/app:1", &upstream, "team/app"),
    ] {
        let plan = plan(name, &name.replace(":1", ":2"), naming).unwrap();
        assert_eq!(plan.keys().map(RepoName::as_str).collect::<Vec<_>>(), [expected]);
    }
}
