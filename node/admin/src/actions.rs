//! Records administrative actions in the audit log, if their effect on the metadata leaves no record of its own.
//!
//! The record is replicated like other changes. If that is impossible, only this node stores it.

use http::request::Parts;
use trow_api_oci::Auth;
use trow_api_oci::audit::{RequestEvent, RequestKind};
use trow_raft_types::{Command, Outcome};

use super::error::AdminError;
use super::request::Request;

/// Writes a record on this node when it is dropped, which also happens if the client disconnects.
struct PendingRecord<'r> {
    auth: &'r Auth,
    head: &'r Parts,
    actor: &'r str,
    /// The subject and the action. `None` once no record is needed.
    change: Option<(&'r str, &'r str)>,
    is_done: bool,
}

impl<E, S: ?Sized> Request<E, S> {
    /// Runs `work`, and records it as `action` on `subject` unless it is rejected.
    pub(super) async fn audited<T>(
        &self,
        (subject, action): (&str, &str),
        work: impl Future<Output = Result<T, impl Into<AdminError>>>,
    ) -> Result<T, AdminError> {
        let mut pending = self.pending_record((subject, action));
        let response = pending.run(work).await?;
        let command = Command::RecordAction { subject: subject.to_owned(), action: action.to_owned() };
        let metadata = &self.metadata;
        if metadata.leadership().quorum
            && metadata
                .propose(self.actor(), command)
                .await
                .is_ok_and(|applied| applied.outcome == Outcome::Done)
        {
            pending.change = None;
        }
        Ok(response)
    }

    /// Like [`Request::audited`], but without a log entry. It is for actions that create or replace the cluster.
    pub(super) async fn audited_locally<T>(
        &self,
        change: (&str, &str),
        work: impl Future<Output = Result<T, impl Into<AdminError>>>,
    ) -> Result<T, AdminError> {
        self.pending_record(change).run(work).await
    }

    fn pending_record<'r>(&'r self, change: (&'r str, &'r str)) -> PendingRecord<'r> {
        PendingRecord {
            auth: &self.auth,
            head: &self.head,
            actor: self.actor(),
            change: Some(change),
            is_done: false,
        }
    }
}

impl PendingRecord<'_> {
    async fn run<T>(
        &mut self,
        work: impl Future<Output = Result<T, impl Into<AdminError>>>,
    ) -> Result<T, AdminError> {
        let result = work.await.map_err(Into::into);
        match result {
            Ok(_) => self.is_done = true,
            // The action may have taken effect.
            Err(AdminError::Unavailable(_) | AdminError::State(_)) => {}
            Err(_) => self.change = None,
        }
        result
    }
}

impl Drop for PendingRecord<'_> {
    fn drop(&mut self) {
        if self.change.is_some() {
            let auth = self.auth;
            let client = auth.client(self.head);
            let event = client.audit_event(RequestKind::AdminAction { is_done: self.is_done });
            auth.parts().audit.record(&RequestEvent {
                actor: Some(self.actor),
                change: self.change,
                ..event
            });
        }
    }
}
