//! The format of audit records, and the filters that select them.

pub mod filter;
pub mod record;
