//! Encodes commands.

use crate::codec::digest_bytes;
use crate::command::{
    Command, ForeignLayers, NewManifest, RestoreStep, RunningImage, ScanProgress, TagCondition,
};
use crate::digest::Digest;
use crate::id::NodeId;
use crate::member::{Evidence, Member};
use crate::name::{Reference, RepoName, Tag};
use crate::proto;
use crate::proto::envelope::Command as Coded;
use crate::replication::RuleSpec;
use crate::request::Origin;
use crate::robot::{Recipient, Robot, RobotSecret};

pub(super) fn command(command: &Command) -> Coded {
    match command {
        Command::Bootstrap { cluster, rf, level } => {
            Coded::Bootstrap(proto::Bootstrap { cluster: cluster.0, rf: *rf, level: *level })
        }
        Command::CommitBlob { repo, digest, size, evidence: of } => Coded::CommitBlob(proto::CommitBlob {
            repo: repo.to_string(),
            digest: digest_bytes(digest),
            size: *size,
            evidence: evidence(of),
        }),
        Command::MountBlob { from, to, digest } => Coded::MountBlob(proto::MountBlob {
            from: from.to_string(),
            to: to.to_string(),
            digest: digest_bytes(digest),
        }),
        Command::WantLinks { links: of } => Coded::WantLinks(proto::WantLinks { links: links(of) }),
        Command::DeleteLink { repo, digest } => {
            Coded::DeleteLink(proto::DeleteLink { repo: repo.to_string(), digest: digest_bytes(digest) })
        }
        Command::PutManifest { repo, manifest, tags, condition, sparse } => {
            Coded::PutManifest(put_manifest(repo, manifest, tags, condition.as_ref(), *sparse))
        }
        Command::DeleteManifest { repo, digest } => Coded::DeleteManifest(proto::DeleteManifest {
            repo: repo.to_string(),
            digest: digest_bytes(digest),
        }),
        Command::DeleteTag { repo, tag, condition: of } => Coded::DeleteTag(proto::DeleteTag {
            repo: repo.to_string(),
            tag: tag.to_string(),
            condition: of.as_ref().map(condition),
        }),
        Command::Reclaim { links: of, blobs, before } => {
            Coded::Reclaim(proto::Reclaim { links: links(of), blobs: digests(blobs), before: *before })
        }
        Command::Tick { elapsed } => Coded::Tick(proto::Tick { elapsed: *elapsed }),
        Command::ChangeMember { member: of } => Coded::ChangeMember(member(of)),
        Command::SetMemberState { node, state } => {
            Coded::SetMemberState(proto::SetMemberState { node: node.0, state: state.number() })
        }
        Command::RemoveMember { node } => Coded::RemoveMember(proto::RemoveMember { node: node.0 }),
        Command::FenceStore { node, generation } => {
            Coded::FenceStore(proto::FenceStore { node: node.0, generation: generation.0 })
        }
        Command::SetPartitions { owners, base } => Coded::SetPartitions(proto::SetPartitions {
            partitions: owners
                .iter()
                .map(|(partition, owners)| proto::Owners {
                    partition: partition.index().into(),
                    owners: nodes(owners),
                })
                .collect(),
            base: *base,
        }),
        Command::PartitionReady { node, generation, partitions } => {
            let partitions = partitions.iter();
            Coded::PartitionReady(proto::PartitionReady {
                node: node.0,
                generation: generation.0,
                partitions: partitions
                    .map(|(partition, at)| proto::Ready {
                        partition: partition.index().into(),
                        added_at: *at,
                    })
                    .collect(),
            })
        }
        Command::SettleBlobs { blobs } => Coded::SettleBlobs(proto::SettleBlobs {
            blobs: blobs
                .iter()
                .map(|(digest, of)| proto::Settled { digest: digest_bytes(digest), evidence: evidence(of) })
                .collect(),
        }),
        Command::SetLost { digests: of, seen } => {
            Coded::SetLost(proto::SetLost { digests: digests(of), seen: *seen })
        }
        Command::SetLevel { level, kept } => Coded::SetLevel(proto::SetLevel {
            level: *level,
            kept: kept.as_ref().map(|kept| proto::KeptAccess {
                policy: kept.policy.clone(),
                has_public_imports: kept.has_public_imports,
            }),
        }),
        Command::SetRf { rf } => Coded::SetRf(proto::SetRf { rf: *rf }),
        Command::PutCached { repo, manifest, tag } => Coded::PutCached(proto::PutCached {
            manifest: Some(put_manifest(repo, manifest, &[], None, false)),
            tag: tag.as_ref().map(|(tag, seen)| proto::SeenTag { tag: tag.to_string(), revision: *seen }),
        }),
        Command::TagCached { repo, digest, tag, seen } => Coded::TagCached(proto::TagCached {
            repo: repo.to_string(),
            digest: digest_bytes(digest),
            tag: Some(proto::SeenTag { tag: tag.to_string(), revision: *seen }),
        }),
        Command::DropCached { repo, digests: of } => {
            Coded::DropCached(proto::DropCached { repo: repo.to_string(), digests: digests(of) })
        }
        Command::MakeCachedPrivate { repo } => {
            Coded::MakeCachedPrivate(proto::MakeCachedPrivate { repo: repo.to_string() })
        }
        Command::WantCached { manifests } => {
            Coded::WantCached(proto::WantCached { manifests: links(manifests) })
        }
        Command::ReclaimCached { manifests, before } => {
            Coded::ReclaimCached(proto::ReclaimCached { manifests: links(manifests), before: *before })
        }
        Command::SetPins { add, remove } => {
            Coded::SetPins(proto::SetPins { add: pins(add), remove: pins(remove) })
        }
        Command::SetPolicy { base, document } => {
            Coded::SetPolicy(proto::SetPolicy { base: *base, document: document.clone() })
        }
        Command::PutVerdict { digest, revision, signed_by } => Coded::PutVerdict(proto::PutVerdict {
            digest: digest_bytes(digest),
            revision: *revision,
            signed_by: signed_by.clone(),
        }),
        Command::PutSealed { name, base, ciphertext } => Coded::PutSealed(proto::PutSealed {
            name: name.clone(),
            base: *base,
            ciphertext: ciphertext.clone(),
        }),
        Command::EndDrain { node } => Coded::EndDrain(proto::EndDrain { node: node.0 }),
        Command::IndexUnused { links: of, blobs, is_last } => Coded::IndexUnused(proto::IndexUnused {
            links: links(of),
            blobs: digests(blobs),
            is_last: *is_last,
        }),
        Command::DeleteMany { repo, manifests, links } => Coded::DeleteMany(proto::DeleteMany {
            repo: repo.to_string(),
            manifests: digests(manifests),
            links: digests(links),
        }),
        Command::Restore { repo, manifests, tags } => Coded::Restore(proto::Restore {
            repo: repo.to_string(),
            manifests: digests(manifests),
            tags: tags
                .iter()
                .map(|(tag, digest, seen)| proto::RestoredTag {
                    tag: tag.to_string(),
                    digest: digest_bytes(digest),
                    seen: *seen,
                })
                .collect(),
        }),
        Command::GiveUpUndo { through } => Coded::GiveUpUndo(proto::GiveUpUndo { through: *through }),
        Command::Purge { manifests, blobs } => {
            Coded::Purge(proto::Purge { manifests: links(manifests), blobs: digests(blobs) })
        }
        Command::PurgeDone { node, index } => {
            Coded::PurgeDone(proto::PurgeDone { node: node.0, index: *index })
        }
        Command::SetRetention { base, document } => {
            Coded::SetRetention(proto::SetPolicy { base: *base, document: document.clone() })
        }
        Command::NotePulls { digests: of, all } => {
            Coded::NotePulls(proto::NotePulls { digests: digests(of), all: *all })
        }
        Command::SetRunning { set, remove, is_complete } => Coded::SetRunning(proto::SetRunning {
            set: set.iter().map(running).collect(),
            remove: remove.iter().map(running).collect(),
            is_complete: *is_complete,
        }),
        Command::SetDue { add, remove } => {
            Coded::SetDue(proto::SetPins { add: pins(add), remove: pins(remove) })
        }
        Command::DeleteDue { references, planned } => {
            Coded::DeleteDue(proto::DeleteDue { references: pins(references), planned: *planned })
        }
        Command::HoldForBackup { backup, renew, destination } => Coded::HoldForBackup(proto::HoldForBackup {
            backup: backup.0,
            renew: *renew,
            destination: destination.clone(),
        }),
        Command::RecordBackup => Coded::RecordBackup(proto::Nothing {}),
        Command::EndBackup { backup } => Coded::EndBackup(proto::EndBackup { backup: backup.0 }),
        Command::SetRestoring { node, step } => {
            let step = match step {
                RestoreStep::Cancel => proto::set_restoring::Step::Cancel,
                RestoreStep::Fill => proto::set_restoring::Step::Fill,
                RestoreStep::Finish => proto::set_restoring::Step::Finish,
            };
            Coded::SetRestoring(proto::SetRestoring { node: node.0, step: step.into() })
        }
        Command::SetAccess { base, document } => {
            Coded::SetAccess(proto::SetPolicy { base: *base, document: document.clone() })
        }
        Command::SetRoles { document } => Coded::SetRoles(proto::SetRoles { document: document.clone() }),
        Command::PutRobot { name, base, robot: it } => {
            Coded::PutRobot(proto::PutRobot { name: name.clone(), base: *base, robot: Some(robot(it)) })
        }
        Command::RemoveRobot { name } => Coded::RemoveRobot(proto::RemoveRobot { name: name.clone() }),
        Command::LogOut => Coded::LogOut(proto::Nothing {}),
        Command::SetDelivered { receivers } => {
            let one = |(receiver, index): &(String, u64)| proto::Delivered {
                receiver: receiver.clone(),
                index: *index,
            };
            Coded::SetDelivered(proto::SetDelivered { receivers: receivers.iter().map(one).collect() })
        }
        Command::SetEventsAside { sink, add, remove } => Coded::SetEventsAside(proto::SetEventsAside {
            sink: sink.clone(),
            add: add.iter().cloned().map(|(id, json)| proto::Event { id, json }).collect(),
            remove: remove.clone(),
        }),
        Command::DeleteUnchanged { repo, digest, seen } => Coded::DeleteUnchanged(proto::DeleteUnchanged {
            repo: repo.to_string(),
            digest: digest_bytes(digest),
            seen: *seen,
        }),
        Command::RecordAction { subject, action } => {
            Coded::RecordAction(proto::RecordAction { subject: subject.clone(), action: action.clone() })
        }
        Command::AddForeignLayers { manifests, progress } => {
            Coded::AddForeignLayers(add_foreign_layers(manifests, progress))
        }
        Command::SetReplication { base, document, rules } => {
            let rule = |rule: &RuleSpec| proto::RuleSpec {
                name: rule.name.clone(),
                identity: rule.identity.clone(),
            };
            let rules = rules.iter().map(rule).collect();
            Coded::SetReplication(proto::SetReplication { base: *base, document: document.clone(), rules })
        }
        Command::Replicate { rule, id, step } => {
            let step = Some(super::replication::encode(step));
            Coded::Replicate(proto::Replicate { rule: rule.clone(), id: *id, step })
        }
        Command::DropRuleState => Coded::DropRuleState(proto::Nothing {}),
        Command::ChangeRecords { changes, audit } => {
            Coded::ChangeRecords(super::record::encode(changes, audit.as_ref()))
        }
        Command::Probe => Coded::Probe(proto::Nothing {}),
    }
}

