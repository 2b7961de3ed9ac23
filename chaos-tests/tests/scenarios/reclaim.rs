//! Deletion, undo, retention and garbage collection, through the CLI.

mod files;
mod purge;
mod retention;
mod space;
mod undo;
