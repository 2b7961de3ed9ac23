//! Trust roots: the certificate authorities, logs and timestamp authorities of a Sigstore instance.

use serde::de::IgnoredAny;
use sigstore_trust_root::{SIGSTORE_GITHUB_TRUSTED_ROOT, SIGSTORE_PRODUCTION_TRUSTED_ROOT, TrustedRoot};
use sigstore_verify::Verifier;

use super::provider;

/// Maximum size of a `trusted_root.json`, in bytes. GitHub's has about 32,000.
pub const ROOT_MAX: usize = 256 << 10;
/// The maximum number of instances in a trust root.
const INSTANCES_MAX: usize = 4;
/// The trust root of an identity that names none.
pub const DEFAULT_ROOT: &str = "sigstore";
/// The release date of the library that contains the built-in roots, in milliseconds since the Unix epoch. Update it
/// with the library.
pub const BUILT_IN_AT: u64 = 1_796_256_000_000;

/// A trust root that ships in the binary.
#[derive(Debug)]
pub struct BuiltInRoot {
    /// Its name in policies.
    pub name: &'static str,
    /// Its `trusted_root.json`.
    pub json: &'static str,
    /// The host of the TUF repository that publishes its updates.
    pub tuf_host: &'static str,
    /// The TUF root metadata from which the first update must chain.
    pub tuf_root: &'static str,
}

/// The roots of Sigstore's public instance and of GitHub's instance for private repositories.
pub const BUILT_IN: [BuiltInRoot; 2] = [
    BuiltInRoot {
        name: DEFAULT_ROOT,
        json: SIGSTORE_PRODUCTION_TRUSTED_ROOT,
        tuf_host: "tuf-repo-cdn.sigstore.dev",
        tuf_root: include_str!("tuf_roots/sigstore.json"),
    },
    BuiltInRoot {
        name: "github",
        json: SIGSTORE_GITHUB_TRUSTED_ROOT,
        tuf_host: "tuf-repo.github.com",
        tuf_root: include_str!("tuf_roots/github.json"),
    },
];

/// Returns the built-in root with this name.
pub fn built_in(name: &str) -> Option<&'static BuiltInRoot> {
    BUILT_IN.iter().find(|root| root.name == name)
}

/// A valid trust root. A signature counts if one of its instances verifies it.
pub struct TrustRoot {
    pub(super) instances: Vec<Instance>,
}

/// The authorities of one Sigstore instance.
pub(super) struct Instance {
    pub(super) verifier: Verifier,
    /// The same without the validity periods of its certificate authorities. It only tells a retired authority from an
    /// unknown one, and never accepts a signature.
    pub(super) timeless: Verifier,
    pub(super) has_logs: bool,
    pub(super) has_certificate_logs: bool,
}

impl TrustRoot {
    /// Parses a `trusted_root.json`, or several in a row, as `gh attestation trusted-root` prints them.
    ///
    /// # Errors
    /// Says why the root is invalid, or could never verify a signature.
    pub fn parse(json: &str) -> Result<TrustRoot, String> {
        provider::install();
        if json.len() > ROOT_MAX {
            return Err(format!("a trust root must not exceed {ROOT_MAX} bytes"));
        }
        let (mut documents, mut instances) =
            (serde_json::Deserializer::from_str(json).into_iter::<IgnoredAny>(), Vec::new());
        loop {
            let start = documents.byte_offset();
            match documents.next() {
                None if !instances.is_empty() => return Ok(TrustRoot { instances }),
                None => return Err("not a Sigstore trusted_root.json: the file is empty".to_owned()),
                Some(Err(why)) => return Err(format!("not a Sigstore trusted_root.json: {why}")),
                Some(Ok(_)) if instances.len() == INSTANCES_MAX => {
                    return Err(format!("a trust root must not have more than {INSTANCES_MAX} documents"));
                }
                Some(Ok(_)) => {}
            }
            match Instance::parse(&json[start..documents.byte_offset()]) {
                Ok(instance) => instances.push(instance),
                Err(why) if instances.is_empty() => return Err(why),
                Err(why) => return Err(format!("document {}: {why}", instances.len() + 1)),
            }
        }
    }

    /// Returns the number of Sigstore instances that the root has.
    pub fn instances(&self) -> usize {
        self.instances.len()
    }
}

impl Instance {
    fn parse(json: &str) -> Result<Instance, String> {
        let mut root =
            TrustedRoot::from_json(json).map_err(|why| format!("not a Sigstore trusted_root.json: {why}"))?;
        if root.certificate_authorities.is_empty() {
            return Err("the trust root has no certificate authority".to_owned());
        }
        if root.tlogs.is_empty() && root.timestamp_authorities.is_empty() {
            return Err("the trust root has no transparency log or timestamp authority".to_owned());
        }
        let verifier = Verifier::new(&root).map_err(|why| why.to_string())?;
        root.certificate_authorities.iter_mut().for_each(|authority| authority.valid_for = None);
        Ok(Instance {
            verifier,
            timeless: Verifier::new(&root).map_err(|why| why.to_string())?,
            has_logs: !root.tlogs.is_empty(),
            has_certificate_logs: !root.ctlogs.is_empty(),
        })
    }
}
