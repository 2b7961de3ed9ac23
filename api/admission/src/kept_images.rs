//! Lists the images that a policy allows only because they are already in use, and the images in use that it would deny.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trow_api_oci::cooldown::{
    Consumer, Kept, Releases, TagHistory, Tenant, WorkloadsListed, image_name, parse_key,
};
use trow_api_oci::records::Record as _;
use trow_api_policy::duration::brief;
use trow_api_policy::image_policy::{Fact, Policy};
use trow_api_spec::UpstreamName;
use trow_api_spec::image::attachment::Subject;
use trow_raft_state::{StateError, View};
use trow_raft_types::name::CACHED_PREFIX;
use trow_raft_types::{Digest, Reference, Tag, clock};

/// The maximum number of images that are named, and of namespaces for each.
const IMAGES_MAX: usize = 100;
const NAMESPACES_MAX: usize = 10;
/// How many cached manifests are read at a time.
const BATCH: usize = 1000;

/// The images that a warning is about, youngest first, each with its users.
type Images = BTreeMap<(Option<Duration>, String), BTreeSet<String>>;

#[derive(Default)]
struct Lists {
    kept: Images,
    denied: Images,
    /// The tags that may be pinned to the manifest of one platform.
    ambiguous: Images,
}

/// Returns the warnings for `policy`. Where labels select a namespace's minimum, the longest one is assumed.
pub(super) fn warnings(policy: &Policy, view: &View) -> Result<Vec<String>, StateError> {
    if !enforces_minimum(policy) {
        return Ok(Vec::new());
    }
    let (mut lists, now) = (Lists::default(), clock::now());
    let current = view.policy()?.and_then(|row| Policy::parse(&String::from_utf8_lossy(&row.document)).ok());
    let current = current.unwrap_or_else(Policy::allow_all);
    in_namespaces((&current, policy), view, now, &mut lists)?;
    in_pulls(policy, view, now, &mut lists)?;
    let Lists { kept, denied, ambiguous } = lists;
    let mut warnings =
        lines(denied, "is denied", "although it has been used there: run `trow policy explain IMAGE`");
    warnings.extend(lines(
        ambiguous,
        "is pinned to one of several running digests",
        "whose index Trow has not seen: if they are for different platforms, approve that index and name it in the workload",
    ));
    warnings.extend(lines(kept, "stays allowed", "only because it is already in use"));
    if view.record(WorkloadsListed::KIND, "")?.is_none() && !enforces_minimum(&current) {
        warnings.push(
            "without a list of workloads from retention.running, Trow knows only the images that its webhook has admitted, so a workload that has \
             created no Pod since then must wait for the cooldown of its image"
                .to_owned(),
        );
    }
    Ok(warnings)
}

fn enforces_minimum(policy: &Policy) -> bool {
    policy.is_enforcing() && !policy.longest_release_age().is_zero()
}

fn in_namespaces(
    (current, policy): (&Policy, &Policy),
    view: &View,
    now: u64,
    lists: &mut Lists,
) -> Result<(), StateError> {
    let mut records = Vec::new();
    Kept::scan(view, |key, stored| records.push((key.to_owned(), stored.value)))?;
    for (key, record) in &records {
        let Some((name, namespace, digest)) = Kept::parse_key(key) else { continue };
        let (releases, scope) =
            (Releases { view, name: &name, now }, policy.scope(namespace, &Fact::NotChecked));
        let mut image = image_name(&name, &Reference::Digest(digest));
        for tag in record.tags.keys().filter(|_| record.was_listed) {
            image.tag = Some(tag.clone());
            let (minimum, age) = (policy.release_age_for_pulls(&image), releases.age(digest, Consumer::New)?);
            if current.release_age_for_pulls(&image).is_zero()
                && !age.satisfies(minimum)
                && releases.serve_unpulled(tag, digest)?.is_some()
            {
                lists.kept.entry((age.age, image.to_string())).or_default().insert("pulls".to_owned());
            }
        }
        image.tag = record.tags.keys().next().cloned();
        let minimum = scope.enforced_release_age(&image);
        if minimum.is_zero() {
            continue;
        }
        let (consumer, user) = (
            Consumer::Namespace(Tenant { namespace, tag: image.tag.as_ref(), enforced: minimum }),
            format!("namespace {namespace}"),
        );
        let age = releases.age(digest, consumer)?;
        if age.confirmed < minimum && !age.is_approved {
            let list = if age.is_kept { &mut lists.kept } else { &mut lists.denied };
            list.entry((age.age, image.to_string())).or_default().insert(user.clone());
        }
        let is_pinned = scope.possible().all(|section| section.mutates(&image));
        for tag in record.tags.keys() {
            let (list, age) = match is_pinned {
                true if is_ambiguous(releases, (namespace, tag), digest, minimum)? => {
                    (&mut lists.ambiguous, None)
                }
                true => continue,
                // A Pod that is not pinned is evaluated by the digest that pulls get.
                false => {
                    let Some(pulled) = pulled(policy, releases, tag)?.filter(|it| *it != digest) else {
                        continue;
                    };
                    let pulled = releases.age(pulled, consumer)?;
                    if pulled.satisfies(minimum) {
                        continue;
                    }
                    (&mut lists.denied, pulled.age)
                }
            };
            list.entry((age, format!("{name}:{tag}"))).or_default().insert(user.clone());
        }
    }
    Ok(())
}

