//! Reloads `admin.token` when it changes. If the file is invalid or unreadable, the previous tokens are kept.

use std::path::PathBuf;

use tokio_util::sync::CancellationToken;
use trow_api_oci::Auth;
use trow_api_oci::audit::{RequestEvent, RequestKind};
use trow_api_oci::auth::AdminToken;
use trow_api_policy::access::Caller;
use trow_cluster::problems::Problems;
use trow_raft_types::command::SYSTEM;
use trow_tls::watch::{self, Content};

const ADMIN_TOKEN_INVALID: &str = "admin_token_invalid";

/// Applies each new content of the file at `path` until `closing`.
pub async fn watch(auth: Auth, path: PathBuf, problems: Problems, closing: CancellationToken) {
    // The file may have changed since the node read it, so its first content counts as a change.
    let unread = Err(String::new());
    watch::on_change([path.clone()], [unread], closing, move |[content]| match reload(&auth, content) {
        Ok(()) => problems.clear(ADMIN_TOKEN_INVALID),
        Err(cause) => {
            tracing::error!(file = %path.display(), cause, "admin.token is invalid");
            let action =
                "fix the file; until the node restarts, it accepts the tokens that it last loaded".to_owned();
            problems.set(
                ADMIN_TOKEN_INVALID,
                format!("has not loaded the tokens in admin.token, which is invalid ({cause})"),
                action,
            );
        }
    })
    .await;
}

fn reload(auth: &Auth, content: &Content) -> Result<(), String> {
    let text = std::str::from_utf8(content.as_ref()?).ok().filter(|text| !text.contains('\0'));
    let tokens = AdminToken::parse(text.ok_or("it is not UTF-8")?).map_err(|error| error.to_string())?;
    if auth.parts().admin_token.replace(&tokens) {
        tracing::info!(tokens = tokens.len(), "reloaded admin.token");
        auth.parts().audit.record(&RequestEvent {
            actor: Some(SYSTEM),
            change: Some((Caller::ADMIN, "password-changed")),
            reason: Some(if tokens.len() == 1 { "one token is accepted" } else { "two tokens are accepted" }),
            ..RequestEvent::new(RequestKind::UserChanged)
        });
    }
    Ok(())
}
