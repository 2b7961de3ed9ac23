//! A fake OIDC provider on loopback, modelled on GitHub's, with discovery, key rotation and outages. It also logs
//! people in, as a company's provider does.
//!
//! It generates its keys at startup. It signs any payload, so tokens can have any claims and times.

mod key;
mod people;
mod user_agent;

use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

pub use key::{Algorithm, Key, encode};
pub use people::{Accounts, CLIENT_SECRET};
pub use user_agent::UserAgent;

/// The default `aud` of tokens.
pub const AUDIENCE: &str = "trow.example.com";
/// The default `sub` of tokens.
pub const SUBJECT: &str = "repo:acme/app:ref:refs/heads/main";

/// How the provider handles requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Behaviour {
    /// It responds normally.
    Normal,
    /// It closes every connection immediately, but keeps its port.
    Down,
    /// It accepts connections and never responds.
    Unresponsive,
    /// It processes each request immediately, but responds only after this delay.
    Delayed(Duration),
    /// It responds with 200 and an HTML login page, like a captive proxy.
    Html,
}

/// A running OIDC provider. It stops on drop.
pub struct Issuer {
    /// Its `iss`, such as `http://127.0.0.1:4711`.
    pub url: String,
    state: Arc<Mutex<State>>,
    serving: JoinHandle<()>,
}

struct State {
    /// The published keys. The last one signs.
    keys: Vec<Arc<Key>>,
    behaviour: Behaviour,
    requests: usize,
    key_requests: usize,
    people: Accounts,
    /// The connections accepted during [`Behaviour::Unresponsive`].
    unanswered: Vec<TcpStream>,
}

impl Issuer {
    /// Starts a provider with one RS256 key, as GitHub uses. Needs `openssl`.
    pub async fn start() -> Result<Issuer> {
        Issuer::with(Algorithm::Rs256).await
    }

    /// Starts a provider with one key for `algorithm`. Only RS256 needs `openssl`.
    pub async fn with(algorithm: Algorithm) -> Result<Issuer> {
        let listener = TcpListener::bind("127.0.0.1:0").await.context("listen")?;
        let url = format!("http://{}", listener.local_addr()?);
        let keys = vec![Arc::new(Key::new(algorithm)?)];
        let (behaviour, people) = (Behaviour::Normal, Accounts::default());
        let state = Arc::new(Mutex::new(State {
            keys,
            behaviour,
            requests: 0,
            key_requests: 0,
            people,
            unanswered: Vec::new(),
        }));
        let serving = tokio::spawn(serve(listener, url.clone(), state.clone()));
        Ok(Issuer { url, state, serving })
    }

    /// Returns the provider's entry under `issuers` in an access policy.
    pub fn entry(&self) -> String {
        format!("{{ url: \"{}\", audience: {AUDIENCE} }}", self.url)
    }

    /// Returns a token for a workflow of `acme/app` on the branch `main`, valid for five minutes.
    ///
    /// The fields of the object `changes` replace its claims; `null` removes one.
    pub fn token(&self, changes: Value) -> String {
        self.key().sign(&self.claims(changes))
    }

    /// Returns the claims that [`Self::token`] signs.
    pub fn claims(&self, changes: Value) -> Value {
        let mut claims = json!({
            "iss": self.url, "aud": AUDIENCE, "sub": SUBJECT,
            "iat": now(), "nbf": now() - 600, "exp": now() + 300,
            "repository": "acme/app", "repository_owner": "acme", "repository_owner_id": "1234",
            "ref": "refs/heads/main", "event_name": "push",
        });
        if let (Some(claims), Value::Object(changes)) = (claims.as_object_mut(), changes) {
            claims.extend(changes);
            claims.retain(|_, value| !value.is_null());
        }
        claims
    }

    /// Returns the current signing key.
    pub fn key(&self) -> Arc<Key> {
        lock(&self.state).keys.last().expect("an issuer always has a key").clone()
    }

