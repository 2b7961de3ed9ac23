//! Decodes commands. Every name, tag and digest is validated again, because the bytes may come from another
//! version or be corrupt on disk.

use bytes::Bytes;

use crate::codec::{CodecError, digest_from};
use crate::command::{
    Command, ForeignLayers, NewManifest, RestoreStep, RunningImage, ScanProgress, TagCondition, max_level,
};
use crate::digest::{Digest, PartitionId};
use crate::id::{BackupId, ClusterId, Generation, NodeId};
use crate::marks::Marks;
use crate::member::{Evidence, Member, MemberState};
use crate::name::{Reference, RepoName, Tag};
use crate::proto;
use crate::proto::envelope::Command as Coded;
use crate::push_order::SourceOrder;
use crate::replication::RuleSpec;
use crate::request::Origin;
use crate::robot::{Recipient, Robot, RobotSecret};

type Decoded<T> = Result<T, CodecError>;

pub(super) fn command(coded: Coded) -> Decoded<Command> {
    Ok(match coded {
        Coded::Bootstrap(it) => {
            Command::Bootstrap { cluster: ClusterId(it.cluster), rf: it.rf, level: it.level }
        }
        Coded::CommitBlob(it) => Command::CommitBlob {
            repo: repo(&it.repo)?,
            digest: digest(&it.digest)?,
            size: it.size,
            evidence: evidence(it.evidence),
        },
        Coded::MountBlob(it) => {
            Command::MountBlob { from: repo(&it.from)?, to: repo(&it.to)?, digest: digest(&it.digest)? }
        }
        Coded::WantLinks(it) => Command::WantLinks { links: links(it.links)? },
        Coded::DeleteLink(it) => Command::DeleteLink { repo: repo(&it.repo)?, digest: digest(&it.digest)? },
        Coded::PutManifest(it) => put_manifest(it)?,
        Coded::DeleteManifest(it) => {
            Command::DeleteManifest { repo: repo(&it.repo)?, digest: digest(&it.digest)? }
        }
        Coded::DeleteTag(it) => Command::DeleteTag {
            repo: repo(&it.repo)?,
            tag: tag(&it.tag)?,
            condition: it.condition.map(condition).transpose()?,
        },
        Coded::Reclaim(it) => {
            Command::Reclaim { links: links(it.links)?, blobs: digests(&it.blobs)?, before: it.before }
        }
        Coded::Tick(it) => Command::Tick { elapsed: it.elapsed },
        Coded::ChangeMember(it) => Command::ChangeMember { member: member(it)? },
        Coded::SetMemberState(it) => {
            Command::SetMemberState { node: NodeId(it.node), state: member_state(it.state)? }
        }
        Coded::RemoveMember(it) => Command::RemoveMember { node: NodeId(it.node) },
        Coded::FenceStore(it) => {
            Command::FenceStore { node: NodeId(it.node), generation: Generation(it.generation) }
        }
        Coded::SetPartitions(it) => Command::SetPartitions {
            owners: it
                .partitions
                .into_iter()
                .map(|one| Ok((partition(one.partition)?, one.owners.into_iter().map(NodeId).collect())))
                .collect::<Decoded<_>>()?,
            base: it.base,
        },
        Coded::PartitionReady(it) => Command::PartitionReady {
            node: NodeId(it.node),
            generation: Generation(it.generation),
            partitions: it
                .partitions
                .into_iter()
                .map(|one| Ok((partition(one.partition)?, one.added_at)))
                .collect::<Decoded<_>>()?,
        },
        Coded::SettleBlobs(it) => Command::SettleBlobs {
            blobs: it
                .blobs
                .into_iter()
                .map(|one| Ok((digest(&one.digest)?, evidence(one.evidence))))
                .collect::<Decoded<_>>()?,
        },
        Coded::SetLost(it) => Command::SetLost { digests: digests(&it.digests)?, seen: it.seen },
        Coded::SetLevel(it) => Command::SetLevel {
            level: it.level,
            kept: it.kept.map(|kept| crate::command::KeptAccess {
                policy: kept.policy,
                has_public_imports: kept.has_public_imports,
            }),
        },
        Coded::SetRf(it) => Command::SetRf { rf: it.rf },
        Coded::PutCached(it) => put_cached(it)?,
        Coded::TagCached(it) => tag_cached(&it)?,
        Coded::DropCached(it) => {
            Command::DropCached { repo: repo(&it.repo)?, digests: digests(&it.digests)? }
        }
        Coded::MakeCachedPrivate(it) => Command::MakeCachedPrivate { repo: repo(&it.repo)? },
        Coded::WantCached(it) => Command::WantCached { manifests: links(it.manifests)? },
        Coded::ReclaimCached(it) => {
            Command::ReclaimCached { manifests: links(it.manifests)?, before: it.before }
        }
        Coded::SetPins(it) => Command::SetPins { add: pins(&it.add)?, remove: pins(&it.remove)? },
        Coded::SetPolicy(it) => Command::SetPolicy { base: it.base, document: it.document },
        Coded::PutVerdict(it) => Command::PutVerdict {
            digest: digest(&it.digest)?,
            revision: it.revision,
            signed_by: it.signed_by,
        },
        Coded::PutSealed(it) => {
            Command::PutSealed { name: it.name, base: it.base, ciphertext: it.ciphertext }
        }
        Coded::EndDrain(it) => Command::EndDrain { node: NodeId(it.node) },
        Coded::IndexUnused(it) => {
            Command::IndexUnused { links: links(it.links)?, blobs: digests(&it.blobs)?, is_last: it.is_last }
        }
        Coded::DeleteMany(it) => Command::DeleteMany {
            repo: repo(&it.repo)?,
            manifests: digests(&it.manifests)?,
            links: digests(&it.links)?,
        },
        Coded::Restore(it) => Command::Restore {
            repo: repo(&it.repo)?,
            manifests: digests(&it.manifests)?,
            tags: it
                .tags
                .iter()
                .map(|one| Ok((tag(&one.tag)?, digest(&one.digest)?, one.seen)))
                .collect::<Decoded<_>>()?,
        },
        Coded::GiveUpUndo(it) => Command::GiveUpUndo { through: it.through },
        Coded::Purge(it) => Command::Purge { manifests: links(it.manifests)?, blobs: digests(&it.blobs)? },
        Coded::PurgeDone(it) => Command::PurgeDone { node: NodeId(it.node), index: it.index },
        Coded::SetRetention(it) => Command::SetRetention { base: it.base, document: it.document },
        Coded::NotePulls(it) => Command::NotePulls { digests: digests(&it.digests)?, all: it.all },
        Coded::SetRunning(it) => Command::SetRunning {
            set: it.set.into_iter().map(running).collect::<Decoded<_>>()?,
            remove: it.remove.into_iter().map(running).collect::<Decoded<_>>()?,
            is_complete: it.is_complete,
        },
        Coded::SetDue(it) => Command::SetDue { add: pins(&it.add)?, remove: pins(&it.remove)? },
        Coded::DeleteDue(it) => Command::DeleteDue { references: pins(&it.references)?, planned: it.planned },
        Coded::HoldForBackup(it) => Command::HoldForBackup {
            backup: BackupId(it.backup),
            renew: it.renew,
            destination: it.destination,
        },
        Coded::RecordBackup(_) => Command::RecordBackup,
        Coded::EndBackup(it) => Command::EndBackup { backup: BackupId(it.backup) },
        Coded::SetRestoring(it) => {
            let step = match it.step.try_into() {
                Ok(proto::set_restoring::Step::Cancel) => RestoreStep::Cancel,
                Ok(proto::set_restoring::Step::Fill) => RestoreStep::Fill,
                Ok(proto::set_restoring::Step::Finish) => RestoreStep::Finish,
                Err(_) => return Err(CodecError::Unknown { what: "a restore step" }),
            };
            Command::SetRestoring { node: NodeId(it.node), step }
        }
        Coded::SetAccess(it) => Command::SetAccess { base: it.base, document: it.document },
        Coded::SetRoles(it) => Command::SetRoles { document: it.document },
        Coded::PutRobot(it) => {
            Command::PutRobot { name: it.name, base: it.base, robot: robot(it.robot.unwrap_or_default())? }
        }
        Coded::RemoveRobot(it) => Command::RemoveRobot { name: it.name },
        Coded::LogOut(_) => Command::LogOut,
        Coded::SetDelivered(it) => Command::SetDelivered {
            receivers: it.receivers.into_iter().map(|it| (it.receiver, it.index)).collect(),
        },
        Coded::SetEventsAside(it) => Command::SetEventsAside {
            sink: it.sink,
            add: it.add.into_iter().map(|event| (event.id, event.json)).collect(),
            remove: it.remove,
        },
        Coded::DeleteUnchanged(it) => {
            Command::DeleteUnchanged { repo: repo(&it.repo)?, digest: digest(&it.digest)?, seen: it.seen }
        }
        Coded::RecordAction(it) => Command::RecordAction { subject: it.subject, action: it.action },
        Coded::AddForeignLayers(it) => add_foreign_layers(&it)?,
        Coded::SetReplication(it) => {
            let rules =
                it.rules.into_iter().map(|rule| RuleSpec { name: rule.name, identity: rule.identity });
            Command::SetReplication { base: it.base, document: it.document, rules: rules.collect() }
        }
        Coded::Replicate(it) => {
            Command::Replicate { rule: it.rule, id: it.id, step: super::replication::decode(it.step)? }
        }
        Coded::DropRuleState(_) => Command::DropRuleState,
        Coded::ChangeRecords(it) => super::record::decode(it),
        Coded::Probe(_) if Command::Probe.level() <= max_level() => Command::Probe,
        Coded::Probe(_) => return Err(CodecError::Unknown { what: "a command" }),
    })
}

