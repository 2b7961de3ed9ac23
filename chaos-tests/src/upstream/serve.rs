//! The request handlers of the fake registry.

use std::convert::Infallible;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream;
use hyper::body::Incoming;
use hyper::header::{
    ACCEPT, AUTHORIZATION, CONTENT_LENGTH, CONTENT_RANGE, HOST, HeaderValue, LINK, LOCATION, RANGE,
    USER_AGENT, WWW_AUTHENTICATE,
};
use hyper::http::HeaderName;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use reqwest::{Body, Url};
use serde_json::json;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::reply::Reply;
use super::request_log::{Kind, LoggedRequest};
use super::rule::{Effect, Hold};
use super::storage::Object;
use super::{Guard, Shared, lock};

pub(super) async fn serve(listener: TcpListener, shared: Arc<Shared>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => drop(connections.spawn(connection(stream, Arc::clone(&shared)))),
                Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            },
            Some(_) = connections.join_next() => (),
        }
    }
}

async fn connection(stream: TcpStream, shared: Arc<Shared>) {
    let _ = stream.set_nodelay(true);
    let service = service_fn(|request| {
        let shared = Arc::clone(&shared);
        async move { Ok::<_, Infallible>(answer(request, shared).await) }
    });
    // Ignore connection errors, which the client or a rule causes.
    let _ = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
}

/// Splits a path into its kind, repository and reference, parsing from the end.
pub(crate) fn parts(path: &str) -> (Kind, &str, &str) {
    let Some(below) = path.strip_prefix("/v2/") else {
        return (if path == Guard::REALM { Kind::Token } else { Kind::Other }, "", "");
    };
    if below.is_empty() {
        return (Kind::Base, "", "");
    }
    if below == "_catalog" {
        return (Kind::Catalog, Guard::CATALOG, "");
    }
    for (mark, kind) in
        [("/manifests/", Kind::Manifest), ("/blobs/", Kind::Blob), ("/referrers/", Kind::Referrers)]
    {
        if let Some((repo, last)) = below.rsplit_once(mark) {
            return (kind, repo, last);
        }
    }
    match below.strip_suffix("/tags/list") {
        Some(repo) => (Kind::Tags, repo, ""),
        None => (Kind::Other, "", ""),
    }
}

/// Marks the request as finished in the request log, however its response ends.
struct Answering(Arc<Shared>);

impl Drop for Answering {
    fn drop(&mut self) {
        lock(&self.0.log).end();
    }
}

async fn answer(request: Request<Incoming>, shared: Arc<Shared>) -> Response<Body> {
    let header = |name: HeaderName| Some(request.headers().get(name)?.to_str().ok()?.to_owned());
    let target = request.uri().path_and_query().map_or("/", |target| target.as_str()).to_owned();
    let seen = LoggedRequest {
        method: request.method().to_string(),
        kind: parts(request.uri().path()).0,
        target,
        range: header(RANGE),
        accept: header(ACCEPT),
        agent: header(USER_AGENT),
        authorization: header(AUTHORIZATION),
        status: None,
    };
    let number = lock(&shared.log).begin(seen.clone());
    let answering = Answering(Arc::clone(&shared));
    let effects: Vec<Effect> = {
        let rules = lock(&shared.rules);
        rules.iter().filter(|rule| rule.takes(&seen)).map(|rule| rule.effect.clone()).collect()
    };
    for effect in &effects {
        match effect {
            Effect::Delayed(time) => tokio::time::sleep(*time).await,
            Effect::Unresponsive(hold) => hold.wait().await,
            _ => (),
        }
    }
    let mut reply = told(&seen, &effects).unwrap_or_else(|| reply(&seen, &shared, &effects));
    if let Some(dialect) = *lock(&shared.dialect) {
        reply = dialect.rewrite(&seen, &header(HOST).unwrap_or_default(), &lock(&shared.storage), reply);
    }
    for effect in &effects {
        match effect {
            Effect::Header(name, value) => {
                reply.head.insert(*name, HeaderValue::from_str(value).expect("a header's value"));
            }
            Effect::Omit(entry) if matches!(seen.kind, Kind::Catalog | Kind::Tags) => {
                reply = omit(reply, entry)
            }
            Effect::RemoveHeader(name) => drop(reply.head.remove(*name)),
            _ => (),
        }
    }
    lock(&shared.log).answered(number, reply.status.as_u16());
    let mut response = match seen.method.as_str() {
        "HEAD" => Response::new(Body::from("")),
        _ => Response::new(body(reply.object, reply.range, effects, answering)),
    };
    *response.status_mut() = reply.status;
    *response.headers_mut() = reply.head;
    response
}

