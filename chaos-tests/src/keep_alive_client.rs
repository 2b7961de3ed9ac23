//! A strict HTTP/1.1 client with keep-alive connections.
//!
//! It retries a request in three cases, and counts each. Every other error is an [`Unknown`].
//!
//! - The connection is refused. The request goes to the next node.
//! - The server closed a keep-alive connection before the request was written. curl and Go's client also retry this.
//! - The connection closes without a response, and the client had sent nothing for 500 ms before the request. No server
//!   that closes idle connections can avoid this race.

mod idle;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io::ErrorKind;
use std::net::TcpStream as Socket;
use std::pin::Pin;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use reqwest::header::{AUTHORIZATION, CONTENT_LENGTH, HOST};
use reqwest::{Body, Method};
use tokio::net::TcpStream;
use tokio_util::io::InspectWriter;
use trow_raft_types::Digest;

use crate::client::{Response, Unknown};
use crate::content;
use crate::process::Node;
use idle::IdleClock;

/// The timeout of a request, including its response.
const LIMIT: Duration = Duration::from_secs(60);
/// A server that is shutting down closes no connection that was used within this time.
const IDLE: Duration = Duration::from_millis(500);
/// The pause after every node has refused the connection.
const PAUSE: Duration = Duration::from_millis(20);
/// Of a longer body, only the start, the length and the digest are kept.
const SHOWN: u64 = 4 << 20;

/// A server to send requests to.
#[derive(Clone, Debug)]
pub struct Target {
    /// Its name in a history.
    pub name: String,
    /// The client listener, `host:port`.
    pub address: String,
    /// The `Authorization` header of every request.
    pub authorization: Option<String>,
}

impl From<&Node> for Target {
    fn from(node: &Node) -> Self {
        Target { name: node.name.clone(), address: node.client.clone(), authorization: None }
    }
}

/// A client of all nodes.
#[derive(Debug)]
pub struct KeepAliveClient {
    nodes: Vec<Target>,
    /// The index of the node that gets the next request.
    pub at: usize,
    open: BTreeMap<usize, Connection>,
    /// The number of refused connections.
    pub refused: u64,
    /// The number of keep-alive connections found closed before a request.
    pub replaced: u64,
    /// The number of requests that raced with the close of an idle connection.
    pub crossed: u64,
}

#[derive(Debug)]
struct Connection {
    requests: SendRequest<Body>,
    /// A duplicate of the socket, for peeking.
    socket: Socket,
    idle: IdleClock,
    /// Whether a response has arrived on it.
    is_reused: bool,
}

/// A response.
#[derive(Clone, Debug)]
pub struct Reply {
    /// The node that responded.
    pub node: String,
    /// Status, headers and, up to 4 MiB, body.
    pub response: Response,
    /// The length of the body in bytes.
    pub len: u64,
    /// The SHA-256 digest of the body.
    pub digest: Digest,
}

impl KeepAliveClient {
    /// Creates a client of `nodes` that starts with the node at index `at`.
    pub fn new(nodes: Vec<Target>, at: usize) -> Self {
        KeepAliveClient {
            at: at % nodes.len(),
            nodes,
            open: BTreeMap::new(),
            refused: 0,
            replaced: 0,
            crossed: 0,
        }
    }

    /// Switches to the next node.
    pub fn rotate(&mut self) {
        self.at = (self.at + 1) % self.nodes.len();
    }

    /// Returns the name of the node that gets the next request.
    pub fn node(&self) -> &str {
        &self.nodes[self.at].name
    }

    /// Sends the request that `make` builds, and reads the whole response.
    ///
    /// # Errors
    /// No complete response arrives, except in the cases that are retried.
    pub async fn send(
        &mut self,
        method: Method,
        path: &str,
        make: impl Fn(hyper::http::request::Builder) -> hyper::http::Result<hyper::Request<Body>>,
    ) -> Result<Reply, Unknown> {
        let what = format!("{method} {path}");
        let sent = tokio::time::timeout(LIMIT, self.send_on(&method, path, make)).await;
        let sent = sent.unwrap_or_else(|_| Err(format!("not done after {LIMIT:?}")));
        sent.map_err(|cause| Unknown { node: self.node().to_owned(), what, cause })
    }

