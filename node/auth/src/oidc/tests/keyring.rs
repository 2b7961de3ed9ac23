//! When keys are fetched and how long they count. The issuer is Kubernetes, which needs no socket.

use std::fs;
use std::time::{Duration, SystemTime};

use futures::FutureExt as _;
use tempfile::TempDir;
use tokio::sync::{Notify, RwLock};
use tokio::time::Instant;
use trow_raft_types::clock;

use super::super::keyring::{may_trigger_fetch, next_fetch_delay};
use super::super::source::KEYS_TTL;
use super::*;

#[derive(Default)]
struct Api {
    /// None while it is down.
    keys: Option<String>,
    fetches: usize,
    asked: Arc<Notify>,
    /// Whoever locks it for writing holds the answers back.
    gate: Arc<RwLock<()>>,
}

struct KeyringFixture {
    dir: TempDir,
    api: Arc<Mutex<Api>>,
    node: OidcVerifier,
}

impl KeyringFixture {
    fn publishing(signer: &Signer) -> KeyringFixture {
        let (dir, api) = (TempDir::new().unwrap(), Arc::new(Mutex::new(Api::default())));
        api.lock().keys = Some(signer.set());
        KeyringFixture { node: node(&dir, &api), dir, api }
    }

    fn publish(&self, keys: Option<String>) {
        self.api.lock().keys = keys;
    }

    fn fetches(&self) -> usize {
        self.api.lock().fetches
    }

    fn restart(&mut self) {
        self.node = node(&self.dir, &self.api);
    }

    fn keyring(&self) -> Arc<Keyring> {
        self.node.set_providers(&[issuer(None, None)]).remove(0)
    }

    /// From now on the API answers only when the guard is dropped. The second is told of each question.
    async fn hold(&self) -> (impl Sized + use<>, Arc<Notify>) {
        let (gate, asked) = (self.api.lock().gate.clone(), Arc::new(Notify::new()));
        self.api.lock().asked = asked.clone();
        (gate.write_owned().await, asked)
    }

    async fn verify(&self, signer: &Signer) -> Result<(), TokenError> {
        self.node.verify_now(&[issuer(None, None)], &signer.token(json!({}))).await.map(drop)
    }

    fn file(&self) -> std::path::PathBuf {
        self.dir.path().join("issuers/kubernetes.json")
    }
}

fn node(dir: &TempDir, api: &Arc<Mutex<Api>>) -> OidcVerifier {
    let api = api.clone();
    let ask: KubernetesGet = Arc::new(move |path| {
        let mut api = api.lock();
        let mut answer = api.keys.clone();
        if path != "/openid/v1/jwks" {
            api.fetches += 1;
            answer =
                answer.and(Some(json!({ "issuer": URL, "jwks_uri": "https://unused.invalid" }).to_string()));
        }
        api.asked.notify_one();
        api.gate.clone().read_owned().map(|_| answer.ok_or_else(|| "down".to_owned())).boxed()
    });
    OidcVerifier::new(dir.path(), Some(ask))
}

#[test]
fn keys_are_fetched_hourly_and_after_failures_sooner_but_in_the_end_once_a_minute() {
    let pauses = [0, 1, 2, 5, 6, u32::MAX].map(|failures| next_fetch_delay(failures).as_secs());
    assert_eq!(pauses, [3600, 2, 4, 32, 60, 60]);
}

#[test]
fn tokens_that_keep_coming_cause_a_fetch_every_minute() {
    let (start, mut caused) = (Instant::now(), None);
    let fetches =
        (0..150).filter(|second| may_trigger_fetch(&mut caused, start + Duration::from_secs(*second)));
    assert_eq!(fetches.collect::<Vec<_>>(), [0, 60, 120]);
}

#[tokio::test]
async fn all_who_wait_for_a_new_key_share_one_fetch_and_the_withdrawn_key_ends() {
    let (old, new) = (Signer::new("1"), Signer::new("2"));
    let fixture = KeyringFixture::publishing(&old);
    assert!(fixture.keyring().refresh().await);
    fixture.publish(Some(new.set()));
    let verdicts = join_all((0..50).map(|_| fixture.verify(&new))).await;
    assert_eq!((verdicts, fixture.fetches()), (vec![Ok(()); 50], 2));
    assert_eq!((fixture.verify(&old).await, fixture.fetches()), (Err(TokenError::UnknownKey), 2));
}

