//! The bucket against an in-memory store with the reported behaviors of real ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use http::{Method, StatusCode};
use object_store::ClientOptions;
use object_store::client::{HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService};
use parking_lot::Mutex;

use super::responses::Inspecting;
use super::*;
use crate::backup_dir::BackupDir;

/// Returns the status and code of an error that replaces the normal response.
type Quirk = fn(&HttpRequest, &Store) -> Option<(u16, &'static str)>;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Paging {
    #[default]
    Tokens,
    StartAfter,
    FirstPageOnly,
}

/// A store without bulk deletion. It lists three keys per page, and keeps the folders of deleted objects.
#[derive(Clone, Debug, Default)]
struct Store {
    objects: Arc<Mutex<BTreeMap<String, Bytes>>>,
    /// The method and path of every earlier request.
    requests: Arc<Mutex<Vec<String>>>,
    paging: Paging,
    quirk: Option<Quirk>,
}

impl Store {
    fn with(quirk: Quirk) -> Store {
        Store { quirk: Some(quirk), ..Store::default() }
    }

    fn open(&self, variables: &[(&str, &str)]) -> Bucket {
        let keys = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret")];
        let variables =
            keys.iter().chain(variables).map(|(name, value)| (name.to_string(), value.to_string()));
        let builder = connect::configure(variables, false).unwrap().with_http_connector(self.clone());
        Bucket { url: "b/trow".parse().unwrap(), store: builder.with_bucket_name("b").build().unwrap() }
    }

    fn list(&self, query: &HashMap<String, String>) -> String {
        let after = match self.paging {
            Paging::Tokens => query.get("continuation-token"),
            Paging::StartAfter => query.get("start-after"),
            Paging::FirstPageOnly => None,
        };
        let objects = self.objects.lock();
        let listed =
            objects.iter().filter(|(key, _)| key.starts_with(&query["prefix"]) && Some(*key) > after);
        let (listed, mut xml): (Vec<_>, _) = (listed.collect(), String::new());
        for (key, content) in listed.iter().take(3) {
            let size = content.len();
            let time = "<LastModified>2026-01-01T00:00:00Z</LastModified>";
            xml += &format!("<Contents><Key>{key}</Key><Size>{size}</Size>{time}</Contents>");
        }
        if listed.len() > 3 && self.paging == Paging::Tokens {
            xml += &format!("<NextContinuationToken>{}</NextContinuationToken>", listed[2].0);
        }
        format!("<ListBucketResult><IsTruncated>{}</IsTruncated>{xml}</ListBucketResult>", listed.len() > 3)
    }
}

impl HttpConnector for Store {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Inspecting(HttpClient::new(self.clone()))))
    }
}

#[async_trait]
impl HttpService for Store {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let error = |status, code| (status, format!("<Error><Code>{code}</Code></Error>").into());
        let key = request.uri().path().trim_start_matches("/b/").to_owned();
        let query = url::form_urlencoded::parse(request.uri().query().unwrap_or_default().as_bytes());
        let (query, method): (HashMap<_, _>, _) = (query.into_owned().collect(), request.method().clone());
        let quirk = self.quirk.and_then(|quirk| quirk(&request, self));
        self.requests.lock().push(format!("{method} {key}"));
        let (status, body): (u16, Bytes) = match (quirk, method) {
            (Some((status, code)), _) => error(status, code),
            (_, Method::GET) if query.contains_key("list-type") => (200, self.list(&query).into()),
            (_, Method::GET) => match self.objects.lock().get(&key) {
                Some(content) => (200, content.clone()),
                None => error(404, "NoSuchKey"),
            },
            (_, Method::PUT) => {
                let body =
                    reqwest::Response::from(http::Response::new(reqwest::Body::wrap(request.into_body())));
                let content = body.bytes().await.unwrap();
                self.objects.lock().insert(key, content);
                (200, Bytes::new())
            }
            (_, Method::DELETE) => {
                let mut objects = self.objects.lock();
                objects.insert(format!("{}/", key.rsplit_once('/').unwrap().0), Bytes::new());
                objects.remove(&key).map_or_else(|| error(404, "NoSuchKey"), |_| (204, Bytes::new()))
            }
            _ => error(400, "NotImplemented"),
        };
        let response = http::Response::builder().status(StatusCode::from_u16(status).unwrap());
        Ok(response.header("etag", "1").header("content-length", body.len()).body(body.into()).unwrap())
    }
}

const ENDPOINT: (&str, &str) = ("AWS_ENDPOINT_URL", "https://s3.example.com");

/// Starts the backup with this number, and writes its description.
async fn described(bucket: &Bucket, number: u64) -> Rc<dyn Writer> {
    let (id, writer) = (BackupId(number), bucket.begin(BackupId(number)).await.unwrap());
    let description = serde_json::json!({
        "format": 1, "id": id, "began_at": "", "cluster_id": id, "level": 1, "log_id": 1,
        "metadata": { "digest": Digest::sha256(b""), "size": 0 },
        "repositories": 0, "manifests": 0, "tags": 0, "blobs": 0, "bytes": 0, "lost_blobs": [],
    });
    writer.write(&format!("{number}-x.json"), description.to_string().into()).await.unwrap();
    writer
}

