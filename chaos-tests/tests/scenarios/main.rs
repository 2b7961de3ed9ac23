//! Real nodes, real faults: one module a scenario, or a folder of them.
//!
//! They are one program, so that they are linked once and wait side by side; `scenario` in
//! `chaos_tests::report` says which of them run at once. `chaos-tests/README.md` lists them.

mod access;
mod admission;
mod air_gap;
mod at_once;
mod audit;
mod backup;
mod bench;
mod cleanup;
mod client;
mod clients;
mod compare_and_set;
mod conformance;
mod corrupt_log;
mod corruption;
mod disk_faults;
mod disk_full;
mod events;
mod fault_tools;
mod front;
mod fsync;
mod growth;
mod issuers;
mod kills;
mod legible;
mod levels;
mod machines;
mod memory;
mod model;
mod no_quorum;
mod openapi;
mod pauses;
mod placement;
mod power_cut;
mod pull_survives;
mod pull_through;
mod reclaim;
mod recover;
mod release_run;
mod released;
mod rolling;
mod scrub;
mod skopeo;
mod slow_transfers;
mod snapshot;
mod snapshot_kills;
mod start_kills;
mod storage_cut;
mod strangers;
mod tutorial;
mod upload_limits;
mod uploads;
mod uploads_paused;
mod wiped;
