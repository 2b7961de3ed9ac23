//! Lists the images that a policy allows only because they are already in use, and those that it would stop.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trow_api_oci::cooldown::{Consumer, Kept, Releases, Tenant, WorkloadsListed, image_name};
use trow_api_oci::records::Record as _;
use trow_api_policy::duration::brief;
use trow_api_policy::image_policy::{Fact, Policy};
use trow_api_spec::UpstreamName;
use trow_api_spec::image::attachment::Subject;
use trow_raft_state::{StateError, View};
use trow_raft_types::name::CACHED_PREFIX;
use trow_raft_types::{Reference, clock};

/// The maximum number of images that are named, and of namespaces for each.
const IMAGES_MAX: usize = 100;
const NAMESPACES_MAX: usize = 10;
/// How many cached manifests are read at a time.
const BATCH: usize = 1000;

/// The images that a warning is about, youngest first, each with its users.
type Images = BTreeMap<(Option<Duration>, String), BTreeSet<String>>;

/// Returns the warnings for `policy`. Where labels select a namespace's minimum, the longest one is assumed.
pub(super) fn warnings(policy: &Policy, view: &View) -> Result<Vec<String>, StateError> {
    if !policy.is_enforcing() || policy.longest_release_age().is_zero() {
        return Ok(Vec::new());
    }
    let (mut kept, mut denied, now) = (Images::new(), Images::new(), clock::now());
    in_namespaces(policy, view, now, &mut kept, &mut denied)?;
    in_pulls(policy, view, now, &mut kept, &mut denied)?;
    let mut warnings =
        lines(denied, "is denied", "although it has been used there: run `trow policy explain IMAGE`");
    warnings.extend(lines(kept, "stays allowed", "only because it is already in use"));
    if view.record(WorkloadsListed::KIND, "")?.is_none() && !enforces_minimum(view)? {
        warnings.push(
            "without a list of workloads from retention.running, Trow knows only the images that its webhook has admitted, so a workload that has \
             created no Pod since then must wait for the cooldown of its image"
                .to_owned(),
        );
    }
    Ok(warnings)
}

fn enforces_minimum(view: &View) -> Result<bool, StateError> {
    let current = view.policy()?.and_then(|row| Policy::parse(&String::from_utf8_lossy(&row.document)).ok());
    Ok(current.is_some_and(|policy| policy.is_enforcing() && !policy.longest_release_age().is_zero()))
}

fn in_namespaces(
    policy: &Policy,
    view: &View,
    now: u64,
    kept: &mut Images,
    denied: &mut Images,
) -> Result<(), StateError> {
    let mut records = Vec::new();
    Kept::scan(view, |key, stored| records.push((key.to_owned(), stored.value)))?;
    for (key, record) in &records {
        let Some((name, namespace, digest)) = Kept::parse_key(key) else { continue };
        let (releases, scope) =
            (Releases { view, name: &name, now }, policy.scope(namespace, &Fact::NotChecked));
        let mut image = image_name(&name, &Reference::Digest(digest));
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
            let list = if age.is_kept { &mut *kept } else { &mut *denied };
            list.entry((age.age, image.to_string())).or_default().insert(user.clone());
        }
        // A Pod that is not pinned is evaluated by the digest that pulls get.
        let is_pinned =
            policy.mutate().tag_to_digest && scope.possible().all(|section| section.mutates(&image));
        for tag in record.tags.keys().filter(|_| !is_pinned) {
            let Some(row) = view.tag(name.as_stored(), tag)?.filter(|row| row.digest != digest) else {
                continue;
            };
            let pulled = releases.age(row.digest, consumer)?;
            if !pulled.satisfies(minimum) {
                denied.entry((pulled.age, format!("{name}:{tag}"))).or_default().insert(user.clone());
            }
        }
    }
    Ok(())
}

fn in_pulls(
    policy: &Policy,
    view: &View,
    now: u64,
    kept: &mut Images,
    denied: &mut Images,
) -> Result<(), StateError> {
    let mut batch = view.cached(CACHED_PREFIX, None, BATCH)?;
    while let Some(last) = batch.last() {
        for one in &batch {
            let Some(name) = UpstreamName::from_stored(&one.repo) else { continue };
            let releases = Releases { view, name: &name, now };
            for tag in view
                .tags_of(&one.repo, &one.digest)?
                .iter()
                .filter(|tag| Subject::from_tag_name(tag).is_none())
            {
                let mut image = image_name(&name, &Reference::Tag(tag.clone()));
                let minimum = policy.release_age_for_pulls(&image);
                if minimum.is_zero() {
                    continue;
                }
                match releases.resolve(tag, Consumer::Pulls(tag), minimum, &[])?.chosen {
                    Some(age) if age.confirmed >= minimum || age.is_approved => {}
                    Some(age) => {
                        image.digest = Some(age.digest);
                        kept.entry((age.age, image.to_string())).or_default().insert("pulls".to_owned());
                    }
                    None => {
                        denied.entry((None, image.to_string())).or_default().insert("pulls".to_owned());
                    }
                }
            }
        }
        batch = view.cached(CACHED_PREFIX, Some((&last.repo, &last.digest)), BATCH)?;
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
