//! Configures the S3 client from the `AWS_*` variables.

use std::collections::BTreeMap;
use std::time::Duration;

use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::client::{HttpClient, HttpConnector};
use object_store::{ClientConfigKey, ClientOptions};
use reqwest::Url;
use trow_tls::{server_certificate, trusted_certificates};

use super::responses::Inspecting;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for uploading one part, and for each read of a download. A whole download has no limit.
const READ_TIMEOUT: Duration = Duration::from_secs(120);

/// The combinations of variables that provide credentials. Without one, `object_store` would query the instance
/// metadata service.
const CREDENTIALS: [&[&str]; 4] = [
    &["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"],
    &["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
    &["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"],
    &["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"],
];

/// Builds HTTP clients that verify certificates like Trow's other clients.
#[derive(Debug)]
struct Connector(rustls::ClientConfig);

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let allows_http =
            options.get_config_value(&ClientConfigKey::AllowHttp).is_some_and(|flag| flag == "true");
        let client = reqwest::Client::builder()
            .user_agent(concat!("trow/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(CONNECT_TIMEOUT)
            .read_timeout(READ_TIMEOUT)
            .http1_only()
            .https_only(!allows_http)
            .tls_backend_preconfigured(self.0.clone())
            .build();
        client
            .map(|client| HttpClient::new(Inspecting(HttpClient::new(client))))
            .map_err(|error| object_store::Error::Generic { store: "S3", source: error.into() })
    }
}

/// Creates the client for a bucket. Sends no request.
pub(super) fn open(
    bucket: &str,
    variables: impl Iterator<Item = (String, String)>,
    use_instance_role: bool,
) -> Result<AmazonS3, String> {
    let builder = configure(variables, use_instance_role)?;
    builder.with_bucket_name(bucket).build().map_err(|error| format!("invalid AWS_* variables: {error}"))
}

pub(super) fn configure(
    variables: impl Iterator<Item = (String, String)>,
    use_instance_role: bool,
) -> Result<AmazonS3Builder, String> {
    // A Kubernetes Secret that was created from a file often has a trailing newline.
    let trim =
        |(name, value): (String, String)| (name, value.trim_start_matches('\u{feff}').trim().to_owned());
    let variables: BTreeMap<String, String> =
        variables.map(trim).filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty()).collect();
    if !use_instance_role
        && !CREDENTIALS.iter().any(|names| names.iter().all(|name| variables.contains_key(*name)))
    {
        return Err("no S3 credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, use IRSA or EKS Pod Identity, \
                    or pass --instance-role. Profiles are not read: see `aws configure export-credentials`"
            .to_owned());
    }
    let endpoint = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"]
        .iter()
        .find_map(|name| variables.get(*name));
    // Not every store has bulk deletion.
    let mut builder = AmazonS3Builder::new().with_disable_bulk_delete(true);
    // Amazon S3 requires checksums in buckets with Object Lock. Some other stores reject them.
    if endpoint.is_none() {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    for (name, value) in &variables {
        let Ok(key) = name.to_ascii_lowercase().parse::<AmazonS3ConfigKey>() else { continue };
        check(name, value)?;
        builder = builder.with_config(key, value);
    }
    let unusable = |why: &dyn std::fmt::Display| format!("AWS_CA_BUNDLE: {why}");
    let roots =
        variables.get("AWS_CA_BUNDLE").map(|file| trusted_certificates::read(file.as_ref())).transpose();
    let tls = server_certificate::with_extra_roots(roots.map_err(|why| unusable(&why))?.unwrap_or_default());
    Ok(builder
        .with_allow_http(endpoint.is_some_and(|url| url.starts_with("http://")))
        .with_http_connector(Connector(tls.map_err(|why| unusable(&why))?)))
}

/// Rejects values that cannot be part of a URL or a header.
fn check(name: &str, value: &str) -> Result<(), String> {
    let is_url = || {
        let is_http = Url::parse(value).is_ok_and(|url| matches!(url.scheme(), "http" | "https"));
        is_http && value.parse::<http::Uri>().is_ok() && !value.contains(['@', '?', '#'])
    };
    let is_region = || value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    match name {
        _ if name.starts_with("AWS_ENDPOINT") && !is_url() => {
            Err(format!("{name}: expected a URL without credentials, such as https://s3.example.com:9000"))
        }
        _ if name.ends_with("_REGION") && !is_region() => {
            Err(format!("{name}: expected a region such as eu-west-1"))
        }
        _ if value.contains(char::is_control) => {
            Err(format!("{name} contains a line break or control character"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret\n")];

    fn error(variables: &[(&str, &str)]) -> Option<String> {
        open("b", variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())), false)
            .err()
    }

    #[test]
    fn incomplete_credentials_fail_instead_of_reaching_the_metadata_service() {
        let empty = [("AWS_ACCESS_KEY_ID", ""), ("AWS_SECRET_ACCESS_KEY", " ")];
        for variables in
            [&[][..], &KEYS[..1], &empty, &[("AWS_ROLE_ARN", "role")], &[("AWS_PROFILE", "default")]]
        {
            assert!(error(variables).unwrap().starts_with("no S3 credentials"), "{variables:?}");
        }
        assert_eq!(error(&KEYS), None);
    }

    #[test]
    fn an_unusable_variable_is_named_without_its_value() {
        for (name, value) in [
            ("AWS_ENDPOINT_URL", "minio:9000"),
            ("AWS_ENDPOINT_URL", "https://id:hidden@s3.example.com"),
            ("AWS_REGION", "eu west"),
            ("AWS_SESSION_TOKEN", "hidden\nline"),
            ("AWS_CA_BUNDLE", "/no/such/file"),
        ] {
            let why = error(&[KEYS[0], KEYS[1], (name, value)]).unwrap();
            assert!(why.starts_with(name) && !why.contains("hidden"), "{why}");
        }
    }
}
