//! Entry points for the fuzz targets. Each accepts arbitrary bytes and asserts invariants.
//!
//! Each function returns whether the input was valid. The module is compiled for the fuzz targets, and for
//! tests, which replay the committed corpus (`chaos-tests/fuzz/corpus`). A running node never calls it.

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use http::Method;
use http::header::LINK;
use trow_api_spec::manifest::parse::{ParsedManifest, parse};
use trow_api_spec::route::Route;
use trow_raft_types::{Command, Digest, Envelope, NodeId, Reference};

use crate::http::headers;
use crate::http::page::{PAGE_MAX, Page};
use crate::http::query::Query;
use crate::http::range::{self, ByteRanges};
use crate::registry::storage::UploadToken;
use crate::registry::upload;

/// Fuzzes the route parser. The input is one byte that selects the method, followed by a request path. A parsed
/// route must round-trip through its path.
pub fn references(bytes: &[u8]) -> bool {
    let Some((method, path)) = bytes.split_first() else { return false };
    let method = if method & 1 == 0 { Method::GET } else { Method::PUT };
    let Ok(path) = std::str::from_utf8(path) else { return false };
    let route = match Route::parse(&method, path) {
        Ok(route) => route,
        Err(error) => {
            let problem = error.problem();
            assert!(problem.status().is_client_error(), "{path:?} is {problem:?}");
            return false;
        }
    };
    let written = path_of(&route);
    assert_eq!(Route::parse(&method, &written).ok().as_ref(), Some(&route), "{path:?} became {written:?}");
    assert!(!written.contains("//") && !written.split('/').any(|part| part == ".."), "{written:?}");
    let of_none =
        matches!(route, Route::Base | Route::Catalog | Route::Attachments | Route::Extensions | Route::Token);
    assert_eq!(route.repo().is_none(), of_none);
    true
}

fn path_of(route: &Route) -> String {
    match route {
        Route::Base => "/v2/".to_owned(),
        Route::Catalog => "/v2/_catalog".to_owned(),
        Route::Attachments => "/v2/_trow/ext/attachments".to_owned(),
        Route::Extensions => "/v2/_oci/ext/discover".to_owned(),
        Route::Token => "/v2/token".to_owned(),
        Route::Blob(repo, digest) => format!("/v2/{repo}/blobs/{digest}"),
        Route::Uploads(repo) => format!("/v2/{repo}/blobs/uploads/"),
        Route::Upload(repo, id) => {
            let token = UploadToken::new(id, "").expect("the id of a token");
            upload::session_location(repo, &token)
        }
        Route::Manifest(repo, Reference::Digest(digest)) => format!("/v2/{repo}/manifests/{digest}"),
        Route::Manifest(repo, Reference::Tag(tag)) => format!("/v2/{repo}/manifests/{tag}"),
        Route::Tags(repo) => format!("/v2/{repo}/tags/list"),
        Route::Referrers(repo, digest) => format!("/v2/{repo}/referrers/{digest}"),
    }
}

/// Fuzzes the range parsers. The input is an eight-byte blob size, followed by a header value that is parsed
/// both as `Range` and as `Content-Range`.
pub fn ranges(bytes: &[u8]) -> bool {
    let Some((size, header)) = bytes.split_first_chunk::<8>() else { return false };
    let size = u64::from_be_bytes(*size);
    let Ok(header) = std::str::from_utf8(header) else { return false };
    let wanted = ByteRanges::parse(Some(header), size);
    if let ByteRanges::One(part) = &wanted {
        assert!(part.start < part.end && part.end <= size, "{header:?} of {size} is {part:?}");
        // The range must round-trip through its explicit `first-last` form.
        let full = format!("bytes={}-{}", part.start, part.end - 1);
        assert_eq!(ByteRanges::parse(Some(&full), size), wanted);
    }
    if let ByteRanges::Several(parts) = &wanted {
        assert!(parts.iter().all(|part| part.start < part.end && part.end <= size), "{header:?} of {size}");
    }
    assert_eq!(wanted, reference_parse_ranges(header, size), "{header:?} of {size}");
    let chunk = range::content_range(header, None).ok();
    if let Some((first, length)) = chunk {
        let last = first.checked_add(length).and_then(|end| end.checked_sub(1)).expect("a chunk that ends");
        assert_eq!(range::content_range(&format!("{first}-{last}"), Some(length)).ok(), chunk);
        assert!(range::content_range(header, Some(length.wrapping_add(1))).is_err());
        assert_eq!(upload::session_range(last.saturating_add(1)), format!("0-{last}"));
    }
    wanted != ByteRanges::Whole || chunk.is_some()
}

