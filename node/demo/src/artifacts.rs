//! The Helm chart, the model and the SBOMs.

use std::net::SocketAddr;

use serde_json::json;

use crate::content::{Blob, Manifest, archive, filler};
use crate::images::Image;
use crate::{MAIN_REPOSITORY, findings};

const TITLE: &str = "org.opencontainers.image.title";
const DESCRIPTION: &str = "org.opencontainers.image.description";

pub(crate) fn chart(registry: SocketAddr) -> Manifest {
    let description = "Installs the checkout service";
    // JSON is also YAML.
    let metadata = json!({
        "apiVersion": "v2", "name": "checkout", "version": "1.2.0", "appVersion": "2.14.1", "description": description,
    })
    .to_string();
    let values = format!("replicas: 3\nimage:\n  repository: {registry}/{MAIN_REPOSITORY}\n  tag: 2.14.1\n");
    let readme = "# Checkout\n\nA sample chart without templates.\n\n\
                  | Value | Default |\n|---|---|\n| `replicas` | 3 |\n| `image.tag` | 2.14.1 |\n";
    let files = archive(&[
        ("checkout/Chart.yaml", metadata.as_bytes()),
        ("checkout/values.yaml", values.as_bytes()),
        ("checkout/README.md", readme.as_bytes()),
    ]);
    Manifest::new(
        Blob::new("application/vnd.cncf.helm.config.v1+json", metadata),
        vec![Blob::new("application/vnd.cncf.helm.chart.content.v1.tar+gzip", trow_scan::compress(&files))],
        json!({ "annotations": { DESCRIPTION: description } }),
    )
}

/// Returns a model in the ModelPack format.
pub(crate) fn model() -> Manifest {
    let weights = Blob::new("application/vnd.cncf.model.weight.v1.raw", filler("weights", 8_000_000))
        .annotated("org.cncf.model.filepath", "ranker.safetensors");
    let config = json!({
        "descriptor": { "name": "ranker" },
        "config": { "architecture": "transformer", "format": "safetensors", "paramSize": "4M", "precision": "float16" },
        "modelfs": { "type": "layers", "diffIds": [weights.digest] },
    });
    Manifest::new(
        Blob::new("application/vnd.cncf.model.config.v1+json", config.to_string()),
        vec![weights],
        json!({
            "artifactType": "application/vnd.cncf.model.manifest.v1+json",
            "annotations": { DESCRIPTION: "Ranks search results" },
        }),
    )
}

/// Returns an SBOM that is attached to `image`.
pub(crate) fn sbom(image: &Image) -> Manifest {
    let kind = "application/vnd.cyclonedx+json";
    Manifest::new(
        Blob::new("application/vnd.oci.empty.v1+json", "{}"),
        vec![Blob::new(kind, findings::sbom(image.stack)).annotated(TITLE, "sbom.cdx.json")],
        json!({ "artifactType": kind, "subject": image.manifest.file.descriptor }),
    )
}
