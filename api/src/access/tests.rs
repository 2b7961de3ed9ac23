//! The access document.
