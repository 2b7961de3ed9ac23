//! Types for `image/contents`. All text comes from the artifact, and must be treated as untrusted.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The response to `GET image/contents`. All fields are null for other kinds of artifacts.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ArtifactContents {
    /// The contents of a Helm chart.
    pub chart: Option<Chart>,
    /// The properties of a model.
    pub model: Option<Model>,
    /// The packages of an SBOM.
    pub sbom: Option<Sbom>,
    /// The reason that some or all of the contents could not be read.
    pub problem: Option<String>,
}

/// A Helm chart.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Chart {
    /// The chart's name.
    pub name: Option<String>,
    /// The chart's version.
    pub version: Option<String>,
    /// The version of the application.
    pub app_version: Option<String>,
    /// The README, in Markdown.
    pub readme: Option<TextFile>,
    /// `values.yaml`.
    pub values: Option<TextFile>,
}

/// A text file of an artifact.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TextFile {
    /// Up to 256 KiB of the file.
    pub text: String,
    /// Whether the file is longer.
    pub truncated: bool,
}

/// The properties that a model declares.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Model {
    /// The model's name.
    pub name: Option<String>,
    /// The file format, such as `safetensors` or `gguf`.
    pub format: Option<String>,
    /// The architecture or family.
    pub architecture: Option<String>,
    /// The number of parameters, such as `8b`.
    pub parameters: Option<String>,
    /// The precision, such as `bf16`.
    pub precision: Option<String>,
    /// The quantization method.
    pub quantization: Option<String>,
    /// The total size of its files in bytes.
    pub bytes: u64,
}

/// A software bill of materials.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Sbom {
    /// `SPDX` or `CycloneDX`.
    pub format: String,
    /// The number of packages in the document.
    pub total: u64,
    /// The number of packages that match the request.
    pub matching: u64,
    /// Up to 1,000 matching packages, sorted by name.
    pub packages: Vec<Package>,
}

/// A package in an SBOM.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Package {
    /// The package name.
    pub name: String,
    /// The version.
    pub version: Option<String>,
    /// The license.
    pub license: Option<String>,
}

impl Chart {
    /// Returns the short properties with their labels.
    pub fn properties(&self) -> [(&'static str, Option<String>); 3] {
        [
            ("Chart", self.name.clone()),
            ("Version", self.version.clone()),
            ("App version", self.app_version.clone()),
        ]
    }
}

impl Model {
    /// Returns the properties with their labels.
    pub fn properties(&self) -> [(&'static str, Option<String>); 7] {
        [
            ("Model", self.name.clone()),
            ("Format", self.format.clone()),
            ("Architecture", self.architecture.clone()),
            ("Parameters", self.parameters.clone()),
            ("Precision", self.precision.clone()),
            ("Quantization", self.quantization.clone()),
            ("Size", Some(crate::text::human_bytes(self.bytes))),
        ]
    }
}
