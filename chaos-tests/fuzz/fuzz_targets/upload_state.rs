//! See `trow_blobs::fuzzing::upload_state`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    trow_blobs::fuzzing::upload_state(bytes);
});
