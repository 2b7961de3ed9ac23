//! See `trow_api_admission::fuzzing::reviews`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    trow_api_admission::fuzzing::reviews(bytes);
});
