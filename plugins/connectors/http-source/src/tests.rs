//! Runs the source against scripted responses. It is opened again before each request, as after a kill.

use super::*;
use millrace::connector::read_config;

const INTERVAL: Duration = Duration::from_secs(60);
const GREATEST_ID: [(&str, &str); 3] =
    [("cursor.mode", "greatest"), ("cursor.json.pointer", "/id"), ("cursor.parameter", "since")];

fn config(settings: &[(&str, &str)]) -> Result<Config, Problem> {
    read_config(config::FIELDS, &[&[("url", "http://api/items"), ("topic", "t")], settings].concat())
}

fn response(status: u16, headers: &[(&str, &str)], body: &str) -> Response {
    let headers = headers.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
    Response { status, headers, body: body.into() }
}

fn ok(body: &str) -> Response {
    response(200, &[], body)
}

#[derive(Debug, Default)]
struct History {
    urls: Vec<String>,
    headers: Vec<Headers>,
    /// Each record as `KEY=VALUE`, or as `VALUE`, or as `!VALUE` if it is rejected.
    records: Vec<String>,
    pauses: Vec<Duration>,
}

fn run(settings: &[(&str, &str)], responses: &[Response]) -> Result<History, Error> {
    assert_eq!(config(settings)?.problems(), []);
    let (mut history, mut saved, mut responses) = (History::default(), Offsets::default(), responses.iter());
    while responses.len() > 0 {
        let mut source =
            HttpSource::open(config(settings)?, &Task { connector: "c".into(), index: 0, count: 1 }, &saved)?;
        let mut polled = Polled::default();
        let mut server = |request: &Request<'_>| {
            history.urls.push(request.url.trim_start_matches("http://api/items").to_owned());
            history.headers.push(request.headers.to_vec());
            Ok(responses.next().unwrap().clone())
        };
        let pause = source.read_page(&mut server, &mut polled)?;
        history.pauses.push(pause);
        polled.save_to(&mut saved);
        for (_, record, rejection) in polled.records() {
            let key = record.key().map_or(String::new(), |key| format!("{}=", String::from_utf8_lossy(key)));
            history.records.push(format!("{}{key}{}", rejection.map_or("", |_| "!"), record.text().unwrap()));
        }
    }
    Ok(history)
}

fn sent(history: &History, header: &str) -> Vec<bool> {
    history.headers.iter().map(|headers| headers.iter().any(|(name, _)| name == header)).collect()
}

