//! Rules that copy or migrate images from another registry.

mod access;
mod changes;
mod deletions;
mod faults;
mod large_copy;
mod missing;
mod model;
mod relay;
pub mod rules;
mod sources;
mod switchover;
