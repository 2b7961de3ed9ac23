//! `access/proofs`: proves to the CLI that this node belongs to the cluster of an admin token.

use trow_api_admin::endpoints::access::GetNodeProofs;
use trow_api_admin::types::access::NodeProofs;
use trow_api_oci::auth::proof;
use trow_api_spec::Prefixes;

use crate::error::AdminError;
use crate::request::Request;

const NONCE_MAX: usize = 64;

pub(super) async fn get(r: Request<GetNodeProofs, Prefixes>) -> Result<NodeProofs, AdminError> {
    let (nonce, parts) = (r.parameters()?.nonce, r.auth.parts());
    if nonce.len() > NONCE_MAX {
        return Err(AdminError::BadRequest(format!("nonce must be at most {NONCE_MAX} bytes")));
    }
    let members = r.metadata.local().members()?;
    // The configured port may be 0, and a new node is no member yet.
    let own = members.iter().find(|member| member.id == r.metadata.id());
    let ports = own
        .and_then(|own| own.client.rsplit(':').next()?.parse().ok())
        .into_iter()
        .chain([parts.settings.listen.port()]);
    let named = members.iter().map(|member| &member.client).chain(&parts.settings.hostnames).cloned();
    let addresses = Vec::from_iter(named.chain(ports.map(proof::same_machine)));
    Ok(NodeProofs { proofs: proof::all(&parts.admin_token, &nonce, &addresses) })
}
