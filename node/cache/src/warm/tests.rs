//! Warming the cache from fake upstreams.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::json;
use trow_api_admin::types::platform::Platform;
use trow_api_oci::upstreams::{PulledBlob, UpstreamList};
use trow_raft_types::Evidence;

use super::*;

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const INDEX: &str = "application/vnd.oci.image.index.v1+json";

/// What the upstreams have, and which blobs were read to the end.
#[derive(Default)]
struct FakeUpstreams {
    manifests: BTreeMap<String, (&'static str, Bytes)>,
    blobs: BTreeMap<Digest, Bytes>,
    read: Arc<Mutex<BTreeSet<Digest>>>,
    most: Arc<Mutex<(usize, usize)>>,
    stale: Option<String>,
}

impl FakeUpstreams {
    fn blob(&mut self, text: &str) -> serde_json::Value {
        let bytes = Bytes::from(text.to_owned());
        let digest = Digest::sha256(&bytes);
        self.blobs.insert(digest, bytes);
        json!({"mediaType": "application/octet-stream", "digest": digest.to_string(), "size": text.len()})
    }

    fn put(&mut self, media: &'static str, tag: Option<&str>, document: &serde_json::Value) -> Digest {
        let bytes = Bytes::from(document.to_string());
        let digest = Digest::sha256(&bytes);
        self.manifests.insert(digest.to_string(), (media, bytes.clone()));
        if let Some(tag) = tag {
            self.manifests.insert(tag.to_owned(), (media, bytes));
        }
        digest
    }

    fn image(&mut self, tag: Option<&str>, layers: &[&str]) -> Digest {
        let config = self.blob(&format!("config of {layers:?}"));
        let layers: Vec<_> = layers.iter().map(|layer| self.blob(layer)).collect();
        let document = json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": layers});
        self.put(MANIFEST, tag, &document)
    }

    fn index(&mut self, tag: &str, images: &[(Digest, serde_json::Value)]) -> Digest {
        let entry = |(digest, platform): &(Digest, serde_json::Value)| {
            let size = self.manifests[&digest.to_string()].1.len();
            let mut entry = json!({"mediaType": MANIFEST, "digest": digest.to_string(), "size": size});
            if !platform.is_null() {
                entry["platform"] = platform.clone();
            }
            entry
        };
        let entries: Vec<_> = images.iter().map(entry).collect();
        self.put(INDEX, Some(tag), &json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": entries}))
    }
}

impl Upstreams for FakeUpstreams {
    fn requires_auth(&self, _: &UpstreamName) -> bool {
        false
    }

    fn manifest<'a>(
        &'a self,
        _: &'a UpstreamName,
        reference: &'a Reference,
        _: bool,
    ) -> BoxFuture<'a, Result<PulledManifest, PullError>> {
        Box::pin(async move {
            let (media, bytes) = self.manifests.get(&reference.to_string()).ok_or(PullError::NotFound)?;
            Ok(PulledManifest {
                cooldown: None,
                digest: Digest::sha256(bytes),
                media_type: (*media).to_owned(),
                size: bytes.len() as u64,
                bytes: Some(bytes.clone()),
                index: 0,
                stale: self.stale.clone(),
            })
        })
    }

