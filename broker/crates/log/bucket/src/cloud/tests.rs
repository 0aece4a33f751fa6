//! The requests to each provider and the meaning of its answers, without a socket; and the transport, on loopback.

mod gateways;

use super::Cloud;
use super::transport::Transport;
use crate::Condition::{Absent, Unchanged};
use crate::tests::{listed, put};
use crate::{Store, StoreError, Version};
use async_trait::async_trait;
use bytes::Bytes;
use http_body_util::BodyExt;
use millrace_config::bucket::{CloudOptions, CloudUrl, Credentials};
use millrace_config::kafka_keys::TlsSettings;
use millrace_http_client::{Request, Response, Stream};
use millrace_metadata::security::Hidden;
use millrace_model::lock;
use millrace_tls::{Authority, Endpoint, Material, Role, Socket, Validity};
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::azure::{AzureAccessKey, AzureAuthorizer, AzureCredential};
use object_store::client::{
    HttpClient, HttpError, HttpRequest, HttpRequestBody, HttpResponse, HttpResponseBody, HttpService,
};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

const S3: &str = "s3://b/p";
const AZURE: &str = "az://b/p";
const GOOGLE: &str = "gs://b/p";
const MOCK: &str = "https://store.test";
const MODIFIED: &str = "Thu, 01 Jan 2026 00:00:00 GMT";

fn tls(keys: &[(&str, &str)]) -> TlsSettings {
    let properties = keys.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect();
    TlsSettings::from_properties(&properties).unwrap()
}

pub(crate) fn options(url: &str, endpoint: &str, credentials: Credentials) -> CloudOptions {
    CloudOptions {
        url: CloudUrl::parse(url).unwrap(),
        endpoint: Some(endpoint.parse().unwrap()),
        region: None,
        account: Some("dummy".to_owned()),
        credentials,
        kms_key: None,
        tls: tls(&[]),
        is_virtual_host: false,
        proxy: None,
    }
}

pub(crate) fn access_key(secret: &str) -> Credentials {
    Credentials::AccessKey { id: "dummy".to_owned(), secret: Hidden(secret.into()), session_token: None }
}

pub(crate) async fn create_container(options: &CloudOptions, key: &str) {
    let url = format!("{}/{}?restype=container", options.endpoint.as_ref().unwrap(), options.url.bucket);
    let mut request = Request::put(url).header("content-length", "0").body(HttpRequestBody::empty()).unwrap();
    let key = AzureCredential::AccessKey(AzureAccessKey::try_new(key).unwrap());
    AzureAuthorizer::new(&key, "dummy").try_authorize(&mut request).unwrap();
    assert_eq!(Transport::new(options).unwrap().call(request).await.unwrap().status().as_u16(), 201);
}

/// Creates the bucket of a store with the API of S3. Each object gets a lock for a day.
pub(crate) async fn create_locked_bucket(options: &CloudOptions, secret: &str) {
    const RULE: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>\
        <Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>";
    let key = AwsCredential { key_id: "dummy".to_owned(), secret_key: secret.to_owned(), token: None };
    for (query, body) in [("", ""), ("?object-lock=", RULE)] {
        let url = format!("{}/{}{query}", options.endpoint.as_ref().unwrap(), options.url.bucket);
        let request = Request::put(url).header("x-amz-bucket-object-lock-enabled", "true");
        let request = request.header("content-length", body.len());
        let mut request = request.body(HttpRequestBody::from(Bytes::from_static(body.as_bytes()))).unwrap();
        AwsAuthorizer::new(&key, "s3", "us-east-1").try_authorize(&mut request, None).unwrap();
        assert_eq!(Transport::new(options).unwrap().call(request).await.unwrap().status().as_u16(), 200);
    }
}

/// Changes the first byte of every other upload, after it has got its checksum.
#[derive(Debug)]
struct Flipping {
    transport: Transport,
    uploads: Arc<AtomicUsize>,
}

#[async_trait]
impl HttpService for Flipping {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, mut body) = request.into_parts();
        if head.method == "PUT" && self.uploads.fetch_add(1, Ordering::Relaxed).is_multiple_of(2) {
            let mut bytes = body.collect().await?.to_bytes().to_vec();
            bytes[0] ^= 1;
            body = HttpRequestBody::from(Bytes::from(bytes));
        }
        self.transport.call(HttpRequest::from_parts(head, body)).await
    }
}

