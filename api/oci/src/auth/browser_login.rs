//! The signed values of a login through a browser. Any node can verify them, so no node stores a pending login.
//!
//! A [`LoginAttempt`] links the provider's callback to the browser that started the login. A *login code* passes a
//! console session to `trow login`, and is useless without that command's PKCE verifier (RFC 7636).

use std::time::SystemTime;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use trow_api_spec::Error;
use trow_raft_types::clock;

use super::challenge::unauthorized;
use super::client::Client;
use super::login::{Auth, AuthState};
use super::session::{Session, not_yet};
use super::tokens::{Holder, Signer};
use crate::audit::{RequestEvent, RequestKind};

/// The prefix of login codes.
pub const CODE_PREFIX: &str = "trow_code_";
/// The lifetime of a login code, in seconds.
const CODE_TTL: u64 = 120;
const CODE_PURPOSE: &str = "login codes";
const ATTEMPT_PURPOSE: &str = "login attempts";

/// A login that has been sent to the OIDC provider. Must not be logged.
#[derive(Serialize, Deserialize)]
pub struct LoginAttempt {
    /// The `state` parameter.
    pub state: String,
    /// The `nonce` parameter.
    pub nonce: String,
    /// The PKCE verifier.
    pub verifier: String,
    /// The console page to open afterwards.
    pub next: String,
    /// The expiry in Unix seconds.
    expires_at: u64,
}

#[derive(Serialize, Deserialize)]
struct LoginCode {
    holder: Holder,
    challenge: String,
    /// The expiry of the code and of the session, in Unix seconds.
    until: (u64, u64),
}

/// Returns 256 random bits as URL-safe text.
pub fn random_text() -> String {
    BASE64_URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>())
}

/// Returns the `S256` challenge of a PKCE verifier.
pub fn pkce_challenge(verifier: &str) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(verifier))
}

impl LoginAttempt {
    /// How long a person has to log in at the provider, in seconds.
    pub const TTL: u64 = 600;

    /// Starts a login that leads to the console page `next`.
    pub fn new(next: &str) -> LoginAttempt {
        let (state, nonce, verifier) = (random_text(), random_text(), random_text());
        LoginAttempt {
            state,
            nonce,
            verifier,
            next: next.to_owned(),
            expires_at: clock::now_seconds() + Self::TTL,
        }
    }
}

impl Auth {
    /// Returns the attempt as the value of a cookie.
    ///
    /// # Errors
    /// 503 if this node does not belong to a cluster yet.
    pub fn sign_attempt(&self, attempt: &LoginAttempt) -> Result<String, Error> {
        Ok(self.state()?.signer.ok_or_else(not_yet)?.derive(ATTEMPT_PURPOSE).sign(attempt))
    }

    /// Returns the attempt in a cookie from [`Auth::sign_attempt`], unless it has expired.
    pub fn read_attempt(&self, text: &str) -> Option<LoginAttempt> {
        let (attempt, _): (LoginAttempt, _) =
            self.state().ok()?.signer?.derive(ATTEMPT_PURPOSE).verify(text)?;
        (clock::now_seconds() < attempt.expires_at).then_some(attempt)
    }

    /// Exchanges a login code for a login token that expires with its session. Returns the token and its lifetime
    /// in seconds.
    pub(super) fn redeem_code(
        &self,
        auth_state: &AuthState,
        code: &str,
        verifier: &str,
        client: &Client,
    ) -> Result<(String, u64), Error> {
        let signer = auth_state.signer.as_ref().ok_or_else(not_yet)?;
        redeem(signer, code, verifier, SystemTime::now()).map_err(|why| {
            self.parts()
                .audit
                .record(&RequestEvent { reason: Some(why), ..client.audit_event(RequestKind::LoginFailed) });
            unauthorized(why)
        })
    }
}

impl Session {
    /// Returns a login code for the command that has the verifier of `challenge`.
    pub fn login_code(&self, challenge: &str) -> String {
        issue(&self.signer, self.holder.clone(), challenge, self.expires_at(), SystemTime::now())
    }
}

fn issue(signer: &Signer, holder: Holder, challenge: &str, session_end: u64, now: SystemTime) -> String {
    let until = (session_end.min(clock::seconds(now) + CODE_TTL), session_end);
    let code = LoginCode { holder, challenge: challenge.to_owned(), until };
    format!("{CODE_PREFIX}{}", signer.derive(CODE_PURPOSE).sign(&code))
}

fn redeem(
    signer: &Signer,
    code: &str,
    verifier: &str,
    now: SystemTime,
) -> Result<(String, u64), &'static str> {
    let code = code.strip_prefix(CODE_PREFIX).and_then(|text| signer.derive(CODE_PURPOSE).verify(text));
    let (LoginCode { holder, challenge, until: (code_end, session_end) }, key_end) =
        code.ok_or("the code is invalid: copy all of it from this registry's console")?;
    if clock::seconds(now) >= code_end {
        return Err("the code has expired: run `trow login` again, and paste the code within 2 minutes");
    }
    if pkce_challenge(verifier) != challenge {
        return Err("the code belongs to another login: open the address that this `trow login` printed");
    }
    let life = session_end.min(key_end).saturating_sub(clock::seconds(now));
    Ok((signer.issue_login(holder, now, life), life))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::auth::tokens::Key;

    #[test]
    fn a_code_of_the_old_key_gives_no_login_that_outlasts_that_key() {
        let (old, now) = (Key::new(&[1; 32]), SystemTime::now());
        let code =
            issue(&Signer::new(old.clone(), None), Holder::Nobody, &pkce_challenge("v"), u64::MAX, now);
        let signer = Signer::new(Key::new(&[2; 32]), Some(Key { until: clock::seconds(now) + 60, ..old }));
        assert_eq!(redeem(&signer, &code, "v", now).unwrap().1, 60);
    }

    #[test]
    fn a_code_needs_its_verifier_within_two_minutes_and_is_no_other_token() {
        let (signer, now) = (Signer::new(Key::new(&[1; 32]), None), SystemTime::now());
        let session_end = clock::seconds(now) + 1000;
        let code = issue(&signer, Holder::Nobody, &pkce_challenge("right"), session_end, now);
        let after = |seconds, verifier| redeem(&signer, &code, verifier, now + Duration::from_secs(seconds));
        let (token, life) = after(119, "right").unwrap();
        assert_eq!((signer.read_login(&token, now).unwrap().expires_at(), life), (session_end, 881));
        assert!(after(120, "right").unwrap_err().contains("expired"));
        assert!(after(0, "wrong").unwrap_err().contains("another login"));
        assert!(
            redeem(&Signer::new(Key::new(&[2; 32]), None), &code, "right", now)
                .unwrap_err()
                .contains("invalid")
        );
        assert!(signer.verify::<serde_json::Value>(&code[CODE_PREFIX.len()..]).is_none());
    }

    #[test]
    fn the_challenge_matches_the_example_in_rfc_7636() {
        let verifier = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";
        assert_eq!(pkce_challenge(verifier), "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM");
    }
}