/// Returns the digest that a pull of the tag gets. If the pull is denied, returns the held-back digest.
fn pulled(policy: &Policy, releases: Releases<'_>, tag: &Tag) -> Result<Option<Digest>, StateError> {
    let minimum = policy.release_age_for_pulls(&image_name(releases.name, &Reference::Tag(tag.clone())));
    let resolved = releases.resolve(tag, Consumer::Pulls(tag), minimum, &[])?;
    Ok(resolved.chosen.or(resolved.held).map(|age| age.digest))
}

/// Returns whether a tag resolves to `digest` in a namespace that also runs others, and Trow knows none of them.
fn is_ambiguous(
    releases: Releases<'_>,
    (namespace, tag): (&str, &Tag),
    digest: Digest,
    enforced: Duration,
) -> Result<bool, StateError> {
    let history = releases.history(tag)?.value;
    if history.find(digest).is_some() {
        return Ok(false);
    }
    let own = releases.unseen_under(namespace, tag, &history)?;
    let consumer = Consumer::Namespace(Tenant { namespace, tag: Some(tag), enforced });
    let is_index = releases
        .view
        .manifest(releases.name.as_stored(), &digest)?
        .is_some_and(|row| !row.children.is_empty());
    Ok(!is_index
        && own.iter().filter(|(_, kept)| kept.was_listed && kept.ran_under_ms.is_some()).count() > 1
        && releases.resolve(tag, consumer, enforced, &[])?.chosen.is_some_and(|age| age.digest == digest))
}

fn in_pulls(policy: &Policy, view: &View, now: u64, lists: &mut Lists) -> Result<(), StateError> {
    let mut visit = |name: &UpstreamName, tag: &Tag| {
        let mut image = image_name(name, &Reference::Tag(tag.clone()));
        let minimum = policy.release_age_for_pulls(&image);
        if minimum.is_zero() || Subject::from_tag_name(tag).is_some() {
            return Ok(());
        }
        let chosen = Releases { view, name, now }.resolve(tag, Consumer::Pulls(tag), minimum, &[])?.chosen;
        image.digest = chosen.as_ref().map(|age| age.digest);
        let (list, age) = match chosen {
            Some(age) if age.confirmed >= minimum || age.is_approved => return Ok(()),
            Some(age) => (&mut lists.kept, age.age),
            None => (&mut lists.denied, None),
        };
        list.entry((age, image.to_string())).or_default().insert("pulls".to_owned());
        Ok::<_, StateError>(())
    };
    let mut batch = view.cached(CACHED_PREFIX, None, BATCH)?;
    while let Some(last) = batch.last() {
        for one in &batch {
            let Some(name) = UpstreamName::from_stored(&one.repo) else { continue };
            view.tags_of(&one.repo, &one.digest)?.iter().try_for_each(|tag| visit(&name, tag))?;
        }
        batch = view.cached(CACHED_PREFIX, Some((&last.repo, &last.digest)), BATCH)?;
    }
    // What pulls keep outlasts the cached tag.
    let mut served = Vec::new();
    TagHistory::scan(view, |key, stored| served.extend(stored.value.served.and_then(|_| parse_key(key))))?;
    for (name, reference) in served {
        if let Reference::Tag(tag) = reference
            && view.tag(name.as_stored(), &tag)?.is_none()
        {
            visit(&name, &tag)?;
        }
    }
    Ok(())
}

fn lines(images: Images, verb: &str, reason: &str) -> Vec<String> {
    let omitted = images.len().saturating_sub(IMAGES_MAX);
    let line = |((age, image), users): ((Option<Duration>, String), BTreeSet<String>)| {
        let age = age.map(|age| format!(", {} old,", brief(age))).unwrap_or_default();
        let more = users
            .len()
            .checked_sub(NAMESPACES_MAX)
            .filter(|more| *more > 0)
            .map(|more| format!("{more} more"));
        let users: Vec<String> = users.into_iter().take(NAMESPACES_MAX).chain(more).collect();
        format!("minimumReleaseAge: {image}{age} {verb} in {} {reason}", users.join(", "))
    };
    let rest =
        (omitted > 0).then(|| format!("minimumReleaseAge: each of {omitted} older images also {verb}"));
    images.into_iter().take(IMAGES_MAX).map(line).chain(rest).collect()
}
