//! The `vulnerabilities` condition: decides from an image's scan result whether it may run.

mod parse;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use trow_api_spec::ImageName;
use trow_api_spec::text::excerpt;
use trow_raft_types::clock;

use super::decision::Mode;
use super::denial::Denial;
use super::facts::Fact;
use super::index::Index;
use crate::vulnerability::{Finding, Gap, Report, Severity};
use crate::yaml::Position;
use crate::yaml::reader::Invalid;
#[cfg(test)]
pub(super) use parse::{CONDITION, EXCEPTION};
pub(super) use parse::{condition, controllers, exceptions};

/// The number of findings that a message names.
const NAMED_MAX: usize = 3;
/// How far ahead an exception may end, in days.
const EXCEPTION_DAYS_MAX: u64 = 366;
const DAY: u64 = 24 * 3600;

/// The value of `vulnerabilities`. `None` is the word `none`.
pub(super) type Vulnerabilities = Option<Condition>;

/// The limits on an image's vulnerabilities.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Condition {
    pub(super) needs: ScanRequirement,
    grace: Duration,
    denies_unscanned: bool,
}

/// The part of a scan result that a decision needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScanRequirement {
    /// Only findings of this severity and above matter.
    pub severity: Severity,
    /// Whether only findings with a fix matter.
    pub fixable: bool,
    /// A result from an older database does not count.
    pub max_age: Duration,
}

/// The scan result of an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScanOutcome {
    /// The image can be scanned.
    Scanned {
        /// The reports that have findings that matter.
        reports: Vec<PlatformReport>,
        /// The gaps of all platforms.
        gaps: Vec<Gap>,
        /// If a platform lacks a recent result, why, and what to do. The findings that are known still count.
        unscanned: Option<String>,
    },
    /// There is no usable result. The message says why, and what to do.
    NotScanned(String),
}

/// The findings of one manifest of an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlatformReport {
    /// The manifest's platform, if the image has several that count.
    pub platform: Option<String>,
    /// The findings.
    pub report: Arc<Report>,
}

/// The inputs of the `vulnerabilities` condition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScanFacts {
    /// The image's scan result.
    pub outcome: Fact<ScanOutcome>,
    /// The current time in seconds since the Unix epoch.
    pub now: u64,
    /// Whether a controller creates the object from a template that was admitted earlier.
    pub is_from_controller: bool,
    /// Advice that is added to a denial, because the requester may be an operator that replaces a Pod.
    pub operator_advice: Option<String>,
    /// Other names of the same image, which exceptions may also match.
    pub aliases: Vec<ImageName>,
}

/// An entry of `vulnerabilityExceptions`.
#[derive(Clone, Debug)]
pub(super) struct Exception {
    field: String,
    at: Position,
    /// At least one of the two is set, and a finding must match all that are.
    id: Option<String>,
    package: Option<String>,
    image: Arc<Index>,
    /// The end in seconds since the Unix epoch.
    until: u64,
}

/// The result of checking a condition.
#[derive(Debug, Default)]
pub(super) struct Check<'f> {
    pub(super) denial: Option<(Denial, String)>,
    /// The findings that cause the denial.
    pub(super) findings: Vec<&'f Finding>,
    pub(super) warnings: Vec<String>,
}

/// The result of checking only the `vulnerabilities` condition of an image.
#[derive(Clone, Debug)]
pub struct ScanCheck {
    /// Why the condition denies the image.
    pub denial: Option<String>,
    /// The mode of the policy.
    pub mode: Mode,
    /// The findings that cause the denial.
    pub findings: Vec<Finding>,
    /// The warnings of a review.
    pub warnings: Vec<String>,
}

