//! The editor of the image policy. Its preview shows the effects on the images that the webhooks have reviewed.

use std::collections::{BTreeMap, BTreeSet};

use futures::FutureExt as _;
use maud::{Markup, html};
use trow_api_admin::client::Call;
use trow_api_admin::endpoints::policy::SetImagePolicy;
use trow_api_admin::policy_kind;
use trow_api_admin::types::policy::{ExplainRequest, ExplainResponse, ImageDecision};

use super::check::denial_summary;
use crate::editor::{Editor, Preview};
use crate::markup::{self, State};
use crate::{ApiError, PageRequest};

pub(super) const EDITOR: Editor = Editor {
    kind: &policy_kind::IMAGE,
    section: ("Admission", "admission/"),
    path: "admission/try",
    template: "version: 1\nmode: warn\ndefault: deny\nallow:\n  - image: registry.k8s.io/**\n",
    scope: "The preview evaluates the images that the admission webhook reviewed in the last 7 days.",
    preview: |visit, text| preview(visit, text).boxed(),
    set: |revision, text| Call::yaml(SetImagePolicy { revision: Some(revision), is_override: false }, text),
};

/// The maximum number of rows per table.
const ROWS: usize = 200;

/// The admission outcome for a Pod.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Allowed,
    /// Denied by a rule, but admitted because of the mode.
    Tolerated,
    Stopped,
}

/// A change in the outcome, in display order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    Stopped,
    Unknown,
    Tolerated,
    Allowed,
}

/// The namespaces of each image and reason.
type Images<'a> = BTreeMap<(&'a str, &'a str), Vec<&'a str>>;

/// The images whose outcome changes.
struct Effects<'a> {
    tried: &'a ExplainResponse,
    changed: BTreeMap<Effect, Images<'a>>,
}

async fn preview(visit: &PageRequest, text: String) -> Result<Preview, ApiError> {
    let tried = super::explain(
        visit,
        &ExplainRequest { document: Some(text), seen: true, ..ExplainRequest::default() },
    )
    .await?;
    let effects = Effects::of(&tried);
    Ok(Preview { headline: effects.headline(), effects: effects.markup(), warnings: tried.warnings.clone() })
}

impl Outcome {
    fn of(verdict: &str, mode: &str) -> Outcome {
        match (verdict, mode) {
            ("allow", _) => Outcome::Allowed,
            (_, "enforce") => Outcome::Stopped,
            _ => Outcome::Tolerated,
        }
    }
}

impl Effect {
    /// Returns the effect and its reason, or `None` if the outcome is unchanged.
    fn of(decision: &ImageDecision) -> Option<(Effect, &str)> {
        let before = decision.before.as_ref()?;
        let why = denial_summary(decision.denial, &decision.why);
        match Outcome::of(&decision.verdict, &decision.mode) {
            _ if decision.uncertain => Some((Effect::Unknown, &decision.why)),
            _ if before.uncertain => Some((Effect::Unknown, &before.why)),
            fate if fate == Outcome::of(&before.verdict, &before.mode) => None,
            Outcome::Stopped => Some((Effect::Stopped, why)),
            Outcome::Tolerated => Some((Effect::Tolerated, why)),
            Outcome::Allowed => Some((Effect::Allowed, &decision.rule)),
        }
    }

    /// Returns the ID and heading of the effect's table.
    fn names(self) -> (&'static str, &'static str) {
        match self {
            Effect::Stopped => ("stopped", "Newly denied"),
            Effect::Unknown => ("unknown", "Could not be evaluated"),
            Effect::Tolerated => ("tolerated", "Allowed with a warning or audit record"),
            Effect::Allowed => ("allowed", "Newly allowed"),
        }
    }
}

impl<'a> Effects<'a> {
    fn of(tried: &'a ExplainResponse) -> Effects<'a> {
        let mut changed: BTreeMap<Effect, Images<'a>> = BTreeMap::new();
        for decision in &tried.decisions {
            if let Some((effect, why)) = Effect::of(decision) {
                let namespaces =
                    changed.entry(effect).or_default().entry((&decision.image, why)).or_default();
                namespaces.extend(decision.namespace.as_deref());
            }
        }
        Effects { tried, changed }
    }

    fn headline(&self) -> String {
        let Some((effect, images)) = self.changed.first_key_value() else {
            return match self.tried.decisions.is_empty() {
                true => "This policy is valid. There are no recent images to evaluate.".to_owned(),
                false => "This change does not affect any recently reviewed image.".to_owned(),
            };
        };
        let count = images.keys().map(|(image, _)| image).collect::<BTreeSet<_>>().len() as u64;
        let images = markup::counted(count, "image", "images");
        match effect {
            Effect::Stopped => format!("This change would deny {images} that can run now."),
            Effect::Unknown => format!("The effect of this change on {images} could not be determined."),
            Effect::Tolerated => format!("This change would allow {images} with a warning or audit record."),
            Effect::Allowed => format!("This change would allow {images} that the policy denies now."),
        }
    }

    /// Renders the scope of the preview, and a table for each effect.
    fn markup(&self) -> Markup {
        let images: BTreeSet<&str> =
            self.tried.decisions.iter().map(|decision| decision.image.as_str()).collect();
        let seen = self.tried.seen.clone().unwrap_or_default();
        html! {
            p.lede {
                @if images.is_empty() {
                    "The webhook has not reviewed any images"
                } @else {
                    "Evaluated the " (markup::counted(images.len() as u64, "image", "images")) " that the webhook has reviewed"
                }
                @if let Some(since) = &seen.since { " since " (markup::time_of(since)) }
                ". Older Pods may use other images. The policy has not been applied yet."
            }
            (markup::unreported_warning(&seen.silent, "reviewed images"))
            @if seen.truncated { (markup::remark(State::Warn, "There were too many images, so some are omitted.")) }
            @for (effect, images) in &self.changed { (table(*effect, images)) }
        }
    }
}

fn table(effect: Effect, images: &Images<'_>) -> Markup {
    let (id, heading) = effect.names();
    html! {
        h2 { (heading) }
        table id=(id) {
            thead { tr {
                th scope="col" { "Image" } th.wide-only scope="col" { "Namespaces" }
                th.wide-only scope="col" { @if effect == Effect::Allowed { "Rule" } @else { "Reason" } }
            } }
            tbody { @for ((image, why), namespaces) in images.iter().take(ROWS) {
                @let namespaces = namespaces.join(", ");
                tr {
                    th.wrap scope="row" { (image) span.small { (namespaces) ": " (why) } }
                    td.wide-only.wrap { (namespaces) } td.wide-only.wrap { (why) }
                }
            } }
        }
        @if images.len() > ROWS { p.soft { "And " (markup::number((images.len() - ROWS) as u64)) " more. The API returns the full list." } }
    }
}