    fn blob_size<'a>(
        &'a self,
        _: &'a UpstreamName,
        digest: &'a Digest,
    ) -> BoxFuture<'a, Result<u64, PullError>> {
        Box::pin(
            async move { self.blobs.get(digest).map(|bytes| bytes.len() as u64).ok_or(PullError::NotFound) },
        )
    }

    fn blob<'a>(
        &'a self,
        _: &'a UpstreamName,
        digest: &'a Digest,
        range: &'a (dyn Fn(u64) -> Option<std::ops::Range<u64>> + Send + Sync),
    ) -> BoxFuture<'a, Result<PulledBlob, PullError>> {
        Box::pin(async move {
            let bytes = self.blobs.get(digest).cloned().ok_or(PullError::NotFound)?;
            let size = bytes.len() as u64;
            let range = range(size).ok_or(PullError::Range { size })?;
            let (read, most, digest) = (self.read.clone(), self.most.clone(), *digest);
            {
                let mut most = most.lock();
                most.0 += 1;
                most.1 = most.1.max(most.0);
            }
            let body = stream::unfold(Some(bytes), move |left| {
                let (read, most) = (read.clone(), most.clone());
                async move {
                    // So that other pulls run in between.
                    tokio::task::yield_now().await;
                    match left {
                        Some(bytes) if bytes.starts_with(b"broken") => {
                            Some((Err(std::io::Error::other("it broke")), None))
                        }
                        Some(bytes) if !bytes.is_empty() => Some((Ok(bytes), Some(Bytes::new()))),
                        _ => {
                            read.lock().insert(digest);
                            most.lock().0 -= 1;
                            None
                        }
                    }
                }
            });
            Ok(PulledBlob { size, range, body: Box::pin(body) })
        })
    }

    fn tags<'a>(
        &'a self,
        _: &'a UpstreamName,
        _: Option<usize>,
        _: Option<&'a str>,
    ) -> BoxFuture<'a, Result<UpstreamList, PullError>> {
        Box::pin(async move { Err(PullError::NotFound) })
    }

    fn referrers<'a>(
        &'a self,
        _: &'a UpstreamName,
        _: &'a Digest,
        _: Option<&'a str>,
    ) -> BoxFuture<'a, Result<UpstreamList, PullError>> {
        Box::pin(async move { Err(PullError::NotFound) })
    }

    fn make_durable<'a>(
        &'a self,
        _: &'a UpstreamName,
        _: &'a Digest,
    ) -> BoxFuture<'a, Option<(u64, Vec<Evidence>)>> {
        Box::pin(async move { None })
    }
}

/// The last event for each image.
async fn warmed(fake: FakeUpstreams, images: &[&str], wanted: Platforms) -> BTreeMap<String, WarmEvent> {
    let images = images.iter().map(|image| image.parse::<UpstreamImage>().unwrap().into()).collect();
    let said: Vec<WarmEvent> = Warmer::new(Arc::new(fake)).warm(images, wanted).collect().await;
    let last = said.into_iter().filter_map(|event| match &event {
        WarmEvent::Done { image, .. } | WarmEvent::Failed { image, .. } => Some((image.clone(), event)),
        _ => None,
    });
    last.collect()
}

fn platforms(text: &[&str]) -> Platforms {
    Platforms::Only(text.iter().map(|text| text.parse().unwrap()).collect())
}

fn for_platform(os: &str, architecture: &str, variant: Option<&str>) -> serde_json::Value {
    json!({"os": os, "architecture": architecture, "variant": variant})
}

#[tokio::test]
async fn an_image_that_fails_stops_no_other() {
    let mut fake = FakeUpstreams::default();
    let good = fake.image(Some("good"), &["one", "two"]);
    fake.image(Some("bad"), &["broken", "three"]);
    let read = fake.read.clone();
    let said = warmed(fake, &["app:good", "app:bad", "app:none"], Platforms::All).await;
    let done = WarmEvent::Done {
        stale: None,
        image: "docker.io/library/app:good".to_owned(),
        digest: good.to_string(),
        blobs: 3,
        bytes: 6 + r#"config of ["one", "two"]"#.len() as u64,
    };
    assert_eq!(said["docker.io/library/app:good"], done);
    let error = |image: &str| match &said[image] {
        WarmEvent::Failed { error, .. } => error.clone(),
        other => panic!("{other:?}"),
    };
    assert!(error("docker.io/library/app:bad").ends_with("interrupted: it broke"));
    assert_eq!(error("docker.io/library/app:none"), PullError::NotFound.to_string());
    assert!(read.lock().contains(&Digest::sha256(b"two")));
}

