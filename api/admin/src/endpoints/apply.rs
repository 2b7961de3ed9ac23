//! Declarations of policies, robot accounts, trust roots and cache pins.

use schemars::JsonSchema;
use serde::Serialize;

use crate::endpoint::{Access, Json, endpoint};
use crate::types::apply::{ApplyRequest, ApplyResponse};

/// Applies a declaration.
///
/// Everything is validated first. A 400 means that the declaration is invalid, and a 409 that this cluster does not
/// accept it. The message has one error on each line. Repeating a request is safe.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ApplyDeclaration {}
endpoint!(ApplyDeclaration: POST "apply", Access::ADMIN, Json<ApplyRequest> => Json<ApplyResponse>);