/// Checks that a store refuses a damaged upload, and that it is repeated. MinIO gets another checksum with the second one.
pub(crate) async fn check_damaged_uploads(options: &CloudOptions) {
    let uploads = Arc::new(AtomicUsize::new(0));
    let flipping = Flipping { transport: Transport::new(options).unwrap(), uploads: Arc::clone(&uploads) };
    let store = Cloud::with_client(options, HttpClient::new(flipping)).unwrap();
    for key in ["damaged/first", "damaged/second"] {
        put(&store, key, "intact", Absent).await.unwrap();
        assert_eq!(store.get(key, None).await.unwrap().bytes, "intact");
    }
    assert_eq!(uploads.load(Ordering::Relaxed), 4);
}

fn mocked(url: &str) -> CloudOptions {
    let account = r#"{"private_key": "", "private_key_id": "", "client_email": "", "disable_oauth": true}"#;
    let credentials = match url {
        S3 => access_key("secret"),
        AZURE => Credentials::AccountKey(Hidden("a2V5".into())),
        _ => Credentials::ServiceAccount(Hidden(account.into())),
    };
    options(url, MOCK, credentials)
}

/// Answers with a list of statuses and bodies, and records the requests.
#[derive(Clone, Debug, Default)]
struct Script {
    answers: Arc<Mutex<VecDeque<(u16, String)>>>,
    /// The `Content-Range` of each answer, from the first one on. The others have none.
    ranges: Arc<Mutex<VecDeque<&'static str>>>,
    /// Headers of all answers, which replace the usual ones. An empty one is removed.
    headers: Arc<Mutex<Vec<(&'static str, &'static str)>>>,
    requests: Arc<Mutex<Vec<HttpRequest>>>,
}

#[async_trait]
impl HttpService for Script {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        lock(&self.requests).push(request);
        let (status, body) = lock(&self.answers).pop_front().expect("the script has another answer");
        let head = Response::builder().status(status).header("etag", "\"tag\"").header("x-goog-generation", "7");
        let mut head = head.header("content-length", body.len()).header("last-modified", MODIFIED);
        if let Some(range) = lock(&self.ranges).pop_front().filter(|range| !range.is_empty()) {
            head = head.header("content-range", range);
        }
        // Only the answer to a batch of deletions needs its type.
        let head = head.header("content-type", "multipart/mixed; boundary=b");
        let mut response = head.body(HttpResponseBody::from(body)).unwrap();
        for &(name, value) in lock(&self.headers).iter() {
            response.headers_mut().remove(name);
            if !value.is_empty() {
                response.headers_mut().insert(name, value.parse().unwrap());
            }
        }
        Ok(response)
    }
}

impl Script {
    fn start(options: &CloudOptions, answers: &[(u16, &str)]) -> (Self, Cloud) {
        let script = Self::default();
        lock(&script.answers).extend(answers.iter().map(|&(status, body)| (status, body.to_owned())));
        let store = Cloud::with_client(options, HttpClient::new(script.clone())).unwrap();
        (script, store)
    }

    fn urls(&self) -> Vec<String> {
        lock(&self.requests).iter().map(|request| format!("{} {}", request.method(), request.uri())).collect()
    }

    /// Returns a header of the last request.
    fn header(&self, name: &str) -> String {
        lock(&self.requests).last().unwrap().headers()[name].to_str().unwrap().to_owned()
    }
}

fn error(code: &str) -> String {
    format!("<Error><Code>{code}</Code><Message>Why.\nId</Message><CanonicalRequest>token</CanonicalRequest></Error>")
}

