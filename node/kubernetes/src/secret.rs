//! The Secret with the cluster's keys, which new nodes need in order to join.
//!
//! The first node to start creates it. Each node keeps a copy in its cluster directory, and the leader restores
//! missing entries. A node that has never been a member adopts the Secret's keys, so keys that it generated while a
//! running cluster's Secret was missing are harmless.
//!
//! **Invariant:** the keys that a cluster was bootstrapped with are never replaced, and nothing is deleted.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{ObjectMeta, PostParams};
use tokio::time::{sleep, timeout};
use trow_cluster::bootstrap::decide::NodeSet;
use trow_cluster::directory::{self, ClusterFiles};
use trow_cluster::problems::Problems;
use trow_raft_consensus::{Metadata, blocking};

use super::failure_log::FailureLog;
use super::{ApiError, Kubernetes};

/// The key of the bootstrap record, which lists the nodes that bootstrapped the cluster.
pub(crate) const BOOTSTRAP_KEY: &str = "birth";
/// The interval at which the leader checks that the Secret is complete.
const SYNC_INTERVAL: Duration = Duration::from_secs(30);
/// The interval at which a node checks whether it is the leader.
const LEADER_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which a node without a cluster checks the Secret for new keys.
const KEY_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The interval at which every node checks the Secret for a new admin token.
const TOKEN_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// The number of failed polls after which the status has a problem. By then, the leader has restored a missing entry.
const TOKEN_FAILURES_MAX: u64 = 5;
const TOKEN_NOT_LOADED: &str = "admin_token_not_loaded";
/// The time that a node waits for the current admin token.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(2);

/// The entries of a Secret.
pub(crate) type Data = BTreeMap<String, ByteString>;

/// The action needed to reconcile the Secret.
#[derive(Debug, PartialEq)]
enum Correction {
    Nothing,
    Write(Data),
    /// The Secret contains the keys of another, already bootstrapped cluster.
    Foreign,
}

/// The [`BOOTSTRAP_KEY`] entry as a member would write it.
enum BootstrapRecord {
    /// The bootstrap nodes are no longer known, so an existing record is kept.
    IfMissing(String),
    /// The node that created the cluster by a recovery or restore, which replaces the old cluster's record.
    Replacing(String),
}

/// Compares the Secret with a member's state. `copy` is its cluster directory, or `None` if that is provided
/// externally.
fn correction(found: Option<&Data>, copy: Option<&ClusterFiles>, birth: &BootstrapRecord) -> Correction {
    let (BootstrapRecord::IfMissing(nodes) | BootstrapRecord::Replacing(nodes)) = birth;
    let mut all = copy.map(entries).unwrap_or_default();
    all.insert(BOOTSTRAP_KEY.to_owned(), ByteString(nodes.as_str().into()));
    let Some(found) = found else { return Correction::Write(all) };
    let same =
        |name: &str| found.get(name).is_none_or(|there| all.get(name).is_none_or(|ours| ours == there));
    if !ClusterFiles::KEYS.into_iter().all(same) {
        // A node without data generated new keys while the Secret was missing. No cluster uses them.
        return if found.contains_key(BOOTSTRAP_KEY) { Correction::Foreign } else { Correction::Write(all) };
    }
    all.extend(found.clone());
    if let BootstrapRecord::Replacing(_) = birth {
        all.insert(BOOTSTRAP_KEY.to_owned(), ByteString(nodes.as_str().into()));
    }
    if all == *found { Correction::Nothing } else { Correction::Write(all) }
}

fn entries(files: &ClusterFiles) -> Data {
    files.iter().map(|(name, text)| (name.to_owned(), ByteString(text.into()))).collect()
}

/// Extracts the cluster directory from a Secret.
fn files(data: &Data, shown: &str) -> Result<ClusterFiles, String> {
    let missing: Vec<&str> =
        ClusterFiles::NAMES.into_iter().filter(|name| !data.contains_key(*name)).collect();
    if !missing.is_empty() {
        return Err(format!(
            "{shown} is missing {}: restore it from the cluster directory on a node's volume, or delete the Secret \
             if no node has any data",
            missing.join(", ")
        ));
    }
    let files = ClusterFiles::from_text(|name| {
        String::from_utf8(data[name].0.clone()).map_err(|_| format!("{shown}: {name} is not text"))
    })?;
    files.validate(Path::new(shown)).map_err(|error| error.to_string())?;
    Ok(files)
}

/// Reads and writes the cluster's Secret.
pub struct ClusterSecret(pub Kubernetes);

impl ClusterSecret {
    /// Reads the cluster's Secret, if it exists.
    pub(crate) async fn read(&self) -> Result<Option<Secret>, ApiError> {
        match self.0.api.get::<Secret>(&self.0.names.secret()).await {
            Err(error) if error.is_not_found() => Ok(None),
            found => found.map(Some),
        }
    }

