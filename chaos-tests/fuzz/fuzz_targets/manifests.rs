//! See `trow_api_oci::fuzzing::manifests`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    trow_api_oci::fuzzing::manifests(bytes);
});
