//! See `trow_raft_state::fuzzing::digests`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    trow_raft_state::fuzzing::digests(bytes);
});
