//! Tests of what commands do to the rows: one by one, at random, and in the schedules of the protocol.

mod backup;
mod bench;
mod cached;
mod commands;
mod cost;
mod file;
mod history;
mod journal;
mod policy;
mod random;
mod reclaim;
mod records;
mod replication;
mod schedules;
mod secondary;
mod versions;
