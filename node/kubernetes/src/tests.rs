//! The rules against a small Kubernetes API on loopback.

mod answers;
mod namespaces;
mod objects;
mod roles;
mod workloads;

use super::*;
use crate::testing::FakeApi;
