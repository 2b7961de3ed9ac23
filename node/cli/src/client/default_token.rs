//! Sends the default admin token only to a node that proves that it belongs to the token's cluster.

use std::sync::{Arc, OnceLock};

use hyper_util::client::legacy::connect::HttpInfo;
use reqwest::Response;
use trow_api_admin::client::IntoCall as _;
use trow_api_admin::endpoints::access::GetNodeProofs;
use trow_api_admin::types::access::NodeProofs;
use trow_api_oci::auth::{proof, random_text};

use super::credentials::Credentials;
use super::{Client, docker};

/// The largest response with proofs that is read, in bytes.
const RESPONSE_MAX: u64 = 1 << 20;

/// A token from a default location. Clones share the decision about it.
#[derive(Clone, Debug)]
pub(crate) struct DefaultToken {
    token: Credentials,
    /// The credentials to send, once the server has responded.
    chosen: Arc<OnceLock<Option<Credentials>>>,
}

impl DefaultToken {
    pub(super) fn new(token: Credentials) -> DefaultToken {
        DefaultToken { token, chosen: Arc::default() }
    }

    /// Returns the credentials that requests have. Until the first one, that is assumed to be the token.
    pub(super) fn credentials(&self) -> Option<&Credentials> {
        self.chosen.get().map_or(Some(&self.token), Option::as_ref)
    }

    /// Explains why the token is not sent, if that is so.
    pub(super) fn withheld(&self) -> Option<String> {
        let is_sent = self.credentials().is_some_and(|sent| sent.source == self.token.source);
        (!is_sent).then(|| {
            format!(
                "{} was not sent, because the server did not prove to be a node of its cluster",
                self.token.source
            )
        })
    }

    /// Chooses the credentials for the client's server. Returns its response instead if it cannot tell yet.
    pub(super) async fn choose(&self, client: &Client) -> reqwest::Result<Option<Response>> {
        if self.chosen.get().is_some() {
            return Ok(None);
        }
        let nonce = random_text();
        let reply = client.request(&GetNodeProofs { nonce: nonce.clone() }.into_call()).send().await?;
        if reply.status().is_server_error() {
            return Ok(Some(reply));
        }
        let addresses = addresses(&reply);
        let is_short = reply.content_length().is_some_and(|length| length <= RESPONSE_MAX);
        let body = if is_short { reply.bytes().await? } else { Default::default() };
        let proofs = serde_json::from_slice(&body).map(|NodeProofs { proofs }| proofs).unwrap_or_default();
        let token =
            self.token.user.iter().map(|user| format!("{user}:")).collect::<String>() + &self.token.secret;
        let is_own =
            addresses.iter().any(|address| proofs.contains(&proof::expected(&token, &nonce, address)));
        self.chosen.get_or_init(|| match is_own {
            true => Some(self.token.clone()),
            false => client.credentials.clone().or_else(|| docker::credentials(&client.base)),
        });
        Ok(None)
    }
}

/// Returns the addresses that the response has come from. A configured host name counts for every port.
fn addresses(reply: &Response) -> Vec<String> {
    let host = reply.url().host_str().unwrap_or_default();
    let port = reply.url().port_or_known_default().unwrap_or_default();
    let mut all = vec![host.to_owned(), format!("{host}:{port}")];
    if let Some(connection) = reply.extensions().get::<HttpInfo>() {
        let remote = connection.remote_addr();
        let is_local = remote.ip().is_loopback() || remote.ip() == connection.local_addr().ip();
        all.push(remote.to_string());
        all.extend(is_local.then(|| proof::same_machine(port)));
    }
    all
}
