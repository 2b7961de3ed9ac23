//! CLI errors and their exit codes.

/// The reason that a command failed, which determines its exit code.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The operation failed or was rejected: 1.
    #[error("{0}")]
    Failed(String),
    /// The registry rejected the credentials, or they lack a permission: 1.
    #[error("{0}")]
    Denied(String),
    /// A local disk is full: 1.
    #[error("{0}")]
    DiskFull(String),
    /// The arguments or the configuration are invalid: 2.
    #[error("{0}")]
    Usage(String),
    /// The server is unreachable, or there is no quorum: 3.
    #[error("{0}")]
    Unavailable(String),
    /// The printed result is stale, and is already marked as such: 3.
    #[error("no quorum")]
    Stale,
    /// A backup or restore finished, but lacks referenced blobs: 4. Retrying does not help.
    #[error("{0}")]
    Incomplete(String),
    /// A revocation is in force, but these members have not confirmed it: 5.
    #[error("the change is in force, but not confirmed by {}", .0.join(", "))]
    Unconfirmed(Vec<String>),
    /// A check found nothing, but part of what it should cover is unknown or outdated: 6.
    #[error("inconclusive: {0}")]
    Inconclusive(String),
    /// The reader closed the output, as `head` does: 0, with no message.
    #[error("the output was closed")]
    OutputClosed,
}

impl Failure {
    /// Returns the outcome of printing a result, or a failure if no quorum confirmed that result.
    pub(crate) fn if_stale(stale: bool, printed: Result<(), Failure>) -> Result<(), Failure> {
        let why = "no quorum: this is the last known state; see `trow cluster status`";
        if stale { Err(Failure::Unavailable(why.to_owned()).after(printed)) } else { printed }
    }

    /// Returns the outcome of printing a result, or a failure if there is a reason to doubt it.
    pub(crate) fn if_inconclusive(
        doubt: Option<String>,
        printed: Result<(), Failure>,
    ) -> Result<(), Failure> {
        match (doubt, printed) {
            (Some(why), printed) => Err(Failure::Inconclusive(why).after(printed)),
            (None, printed) => printed,
        }
    }

    /// Returns the outcome of printing a revocation, or a failure if any members have not confirmed it.
    pub(crate) fn if_unconfirmed(members: &[String], printed: Result<(), Failure>) -> Result<(), Failure> {
        if members.is_empty() { printed } else { Err(Failure::Unconfirmed(members.to_vec()).after(printed)) }
    }

    /// Returns the failure to report after printing a result: this one, unless printing also failed. A closed
    /// output does not hide it.
    pub fn after(self, printed: Result<(), Failure>) -> Failure {
        match printed {
            Ok(()) | Err(Failure::OutputClosed) => self,
            Err(unwritten) => unwritten,
        }
    }
}