fn put_manifest(it: proto::PutManifest) -> Decoded<Command> {
    Ok(Command::PutManifest {
        repo: repo(&it.repo)?,
        tags: it.tags.iter().map(|text| tag(text)).collect::<Decoded<_>>()?,
        condition: it.condition.clone().map(condition).transpose()?,
        sparse: it.sparse,
        manifest: manifest(it)?,
    })
}

fn put_cached(it: proto::PutCached) -> Decoded<Command> {
    let what = it.manifest.ok_or(CodecError::Invalid { what: "manifest" })?;
    if !what.tags.is_empty() || what.condition.is_some() || what.sparse {
        return Err(CodecError::Invalid { what: "manifest" });
    }
    let seen = |it: proto::SeenTag| -> Decoded<_> { Ok((tag(&it.tag)?, it.revision)) };
    Ok(Command::PutCached {
        repo: repo(&what.repo)?,
        tag: it.tag.map(seen).transpose()?,
        manifest: manifest(what)?,
    })
}

fn tag_cached(it: &proto::TagCached) -> Decoded<Command> {
    let seen = it.tag.as_ref().ok_or(CodecError::Invalid { what: "tag" })?;
    Ok(Command::TagCached {
        repo: repo(&it.repo)?,
        digest: digest(&it.digest)?,
        tag: tag(&seen.tag)?,
        seen: seen.revision,
    })
}

