//! Ranges of blobs and of everything else.

use reqwest::{Method, Response};
use trow_raft_types::{Algorithm, Digest};

use crate::support::{Registry, header, problem};

async fn ask(registry: &Registry, method: Method, path: &str, headers: &[(&str, &str)]) -> Response {
    let request = registry.request(method, path);
    headers.iter().fold(request, |request, (name, value)| request.header(*name, *value)).send().await.unwrap()
}

#[tokio::test]
async fn a_blob_of_sha512_has_parts_as_any_other() {
    let registry = Registry::start().await;
    let content: Vec<u8> = (0..100_000u32).map(|i| (i % 233) as u8).collect();
    let digest = registry.push_blob_as("a", Algorithm::Sha512, &content).await;
    let path = format!("/v2/a/blobs/{digest}");
    for (range, first, last) in
        [("bytes=10-99", 10, 99), ("bytes=99990-", 99_990, 99_999), ("bytes=-7", 99_993, 99_999)]
    {
        let part = ask(&registry, Method::GET, &path, &[("range", range)]).await;
        assert_eq!(
            (part.status().as_u16(), header(&part, "docker-content-digest")),
            (206, digest.to_string().as_str())
        );
        assert_eq!(header(&part, "content-range"), format!("bytes {first}-{last}/100000"));
        assert_eq!(header(&part, "content-length"), (last - first + 1).to_string());
        assert_eq!(part.bytes().await.unwrap(), content[first..=last]);
    }
    let beyond = ask(&registry, Method::GET, &path, &[("range", "bytes=100000-")]).await;
    assert_eq!(header(&beyond, "content-range"), "bytes */100000");
    assert_eq!(problem(beyond).await, (416, "RANGE_INVALID".into()));
}

/// The parts of a multipart reply: the range of each and its bytes. None if the body broke off.
pub async fn parts(response: Response) -> Option<Vec<(String, Vec<u8>)>> {
    assert_eq!((response.status().as_u16(), header(&response, "content-range")), (206, ""));
    let boundary = header(&response, "content-type").strip_prefix("multipart/byteranges; boundary=").unwrap();
    let boundary = format!("--{boundary}");
    let length: usize = header(&response, "content-length").parse().unwrap();
    let body = response.bytes().await.ok()?;
    assert_eq!(body.len(), length);
    let find =
        |from: usize, what: &[u8]| from + body[from..].windows(what.len()).position(|at| at == what).unwrap();
    let (mut at, mut parts) = (0, Vec::new());
    loop {
        assert!(body[at..].starts_with(boundary.as_bytes()));
        at += boundary.len();
        if &body[at..] == b"--\r\n" {
            return Some(parts);
        }
        let begin = find(at, b"\r\n\r\n") + 4;
        let head = std::str::from_utf8(&body[at..begin]).unwrap().trim();
        let range =
            head.strip_prefix("Content-Type: application/octet-stream\r\nContent-Range: bytes ").unwrap();
        let end = find(begin, format!("\r\n{boundary}").as_bytes());
        parts.push((range.to_owned(), body[begin..end].to_vec()));
        at = end + 2;
    }
}

#[tokio::test]
async fn several_ranges_come_in_one_reply_each_as_it_was_asked_for() {
    let registry = Registry::start().await;
    let content: Vec<u8> = (0..300_000u32).map(|i| (i % 251) as u8).collect();
    let digest = registry.push_blob("a", &content).await;
    let path = format!("/v2/a/blobs/{digest}");
    let of = |first: usize, last: usize| (format!("{first}-{last}/300000"), content[first..=last].to_vec());
    for (range, expected) in [
        ("bytes=0-9,20-29", vec![of(0, 9), of(20, 29)]),
        ("bytes=200000-299999, 5-5 ,100-70099", vec![of(200_000, 299_999), of(5, 5), of(100, 70_099)]),
        ("bytes=0-99,50-149", vec![of(0, 99), of(50, 149)]),
        ("bytes=-3,400000-,7-7", vec![of(299_997, 299_999), of(7, 7)]),
    ] {
        let several = ask(&registry, Method::GET, &path, &[("range", range)]).await;
        assert_eq!(header(&several, "docker-content-digest"), digest.to_string());
        assert_eq!(parts(several).await, Some(expected), "{range}");
    }
    let one = ask(&registry, Method::GET, &path, &[("range", "bytes=400000-,7-8")]).await;
    assert_eq!((one.status().as_u16(), header(&one, "content-range")), (206, "bytes 7-8/300000"));
    let none = ask(&registry, Method::GET, &path, &[("range", "bytes=300000-,400000-")]).await;
    assert_eq!(problem(none).await, (416, "RANGE_INVALID".into()));

    let many =
        |count: usize| (0..count).map(|n| format!("{}-{}", 9 * n, 9 * n + 4)).collect::<Vec<_>>().join(",");
    let asked = ask(&registry, Method::GET, &path, &[("range", &format!("bytes={}", many(1024)))]).await;
    let found = parts(asked).await.unwrap();
    assert_eq!((found.len(), &found[1023]), (1024, &of(9 * 1023, 9 * 1023 + 4)));
    for range in [many(1025), "0-,0-".into(), "0-9,x".into()] {
        let whole = ask(&registry, Method::GET, &path, &[("range", &format!("bytes={range}"))]).await;
        assert_eq!((whole.status().as_u16(), header(&whole, "content-length")), (200, "300000"));
    }
}

