//! See `trow_raft_state::fuzzing::names`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    trow_raft_state::fuzzing::names(bytes);
});
