//! Runs `pagination = "cursor"` against a server whose pages end wherever they are full.

use super::*;

/// A server with records in the order of their cursors.
#[derive(Clone, Copy)]
struct Api<'a> {
    cursors: &'a [&'a str],
    page_size: usize,
    /// Whether it also returns the records that have the requested cursor.
    is_inclusive: bool,
}

impl Api<'_> {
    fn respond(self, url: &str) -> Response {
        let since = url.split_once("since=").map_or(String::new(), |(_, since)| since.replace("%3A", ":"));
        let is_wanted = |(_, at): &(usize, &&str)| **at > since.as_str() || (self.is_inclusive && **at == since);
        let page = self.cursors.iter().enumerate().filter(is_wanted).take(self.page_size);
        ok(&Value::from_iter(page.map(|(n, at)| json!({"n": n, "id": at}))).to_string())
    }

    /// Returns the numbers of the records of three rounds.
    fn read(self, url: &str, mode: &str) -> Result<Vec<u64>, Error> {
        let settings =
            [&GREATEST_ID[1..], &[("cursor.mode", mode), ("pagination", "cursor"), ("topic", "t"), ("url", url)]];
        let task = Task { connector: "c".into(), index: 0, count: 1 };
        let mut source =
            HttpSource::open(read_config(config::FIELDS, &settings.concat())?, &task, &Offsets::default())?;
        let (mut numbers, mut rounds) = (Vec::new(), 0);
        while rounds < 3 {
            let mut polled = Polled::default();
            rounds += usize::from(!source.read_page(&mut |it| Ok(self.respond(it.url)), &mut polled)?.is_zero());
            numbers.extend(polled.records().map(|(_, it, _)| it.json::<Value>().unwrap()["n"].as_u64().unwrap()));
        }
        Ok(numbers)
    }
}

const URLS: [&str; 3] = ["http://api/", "http://api/?per_page=3", "http://api/?limit=1000"];

#[test]
fn a_page_that_is_full_of_one_cursor_stops_the_task() {
    for [tied, later] in [["5", "6"], ["2025-12-31T23:59:59Z", "2026-01-01T00:00:00Z"], ["2024-02-28", "2024-02-29"]] {
        for (url, is_inclusive) in URLS.into_iter().flat_map(|url| [(url, true), (url, false)]) {
            let api = Api { cursors: &[tied, tied, tied, tied, later], page_size: 3, is_inclusive };
            for mode in ["greatest", "last"] {
                let error = api.read(url, mode).expect_err(url);
                let cause = format!("full with 3 records that all have the cursor {tied:?}");
                assert!(!error.retriable && error.reason.contains(&cause), "{error}");
            }
        }
    }
}

#[test]
fn a_page_of_the_size_in_the_url_is_full_before_there_are_later_records() {
    let api = Api { cursors: &["a", "b", "b", "b", "b"], page_size: 3, is_inclusive: true };
    assert!(api.read("http://api/?page%5Bsize%5D=3", "greatest").unwrap_err().reason.contains("larger pages"));
}

#[test]
fn records_with_one_cursor_are_delivered_if_a_page_can_hold_them() {
    for cursors in [&["1", "1"][..], &["1", "2", "3", "3", "4", "4", "5", "6", "6"], &["1", "2", "3", "4", "5", "6"]] {
        for (url, is_inclusive) in URLS.into_iter().flat_map(|url| [(url, true), (url, false)]) {
            let numbers = Api { cursors, page_size: 3, is_inclusive }.read(url, "greatest");
            assert_eq!(numbers, Ok(Vec::from_iter(0..cursors.len() as u64)), "{cursors:?} {url} {is_inclusive}");
        }
    }
}

#[test]
fn a_page_in_another_order_is_written_whole() {
    let settings = [&GREATEST_ID[..], &[("pagination", "cursor")]].concat();
    for page in [r#"[{"id":3},{"id":2},{"id":1}]"#, r#"[{"id":2},{"id":1},{"id":2,"n":1}]"#] {
        assert_eq!(run(&settings, &[ok(page)]).unwrap().records.len(), 3, "{page}");
    }
}

#[test]
fn a_later_record_that_has_just_arrived_does_not_show_that_a_page_was_full() {
    let settings = [&GREATEST_ID[..], &[("pagination", "cursor")]].concat();
    let pages = [r#"[{"id":1},{"id":1,"n":1}]"#, r#"[{"id":2}]"#, r#"[{"id":1},{"id":1,"n":1},{"id":2}]"#];
    let history = run(&settings, &pages.map(ok)).unwrap();
    assert_eq!((history.urls, history.records.len()), (vec![String::new(), "?since=2".into(), String::new()], 2));
}

#[test]
fn a_full_page_whose_body_has_the_same_cursor_stops_the_task() {
    let settings = [
        ("url", "http://api/items?limit=2"),
        ("http.response.data.json.pointer", "/d"),
        ("pagination", "cursor"),
        ("cursor.mode", "body"),
        ("cursor.json.pointer", "/at"),
        ("cursor.parameter", "s"),
    ];
    let page = ok(r#"{"d":[1,2],"at":5}"#);
    assert!(run(&settings, &[page.clone(), page]).unwrap_err().reason.contains("full with 2 records"));
}