/// Removes an entry from the lists in a JSON response.
fn omit(reply: Reply, entry: &str) -> Reply {
    let Object::Plain(bytes) = &reply.object else { return reply };
    let Ok(serde_json::Value::Object(mut fields)) = serde_json::from_slice(bytes) else { return reply };
    for list in fields.values_mut().filter_map(serde_json::Value::as_array_mut) {
        list.retain(|name| name != entry);
    }
    Reply::json(reply.status, &fields.into())
}

/// Returns the response of the first effect that replaces the registry's own.
fn told(seen: &LoggedRequest, effects: &[Effect]) -> Option<Reply> {
    effects.iter().find_map(|effect| match effect {
        Effect::Response(status) => Some(Reply::error(*status, "UNKNOWN")),
        Effect::Redirect(to) => {
            let to = to.replace("{path}", &seen.target);
            Some(Reply::error(307, "UNKNOWN").with(LOCATION, &to))
        }
        _ => None,
    })
}

/// Returns the response of a conforming registry.
fn reply(seen: &LoggedRequest, shared: &Shared, effects: &[Effect]) -> Reply {
    let url = Url::parse("http://upstream").and_then(|base| base.join(&seen.target)).expect("a target");
    let query =
        |name: &str| url.query_pairs().find(|(key, _)| key == name).map(|(_, value)| value.into_owned());
    let (kind, repo, last) = parts(url.path());
    if let Some(guard) = &*lock(&shared.guard) {
        let mut tokens = lock(&shared.tokens);
        let said = seen.authorization.as_deref();
        match kind {
            Kind::Token if guard.gives_token(said) => {
                let token = tokens.give(&query("scope").unwrap_or_default());
                return Reply::json(StatusCode::OK, &json!({"token": token, "expires_in": 300}));
            }
            Kind::Token => return Reply::error(401, "UNAUTHORIZED"),
            _ if guard.lets_in(said, repo, &tokens) => (),
            _ => return Reply::error(401, "UNAUTHORIZED").with(WWW_AUTHENTICATE, &guard.challenge(repo)),
        }
    }
    if !matches!(seen.method.as_str(), "GET" | "HEAD") {
        return Reply::error(405, "UNSUPPORTED");
    }
    let digest = HeaderName::from_static("docker-content-digest");
    let storage = lock(&shared.storage);
    match kind {
        Kind::Base => Reply::json(StatusCode::OK, &json!({})),
        Kind::Manifest => match storage.find_manifest(repo, last) {
            Some((name, manifest)) => {
                Reply::of(StatusCode::OK, &manifest.media, Object::Plain(manifest.bytes)).with(digest, &name)
            }
            None => Reply::error(404, "MANIFEST_UNKNOWN"),
        },
        Kind::Blob => match storage.find_blob(repo, last) {
            Some(object) => blob(object, seen, effects).with(digest, last),
            None => Reply::error(404, "BLOB_UNKNOWN"),
        },
        Kind::Tags => {
            let n = query("n").and_then(|n| n.parse().ok()).unwrap_or(usize::MAX);
            match storage.tags(repo, n, &query("last").unwrap_or_default()) {
                Some((page, more)) => {
                    let last =
                        page["tags"].as_array().and_then(|tags| tags.last()?.as_str()).unwrap_or_default();
                    let next = format!("</v2/{repo}/tags/list?n={n}&last={last}>; rel=\"next\"");
                    let reply = Reply::json(StatusCode::OK, &page);
                    if more { reply.with(LINK, &next) } else { reply }
                }
                None => Reply::error(404, "NAME_UNKNOWN"),
            }
        }
        Kind::Referrers => {
            let filter = query("artifactType");
            let index = storage.referrers(repo, last, filter.as_deref());
            let reply = Reply::of(
                StatusCode::OK,
                "application/vnd.oci.image.index.v1+json",
                Object::Plain(index.to_string().into()),
            );
            match filter {
                Some(_) => reply.with(HeaderName::from_static("oci-filters-applied"), "artifactType"),
                None => reply,
            }
        }
        Kind::Catalog => Reply::json(StatusCode::OK, &json!({"repositories": storage.names()})),
        Kind::Token | Kind::Other => Reply::error(404, "UNKNOWN"),
    }
}

