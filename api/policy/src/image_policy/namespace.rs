//! The effective policy for one namespace: its override merged with the top-level settings.

use std::sync::Arc;
use std::time::Duration;

use trow_api_spec::ImageName;

use super::decision::{Mode, Verdict};
use super::pattern::Glob;
use super::rules::{Rule, Rules};
use super::vulnerabilities::Vulnerabilities;

/// The settings that can appear at the top level and in an override.
#[derive(Clone, Debug, Default)]
pub(super) struct PolicySettings {
    pub(super) mode: Option<Mode>,
    pub(super) default: Option<Verdict>,
    pub(super) forbid_tags: Option<Vec<Glob>>,
    pub(super) require_digest: Option<bool>,
    pub(super) release_age: Option<Duration>,
    pub(super) vulnerabilities: Option<Vulnerabilities>,
    pub(super) allow: Option<Vec<Rule>>,
    pub(super) deny: Option<Vec<Rule>>,
    /// Whether images are rewritten. Only an override sets this.
    pub(super) mutate: Option<bool>,
}

impl PolicySettings {
    pub(super) fn is_empty(&self) -> bool {
        matches!(
            self,
            PolicySettings {
                mode: None,
                default: None,
                forbid_tags: None,
                require_digest: None,
                release_age: None,
                vulnerabilities: None,
                allow: None,
                deny: None,
                mutate: None,
            }
        )
    }
}

/// A setting's value, and the index of the override that sets it (`None` for a top-level setting).
#[derive(Clone, Debug)]
pub(super) struct Setting<T> {
    pub(super) value: T,
    pub(super) override_index: Option<usize>,
}

/// The effective policy for a namespace.
#[derive(Clone, Debug)]
pub(super) struct NamespacePolicy {
    pub(super) mode: Mode,
    pub(super) default: Verdict,
    pub(super) forbid_tags: Setting<Arc<[Glob]>>,
    pub(super) require_digest: Setting<bool>,
    pub(super) release_age: Duration,
    pub(super) vulnerabilities: Vulnerabilities,
    /// Rule lists are shared between the namespaces that have them in common.
    pub(super) allow: Arc<Rules>,
    pub(super) deny: Arc<Rules>,
    pub(super) mutate: bool,
}

impl NamespacePolicy {
    /// Returns the policy with every setting at its default.
    pub(super) fn defaults() -> NamespacePolicy {
        let none = || Arc::new(Rules::new(Vec::new()));
        NamespacePolicy {
            mode: Mode::default(),
            default: Verdict::Deny,
            forbid_tags: Setting { value: Arc::default(), override_index: None },
            require_digest: Setting { value: false, override_index: None },
            release_age: Duration::ZERO,
            vulnerabilities: None,
            allow: none(),
            deny: none(),
            mutate: true,
        }
    }

    /// Returns this policy overridden by `settings`. `stated_by` is the index of their override, if any.
    pub(super) fn with(&self, settings: &PolicySettings, stated_by: Option<usize>) -> NamespacePolicy {
        let rules = |stated: &Option<Vec<Rule>>, own: &Arc<Rules>| match stated {
            Some(rules) => Arc::new(Rules::new(rules.clone())),
            None => own.clone(),
        };
        let forbid_tags = settings.forbid_tags.as_ref();
        let forbid_tags =
            forbid_tags.map(|tags| Setting { value: tags.as_slice().into(), override_index: stated_by });
        let require_digest =
            settings.require_digest.map(|value| Setting { value, override_index: stated_by });
        NamespacePolicy {
            mode: settings.mode.unwrap_or(self.mode),
            default: settings.default.unwrap_or(self.default),
            forbid_tags: forbid_tags.unwrap_or_else(|| self.forbid_tags.clone()),
            require_digest: require_digest.unwrap_or_else(|| self.require_digest.clone()),
            release_age: settings.release_age.unwrap_or(self.release_age),
            vulnerabilities: settings.vulnerabilities.unwrap_or(self.vulnerabilities),
            allow: rules(&settings.allow, &self.allow),
            deny: rules(&settings.deny, &self.deny),
            mutate: settings.mutate.unwrap_or(self.mutate),
        }
    }

    /// Returns the rule that applies to the image.
    pub(super) fn rule_for(&self, image: &ImageName) -> Option<&Rule> {
        let segments: Vec<&str> =
            std::iter::once(image.host.as_str()).chain(image.path.as_str().split('/')).collect();
        let tag = image.tag.as_ref().map(|tag| tag.as_str());
        match (self.allow.find(&segments, tag), self.deny.find(&segments, tag)) {
            (Some(allow), Some(deny)) => {
                let allows = allow.pattern.specificity() > deny.pattern.specificity();
                Some(if allows { allow } else { deny })
            }
            (allow, deny) => deny.or(allow),
        }
    }

    /// Returns whether a `deny` rule matches the image and has a literal first path component. That component is
    /// checked first, because images have many names and few rules have a literal there.
    pub(super) fn denies_local_name(&self, image: &ImageName) -> bool {
        let first = image.path.as_str().split('/').next().unwrap_or_default();
        self.deny.has_first_component(first)
            && self.rule_for(image).is_some_and(|rule| rule.verdict == Verdict::Deny)
    }
}
