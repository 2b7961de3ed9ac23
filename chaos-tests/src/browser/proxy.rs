//! A round-robin reverse proxy for the console, which adds a path prefix, rewrites `Host` and skips unreachable nodes.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::Result;
use hyper::body::Incoming;
use hyper::header::{CONNECTION, HOST, TRANSFER_ENCODING};
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioIo};
use reqwest::Body;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

/// A running proxy. It stops on drop.
pub struct Proxy {
    /// The loopback port that it listens on.
    pub port: u16,
    way: Arc<Way>,
    serving: JoinHandle<()>,
}

struct Way {
    prefix: String,
    nodes: Vec<String>,
    passed: AtomicUsize,
    http: Client<HttpConnector, Incoming>,
}

impl Proxy {
    /// Starts a proxy that forwards paths below `prefix`, such as `/registry`, to `nodes`. Other paths get 404.
    pub async fn start(prefix: &str, nodes: &[&str]) -> Result<Proxy> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let way = Arc::new(Way {
            prefix: prefix.to_owned(),
            nodes: nodes.iter().map(|node| (*node).to_owned()).collect(),
            passed: AtomicUsize::new(0),
            http: Client::builder(TokioExecutor::new()).pool_max_idle_per_host(0).build_http(),
        });
        Ok(Proxy {
            port: listener.local_addr()?.port(),
            way: way.clone(),
            serving: tokio::spawn(serve(listener, way)),
        })
    }

    /// Returns the number of forwarded requests.
    pub fn passed(&self) -> usize {
        self.way.passed.load(Ordering::Relaxed)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

async fn serve(listener: TcpListener, way: Arc<Way>) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        let way = way.clone();
        let service = service_fn(move |request| {
            let way = way.clone();
            async move { Ok::<_, Infallible>(way.pass(request).await.unwrap_or_else(error_page)) }
        });
        connections.spawn(
            hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service),
        );
    }
}

impl Way {
    async fn pass(&self, request: Request<Incoming>) -> Result<Response<Body>, StatusCode> {
        let (mut head, body) = request.into_parts();
        let path = head.uri.path_and_query().and_then(|path| path.as_str().strip_prefix(&self.prefix));
        let path = path.filter(|path| path.starts_with('/')).ok_or(StatusCode::NOT_FOUND)?;
        let node = self.next_node().await.ok_or(StatusCode::BAD_GATEWAY)?;
        head.uri = format!("http://{node}{path}").parse().map_err(|_| StatusCode::BAD_REQUEST)?;
        head.headers.insert(HOST, hyper::header::HeaderValue::from_static("trow.upstream"));
        head.headers.remove(CONNECTION);
        let reply = self.http.request(Request::from_parts(head, body)).await;
        let mut reply = reply.map_err(|_| StatusCode::BAD_GATEWAY)?.map(Body::wrap);
        reply.headers_mut().remove(TRANSFER_ENCODING);
        Ok(reply)
    }

    async fn next_node(&self) -> Option<&String> {
        let turn = self.passed.fetch_add(1, Ordering::Relaxed);
        for node in self.nodes.iter().cycle().skip(turn % self.nodes.len()).take(self.nodes.len()) {
            if TcpStream::connect(node).await.is_ok() {
                return Some(node);
            }
        }
        None
    }
}

fn error_page(status: StatusCode) -> Response<Body> {
    let mut page = Response::new(Body::from(format!("<html><h1 style=\"color: red\">{status}</h1></html>")));
    *page.status_mut() = status;
    page
}