/// Returns a blob or the requested range of it. Supports a single range, `N-` or `N-M`.
fn blob(object: Object, seen: &LoggedRequest, effects: &[Effect]) -> Reply {
    let size = object.len();
    let mut reply = Reply::of(StatusCode::OK, "application/octet-stream", object);
    let whole = effects.iter().any(|effect| matches!(effect, Effect::NoRange));
    let asked = seen.range.as_deref().filter(|_| !whole).and_then(|range| range.strip_prefix("bytes="));
    let Some((from, to)) = asked.and_then(|range| range.split_once('-')) else { return reply };
    let Ok(from) = from.parse::<u64>() else { return reply };
    let end = to.parse::<u64>().map_or(size, |to| size.min(to + 1));
    if from >= end {
        return Reply::error(416, "BLOB_UPLOAD_INVALID").with(CONTENT_RANGE, &format!("bytes */{size}"));
    }
    reply.status = StatusCode::PARTIAL_CONTENT;
    reply.range = from..end;
    reply.head.insert(CONTENT_LENGTH, HeaderValue::from(end - from));
    reply.with(CONTENT_RANGE, &format!("bytes {from}-{}/{size}", end - 1))
}

/// An interruption of a body.
#[derive(Clone)]
enum Stop {
    Until(Hold),
    Break,
}

/// Streams the range with the effects applied. Offsets of stalls and truncations are relative to this body, and that of
/// [`Effect::CorruptFrom`] to the whole object.
fn body(object: Object, range: Range<u64>, effects: Vec<Effect>, answering: Answering) -> Body {
    let stops: Vec<(u64, Stop)> = effects
        .iter()
        .filter_map(|effect| match effect {
            Effect::StallAfter(at, hold) => Some((*at, Stop::Until(hold.clone()))),
            Effect::Truncate(at) => Some((*at, Stop::Break)),
            _ => None,
        })
        .collect();
    let wrong = effects
        .iter()
        .find_map(|effect| if let Effect::CorruptFrom(from) = effect { Some(*from) } else { None });
    let slow =
        effects.iter().find_map(|effect| if let Effect::Slow(time) = effect { Some(*time) } else { None });
    // Split the chunks at the offsets of interruptions.
    let mut pieces: Vec<Range<u64>> = Vec::new();
    let (mut at, len) = (0, range.end - range.start);
    while at < len {
        let stop = stops.iter().map(|(stop, _)| *stop).filter(|stop| *stop > at).min();
        let end = len.min(at + 64 * 1024).min(stop.unwrap_or(len));
        pieces.push(at..end);
        at = end;
    }
    let state = (pieces.into_iter(), stops, 0, answering);
    Body::wrap_stream(stream::unfold(Some(state), move |state| {
        let (object, start) = (object.clone(), range.start);
        async move {
            let (mut pieces, mut stops, at, answering) = state?;
            while let Some(index) = stops.iter().position(|(stop, _)| *stop <= at) {
                match stops.remove(index).1 {
                    Stop::Until(hold) => hold.wait().await,
                    Stop::Break => {
                        // Let the earlier bytes be sent first.
                        tokio::time::sleep(Duration::from_millis(50)).await;
                        return Some((Err(io::Error::other("as the test wants it")), None));
                    }
                }
            }
            let piece = pieces.next()?;
            if let Some(time) = slow {
                tokio::time::sleep(time).await;
            }
            let mut bytes: Vec<u8> = object.part(start + piece.start..start + piece.end).flatten().collect();
            if let Some(wrong) = wrong {
                let right = wrong.saturating_sub(start + piece.start).min(bytes.len() as u64) as usize;
                bytes[right..].iter_mut().for_each(|byte| *byte = !*byte);
            }
            Some((Ok(Bytes::from(bytes)), Some((pieces, stops, piece.end, answering))))
        }
    }))
}