    /// Creates the Secret, or updates `found`. Fails on a concurrent write.
    pub(crate) async fn write(&self, found: Option<Secret>, data: Data) -> Result<(), ApiError> {
        let (api, name) = (&self.0.api, self.0.names.secret());
        let Some(found) = found else {
            let metadata = ObjectMeta { name: Some(name), ..ObjectMeta::default() };
            let secret = Secret { metadata, data: Some(data), ..Secret::default() };
            return api.create(&secret).await.map(|_| ());
        };
        let secret = Secret { data: Some(data), ..found };
        api.request(api.namespaced::<Secret>().replace(&name, &PostParams::default(), &secret))
            .await
            .map(|_| ())
    }

    /// Reads the cluster directory from the Secret. If there is no Secret, a bootstrap node creates it.
    pub(crate) async fn read_or_create_files(&self) -> Result<ClusterFiles, String> {
        let shown = self.0.names.display_secret();
        let read = async || {
            let found = self.read().await.map_err(|error| error.to_string())?;
            found.map(|secret| files(&secret.data.unwrap_or_default(), &shown)).transpose()
        };
        if let Some(files) = read().await? {
            return Ok(files);
        }
        let scale = self.0.get_scale().await.map_err(|error| error.to_string())?;
        if scale.bootstrap_expect(self.0.names.ordinal).is_none() {
            return Err(format!(
                "{shown} does not exist yet: waiting for another Pod to create or restore it"
            ));
        }
        let made = ClusterFiles::generate().map_err(|error| error.to_string())?;
        match self.write(None, entries(&made)).await {
            Ok(()) => {
                tracing::info!(secret = shown, "generated credentials for a new cluster");
                Ok(made)
            }
            Err(error) if error.is_conflict() => {
                read().await?.ok_or_else(|| format!("{shown} was created and deleted concurrently"))
            }
            Err(error) => Err(error.to_string()),
        }
    }

    /// Copies the admin token from the Secret, where operators change it, to the cluster directory at `dir`.
    /// If the API does not respond, the node keeps its existing token.
    ///
    /// # Errors
    /// Returns the cause if the Secret's token is invalid or cannot be saved.
    pub async fn sync_admin_token(&self, dir: &Path) -> Result<(), String> {
        let shown = self.0.names.display_secret();
        let Ok(Ok(Some(found))) = timeout(TOKEN_TIMEOUT, self.read()).await else { return Ok(()) };
        let (found, dir) = (files(&found.data.unwrap_or_default(), &shown)?, dir.to_owned());
        let save = move || {
            let copy = ClusterFiles::read(&dir).map_err(|error| error.to_string())?;
            let Some(token) = copy.changed_admin_token(&found) else { return Ok(()) };
            directory::replace_token(&dir, token)
                .map_err(|error| format!("failed to save new admin token: {error}"))?;
            tracing::info!(secret = shown, "loaded new admin token");
            Ok(())
        };
        blocking(save).await
    }

    /// Repeats [`ClusterSecret::sync_admin_token`], and reports a lasting failure in `problems`. Never returns.
    pub async fn watch_admin_token(self, dir: PathBuf, problems: Problems) {
        let (mut trouble, mut failures) = (FailureLog::default(), 0);
        loop {
            let result = self.sync_admin_token(&dir).await;
            trouble.record("load the admin token from the cluster's Secret", &result);
            failures = if result.is_ok() { 0 } else { failures + 1 };
            match result {
                Ok(()) => problems.clear(TOKEN_NOT_LOADED),
                Err(cause) if failures >= TOKEN_FAILURES_MAX => problems.set(
                    TOKEN_NOT_LOADED,
                    format!("keeps its previous admin token, because it cannot load the one in the Secret ({cause})"),
                    "fix the Secret or the disk".to_owned(),
                ),
                Err(_) => {}
            }
            sleep(TOKEN_POLL_INTERVAL).await;
        }
    }

    /// Waits until the Secret's keys differ from `copy`, the cluster directory of a node without a cluster.
    pub async fn wait_for_new_keys(&self, copy: &ClusterFiles) {
        let shown = self.0.names.display_secret();
        loop {
            if let Ok(Some(found)) = self.read().await
                && files(&found.data.unwrap_or_default(), &shown).is_ok_and(|found| found != *copy)
            {
                return;
            }
            sleep(KEY_POLL_INTERVAL).await;
        }
    }

    /// Restores missing entries while this node is the leader. `dir` is its cluster directory, or `None` if that is
    /// provided externally. Never returns.
    pub async fn run(self, metadata: Metadata, dir: Option<PathBuf>) {
        let mut trouble = FailureLog::default();
        loop {
            while !metadata.is_leader() {
                sleep(LEADER_POLL_INTERVAL).await;
            }
            // The directory is read each time, so that a deleted Secret does not bring back a rotated admin token.
            let dir = dir.clone();
            let kept = match blocking(move || dir.as_deref().map(ClusterFiles::read).transpose()).await {
                Ok(copy) => self.reconcile(&metadata, copy.as_ref()).await,
                Err(error) => Err(error.to_string()),
            };
            trouble.record("sync the cluster's Secret", &kept);
            sleep(SYNC_INTERVAL).await;
        }
    }

