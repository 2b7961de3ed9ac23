//! `GET audit`: the audit logs of all members, as an NDJSON stream, as counts or as a page of recent records.

mod counts;
mod newest;
mod scan;

use std::io;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use http::header::CONTENT_TYPE;
use http::request::Parts;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use trow_api_admin::audit::filter::{Filter, parse_since, parse_types};
use trow_api_admin::endpoints::audit::{CountBy, QueryAudit};
use trow_api_admin::types::audit::AuditResult;
use trow_api_oci::Auth;
use trow_api_policy::access::ClusterPermission;
use trow_audit::peers::AuditClient;
use trow_audit::query::Query;

use super::error::AdminError;
use super::request::Request;
use super::router::Scope;
use scan::Scan;

/// The default for `since`.
const DEFAULT_SINCE: &str = "24h";
/// The interval at which members are polled in follow mode.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(500);
/// The idle time after which an empty line is sent, so that clients and proxies do not time out.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// The handler for audit log queries.
#[derive(Clone)]
pub struct AuditQueries {
    /// The members' audit logs.
    pub logs: AuditClient,
    /// Ends responses in follow mode, which would otherwise block shutdown.
    pub closing: CancellationToken,
    /// `audit.pulls`.
    pub records_pulls: bool,
}

pub(crate) fn routes(routes: &mut Scope<'_, AuditQueries>) {
    routes.add(async |r: Request<QueryAudit, AuditQueries>| r.state.get(&r.auth, &r.head).await);
}

impl AuditQueries {
    async fn get(&self, auth: &Auth, head: &Parts) -> Result<Response, AdminError> {
        let (filter, shape) = parse(head.uri.query().unwrap_or_default()).map_err(AdminError::BadRequest)?;
        let json = |result: AuditResult| Json(result).into_response();
        Ok(match shape {
            ResponseFormat::Lines { follow } => self.lines(auth, head, filter, follow),
            ResponseFormat::Counts(by) => {
                json(AuditResult::Counts(Box::pin(counts::count(Scan::new(&self.logs), filter, by)).await?))
            }
            ResponseFormat::Newest(page) => {
                json(AuditResult::Page(Box::pin(newest::page(Scan::new(&self.logs), filter, page)).await?))
            }
        })
    }

    fn lines(&self, auth: &Auth, head: &Parts, filter: Filter, follow: bool) -> Response {
        let (pieces, body) = mpsc::channel(1);
        let query = Query::new(self.logs.clone(), filter);
        let follower = follow.then(|| (auth.clone(), head.clone(), self.closing.clone()));
        tokio::spawn(async move {
            tokio::select! {
                () = pieces.closed() => {}
                sent = send(query, follower, &pieces) => if let Err(error) = sent {
                    // The error aborts the connection, so the client cannot mistake a partial response for a complete one.
                    let _ = pieces.send(Err(error)).await;
                },
            }
        });
        ([(CONTENT_TYPE, "application/x-ndjson")], Body::from_stream(ReceiverStream::new(body)))
            .into_response()
    }
}

async fn send(
    mut query: Query,
    follower: Option<(Auth, Parts, CancellationToken)>,
    pieces: &mpsc::Sender<io::Result<Vec<u8>>>,
) -> io::Result<()> {
    let mut sent_at = Instant::now();
    loop {
        query.begin().await.map_err(io::Error::other)?;
        let mut has_more = true;
        while has_more {
            let mut piece = Vec::new();
            has_more = query.step(&mut piece).await;
            if piece.is_empty() && sent_at.elapsed() >= KEEP_ALIVE_INTERVAL {
                piece.push(b'\n');
            }
            if !piece.is_empty() {
                pieces.send(Ok(piece)).await.map_err(|_| io::ErrorKind::BrokenPipe)?;
                sent_at = Instant::now();
            }
        }
        let Some((auth, head, closing)) = &follower else { return Ok(()) };
        let is_closing = tokio::time::timeout(FOLLOW_INTERVAL, closing.cancelled()).await.is_ok();
        // Authorize again, so that a revocation also applies to open connections.
        if is_closing || auth.require(ClusterPermission::Audit, head, &auth.client(head)).await.is_err() {
            return Ok(());
        }
    }
}

/// The requested response format.
#[derive(Debug, PartialEq)]
enum ResponseFormat {
    Lines { follow: bool },
    Counts(CountBy),
    Newest(newest::Page),
}

fn parse(query: &str) -> Result<(Filter, ResponseFormat), String> {
    let (mut count_by, mut is_newest, mut n, mut after) = (None, false, None, None);
    let (mut filter, mut follow) =
        (Filter { since: parse_since(DEFAULT_SINCE)?, ..Filter::default() }, false);
    for (key, value) in url::form_urlencoded::parse(query.as_bytes()) {
        let wrong = |why: &dyn std::fmt::Display| format!("{key}: {why}");
        match &*key {
            "since" => filter.since = parse_since(&value).map_err(|why| wrong(&why))?,
            "who" => filter.who = Some(value.into_owned()),
            "repo" => filter.repo = Some(value.into_owned().try_into().map_err(|why| wrong(&why))?),
            "type" => filter.types.extend(parse_types(&value).map_err(|why| wrong(&why))?),
            "follow" => follow = value.parse().map_err(|_| wrong(&"expected true or false"))?,
            "count_by" => count_by = Some(value.parse().map_err(|why| wrong(&why))?),
            "order" if value == "newest" => is_newest = true,
            "order" => return Err(wrong(&"expected newest")),
            "n" => n = Some(value.parse().map_err(|_| wrong(&"expected a number"))?),
            "after" => after = Some(value.parse().map_err(|why| wrong(&why))?),
            _ => {
                return Err(format!(
                    "unknown parameter {key:?}: expected since, who, repo, type, follow, count_by, order, n or after"
                ));
            }
        }
    }
    filter.types.sort();
    filter.types.dedup();
    let shape = match (count_by, is_newest, follow) {
        (_, false, _) if n.is_some() || after.is_some() => {
            return Err("n and after require order=newest".to_owned());
        }
        (None, false, follow) => ResponseFormat::Lines { follow },
        (Some(by), false, false) => ResponseFormat::Counts(by),
        (None, true, false) => ResponseFormat::Newest(newest::Page::new(n, after)),
        _ => return Err("expected only one of follow, count_by and order".to_owned()),
    };
    Ok((filter, shape))
}

#[cfg(test)]
mod tests {
    use trow_api_admin::audit::record::kind;

    use super::*;

    #[test]
    fn a_query_is_read_or_refused_with_what_is_wrong() {
        let (filter, shape) =
            parse("since=1970-01-02&type=login.*&type=io.trow.login.done&follow=true").unwrap();
        assert_eq!((filter.since, shape), (86_400_000, ResponseFormat::Lines { follow: true }));
        assert_eq!(filter.types, [kind::LOGGED_IN, kind::LOGIN_FAILED]);
        assert_eq!(parse("since=99999999999y").unwrap().0.since, 0);
        for (query, why) in [
            ("since=yesterday", "since: expected a duration"),
            ("type=push", "is not one of image.pushed"),
            ("repo=A", "repo: expected a pattern"),
            ("follow=1", "true or false"),
            ("count_by=tag", "who, repository or type"),
            ("count_by=who&follow=true", "only one of"),
            ("n=5", "require order=newest"),
            ("order=newest&after=x", "of an earlier response"),
            ("user=a", "unknown parameter"),
        ] {
            assert!(parse(query).unwrap_err().contains(why), "{query}");
        }
    }
}
