//! Rules that copy or migrate images from another registry.

mod access;
mod changes;
mod deletions;
mod faults;
pub mod large_copy;
mod missing;
mod model;
mod push;
mod relay;
pub mod rules;
mod sources;
mod switchover;