#[tokio::test]
async fn an_image_that_may_be_old_is_said_to_be() {
    let mut fake =
        FakeUpstreams { stale: Some("upstream docker.io: 500".to_owned()), ..FakeUpstreams::default() };
    fake.image(Some("old"), &["one"]);
    let said = warmed(fake, &["app:old"], Platforms::All).await;
    match &said["docker.io/library/app:old"] {
        WarmEvent::Done { stale, .. } => assert_eq!(stale.as_deref(), Some("upstream docker.io: 500")),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn of_an_index_what_is_asked_for_is_pulled() {
    for (wanted, layers) in [
        (platforms(&["linux/amd64"]), &["amd64", "any"][..]),
        (platforms(&["linux/arm"]), &["v6", "v7", "any"]),
        (platforms(&["linux/arm/v7", "linux/amd64"]), &["v7", "amd64", "any"]),
        (Platforms::All, &["amd64", "v6", "v7", "any", "windows"]),
    ] {
        let mut fake = FakeUpstreams::default();
        let image = |fake: &mut FakeUpstreams, name| fake.image(None, &[name]);
        let images = [
            (image(&mut fake, "amd64"), for_platform("linux", "amd64", None)),
            (image(&mut fake, "v6"), for_platform("linux", "arm", Some("v6"))),
            (image(&mut fake, "v7"), for_platform("linux", "arm", Some("v7"))),
            (image(&mut fake, "windows"), for_platform("windows", "amd64", None)),
            (image(&mut fake, "any"), json!(null)),
        ];
        fake.index("multi", &images);
        let read = fake.read.clone();
        let said = warmed(fake, &["app:multi"], wanted).await;
        assert!(matches!(said["docker.io/library/app:multi"], WarmEvent::Done { .. }), "{said:?}");
        let read = read.lock();
        for layer in ["amd64", "v6", "v7", "any", "windows"] {
            assert_eq!(read.contains(&Digest::sha256(layer.as_bytes())), layers.contains(&layer), "{layer}");
        }
    }
    let mut fake = FakeUpstreams::default();
    let image = fake.image(None, &["amd64"]);
    fake.index("multi", &[(image, for_platform("linux", "amd64", None))]);
    let said = warmed(fake, &["app:multi"], platforms(&["linux/s390x"])).await;
    let error = format!("{:?}", said["docker.io/library/app:multi"]);
    assert!(error.contains("no image for linux/s390x; available: linux/amd64"), "{error}");
}

#[tokio::test]
async fn no_more_than_a_bounded_number_of_blobs_is_under_way() {
    let mut fake = FakeUpstreams::default();
    let layers: Vec<String> = (0..60).map(|layer| format!("layer {layer}")).collect();
    for (tag, layers) in ["a", "b", "c"].iter().zip(layers.chunks(20)) {
        fake.image(Some(tag), &layers.iter().map(String::as_str).collect::<Vec<_>>());
    }
    let (read, most) = (fake.read.clone(), fake.most.clone());
    let said = warmed(fake, &["app:a", "app:b", "app:c"], Platforms::All).await;
    assert!(said.values().all(|event| matches!(event, WarmEvent::Done { .. })), "{said:?}");
    assert_eq!(read.lock().len(), 63);
    let (now, most) = *most.lock();
    assert_eq!(now, 0);
    assert!((2..=BLOB_CONCURRENCY).contains(&most), "{most}");
}

#[test]
fn images_are_named_as_a_kubelet_names_them() {
    let digest = Digest::sha256(b"");
    for (text, name) in [
        ("nginx", "docker.io/library/nginx:latest".to_owned()),
        ("nginx:1", "docker.io/library/nginx:1".to_owned()),
        ("acme/app", "docker.io/acme/app:latest".to_owned()),
        ("localhost/app", "localhost/app:latest".to_owned()),
        ("localhost:5001/a/b:c", "localhost:5001/a/b:c".to_owned()),
        ("registry.k8s.io/pause:3.10", "registry.k8s.io/pause:3.10".to_owned()),
        (&format!("quay.io/a/b:1@{digest}"), format!("quay.io/a/b@{digest}")),
    ] {
        assert_eq!(text.parse::<UpstreamImage>().unwrap().to_string(), name);
    }
    for bad in ["", "UPPER", "a:", "a@sha256:0", "quay.io/", ":tag", "a b", "a:b:c", "http://quay.io/a"] {
        assert!(bad.parse::<UpstreamImage>().is_err(), "{bad:?}");
    }
    for bad in ["linux", "linux/", "linux/a/b/c", "", "Linux/amd64"] {
        assert!(bad.parse::<Platform>().is_err(), "{bad:?}");
    }
}
