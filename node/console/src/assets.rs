//! The style sheet, script and icon, and the Content Security Policy that allows nothing else.
//!
//! The style and script are inlined in each page. Otherwise, during an upgrade behind a Service, a page from a
//! new node could load them from an old one.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use sha2::{Digest as _, Sha256};

pub(crate) const STYLE: &str = include_str!("console.css");
pub(crate) const SCRIPT: &str = include_str!("console.js");
pub(crate) const ICON: &str = include_str!("icon.svg");

static STYLE_HASH: LazyLock<String> = LazyLock::new(|| hash(STYLE));
static SCRIPT_HASH: LazyLock<String> = LazyLock::new(|| hash(SCRIPT));

/// Returns the `Content-Security-Policy` for a page whose script may also connect to the nodes in `others`.
pub(crate) fn content_security_policy(others: &[&str]) -> String {
    let (style, script) = (&*STYLE_HASH, &*SCRIPT_HASH);
    let others: String = others.iter().map(|address| format!(" {address}")).collect();
    format!(
        "default-src 'none'; style-src 'sha256-{style}'; script-src 'sha256-{script}'; img-src 'self'; \
         connect-src 'self'{others}; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
    )
}

/// Returns a fingerprint of the assets, which differs between versions whose pages must not be mixed.
pub(crate) fn fingerprint() -> String {
    format!("{:.8}{:.8}", *STYLE_HASH, *SCRIPT_HASH)
}

fn hash(text: &str) -> String {
    BASE64_STANDARD.encode(Sha256::digest(text))
}
