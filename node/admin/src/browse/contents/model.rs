//! Reads the config of a model in the formats of ModelPack, Docker Model Runner, Ollama and KitOps.

use trow_api_admin::types::contents::{ArtifactContents, Model};

use super::{first_text, parse_config};

pub(super) fn read(config: Result<Vec<u8>, String>, bytes: u64) -> ArtifactContents {
    let config = parse_config(config);
    let text = |pointers: &[&str]| first_text(config.as_ref().ok()?, pointers);
    let model = Model {
        name: text(&["/descriptor/name", "/model/name"]),
        format: text(&["/config/format", "/model_format", "/model/format"]),
        architecture: text(&["/config/architecture", "/descriptor/family", "/model_family"]),
        parameters: text(&["/config/paramSize", "/config/parameters", "/model_type"]),
        precision: text(&["/config/precision"]),
        quantization: text(&["/config/quantization", "/file_type"]),
        bytes,
    };
    ArtifactContents { model: Some(model), problem: config.err(), ..ArtifactContents::default() }
}
