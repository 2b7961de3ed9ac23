//! See `trow_api_policy::fuzzing::policies`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    trow_api_policy::fuzzing::policies(bytes);
});
