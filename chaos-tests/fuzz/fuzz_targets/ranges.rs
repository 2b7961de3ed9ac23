//! See `trow_api_oci::fuzzing::ranges`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    trow_api_oci::fuzzing::ranges(bytes);
});
