//! See `trow_api_oci::fuzzing::queries`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    trow_api_oci::fuzzing::queries(bytes);
});