#[tokio::test]
async fn a_write_has_its_condition_and_its_kms_key_and_goes_only_to_the_store() {
    let (script, store) = Script::start(&CloudOptions { kms_key: Some("kms".to_owned()), ..mocked(S3) }, &[(200, "")]);
    put(&store, "a/b", "x", Absent).await.unwrap();
    assert_eq!(script.urls(), ["PUT https://store.test/b/p/a/b"]);
    let names = ["if-none-match", "x-amz-content-sha256", "x-amz-server-side-encryption-aws-kms-key-id"];
    assert_eq!(names.map(|name| script.header(name)), ["*", "UNSIGNED-PAYLOAD", "kms"]);

    let google = CloudOptions { kms_key: Some("kms".to_owned()), ..mocked(GOOGLE) };
    let (script, store) = Script::start(&google, &[(200, ""); 2]);
    let version = put(&store, "head", "x", Absent).await.unwrap();
    assert_eq!(script.header("x-goog-if-generation-match"), "0");
    put(&store, "head", "y", Unchanged(version)).await.unwrap();
    let names = ["x-goog-if-generation-match", "x-goog-encryption-kms-key-name"];
    assert_eq!(names.map(|name| script.header(name)), ["7", "kms"]);
    assert_eq!(script.urls(), ["PUT https://store.test/b/p%2Fhead"; 2]);

    let (script, store) = Script::start(&mocked(AZURE), &[(201, ""); 2]);
    let version = put(&store, "head", "x", Absent).await.unwrap();
    put(&store, "head", "y", Unchanged(version)).await.unwrap();
    assert_eq!(script.header("if-match"), "\"tag\"");
    assert_eq!(script.urls(), ["PUT https://store.test/b/p/head"; 2]);
}

#[tokio::test(start_paused = true)]
async fn only_an_object_that_exists_is_a_conflict_and_only_temporary_failures_are_repeated() {
    let unavailable = |text: &str| StoreError::Unavailable(format!("{text}: Why"));
    let denied = |text: &str| StoreError::Denied(format!("{text}: Why"));
    for (url, status, code, expected) in [
        (S3, 412, "PreconditionFailed", StoreError::Conflict),
        (GOOGLE, 412, "PreconditionFailed", StoreError::Conflict),
        (AZURE, 409, "BlobAlreadyExists", StoreError::Conflict),
        (S3, 409, "ConditionalRequestConflict", unavailable("409 Conflict (ConditionalRequestConflict)")),
        (AZURE, 409, "ContainerBeingDeleted", unavailable("409 Conflict (ContainerBeingDeleted)")),
        (AZURE, 412, "ConditionNotMet", StoreError::Conflict),
        (AZURE, 412, "LeaseIdMissing", denied("412 Precondition Failed (LeaseIdMissing)")),
        (AZURE, 409, "BlobImmutableDueToPolicy", denied("409 Conflict (BlobImmutableDueToPolicy)")),
        (GOOGLE, 429, "SlowDown", unavailable("429 Too Many Requests (SlowDown)")),
        (GOOGLE, 404, "NoSuchBucket", denied("404 Not Found (NoSuchBucket)")),
        (GOOGLE, 400, "CloudKmsDisabledKey", denied("400 Bad Request (CloudKmsDisabledKey)")),
        (S3, 400, "KMS.ThrottlingException", unavailable("400 Bad Request (KMS.ThrottlingException)")),
        (S3, 503, "SlowDown", unavailable("503 Service Unavailable (SlowDown)")),
        (S3, 400, "RequestTimeout", unavailable("400 Bad Request (RequestTimeout)")),
        (S3, 400, "BadDigest", unavailable("400 Bad Request (BadDigest)")),
        (S3, 400, "XAmzContentChecksumMismatch", unavailable("400 Bad Request (XAmzContentChecksumMismatch)")),
        (GOOGLE, 400, "BadDigest", unavailable("400 Bad Request (BadDigest)")),
        (GOOGLE, 400, "CrcMismatch", unavailable("400 Bad Request (CrcMismatch)")),
        (AZURE, 400, "Md5Mismatch", unavailable("400 Bad Request (Md5Mismatch)")),
        (S3, 400, "ExpiredToken", denied("400 Bad Request (ExpiredToken)")),
        (S3, 403, "SignatureDoesNotMatch", denied("403 Forbidden (SignatureDoesNotMatch)")),
        (S3, 404, "NoSuchBucket", denied("404 Not Found (NoSuchBucket)")),
        (S3, 501, "NotImplemented", denied("501 Not Implemented (NotImplemented)")),
    ] {
        let (script, store) = Script::start(&mocked(url), &[(status, error(code).as_str()); 3]);
        let attempts = if matches!(expected, StoreError::Unavailable(_)) { 3 } else { 1 };
        assert_eq!((put(&store, "a", "x", Absent).await, script.urls().len()), (Err(expected), attempts));
    }
    let (_, store) = Script::start(&mocked(S3), &[(409, ""), (503, ""), (200, "")]);
    put(&store, "a", "x", Absent).await.unwrap();
    let (_, store) = Script::start(&mocked(S3), &[(301, "")]);
    assert!(matches!(put(&store, "a", "x", Absent).await, Err(StoreError::Denied(it)) if it.contains("region")));
}

