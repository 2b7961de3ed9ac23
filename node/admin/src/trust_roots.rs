//! `trust-roots`: lists, imports and deletes the trust roots for keyless signatures.
//!
//! `refresh` updates the built-in ones, and `status` reports those that are stale. A stale root stays valid.

mod refresh;
mod status;

pub(crate) use refresh::StoredTuf;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use trow_api_admin::audit::record::kind;
use trow_api_admin::endpoints::trust_root::{DeleteTrustRoot, GetTrustRoot, ImportTrustRoot, ListTrustRoots};
use trow_api_admin::types::trust_root::{TrustRootChange, TrustRootDocument, TrustRootList};
use trow_api_oci::records::{self, Record as _, Update};
use trow_api_oci::trust_roots::{self, StoredRoot};
use trow_api_policy::declaration::{ObjectName, normalized};
use trow_api_policy::image_policy::{Policy, check_name};
use trow_api_policy::signature::sigstore::{BUILT_IN, ROOT_MAX, TrustRoot, built_in};
use trow_cache::upstream::Registries;
use trow_raft_consensus::{Metadata, blocking};
use trow_raft_state::{StateError, View};
use trow_raft_types::command::{PRESENCE_LEVEL, TRUST_LEVEL};
use trow_raft_types::{Digest, RecordAudit, RecordChange, clock};

use super::apply::owner::{Owner, check_unlocked, drift_warning};
use super::error::AdminError;
use super::metadata::{Committed, propagate, read_or_stale};
use super::request::{self, Request};
use super::router::Scope;
use super::secondary::check_primary;

/// The maximum number of roots that are not built in.
pub(crate) const OWN_MAX: usize = StoredRoot::KIND.limit as usize - BUILT_IN.len();

/// The state of the routes and jobs for trust roots. Cheap to clone.
#[derive(Clone)]
pub struct TrustRoots {
    metadata: Metadata,
    registries: Registries,
    /// `sigstore.refresh_interval`.
    refresh_interval: Duration,
    /// A revision of the image policy, and the roots that it uses.
    used: Arc<Mutex<(Option<u64>, BTreeSet<String>)>>,
}

impl TrustRoots {
    /// Creates the state. Refreshes use the settings and proxies of `registries`.
    pub fn new(metadata: Metadata, registries: Registries, refresh_interval: Duration) -> TrustRoots {
        TrustRoots { metadata, registries, refresh_interval, used: Arc::default() }
    }
}

/// A trust root that can be stored.
pub(crate) struct Import {
    pub(crate) root: StoredRoot,
    pub(crate) audit: RecordAudit,
    pub(crate) warning: Option<String>,
}

impl Import {
    pub(crate) fn new(metadata: &Metadata, name: &str, json: String) -> Result<Import, AdminError> {
        let instances = TrustRoot::parse(&json).map_err(AdminError::BadRequest)?.instances();
        metadata.check_level(if instances > 1 { PRESENCE_LEVEL } else { TRUST_LEVEL })?;
        let audit = RecordAudit::new(kind::TRUST_ROOT, name, "imported")
            .with_reason(Digest::sha256(json.as_bytes()).to_string());
        let warning = built_in(name)
            .map(|_| format!("{name} is not refreshed automatically until you delete this import"));
        Ok(Import {
            root: StoredRoot { json, is_imported: true, at: clock::now(), ..StoredRoot::default() },
            audit,
            warning,
        })
    }
}

/// Returns the changes that delete a stored root, and their audit record.
pub(crate) fn deletion(view: &View, name: &str) -> Result<(Vec<RecordChange>, RecordAudit), StateError> {
    let changes = vec![StoredRoot::remove(view, name)?, StoredTuf::remove(view, name)?];
    Ok((changes, RecordAudit::new(kind::TRUST_ROOT, name, "deleted")))
}

/// Returns the roots that the text of an image policy names.
pub(crate) fn named_in(policy: &str) -> BTreeSet<String> {
    let policy = Policy::parse(policy);
    policy.iter().flat_map(Policy::identities).map(|(_, identity)| identity.trust_root.clone()).collect()
}

pub(crate) fn routes(routes: &mut Scope<'_, TrustRoots>) {
    routes.add(list);
    routes.add(get);
    routes.add(import);
    routes.add(delete);
    routes.add(refresh::refresh);
}

