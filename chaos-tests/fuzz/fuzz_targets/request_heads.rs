//! See `trow_listener::fuzzing::request_heads`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    trow_listener::fuzzing::request_heads(bytes);
});
