//! The webhook endpoints that API servers call: `POST /validate-image`, `/pin-image` and `/mutate-image`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use bytes::Bytes;
use http::{HeaderMap, header};
use serde_json::Value;
use tracing::Span;
use trow_api_oci::audit::AuditSink;
use trow_api_oci::http::body::RequestBody;
use trow_api_oci::http::memory_budget::MemoryBudget;
use trow_api_oci::http::middleware::{CommonMiddleware, RouteLabel};
use trow_api_oci::http::query::Query;
use trow_api_oci::migration::Migrations;
use trow_api_oci::upstreams::Upstreams;
use trow_api_oci::{Blobs, HttpMetrics};
use trow_api_spec::{Error, Prefixes, Problem};
use trow_raft_consensus::Metadata;

use crate::admitted::AdmissionRecorder;
use crate::current_policy::CurrentPolicy;
use crate::decisions::PendingReview;
use crate::evaluator::ImageEvaluator;
use crate::facts::FactSources;
use crate::image_names::ImageNameResolver;
use crate::images::{ObjectKind, ToEvaluate, images_to_evaluate};
use crate::metrics::AdmissionMetrics;
use crate::namespaces::Namespaces;
use crate::pinning::Pinning;
use crate::response::AdmissionResponse;
use crate::review::{self, AdmissionRequest};
use crate::reviewer::{Mutation, Reviewer};
use crate::scans::ScanResults;
use crate::seen::SeenImages;
use crate::signature::Verifier;

/// Maximum review size, in bytes. An API server accepts requests of up to 3 MiB and stores objects of up to
/// 1.5 MiB. The review of an update contains two objects.
const REVIEW_MAX: usize = 4 << 20;
/// Memory budget for review bodies.
const BODY_MEMORY: usize = 64 << 20;
/// Memory budget for parsed reviews. A crafted body can expand to two hundred times its size.
const PARSED_MEMORY: usize = 128 << 20;
/// Reviews larger than this many bytes are parsed on a blocking thread.
const INLINE_PARSE_MAX: usize = 256 << 10;
/// How long a review waits for memory.
const MEMORY_WAIT: Duration = Duration::from_secs(2);
/// Maximum time for fact lookups. API servers time out after 10 s by default.
const LOOKUP_TIMEOUT_MAX: Duration = Duration::from_secs(5);

/// The dependencies and configuration of the webhooks.
pub struct Admission {
    /// The cluster's metadata store.
    pub metadata: Metadata,
    /// Blob storage.
    pub blobs: Arc<dyn Blobs>,
    /// Access to upstream registries.
    pub upstreams: Arc<dyn Upstreams>,
    /// The old registries of the repositories that are being migrated.
    pub migrations: Migrations,
    /// The source of namespace labels.
    pub namespaces: Arc<dyn Namespaces>,
    /// The results of vulnerability scans.
    pub scans: Arc<dyn ScanResults>,
    /// This node's name, for the `Trow-Node` header.
    pub node: String,
    /// `server.hostnames`: the hostnames that identify this registry in image references.
    pub hostnames: Vec<String>,
    /// `prefixes`: the repository prefixes that map to upstream registries.
    pub prefixes: Prefixes,
    /// `webhook.max_staleness`: how long the policy remains usable without a quorum, if that is limited.
    pub max_staleness: Option<Duration>,
    /// What decides about a Pod that was not pinned.
    pub pinning: Pinning,
    /// HTTP request metrics.
    pub requests: HttpMetrics,
    /// Admission decision metrics.
    pub metrics: AdmissionMetrics,
    /// The audit log, which records denials.
    pub audit_log: Arc<dyn AuditSink>,
    /// The record of recently reviewed images.
    pub seen: SeenImages,
    /// Links a request's span to the trace context in its headers.
    pub adopt: fn(&Span, &HeaderMap),
}

/// Builds the router for the webhook listener. Requires a Tokio runtime.
pub fn router(admission: Admission) -> Router {
    let Admission { metadata, blobs, upstreams, migrations, namespaces, scans, .. } = admission;
    let Admission { node, hostnames, prefixes, max_staleness, pinning, .. } = admission;
    let signatures = Verifier::new(metadata.clone(), blobs.clone(), upstreams.clone(), migrations.clone())
        .with_metrics(admission.metrics.clone());
    let sources = FactSources {
        metadata: metadata.clone(),
        blobs,
        upstreams,
        migrations,
        signatures,
        namespaces,
        scans,
    };
    let memory = |bytes| MemoryBudget::new("review", Problem::ReviewTooLarge, bytes, MEMORY_WAIT);
    let reviewer = Reviewer {
        policy: CurrentPolicy::new(metadata, max_staleness),
        evaluator: ImageEvaluator { names: ImageNameResolver::new(&hostnames, &prefixes), sources, pinning },
        metrics: admission.metrics,
        audit_log: admission.audit_log,
        seen: admission.seen,
        admissions: AdmissionRecorder::default(),
    };
    let webhooks = Arc::new(Webhooks {
        reviewer,
        body_memory: memory(BODY_MEMORY),
        parsed_memory: memory(PARSED_MEMORY),
    });
    let other_method =
        |request: Request| async move { Error::method_not_allowed("POST", request.method()).into_response() };
    let other_path = || async { Error::new(Problem::NoSuchPath, "path not found").into_response() };
    let serve = |webhook| {
        let handler = move |State(webhooks): State<Arc<Webhooks>>, request: Request| async move {
            webhooks.serve(webhook, request).await
        };
        post(handler).fallback(other_method)
    };
    let router = Router::new()
        .route("/validate-image", serve(Webhook::Validate))
        .route("/pin-image", serve(Webhook::Mutate(Mutation::Pin)))
        .route("/mutate-image", serve(Webhook::Mutate(Mutation::Full)))
        .fallback(other_path)
        .with_state(webhooks);
    CommonMiddleware::new(&node, admission.requests, admission.adopt).wrap(router)
}

