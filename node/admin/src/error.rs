//! Admin API errors and their HTTP responses.

use axum::Json;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use trow_api_admin::types::errors::{ErrorResponse, NO_QUORUM};
use trow_api_oci::records::UpdateError;
use trow_api_policy::image_policy::Invalid;
use trow_api_spec::{Error, Problem};
use trow_blobs::gc::steps::GcError;
use trow_raft_consensus::{ProposeError, Unconfirmed};
use trow_raft_types::Rejection;

use crate::recovery::RecoveryError;

/// The reason that an admin request failed.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// The path does not exist.
    #[error("path not found")]
    NoSuchPath,
    /// The path does not support the method.
    #[error("method not allowed for this path")]
    MethodNotAllowed,
    /// The request is invalid.
    #[error("{0}")]
    BadRequest(String),
    /// The caller lacks permission.
    #[error("{0}")]
    Denied(String),
    /// The requested object does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The request conflicts with the current state of the cluster.
    #[error("{0}")]
    Conflict(String),
    /// The request is too large.
    #[error("{0}")]
    TooLarge(String),
    /// The policy has these errors.
    #[error("the policy has {} error(s)", .0.len())]
    Policy(Vec<Invalid>),
    /// A temporary failure. A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The metadata store cannot be read.
    #[error("failed to read the metadata store")]
    State(#[from] trow_raft_state::StateError),
}

impl From<Unconfirmed> for AdminError {
    fn from(why: Unconfirmed) -> Self {
        AdminError::Unavailable(match why {
            Unconfirmed::NoQuorum { .. } => NO_QUORUM.to_owned(),
            Unconfirmed::Behind => format!("{why}: try again or use another node"),
        })
    }
}

impl From<ProposeError> for AdminError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::Rejected(why) => AdminError::Conflict(why),
            ProposeError::Level { .. } => AdminError::Conflict(error.to_string()),
            other => AdminError::Unavailable(other.to_string()),
        }
    }
}

impl From<Rejection> for AdminError {
    fn from(rejection: Rejection) -> Self {
        match rejection {
            Rejection::UnknownMember | Rejection::NotFound | Rejection::Removed => {
                AdminError::NotFound(rejection.to_string())
            }
            other => AdminError::Conflict(other.to_string()),
        }
    }
}

impl From<UpdateError> for AdminError {
    fn from(error: UpdateError) -> Self {
        match error {
            UpdateError::Unconfirmed(why) => why.into(),
            UpdateError::Propose(error) => error.into(),
            UpdateError::State(error) => error.into(),
            UpdateError::Rejected(Rejection::StaleBase) => {
                AdminError::Conflict("conflict with concurrent changes: try again".to_owned())
            }
            UpdateError::Rejected(rejection) => rejection.into(),
        }
    }
}

impl From<GcError> for AdminError {
    fn from(error: GcError) -> Self {
        match error {
            GcError::Unconfirmed(why) => why.into(),
            GcError::State(error) => error.into(),
            GcError::Propose(error) => error.into(),
            GcError::Paused(_) => AdminError::Conflict(error.to_string()),
            GcError::Rejected(why @ Rejection::Secondary { .. }) => why.into(),
            GcError::Rejected(why) => AdminError::Conflict(format!(
                "conflict with a concurrent change ({why}): check the current state and try again"
            )),
        }
    }
}

impl From<RecoveryError> for AdminError {
    fn from(error: RecoveryError) -> Self {
        match error {
            RecoveryError::Refused(why) => AdminError::Conflict(why),
            RecoveryError::Unavailable(why) => AdminError::Unavailable(why),
        }
    }
}

impl IntoResponse for AdminError {
    fn into_response(self) -> Response {
        let (status, code) = match &self {
            AdminError::NoSuchPath | AdminError::NotFound(_) => (StatusCode::NOT_FOUND, "NOT_FOUND"),
            AdminError::MethodNotAllowed => (StatusCode::METHOD_NOT_ALLOWED, "UNSUPPORTED"),
            AdminError::BadRequest(_) => (StatusCode::BAD_REQUEST, "INVALID"),
            AdminError::Denied(_) => (StatusCode::FORBIDDEN, "DENIED"),
            AdminError::Conflict(_) => (StatusCode::CONFLICT, "CONFLICT"),
            AdminError::TooLarge(_) => (StatusCode::PAYLOAD_TOO_LARGE, "SIZE_INVALID"),
            AdminError::Policy(errors) => {
                return (StatusCode::BAD_REQUEST, Json(ErrorResponse::invalid_policy(errors)))
                    .into_response();
            }
            AdminError::Unavailable(why) => {
                return Error::new(Problem::Unavailable, why.clone()).into_response();
            }
            AdminError::State(error) => return Error::internal(error).into_response(),
        };
        (status, Json(ErrorResponse::new(code, self.to_string()))).into_response()
    }
}
