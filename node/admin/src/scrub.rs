//! `GET scrub` and `POST scrub`: the members' integrity checks.

use http::Method;
use trow_api_admin::endpoints::storage::{GetScrub, StartScrub};
use trow_api_admin::types::scrub::ScrubStatus;
use trow_blobs::scrub::peers::CollectPasses;

use super::error::AdminError;
use super::request::Request;
use super::router::Scope;

pub(crate) fn routes(routes: &mut Scope<'_, CollectPasses>) {
    routes.add(status);
    routes.add(start);
}

async fn status(r: Request<GetScrub, CollectPasses>) -> Result<ScrubStatus, AdminError> {
    Ok((r.state)(Method::GET).await?)
}

async fn start(r: Request<StartScrub, CollectPasses>) -> Result<ScrubStatus, AdminError> {
    r.audited(("scrub", "started"), (r.state)(Method::POST)).await
}