pub(super) fn manifest(it: proto::PutManifest) -> Decoded<NewManifest> {
    Ok(NewManifest {
        digest: digest(&it.digest)?,
        media_type: it.media_type,
        artifact_type: it.artifact_type,
        bytes: it.content,
        blobs: digests(&it.blobs)?,
        children: digests(&it.children)?,
        subject: it.subject.as_deref().map(digest).transpose()?,
        descriptor: it.descriptor,
        foreign_layers: it.foreign_layers.map(|layers| digests(&layers.digests)).transpose()?,
        marks: Marks::decode(it.visibility, it.lacks_children),
        source_order: it
            .source_order
            .map(|order| SourceOrder { id: ClusterId(order.id), position: order.position }),
    })
}

fn add_foreign_layers(it: &proto::AddForeignLayers) -> Decoded<Command> {
    let manifests = it.manifests.iter().map(|one| {
        Ok(ForeignLayers {
            repo: repo(&one.repo)?,
            manifest: digest(&one.manifest)?,
            layers: digests(&one.layers)?,
        })
    });
    let progress = match &it.through {
        Some(last) => ScanProgress::Through(repo(&last.repo)?, digest(&last.digest)?),
        None => ScanProgress::Complete,
    };
    Ok(Command::AddForeignLayers { manifests: manifests.collect::<Decoded<_>>()?, progress })
}