#[test]
fn records_keep_their_bytes_and_get_their_keys() {
    let settings = [("http.response.data.json.pointer", "/d"), ("key.json.pointer", "/k")];
    let responses =
        [ok(r#"{"d": [{"k":"a", "n":1.0}, {"k":null}, 3]}"#), ok(r#"{"d": {"k":7}}"#), ok(r#"{"d":null}"#), ok("")];
    assert_eq!(
        run(&settings, &responses).unwrap().records,
        [r#"a={"k":"a", "n":1.0}"#, r#"{"k":null}"#, "!3", r#"7={"k":7}"#]
    );
}

#[test]
fn a_line_that_is_not_json_is_rejected_alone() {
    let history = run(&[("http.response.format", "json-lines")], &[ok("\u{feff}1\r\n\n{\n[2]")]).unwrap();
    assert_eq!(history.records, ["1", "!{", "[2]"]);
}

#[test]
fn the_format_bytes_makes_one_record_of_the_body() {
    assert_eq!(run(&[("http.response.format", "bytes")], &[ok("a\nb\n")]).unwrap().records, ["a\nb\n"]);
}

#[test]
fn the_cursor_moves_only_when_the_round_ends() {
    let settings = [&GREATEST_ID[..], &[("pagination", "page-number"), ("pagination.parameter", "p")]].concat();
    let pages = [r#"[{"id":10},{"id":9}]"#, r#"[{"id":8}]"#, "[]", r#"[{"id":11},{"id":10}]"#];
    let history = run(&settings, &pages.map(ok)).unwrap();
    assert_eq!(history.urls, ["?p=1", "?p=2", "?p=3", "?since=10&p=1"]);
    assert_eq!(history.records, [r#"{"id":10}"#, r#"{"id":9}"#, r#"{"id":8}"#, r#"{"id":11}"#]);
    assert_eq!(history.pauses, [Duration::ZERO, Duration::ZERO, INTERVAL, Duration::ZERO]);
}

#[test]
fn pagination_by_cursor_continues_while_there_are_new_records() {
    let settings = [
        ("url", "http://api/items/${cursor}"),
        ("pagination", "cursor"),
        ("cursor.mode", "last"),
        ("cursor.json.pointer", ""),
        ("cursor.initial", "0"),
    ];
    let history = run(&settings, &[r#"["z","a/b"]"#, "[]"].map(ok)).unwrap();
    assert_eq!((history.urls, history.pauses), (vec!["/0".into(), "/a%2Fb".into()], vec![Duration::ZERO, INTERVAL]));
}

#[test]
fn tokens_lead_through_a_round_and_the_body_has_the_next_cursor() {
    let settings = [
        ("http.response.data.json.pointer", "/d"),
        ("http.response.data.optional", "true"),
        ("pagination", "token"),
        ("pagination.parameter", "t"),
        ("http.next.page.json.pointer", "/next"),
        ("cursor.mode", "body"),
        ("cursor.json.pointer", "/sync"),
        ("cursor.parameter", "s"),
    ];
    let pages = [r#"{"d":[1],"next":"a"}"#, r#"{"next":"b"}"#, r#"{"d":[2],"next":"","sync":"x"}"#, "{}", "{}"];
    assert_eq!(run(&settings, &pages.map(ok)).unwrap().urls, ["", "?t=a", "?t=b", "?s=x", "?s=x"]);
}

#[test]
fn a_page_that_repeats_ends_the_round() {
    let history =
        run(&[("pagination", "offset"), ("pagination.parameter", "o")], &["[1,2]", "[3]", "[3]"].map(ok)).unwrap();
    assert_eq!(history.urls, ["?o=0", "?o=2", "?o=3"]);
    assert_eq!((history.records.len(), history.pauses.last()), (3, Some(&INTERVAL)));
}

#[test]
fn a_cycle_of_pages_ends_at_the_limit() {
    let link = |target| response(200, &[("link", target)], "[]");
    let responses = ["<a>; rel=next", "<b>; rel=next", "<a>; rel=next"].map(link);
    let error = run(&[("pagination", "link-header"), ("pagination.max.pages", "3")], &responses).unwrap_err();
    assert!(!error.retriable && error.reason.contains("`pagination.max.pages`"), "{error}");
}

#[test]
fn another_origin_gets_no_credentials_after_a_link_or_a_redirect() {
    let settings = [("bearer.token", "t"), ("http.secret.header.Key", "k"), ("pagination", "link-header")];
    let responses = [
        response(200, &[("link", "<http://other/2>; rel=next")], "[]"),
        response(200, &[("link", "<http://api/3>; rel=next")], "[]"),
        response(302, &[("location", "http://api:81/3")], ""),
        ok("[]"),
    ];
    let history = run(&settings, &responses).unwrap();
    assert_eq!([sent(&history, "authorization"), sent(&history, "key")], [[true, false, true, false]; 2]);
}

#[test]
fn an_etag_is_sent_only_for_the_url_that_returned_it() {
    let tagged = |body| response(200, &[("etag", "\"1\"")], body);
    let history =
        run(&GREATEST_ID, &[tagged(r#"[{"id":1}]"#), tagged("[]"), response(304, &[], ""), ok("[]")]).unwrap();
    assert_eq!(sent(&history, "if-none-match"), [false, false, true, true]);
}

#[test]
fn only_failures_that_may_pass_are_retried() {
    assert_eq!(run(&[], &[response(429, &[("retry-after", "7")], "")]).unwrap().pauses, [Duration::from_secs(7)]);
    let is_retried = |response| run(&[], &[response]).unwrap_err().retriable;
    assert!(is_retried(response(503, &[], "")) && is_retried(ok("<html>")));
    assert!(!is_retried(response(400, &[], "")) && !is_retried(response(304, &[], "")) && !is_retried(ok("7")));
    assert!(!is_retried(ok(&format!("[{}0]", "0,".repeat(100_000)))));
}

#[test]
fn settings_that_do_not_fit_together_are_refused() {
    for (setting, field) in [
        (("url", "ftp://api/"), "url"),
        (("url", "http://user:password@api/"), "url"),
        (("url", "http://api${cursor}/"), "url"),
        (("key.json.pointer", "id"), "key.json.pointer"),
        (("pagination", "pages"), "pagination"),
        (("pagination", "next-url"), "http.next.page.json.pointer"),
        (("pagination", "offset"), "pagination.parameter"),
        (("pagination", "cursor"), "cursor.parameter"),
        (("cursor.parameter", "since"), "cursor.mode"),
        (("cursor.mode", "greatest"), "cursor.json.pointer"),
        (("request.interval.ms", "0"), "request.interval.ms"),
    ] {
        let problems = config(&[setting]).map_or_else(|problem| vec![problem], |config| config.problems());
        assert_eq!(problems[0].field, field, "{setting:?}");
    }
}