async fn newest(bucket: &Bucket) -> Result<String, String> {
    let selected =
        BackupDir { storage: Rc::new(bucket.clone()) }.select(crate::backup_dir::Wanted::Newest(None)).await;
    selected.map(|selected| selected.name).map_err(|why| why.to_string())
}

async fn add_blobs(bucket: &Bucket, count: u8) -> Vec<Digest> {
    let digests: Vec<Digest> = (0..count).map(|byte| Digest::sha256(&[byte])).collect();
    for digest in &digests {
        bucket.put(&file_name(digest), "x").await.unwrap();
    }
    digests
}

#[tokio::test]
async fn a_finished_backup_is_selected_although_the_store_keeps_the_folder_of_its_marker() {
    let bucket = Store::default().open(&[]);
    described(&bucket, 1).await.finish(Vec::new()).await.unwrap();
    assert_eq!(newest(&bucket).await.unwrap(), "1-x");
    bucket.begin(BackupId(2)).await.unwrap();
    assert!(newest(&bucket).await.unwrap_err().contains("was interrupted"));
}

#[tokio::test]
async fn a_complete_backup_is_selected_although_its_marker_cannot_be_deleted() {
    let store =
        Store::with(|request, _| (request.method() == Method::DELETE).then_some((403, "AccessDenied")));
    let bucket = store.open(&[]);
    described(&bucket, 1).await.finish(Vec::new()).await.unwrap_err();
    assert_eq!(newest(&bucket).await.unwrap(), "1-x");
}

#[tokio::test]
async fn a_prefix_with_only_folders_is_empty() {
    let store = Store::default();
    let bucket = store.open(&[]);
    bucket.put("notes/today", "text").await.unwrap();
    assert!(matches!(bucket.begin(BackupId(1)).await, Err(LayoutError::NotEmpty(_))));
    bucket.store.delete(&bucket.key("notes/today")).await.unwrap();
    assert!(bucket.begin(BackupId(1)).await.is_ok());
}

#[tokio::test]
async fn blobs_are_deleted_singly_even_if_one_is_already_gone() {
    let bucket = Store::default().open(&[]);
    let digests = add_blobs(&bucket, 5).await;
    bucket.remove_blobs(&digests[..1]).await.unwrap();
    bucket.remove_blobs(&digests[..4]).await.unwrap();
    assert_eq!(bucket.blobs().await.unwrap(), HashMap::from([(digests[4], 1)]));
}

#[tokio::test]
async fn a_listing_continues_with_or_without_a_token() {
    for paging in [Paging::Tokens, Paging::StartAfter] {
        let bucket = Store { paging, ..Store::default() }.open(&[]);
        add_blobs(&bucket, 10).await;
        assert_eq!(bucket.blobs().await.unwrap().len(), 10, "{paging:?}");
    }
}

#[tokio::test]
async fn a_listing_that_cannot_continue_never_selects_an_older_backup() {
    let bucket = Store { paging: Paging::FirstPageOnly, ..Store::default() }.open(&[]);
    described(&bucket, 1).await;
    add_blobs(&bucket, 10).await;
    assert_eq!((newest(&bucket).await.unwrap().as_str(), bucket.blobs().await.unwrap().len()), ("1-x", 3));
    described(&bucket, 2).await;
    described(&bucket, 3).await;
    assert!(newest(&bucket).await.unwrap_err().contains("truncates listings"));
}

#[tokio::test]
async fn an_upload_is_repeated_after_a_request_timeout() {
    let store = Store::with(|_, store| store.requests.lock().is_empty().then_some((400, "RequestTimeout")));
    let bucket = store.open(&[]);
    bucket.put("file", "text").await.unwrap();
    assert_eq!(bucket.read("file").await.unwrap(), "text");
}

#[tokio::test]
async fn checksums_are_sent_to_amazon_s3_and_to_other_stores_on_request() {
    let store = Store::with(|request, _| {
        (!request.headers().contains_key("x-amz-checksum-sha256")).then_some((400, "MissingContentMD5"))
    });
    store.open(&[]).put("file", "text").await.unwrap();
    let why = store.open(&[ENDPOINT]).put("file", "text").await.unwrap_err().to_string();
    assert!(why.contains("set AWS_CHECKSUM_ALGORITHM=sha256"), "{why}");
    store.open(&[ENDPOINT, ("AWS_CHECKSUM_ALGORITHM", "sha256")]).put("file", "text").await.unwrap();
}

#[tokio::test]
async fn a_store_that_requires_virtual_hosts_gets_advice_about_them() {
    let quirks: [Quirk; 3] = [
        |_, _| Some((403, "SecondLevelDomainForbidden")),
        |_, _| Some((403, "VirtualHostDomainRequired")),
        |_, _| Some((404, "NoSuchKey")),
    ];
    for quirk in quirks {
        let why = newest(&Store::with(quirk).open(&[ENDPOINT])).await.unwrap_err();
        assert!(why.contains("set AWS_VIRTUAL_HOSTED_STYLE_REQUEST=true"), "{why}");
    }
}
