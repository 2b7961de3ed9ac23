//! See `trow_raft_consensus::fuzzing::log_entries` and `trow_raft_state::fuzzing::commands`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    trow_raft_state::fuzzing::commands(bytes);
    trow_raft_consensus::fuzzing::log_entries(bytes);
});
