//! Explains which rule a repository belongs to, where rules overlap or the policy changes.

use trow_api_policy::replication::{Mode, ReplicationPolicy, Rule};
use trow_raft_state::{StateError, View};
use trow_raft_types::replication::WorkItem;
use trow_raft_types::{Reference, RepoName};

/// A policy, with the phase that each rule has or would have if the policy were set.
pub(crate) struct Owners<'p> {
    rules: &'p [Rule],
    unfinished: Vec<&'p Rule>,
}

/// Repositories that pass from one rule to another.
pub(crate) struct Transfer<'p> {
    pub(crate) from: &'p Rule,
    pub(crate) to: &'p Rule,
    example: RepoName,
}

/// Returns whether the new `owner` of a repository takes over an item that the `former` one had queued.
pub(crate) fn takes_over(owner: &Rule, former: &Rule, item: &WorkItem) -> bool {
    let is_tag = matches!(item.reference, Some(Reference::Tag(_)));
    owner.mode != Mode::Secondary
        && (!is_tag || owner.selects_all_tags())
        && owner.has_same_source(former, &item.repo)
}

/// Returns whether repositories pass between two rules only because a site changes its role.
fn involves_secondary(from: &Rule, to: &Rule) -> bool {
    to.mode == Mode::Secondary || (from.mode == Mode::Secondary && from.remote == to.remote)
}

impl<'p> Owners<'p> {
    pub(crate) fn of(view: &View, policy: &'p ReplicationPolicy) -> Result<Owners<'p>, StateError> {
        let mut unfinished = Vec::new();
        for rule in policy.rules.iter().filter(|rule| !rule.is_push) {
            let row = view.rule(&rule.name)?.filter(|row| row.identity == rule.spec().identity);
            unfinished.extend(row.is_none_or(|row| !row.is_finished).then_some(rule));
        }
        Ok(Owners { rules: &policy.rules, unfinished })
    }

    /// Returns the owners once the rule `name` is finished.
    pub(crate) fn finishing(&self, name: &str) -> Owners<'p> {
        Owners {
            rules: self.rules,
            unfinished: self.unfinished.iter().copied().filter(|rule| rule.name != name).collect(),
        }
    }

    /// Returns the unfinished rules that can own repositories, in order.
    pub(crate) fn unfinished(&self) -> &[&'p Rule] {
        &self.unfinished
    }

    /// Returns the rule that a repository belongs to.
    pub(crate) fn owner(&self, repo: &RepoName) -> Option<&'p Rule> {
        self.unfinished.iter().copied().find(|rule| rule.source_name(repo).is_some())
    }

    fn is_owner(&self, rule: &Rule, repo: &RepoName) -> bool {
        self.owner(repo).is_some_and(|owner| owner.name == rule.name)
    }

    /// Returns a warning for each earlier rule that has, or had until it was finished, repositories of `rule`.
    pub(crate) fn warnings(&self, rule: &Rule) -> Vec<String> {
        let mut warnings = Vec::new();
        let is_unfinished = self.unfinished.iter().any(|other| other.name == rule.name);
        for earlier in self.rules.iter().take_while(|earlier| is_unfinished && earlier.name != rule.name) {
            let mut shared = rule.examples(&earlier.local_patterns());
            shared.retain(|repo| earlier.source_name(repo).is_some());
            let (name, other) = (&rule.name, &earlier.name);
            if let Some(repo) = shared.iter().find(|repo| self.is_owner(earlier, repo)) {
                warnings.push(format!(
                    "the rule {name} is shadowed: it does not copy repositories such as {repo}, which belong to the \
                     earlier rule {other}"
                ));
            } else if let Some(example) = shared
                .into_iter()
                .find(|repo| self.is_owner(rule, repo))
                .filter(|_| !involves_secondary(earlier, rule))
            {
                warnings.push(format!(
                    "the rule {other} is finished, so {}",
                    Transfer { from: earlier, to: rule, example }
                ));
            }
        }
        warnings
    }

    /// Returns the changes of owner from these rules to `after`.
    pub(crate) fn transfers(&self, after: &Owners<'p>) -> Vec<Transfer<'p>> {
        let pairs =
            self.unfinished.iter().flat_map(|from| after.unfinished.iter().map(move |to| (*from, *to)));
        let transfer = |(from, to): (&'p Rule, &'p Rule)| {
            let mut examples = from.examples(&to.local_patterns()).into_iter();
            let example = examples.find(|repo| self.is_owner(from, repo) && after.is_owner(to, repo))?;
            Some(Transfer { from, to, example })
        };
        pairs
            .filter(|(from, to)| from.spec() != to.spec() && to.mode != Mode::Secondary)
            .filter_map(transfer)
            .collect()
    }
}

impl std::fmt::Display for Transfer<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Transfer { from, to, example } = self;
        write!(
            f,
            "repositories such as {example} change their owner from the rule {} to {}",
            from.name, to.name
        )?;
        if !from.has_same_source(to, example) {
            write!(f, ", which has another source and may bring back deleted tags")?;
        }
        Ok(())
    }
}