struct Webhooks {
    reviewer: Reviewer,
    body_memory: MemoryBudget,
    parsed_memory: MemoryBudget,
}

/// The webhook that a request is addressed to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Webhook {
    Validate,
    Mutate(Mutation),
}

impl Webhooks {
    async fn serve(&self, webhook: Webhook, request: Request) -> Response {
        let began = Instant::now();
        let answer = self.handle(webhook, request).await;
        let label = match webhook {
            Webhook::Validate => "validate",
            Webhook::Mutate(_) => "mutate",
        };
        self.reviewer.metrics.record_review(label, began.elapsed());
        let mut response = answer.unwrap_or_else(IntoResponse::into_response);
        response.extensions_mut().insert(RouteLabel(label));
        response
    }

    async fn handle(&self, webhook: Webhook, request: Request) -> Result<Response, Error> {
        let (head, body) = request.into_parts();
        let body = RequestBody::new(&head.headers, body);
        if !is_json(&head.headers) {
            let why = "Content-Type must be application/json";
            return Err(Error::new(Problem::MediaTypeUnsupported, why));
        }
        let patience = lookup_timeout(&Query::parse(head.uri.query())?);
        let (bytes, _body_memory) = body.read_all(REVIEW_MAX, &self.body_memory).await?;
        let mut parsed_memory = Some(self.parsed_memory.reserve(review::parse_memory_bound(&bytes)).await?);
        let review = parse(webhook, bytes).await?;
        if webhook == Webhook::Validate {
            // Only the mutating webhook retains the object.
            parsed_memory.take();
        }
        let uid = review.uid.as_str();
        let answer = match review.to_evaluate {
            Ok((ToEvaluate::Nothing, _)) => AdmissionResponse::default(),
            // A template's images are rewritten when its Pods are created, and a mirror Pod's are already running.
            Ok((ToEvaluate::Images { object, .. }, _))
                if webhook != Webhook::Validate && object.kind != ObjectKind::Pod =>
            {
                AdmissionResponse::default()
            }
            Ok((ToEvaluate::Images { images, object }, request)) => {
                let review = PendingReview {
                    uid,
                    request: &request,
                    images: &images,
                    object: &object,
                    lookup_timeout: patience,
                };
                match webhook {
                    Webhook::Validate => self.reviewer.validate(&review).await?,
                    Webhook::Mutate(mutation) => self.reviewer.mutate(&review, mutation).await?,
                }
            }
            // The validating webhook receives the same review and reports it.
            Err(_) if webhook != Webhook::Validate => AdmissionResponse::default(),
            Err(why) => self.reviewer.malformed(uid, review.namespace.as_deref(), &why, patience).await?,
        };
        Ok(answer.into_http_response(&review.uid))
    }
}

/// A parsed review: its uid, and either the images to evaluate or the reason why the request is malformed.
struct ParsedReview {
    uid: String,
    /// The namespace, if the request could be parsed and has one.
    namespace: Option<String>,
    to_evaluate: Result<(ToEvaluate, AdmissionRequest), String>,
}

async fn parse(webhook: Webhook, bytes: Bytes) -> Result<ParsedReview, Error> {
    if bytes.len() <= INLINE_PARSE_MAX {
        return parse_blocking(webhook, &bytes);
    }
    let parsed = tokio::task::spawn_blocking(move || parse_blocking(webhook, &bytes));
    parsed.await.unwrap_or_else(|cause| Err(Error::internal(&cause)))
}

fn parse_blocking(webhook: Webhook, bytes: &[u8]) -> Result<ParsedReview, Error> {
    let review = review::parse(bytes)?;
    let namespace = review.request.as_ref().ok().and_then(|request| request.namespace.clone());
    let to_judge = review.request.and_then(|mut request| {
        let to_judge = images_to_evaluate(&request)?;
        // The objects are large, so drop them early. Only the mutating webhook needs them.
        if webhook == Webhook::Validate {
            (request.object, request.old_object) = (Value::Null, Value::Null);
        }
        Ok((to_judge, request))
    });
    Ok(ParsedReview {
        uid: review.uid,
        namespace: namespace.filter(|name| !name.is_empty()),
        to_evaluate: to_judge,
    })
}

fn is_json(headers: &HeaderMap) -> bool {
    let value = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let media_type = value.split(';').next().unwrap_or_default().trim();
    media_type.eq_ignore_ascii_case("application/json")
}

/// Returns the timeout for fact lookups: half the API server's timeout, which it sends as `timeout=10s`, up to
/// [`LOOKUP_TIMEOUT_MAX`].
fn lookup_timeout(query: &Query) -> Duration {
    let seconds = query.get("timeout").and_then(|text| text.strip_suffix('s')?.parse::<u32>().ok());
    let half = seconds.map(|seconds| Duration::from_secs(seconds.into()) / 2);
    half.map_or(LOOKUP_TIMEOUT_MAX, |half| half.min(LOOKUP_TIMEOUT_MAX))
}
