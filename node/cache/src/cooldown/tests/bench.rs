//! Drives the rules as pulls, admission and the leader do, without a network.

use std::collections::{BTreeSet, HashMap, HashSet};

use bytes::Bytes;
use trow_api_oci::cooldown::legacy::Converted;
use trow_api_oci::cooldown::{
    Approval, Consumer, Releases, Response, Tenant, Use, WorkloadsListed, image_name,
};
use trow_api_oci::records::Record as _;
use trow_api_policy::image_policy::{Labels, Policy};
use trow_api_spec::UpstreamName;
use trow_raft_state::{ApplyEntry, State, StateError, View};
use trow_raft_types::command::{LEVEL, NewManifest};
use trow_raft_types::{
    ClusterId, Command, Digest, Envelope, NodeId, Outcome, Planted, RecordChange, Reference, Tag,
};

use super::model::{Rules, Upstream, Workload, parse_policy};
use crate::cooldown::workloads::{Awaited, Pass, Running, Workloads};
use crate::cooldown::{adopt, cleanup, schedule};

pub fn digest(release: u32) -> Digest {
    Digest::sha256(&release.to_be_bytes())
}

pub fn tag(tag: &str) -> Tag {
    tag.parse().unwrap()
}

pub struct Bench {
    state: State,
    index: u64,
    name: UpstreamName,
    policy: Policy,
    is_listed: bool,
    /// The last list of workloads.
    running: Option<Running>,
    awaited: Awaited,
    /// The release of each digest.
    releases: HashMap<Digest, u32>,
    _dir: tempfile::TempDir,
}

impl Bench {
    /// `is_listed` stands for `retention.running`.
    pub fn new(is_listed: bool) -> Bench {
        let mut bench = Bench { is_listed, ..Bench::of_earlier_version() };
        bench.convert(0);
        bench.run_jobs(&mut Upstream::default(), &[]);
        bench
    }

    pub fn of_earlier_version() -> Bench {
        let dir = tempfile::tempdir().unwrap();
        let mut bench = Bench {
            state: State::open(&dir.path().join("state.redb"), Planted::NONE).unwrap(),
            index: 0,
            name: UpstreamName::from_stored(&"f/up.test/app".parse().unwrap()).unwrap(),
            policy: Policy::allow_all(),
            is_listed: true,
            running: None,
            awaited: Awaited::new(),
            releases: (0..1000).map(|release| (digest(release), release)).collect(),
            _dir: dir,
        };
        bench.apply(0, Command::Bootstrap { cluster: ClusterId(1), rf: 1, level: LEVEL });
        bench
    }

    pub fn view(&self) -> View {
        self.state.view().unwrap()
    }

