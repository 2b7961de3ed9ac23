//! `trow policy test --file`: evaluates a policy without a server.

use std::path::PathBuf;
use std::str::FromStr;

use clap::Args;
use trow_api_admin::types::policy::{ExplainResponse, ImageDecision};
use trow_api_admission::{AssumedFacts, OfflineEvaluator};
use trow_api_policy::image_policy::{Labels, Policy as Rules};
use trow_api_policy::signature::AttestationType;
use trow_api_spec::{Host, Prefixes};

use crate::LocalNode;
use crate::failure::Failure;

/// The flags that replace what a server would know.
#[derive(Debug, Default, Args)]
pub struct OfflineFlags {
    /// With --file: read server.hostnames and [prefixes] from this configuration file; files that it refers to need not
    /// exist
    #[arg(long, value_name = "FILE", requires = "file")]
    config: Option<PathBuf>,
    /// With --file: an additional host name of this registry (repeatable)
    #[arg(long = "hostname", value_name = "NAME", requires = "file")]
    hostnames: Vec<Host>,
    /// With --file: requirements to treat as met, comma-separated or repeated: exists, resolves, replicated,
    /// minimumReleaseAge, vulnerabilities, signedBy=NAME, attestation=TYPE or none
    #[arg(long, value_name = "FACT", requires = "file", value_delimiter = ',')]
    assume: Vec<Assumption>,
}

/// A fact of `--assume`.
#[derive(Clone, Debug)]
enum Assumption {
    None,
    Exists,
    Resolves,
    Replicated,
    ReleaseAge,
    Vulnerabilities,
    SignedBy(String),
    Attestation(AttestationType),
}

impl FromStr for Assumption {
    type Err = String;

    fn from_str(text: &str) -> Result<Assumption, String> {
        match text.split_once('=') {
            None if text == "none" => Ok(Assumption::None),
            None if text == "exists" => Ok(Assumption::Exists),
            None if text == "resolves" => Ok(Assumption::Resolves),
            None if text == "replicated" => Ok(Assumption::Replicated),
            None if text == "minimumReleaseAge" => Ok(Assumption::ReleaseAge),
            None if text == "vulnerabilities" => Ok(Assumption::Vulnerabilities),
            Some(("attestation", kind)) => Ok(Assumption::Attestation(kind.parse()?)),
            Some(("signedBy", key)) if !key.is_empty() => Ok(Assumption::SignedBy(key.to_owned())),
            _ => {
                Err("expected exists, resolves, replicated, minimumReleaseAge, vulnerabilities, signedBy=NAME, attestation=TYPE or none".to_owned())
            }
        }
    }
}

impl OfflineFlags {
    /// Evaluates `policy` for the images. Without `labels`, the namespace is assumed to have none.
    pub(super) fn decide(
        &self,
        policy: Rules,
        images: &[String],
        namespace: String,
        labels: Option<Labels>,
        local: &dyn LocalNode,
    ) -> Result<ExplainResponse, Failure> {
        let assumed = self.assumed(&policy)?;
        let (mut hostnames, prefixes) = match &self.config {
            Some(file) => local.registry_names(file).map_err(Failure::Usage)?,
            None => (Vec::new(), Prefixes::default()),
        };
        hostnames.extend(self.hostnames.iter().map(ToString::to_string));
        let offline = OfflineEvaluator::new(policy, &hostnames, &prefixes);
        let offline = match assumed {
            Some(assumed) => offline.assuming(assumed),
            None => offline,
        };
        let labels = labels.unwrap_or_default();
        let decided = images.iter().map(|image| {
            let (decision, unchecked) = offline.decide(image, &namespace, &labels);
            ImageDecision::new(image, &decision, unchecked)
        });
        let decisions = decided.collect();
        let labels = offline.needs_labels(&namespace).then_some(labels);
        Ok(ExplainResponse { namespace, labels, decisions, ..ExplainResponse::default() })
    }

    fn assumed(&self, policy: &Rules) -> Result<Option<AssumedFacts>, Failure> {
        if self.assume.is_empty() {
            return Ok(None);
        }
        let mut assumed = AssumedFacts::default();
        for assumption in &self.assume {
            match assumption {
                Assumption::None => {}
                Assumption::Exists => assumed.exists = true,
                Assumption::Resolves => assumed.resolves = true,
                Assumption::Replicated => assumed.replicated = true,
                Assumption::ReleaseAge => assumed.release_age = true,
                Assumption::Vulnerabilities => assumed.vulnerabilities = true,
                Assumption::Attestation(kind) => assumed.attestations.push(kind.clone()),
                Assumption::SignedBy(key) if policy.signers().any(|(name, _)| name == key) => {
                    assumed.signed_by.push(key.clone());
                }
                Assumption::SignedBy(key) => {
                    let keys: Vec<&str> = policy.signers().map(|(name, _)| name).collect();
                    let has = if keys.is_empty() { "no keys".to_owned() } else { keys.join(", ") };
                    let why = format!(
                        "--assume signedBy={key}: the policy has no such key or identity; it has {has}"
                    );
                    return Err(Failure::Usage(why));
                }
            }
        }
        Ok(Some(assumed))
    }
}