async fn list(r: Request<ListTrustRoots, TrustRoots>) -> Result<TrustRootList, AdminError> {
    let ((view, stale), state) = (read_or_stale(&r.metadata).await, r.state.clone());
    Ok(TrustRootList { roots: blocking(move || state.list(&view)).await?, stale })
}

async fn get(r: Request<GetTrustRoot, TrustRoots>) -> Result<TrustRootDocument, AdminError> {
    let (name, (view, _)) = (r.parameters()?.name, read_or_stale(&r.metadata).await);
    let document = trust_roots::find(&view, &name)?.ok_or_else(|| not_found(&name))?;
    Ok(TrustRootDocument { document: document.into_owned() })
}

async fn import(r: Request<ImportTrustRoot, TrustRoots>) -> Result<Committed<TrustRootChange>, AdminError> {
    let name = r.parameters()?.name;
    check_name(&name).map_err(|why| AdminError::BadRequest(format!("a trust root's {why}")))?;
    // JSON escapes a newline or a quote as two bytes.
    let body = request::text(r.body(), "the request", 2 * ROOT_MAX).await?;
    let body: TrustRootDocument = serde_json::from_str(&body)
        .map_err(|why| AdminError::BadRequest(format!("invalid request: {why}")))?;
    let json = body.document.trim_start_matches('\u{feff}').to_owned();
    let Import { root, audit, warning } = Import::new(&r.metadata, &name, json)?;
    let (source, log_id) = records::update(&r.metadata, r.actor(), |view| {
        let object = ObjectName::TrustRoot(name.clone());
        // Importing a declared root's own content only confirms that it is still current.
        let is_same =
            trust_roots::find(view, &name)?.is_some_and(|old| normalized(&old) == normalized(&root.json));
        let renewal = if is_same { Owner::renew(view, &object, root.at)? } else { None };
        if !Owner::of(view, &object)?.is_some_and(|owner| owner.is_locked) {
            check_primary(view)?;
        }
        let source = if renewal.is_some() { None } else { check_unlocked(view, &object)? };
        let (mut base, mut others) = (0, 0);
        StoredRoot::scan(view, |key, stored| match key == name {
            true => base = stored.revision,
            false => others += usize::from(built_in(key).is_none()),
        })?;
        if others >= OWN_MAX && built_in(&name).is_none() {
            return Err(AdminError::Conflict(format!(
                "the limit of {OWN_MAX} additional trust roots is reached: delete one first"
            )));
        }
        Ok(Update {
            changes: [root.put(&name, base)].into_iter().chain(renewal).collect(),
            audit: Some(audit.clone()),
            result: source,
        })
    })
    .await?;
    let taken = source
        .map(|source| format!("{name} no longer belongs to the source {source}, which must adopt it again"));
    Ok(respond(&r.metadata, name, [warning, taken], log_id).await)
}

async fn delete(r: Request<DeleteTrustRoot, TrustRoots>) -> Result<Committed<TrustRootChange>, AdminError> {
    let name = r.parameters()?.name;
    let object = ObjectName::TrustRoot(name.clone());
    let (source, log_id) = records::update(&r.metadata, r.actor(), |view| {
        if view.record(StoredRoot::KIND, &name)?.is_none() {
            let is_built_in =
                |_| AdminError::Conflict(format!("trust root {name} is built in, and cannot be deleted"));
            return Err(built_in(&name).map_or_else(|| not_found(&name), is_built_in));
        }
        let (changes, audit) = deletion(view, &name)?;
        Ok(Update { changes, audit: Some(audit), result: check_unlocked(view, &object)? })
    })
    .await?;
    let warning = match built_in(&name) {
        Some(_) => Some(format!("the built-in root {name} applies again")),
        None => r.state.used(&r.metadata.local())?.contains(&name).then(|| {
            format!("the image policy uses {name}, so it now denies the images that need this root")
        }),
    };
    Ok(respond(&r.metadata, name, [warning, source.map(|source| drift_warning(&object, &source))], log_id)
        .await)
}

async fn respond(
    metadata: &Metadata,
    name: String,
    warnings: [Option<String>; 2],
    log_id: u64,
) -> Committed<TrustRootChange> {
    let warnings = warnings.into_iter().flatten().chain(propagate(metadata, log_id).await).collect();
    Committed { body: TrustRootChange { name, warnings, log_id }, index: log_id }
}

fn not_found(name: &str) -> AdminError {
    AdminError::NotFound(format!("trust root {name:?} not found: see `trow trust-root list`"))
}