#[tokio::test(start_paused = true)]
async fn an_object_is_replaced_by_the_version_of_its_read_and_only_a_failed_condition_is_a_conflict() {
    let amazon = CloudOptions { endpoint: None, kms_key: Some("kms".to_owned()), ..mocked(S3) };
    let (changed, missing, racing) = (error("Failed"), error("NoSuchKey"), error("ConditionalRequestConflict"));
    for (options, condition, version) in [
        (amazon, "if-match", "\"tag\""),
        (mocked(AZURE), "if-match", "\"tag\""),
        (mocked(GOOGLE), "x-goog-if-generation-match", "7"),
    ] {
        let answers = [(200, "x"), (412, changed.as_str()), (404, missing.as_str()), (409, racing.as_str()), (200, "")];
        let (script, store) = Script::start(&options, &answers);
        let read = Unchanged(store.get("head", None).await.unwrap().version);
        // S3 refuses a read that names a KMS key.
        assert!(!lock(&script.requests)[0].headers().contains_key("x-amz-server-side-encryption"));
        for _ in 0..2 {
            assert_eq!(put(&store, "head", "y", read.clone()).await, Err(StoreError::Conflict));
        }
        put(&store, "head", "y", read).await.unwrap();
        assert_eq!((script.header(condition).as_str(), script.urls().len()), (version, 5));
    }
}

#[tokio::test(start_paused = true)]
async fn a_range_that_passes_the_end_of_its_object_is_short_however_the_store_answers() {
    let (invalid, size) = (error("InvalidRange"), (200, "abc"));
    for url in [S3, AZURE, GOOGLE] {
        for (range, answers, ranges, expected) in [
            (3..4, vec![(416, invalid.as_str())], vec![], ""),
            (3..4, vec![(400, invalid.as_str())], vec![], ""),
            (3..4, vec![(416, ""), size], vec![], ""),
            (1..9, vec![(206, "bc")], vec!["bytes 1-2/3"], "bc"),
            (1..3, vec![(206, "b"), size, (206, "bc")], vec!["bytes 1-2/3", "", "bytes 1-2/3"], "bc"),
            (3..4, vec![(206, ""), size], vec!["bytes 3-2/3"], ""),
            (0..1, vec![(206, ""), (200, "")], vec!["bytes 0--1/0"], ""),
            (0..1, vec![(200, ""), (200, "")], vec![], ""),
            (5..9, vec![(200, "abc"), size], vec![], ""),
            (0..9, vec![(200, "abc"), size, (200, "abc")], vec![], "abc"),
            (1..9, vec![(206, "bc"), size, (206, "bc")], vec!["bytes 1-8/3", "", "bytes 1-2/3"], "bc"),
        ] {
            let (script, store) = Script::start(&mocked(url), &answers);
            lock(&script.ranges).extend(ranges);
            let read = store.get("a", Some(range)).await.map(|object| object.bytes);
            assert_eq!((read, script.urls().len()), (Ok(Bytes::from(expected)), answers.len()), "{url}: {answers:?}");
        }
        let (_, store) = Script::start(&mocked(url), &[size; 9]);
        let ignored = store.get("a", Some(1..2)).await;
        assert!(matches!(ignored, Err(StoreError::Unavailable(_))), "a store without ranges: {ignored:?}");
    }
}

#[tokio::test]
async fn an_object_in_an_archive_class_is_no_outage_and_a_forbidden_one_is_not_missing() {
    for (url, status, code) in [(S3, 403, "InvalidObjectState"), (AZURE, 409, "BlobArchived")] {
        let (_, store) = Script::start(&mocked(url), &[(status, error(code).as_str())]);
        assert_eq!(store.get("a", Some(0..1)).await.unwrap_err(), StoreError::Frozen);
    }
    let refusal = "<Error><Code>AccessDenied</Code><Message>Access denied.</Message>\
        <Details>a@b does not have storage.objects.get access.</Details></Error>";
    let (_, store) = Script::start(&mocked(GOOGLE), &[(403, refusal)]);
    let expected = "403 Forbidden (AccessDenied): a@b does not have storage.objects.get access";
    assert_eq!(store.get("a", None).await.unwrap_err(), StoreError::Denied(expected.to_owned()));
}