impl Condition {
    /// Checks an image's scan result.
    pub(super) fn check<'f>(
        &self,
        image: &ImageName,
        facts: &'f ScanFacts,
        exceptions: &[Exception],
    ) -> Check<'f> {
        let unscanned = |denial, why| match self.denies_unscanned {
            true => Check { denial: Some((denial, why)), ..Check::default() },
            false => Check { warnings: vec![why], ..Check::default() },
        };
        match facts.outcome.known() {
            Err(why) => {
                unscanned(Denial::LookupFailed, format!("failed to check for vulnerabilities: {why}"))
            }
            Ok(ScanOutcome::NotScanned(why)) => unscanned(Denial::NotScanned, why.clone()),
            Ok(ScanOutcome::Scanned { unscanned: Some(why), .. }) if self.denies_unscanned => {
                unscanned(Denial::NotScanned, why.clone())
            }
            Ok(ScanOutcome::Scanned { reports, gaps, unscanned }) => {
                let applies = |it: &&Exception| {
                    facts.now < it.until && facts.aliases.iter().chain([image]).any(|name| it.matches(name))
                };
                let excepted: Vec<&Exception> = exceptions.iter().filter(applies).collect();
                let mut check = self.check_findings(reports, gaps, &excepted, facts.now);
                check.warnings.extend(unscanned.clone());
                check
            }
        }
    }

    fn check_findings<'f>(
        &self,
        reports: &'f [PlatformReport],
        gaps: &[Gap],
        excepted: &[&Exception],
        now: u64,
    ) -> Check<'f> {
        let ScanRequirement { severity, fixable, .. } = self.needs;
        let matters = |it: &&Finding| {
            it.reaches(severity, fixable) && !excepted.iter().any(|exception| exception.covers(it))
        };
        // A publication date in the future must not create a grace period that the policy does not have.
        let grace_end = |it: &Finding| {
            it.published.filter(|_| !self.grace.is_zero()).map(|at| at.saturating_add(self.grace.as_secs()))
        };
        let is_in_grace = |it: &&Finding| grace_end(it).is_some_and(|end| now < end);
        let (mut in_grace, mut denying, mut platforms) = (Vec::new(), Vec::new(), Vec::new());
        for PlatformReport { platform, report } in reports {
            let (recent, due): (Vec<_>, Vec<_>) =
                report.findings.iter().filter(matters).partition(is_in_grace);
            platforms.extend(platform.as_deref().filter(|_| !due.is_empty()));
            in_grace.extend(recent);
            denying.extend(due);
        }

        let mut check = Check::default();
        if let Some(end) = in_grace.iter().filter_map(|it| grace_end(it)).min() {
            check.warnings.push(format!("the grace period ends on {} for {}", date(end), describe(in_grace)));
        }
        for exception in excepted {
            if reports
                .iter()
                .flat_map(|it| &it.report.findings)
                .any(|it| it.reaches(severity, fixable) && exception.covers(it))
            {
                check
                    .warnings
                    .push(format!("an exception allows {exception} until {}", date(exception.until)));
            }
        }
        if !gaps.is_empty() {
            let gaps: Vec<String> = gaps.iter().map(Gap::to_string).collect();
            check.warnings.push(format!("the vulnerability scan is incomplete: {}", gaps.join(", ")));
        }
        if !denying.is_empty() {
            let image = match platforms.is_empty() {
                true => "the image".to_owned(),
                false => format!("the image for {}", printable(&excerpt(&platforms.join(", ")))),
            };
            let why = format!(
                "{image} has {}: update the image, or ask the policy's owner for an exception",
                describe(denying.clone())
            );
            (check.denial, check.findings) = (Some((Denial::Vulnerable, why)), denying);
        }
        check
    }
}

/// Names the most severe vulnerabilities, each once.
fn describe(mut findings: Vec<&Finding>) -> String {
    findings.sort_by_key(|it| (Reverse(it.severity), &it.id));
    findings.dedup_by_key(|it| &it.id);
    let named = findings.iter().take(NAMED_MAX).map(|Finding { id, package, severity, fixed_in, .. }| {
        let fix = fixed_in.as_ref().map_or("no fix".to_owned(), |version| format!("fixed in {version}"));
        format!("{id} ({severity}, {} {}, {fix})", package.name, package.version)
    });
    let more = (findings.len() > NAMED_MAX).then(|| format!("and {} more", findings.len() - NAMED_MAX));
    printable(&named.chain(more).collect::<Vec<_>>().join(", "))
}

/// Replaces control characters in text from an image, because kubectl and others show it in terminals.
fn printable(text: &str) -> String {
    text.chars().map(|c| if c.is_ascii_graphic() || c == ' ' { c } else { '?' }).collect()
}

fn date(seconds: u64) -> String {
    clock::timestamp(seconds.saturating_mul(1000)).chars().take_while(|c| *c != 'T').collect()
}

impl fmt::Display for Exception {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.id.as_deref().unwrap_or("all vulnerabilities"))?;
        self.package.iter().try_for_each(|package| write!(f, " of {package}"))
    }
}

impl Exception {
    pub(super) fn has_package(&self) -> bool {
        self.package.is_some()
    }

    fn covers(&self, finding: &Finding) -> bool {
        self.id.as_ref().is_none_or(|id| finding.has_id(id))
            && self.package.as_ref().is_none_or(|name| finding.package.name.eq_ignore_ascii_case(name))
    }

    fn matches(&self, image: &ImageName) -> bool {
        let segments: Vec<&str> =
            std::iter::once(image.host.as_str()).chain(image.path.as_str().split('/')).collect();
        self.image.find(&segments, image.tag.as_ref().map(|tag| tag.as_str())).is_some()
    }

    /// Returns a warning if the exception has expired at `now`.
    pub(super) fn expiry_warning(&self, now: u64) -> Option<String> {
        let Exception { field, until, .. } = self;
        (*until <= now).then(|| format!("{field} for {self} expired on {}: remove it", date(*until)))
    }

    /// Returns an error if the exception ends too long after `now`.
    pub(super) fn lifetime_error(&self, now: u64) -> Option<Invalid> {
        let latest = now + EXCEPTION_DAYS_MAX * DAY;
        (self.until > latest).then(|| Invalid {
            field: format!("{}.until", self.field),
            line: self.at.line,
            column: self.at.column,
            why: format!("must be at most {EXCEPTION_DAYS_MAX} days ahead: use {} or earlier", date(latest)),
        })
    }
}
