//! `logins`: a person ends all of their own logins.

use trow_api_admin::audit::record::kind;
use trow_api_admin::endpoints::access::EndOwnLogins;
use trow_api_admin::types::access::RevocationResponse;
use trow_api_oci::auth::local_logins;
use trow_api_oci::auth::sso_user::{SsoUser, user_id};
use trow_api_oci::records::{self, Record as _, Stored, Update};
use trow_api_policy::access::Caller;
use trow_api_spec::Prefixes;
use trow_raft_consensus::blocking;
use trow_raft_state::View;
use trow_raft_types::RecordAudit;
use trow_raft_types::command::CREDENTIALS_LEVEL;

use crate::error::AdminError;
use crate::metadata::{Committed, READ_TIMEOUT, revocation_response};
use crate::request::Request;
use crate::sso;

pub(super) async fn end(
    r: Request<EndOwnLogins, Prefixes>,
) -> Result<Committed<RevocationResponse>, AdminError> {
    let (name, is_sso) = (r.actor(), matches!(r.permissions.caller(), Caller::Sso(_)));
    let mut names = Vec::new();
    if is_sso {
        let view = r.metadata.read(READ_TIMEOUT).await?;
        let user = sso::find(&view, r.permissions.rules(), name)?.value;
        names = blocking(move || sso::names_of(&view, &user)).await?;
    } else {
        r.metadata.check_level(CREDENTIALS_LEVEL)?;
    }
    let plan = |view: &View| {
        let mut changes = Vec::from_iter((!is_sso).then(|| local_logins::end(view, name)).transpose()?);
        for id in names.iter().map(|name| user_id(name)) {
            if let Some(Stored { revision, value: mut user }) = SsoUser::get(view, &id)? {
                user.end_logins();
                changes.push(SsoUser { session_until: 0, ..user }.put(&id, revision));
            }
        }
        let audit =
            Some(RecordAudit::new(if is_sso { kind::SSO } else { kind::ACCESS }, name, "logins-ended"));
        Ok::<_, AdminError>(Update { changes, audit, result: () })
    };
    let ((), index) = records::update(&r.metadata, name, plan).await?;
    Ok(revocation_response(&r.metadata, index, Vec::new()).await)
}