#[tokio::test]
async fn a_client_that_hangs_up_does_not_waste_the_fetch_of_the_minute() {
    let signer = Signer::new("1");
    let fixture = KeyringFixture::publishing(&signer);
    let (held, asked) = fixture.hold().await;
    tokio::select! {
        verdict = fixture.verify(&signer) => panic!("{verdict:?} without keys"),
        () = asked.notified() => drop(held),
    }
    assert_eq!((fixture.verify(&signer).await, fixture.fetches()), (Ok(()), 1));
}

#[tokio::test]
async fn a_known_key_never_waits_for_a_silent_issuer_and_an_unknown_one_not_for_long() {
    let known = Signer::new("1");
    let mut fixture = KeyringFixture::publishing(&known);
    fixture.verify(&known).await.unwrap();
    fixture.restart();
    let ((_held, asked), keyring, unknown) = (fixture.hold().await, fixture.keyring(), Signer::new("2"));
    let meanwhile = async {
        asked.notified().await;
        assert_eq!(fixture.verify(&known).now_or_never(), Some(Ok(())));
        assert_eq!(fixture.verify(&Signer::new("1")).now_or_never(), Some(Err(TokenError::Signature)));
    };
    assert_eq!(tokio::join!(fixture.verify(&unknown), meanwhile).0, Err(TokenError::KeyUnavailable));
    assert_eq!(keyring.state().failures, 1);
}

#[tokio::test]
async fn keys_count_for_seven_days_without_their_issuer() {
    let signer = Signer::new("1");
    let mut fixture = KeyringFixture::publishing(&signer);
    fixture.verify(&signer).await.unwrap();
    fixture.publish(None);
    for (age, expected) in [(KEYS_TTL - 600, Ok(())), (KEYS_TTL, Err(TokenError::KeyUnavailable))] {
        let stored = serde_json::from_slice(&fs::read(fixture.file()).unwrap()).unwrap();
        fs::write(
            fixture.file(),
            changed(stored, json!({ "fetched_at": clock::now_seconds() - age })).to_string(),
        )
        .unwrap();
        fixture.restart();
        assert_eq!(fixture.verify(&signer).await, expected);
    }
}

#[tokio::test]
async fn a_file_that_is_damaged_or_vanishes_is_written_anew_also_during_an_outage() {
    let signer = Signer::new("1");
    let mut fixture = KeyringFixture::publishing(&signer);
    fixture.verify(&signer).await.unwrap();
    fixture.publish(None);
    let good = fs::read(fixture.file()).unwrap();
    fs::write(fixture.file(), &good[..good.len() / 2]).unwrap();
    assert!(!fixture.keyring().refresh().await);
    assert_eq!(fs::read(fixture.file()).unwrap(), good);
    fs::remove_dir_all(fixture.dir.path().join("issuers")).unwrap();
    assert!(!fixture.keyring().refresh().await);
    fixture.restart();
    assert_eq!(fixture.verify(&signer).await, Ok(()));
}

#[tokio::test]
async fn only_old_files_of_issuers_that_are_gone_are_removed() {
    let signer = Signer::new("1");
    let fixture = KeyringFixture::publishing(&signer);
    fixture.verify(&signer).await.unwrap();
    fixture.node.0.files.remove_old(&[]);
    let long_ago = SystemTime::now() - Duration::from_secs(KEYS_TTL + 1);
    fs::File::open(fixture.file()).unwrap().set_modified(long_ago).unwrap();
    fixture.node.0.files.remove_old(&[KeySource::Kubernetes]);
    assert!(fixture.file().exists());
    fixture.node.0.files.remove_old(&[]);
    assert!(!fixture.file().exists());
}

#[tokio::test]
async fn a_token_of_kubernetes_needs_the_iss_that_its_discovery_names() {
    let signer = Signer::new("1");
    let fixture = KeyringFixture::publishing(&signer);
    let token = signer.token(json!({ "iss": "https://other.invalid" }));
    let verdict = fixture.node.verify_now(&[issuer(None, None)], &token).await;
    assert_eq!(verdict.map(drop), Err(TokenError::UnknownIssuer));
}

#[tokio::test]
async fn outside_of_kubernetes_the_administrator_is_told_why_its_tokens_are_refused() {
    let (node, kubernetes) = (OidcVerifier::new(Path::new("/nowhere"), None), issuer(None, None));
    assert_eq!(node.check(&kubernetes).await, Some(ProviderProblem::Warning(NO_KUBERNETES.to_owned())));
    let rejection = node.verify(&[kubernetes], &Signer::new("1").token(json!({}))).await.unwrap_err();
    assert!(matches!(rejection, TokenRejection::Invalid(_)), "{rejection:?}");
}
