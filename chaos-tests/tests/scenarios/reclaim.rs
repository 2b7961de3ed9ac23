//! Deletion, undo, retention and garbage collection, through the CLI.

mod files;
mod purge;
mod retention;
pub mod site;
mod space;
mod undo;
