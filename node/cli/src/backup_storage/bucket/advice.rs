//! Explains a failed request to the store.

use trow_tls::handshake_error;

use super::responses::element;

const CHECKSUMS: &str = "if the bucket uses Object Lock, set AWS_CHECKSUM_ALGORITHM=sha256";
const VIRTUAL_HOSTS: &str = "if the store requires virtual-hosted requests, set AWS_VIRTUAL_HOSTED_STYLE_REQUEST=true \
                             and put the bucket in the host of AWS_ENDPOINT_URL, as in https://BUCKET.s3.example.com";
const OTHERWISE: &str = "check AWS_ENDPOINT_URL, AWS_REGION and the credentials. Some stores need \
                         AWS_VIRTUAL_HOSTED_STYLE_REQUEST or AWS_CHECKSUM_ALGORITHM: see docs/operations/backup.md";

/// The advice for phrases in an error's code or message. Stores use different codes for these causes.
const BY_PHRASE: [(&str, &str); 6] = [
    ("content-md5", CHECKSUMS),
    ("contentmd5", CHECKSUMS),
    ("object lock", CHECKSUMS),
    ("domainforbidden", VIRTUAL_HOSTS),
    ("virtual", VIRTUAL_HOSTS),
    ("path-style", VIRTUAL_HOSTS),
];

/// The advice for each S3 error code.
const BY_CODE: [(&str, &str); 10] = [
    ("NoSuchBucket", "create the bucket, or check its name"),
    // A missing object is not an error, so the store took a listing's bucket for a key.
    ("NoSuchKey", VIRTUAL_HOSTS),
    ("InvalidAccessKeyId", "check AWS_ACCESS_KEY_ID, and AWS_ENDPOINT_URL for a store other than Amazon S3"),
    ("SignatureDoesNotMatch", "check AWS_SECRET_ACCESS_KEY"),
    ("AuthorizationHeaderMalformed", "check AWS_REGION"),
    ("RequestTimeTooSkewed", "correct this machine's clock"),
    ("RequestTimeout", "the link to the store is too slow or unreliable"),
    ("InvalidObjectState", "restore the object from its archive storage class"),
    ("ExpiredToken", "renew the credentials"),
    (
        "AccessDenied",
        "check the credentials, and that they may list, get, put and delete objects under the prefix",
    ),
];

/// Returns the cause of a failed request, and what to do.
pub(super) fn describe(error: &object_store::Error) -> String {
    if let Some(cause) = handshake_error::find(error) {
        return format!("{}; set AWS_CA_BUNDLE for a private CA", handshake_error::describe(cause));
    }
    let text = error.to_string();
    let root = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source()).last();
    let (cause, advice) = match (element(&text, "Code"), root.map(ToString::to_string)) {
        (Some(code), _) => {
            let cause =
                format!("the store returned {code}: {}", element(&text, "Message").unwrap_or_default());
            let advice = advice(code, &cause.to_lowercase());
            (cause, advice)
        }
        (None, Some(root)) if !text.contains(&root) => (format!("{text}: {root}"), OTHERWISE),
        (None, _) => (text.clone(), OTHERWISE),
    };
    let cause: String = cause.chars().filter(|c| !c.is_control()).take(600).collect();
    format!("{}; {advice}", cause.trim_end_matches('.'))
}

fn advice(code: &str, cause: &str) -> &'static str {
    let by_code = BY_CODE.iter().find(|(known, _)| *known == code);
    let by_phrase = || BY_PHRASE.iter().find(|(phrase, _)| cause.contains(phrase));
    by_code.or_else(by_phrase).map_or(OTHERWISE, |(_, advice)| advice)
}
