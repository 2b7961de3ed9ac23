//! `GET scrub` and `POST scrub`: the members' integrity checks.

use trow_api_admin::endpoints::storage::{GetScrub, StartScrub};
use trow_api_admin::types::scrub::ScrubStatus;
use trow_blobs::scrub::peers::ClusterScrub;

use super::error::AdminError;
use super::request::Request;
use super::router::Scope;

pub(crate) fn routes(routes: &mut Scope<'_, ClusterScrub>) {
    routes.add(status);
    routes.add(start);
}

async fn status(r: Request<GetScrub, ClusterScrub>) -> Result<ScrubStatus, AdminError> {
    Ok(r.state.status().await?)
}

async fn start(r: Request<StartScrub, ClusterScrub>) -> Result<ScrubStatus, AdminError> {
    r.audited(("scrub", "started"), r.state.start()).await
}
