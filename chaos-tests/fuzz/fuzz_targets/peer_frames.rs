//! See `trow_cluster::fuzzing::peer_frames` and `trow_blobs::fuzzing::peer_frames`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    trow_cluster::fuzzing::peer_frames(bytes);
    trow_blobs::fuzzing::peer_frames(bytes);
});
