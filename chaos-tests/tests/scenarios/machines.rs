//! Adding, removing and replacing machines loses no acknowledged write.

mod leaving;
mod removal;
mod replaced;