pub(super) fn put_manifest(
    repo: &RepoName,
    manifest: &NewManifest,
    tags: &[Tag],
    of: Option<&TagCondition>,
    sparse: bool,
) -> proto::PutManifest {
    proto::PutManifest {
        repo: repo.to_string(),
        digest: digest_bytes(&manifest.digest),
        media_type: manifest.media_type.clone(),
        artifact_type: manifest.artifact_type.clone(),
        content: manifest.bytes.clone(),
        blobs: digests(&manifest.blobs),
        children: digests(&manifest.children),
        subject: manifest.subject.as_ref().map(digest_bytes),
        descriptor: manifest.descriptor.clone(),
        tags: tags.iter().map(Tag::to_string).collect(),
        condition: of.map(condition),
        sparse,
        foreign_layers: manifest
            .foreign_layers
            .as_deref()
            .map(|layers| proto::Digests { digests: digests(layers) }),
        visibility: manifest.marks.visibility_code(),
        lacks_children: manifest.marks.is_sparse,
        source_order: manifest
            .source_order
            .map(|order| proto::SourceOrder { id: order.id.0, position: order.position }),
    }
}

fn add_foreign_layers(manifests: &[ForeignLayers], progress: &ScanProgress) -> proto::AddForeignLayers {
    let manifests = manifests.iter().map(|one| proto::ForeignLayers {
        repo: one.repo.to_string(),
        manifest: digest_bytes(&one.manifest),
        layers: digests(&one.layers),
    });
    let through = match progress {
        ScanProgress::Through(repo, digest) => {
            Some(proto::Link { repo: repo.to_string(), digest: digest_bytes(digest) })
        }
        ScanProgress::Complete => None,
    };
    proto::AddForeignLayers { manifests: manifests.collect(), through }
}

