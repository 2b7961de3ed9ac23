//! See `trow_cache::fuzzing::challenges`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    trow_cache::fuzzing::challenges(bytes);
});
