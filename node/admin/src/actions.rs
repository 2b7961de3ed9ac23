//! Records administrative actions in the audit log, if their effect on the metadata leaves no record of its own.
//!
//! The record is replicated like other changes. If that is impossible, only this node stores it.

use trow_api_oci::audit::{RequestEvent, RequestKind};
use trow_raft_types::{Command, Outcome};

use super::error::AdminError;
use super::request::Request;

/// Writes a record on this node when it is dropped, which also happens if the client disconnects.
struct PendingRecord<'r, E> {
    request: &'r Request<E>,
    /// The subject and the action. `None` once no record is needed.
    change: Option<(&'r str, &'r str)>,
    is_done: bool,
}

impl<E> Request<E> {
    /// Runs `work`, and records it as `action` on `subject` unless it is rejected.
    pub(super) async fn audited<T>(
        &self,
        (subject, action): (&str, &str),
        work: impl Future<Output = Result<T, impl Into<AdminError>>>,
    ) -> Result<T, AdminError> {
        let mut pending = PendingRecord { request: self, change: Some((subject, action)), is_done: false };
        let response = pending.run(work).await?;
        let command = Command::RecordAction { subject: subject.to_owned(), action: action.to_owned() };
        let metadata = &self.admin.metadata;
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
        PendingRecord { request: self, change: Some(change), is_done: false }.run(work).await
    }
}

impl<E> PendingRecord<'_, E> {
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

impl<E> Drop for PendingRecord<'_, E> {
    fn drop(&mut self) {
        if self.change.is_some() {
            let auth = &self.request.admin.auth;
            let client = auth.client(&self.request.head);
            let event = client.audit_event(RequestKind::AdminAction { is_done: self.is_done });
            auth.parts().audit.record(&RequestEvent {
                actor: Some(self.request.actor()),
                change: self.change,
                ..event
            });
        }
    }
}