/// Encodes a robot account.
pub fn robot(robot: &Robot) -> proto::Robot {
    let Robot { groups, secret, previous, secret_lifetime: life, created_at, created_by } = robot.clone();
    let recipient = |Recipient { name, sub, is_local_user }| proto::Recipient { name, sub, is_local_user };
    let coded = |it: RobotSecret| proto::RobotSecret {
        hash: it.hash.to_vec().into(),
        expires_at: it.expires_at,
        recipient: it.recipient.map(recipient),
    };
    proto::Robot {
        groups,
        secret: Some(coded(secret)),
        previous: previous.map(coded),
        life,
        created_at,
        created_by,
    }
}

/// Returns `None` for an empty origin, so that nodes at lower feature levels can decode the entry.
pub(super) fn origin(origin: &Origin) -> Option<proto::Origin> {
    let Origin { id, address, agent, registry, token } = origin.clone();
    (*origin != Origin::default()).then_some(proto::Origin { id, address, agent, registry, token })
}

/// Encodes the record of a running image.
pub fn running(running: &RunningImage) -> proto::Running {
    let RunningImage { digest, via, users, first_seen, gone_since } = running.clone();
    proto::Running { digest: digest_bytes(&digest), via, users, first_seen, gone_since }
}

fn member(member: &Member) -> proto::Member {
    proto::Member {
        id: member.id.0,
        name: member.name.clone(),
        zone: member.zone.clone(),
        state: member.state.number(),
        generation: member.generation.0,
        max_level: member.max_level,
        weight: member.weight,
        client: member.client.clone(),
        peer: member.peer.clone(),
    }
}

pub(super) fn condition(condition: &TagCondition) -> proto::TagCondition {
    match condition {
        TagCondition::Absent => proto::TagCondition { is: None },
        TagCondition::Is(digest) => proto::TagCondition { is: Some(digest_bytes(digest)) },
    }
}

pub(super) fn digests(digests: &[Digest]) -> Vec<bytes::Bytes> {
    digests.iter().map(digest_bytes).collect()
}

fn nodes(nodes: &[NodeId]) -> Vec<u64> {
    nodes.iter().map(|node| node.0).collect()
}

fn evidence(evidence: &[Evidence]) -> Vec<proto::Evidence> {
    let evidence = evidence.iter();
    evidence.map(|one| proto::Evidence { node: one.node.0, generation: one.generation.0 }).collect()
}

fn links(links: &[(RepoName, Digest)]) -> Vec<proto::Link> {
    let links = links.iter();
    links.map(|(repo, digest)| proto::Link { repo: repo.to_string(), digest: digest_bytes(digest) }).collect()
}

fn pins(pins: &[(RepoName, Reference)]) -> Vec<proto::Pin> {
    let pins = pins.iter();
    pins.map(|(repo, of)| proto::Pin { repo: repo.to_string(), reference: of.to_string() }).collect()
}