    async fn send_on(
        &mut self,
        method: &Method,
        path: &str,
        make: impl Fn(hyper::http::request::Builder) -> hyper::http::Result<hyper::Request<Body>>,
    ) -> Result<Reply, String> {
        let mut refusals = 0;
        loop {
            let Some(mut connection) = self.connection().await? else {
                self.refused += 1;
                refusals += 1;
                self.rotate();
                if refusals % self.nodes.len() == 0 {
                    tokio::time::sleep(PAUSE).await;
                }
                continue;
            };
            let Target { name: node, address, authorization } = self.nodes[self.at].clone();
            let mut builder =
                hyper::Request::builder().method(method.clone()).uri(path).header(HOST, address);
            if let Some(authorization) = authorization {
                builder = builder.header(AUTHORIZATION, authorization);
            }
            let request = make(builder).map_err(|error| error.to_string())?;
            connection.idle.begin_request();
            let was_idle = || connection.idle.before_request(Instant::now()) >= IDLE;
            let reply = match connection.requests.try_send_request(request).await {
                Ok(reply) => reply,
                // No part of the request was written.
                Err(error) if error.message().is_some() && (connection.is_reused || was_idle()) => {
                    self.replaced += 1;
                    continue;
                }
                Err(error) if is_close(error.error()) && was_idle() => {
                    self.crossed += 1;
                    continue;
                }
                Err(error) => return Err(chain(error.error())),
            };
            let reply = read(node, method, reply).await?;
            connection.is_reused = true;
            // If the server closes it, that is detected before its next use.
            self.open.insert(self.at, connection);
            return Ok(reply);
        }
    }

    /// Returns a connection to the current node, or `None` if the connection is refused.
    async fn connection(&mut self) -> Result<Option<Connection>, String> {
        if let Some(mut kept) = self.open.remove(&self.at) {
            if kept.is_open() && kept.requests.ready().await.is_ok() {
                return Ok(Some(kept));
            }
            self.replaced += 1;
        }
        let began = Instant::now();
        let stream = match TcpStream::connect(&self.nodes[self.at].address).await {
            Ok(stream) => stream,
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => return Ok(None),
            Err(error) => return Err(format!("connect, after {:?}: {error}", began.elapsed())),
        };
        let io = |error: std::io::Error| error.to_string();
        stream.set_nodelay(true).map_err(io)?;
        // Duplicate the descriptor, so that peeking does not depend on the task that owns the stream.
        let stream = stream.into_std().map_err(io)?;
        let socket = stream.try_clone().map_err(io)?;
        let stream = TcpStream::from_std(stream).map_err(io)?;
        let idle = IdleClock::since(began);
        let writes = idle.clone();
        let stream = InspectWriter::new(stream, move |_| writes.record_write(Instant::now()));
        let (requests, connection) =
            http1::handshake(TokioIo::new(stream)).await.map_err(|error| chain(&error))?;
        tokio::spawn(connection);
        Ok(Some(Connection { requests, socket, idle, is_reused: false }))
    }
}

impl Connection {
    /// Whether the server has neither closed the connection nor sent unsolicited data.
    fn is_open(&self) -> bool {
        let looked = self.socket.peek(&mut [0]);
        looked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock) && !self.requests.is_closed()
    }
}

/// Whether the connection closed before any of the response arrived.
fn is_close(error: &hyper::Error) -> bool {
    let cause = std::error::Error::source(error).and_then(|cause| cause.downcast_ref::<std::io::Error>());
    let ends = [ErrorKind::ConnectionReset, ErrorKind::BrokenPipe];
    error.is_incomplete_message() || cause.is_some_and(|cause| ends.contains(&cause.kind()))
}

/// Reads a whole response.
async fn read(node: String, method: &Method, reply: hyper::Response<Incoming>) -> Result<Reply, String> {
    let (head, mut body) = reply.into_parts();
    let said: Option<u64> = head.headers.get(CONTENT_LENGTH).and_then(|len| len.to_str().ok()?.parse().ok());
    let (mut hasher, mut len, mut kept) = (content::hasher(), 0, Vec::new());
    while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
        let frame = frame.map_err(|error| {
            format!("short body, {len} of {said:?} after {}: {}", head.status, chain(&error))
        })?;
        let Ok(piece) = frame.into_data() else { continue };
        hasher.update(&piece);
        len += piece.len() as u64;
        if len <= SHOWN {
            kept.extend_from_slice(&piece);
        }
    }
    if *method != Method::HEAD && said.is_some_and(|said| said != len) {
        return Err(format!("short body, {len} of {said:?} after {}", head.status));
    }
    let response = Response { status: head.status.as_u16(), headers: head.headers, body: Bytes::from(kept) };
    Ok(Reply { node, response, len, digest: hasher.finish() })
}

fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        text = format!("{text}: {cause}");
        next = cause.source();
    }
    text
}
