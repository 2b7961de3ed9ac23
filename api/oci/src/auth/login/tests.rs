//! How credentials are interpreted when they could be of several kinds.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::SystemTime;

use async_trait::async_trait;
use trow_api_policy::access::oidc::{
    OidcProvider, ProviderProblem, TokenRejection, TokenVerifier, VerifiedToken,
};
use trow_raft_consensus::{Metadata, Settings};
use trow_raft_types::command::LEVEL;
use trow_raft_types::{Command, Generation, Member, MemberState, NodeId, Outcome, Robot, RobotSecret};

use super::{Auth, AuthParts};
use crate::audit::NoopAuditSink;
use crate::auth::credential_kind::CredentialKind;
use crate::auth::credentials::Credentials;
use crate::auth::{AdminToken, AuthSettings, Htpasswd, Users, robot};

const ADMIN_TOKEN: &str = "root:the-admin-token";
const ROBOT_SECRET: &str = "trow_robot_0123";
const INVALID: &str = "invalid credentials";
const EXPIRED: &str = "the session has expired or was revoked: log in again";
const SHORT_JWT: &str = "eyA.b.c";
const POLICY: &str = "
version: 1
issuers: { ci: { url: https://ci.example.com, audience: trow } }
groups: { builds: [{ issuer: ci, claims: { sub: build } }] }
rules: [{ who: [group:builds, alice], can: [pull], repos: ['**'] }]
";

/// Accepts every token, with its last part as the subject.
struct AcceptAll;

#[async_trait]
impl TokenVerifier for AcceptAll {
    async fn verify(&self, _: &[OidcProvider], token: &str) -> Result<VerifiedToken, TokenRejection> {
        let claims = [("sub".to_owned(), token.rsplit('.').next().into())].into_iter().collect();
        Ok(VerifiedToken { provider: "ci".to_owned(), claims, expires_at: u64::MAX })
    }

    async fn check(&self, _: &OidcProvider) -> Option<ProviderProblem> {
        None
    }
}

async fn start(users: &[(&str, &str)]) -> (Auth, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let id = NodeId(1);
    let metadata = Metadata::open(Settings::single_node(id, dir.path())).await.unwrap();
    metadata.initialize(BTreeSet::from([id])).await.unwrap();
    let member = Member {
        id,
        name: "n1".to_owned(),
        zone: String::new(),
        state: MemberState::Active,
        generation: Generation(1),
        max_level: LEVEL,
        weight: 1,
        client: String::new(),
        peer: String::new(),
    };
    metadata.bootstrap(1, vec![member]).await;
    let line = |(name, password): &(&str, &str)| format!("{name}:{}\n", bcrypt::hash(password, 4).unwrap());
    let file: String = users.iter().map(line).collect();
    let users = (!file.is_empty()).then(|| Users::new(Htpasswd::parse(&file).unwrap()));
    let settings = AuthSettings { anonymous_push: users.is_none(), users, ..AuthSettings::default() };
    let auth = Auth::new(AuthParts {
        rules: settings.rules(metadata.clone()),
        metadata,
        admin_token: AdminToken::new(ADMIN_TOKEN),
        token_key: Arc::new(|_, _| [0; 32]),
        verifier: Arc::new(AcceptAll),
        audit: Arc::new(NoopAuditSink),
        settings,
    });
    (auth, dir)
}

async fn commit(auth: &Auth, command: Command) {
    assert_eq!(auth.parts().metadata.propose("test", command).await.unwrap().outcome, Outcome::Done);
}

fn basic(user: &str, password: &str) -> Credentials {
    Credentials::Basic { user: user.to_owned(), password: password.into() }
}

fn bearer(token: &str) -> Credentials {
    Credentials::Bearer(token.to_owned())
}

/// Returns a JSON Web Token that is too long to be a password.
fn jwt(subject: &str) -> String {
    format!("ey{}.b.{subject}", "A".repeat(72))
}

async fn log_in(auth: &Auth, credentials: Credentials) -> Result<super::Login, trow_api_spec::Error> {
    let client = auth.client(&http::Request::new(()).into_parts().0);
    auth.log_in(&auth.state().unwrap(), credentials, &client).await
}

/// Asserts the caller's name or the error message for each of the credentials.
async fn assert_outcomes(auth: &Auth, table: Vec<(Credentials, &str)>) {
    for (row, (credentials, expected)) in table.into_iter().enumerate() {
        let is_scoped =
            matches!(auth.classify(&auth.state().unwrap(), &credentials), CredentialKind::ScopedToken(_));
        let outcome = match log_in(auth, credentials).await {
            Ok(login) => login.caller.name().to_owned(),
            Err(error) => error.message().to_owned(),
        };
        assert_eq!(
            if is_scoped { format!("scoped, otherwise {outcome}") } else { outcome },
            expected,
            "row {row}"
        );
    }
}

#[tokio::test]
async fn credentials_that_resemble_several_kinds_have_a_fixed_precedence() {
    let users = [("alice", "wonderland"), ("jo", SHORT_JWT), ("lu", "trow_login_x"), ("ro", ROBOT_SECRET)];
    let (auth, _dir) = start(&users).await;
    let robot = Robot {
        groups: Vec::new(),
        secret: RobotSecret { hash: robot::hash(ROBOT_SECRET.as_bytes()), expires_at: None, recipient: None },
        previous: None,
        secret_lifetime: None,
        created_at: 0,
        created_by: "test".to_owned(),
    };
    commit(&auth, Command::PutRobot { name: "ci".to_owned(), base: 0, robot }).await;
    commit(&auth, Command::SetAccess { base: None, document: POLICY.into() }).await;
    let holder = log_in(&auth, basic("alice", "wonderland")).await.unwrap().holder.unwrap();
    let login_token = auth.state().unwrap().signer.unwrap().issue_login(holder, SystemTime::now(), 3600);
    let robot_name = format!("{}ci", trow_api_policy::access::ROBOT_PREFIX);

    let table = vec![
        (Credentials::None, "anonymous"),
        (Credentials::Malformed, INVALID),
        (bearer(ADMIN_TOKEN), "admin"),
        (basic("admin", ADMIN_TOKEN), "admin"),
        (basic("root", "the-admin-token"), "admin"),
        (basic("alice", ADMIN_TOKEN), INVALID),
        (basic("admin", &login_token), INVALID),
        (basic("alice", "wonderland"), "alice"),
        (basic("alice", "wonderland\n"), INVALID),
        (basic(&robot_name, &format!("{ROBOT_SECRET}\n")), &robot_name),
        (basic(&robot_name, "trow_robot_wrong"), INVALID),
        (bearer(ROBOT_SECRET), "scoped, otherwise invalid credentials"),
        (bearer("anything"), "scoped, otherwise invalid credentials"),
        // A short password may look like a secret or a token.
        (basic("ro", ROBOT_SECRET), "ro"),
        (basic("jo", SHORT_JWT), "jo"),
        (basic("lu", "trow_login_x"), "lu"),
        (bearer("trow_login_x"), EXPIRED),
        (bearer(SHORT_JWT), "ci:c"),
        (bearer(&login_token), "alice"),
        (basic("anyone", &format!("{login_token}\n")), "alice"),
        (basic(&robot_name, &login_token), "alice"),
        (basic("anyone", &format!("{login_token}x")), EXPIRED),
        (basic("anyone", &jwt("build")), "ci:build"),
        // A token must not be sent under a user's name, unless it grants nothing.
        (basic("alice", &login_token), INVALID),
        (basic("alice", &jwt("build")), INVALID),
        (basic("alice", &jwt("other")), "ci:other"),
    ];
    assert_outcomes(&auth, table).await;
}

#[tokio::test]
async fn without_logins_a_password_is_ignored_but_a_wrong_token_is_rejected() {
    let (auth, _dir) = start(&[]).await;
    let robot_name = format!("{}ci", trow_api_policy::access::ROBOT_PREFIX);
    let table = vec![
        (basic("alice", "wonderland"), "anonymous"),
        (basic("alice", &jwt("build")), "anonymous"),
        (basic("admin", "wrong"), INVALID),
        (basic(&robot_name, ROBOT_SECRET), INVALID),
        (basic(&robot_name, "password"), "anonymous"),
        (bearer(&jwt("build")), INVALID),
    ];
    assert_outcomes(&auth, table).await;
}
