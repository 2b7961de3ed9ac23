//! Rules that copy or migrate images from another registry.

mod access;
mod changes;
mod faults;
mod large_copy;
mod relay;
pub mod rules;
mod sources;
mod switchover;