    pub fn releases<T>(&self, now: u64, read: impl FnOnce(Releases<'_>) -> Result<T, StateError>) -> T {
        read(Releases { view: &self.view(), name: &self.name, now }).unwrap()
    }

    fn apply(&mut self, now: u64, command: Command) {
        self.index += 1;
        let (level, actor, request) = (command.level(), "test".into(), Default::default());
        let envelope =
            Envelope { node: NodeId(1), boot: 1, seq: self.index, now, actor, level, command, request };
        let log_id = Bytes::copy_from_slice(&self.index.to_be_bytes());
        let entry = ApplyEntry { index: self.index, log_id, envelope: Some(envelope), membership: None };
        assert_eq!(self.state.apply(&[entry]).unwrap()[0].outcome, Outcome::Done);
    }

    pub fn commit(&mut self, now: u64, mut changes: Vec<RecordChange>) {
        let mut keys = HashSet::new();
        changes.retain(|change| keys.insert((change.kind.clone(), change.key.clone())));
        for changes in changes.chunks(64) {
            self.apply(now, Command::ChangeRecords { changes: changes.to_vec(), audit: None });
        }
    }

    pub fn convert(&mut self, now: u64) {
        self.commit(now, adopt::legacy_ages(&self.view(), Some(&self.policy), now).unwrap());
        self.commit(now, vec![Converted {}.put("", 0)]);
    }

    pub fn cache(&mut self, release: u32, tagged: Option<&str>, now: u64) {
        self.cache_index(release, &[], tagged, now);
    }

    pub fn cache_index(&mut self, release: u32, children: &[u32], tagged: Option<&str>, now: u64) {
        let children: BTreeSet<Digest> = children.iter().copied().map(digest).collect();
        let manifest = NewManifest {
            digest: digest(release),
            media_type: "m".into(),
            artifact_type: None,
            bytes: Bytes::copy_from_slice(&release.to_be_bytes()),
            blobs: Vec::new(),
            children: Vec::from_iter(children),
            subject: None,
            descriptor: None,
            foreign_layers: None,
            source_order: None,
            marks: Default::default(),
        };
        let repo = self.name.as_stored().clone();
        let seen = |tag: &Tag| self.view().tag(&repo, tag).unwrap().map_or(0, |row| row.revision);
        let tag = tagged.map(tag).map(|tag| (tag.clone(), seen(&tag)));
        self.apply(now, Command::PutCached { repo, manifest, tag });
    }

    /// Makes these the only workloads. They are in `prod`, and name the tag `a`.
    pub fn list(&mut self, now: u64, workloads: Workloads) {
        self.list_by_tag(now, [(Some("a"), workloads)]);
    }

    /// Like [`Self::list`], with the tag that each names.
    pub fn list_by_tag<const N: usize>(&mut self, now: u64, workloads: [(Option<&str>, Workloads); N]) {
        let key = |tagged: Option<&str>| (self.name.clone(), "prod".to_owned(), tagged.map(tag));
        self.compare(now, &workloads.map(|(tagged, it)| (key(tagged), it)).into());
    }

    /// Changes the minimum as a label does, of which the leader learns only in its next pass.
    pub fn relabel(&mut self, policy: &str) {
        self.policy = parse_policy(policy);
    }

    fn compare(&mut self, now: u64, running: &Running) {
        self.running = Some(running.clone());
        let (view, running) = (self.view(), self.is_listed.then_some(running));
        let (policy, labels) = (&self.policy, &HashMap::new());
        let pass = Pass { view: &view, policy, labels, running, awaited: &self.awaited, now };
        let mut changes = pass.changes().unwrap();
        self.awaited = pass.awaited().unwrap();
        if self.is_listed && WorkloadsListed::get(&view, "").unwrap().is_none() {
            changes.push(WorkloadsListed::default().put("", 0));
        }
        self.commit(now, changes);
    }

    /// Asks the upstream, and records its response.
    pub fn look_up(&mut self, upstream: &mut Upstream, reference: Reference) -> Result<Option<u32>, ()> {
        let release = match &reference {
            Reference::Tag(tag) => upstream.by_tag(tag.as_str())?,
            Reference::Digest(digest) => upstream.by_digest(self.releases[digest])?,
        };
        let response =
            Response { reference, digest: release.map(digest), requested_at: upstream.now, date: None };
        self.commit(upstream.now, self.releases(upstream.now, |it| it.observe(&self.policy, &response)));
        Ok(release)
    }

    fn choose(
        &self,
        now: u64,
        tagged: &str,
        consumer: Consumer<'_>,
        minimum: std::time::Duration,
    ) -> Option<u32> {
        let chosen = self.releases(now, |it| it.resolve(&tag(tagged), consumer, minimum, &[])).chosen;
        chosen.map(|age| self.releases[&age.digest])
    }
}

impl Rules for Bench {
    fn set_policy(&mut self, upstream: &Upstream, policy: &str) {
        self.policy = parse_policy(policy);
        if let Some(running) = self.running.take() {
            self.compare(upstream.now, &running);
        }
        if Converted::get(&self.view(), "").unwrap().is_some() {
            self.commit(
                upstream.now,
                adopt::cached_tags(&self.view(), &self.policy, |_, _| false, upstream.now).unwrap(),
            );
        }
    }

