//! Reads the fields of queries and forms, and refuses forms that another site sent.
//!
//! `Origin` is not compared with `Host`, which proxies rewrite. Browsers send no `Sec-Fetch-Site` over plain HTTP, so each form
//! also carries a key that is made from the cookie.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use futures::StreamExt as _;
use http::StatusCode;
use http::request::Parts;
use maud::{Markup, html};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use trow_api_policy::image_policy::LENGTH_MAX;

use super::{Failure, Visit, markup};

/// The field with the session's key.
pub(super) const KEY: &str = "form_key";
/// Largest form of somebody who may not try a policy.
const SMALL: usize = 64 << 10;
/// Largest form of others: the longest policy, with each byte encoded.
const LARGE: usize = 3 * LENGTH_MAX + SMALL;
/// So many forms of more than [`SMALL`] bytes are in memory at once.
const LARGE_AT_ONCE: usize = 8;
/// A form must arrive within this time, or clients that send byte by byte would hold the memory.
const TIME: Duration = Duration::from_secs(30);
/// Fields after so many are ignored. No page has a tenth of them.
const FIELDS_MAX: usize = 256;

/// The room for large forms.
pub(super) struct LargeForms(Arc<Semaphore>);

/// The fields of a query or a form, in their order.
#[derive(Default)]
pub(super) struct Fields {
    pairs: Vec<(String, String)>,
    _room: Option<OwnedSemaphorePermit>,
}

impl Default for LargeForms {
    fn default() -> LargeForms {
        LargeForms(Arc::new(Semaphore::new(LARGE_AT_ONCE)))
    }
}

impl Fields {
    pub(super) fn parse(text: &[u8]) -> Fields {
        let pairs = url::form_urlencoded::parse(text).take(FIELDS_MAX);
        // Browsers send each line end of a text area as CRLF.
        let pairs = pairs.map(|(name, value)| (name.into_owned(), value.replace("\r\n", "\n")));
        Fields { pairs: pairs.collect(), _room: None }
    }

    /// Reads a form. Only with `room` may it be large.
    pub(super) async fn read(body: Body, room: Option<&LargeForms>) -> Result<Fields, Failure> {
        let slow = || Failure::bad_request(format!("The form was not received within {} s", TIME.as_secs()));
        tokio::time::timeout(TIME, Fields::receive(body, room)).await.unwrap_or_else(|_| Err(slow()))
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
        Ok(Fields { _room: taken, ..Fields::parse(&bytes) })
    }

    /// The first value of `name`, unless it is empty.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.pairs()
            .find(|(other, _)| *other == name)
            .map(|(_, value)| value)
            .filter(|value| !value.is_empty())
    }

    pub(super) fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.pairs.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }
}

/// Refuses a form of which the browser says that another site or port sent it.
pub(super) fn check_site(head: &Parts) -> Result<(), Failure> {
    match head.headers.get("sec-fetch-site").map(|site| site.as_bytes()) {
        None | Some(b"same-origin" | b"none") => Ok(()),
        Some(_) => {
            let why = "The form was submitted from another site, so nothing was changed";
            Err(Failure::Forged(why))
        }
    }
}

impl Visit {
    /// Refuses a form without a session, or without that session's key.
    pub(super) fn check_form(&self) -> Result<(), Failure> {
        if self
            .session()
            .ok_or(Failure::LogIn)?
            .matches_csrf_token(self.form_fields().get(KEY).unwrap_or_default())
        {
            return Ok(());
        }
        let why =
            "The form is from an earlier session or another site, so nothing was changed: reload the page";
        Err(Failure::Forged(why))
    }

    /// A form that is posted to `action`.
    pub(super) fn form(&self, action: &str, class: &str, fields: Markup) -> Markup {
        html! {
            form method="post" action=(action) class=(class) {
                input type="hidden" name=(KEY) value=(self.session().map_or("", |session| session.csrf_token()));
                (fields)
            }
        }
    }

    /// Why nothing can be changed now, if this node knows of no quorum.
    pub(super) fn why_no_change(&self) -> Option<&'static str> {
        let has_quorum = self.console().node.metadata().leadership().quorum;
        (!has_quorum).then_some("Changes are disabled while the cluster has no quorum.")
    }

    /// The button of a form that changes something. It stays usable without a quorum, which may be back by then.
    pub(super) fn change_button(&self, label: &str, class: &str) -> Markup {
        html! {
            button class=(class) { (label) }
            @if let Some(why) = self.why_no_change() { span.why { (markup::state(markup::State::Warn, why)) } }
        }
    }
}
