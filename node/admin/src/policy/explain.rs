//! `POST policy/explain`: evaluates images against the current policy or a draft.
//!
//! A caller without `cluster: view` may only submit images, and learns no facts about images that it may not
//! pull.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::Instant;
use trow_api_admin::endpoints::policy::ExplainImages;
use trow_api_admin::types::policy::{
    DEFAULT_NAMESPACE, ExplainRequest, ExplainResponse, ImageDecision, ImageSignature, SeenImagesCoverage,
};
use trow_api_admission::signature::KeylessSignature;
use trow_api_admission::{ExplainQuery, ExplainedImage, Explainer, SEEN_MAX, SeenImage, SeenList};
use trow_api_policy::access::ClusterPermission;
use trow_api_policy::image_policy::{LENGTH_MAX, Labels, Policy, SourceMap};
use trow_raft_consensus::blocking;
use trow_raft_types::clock::timestamp;

use super::ImagePolicy;
use crate::error::AdminError;
use crate::metadata::read_or_stale;
use crate::request::{self, Request};
use crate::stats::StatsCollector;

/// The maximum request size in bytes, excluding a draft policy.
const REQUEST_MAX: usize = 1 << 20;
/// The maximum images per request, with and without `cluster: [view]`. Each may cause an upstream request.
const IMAGES_MAX: usize = 1000;
const UNPRIVILEGED_IMAGES_MAX: usize = 64;
/// The timeout for looking up the facts that rules require.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// The batch size for evaluating seen images, and the number of concurrent batches.
const BATCH: usize = 128;
const CONCURRENT_BATCHES: usize = 4;

/// A parsed policy and its source map.
struct ParsedPolicy {
    policy: Arc<Policy>,
    lines: SourceMap,
    /// `None` for a draft, or if no policy is set.
    revision: Option<u64>,
}

impl ParsedPolicy {
    async fn parse(text: String, revision: Option<u64>) -> Result<ParsedPolicy, AdminError> {
        let read = move || {
            let policy = Arc::new(Policy::parse(&text).map_err(AdminError::Policy)?);
            Ok(ParsedPolicy { policy, lines: SourceMap::new(&text), revision })
        };
        blocking(read).await
    }
}

/// Evaluates one policy, and optionally compares it with the current one.
struct PolicyEvaluation<'a> {
    explainer: &'a Explainer,
    by: ParsedPolicy,
    before: Option<ParsedPolicy>,
}

/// Handles `POST policy/explain`.
pub(super) async fn explain(r: Request<ExplainImages, ImagePolicy>) -> Result<ExplainResponse, AdminError> {
    let permissions = &r.permissions;
    let body = r.body();
    let may_view = permissions.decide_cluster(ClusterPermission::View).is_some();
    let request = read_request(body, may_view).await?;
    let (view, stale) = read_or_stale(&r.metadata).await;
    let set = match view.policy()? {
        Some(row) => {
            ParsedPolicy::parse(String::from_utf8_lossy(&row.document).into(), Some(row.revision)).await?
        }
        None => {
            ParsedPolicy { policy: Arc::new(Policy::allow_all()), lines: SourceMap::new(""), revision: None }
        }
    };
    drop(view);
    let (explainer, mut answer) = (&r.state.explainer, ExplainResponse::default());
    (answer.revision, answer.stale) = (set.revision, stale);
    let judge = match request.document {
        Some(draft) => {
            let by = ParsedPolicy::parse(draft, None).await?;
            answer.warnings = r.state.preview(&by.policy).await?;
            PolicyEvaluation { explainer, by, before: Some(set) }
        }
        None => PolicyEvaluation { explainer, by: set, before: None },
    };
    answer.adds_digests = judge.by.policy.mutate().tag_to_digest || judge.by.policy.pins_digests();
    let namespace = request.namespace.unwrap_or_else(|| DEFAULT_NAMESPACE.to_owned());
    let question = ExplainQuery {
        namespace: &namespace,
        labels: request.labels.as_ref(),
        images: &request.images,
        permissions: (!may_view).then_some(permissions),
        reader: permissions,
        resolve: request.resolve,
        details: r.parameters()?.details == Some(true) && !request.seen,
        deadline: Instant::now() + LOOKUP_TIMEOUT,
    };
    if request.seen {
        let (seen, about) = seen_images(&r.state.stats).await?;
        let decisions = judge.decide_seen(seen, question).await?;
        return Ok(ExplainResponse { decisions, seen: Some(about), ..answer });
    }
    let (decisions, labels) = judge.decide(question).await?;
    Ok(ExplainResponse { namespace, labels: labels.filter(|_| may_view), decisions, ..answer })
}

