//! Runs the source against scripted responses. It is opened again before each request, as after a kill.

mod ties;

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

/// Returns the records of two rounds. The second one has a further record.
fn after_cursor(first: &str, second: &str) -> Result<Vec<String>, Error> {
    let (first, second) = (format!(r#"{{"id":{first}}}"#), format!(r#"{{"id":{second}}}"#));
    Ok(run(&GREATEST_ID, &[ok(&format!("[{first}]")), ok(&format!("[{second},{first}]"))])?.records)
}

#[test]
fn numbers_and_times_are_ordered_by_value_however_they_are_written() {
    for (less, greater) in [
        ("9", "10"),
        ("-2", "-1.5"),
        ("-0.0", "1e-30"),
        ("1.25", "1.3"),
        ("1.7672256E9", "1.767225601E9"),
        ("9999999.0", "1.0E7"),
        ("9e2", "1e+3"),
        ("0.0000000001", "0.0000000002"),
        ("999999999999999999999999999999999", "1000000000000000000000000000000000"),
        (r#""9.5E8""#, r#""1.7672256E9""#),
        (r#""9""#, "10"),
        (r#""2024-05-01T10:00:00Z""#, r#""2024-05-01T10:00:00.5Z""#),
        (r#""2024-05-01T10:00Z""#, r#""2024-05-01T10:00:01Z""#),
        (r#""2024-10-27T02:30:00+02:00""#, r#""2024-10-27T02:10:00+0100""#),
        (r#""2024-10-27T02:30+02:00[Europe/Paris]""#, r#""2024-10-27T02:10+01:00[Europe/Paris]""#),
        (r#""2024-10-27 02:30:00 +0200""#, r#""2024-10-27 01:10:00 UTC""#),
        (r#""2024-03-01T00:30:00+01""#, r#""2024-02-29 23:45:00""#),
        (r#""2024-01-01T00:30:00Z""#, r#""2023-12-31T20:00:00-05:00""#),
        (r#""2024-01-01T00:30:00+01:00""#, r#""2024-01-01""#),
        (r#""Wed, 31 Dec 2025 23:00:00 GMT""#, r#""Thu, 01 Jan 2026 00:00:00 +0000""#),
        (r#""01HZ""#, r#""01J0""#),
        (r#""6512345e9""#, r#""6512346e1""#),
        (r#""65123459""#, r#""6512345a""#),
        (r#""2024-05-01T10:00:üü""#, r#""2024-05-01T10:00:üüü""#),
    ] {
        assert_eq!(after_cursor(less, greater).map(|it| it.len()), Ok(2), "{less} {greater}");
        assert_eq!(after_cursor(greater, less).map(|it| it.len()), Ok(1), "{greater} {less}");
    }
}

#[test]
fn cursors_whose_order_is_in_doubt_stop_the_task() {
    for (first, second) in [
        (r#""evt_9""#, r#""evt_10""#),
        (r#""evt_10""#, r#""evt_9""#),
        (r#""1700000000000-9""#, r#""1700000000000-10""#),
        (r#"{"seq":9}"#, r#"{"seq":10}"#),
        (r#""12/31/2025""#, r#""01/01/2026""#),
        (r#""31.12.2025 10:00""#, r#""01.01.2026 10:00""#),
        (r#""Dec 31, 2025""#, r#""Apr 01, 2026""#),
        (r#""Wed Dec 31 23:00:00 +0000 2025""#, r#""Thu Jan 01 00:00:00 +0000 2026""#),
        (r#""2026-01-01 11:00:00 AM""#, r#""2026-01-01 01:00:00 PM""#),
        (r#""2026-01-01T00:00:00Z""#, "1767225601"),
    ] {
        let error = after_cursor(first, second).expect_err(second);
        assert!(!error.retriable && error.reason.contains("`cursor.mode`"), "{error}");
    }
}

#[test]
fn an_initial_cursor_of_another_kind_is_before_the_records() {
    let settings = [&GREATEST_ID[..], &[("cursor.initial", "0")]].concat();
    assert_eq!(run(&settings, &[ok(r#"[{"id":"2026-01-01T00:00:00Z"}]"#)]).unwrap().records.len(), 1);
}

#[test]
fn a_further_record_among_very_many_with_one_cursor_is_not_left_out_silently() {
    let settings = [&GREATEST_ID[..], &[("pagination", "link-header")]].concat();
    let body = |numbers: std::ops::Range<u32>| {
        format!("[{}]", Vec::from_iter(numbers.map(|n| format!(r#"{{"id":5,"n":{n}}}"#))).join(","))
    };
    let round = |count| [response(200, &[("link", "<?p=2>; rel=next")], &body(0..300)), ok(&body(300..count))];
    assert_eq!(run(&settings, &[round(600), round(600), round(600)].concat()).unwrap().records.len(), 600);
    let error = run(&settings, &[round(600), round(601)].concat()).unwrap_err();
    assert!(!error.retriable && error.reason.contains("more records with the cursor \"5\" than the 600"), "{error}");
}

#[test]
fn a_success_that_is_not_the_whole_page_is_not_taken_for_it() {
    let error = |settings, response| run(settings, &[response]).unwrap_err();
    assert!(error(&[], response(202, &[], r#"{"status":"pending"}"#)).retriable);
    assert!(error(&[], response(206, &[("content-range", "items 0-1/9")], "[1,2]")).reason.contains("`pagination`"));
    let lines = [("http.response.format", "json-lines")];
    assert!(error(&lines, response(200, &[("content-encoding", "gzip")], "1")).reason.contains("gzip"));
    let paged = [("pagination", "offset"), ("pagination.parameter", "o")];
    assert!(!error(&paged, response(206, &[("content-range", "bytes 0-1/9")], "[]")).retriable);
    assert_eq!(run(&paged, &[response(206, &[("content-range", "0-1/9")], "[1,2]")]).unwrap().records, ["1", "2"]);
    assert_eq!(run(&[], &[response(202, &[], "[1]")]).unwrap().records, ["1"]);
    assert_eq!(run(&GREATEST_ID, &[response(206, &[], r#"[{"id":1}]"#)]).unwrap().records.len(), 1);
    assert_eq!(sent(&run(&[], &[ok("[]")]).unwrap(), "accept-encoding"), [true]);
}

#[test]
fn an_etag_is_not_sent_to_another_target_of_a_redirect() {
    let round = |target| [response(302, &[("location", target)], ""), response(200, &[("etag", "\"1\"")], "[]")];
    let history = run(&[], &[round("/a?signature=1"), round("/a?signature=2"), round("/b")].concat()).unwrap();
    assert_eq!(sent(&history, "if-none-match"), [false, false, false, true, false, false]);
}