/// An independent reference parser for RFC 9110's `ranges-specifier`, which uses wider integers.
fn reference_parse_ranges(header: &str, size: u64) -> ByteRanges {
    let Some((unit, ranges)) = header.split_once('=') else { return ByteRanges::Whole };
    let mut ranges: Vec<&str> = ranges.split(',').map(str::trim).collect();
    ranges.retain(|range| !range.is_empty());
    if !unit.trim().eq_ignore_ascii_case("bytes") || ranges.is_empty() || ranges.len() > range::RANGES_MAX {
        return ByteRanges::Whole;
    }
    let mut parts = Vec::new();
    for range in ranges {
        match reference_parse_range(range, size.into()) {
            Ok(part) => parts.extend(part),
            Err(whole) => return whole,
        }
    }
    match parts.len() {
        0 => ByteRanges::NotSatisfiable,
        1 => ByteRanges::One(parts.remove(0)),
        _ if parts.iter().map(|part| u128::from(part.end - part.start)).sum::<u128>() > size.into() => {
            ByteRanges::Whole
        }
        _ => ByteRanges::Several(parts),
    }
}

fn reference_parse_range(range: &str, size: u128) -> Result<Option<std::ops::Range<u64>>, ByteRanges> {
    let bounds: Vec<&str> = range.split('-').collect();
    let digits = |text: &&str| text.chars().all(|c| c.is_ascii_digit());
    if bounds.len() != 2 || !bounds.iter().all(digits) {
        return Err(ByteRanges::Whole);
    }
    // Truncate longer numbers to fit. This is safe because 10^37 exceeds any size.
    let number = |text: &str| -> u128 {
        let number: u128 = text.trim_start_matches('0').get(..38).unwrap_or(text).parse().unwrap_or(0);
        number.min(u64::MAX.into())
    };
    let (first, end) = match (bounds[0], bounds[1]) {
        ("", "") => return Err(ByteRanges::Whole),
        ("", suffix) => (size.saturating_sub(number(suffix)), size),
        (first, "") => (number(first), size),
        (first, last) if number(last) < number(first) => return Err(ByteRanges::NotSatisfiable),
        (first, last) => (number(first), size.min(number(last) + 1)),
    };
    let part = u64::try_from(first).ok().zip(u64::try_from(end).ok()).map(|(first, end)| first..end);
    Ok(part.filter(|part| part.start < part.end))
}

/// Fuzzes the query string parser, and the next-page `Link` header built from the parsed values.
pub fn queries(bytes: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(bytes) else { return false };
    let Ok(query) = Query::parse(Some(text)) else { return false };
    let page = Page::parse(&query);
    let (last, kind) = (query.get("last").unwrap_or("x"), query.get("artifactType"));
    let limit = page.map_or(1, |page| page.limit);
    assert!(limit <= PAGE_MAX);
    let limit = limit.to_string();
    let mut parameters = vec![("n", limit.as_str()), ("last", last)];
    parameters.extend(kind.map(|kind| ("artifactType", kind)));
    let mut response = Response::new(Body::empty());
    headers::next_page(&mut response, "/v2/a/tags/list", &parameters);
    let link = response.headers().get(LINK).expect("whatever the values, there is a link");
    let (path, next) = parse_link(link.to_str().expect("visible ASCII"));
    assert_eq!(path, "/v2/a/tags/list");
    for (name, value) in parameters {
        assert_eq!(next.get(name), Some(value), "{link:?}");
    }
    let page = Page::parse(&next).expect("our own page");
    assert_eq!((page.limit.to_string(), page.after.unwrap_or_default()), (limit, last));
    true
}

/// Parses a single-target RFC 8288 `Link` header into its path and query.
fn parse_link(link: &str) -> (&str, Query) {
    let (target, parameters) =
        link.strip_prefix('<').and_then(|rest| rest.split_once('>')).expect("<target>");
    assert_eq!(parameters, "; rel=\"next\"");
    assert!(target.parse::<http::Uri>().is_ok(), "{target:?} is no URI");
    let (path, query) = target.split_once('?').expect("a query");
    (path, Query::parse(Some(query)).expect("our own query"))
}

