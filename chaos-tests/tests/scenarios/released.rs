//! What the released program wrote, and the released program itself, beside the present one.

mod archive;
mod foreign_layers;
mod imported;
mod opened;
mod record;
mod replication;
pub mod review;
mod signed;
mod upgraded;
mod write;
mod writer;
