//! An admission webhook client that, like an API server, has only an address and a CA bundle.
//!
//! It never retries, trusts no other certificate, and accepts only a response with the review's own UID.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

/// A client of one node's admission webhooks.
#[derive(Clone, Debug)]
pub struct Webhook {
    url: String,
    http: reqwest::Client,
}

/// The decision of an admission review.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The object is admitted.
    Allowed,
    /// The object is denied, with this message.
    Denied(String),
}

impl Webhook {
    /// Creates a keep-alive client for `address` that trusts only the certificates in `bundle`.
    ///
    /// # Errors
    /// The bundle has no certificate.
    pub fn new(address: &str, bundle: &str) -> Result<Webhook> {
        let trusted = reqwest::Certificate::from_pem_bundle(bundle.as_bytes()).context("read the bundle")?;
        ensure!(!trusted.is_empty(), "the bundle is empty");
        crate::client::crypto();
        let builder = reqwest::Client::builder().no_proxy().tls_certs_only(trusted);
        let http = builder.timeout(Duration::from_secs(10)).build()?;
        Ok(Webhook { url: format!("https://{address}"), http })
    }

    /// Sends a review to the validating webhook, and returns the decision.
    ///
    /// # Errors
    /// There is no valid response to this review.
    pub async fn validate(&self, review: &Value) -> Result<Decision> {
        Ok(self.ask(review).await?.0)
    }

    /// Like [`Webhook::validate`], but also returns whether the node reports that no quorum confirmed the policy.
    pub async fn ask(&self, review: &Value) -> Result<(Decision, bool)> {
        let response = self.post("validate-image", review).await?;
        let verdict = match (response["allowed"].as_bool(), response["status"]["message"].as_str()) {
            (Some(true), _) => Decision::Allowed,
            (Some(false), Some(message)) => Decision::Denied(message.to_owned()),
            _ => anyhow::bail!("no verdict: {response}"),
        };
        Ok((verdict, response["auditAnnotations"]["policy-age"].is_string()))
    }

    /// Sends a review to the webhook at `path`, and returns the `response` field.
    ///
    /// # Errors
    /// There is no valid response to this review.
    pub async fn post(&self, path: &str, review: &Value) -> Result<Value> {
        let request = self.http.post(format!("{}/{path}", self.url)).json(review);
        let reply = request.send().await.context("send a review")?;
        ensure!(reply.status() == 200, "a review is answered {}", reply.status());
        let mut answer: Value = reply.json().await.context("read an answer")?;
        ensure!(
            answer["response"]["uid"] == review["request"]["uid"],
            "an answer to another review: {answer}"
        );
        Ok(answer["response"].take())
    }
}
