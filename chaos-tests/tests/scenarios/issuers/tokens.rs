//! Accepted tokens, the errors for rejected ones, and the lifetime of logins.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chaos_tests::client::Response;
use chaos_tests::cluster::Plan;
use chaos_tests::issuer::{Algorithm, Behaviour, Issuer, Key, SUBJECT, encode, now};
use chaos_tests::report::scenario;
use chaos_tests::require;
use chaos_tests::tool::Tool;
use chaos_tests::wait::until;
use reqwest::Method;
use ring::hmac;
use serde_json::{Value, json};

use super::fixture::{LIMIT, OidcFixture, REPO, WAIT_LIMIT};

#[tokio::test(flavor = "multi_thread")]
async fn only_right_tokens_count_and_their_logins_end_with_login_life_or_log_out() {
    if require::tools(&["openssl"]) {
        scenario("issuer-tokens", LIMIT, run()).await;
    }
}

async fn run() -> Result<()> {
    let mut fixture = OidcFixture::start(Plan::of(3)).await?;
    claims(&fixture).await?;
    forgeries(&fixture).await?;
    explanations(&fixture).await?;
    kubelet(&fixture).await?;
    logins(&fixture).await?;
    login_life(&mut fixture).await?;
    fixture.cluster.done();
    Ok(())
}

async fn claims(fixture: &OidcFixture) -> Result<()> {
    let clock_off_by = |seconds: i64| {
        let now = now() as i64 + seconds;
        json!({ "iat": now, "nbf": now, "exp": now + 300 })
    };
    let alice =
        |verified: Value| json!({ "ref": null, "email": "alice@example.com", "email_verified": verified });
    for (changes, status, words) in [
        (clock_off_by(240), 200, ""),
        (clock_off_by(-305), 200, ""),
        (clock_off_by(400), 401, "check the clocks"),
        (clock_off_by(-340), 401, "expired"),
        (json!({ "exp": now() + 26 * 3600 }), 401, "25 h"),
        (json!({ "exp": null }), 401, "missing or invalid exp"),
        (json!({ "aud": "other.example.com" }), 401, "audience trow.example.com"),
        (json!({ "iss": format!("{}/other", fixture.issuer.url) }), 401, "unknown issuer"),
        (json!({ "sub": null }), 401, "sub"),
        (json!({ "ref": "refs/heads/x" }), 403, ""),
        (alice(json!(true)), 200, ""),
        (alice(json!(false)), 403, ""),
        (alice(Value::Null), 403, ""),
    ] {
        fixture
            .expect_status(&fixture.issuer.token(changes.clone()), status, words)
            .await
            .context(changes)?;
    }
    let bearer =
        fixture.cluster.nodes[1].client().authorized(&format!("Bearer {}", fixture.issuer.token(json!({}))));
    ensure!(bearer.manifest(REPO, "v1").await?.status == 200, "a token does not count as Bearer");
    Ok(())
}

async fn forgeries(fixture: &OidcFixture) -> Result<()> {
    let (key, claims) = (fixture.issuer.key(), fixture.issuer.claims(json!({})));
    let of_a_branch = fixture.issuer.token(json!({ "ref": "refs/heads/x" }));
    let (parts, body) = (Vec::from_iter(of_a_branch.split('.')), encode(claims.to_string()));
    fixture.expect_status(&format!("{}.{body}.{}", parts[0], parts[2]), 401, "invalid signature").await?;
    fixture.expect_status(&format!("{}.{body}.", parts[0]), 401, "invalid signature").await?;

    let unsigned = |alg: &str| format!("{}.{body}", encode(json!({ "alg": alg, "kid": key.id }).to_string()));
    fixture.expect_status(&format!("{}.", unsigned("none")), 401, "unsupported alg").await?;
    let public_as_secret = hmac::Key::new(hmac::HMAC_SHA256, key.public().to_string().as_bytes());
    let tag = hmac::sign(&public_as_secret, unsigned("HS256").as_bytes());
    fixture.expect_status(&format!("{}.{}", unsigned("HS256"), encode(tag)), 401, "unsupported alg").await?;

    let (stranger, own) = (Issuer::with(Algorithm::Es256).await?, Key::new(Algorithm::Es256)?);
    let jku = format!("{}/.well-known/jwks", stranger.url);
    let header = json!({ "alg": "ES256", "kid": own.id, "jku": jku, "jwk": own.public() });
    fixture.expect_status(&own.sign_with(&header, &claims), 401, "does not publish").await?;
    fixture.expect_status(&stranger.token(json!({})), 401, "unknown issuer").await?;
    ensure!(stranger.requests() == 0, "an address in a token was asked");
    Ok(())
}

async fn explanations(fixture: &OidcFixture) -> Result<()> {
    let name = format!("github:{SUBJECT}");
    for (changes, code, words) in [
        (json!({}), 0, [name.as_str(), "groups: ci"]),
        (json!({ "aud": "other" }), 1, ["token rejected", "audience"]),
    ] {
        let file = fixture.write("token", &(fixture.issuer.token(changes) + "\n"))?;
        let said = fixture.run(code, &["access", "explain", "--token", &file, REPO]).await?;
        ensure!(words.iter().all(|word| said.contains(word)), "explain does not say {words:?}");
    }
    Ok(())
}