#[tokio::test]
async fn a_part_that_cannot_be_read_breaks_the_reply_off() {
    let registry = Registry::start().await;
    let content = vec![1; 300_000];
    let digest = registry.push_blob("a", &content).await;
    let path = format!("/v2/a/blobs/{digest}");
    let range = [("range", "bytes=0-99999,200000-200009")];
    assert_eq!(parts(ask(&registry, Method::GET, &path, &range).await).await.unwrap().len(), 2);
    registry.blobs.corrupt(&digest, Some(vec![2; 300_000].into()));
    // If the whole body is there at once the connection may be closed before the status is sent.
    let (name, value) = range[0];
    if let Ok(broken) = registry.request(Method::GET, &path).header(name, value).send().await {
        assert_eq!(parts(broken).await, None);
    }
    registry.blobs.corrupt(&digest, None);
    assert_eq!(problem(ask(&registry, Method::GET, &path, &range).await).await.0, 503);
}

#[tokio::test]
async fn a_blob_of_nothing_has_no_part() {
    let registry = Registry::start().await;
    let path = format!("/v2/a/blobs/{}", registry.push_blob("a", b"").await);
    for range in ["bytes=0-", "bytes=0-0", "bytes=-1", "bytes=-0"] {
        let response = ask(&registry, Method::GET, &path, &[("range", range)]).await;
        assert_eq!(header(&response, "content-range"), "bytes */0", "{range}");
        assert_eq!(problem(response).await, (416, "RANGE_INVALID".into()), "{range}");
    }
    let whole = ask(&registry, Method::GET, &path, &[]).await;
    assert_eq!((whole.status().as_u16(), header(&whole, "content-length")), (200, "0"));
}

#[tokio::test]
async fn a_head_has_no_parts() {
    let registry = Registry::start().await;
    let path = format!("/v2/a/blobs/{}", registry.push_blob("a", b"0123456789").await);
    for range in ["bytes=2-3", "bytes=20-30", "x"] {
        let head = ask(&registry, Method::HEAD, &path, &[("range", range)]).await;
        assert_eq!((head.status().as_u16(), header(&head, "content-length")), (200, "10"), "{range}");
        assert_eq!((header(&head, "content-range"), header(&head, "accept-ranges")), ("", "bytes"));
    }
}

#[tokio::test]
async fn a_part_is_of_the_content_that_the_client_has() {
    let registry = Registry::start().await;
    let digest = registry.push_blob("a", b"0123456789").await;
    let path = format!("/v2/a/blobs/{digest}");
    let tag = header(&ask(&registry, Method::HEAD, &path, &[]).await, "etag").to_owned();
    assert_eq!(tag, format!("\"{digest}\""));
    let conditional = async |value: &str| {
        let response =
            ask(&registry, Method::GET, &path, &[("range", "bytes=2-3"), ("if-range", value)]).await;
        (response.status().as_u16(), response.text().await.unwrap())
    };
    assert_eq!(conditional(&tag).await, (206, "23".into()));
    for other in ["\"x\"", &format!("W/{tag}"), "Sat, 01 Jan 2022 00:00:00 GMT", ""] {
        assert_eq!(conditional(other).await, (200, "0123456789".into()), "{other:?}");
    }
}

#[tokio::test]
async fn a_manifest_is_sent_whole() {
    let registry = Registry::start().await;
    let text = registry.push_image("a", "v1", "layer").await;
    for path in
        ["/v2/a/manifests/v1".to_owned(), format!("/v2/a/manifests/{}", Digest::sha256(text.as_bytes()))]
    {
        for range in ["bytes=0-9", "bytes=999999-", "bytes=-1"] {
            let whole = ask(&registry, Method::GET, &path, &[("range", range)]).await;
            assert_eq!((whole.status().as_u16(), header(&whole, "accept-ranges")), (200, ""), "{range}");
            assert_eq!(whole.text().await.unwrap(), text);
        }
    }
}
