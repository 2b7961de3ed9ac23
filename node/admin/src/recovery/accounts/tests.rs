use serde_json::{Value, json};

use super::*;

fn with<T: Record>(records: &[(&str, Value)]) -> Accounts {
    let mut accounts = Accounts::default();
    for (key, value) in records {
        accounts.put(T::KIND.name.as_str(), (*key).to_owned(), value.to_string().as_bytes()).unwrap();
    }
    accounts
}

#[test]
fn a_scoped_secret_is_valid_only_while_both_backups_accept_it() {
    let secret = |hash: &str, expires_at: u64| json!({ "hash": hash, "expires_at": expires_at });
    let old = json!({ "secret": secret("old", 900) });
    let mut restored =
        with::<ScopedRobot>(&["same", "overlap", "rotated", "deleted"].map(|key| (key, old.clone())));
    restored.revoke(with::<ScopedRobot>(&[
        ("same", old),
        ("overlap", json!({ "secret": secret("new", 900), "previous": secret("old", 500) })),
        ("rotated", json!({ "secret": secret("new", 900) })),
        ("added", json!({ "secret": secret("new", 900) })),
    ]));
    let ends: Vec<_> = restored.scoped.iter().map(|(key, robot)| (&**key, robot.secret.expires_at)).collect();
    assert_eq!(ends, [("overlap", 500), ("rotated", RobotSecret::DISABLED), ("same", 900)]);
    assert!(restored.scoped.values().all(|robot| robot.secret.hash == "old"));
}

#[test]
fn revoked_tokens_and_deleted_users_are_gone_and_later_blocks_apply() {
    let user = json!({ "tokens": [{ "hash": "kept" }, { "hash": "revoked" }] });
    let mut restored = with::<SsoUser>(&["active", "blocked", "deleted"].map(|id| (id, user.clone())));
    restored.revoke(with::<SsoUser>(&[
        ("active", json!({ "tokens": [{ "hash": "kept" }, { "hash": "added" }] })),
        ("blocked", json!({ "blocked": true })),
        ("joined", json!({})),
        ("joined and blocked", json!({ "blocked": true })),
    ]));
    let summary =
        |user: &SsoUser| (user.blocked, user.tokens.iter().map(|token| token.hash.clone()).collect());
    let users: Vec<(&str, (bool, String))> =
        restored.users.iter().map(|(id, user)| (&**id, summary(user))).collect();
    let blocked = || (true, String::new());
    assert_eq!(
        users,
        [("active", (false, "kept".to_owned())), ("blocked", blocked()), ("joined and blocked", blocked())]
    );
}

#[test]
fn revoked_approvals_and_deleted_trust_roots_are_gone() {
    let mut restored = with::<Approval>(&[("kept", json!({})), ("revoked", json!({}))]);
    restored.revoke(with::<Approval>(&[("kept", json!({})), ("added", json!({}))]));
    assert_eq!(Vec::from_iter(restored.approvals.keys()), ["kept"]);

    let imported = json!({ "is_imported": true });
    let mut restored = with::<StoredRoot>(&[("kept", imported.clone()), ("deleted", imported.clone())]);
    restored.revoke(with::<StoredRoot>(&[("kept", imported), ("deleted", json!({ "is_imported": false }))]));
    assert_eq!(Vec::from_iter(restored.roots.keys()), ["kept"]);
}