    pub(crate) async fn reconcile(
        &self,
        metadata: &Metadata,
        copy: Option<&ClusterFiles>,
    ) -> Result<(), String> {
        let members = metadata.local().members().map_err(|error| error.to_string())?;
        if members.is_empty() {
            return Ok(());
        }
        // Any record prevents a new cluster from being bootstrapped.
        let founder = metadata.local().founder().map_err(|error| error.to_string())?;
        let birth = match founder {
            Some(founder) => BootstrapRecord::Replacing(format_record(&[founder].into())),
            None => {
                BootstrapRecord::IfMissing(format_record(&members.iter().map(|member| member.id).collect()))
            }
        };
        let found = self.read().await.map_err(|error| error.to_string())?;
        let shown = self.0.names.display_secret();
        match correction(
            found.as_ref().map(|secret| secret.data.clone().unwrap_or_default()).as_ref(),
            copy,
            &birth,
        ) {
            Correction::Nothing => Ok(()),
            Correction::Write(data) => {
                self.write(found, data).await.map_err(|error| error.to_string())?;
                tracing::info!(secret = shown, "restored missing entries in the cluster's Secret");
                Ok(())
            }
            Correction::Foreign => Err(format!(
                "{shown} contains the keys of another cluster, so new nodes cannot join: delete the Secret, and \
                 Trow recreates it with the correct keys"
            )),
        }
    }
}

/// Formats the bootstrap nodes as they are stored in the Secret.
pub(crate) fn format_record(founders: &NodeSet) -> String {
    founders.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn correction(found: Option<&Data>, copy: Option<&ClusterFiles>, birth: &str) -> Correction {
        super::correction(found, copy, &BootstrapRecord::IfMissing(birth.to_owned()))
    }

    #[test]
    fn the_founder_of_a_recovered_cluster_replaces_those_of_the_old_one() {
        let (old, birth) =
            (written(correction(None, None, "1,2,3")), BootstrapRecord::Replacing("2".to_owned()));
        let new = written(super::correction(Some(&old), None, &birth));
        assert_eq!(new[BOOTSTRAP_KEY].0, b"2");
        assert_eq!(super::correction(Some(&new), None, &birth), Correction::Nothing);
    }

    fn written(correction: Correction) -> Data {
        let Correction::Write(data) = correction else { panic!("{correction:?}") };
        data
    }

    #[test]
    fn what_is_missing_is_put_back_and_keys_of_a_founded_cluster_stay() {
        let [ours, other] = [(); 2].map(|()| ClusterFiles::generate().unwrap());
        let all = written(correction(None, Some(&ours), "1,2"));
        assert!(files(&all, "it").unwrap() == ours);
        assert_eq!(all[BOOTSTRAP_KEY].0, b"1,2");
        assert_eq!(
            correction(Some(&all), Some(&ours), "1,2,3"),
            Correction::Nothing,
            "the first entry stays"
        );
        for name in ClusterFiles::NAMES.into_iter().chain([BOOTSTRAP_KEY]) {
            let mut found = all.clone();
            found.remove(name);
            found.insert("note".to_owned(), ByteString(b"of somebody".into()));
            let put_back = written(correction(Some(&found), Some(&ours), "1,2"));
            assert_eq!((&put_back[name], put_back.len()), (&all[name], 6), "{name}");
        }
        assert_eq!(correction(Some(&all), Some(&other), "4"), Correction::Foreign);
        let mut found = all.clone();
        found.insert("admin.token".to_owned(), ByteString(b"another one of enough letters".into()));
        assert_eq!(
            correction(Some(&found), Some(&ours), "1,2"),
            Correction::Nothing,
            "people change the token there"
        );
        let fresh = entries(&other);
        assert_eq!(
            written(correction(Some(&fresh), Some(&ours), "1,2")),
            all,
            "nobody was founded with those"
        );
    }

    #[test]
    fn keys_that_nodes_get_in_another_way_are_not_copied() {
        let data = written(correction(None, None, "1"));
        assert_eq!(data.keys().collect::<Vec<_>>(), [BOOTSTRAP_KEY]);
        assert_eq!(correction(Some(&data), None, "1"), Correction::Nothing);
    }

    #[test]
    fn a_secret_that_cannot_be_used_is_named_with_its_key() {
        let mut data = entries(&ClusterFiles::generate().unwrap());
        data.insert("ca.key".to_owned(), ByteString(b"nonsense".into()));
        let why = files(&data, "Secret apps/trow-cluster").err().unwrap();
        assert!(why.contains("Secret apps/trow-cluster/ca.key is invalid"), "{why}");
        data.remove("ca.key");
        data.remove("join.secret");
        let why = files(&data, "Secret apps/trow-cluster").err().unwrap();
        assert!(
            why.starts_with("Secret apps/trow-cluster is missing ca.key, join.secret: restore it"),
            "{why}"
        );
    }
}
