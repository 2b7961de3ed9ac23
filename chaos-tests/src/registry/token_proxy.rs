//! A reverse proxy that adds token authentication to a registry, with the token service under the same host name.

use std::sync::{Arc, Mutex, PoisonError};

use anyhow::Result;
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioIo};
use reqwest::{Body, Url};
use serde_json::json;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

use crate::upstream::{Guard, Kind, Tokens, parts};

/// A running proxy, which stops when it is dropped. Clients can also use it as their forward proxy.
pub struct TokenProxy {
    /// The address that it listens on, `host:port`.
    pub address: String,
    state: Arc<State>,
    _server: AbortOnDropHandle<()>,
}

struct State {
    registry: String,
    guard: Guard,
    tokens: Mutex<Tokens>,
    /// The method and kind of each forwarded request.
    requests: Mutex<Vec<(Method, Kind)>>,
    http: Client<HttpConnector, Incoming>,
}

impl TokenProxy {
    /// Starts a proxy for the registry at this address, which clients know as `host`. It has one user.
    pub async fn start(registry: &str, host: &str, (user, password): (&str, &str)) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?.to_string();
        let realm = format!("http://{host}{}", Guard::REALM);
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        let state = Arc::new(State {
            registry: registry.to_owned(),
            guard: Guard::Bearer { realm, user: Some((user.to_owned(), password.to_owned())) },
            tokens: Mutex::default(),
            requests: Mutex::default(),
            http: Client::builder(TokioExecutor::new()).build(connector),
        });
        let server = AbortOnDropHandle::new(tokio::spawn(serve(listener, state.clone())));
        Ok(TokenProxy { address, state, _server: server })
    }

    /// Returns the method and kind of each request that was forwarded since the last call.
    pub fn take_requests(&self) -> Vec<(Method, Kind)> {
        std::mem::take(&mut self.state.requests.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

async fn serve(listener: TcpListener, state: Arc<State>) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        let (_, state) = (stream.set_nodelay(true), state.clone());
        let service = service_fn(move |request| state.clone().handle(request));
        connections.spawn(
            hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service),
        );
    }
}

impl State {
    async fn handle(self: Arc<Self>, mut request: Request<Incoming>) -> Result<Response<Body>> {
        let target = request.uri().path_and_query().map_or("/", |target| target.as_str());
        let url = Url::parse(&format!("http://{}{target}", self.registry))?;
        let (kind, repo, _) = parts(url.path());
        if let Some(response) = self.authenticate(&request, &url, kind, repo)? {
            return Ok(response);
        }
        self.requests.lock().unwrap_or_else(PoisonError::into_inner).push((request.method().clone(), kind));
        *request.uri_mut() = url.as_str().parse()?;
        Ok(self.http.request(request).await?.map(Body::wrap))
    }

    /// Returns a token or a challenge, unless the request may be forwarded.
    fn authenticate(
        &self,
        request: &Request<Incoming>,
        url: &Url,
        kind: Kind,
        repo: &str,
    ) -> Result<Option<Response<Body>>> {
        let authorization = request.headers().get(AUTHORIZATION).and_then(|header| header.to_str().ok());
        let mut tokens = self.tokens.lock().unwrap_or_else(PoisonError::into_inner);
        if kind == Kind::Token && self.guard.gives_token(authorization) {
            let scopes: Vec<_> =
                url.query_pairs().filter(|(key, _)| key == "scope").map(|(_, scope)| scope).collect();
            let token = json!({ "token": tokens.give(&scopes.join(" ")), "expires_in": 300 });
            return Ok(Some(Response::new(token.to_string().into())));
        }
        if self.guard.lets_in(authorization, repo, &tokens) {
            return Ok(None);
        }
        let challenge = Response::builder().status(401).header(WWW_AUTHENTICATE, self.guard.challenge(repo));
        Ok(Some(challenge.body("".into())?))
    }
}