    /// Publishes an additional key and makes it the signing key.
    pub fn add_key(&self, algorithm: Algorithm) -> Result<()> {
        let key = Arc::new(Key::new(algorithm)?);
        lock(&self.state).keys.push(key);
        Ok(())
    }

    /// Withdraws all keys except the current signing key.
    pub fn withdraw_old_keys(&self) {
        let key = self.key();
        lock(&self.state).keys = vec![key];
    }

    /// Returns the JWKS on one line, for `keys` in an access policy.
    pub fn key_set(&self) -> String {
        lock(&self.state).key_set()
    }

    /// Reads or changes the provider's users and quirks.
    pub fn people<T>(&self, change: impl FnOnce(&mut Accounts) -> T) -> T {
        change(&mut lock(&self.state).people)
    }

    /// Sets the behaviour for new connections.
    pub fn set_behaviour(&self, behaviour: Behaviour) {
        lock(&self.state).behaviour = behaviour;
    }

    /// Closes the connections accepted during [`Behaviour::Unresponsive`], as a restart does.
    pub fn close_connections(&self) {
        lock(&self.state).unanswered.clear();
    }

    /// Returns the number of requests, including those that got no response.
    pub fn requests(&self) -> usize {
        lock(&self.state).requests
    }

    /// Returns how often the JWKS was served.
    pub fn key_requests(&self) -> usize {
        lock(&self.state).key_requests
    }
}

impl Drop for Issuer {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

/// Returns the Unix time in seconds, as in `iat` and `exp`.
pub fn now() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

impl State {
    fn key_set(&self) -> String {
        json!({ "keys": self.keys.iter().map(|key| key.public()).collect::<Vec<_>>() }).to_string()
    }

    fn answer(&mut self, url: &str, request: &Request<String>) -> Response<String> {
        let (status, kind, body) = match request.uri().path() {
            _ if self.behaviour == Behaviour::Html => {
                (200, "text/html", "<!DOCTYPE html>\n<html><body>Please sign in</body></html>".to_owned())
            }
            "/.well-known/openid-configuration" => {
                let mut found = self.people.endpoints(url);
                (found["issuer"], found["jwks_uri"]) = (url.into(), format!("{url}/.well-known/jwks").into());
                (200, "application/json", found.to_string())
            }
            "/.well-known/jwks" => {
                self.key_requests += 1;
                (200, "application/json", self.key_set())
            }
            "/authorize" | "/token" | "/userinfo" => {
                return self.people.respond(
                    url,
                    request,
                    self.keys.last().expect("an issuer always has a key"),
                );
            }
            _ => (404, "text/plain", "Not found".to_owned()),
        };
        let response =
            Response::builder().status(status).header(CONTENT_TYPE, HeaderValue::from_static(kind));
        response.body(body).expect("status and header are valid")
    }
}

/// Serves one request per connection, so that a change of behaviour applies to the next request.
async fn serve(listener: TcpListener, url: String, state: Arc<Mutex<State>>) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        lock(&state).requests += 1;
        let behaviour = lock(&state).behaviour;
        match behaviour {
            Behaviour::Down => drop(stream),
            Behaviour::Unresponsive => lock(&state).unanswered.push(stream),
            Behaviour::Normal | Behaviour::Html | Behaviour::Delayed(_) => {
                let (url, state) = (url.clone(), state.clone());
                let service = service_fn(move |request: Request<Incoming>| {
                    let (url, state) = (url.clone(), state.clone());
                    async move {
                        let (head, body) = request.into_parts();
                        let body =
                            reqwest::Response::from(Response::new(reqwest::Body::wrap(body))).text().await;
                        let response =
                            lock(&state).answer(&url, &Request::from_parts(head, body.unwrap_or_default()));
                        if let Behaviour::Delayed(delay) = behaviour {
                            tokio::time::sleep(delay).await;
                        }
                        Ok::<_, Infallible>(response)
                    }
                });
                let mut http = hyper::server::conn::http1::Builder::new();
                connections.spawn(http.keep_alive(false).serve_connection(TokioIo::new(stream), service));
            }
        }
        while connections.try_join_next().is_some() {}
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}
