//! Several nodes' blobs in one process: real stores, a real state, and a network whose nodes can
//! be taken down in mid-body. See `harness`.

mod abandoned;
mod hostile;
mod leave;
mod read_cache;
mod reads;
mod short_cut;
mod slow;
mod takeover;
mod uploads;
mod wire;
