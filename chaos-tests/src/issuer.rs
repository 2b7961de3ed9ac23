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
pub use people::{CLIENT_SECRET, People};
pub use user_agent::UserAgent;

/// The `aud` of its tokens, unless they are given another.
pub const AUDIENCE: &str = "trow.example.com";
/// Their `sub`, likewise.
pub const SUBJECT: &str = "repo:acme/app:ref:refs/heads/main";

/// What it does with a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Behaviour {
    /// It answers as it should.
    Well,
    /// It closes every connection at once. The port stays its own.
    Down,
    /// It takes connections and never answers.
    Silent,
    /// It processes each request immediately, but responds only after this delay.
    Late(Duration),
    /// It answers 200 with a page for people, as a proxy does that wants a login.
    Html,
}

/// A running issuer. It ends when it is dropped.
pub struct Issuer {
    /// Its `iss`, such as `http://127.0.0.1:4711`.
    pub url: String,
    state: Arc<Mutex<State>>,
    serving: JoinHandle<()>,
}

struct State {
    /// The last one signs.
    keys: Vec<Arc<Key>>,
    behaviour: Behaviour,
    requests: usize,
    key_requests: usize,
    people: People,
    /// The connections that were accepted while silent.
    unanswered: Vec<TcpStream>,
}

impl Issuer {
    /// Starts with one key, for RS256 as GitHub's are.
    ///
    /// # Errors
    /// Without a port, or without `openssl`.
    pub async fn start() -> Result<Issuer> {
        Issuer::with(Algorithm::Rs256).await
    }

    /// Starts with one key of this kind.
    ///
    /// # Errors
    /// As [`Self::start`]; ES256 needs no `openssl`.
    pub async fn with(algorithm: Algorithm) -> Result<Issuer> {
        let listener = TcpListener::bind("127.0.0.1:0").await.context("listen")?;
        let url = format!("http://{}", listener.local_addr()?);
        let keys = vec![Arc::new(Key::new(algorithm)?)];
        let (behaviour, people) = (Behaviour::Well, People::default());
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

    /// What follows its name below `issuers` in an access document.
    pub fn entry(&self) -> String {
        format!("{{ url: \"{}\", audience: {AUDIENCE} }}", self.url)
    }

    /// A token of a workflow of `acme/app` on the branch `main`, valid for five minutes from now.
    ///
    /// The fields of the object `changes` replace its claims; `null` takes one out.
    pub fn token(&self, changes: Value) -> String {
        self.key().sign(&self.claims(changes))
    }

    /// The claims of such a token.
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

    /// The key that signs now.
    pub fn key(&self) -> Arc<Key> {
        lock(&self.state).keys.last().expect("an issuer always has a key").clone()
    }

    /// Publishes a new key beside the others, and signs with it from now on.
    ///
    /// # Errors
    /// As [`Key::new`].
    pub fn add_key(&self, algorithm: Algorithm) -> Result<()> {
        let key = Arc::new(Key::new(algorithm)?);
        lock(&self.state).keys.push(key);
        Ok(())
    }

    /// Publishes only the key that signs now.
    pub fn withdraw_old_keys(&self) {
        let key = self.key();
        lock(&self.state).keys = vec![key];
    }

    /// What it publishes, in one line: for `keys` in an access document.
    pub fn key_set(&self) -> String {
        lock(&self.state).key_set()
    }

    /// Reads or changes the people who can log in, and the provider's quirks.
    pub fn people<T>(&self, change: impl FnOnce(&mut People) -> T) -> T {
        change(&mut lock(&self.state).people)
    }

    /// Changes what it does with new connections.
    pub fn behave(&self, behaviour: Behaviour) {
        lock(&self.state).behaviour = behaviour;
    }

    /// Closes the connections that were accepted while silent, as a restart does.
    pub fn close_connections(&self) {
        lock(&self.state).unanswered.clear();
    }

    /// How often it was asked for anything, answered or not.
    pub fn requests(&self) -> usize {
        lock(&self.state).requests
    }

    /// How often it gave out its keys.
    pub fn key_requests(&self) -> usize {
        lock(&self.state).key_requests
    }
}

impl Drop for Issuer {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

/// Seconds since 1970, as in `iat` and `exp`.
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

/// One request on each connection, so that a change of behaviour holds for the next request.
async fn serve(listener: TcpListener, url: String, state: Arc<Mutex<State>>) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        lock(&state).requests += 1;
        let behaviour = lock(&state).behaviour;
        match behaviour {
            Behaviour::Down => drop(stream),
            Behaviour::Silent => lock(&state).unanswered.push(stream),
            Behaviour::Well | Behaviour::Html | Behaviour::Late(_) => {
                let (url, state) = (url.clone(), state.clone());
                let service = service_fn(move |request: Request<Incoming>| {
                    let (url, state) = (url.clone(), state.clone());
                    async move {
                        let (head, body) = request.into_parts();
                        let body =
                            reqwest::Response::from(Response::new(reqwest::Body::wrap(body))).text().await;
                        let response =
                            lock(&state).answer(&url, &Request::from_parts(head, body.unwrap_or_default()));
                        if let Behaviour::Late(delay) = behaviour {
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
