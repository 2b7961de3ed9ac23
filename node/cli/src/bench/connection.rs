//! A keep-alive HTTP/1.1 connection for benchmarks.
//!
//! The task that sends a request also drives the connection, which minimizes client overhead. A response counts
//! only once its whole body is read. Each body chunk is dropped before the next is read, so hyper reuses its
//! buffer.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

use super::address::Address;
use super::error::BenchError;

/// The media type of the manifests, which every request accepts.
pub(super) const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";

/// The default request timeout.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the timeout for transferring `bytes`: the default plus one second per MiB.
pub(super) fn transfer_timeout(bytes: u64) -> Duration {
    TIMEOUT + Duration::from_secs(bytes >> 20)
}

/// The reason that a request received no response.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectionError {
    #[error("connect: {0}")]
    Connect(#[source] std::io::Error),
    #[error("HTTP: {0}")]
    Http(#[source] hyper::Error),
    #[error("the server closed the connection")]
    Closed,
    #[error("timed out after {} s", .0.as_secs())]
    Slow(Duration),
}

/// A request.
pub(super) struct Call<'a> {
    pub(super) method: Method,
    /// Path and query.
    pub(super) path: &'a str,
    pub(super) content_type: Option<&'static str>,
    /// The body, in up to two chunks.
    pub(super) body: [Bytes; 2],
    /// The timeout for the request and its response.
    pub(super) timeout: Duration,
}

impl<'a> Call<'a> {
    /// Creates a request without a body.
    pub(super) fn new(method: Method, path: &'a str) -> Self {
        Call { method, path, content_type: None, body: Default::default(), timeout: TIMEOUT }
    }
}

/// The response to a [`Call`].
pub(super) struct Reply {
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    /// The length of the body in bytes.
    pub(super) length: u64,
    /// The body. Only [`Connection::fetch`] fills it.
    pub(super) body: BytesMut,
}

/// A connection to one server.
pub(super) struct Connection {
    sender: SendRequest<FullBody>,
    driver: Pin<Box<http1::Connection<TokioIo<TcpStream>, FullBody>>>,
    host: HeaderValue,
    authorization: Option<HeaderValue>,
}

impl Connection {
    pub(super) async fn open(
        address: &Address,
        authorization: Option<&HeaderValue>,
    ) -> Result<Connection, ConnectionError> {
        let connect = tokio::time::timeout(TIMEOUT, TcpStream::connect(address.authority()));
        let stream =
            connect.await.map_err(|_| ConnectionError::Slow(TIMEOUT))?.map_err(ConnectionError::Connect)?;
        stream.set_nodelay(true).map_err(ConnectionError::Connect)?;
        let shake = http1::handshake(TokioIo::new(stream));
        let (sender, driver) = shake.await.map_err(ConnectionError::Http)?;
        let host = address.host().clone();
        Ok(Connection { sender, driver: Box::pin(driver), host, authorization: authorization.cloned() })
    }

    /// Opens an unauthenticated connection. An error aborts the benchmark.
    pub(super) async fn open_anonymous(address: &Address) -> Result<Connection, BenchError> {
        Connection::open(address, None)
            .await
            .map_err(|error| BenchError::NoServer { url: address.url(), why: error.to_string() })
    }

    /// Sends a request and reads the response, keeping only the body's length.
    pub(super) async fn send(&mut self, call: Call<'_>) -> Result<Reply, ConnectionError> {
        self.exchange(call, &mut |_| {}).await
    }

    /// Sends a request and returns the response with its body.
    pub(super) async fn fetch(&mut self, call: Call<'_>) -> Result<Reply, ConnectionError> {
        let mut body = BytesMut::new();
        let reply = self.exchange(call, &mut |piece| body.extend_from_slice(piece)).await?;
        Ok(Reply { body, ..reply })
    }

    /// Sends a request and passes each chunk of the response body to `look`.
    pub(super) async fn exchange(
        &mut self,
        call: Call<'_>,
        look: &mut (dyn FnMut(&[u8]) + Send),
    ) -> Result<Reply, ConnectionError> {
        let patience = call.timeout;
        let request = self.request(call)?;
        let sender = &mut self.sender;
        let exchange = async {
            let reply = sender.send_request(request).await.map_err(ConnectionError::Http)?;
            let (head, mut incoming) = reply.into_parts();
            let mut read =
                Reply { status: head.status, headers: head.headers, length: 0, body: BytesMut::new() };
            while let Some(data) = next(&mut incoming).await.map_err(ConnectionError::Http)? {
                read.length += data.len() as u64;
                look(&data);
            }
            Ok(read)
        };
        // The connection makes progress only while it is polled, which this task does itself.
        let driven = async {
            tokio::select! {
                biased;
                reply = exchange => reply,
                ended = &mut self.driver => Err(ended.map_or_else(ConnectionError::Http, |()| ConnectionError::Closed)),
            }
        };
        tokio::time::timeout(patience, driven).await.map_err(|_| ConnectionError::Slow(patience))?
    }

    fn request(&self, call: Call<'_>) -> Result<Request<FullBody>, ConnectionError> {
        let is_empty_post = call.method == Method::POST && call.body.iter().all(Bytes::is_empty);
        let mut request = Request::new(FullBody(call.body));
        *request.method_mut() = call.method;
        *request.uri_mut() = call.path.parse().map_err(|_| ConnectionError::Closed)?;
        let headers = request.headers_mut();
        headers.insert(header::HOST, self.host.clone());
        if let Some(authorization) = &self.authorization {
            headers.insert(header::AUTHORIZATION, authorization.clone());
        }
        headers.insert(header::ACCEPT, HeaderValue::from_static(MANIFEST_TYPE));
        if is_empty_post {
            // Common clients send this header, but hyper does not.
            headers.insert(header::CONTENT_LENGTH, HeaderValue::from_static("0"));
        }
        if let Some(content_type) = call.content_type {
            headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
        }
        Ok(request)
    }
}

/// Returns the next data chunk of a body.
async fn next(body: &mut Incoming) -> Result<Option<Bytes>, hyper::Error> {
    loop {
        let frame = std::future::poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await;
        match frame.transpose()?.map(Frame::into_data) {
            None => return Ok(None),
            Some(Ok(data)) => return Ok(Some(data)),
            // Trailers.
            Some(Err(_)) => {}
        }
    }
}

/// A body that is in memory.
pub(super) struct FullBody([Bytes; 2]);

impl Body for FullBody {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let piece = self.0.iter_mut().find(|piece| !piece.is_empty());
        Poll::Ready(piece.map(|piece| Ok(Frame::data(std::mem::take(piece)))))
    }

    fn is_end_stream(&self) -> bool {
        self.0.iter().all(Bytes::is_empty)
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.0.iter().map(|piece| piece.len() as u64).sum())
    }
}
