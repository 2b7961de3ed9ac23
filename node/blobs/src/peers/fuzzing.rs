//! Fuzz targets for blob and upload requests, used by [`crate::fuzzing`].

use axum::extract::Query;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::range;
use super::wire::{
    CONFIRM_MAX, ConfirmRequest, ConfirmResponse, Fault, HasRequest, HasResponse, ListRequest,
    ListedSizeRequest, ListedSizeResponse, ManifestRequest, ManifestResponse, REQUEST_MAX, ReplicaLength,
    ReplicateCachedRequest, ReplicateRequest, StoredBlob, UploadQuery, UploadStatus,
};

/// Checks that the query of an upload request survives a round trip.
pub(crate) fn query(bytes: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(bytes) else { return false };
    let Ok(uri) = format!("/upload?{text}").parse::<http::Uri>() else { return false };
    let Ok(Query(query)) = Query::<UploadQuery>::try_from_uri(&uri) else { return false };
    let written = format!("/upload?{}", query.encode()).parse::<http::Uri>().expect("our own URI");
    let Query(again) = Query::<UploadQuery>::try_from_uri(&written).expect("our own query");
    assert_eq!(again, query, "{text:?} became {written}");
    true
}

/// Parses a JSON body as each request and response type, and checks that it survives a round trip.
pub(crate) fn body(bytes: &[u8]) -> bool {
    let stable = [
        round_trips::<ConfirmRequest>(bytes),
        round_trips::<ConfirmResponse>(bytes),
        round_trips::<ReplicateRequest>(bytes),
        round_trips::<ReplicateCachedRequest>(bytes),
        round_trips::<UploadStatus>(bytes),
        round_trips::<ReplicaLength>(bytes),
        round_trips::<StoredBlob>(bytes),
        round_trips::<Fault>(bytes),
        round_trips::<ManifestRequest>(bytes),
        round_trips::<ListRequest>(bytes),
        round_trips::<ListedSizeRequest>(bytes),
        round_trips::<ListedSizeResponse>(bytes),
        round_trips::<HasRequest>(bytes),
        round_trips::<HasResponse>(bytes),
    ];
    if let Ok(fault) = serde_json::from_slice::<Fault>(bytes) {
        assert!(!fault.status().is_success());
    }
    // The largest request fits within the body limit.
    if let Ok(question) = serde_json::from_slice::<ConfirmRequest>(bytes) {
        let one = serde_json::to_vec(&question).map_or(0, |text| text.len());
        assert!(question.digests.len() > CONFIRM_MAX || one <= REQUEST_MAX);
    }
    stable.contains(&true)
}

/// Checks that a manifest response, a header line followed by the manifest, survives a round trip.
pub(crate) fn manifest(bytes: &[u8]) -> bool {
    let body = bytes::Bytes::copy_from_slice(bytes);
    let Some((told, manifest)) = ManifestResponse::read(&body) else { return false };
    assert!(!told.follows || manifest.len() as u64 == told.size);
    let written = bytes::Bytes::from(told.write(&manifest));
    assert_eq!(ManifestResponse::read(&written), Some((told, manifest)));
    true
}

fn round_trips<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> bool {
    let Ok(read) = serde_json::from_slice::<T>(bytes) else { return false };
    let once = serde_json::to_value(&read).expect("our own types");
    let again: T = serde_json::from_value(once.clone()).expect("what was written");
    assert_eq!(serde_json::to_value(&again).expect("our own types"), once);
    true
}

/// Checks that a parsed `Range` lies within the blob. The input is an 8-byte size followed by the header.
pub(crate) fn range(bytes: &[u8]) -> bool {
    let Some((size, header)) = bytes.split_first_chunk::<8>() else { return false };
    let (size, Ok(header)) = (u64::from_be_bytes(*size), std::str::from_utf8(header)) else { return false };
    let Some(read) = range::parse(header, size) else { return false };
    assert!(read.start < read.end && read.end <= size, "{header:?} of {size} is {read:?}");
    assert_eq!(range::parse(&range::format(&read), size), Some(read));
    true
}
