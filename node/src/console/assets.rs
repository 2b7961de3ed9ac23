//! The style sheet, the script and the icon, and the policy that allows nothing else.
//!
//! Style and script stand in each page. Behind a Service, a page of a new node would else ask an old one for them during an
//! upgrade.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use sha2::{Digest as _, Sha256};

pub(super) const STYLE: &str = include_str!("console.css");
pub(super) const SCRIPT: &str = include_str!("console.js");
pub(super) const ICON: &str = include_str!("icon.svg");

static STYLE_HASH: LazyLock<String> = LazyLock::new(|| hash(STYLE));
static SCRIPT_HASH: LazyLock<String> = LazyLock::new(|| hash(SCRIPT));

/// The `Content-Security-Policy` of a page whose script may also ask the nodes at `others`.
pub(super) fn policy(others: &[&str]) -> String {
    let (style, script) = (&*STYLE_HASH, &*SCRIPT_HASH);
    let others: String = others.iter().map(|address| format!(" {address}")).collect();
    format!(
        "default-src 'none'; style-src 'sha256-{style}'; script-src 'sha256-{script}'; img-src 'self'; \
         connect-src 'self'{others}; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
    )
}

/// Differs between programs whose pages must not be mixed.
pub(super) fn edition() -> String {
    format!("{:.8}{:.8}", *STYLE_HASH, *SCRIPT_HASH)
}

fn hash(text: &str) -> String {
    BASE64_STANDARD.encode(Sha256::digest(text))
}
