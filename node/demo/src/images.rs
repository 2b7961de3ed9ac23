//! The container images.

use serde_json::{Value, json};

use crate::MAIN_REPOSITORY;
use crate::content::{Blob, IMAGE_CONFIG, Manifest, archive, filler};

/// An image, and how it is published.
pub(crate) struct Image {
    pub(crate) repo: String,
    pub(crate) tags: Vec<&'static str>,
    pub(crate) manifest: Manifest,
    /// Whether it gets a signature and an SBOM.
    pub(crate) is_signed: bool,
    /// Its kinds of packages, which select the sample findings.
    pub(crate) stack: Stack,
}

/// The packages of an image.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stack {
    /// Only the operating system.
    Base,
    /// With outdated dependencies.
    Outdated,
    /// With the dependencies updated.
    Updated,
}

/// A build step, the text that determines its layer's content, and the layer's size.
type Step<'s> = (&'s str, &'s str, usize);

/// The build time of all images. It is fixed, so that their digests are.
const BUILT: &str = "2026-12-30T09:41:00Z";
const BASE: Step<'static> = ("ADD rootfs.tar /", "base", 3_800_000);
const RUNTIME: Step<'static> = ("RUN install-packages runtime", "runtime", 5_400_000);

/// The releases of the main repository, oldest first, with their commits.
pub(crate) const RELEASES: [(&str, &str, Stack); 3] = [
    ("2.13.2", "7c41e09", Stack::Outdated),
    ("2.14.0", "b85d3fa", Stack::Outdated),
    ("2.14.1", "e2a96c4", Stack::Updated),
];
/// The tag of an unsigned build in the main repository.
pub(crate) const UNSIGNED: &str = "pr-427";
pub(crate) const INFERENCE: (&str, &str) = ("ml/inference", "1.8.3");

/// Returns the images of the main repository in the order of their pushes.
pub(crate) fn shop() -> impl Iterator<Item = Image> {
    let builds = ["pr-418", "pr-421", UNSIGNED].into_iter().map(|tag| Image {
        repo: MAIN_REPOSITORY.to_owned(),
        tags: vec![tag],
        manifest: checkout("amd64", tag, Stack::Updated),
        is_signed: false,
        stack: Stack::Updated,
    });
    builds.chain(RELEASES.into_iter().map(|(version, commit, stack)| {
        let annotations = json!({
            "org.opencontainers.image.source": "https://git.example.com/shop/checkout",
            "org.opencontainers.image.revision": commit,
        });
        let platforms = ["amd64", "arm64"].map(|architecture| checkout(architecture, version, stack));
        Image {
            repo: MAIN_REPOSITORY.to_owned(),
            tags: vec![version, "stable"],
            manifest: Manifest::index(platforms.into(), json!({ "annotations": annotations })),
            is_signed: true,
            stack,
        }
    }))
}

fn checkout(architecture: &str, version: &str, stack: Stack) -> Manifest {
    let dependencies = if stack == Stack::Outdated { "dependencies 1" } else { "dependencies 2" };
    let steps = [
        BASE,
        RUNTIME,
        ("RUN npm ci --omit=dev", dependencies, 1_900_000),
        ("COPY dist/ /app/", version, 400_000),
    ];
    build(architecture, &steps, "Takes orders and payments for the web shop")
}

pub(crate) fn inference() -> Image {
    let manifest =
        build("amd64", &[BASE, RUNTIME, ("COPY serve/ /app/", "serve", 900_000)], "Serves the ranking model");
    let (repo, tags) = (INFERENCE.0.to_owned(), vec![INFERENCE.1]);
    Image { repo, tags, manifest, is_signed: false, stack: Stack::Outdated }
}

pub(crate) fn base() -> Manifest {
    build("amd64", &[("ADD rootfs.tar /", "upstream", 2_100_000)], "A base image")
}

fn build(architecture: &str, steps: &[Step<'_>], description: &str) -> Manifest {
    let layer = |(_, seed, size): &Step<'_>| {
        let content = filler(&format!("{seed} for {architecture}"), *size);
        Blob::new("application/vnd.oci.image.layer.v1.tar", archive(&[(&format!("{seed}.txt"), &content)]))
    };
    let layers: Vec<Blob> = steps.iter().map(layer).collect();
    let config = json!({
        "os": "linux",
        "architecture": architecture,
        "created": BUILT,
        "config": {
            "User": "65532",
            "WorkingDir": "/app",
            "ExposedPorts": { "8080/tcp": {} },
            "Labels": { "org.opencontainers.image.description": description },
        },
        "rootfs": { "type": "layers", "diff_ids": Vec::from_iter(layers.iter().map(|layer| layer.digest)) },
        "history": Value::from_iter(steps.iter().map(|(step, ..)| json!({ "created_by": step }))),
    });
    let mut manifest = Manifest::new(Blob::new(IMAGE_CONFIG, config.to_string()), layers, json!({}));
    manifest.file.descriptor["platform"] = json!({ "os": "linux", "architecture": architecture });
    manifest
}