/// Fuzzes the manifest parser. The input is a `Content-Type`, a line feed and a manifest. An accepted manifest
/// must be unambiguous and fit in a Raft log entry.
pub fn manifests(bytes: &[u8]) -> bool {
    let line = bytes.iter().position(|byte| *byte == b'\n').unwrap_or(0);
    let (kind, document) = bytes.split_at(line);
    let document = Bytes::copy_from_slice(document.strip_prefix(b"\n").unwrap_or(document));
    let kind = std::str::from_utf8(kind).ok().filter(|kind| !kind.is_empty());
    let digest = Digest::sha256(&document);
    let parsed = match parse(digest, kind, document.clone()) {
        Ok(parsed) => parsed,
        Err(error) => {
            assert!(error.problem().status().is_client_error(), "{:?}", error.problem());
            return false;
        }
    };
    assert_unambiguous(&parsed, &document);
    let ParsedManifest { manifest, sizes } = parsed;
    for list in [&manifest.blobs, &manifest.children] {
        assert!(list.is_sorted_by(|a, b| a < b) && list.iter().all(|digest| sizes.contains_key(digest)));
    }
    assert!(sizes.values().all(|size| i64::try_from(*size).is_ok()));
    assert_eq!(manifest.descriptor.is_some(), manifest.subject.is_some());
    if let Some(descriptor) = &manifest.descriptor {
        let descriptor: serde_json::Value = serde_json::from_slice(descriptor).expect("our own JSON");
        assert_eq!(descriptor["digest"], digest.to_string());
        assert_eq!(descriptor["size"], document.len());
        assert_eq!(descriptor["artifactType"].as_str(), manifest.artifact_type.as_deref());
    }
    let repo = "a".parse().expect("a name");
    let command = Command::PutManifest { repo, manifest, tags: Vec::new(), condition: None, sparse: false };
    let envelope = Envelope {
        node: NodeId(1),
        boot: 1,
        seq: 1,
        now: 0,
        actor: String::new(),
        level: 1,
        command,
        request: Default::default(),
    };
    let entry = trow_raft_types::codec::encode_envelope(&envelope);
    // Digest lists are smaller than their JSON source, but the type and annotations are stored again.
    assert!(entry.len() <= 3 * document.len() + 1024, "{} bytes become {}", document.len(), entry.len());
    assert_eq!(trow_raft_types::codec::decode_envelope(entry).ok(), Some(envelope));
    true
}

/// Asserts that an untyped JSON parse agrees with the manifest parser.
fn assert_unambiguous(parsed: &ParsedManifest, document: &[u8]) {
    let value: serde_json::Value = serde_json::from_slice(document).expect("it was parsed before");
    let lists = ["layers", "manifests", "blobs"].map(|key| value[key].as_array().into_iter().flatten());
    let listed = lists.into_iter().flatten().chain([&value["config"], &value["subject"]]);
    let listed: std::collections::BTreeSet<Digest> =
        listed.filter_map(|one| one["digest"].as_str()?.parse().ok()).collect();
    assert!(parsed.sizes.keys().eq(&listed), "{listed:?} are listed, {:?} were read", parsed.sizes);
    let subject = value["subject"]["digest"].as_str().and_then(|text| text.parse().ok());
    assert_eq!(parsed.manifest.subject, subject);
    if let Some(kind) = value["mediaType"].as_str().filter(|kind| !kind.is_empty()) {
        assert_eq!(parsed.manifest.media_type, kind);
    }
    let folded: Vec<String> =
        value.as_object().into_iter().flat_map(|all| all.keys()).map(|key| key.to_lowercase()).collect();
    let twice = folded.iter().enumerate().find(|(at, key)| folded[..*at].contains(key));
    let known =
        |key: &str| matches!(key, "config" | "layers" | "manifests" | "blobs" | "subject" | "mediatype");
    assert!(twice.is_none_or(|(_, key)| !known(key)), "{folded:?} in a reader that knows no cases");
    let is_index = value["manifests"].is_array();
    assert!(!is_index || value["layers"].is_null() && value["config"].is_null(), "an image and an index");
}

#[cfg(test)]
#[path = "../../../chaos-tests/fuzz/replay.rs"]
mod replay;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_corpus_of_references_is_read_and_written_alike() {
        replay::corpus("references", references);
    }

    #[test]
    fn the_corpus_of_ranges_stays_within_the_blob() {
        replay::corpus("ranges", ranges);
    }

    #[test]
    fn the_corpus_of_queries_comes_back_through_the_link_to_a_next_page() {
        replay::corpus("queries", queries);
    }

    #[test]
    fn the_corpus_of_manifests_reads_one_way_only() {
        replay::corpus("manifests", manifests);
    }
}
