//! Parses query strings and forms, and protects against cross-site request forgery (CSRF).
//!
//! `Origin` is not compared with `Host`, which proxies rewrite. Browsers omit `Sec-Fetch-Site` over plain HTTP,
//! so each form also carries a CSRF token derived from the cookie.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use futures::StreamExt as _;
use http::StatusCode;
use http::request::Parts;
use maud::{Markup, html};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use trow_api_policy::image_policy::LENGTH_MAX;

use super::{Failure, PageRequest, markup};

/// The name of the CSRF token field.
pub(crate) const CSRF_FIELD: &str = "form_key";
/// The maximum form size for users who may not preview a policy.
const SMALL: usize = 64 << 10;
/// The maximum form size for other users: the longest policy with every byte percent-encoded.
const LARGE: usize = 3 * LENGTH_MAX + SMALL;
/// The maximum number of forms larger than [`SMALL`] in memory at a time.
const LARGE_FORMS_MAX: usize = 8;
/// The timeout for receiving a form, so that slow clients cannot hold on to memory.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// Further fields are ignored. No page has a tenth of this number.
const FIELDS_MAX: usize = 256;

/// Limits the number of large forms in memory.
pub(crate) struct LargeForms(Arc<Semaphore>);

/// The fields of a query string or form, in order.
#[derive(Default)]
pub(crate) struct Fields {
    pairs: Vec<(String, String)>,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Default for LargeForms {
    fn default() -> LargeForms {
        LargeForms(Arc::new(Semaphore::new(LARGE_FORMS_MAX)))
    }
}

impl Fields {
    pub(crate) fn parse(text: &[u8]) -> Fields {
        let pairs = url::form_urlencoded::parse(text).take(FIELDS_MAX);
        // Browsers send line breaks in a text area as CRLF.
        let pairs = pairs.map(|(name, value)| (name.into_owned(), value.replace("\r\n", "\n")));
        Fields { pairs: pairs.collect(), _permit: None }
    }

    /// Reads a form. It may be large only if `room` is given.
    pub(crate) async fn read(body: Body, room: Option<&LargeForms>) -> Result<Fields, Failure> {
        let slow =
            || Failure::bad_request(format!("The form was not received within {} s", READ_TIMEOUT.as_secs()));
        tokio::time::timeout(READ_TIMEOUT, Fields::receive(body, room)).await.unwrap_or_else(|_| Err(slow()))
    }

    async fn receive(body: Body, room: Option<&LargeForms>) -> Result<Fields, Failure> {
        let limit = if room.is_some() { LARGE } else { SMALL };
        let (mut pieces, mut bytes, mut taken) = (trow_api_oci::drain_on_drop(body), Vec::new(), None);
        while let Some(piece) = pieces.next().await {
            let piece = piece
                .map_err(|error| Failure::bad_request(format!("The form upload was interrupted: {error}")))?;
            let length = bytes.len() + piece.len();
            if length > limit {
                let why = format!("A form must not exceed {limit} bytes");
                return Err(Failure::Other(StatusCode::PAYLOAD_TOO_LARGE, why));
            }
            if let Some(room) = room.filter(|_| length > SMALL && taken.is_none()) {
                let why = "Too many large forms are being submitted: try again";
                let full = |_| Failure::Other(StatusCode::SERVICE_UNAVAILABLE, why.to_owned());
                taken = Some(room.0.clone().try_acquire_owned().map_err(full)?);
            }
            bytes.extend_from_slice(&piece);
        }
        Ok(Fields { _permit: taken, ..Fields::parse(&bytes) })
    }

    /// Returns the first value of `name`, unless it is empty.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.pairs()
            .find(|(other, _)| *other == name)
            .map(|(_, value)| value)
            .filter(|value| !value.is_empty())
    }

    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.pairs.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }
}

/// Rejects a form that the browser reports as sent from another site or port.
pub(crate) fn check_site(head: &Parts) -> Result<(), Failure> {
    match head.headers.get("sec-fetch-site").map(|site| site.as_bytes()) {
        None | Some(b"same-origin" | b"none") => Ok(()),
        Some(_) => {
            let why = "The form was submitted from another site, so nothing was changed";
            Err(Failure::Forged(why))
        }
    }
}

impl PageRequest {
    /// Rejects a form without a session, or without that session's CSRF token.
    pub(crate) fn check_form(&self) -> Result<(), Failure> {
        if self
            .session()
            .ok_or(Failure::LoginRequired)?
            .matches_csrf_token(self.form_fields().get(CSRF_FIELD).unwrap_or_default())
        {
            return Ok(());
        }
        let why =
            "The form is from an earlier session or another site, so nothing was changed: reload the page";
        Err(Failure::Forged(why))
    }

    /// Renders a form that posts to `action`, with the CSRF token.
    pub(crate) fn form(&self, action: &str, class: &str, fields: Markup) -> Markup {
        html! {
            form method="post" action=(action) class=(class) {
                input type="hidden" name=(CSRF_FIELD) value=(self.session().map_or("", |session| session.csrf_token()));
                (fields)
            }
        }
    }

    /// Returns the reason that changes are unavailable, if this node sees no quorum.
    pub(crate) fn read_only_reason(&self) -> Option<&'static str> {
        let has_quorum = self.console().node.metadata().leadership().quorum;
        (!has_quorum).then_some("Changes are disabled while the cluster has no quorum.")
    }

    /// Renders a submit button for a change. It stays enabled without a quorum, which may return in the meantime.
    pub(crate) fn change_button(&self, label: &str, class: &str) -> Markup {
        html! {
            button class=(class) { (label) }
            @if let Some(why) = self.read_only_reason() { span.why { (markup::state(markup::State::Warn, why)) } }
        }
    }
}
