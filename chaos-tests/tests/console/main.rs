//! The console in a real browser, before real nodes. Pictures of the pages are kept in `target/console`.

mod cluster;