/// The program, without the admin token.
fn trow(fixture: &OidcFixture, node: usize) -> Result<Tool> {
    let tool = Tool::new("trow", fixture.cluster.root())?.program(&fixture.cluster.admin.program);
    Ok(tool.env("TROW_SERVER", &format!("http://{}", fixture.cluster.nodes[node].client)))
}

async fn kubelet(fixture: &OidcFixture) -> Result<()> {
    let registry = &fixture.cluster.nodes[0].client;
    let request = json!({
        "kind": "CredentialProviderRequest", "apiVersion": "credentialprovider.kubelet.k8s.io/v1",
        "image": format!("{registry}/{REPO}"), "serviceAccountToken": fixture.issuer.token(json!({})),
    });
    let response = trow(fixture, 0)?.run_with(&["credential-provider"], &request.to_string()).await?;
    let auth = &serde_json::from_str::<Value>(&response)?["auth"][registry];
    ensure!(auth["username"] == "anonymous", "the plugin answers {response}");
    fixture.expect_status(auth["password"].as_str().context("a password")?, 200, "").await
}

async fn log_in(fixture: &OidcFixture, node: usize, changes: Value) -> Result<String> {
    let token = fixture.issuer.token(changes) + "\n";
    let printed = trow(fixture, node)?.run_with(&["access", "login", "--output", "json"], &token).await?;
    Ok(serde_json::from_str::<Value>(&printed)?["password"].as_str().context("a password")?.to_owned())
}

async fn post(fixture: &OidcFixture, node: usize, form: &str) -> Result<(Response, Value)> {
    let client = fixture.cluster.nodes[node].client();
    let request = client.request(Method::POST, "/v2/token").body(format!("{form}&access_type=offline"));
    let answer =
        client.send("a token", request.header("content-type", "application/x-www-form-urlencoded")).await?;
    let reply = serde_json::from_slice(&answer.body)?;
    Ok((answer, reply))
}

async fn logins(fixture: &OidcFixture) -> Result<()> {
    let of_a_branch = fixture.issuer.token(json!({ "ref": "refs/heads/x" }));
    let (refused, _) =
        post(fixture, 0, &format!("grant_type=password&username=ci&password={of_a_branch}")).await?;
    ensure!(refused.status == 401, "a token that no rule knows logs in: {refused}");

    // A token that counts for five more seconds, to see the login outlast it.
    let last_moment = json!({ "iat": now() - 300, "exp": now() - 25 });
    let (token, password) =
        (fixture.issuer.token(last_moment.clone()), log_in(fixture, 0, last_moment).await?);
    fixture.issuer.set_behaviour(Behaviour::Down);
    until("the token has expired", WAIT_LIMIT, async || Ok(fixture.pull(0, &token).await?.status == 401))
        .await?;
    fixture.expect_status(&password, 200, "").await?;

    // As Docker does it: one node gives the refresh token, the next a token for it, the third the image.
    let token = fixture.issuer.token(json!({}));
    let (answer, reply) =
        post(fixture, 0, &format!("grant_type=password&username=ci&password={token}")).await?;
    ensure!(reply["refresh_expires_in"] == 12 * 3600, "a login is answered {answer}");
    let refresh = reply["refresh_token"].as_str().context("a refresh token")?;
    let renew = format!("grant_type=refresh_token&refresh_token={refresh}&scope=repository:{REPO}:pull");
    let (answer, reply) = post(fixture, 1, &renew).await?;
    ensure!(reply.get("refresh_token").is_none(), "a login can be renewed for ever: {answer}");
    let bearer = format!("Bearer {}", reply["access_token"].as_str().context("a token")?);
    let client = fixture.cluster.nodes[2].client().authorized(&bearer);
    ensure!(client.manifest(REPO, "v1").await?.status == 200, "no pull after a refresh");

    fixture.run(0, &["access", "log-out"]).await?;
    fixture.expect_status(&password, 401, "log in again").await?;
    ensure!(post(fixture, 1, &renew).await?.0.status == 401, "a refresh token outlasts log-out");
    ensure!(client.manifest(REPO, "v1").await?.status == 401, "a token outlasts log-out");
    fixture.expect_status(&log_in(fixture, 0, json!({})).await?, 200, "").await
}

async fn login_life(fixture: &mut OidcFixture) -> Result<()> {
    let node = &mut fixture.cluster.nodes[2];
    node.kill();
    node.env.push(("TROW_AUTH_LOGIN_LIFE".to_owned(), "3s".to_owned()));
    node.start()?;
    node.ready(WAIT_LIMIT).await?;
    let began = Instant::now();
    let password = log_in(fixture, 2, json!({})).await?;
    until("the login has ended", WAIT_LIMIT, async || Ok(fixture.pull(0, &password).await?.status == 401))
        .await?;
    ensure!(began.elapsed() >= Duration::from_secs(2), "a login of 3 s ended after {:?}", began.elapsed());
    fixture.expect_status(&password, 401, "log in again").await
}
