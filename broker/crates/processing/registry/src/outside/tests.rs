//! The catalog with a registry of fixed answers, and the transport with a server on loopback.

use super::*;
use millrace_config::registries::{RegistrySettings, URL};
use millrace_model::{ProblemSubject, Timestamp, lock};
use millrace_peer::TcpDial;
use millrace_problems::{Code, Problems};
use millrace_schema::{Cached, Catalog, CatalogError, Fetch, Query, SchemaId};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::sleep;

const LATENCY: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
struct Fixed {
    answers: Mutex<BTreeMap<String, Value>>,
    /// The response to all requests.
    failure: Mutex<Option<Reply>>,
    requests: Mutex<Vec<String>>,
}

impl fmt::Display for Fixed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("fixed")
    }
}

impl Transport for Fixed {
    fn send(&self, _method: &'static str, path: String, _body: Vec<u8>) -> Fetch<Reply> {
        let found = lock(&self.answers).get(&path).map(|it| Reply { status: 200, body: it.to_string().into() });
        let absent = Reply { status: 404, body: br#"{"error_code": 40403}"#.into() };
        let reply = lock(&self.failure).clone().or(found).unwrap_or(absent);
        lock(&self.requests).push(path);
        Box::pin(async {
            sleep(LATENCY).await;
            Ok(reply)
        })
    }
}

impl Fixed {
    fn set(&self, path: &str, answer: Value) {
        lock(&self.answers).insert(path.to_owned(), answer);
    }