    fn pull(&mut self, upstream: &mut Upstream, tagged: &str) -> Option<u32> {
        let reference = Reference::Tag(tag(tagged));
        let minimum = self.policy.release_age_for_pulls(&image_name(&self.name, &reference));
        let _ = self.look_up(upstream, reference);
        let release = self.choose(upstream.now, tagged, Consumer::Pulls(&tag(tagged)), minimum)?;
        self.cache(release, Some(tagged), upstream.now);
        Some(release)
    }

    fn admit(
        &mut self,
        upstream: &mut Upstream,
        namespace: &str,
        tagged: Option<&str>,
        pinned: Option<u32>,
        is_dry_run: bool,
    ) -> Option<u32> {
        let (now, named) = (upstream.now, tagged.map(tag));
        let image =
            image_name(&self.name, &named.clone().map_or(Reference::Digest(digest(0)), Reference::Tag));
        let minimum = self.policy.in_namespace(namespace, &Labels::new()).enforced_release_age(&image);
        let consumer = Consumer::Namespace(Tenant { namespace, tag: named.as_ref(), enforced: minimum });
        let release = match pinned {
            Some(release) => release,
            None => {
                let pulled = self.pull(upstream, tagged?);
                if minimum.is_zero() { pulled? } else { self.choose(now, tagged?, consumer, minimum)? }
            }
        };
        let is_allowed =
            |bench: &Bench| bench.releases(now, |it| it.age(digest(release), consumer)).satisfies(minimum);
        let record = |bench: &Bench| bench.releases(now, |it| it.inherited(digest(release)));
        if !is_allowed(self) {
            for tag in record(self).tags.into_iter().chain(named.clone()) {
                self.look_up(upstream, Reference::Tag(tag)).ok()?;
            }
            // The rules, not their caller, must keep this from confirming a digest that has a tag.
            self.look_up(upstream, Reference::Digest(digest(release))).ok()?;
        }
        if !is_allowed(self) {
            return None;
        }
        let after_revocation = record(self).revoked_at;
        let how = if minimum.is_zero() { Use::Unenforced } else { Use::Enforced { after_revocation } };
        let change =
            self.releases(now, |it| it.keep(namespace, digest(release), &[(named.as_ref(), 0)], how));
        self.commit(now, Vec::from_iter(change.filter(|_| !is_dry_run)));
        Some(release)
    }

    fn run_jobs(&mut self, upstream: &mut Upstream, workloads: &[Workload]) {
        let (now, mut running) = (upstream.now, Running::new());
        for due in schedule::due(&self.view(), &self.policy, now).unwrap() {
            let _ = self.look_up(upstream, due.reference);
        }
        for (namespace, tagged, release) in workloads {
            running
                .entry((self.name.clone(), (*namespace).to_owned(), tagged.map(tag)))
                .or_default()
                .started
                .insert(digest(*release));
        }
        self.compare(now, &running);
        self.commit(now, cleanup::expired(&self.view(), now).unwrap());
    }

    fn approve(&mut self, upstream: &Upstream, release: u32) {
        let key = self.releases(0, |it| Ok(it.digest_key(digest(release))));
        let base = Approval::get(&self.view(), &key).unwrap().map_or(0, |it| it.revision);
        self.commit(upstream.now, vec![Approval { at: upstream.now, ..Approval::default() }.put(&key, base)]);
    }

    fn revoke(&mut self, upstream: &Upstream, release: u32) {
        let changes = self.releases(upstream.now, |it| {
            let removal = Approval::remove(it.view, &it.digest_key(digest(release)))?;
            Ok([vec![removal], it.revoke(digest(release))?].concat())
        });
        self.commit(upstream.now, changes);
    }

    fn purge(&mut self, upstream: &Upstream, release: u32) {
        if self.view().manifest(self.name.as_stored(), &digest(release)).unwrap().is_some() {
            let repo = self.name.as_stored().clone();
            self.apply(upstream.now, Command::DropCached { repo, digests: vec![digest(release)] });
        }
    }
}
