//! `trow credential-provider`: a kubelet plugin that uses a Pod's token as the password (KEP-4412).
//!
//! It contacts no server and reads no file. No message quotes the request, which contains a token, because the
//! kubelet logs a plugin's standard error.

use std::io::{IsTerminal as _, Read as _};

use serde::Deserialize;
use serde_json::{Value, json};

use super::failure::Failure;
use super::output::print_json;

/// The only version whose requests have a token.
const API_VERSION: &str = "credentialprovider.kubelet.k8s.io/v1";
/// A token is accepted under any name that is not a user's, and no user can have this one.
const USER: &str = "anonymous";
/// The maximum request size. A request has a token and annotations, which are limited to 256 KiB per object.
const LENGTH_MAX: u64 = 1 << 20;
const NO_REQUEST: &str = "expected a JSON CredentialProviderRequest with an image on standard input: this command \
    is run by the kubelet, see `trow credential-provider --help`";

const HELP: &str = "\
Copy this binary into the kubelet's --image-credential-provider-bin-dir. In the --image-credential-provider-config \
file, add a provider with `args: [credential-provider]` and `tokenAttributes`. The attributes must specify the \
audience from the access policy and `cacheType: Token`, or the kubelet rejects the response.

List only this registry in `matchImages`, because every matching registry receives the token.";

/// It has no arguments.
#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub struct CredentialProvider {}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Request {
    api_version: String,
    kind: String,
    image: String,
    /// Static Pods have none.
    service_account_token: Option<String>,
}

impl CredentialProvider {
    /// Responds to the request on standard input.
    pub fn run(self) -> Result<(), Failure> {
        let (input, mut request) = (std::io::stdin(), Vec::new());
        if !input.is_terminal() {
            let read = input.take(LENGTH_MAX).read_to_end(&mut request);
            read.map_err(|error| Failure::Failed(format!("read standard input: {error}")))?;
        }
        print_json(&respond(&request).map_err(Failure::Usage)?)
    }
}

fn respond(request: &[u8]) -> Result<Value, String> {
    let request = serde_json::from_slice::<Request>(request).ok();
    let request = request.filter(|it| it.kind == "CredentialProviderRequest" && !it.image.is_empty());
    let Request { api_version, image, service_account_token, .. } = request.ok_or(NO_REQUEST)?;
    if api_version != API_VERSION {
        return Err(format!("unsupported request version: set `apiVersion: {API_VERSION}` for the provider"));
    }
    // The kubelet requires `cacheKeyType` even without credentials. Caching is off, since it renews tokens itself.
    let mut response = json!({
        "apiVersion": API_VERSION,
        "kind": "CredentialProviderResponse",
        "cacheKeyType": "Registry",
        "cacheDuration": "0s",
    });
    if let Some(token) = service_account_token.filter(|token| !token.is_empty()) {
        // Use only the host: the kubelet strips a leading `/v1` or `/v2` from a key's path, which then never matches.
        let registry = image.split('/').next().unwrap_or_default();
        response["auth"] = json!({ registry: { "username": USER, "password": token } });
    }
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(changes: Value) -> Vec<u8> {
        let mut request = json!({
            "kind": "CredentialProviderRequest",
            "apiVersion": "credentialprovider.kubelet.k8s.io/v1",
            "image": "trow.example.com:5000/v2/app",
            "serviceAccountToken": "hush",
            "serviceAccountAnnotations": { "a": "b" },
        });
        let fields = request.as_object_mut().unwrap();
        fields.extend(changes.as_object().unwrap().clone());
        fields.retain(|_, value| !value.is_null());
        request.to_string().into_bytes()
    }

    #[test]
    fn the_token_is_the_password_for_the_registry_of_the_image_and_is_not_cached() {
        let expected = json!({
            "apiVersion": "credentialprovider.kubelet.k8s.io/v1",
            "kind": "CredentialProviderResponse",
            "cacheKeyType": "Registry",
            "cacheDuration": "0s",
            "auth": { "trow.example.com:5000": { "username": "anonymous", "password": "hush" } },
        });
        assert_eq!(respond(&request(json!({}))), Ok(expected));
    }

    #[test]
    fn a_pod_without_a_token_gets_no_credentials_and_no_error() {
        for token in [Value::Null, json!("")] {
            let response = respond(&request(json!({ "serviceAccountToken": token }))).unwrap();
            assert_eq!((response.get("auth"), &response["cacheKeyType"]), (None, &json!("Registry")));
        }
    }

    #[test]
    fn a_wrong_request_is_refused_without_repeating_the_token() {
        for wrong in [
            Vec::new(),
            b"\"hush\"".to_vec(),
            request(json!({ "kind": "hush" })),
            request(json!({ "image": "" })),
            request(json!({ "image": null })),
            request(json!({ "apiVersion": "credentialprovider.kubelet.k8s.io/v1beta1" })),
        ] {
            assert!(!respond(&wrong).unwrap_err().contains("hush"));
        }
    }
}
