//! An HTTP proxy in front of a registry, which can cut the connection and falsify responses.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Result, bail};
use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{CONTENT_LENGTH, RETRY_AFTER};
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioIo};
use reqwest::Body;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

/// A running proxy, which stops when it is dropped.
pub struct FaultProxy {
    /// The address that it listens on, `host:port`.
    pub address: String,
    state: Arc<Mutex<State>>,
    _server: AbortOnDropHandle<()>,
}

/// What happens to a request.
#[derive(Clone, Debug)]
pub enum Fault {
    /// The connection is closed.
    Cut,
    /// It gets this status without a body.
    Status(u16),
    /// It gets 200 with this body.
    Body(&'static str),
    /// It gets the first half of the body, with a matching length.
    Truncate,
    /// It gets the last response to its path, whatever the query was.
    Replay,
    /// It is forwarded after this time.
    Delay(Duration),
}

#[derive(Default)]
struct State {
    targets: Vec<String>,
    /// Each fault with a part of the `METHOD TARGET` lines that it applies to, and how often it still does.
    faults: Vec<(Fault, String, usize)>,
    requests: Vec<String>,
    /// The path and the body of each response from the admin API.
    responses: Vec<(String, Bytes)>,
}

impl FaultProxy {
    /// Starts a proxy without a target.
    pub async fn start() -> Result<FaultProxy> {
        let (listener, state) = (TcpListener::bind("127.0.0.1:0").await?, Arc::<Mutex<State>>::default());
        let address = listener.local_addr()?.to_string();
        Ok(FaultProxy {
            address,
            _server: AbortOnDropHandle::new(tokio::spawn(serve(listener, state.clone()))),
            state,
        })
    }

    /// Forwards requests to these addresses in turn, skipping those that refuse connections.
    pub fn forward_to(&self, targets: impl IntoIterator<Item = String>) {
        lock(&self.state).targets = targets.into_iter().collect();
    }

    /// Applies a fault to the next requests whose `METHOD TARGET` contains `part`.
    pub fn inject(&self, fault: Fault, part: &str, times: usize) {
        lock(&self.state).faults.push((fault, part.to_owned(), times));
    }

    /// Fails every request until [`FaultProxy::heal`].
    pub fn cut(&self) {
        self.inject(Fault::Cut, "", usize::MAX);
    }

    /// Returns whether every injected fault has been used up.
    pub fn is_healed(&self) -> bool {
        lock(&self.state).faults.iter().all(|(.., times)| *times == 0)
    }

    /// Removes all faults.
    pub fn heal(&self) {
        lock(&self.state).faults.clear();
    }

    /// Returns the `METHOD TARGET` of each request since the last call.
    pub fn take_requests(&self) -> Vec<String> {
        std::mem::take(&mut lock(&self.state).requests)
    }

    /// Returns the bodies of all responses from the admin API.
    pub fn admin_responses(&self) -> Vec<Bytes> {
        lock(&self.state).responses.iter().map(|(_, body)| body.clone()).collect()
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn serve(listener: TcpListener, state: Arc<Mutex<State>>) {
    let (mut connections, mut connector) = (JoinSet::new(), HttpConnector::new());
    connector.set_nodelay(true);
    let http = Client::builder(TokioExecutor::new()).build(connector);
    while let Ok((stream, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        let (_, state, http) = (stream.set_nodelay(true), state.clone(), http.clone());
        let service = service_fn(move |request| handle(state.clone(), http.clone(), request));
        connections.spawn(
            hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service),
        );
    }
}

async fn handle(
    state: Arc<Mutex<State>>,
    http: Client<HttpConnector, Incoming>,
    mut request: Request<Incoming>,
) -> Result<Response<Body>> {
    let (path, target) =
        (request.uri().path().to_owned(), request.uri().path_and_query().map_or("/", |it| it.as_str()));
    let line = format!("{} {target}", request.method());
    let (fault, targets) = {
        let mut state = lock(&state);
        let fault = state.faults.iter_mut().find(|(_, part, times)| *times > 0 && line.contains(part));
        let fault = fault.map(|(fault, _, times)| {
            *times -= 1;
            fault.clone()
        });
        state.requests.push(line);
        let turn = state.targets.len().min(1);
        state.targets.rotate_left(turn);
        (fault, state.targets.clone())
    };
    let last_response =
        || lock(&state).responses.iter().rfind(|(earlier, _)| *earlier == path).map(|(_, body)| body.clone());
    match (&fault, fault.as_ref().and_then(|_| last_response())) {
        (Some(Fault::Cut), _) => bail!("the connection is cut"),
        (Some(Fault::Status(code)), _) => {
            return Ok(Response::builder().status(*code).header(RETRY_AFTER, 1).body("".into())?);
        }
        (Some(Fault::Body(body)), _) => return Ok(Response::new((*body).into())),
        (Some(Fault::Replay), Some(body)) => return Ok(Response::new(body.into())),
        (Some(Fault::Delay(delay)), _) => tokio::time::sleep(*delay).await,
        _ => {}
    }
    let mut reachable = None;
    for address in targets {
        if TcpStream::connect(&address).await.is_ok() {
            reachable = Some(address);
            break;
        }
    }
    let Some(address) = reachable else { bail!("no target accepts connections") };
    *request.uri_mut() = format!("http://{address}{target}").parse()?;
    let response = http.request(request).await?.map(Body::wrap);
    if fault.is_none() && !path.starts_with("/-/trow/") {
        return Ok(response);
    }
    let (mut head, body) = response.into_parts();
    let body = reqwest::Response::from(Response::new(body)).bytes().await?;
    if matches!(fault, Some(Fault::Truncate)) {
        head.headers.remove(CONTENT_LENGTH);
        return Ok(Response::from_parts(head, body.slice(..body.len() / 2).into()));
    }
    lock(&state).responses.push((path, body.clone()));
    Ok(Response::from_parts(head, body.into()))
}
