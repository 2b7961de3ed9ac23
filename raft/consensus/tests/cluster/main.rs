//! What the nodes of a cluster do to each other's metadata, several of them in one process.

mod common;

mod feature_level;
mod forged;
mod leader_job;
mod left_behind;
mod membership;
mod metadata;
mod restart;
mod restored_volumes;
mod schedules;
mod went_back;