async fn read_request(body: Body, may_view: bool) -> Result<ExplainRequest, AdminError> {
    // JSON escapes a newline or a quote as two bytes.
    let limit = if may_view { REQUEST_MAX + 2 * LENGTH_MAX } else { REQUEST_MAX };
    let text = request::text(body, "a request", limit).await?;
    let request: ExplainRequest =
        serde_json::from_str(&text).map_err(|error| AdminError::BadRequest(error.to_string()))?;
    let ExplainRequest { images, namespace, labels, document, seen, .. } = &request;
    if !may_view && (*seen || document.is_some()) {
        let why = "`document` and `seen` require the admin token or a rule with `cluster: [view]`";
        return Err(AdminError::Denied(why.to_owned()));
    }
    if *seen && (!images.is_empty() || namespace.is_some() || labels.is_some()) {
        let why = "`seen` cannot be combined with `images`, `namespace` or `labels`";
        return Err(AdminError::BadRequest(why.to_owned()));
    }
    let most = if may_view { IMAGES_MAX } else { UNPRIVILEGED_IMAGES_MAX };
    if !seen && (images.is_empty() || images.len() > most) {
        return Err(AdminError::BadRequest(format!("specify between 1 and {most} images")));
    }
    Ok(request)
}

/// Returns the images that the webhooks of all members reviewed, by namespace.
async fn seen_images(
    observer: &StatsCollector,
) -> Result<(BTreeMap<String, Vec<String>>, SeenImagesCoverage), AdminError> {
    let answers = observer.query_all::<SeenList>().await?;
    let has_dropped = answers.members.iter().any(|(_, list)| list.has_dropped);
    let all: BTreeSet<SeenImage> = answers.members.into_iter().flat_map(|(_, list)| list.images).collect();
    let truncated = has_dropped || all.len() > SEEN_MAX;
    let mut by_namespace: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for SeenImage { namespace, image } in all.into_iter().take(SEEN_MAX) {
        by_namespace.entry(namespace).or_default().push(image);
    }
    Ok((
        by_namespace,
        SeenImagesCoverage { since: Some(timestamp(answers.since)), silent: answers.unreachable, truncated },
    ))
}

fn signature(
    KeylessSignature { attestation, claims, trust_root, identities, mismatches }: KeylessSignature,
) -> ImageSignature {
    ImageSignature {
        attestation,
        claims,
        error: trust_root.clone().err(),
        trust_root: trust_root.ok(),
        identities,
        mismatches,
    }
}

impl PolicyEvaluation<'_> {
    /// Returns the decisions and the namespace labels used.
    async fn decide(
        &self,
        question: ExplainQuery<'_>,
    ) -> Result<(Vec<ImageDecision>, Option<Labels>), AdminError> {
        let before = async {
            let Some(set) = &self.before else { return Ok(Vec::new()) };
            let question = ExplainQuery { resolve: false, details: false, ..question };
            self.explainer.decide(&set.policy, set.revision, question).await.map(|explained| explained.images)
        };
        // Evaluate concurrently, so that both policies have the same time for lookups.
        let (explained, before) =
            tokio::try_join!(self.explainer.decide(&self.by.policy, self.by.revision, question), before)?;
        let mut before = before.into_iter();
        let document = |(image, explained_image): (&String, ExplainedImage)| {
            let ExplainedImage { decision, unchecked, resolved, adds_digest, details } = explained_image;
            let lines = self.by.lines.find(&decision.rule, &explained.entry);
            ImageDecision {
                line: lines.as_ref().map(|lines| *lines.start()),
                last_line: lines.map(|lines| *lines.end()),
                resolved: resolved.map(|digest| digest.to_string()),
                adds_digest,
                before: before.next().map(|before| before.decision.into()),
                evaluated: details.age.as_ref().map(|age| age.digest.to_string()),
                age_note: details.age_note,
                age_ms: details.age.and_then(|age| age.age).map(|age| age.as_millis() as u64),
                held_back: details.held_back,
                signatures: details.signatures.into_iter().map(signature).collect(),
                signatures_incomplete: details.incomplete,
                ..ImageDecision::new(image, &decision, unchecked)
            }
        };
        Ok((question.images.iter().zip(explained.images).map(document).collect(), explained.labels))
    }

    async fn decide_seen(
        &self,
        seen: BTreeMap<String, Vec<String>>,
        question: ExplainQuery<'_>,
    ) -> Result<Vec<ImageDecision>, AdminError> {
        let mut batches = Vec::new();
        for (namespace, images) in &seen {
            batches.extend(images.chunks(BATCH).map(|images| ExplainQuery { namespace, images, ..question }));
        }
        let each = (0..batches.len()).map(|at| self.decide_batch(batches[at]));
        stream::iter(each).buffered(CONCURRENT_BATCHES).try_concat().await
    }

    async fn decide_batch(&self, question: ExplainQuery<'_>) -> Result<Vec<ImageDecision>, AdminError> {
        // Most decisions need no lookups, and would otherwise starve other requests on this thread.
        tokio::task::yield_now().await;
        let (mut decisions, _) = self.decide(question).await?;
        decisions.iter_mut().for_each(|decision| decision.namespace = Some(question.namespace.to_owned()));
        Ok(decisions)
    }
}
