//! The admin routes that restore a backup, and that recover from a lost quorum.

use trow_api_admin::endpoints::backup::{
    AllowBootstrap, BeginRestore, CancelRestore, FinishRestore, GetExistingConfiguration, GetRestore, Recover,
};
use trow_api_admin::types::backup::{ExistingConfiguration, RestoreStatus};
use trow_api_admin::types::recovery::RecoveryResponse;

use super::restore::Restore;
use super::survivors::QuorumRecovery;
use crate::error::AdminError;
use crate::request::{Request, parsed};
use crate::router::Scope;

/// The state of the routes that replace the cluster.
pub struct Recovery {
    /// Restores a backup.
    pub restore: Restore,
    /// Recovers from a lost quorum.
    pub survivors: QuorumRecovery,
}

pub(crate) fn routes(routes: &mut Scope<'_, Recovery>) {
    routes.add(restore_status);
    routes.add(existing);
    routes.add(begin_restore);
    routes.add(finish_restore);
    routes.add(cancel_restore);
    routes.add(allow_bootstrap);
    routes.add(recover);
}

async fn restore_status(r: Request<GetRestore, Recovery>) -> Result<RestoreStatus, AdminError> {
    Ok(r.state.restore.status(parsed(&r.parameters()?.id)?).await?)
}

async fn existing(
    r: Request<GetExistingConfiguration, Recovery>,
) -> Result<ExistingConfiguration, AdminError> {
    Ok(r.state.restore.existing().await?)
}

async fn begin_restore(r: Request<BeginRestore, Recovery>) -> Result<RestoreStatus, AdminError> {
    r.audited_locally(("restore", "started"), r.state.restore.begin(parsed(&r.parameters()?.id)?)).await
}

async fn finish_restore(r: Request<FinishRestore, Recovery>) -> Result<RestoreStatus, AdminError> {
    let request = r.parameters()?;
    let finish = r.state.restore.finish(parsed(&request.id)?, request, r.body());
    r.audited_locally(("restore", "finished"), finish).await
}

async fn cancel_restore(r: Request<CancelRestore, Recovery>) -> Result<(), AdminError> {
    r.audited_locally(("restore", "cancelled"), r.state.restore.cancel()).await
}

async fn allow_bootstrap(r: Request<AllowBootstrap, Recovery>) -> Result<(), AdminError> {
    r.audited_locally(("restore", "bootstrap-allowed"), r.state.restore.allow_bootstrap()).await
}

async fn recover(r: Request<Recover, Recovery>) -> Result<RecoveryResponse, AdminError> {
    let request = r.json().await?;
    match request.dry_run {
        true => Ok(r.state.survivors.recover(request).await?),
        false => r.audited_locally(("cluster", "recovered"), r.state.survivors.recover(request)).await,
    }
}
