//! Reads and checks the manifests of a layout, and decides their repositories and tags.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use trow_api_spec::image::attachment::Subject;
use trow_layout::{Entry, EntryName, Layout};
use trow_raft_types::{Digest, Reference, RepoName, Tag};

use super::naming::Naming;
use crate::failure::Failure;
use crate::output::note;
use crate::transfer::contents::{Contents, Repositories};

/// Reads the manifests of `entries` and returns the contents to push.
pub fn read(layout: &Layout, entries: Vec<Entry>, naming: &Naming) -> Result<Repositories, Failure> {
    let (mut plan, mut unplaced, mut unselected) = (Repositories::new(), Vec::new(), Vec::new());
    for entry in entries {
        let EntryName { repo, tag } = match entry.name() {
            Ok(name) => name,
            // The image spec allows names that are not valid tags, such as 1.0+build.
            Err(_) if naming.tag.is_some() => EntryName::default(),
            Err(why) => {
                return Err(Failure::Failed(format!(
                    "the layout's index.json is not valid: {why}; for a single image, specify --into and --tag"
                )));
            }
        };
        let Some(named) = repo else {
            unplaced.push((tag, entry));
            continue;
        };
        let repo = naming.destination(&named, &entry)?;
        if naming.only.is_empty() || naming.only.contains(&repo) {
            add(layout, plan.entry(repo).or_default(), tag, &entry)?;
        } else if !named.is_cached() {
            unselected.push((EntryName { repo: Some(repo), tag }, entry));
        }
    }
    if let Some(repo) = naming.only.iter().find(|repo| !plan.contains_key(*repo)) {
        return Err(Failure::Usage(format!(
            "--only: the layout has no repository {repo}; see its index.json"
        )));
    }
    place_by_relation(layout, &mut plan, &mut unplaced)?;
    if !naming.only.is_empty() {
        unplaced.clear();
        add_detached_attachments(layout, &mut plan, &unselected)?;
    }
    if plan.is_empty() && unplaced.is_empty() {
        return Err(Failure::Failed(
            "the layout's index.json is empty or lists no images: recreate the layout with at least one image".to_owned(),
        ));
    }
    if let Some(into) = &naming.into {
        let mut contents = only_repository(plan)?;
        for (tag, entry) in unplaced {
            add(layout, &mut contents, tag, &entry)?;
        }
        if let Some(tag) = &naming.tag {
            tag_only_image(&mut contents, tag)?;
        }
        plan = Repositories::from([(into.clone(), contents)]);
    } else if let Some((tag, entry)) = unplaced.first() {
        let what = tag.as_ref().map_or_else(|| entry.file().digest.to_string(), Tag::to_string);
        return Err(Failure::Usage(format!(
            "the layout has no repository name for {what}: specify one with --into"
        )));
    }
    add_foreign_layers(layout, &mut plan)?;
    match plan.keys().find(|repo| repo.is_cached()) {
        Some(repo) => Err(Failure::Usage(format!(
            "{repo} does not have the form f/<registry>/<repository>: specify another name with --into"
        ))),
        None => Ok(plan),
    }
}

/// Adds an entry and its child manifests.
fn add(layout: &Layout, contents: &mut Contents, tag: Option<Tag>, entry: &Entry) -> Result<(), Failure> {
    let digest = entry.file().digest;
    if let Some(order) = entry.order() {
        // A manifest is as old as its first tag.
        let first = contents.order.entry(Reference::Digest(digest)).or_insert(order);
        *first = order.min(*first);
        contents.order.extend(tag.clone().map(|tag| (Reference::Tag(tag), order)));
    }
    if let Some(tag) = tag
        && let Some(other) = contents.tags.insert(tag.clone(), digest).filter(|other| *other != digest)
    {
        return Err(Failure::Failed(format!(
            "the layout's index.json assigns the tag {tag} to both {other} and {digest}: use a separate layout for \
             each"
        )));
    }
    let mut unread = vec![(entry.file(), Some(entry.media_type.as_str()))];
    while let Some((file, media_type)) = unread.pop() {
        // A manifest listed with a different size is read again, and rejected.
        if contents.manifests.get(&file.digest).is_none_or(|known| known.file != file) {
            let mut manifest = layout.manifest(file, media_type)?;
            let absent = layout.drop_absent_children(entry, &mut manifest)?.join(", ");
            if !absent.is_empty() {
                note(&format_args!(
                    "warning: {} is imported without these platforms, which were not exported: {absent}",
                    describe(entry)
                ));
            }
            unread.extend(manifest.children.iter().map(|child| (*child, None)));
            contents.add(manifest);
        }
    }
    if let Some(visibility) = entry.visibility() {
        contents.restrict(digest, visibility);
    }
    let absent = entry.absent_layers();
    if !absent.is_empty() {
        for part in contents.parts(digest) {
            let manifest = contents.manifests.entry(part);
            manifest.and_modify(|one| one.foreign_layers.retain(|layer| !absent.contains(&layer.digest)));
        }
    }
    Ok(())
}