/// Decodes a robot account.
pub fn robot(it: proto::Robot) -> Decoded<Robot> {
    let recipient = |proto::Recipient { name, sub, is_local_user }| Recipient { name, sub, is_local_user };
    let secret = |it: proto::RobotSecret| match it.hash[..].try_into() {
        Ok(hash) => {
            Ok(RobotSecret { hash, expires_at: it.expires_at, recipient: it.recipient.map(recipient) })
        }
        Err(_) => Err(CodecError::Invalid { what: "robot secret" }),
    };
    Ok(Robot {
        groups: it.groups,
        secret: secret(it.secret.unwrap_or_default())?,
        previous: it.previous.map(secret).transpose()?,
        secret_lifetime: it.life,
        created_at: it.created_at,
        created_by: it.created_by,
    })
}

pub(super) fn origin(it: proto::Origin) -> Origin {
    Origin::new(&it.id, &it.address, &it.agent, &it.registry).with_token(&it.token)
}

/// Decodes the record of a running image.
pub fn running(it: proto::Running) -> Decoded<RunningImage> {
    let proto::Running { digest: bytes, via, users, first_seen, gone_since } = it;
    Ok(RunningImage { digest: digest(&bytes)?, via, users, first_seen, gone_since })
}

fn member(it: proto::Member) -> Decoded<Member> {
    Ok(Member {
        id: NodeId(it.id),
        name: it.name,
        zone: it.zone,
        state: member_state(it.state)?,
        generation: Generation(it.generation),
        max_level: it.max_level,
        weight: it.weight,
        client: it.client,
        peer: it.peer,
    })
}

fn member_state(number: u32) -> Decoded<MemberState> {
    MemberState::from_number(number).ok_or(CodecError::Unknown { what: "a member state" })
}

fn partition(index: u32) -> Decoded<PartitionId> {
    let id = u16::try_from(index).ok().and_then(PartitionId::new);
    id.ok_or(CodecError::Invalid { what: "partition" })
}

pub(super) fn condition(it: proto::TagCondition) -> Decoded<TagCondition> {
    Ok(match it.is {
        None => TagCondition::Absent,
        Some(bytes) => TagCondition::Is(digest(&bytes)?),
    })
}

pub(super) fn repo(text: &str) -> Decoded<RepoName> {
    text.parse().map_err(|_| CodecError::Invalid { what: "repository name" })
}

fn tag(text: &str) -> Decoded<Tag> {
    text.parse().map_err(|_| CodecError::Invalid { what: "tag" })
}

pub(super) fn digest(bytes: &[u8]) -> Decoded<Digest> {
    digest_from(bytes).map_err(|_| CodecError::Invalid { what: "digest" })
}

pub(super) fn digests(list: &[Bytes]) -> Decoded<Vec<Digest>> {
    list.iter().map(|bytes| digest(bytes)).collect()
}

fn evidence(list: Vec<proto::Evidence>) -> Vec<Evidence> {
    let list = list.into_iter();
    list.map(|one| Evidence { node: NodeId(one.node), generation: Generation(one.generation) }).collect()
}

fn links(list: Vec<proto::Link>) -> Decoded<Vec<(RepoName, Digest)>> {
    list.into_iter().map(|one| Ok((repo(&one.repo)?, digest(&one.digest)?))).collect()
}

fn pins(list: &[proto::Pin]) -> Decoded<Vec<(RepoName, Reference)>> {
    let reference = |text: &str| text.parse().map_err(|_| CodecError::Invalid { what: "reference" });
    list.iter().map(|one| Ok((repo(&one.repo)?, reference(&one.reference)?))).collect()
}