#[tokio::test(start_paused = true)]
async fn a_deletion_needs_no_request_for_several_objects_except_in_azure() {
    for (url, request) in [(S3, "DELETE https://store.test/b/p/a"), (GOOGLE, "DELETE https://store.test/b/p%2Fa")] {
        let (script, store) = Script::start(&mocked(url), &[(204, ""), (404, error("NoSuchKey").as_str())]);
        assert_eq!([store.delete("a").await, store.delete("a").await], [Ok(()), Ok(())]);
        assert_eq!(script.urls(), [request; 2]);
    }
    for (status, expected) in [(202, "done"), (404, "done"), (401, "denied"), (409, "denied"), (503, "unavailable")] {
        let batch = format!("--b\r\nContent-ID: 0\r\n\r\nHTTP/1.1 {status} Why\r\n\r\n--b--");
        let (_, store) = Script::start(&mocked(AZURE), &[(202, batch.as_str()); 3]);
        let found = match store.delete("a").await {
            Ok(()) => "done",
            Err(StoreError::Denied(_)) => "denied",
            Err(_) => "unavailable",
        };
        assert_eq!(found, expected, "{status}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_attempt_of_a_throttled_write_comes_a_second_after_the_first() {
    let (_, store) = Script::start(&mocked(GOOGLE), &[(429, ""), (429, ""), (200, "")]);
    let began = tokio::time::Instant::now();
    put(&store, "head", "x", Absent).await.unwrap();
    assert!(began.elapsed().as_secs() >= 1);
}

#[tokio::test]
async fn a_missing_bucket_is_no_missing_object_and_a_missing_object_has_no_version() {
    let (no_key, no_bucket) = (error("NoSuchKey"), error("NoSuchBucket"));
    let (no_key, no_bucket) = ((404, no_key.as_str()), (404, no_bucket.as_str()));
    let beyond = error("InvalidRange");
    let answers = [no_key, no_key, no_bucket, no_bucket, (416, beyond.as_str()), no_key];
    let (script, store) = Script::start(&mocked(S3), &answers);
    assert_eq!(store.get("a", None).await.unwrap_err(), StoreError::NotFound);
    assert_eq!(store.delete("a").await, Ok(()));
    assert!(matches!(store.get("a", None).await, Err(StoreError::Denied(_))));
    assert!(matches!(store.delete("a").await, Err(StoreError::Denied(_))));
    assert!(store.get("a", Some(9..10)).await.unwrap().bytes.is_empty());

    let version = Version { tag: Some("\"tag\"".to_owned()), generation: None };
    assert_eq!(put(&store, "a", "x", Unchanged(version)).await, Err(StoreError::Conflict));
    assert!(script.urls().iter().all(|url| !url.starts_with("PUT")));
}

#[tokio::test]
async fn a_listing_skips_pages_without_a_new_object() {
    let page = |keys: &[&str], next: &str| {
        let time = "<LastModified>2026-01-01T00:00:00Z</LastModified>";
        let objects = keys.iter().map(|key| format!("<Contents><Key>{key}</Key><Size>1</Size>{time}</Contents>"));
        format!("<ListBucketResult>{}{next}</ListBucketResult>", Vec::from_iter(objects).concat())
    };
    let more = "<NextContinuationToken>next</NextContinuationToken>";
    let pages = [page(&[], more), page(&["p/parts/", "p/parts/1"], more), page(&["p/parts/2", "p/parts/3"], more)];
    for url in [S3, GOOGLE] {
        let (script, store) = Script::start(&mocked(url), &pages.each_ref().map(|page| (200, page.as_str())));
        assert_eq!(listed(&store, "parts", Some("parts/2")).await, ["parts/3"]);
        assert!(script.urls()[0].contains("start-after=p%2Fparts%2F2"), "{:?}", script.urls());
        assert!(script.urls()[2].contains("continuation-token=next"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_workload_gets_its_token_where_its_variables_say_and_a_refusal_is_no_missing_object() {
    let variables = [("AWS_EC2_METADATA_SERVICE_ENDPOINT", "https://identity.test/".to_owned())];
    let workload = options(S3, MOCK, Credentials::Workload(variables.into()));
    let key = r#"{"AccessKeyId": "a", "SecretAccessKey": "b", "Token": "c", "Expiration": "2999-01-01T00:00:00Z"}"#;
    let answers = [(404, ""), (404, ""), (404, ""), (200, "t"), (200, "role"), (200, key), (200, "")];
    let (script, store) = Script::start(&workload, &answers);
    assert!(matches!(store.get("a", None).await, Err(StoreError::Unavailable(_))));
    put(&store, "a", "x", Absent).await.unwrap();
    assert_eq!(script.urls()[3], "PUT https://identity.test/latest/api/token");
    assert_eq!(script.header("x-amz-security-token"), "c");
}

#[test]
fn wrong_credentials_are_refused_without_being_shown() {
    let secret = || Hidden("\"hunter2\"".into());
    for (url, credentials) in [
        (AZURE, Credentials::AccountKey(secret())),
        (AZURE, Credentials::SasToken(secret())),
        (GOOGLE, Credentials::ServiceAccount(secret())),
        (S3, Credentials::AccountKey(secret())),
        (AZURE, access_key("hunter2")),
        (GOOGLE, access_key("hunter2")),
    ] {
        let refusal = Cloud::with_client(&options(url, MOCK, credentials), HttpClient::new(Script::default()));
        assert!(!format!("{0} {0:?}", refusal.unwrap_err()).contains("hunter2"));
    }
}

/// Answers two requests with the status 200, and then closes the connection.
async fn answer_twice(stream: impl Stream) {
    let mut stream = BufReader::new(stream);
    for _ in 0..2 {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if stream.read_line(&mut head).await.unwrap_or(0) == 0 {
                return;
            }
        }
        assert!(head.starts_with("PUT /b/p/a HTTP/1.1\r\n") && head.contains("\r\nhost: 127.0.0.1:"), "{head}");
        let len = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap().parse().unwrap();
        stream.read_exact(&mut vec![0; len]).await.unwrap();
        stream.write_all(b"HTTP/1.1 200 OK\r\netag: tag\r\ncontent-length: 0\r\n\r\n").await.unwrap();
        stream.flush().await.unwrap();
    }
}

#[tokio::test]
async fn connections_are_kept_and_replaced_and_only_the_configured_authority_is_trusted() {
    let [ours, theirs] = ["ours", "theirs"].map(|name| Authority::new(name, Validity::days(2)).unwrap());
    let keystore = ours.issue("store", &["127.0.0.1"], Validity::days(1)).unwrap().keystore();
    let material = Material::read(&tls(&[("ssl.keystore.certificate.chain", keystore.as_str())])).unwrap();
    let endpoint = Endpoint::new(&material, Role::Clients).unwrap();
    let (listener, connections) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), AtomicUsize::new(0));
    let url = format!("https://{}", listener.local_addr().unwrap());
    let trusting = |authority: &Authority| {
        let tls = tls(&[("ssl.truststore.certificates", authority.certificate())]);
        Cloud::open(&CloudOptions { tls, ..options(S3, &url, access_key("secret")) }).unwrap()
    };
    let server = async {
        while let Ok((socket, _)) = listener.accept().await {
            connections.fetch_add(1, Ordering::Relaxed);
            if let Ok((stream, _)) = endpoint.accept(Socket::new(socket)).await {
                answer_twice(stream).await;
            }
        }
    };
    let client = async {
        let store = trusting(&ours);
        for _ in 0..4 {
            store.put("a", vec![Bytes::from(vec![7; 200_000]); 3], Absent).await.unwrap();
        }
        assert_eq!(connections.load(Ordering::Relaxed), 2);
        put(&trusting(&theirs), "a", "x", Absent).await.unwrap_err().to_string()
    };
    let refusal = tokio::select! {
        biased;
        refusal = client => refusal,
        () = server => panic!("the server cannot accept connections"),
    };
    assert!(refusal.contains("not issued by a trusted authority"), "{refusal}");
}

#[tokio::test]
async fn a_write_that_stalls_fails_and_frees_its_payload() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let store = Cloud::open(&options(S3, &url, access_key("secret"))).unwrap();
    let piece = Bytes::from(vec![0; 1 << 20]);
    let server = async {
        let (mut socket, _) = listener.accept().await.unwrap();
        socket.read_u8().await.unwrap();
        tokio::time::pause();
        socket
    };
    let (_socket, result) = tokio::join!(server, store.put("a", vec![piece.clone(); 64], Absent));
    assert!(matches!(&result, Err(StoreError::Unavailable(it)) if it.ends_with("has stalled for 20s")), "{result:?}");
    // The paused clock advances once the task of the connection has run.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    assert!(piece.is_unique());
}