    fn requests(&self) -> usize {
        std::mem::take(&mut *lock(&self.requests)).len()
    }
}

fn start() -> (Arc<Fixed>, OutsideCatalog, Problems) {
    let (registry, problems) = (Arc::<Fixed>::default(), Problems::default());
    let rest = Arc::new(Rest::new(Arc::<Fixed>::clone(&registry)));
    (
        registry,
        OutsideCatalog::new(rest, None, Some(problems.slot(Code::RegistryUnavailable, ProblemSubject::other("it")))),
        problems,
    )
}

fn of_id(id: i32) -> Query {
    Query::Id { context: ".".into(), id: SchemaId::Number(id) }
}

fn text(id: i32) -> Value {
    json!({"id": id, "schema": "\"string\""})
}

/// Returns a record with a field of each other record, all in the version 1 of subjects with their names.
fn record(name: &str, uses: &[&str]) -> Value {
    let fields: Vec<_> = uses.iter().map(|it| json!({"name": it, "type": it})).collect();
    let references: Vec<_> = uses.iter().map(|it| json!({"name": it, "subject": it, "version": 1})).collect();
    json!({"schema": json!({"type": "record", "name": name, "fields": fields}).to_string(), "references": references})
}

async fn id(catalog: &OutsideCatalog, query: &Query) -> Option<i32> {
    catalog.fetch(query).await.unwrap().map(|found| found.id)
}

#[tokio::test(start_paused = true)]
async fn callers_share_a_request_and_an_id_is_kept_for_ever() {
    let (registry, catalog, _) = start();
    registry.set("/schemas/ids/7", text(7));
    let query = of_id(7);
    assert_eq!(futures::future::join_all((0..20).map(|_| id(&catalog, &query))).await, [Some(7); 20]);
    sleep(Duration::from_secs(86_400)).await;
    assert!(matches!(catalog.cached(&query), Cached::Found(_)));
    assert_eq!(registry.requests(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_absence_is_not_taken_from_a_request_that_began_before_the_call() {
    let ((registry, catalog, _), query) = (start(), of_id(7));
    let later = async {
        sleep(LATENCY / 2).await;
        registry.set("/schemas/ids/7", text(7));
        id(&catalog, &query).await
    };
    assert_eq!(tokio::join!(id(&catalog, &query), later), (None, Some(7)));
    assert_eq!(id(&catalog, &of_id(8)).await, None);
    assert!(matches!(catalog.cached(&of_id(8)), Cached::Absent));
    sleep(Duration::from_secs(5)).await;
    assert!(matches!(catalog.cached(&of_id(8)), Cached::Unknown));
}

#[tokio::test(start_paused = true)]
async fn the_latest_version_expires_unless_the_registry_is_down() {
    let ((registry, catalog, problems), latest) = (start(), Query::Latest { subject: "a/b".into() });
    for (version, wait, expected) in [(1, 0, 1), (2, 4, 1), (2, 1, 2)] {
        registry.set("/subjects/a%2Fb/versions/latest", text(version));
        sleep(Duration::from_secs(wait)).await;
        assert_eq!(id(&catalog, &latest).await, Some(expected));
    }
    for (status, body, cause) in
        [(503, "", "answers 503"), (404, "<html>", "check its URL"), (200, "<html>", "check its URL")]
    {
        *lock(&registry.failure) = Some(Reply { status, body: body.into() });
        sleep(Duration::from_secs(60)).await;
        registry.requests();
        assert_eq!(
            [id(&catalog, &latest).await, id(&catalog, &latest).await, id(&catalog, &of_id(1)).await],
            [2, 2, 1].map(Some)
        );
        assert_eq!(registry.requests(), 1);
        assert!(matches!(catalog.fetch(&of_id(3)).await, Err(CatalogError::Unavailable(_))));
        assert!(problems.list(Timestamp::new(0))[0].cause.contains(cause));
    }
    *lock(&registry.failure) = None;
    assert_eq!((id(&catalog, &of_id(3)).await, problems.list(Timestamp::new(0))), (None, Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn references_are_resolved_in_the_context_of_a_guid() {
    let ((registry, catalog, _), guid) = (start(), "00000000-0000-0000-0000-000000000009");
    registry
        .set(&format!("/schemas/guids/{guid}/ids"), json!([{"context": ".", "id": 1}, {"context": ".eu", "id": 5}]));
    registry.set("/schemas/ids/5?subject=%3A.eu%3A", record("A", &["B", "C"]));
    registry.set("/schemas/ids/5/versions?subject=%3A.eu%3A", json!([{"subject": ":.eu:a", "version": 1}]));
    registry.set("/subjects/%3A.eu%3AB/versions/1?deleted=true", record("B", &["C"]));
    registry.set("/subjects/%3A.eu%3AC/versions/1?deleted=true", record("C", &[]));
    let in_subject =
        |subject: &str| Query::InSubject { subject: subject.into(), id: SchemaId::Guid(guid.parse().unwrap()) };
    let found = catalog.texts(&in_subject(":.eu:a")).await.unwrap().unwrap();
    assert_eq!((found.id, Vec::from_iter(found.references.iter().map(|it| &*it.0))), (5, vec!["C", "B"]));
    assert_eq!([id(&catalog, &in_subject(":.eu:b")).await, id(&catalog, &in_subject(":.us:a")).await], [None; 2]);
}

#[tokio::test(start_paused = true)]
async fn references_in_a_circle_without_end_or_to_nothing_are_refused() {
    let (registry, catalog, problems) = start();
    let set = |name: &str, uses: &[&str]| {
        registry.set(&format!("/subjects/{name}/versions/1?deleted=true"), record(name, uses))
    };
    set("B", &["C"]);
    set("C", &["B"]);
    (0..2000).for_each(|at| set(&format!("N{at}"), &[&format!("N{}", at + 1)]));
    for (at, (first, cause)) in
        (1..).zip([("B", "in a circle"), ("N0", "more than 1000 schemas"), ("X", "does not exist")])
    {
        registry.set(&format!("/schemas/ids/{at}"), record("A", &[first]));
        let refusal = catalog.fetch(&of_id(at)).await.unwrap_err();
        assert!(matches!(&refusal, CatalogError::Refused(text) if text.contains(cause)), "{refusal}");
        assert!(registry.requests() <= 1001);
        assert_eq!((catalog.fetch(&of_id(at)).await.unwrap_err(), registry.requests()), (refusal, 0));
    }
    assert_eq!(problems.list(Timestamp::new(0)), []);
}

#[tokio::test(start_paused = true)]
async fn unknown_ids_do_not_displace_schemas_and_large_schemas_displace_old_ones() {
    let (registry, catalog, _) = start();
    registry.set("/schemas/ids/0", text(0));
    for at in 0..17_000 {
        id(&catalog, &of_id(at)).await;
    }
    assert!(matches!(catalog.cached(&of_id(0)), Cached::Found(_)));
    for at in 1..40 {
        let tags = json!({"tags": {"a": ["b".repeat(1 << 20)]}});
        registry.set(&format!("/schemas/ids/{at}"), json!({"schema": "\"int\"", "metadata": tags}));
        id(&catalog, &of_id(at)).await;
    }
    assert!(matches!([catalog.cached(&of_id(1)), catalog.cached(&of_id(39))], [Cached::Unknown, Cached::Found(_)]));
}

/// Answers one request on each connection with the next response. Returns its URL, and a task with the requests.
async fn serve(responses: Vec<String>) -> (String, tokio::task::JoinHandle<Vec<String>>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/base/", listener.local_addr().unwrap());
    let task = tokio::spawn(async move {
        let mut requests = Vec::new();
        for response in responses {
            let (mut stream, mut request) = (listener.accept().await.unwrap().0, Vec::new());
            while !request.ends_with(b"\r\n\r\n") {
                request.push(stream.read_u8().await.unwrap());
            }
            drop(stream.write_all(response.as_bytes()).await);
            requests.push(String::from_utf8(request).unwrap());
        }
        requests
    });
    (url, task)
}

#[tokio::test]
async fn the_transport_takes_the_next_address_follows_no_redirect_and_shows_no_password() {
    let response = |head: &str, body: &str| format!("HTTP/1.1 {head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    let (broken, _) = serve(vec![String::new(); 4]).await;
    let (url, requests) = serve(vec![
        response("200 OK", "[1]"),
        response("302 Found\r\nlocation: /other", ""),
        response("401 No", r#"{"message": "hunter2 is wrong\u001b"}"#),
        response("200 OK", &" ".repeat(9 << 20)),
    ])
    .await;
    let properties = [(URL.to_owned(), format!("{broken},{url}")), ("basic.auth.user.info".into(), "u:hunter2".into())];
    let mut settings = RegistrySettings::read(&properties.into()).unwrap();
    let rest =
        |settings: &RegistrySettings| Rest::new(Arc::new(Network::new(settings.clone(), Arc::new(TcpDial), None)));
    assert_eq!(rest(&settings).get("/a").await, Ok(Some([1])));
    settings.urls.remove(0);
    let rest = rest(&settings);
    for cause in ["redirects are not followed", "is wrong ; check the credentials", "more than 8388608 bytes"] {
        let error = rest.get::<Value>("/a").await.unwrap_err().to_string();
        assert!(error.contains(cause) && !error.contains("hunter2"), "{error}");
    }
    for request in requests.await.unwrap() {
        assert!(request.starts_with("GET /base/a ") && request.contains("Basic dTpodW50ZXIy"), "{request}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_registry_that_never_answers_costs_its_callers_one_timeout_together() {
    #[derive(Debug)]
    struct Silent;

    impl millrace_peer::Dial for Silent {
        fn dial(
            &self,
            _: &str,
        ) -> futures::future::BoxFuture<'static, std::io::Result<Box<dyn millrace_peer::PeerStream>>> {
            Box::pin(std::future::pending())
        }
    }

    let settings = RegistrySettings::read(&[(URL.to_owned(), "http://registry".to_owned())].into()).unwrap();
    let rest = Rest::new(Arc::new(Network::new(settings, Arc::new(Silent), None)));
    let (catalog, start) = (OutsideCatalog::new(Arc::new(rest), None, None), tokio::time::Instant::now());
    for answer in futures::future::join_all((0..20).map(|_| catalog.fetch(&of_id(1)))).await {
        assert!(answer.unwrap_err().to_string().ends_with("has not answered within 5s"));
    }
    assert_eq!(start.elapsed().as_secs(), 5);
}