/// Returns an entry's name for a message.
fn describe(entry: &Entry) -> String {
    match entry.name() {
        Ok(EntryName { repo: Some(repo), tag: Some(tag) }) => format!("{repo}:{tag}"),
        _ => entry.file().digest.to_string(),
    }
}

/// Adds the attachments of the plan's manifests that `unselected` repositories store apart from their subject.
fn add_detached_attachments(
    layout: &Layout,
    plan: &mut Repositories,
    unselected: &[(EntryName, Entry)],
) -> Result<(), Failure> {
    let mut detached = layout.detached_attachments(unselected);
    let mut unvisited: Vec<Digest> =
        plan.values().flat_map(|contents| contents.manifests.keys()).copied().collect();
    while let Some(digest) = unvisited.pop() {
        for at in detached.remove(&Subject::of(&digest)).unwrap_or_default() {
            let (EntryName { repo: Some(repo), tag }, entry) = &unselected[at] else { continue };
            add(layout, plan.entry(repo.clone()).or_default(), tag.clone(), entry)?;
            unvisited.push(entry.file().digest);
        }
    }
    Ok(())
}

/// Adds the foreign layers that the exporter had. [`add`] has removed those that their repository lacked.
fn add_foreign_layers(layout: &Layout, plan: &mut Repositories) -> Result<(), Failure> {
    let left_out = layout.omitted()?.0;
    let is_carried = |digest: &Digest| layout.contains(digest) || left_out.contains_key(digest);
    for Contents { manifests, blobs, .. } in plan.values_mut() {
        let layers = manifests.values().flat_map(|manifest| &manifest.foreign_layers);
        blobs.extend(layers.filter(|layer| is_carried(&layer.digest)));
    }
    Ok(())
}

/// Assigns unnamed entries to the repository of their subject or index. oras lists referrers and child
/// manifests without a name.
fn place_by_relation(
    layout: &Layout,
    plan: &mut Repositories,
    unplaced: &mut Vec<(Option<Tag>, Entry)>,
) -> Result<(), Failure> {
    let has = |contents: &Contents, digest: Digest| contents.manifests.contains_key(&digest);
    let mut referrers = Vec::new();
    for (_, entry) in unplaced.iter().filter(|(tag, _)| tag.is_none()) {
        let subject = layout.manifest(entry.file(), Some(&entry.media_type))?.subject;
        referrers.extend(subject.map(|subject| (subject, entry)));
    }
    for contents in plan.values_mut() {
        while let Some((_, entry)) = referrers
            .iter()
            .find(|(subject, entry)| has(contents, *subject) && !has(contents, entry.file().digest))
        {
            add(layout, contents, None, entry)?;
        }
    }
    unplaced.retain(|(tag, entry)| {
        tag.is_some() || !plan.values().any(|contents| has(contents, entry.file().digest))
    });
    Ok(())
}

/// Returns the layout's only repository with images, merged with the attachments from other repositories.
fn only_repository(plan: Repositories) -> Result<Contents, Failure> {
    let names = plan.keys().map(RepoName::as_str).collect::<Vec<_>>().join(", ");
    let (with_images, others): (Vec<_>, _) =
        plan.into_iter().partition(|(_, contents)| !contents.images().is_empty());
    if with_images.len() > 1 {
        return Err(Failure::Usage(format!(
            "--into would mix the repositories {names}: choose one with --only"
        )));
    }
    for (repo, _) in others.iter().filter(|_| !with_images.is_empty()) {
        note(&format_args!("including the attachments from {repo}"));
    }
    let (mut all, mut left_out) = (Contents::default(), BTreeSet::new());
    for (repo, Contents { tags, manifests, blobs, order, visibility, .. }) in
        with_images.into_iter().chain(others)
    {
        for (tag, digest) in tags {
            if *all.tags.entry(tag.clone()).or_insert(digest) != digest {
                note(&format_args!(
                    "warning: skipping {repo}:{tag}, because another repository has that tag; import without --into \
                     to keep both"
                ));
                left_out.insert(digest);
            }
        }
        all.manifests.extend(manifests);
        all.blobs.extend(blobs);
        all.order.extend(order);
        visibility.into_iter().for_each(|(digest, visibility)| all.restrict(digest, visibility));
    }
    for digest in &left_out - &all.tags.values().copied().collect() {
        all.manifests.remove(&digest);
    }
    Ok(all)
}

/// Replaces the tags of the only top-level image with `tag`.
fn tag_only_image(contents: &mut Contents, tag: &Tag) -> Result<(), Failure> {
    let images = contents.images();
    let [image] = images[..] else {
        return Err(Failure::Usage(format!(
            "--tag requires a single image, but the layout has {}: omit the flag",
            images.len()
        )));
    };
    contents.tags.retain(|_, digest| *digest != image);
    contents.tags.insert(tag.clone(), image);
    contents.order.remove(&Reference::Tag(tag.clone()));
    if let Some(order) = contents.order.get(&Reference::Digest(image)).copied() {
        contents.order.insert(Reference::Tag(tag.clone()), order);
    }
    Ok(())
}
