//! Files as people save them, through every way into the broker that is no connector.

use crate::support::{command, committed};
use millrace_tests::broker::{Broker, millrace};
use millrace_tests::tools::everything;
use serde_json::{Value, json};
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Command, Stdio};

/// Returns a text with line feeds in the forms in which editors save it.
fn saved_forms(text: &str) -> Vec<Vec<u8>> {
    let (windows, marked) = (text.replace('\n', "\r\n"), format!("\u{feff}{}", text.replace('\n', "\r\n")));
    vec![
        text.into(),
        text.trim_end().into(),
        text.replace('\n', "\r").into(),
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        windows.into(),
        marked.into(),
    ]
}

fn apply(broker: &Broker, file: &str) -> (bool, String) {
    let path = tempfile::NamedTempFile::new().unwrap();
    fs::write(&path, file).unwrap();
    command(broker.http(), &["apply", path.path().to_str().unwrap()])
}

fn post(broker: &Broker, topic: &str, kind: &str, body: &[u8]) -> (u16, Value) {
    let mut stream = TcpStream::connect(("127.0.0.1", broker.http())).unwrap();
    let length = body.len();
    let head = format!("Host: localhost\r\nContent-Type: application/{kind}\r\nContent-Length: {length}");
    write!(stream, "POST /v1/topics/{topic}/records HTTP/1.0\r\n{head}\r\n\r\n").unwrap();
    stream.write_all(body).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    (answer[9..12].parse().unwrap(), serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap())
}

/// Runs `millrace produce`. Returns whether it has read all of its input, and its error.
fn produce(broker: &Broker, arguments: &[&str], input: &[&[u8]]) -> (bool, Option<String>) {
    let mut run = Command::new(millrace());
    run.arg("produce").args(arguments).env("MILLRACE_BROKER", format!("127.0.0.1:{}", broker.http()));
    let mut child = run.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let is_read = input.iter().all(|part| child.stdin.as_mut().unwrap().write_all(part).is_ok());
    let output = child.wait_with_output().unwrap();
    (is_read, (!output.status.success()).then(|| everything(&output)))
}

fn values(broker: &Broker, topic: &str) -> Vec<Vec<u8>> {
    committed(&broker.bootstrap(), topic).into_iter().map(|seen| seen.record.value.unwrap()).collect()
}

#[test]
fn posted_and_produced_lines_are_the_same_however_the_file_was_saved() {
    let (broker, lines) = (Broker::start(), [r#"{"street":"Straße 😀"}"#, r#"{"id":2}"#]);
    assert!(command(broker.http(), &["topic", "create", "t"]).0);
    let mut expected = Vec::new();
    for (file, one) in saved_forms(&(lines.join("\n") + "\n")).iter().zip(saved_forms(lines[0])) {
        for (kind, body) in [("x-ndjson", file), ("json", &one)] {
            let (status, answer) = post(&broker, "t", kind, body);
            assert_eq!(status, 200, "{}: {answer}", body.escape_ascii());
        }
        assert_eq!(produce(&broker, &["t"], &[file]).1, None);
        expected.extend([0, 1, 0, 0, 1].map(|at| lines[at].as_bytes()));
    }

    let refused = [
        (&b"1\n\"Stra\xdfe\"\n"[..], "line 2 is not UTF-8"),
        (b"\x1f\x8b\x08\0\n", "gzip"),
        (b"1\0\n\0", "UTF-16 without"),
    ];
    for (body, cause) in refused {
        let (status, answer) = post(&broker, "t", "x-ndjson", body);
        assert!(status == 400 && answer["error"].as_str().unwrap().contains(cause), "{answer}");
    }
    assert!(produce(&broker, &["t"], &[refused[1].0]).1.is_some_and(|it| it.contains("gzip") && it.contains("--raw")));

    // These are bytes, not text.
    assert_eq!(post(&broker, "t", "octet-stream", b"\xef\xbb\xbfa\r\n").0, 200);
    assert_eq!(produce(&broker, &["t", "--raw"], &[b"\xef\xbb\xbfa\rb\r\n"]).1, None);
    assert_eq!(produce(&broker, &["t"], &[b"\x08\r\x10\r\nStra\xdfe\n"]).1, None);
    expected.extend([&b"\xef\xbb\xbfa\r\n"[..], b"\xef\xbb\xbfa\rb\r", b"\x08\r\x10\r", b"Stra\xdfe"]);
    // Plain lines are no JSON Lines.
    assert_eq!(produce(&broker, &["t"], &[b"1\n\n\xff\n"]).1, None);
    expected.extend([&b"1"[..], b"", b"\xff"]);
    assert_eq!(values(&broker, "t"), expected);
}

#[test]
fn a_large_file_is_posted_in_order_and_a_failure_says_which_lines_are_stored() {
    let broker = Broker::start();
    assert!(apply(&broker, "[topic]\nname = 'large'\npartitions = 5").0);
    let lines: Vec<_> = (0..110_000).map(|id| format!("[{id},\"{:70}\"]", "").into_bytes()).collect();
    let (status, answer) = post(&broker, "large", "x-ndjson", &lines.join(&b'\n'));
    assert_eq!((status, &answer["records"], &answer["offset"]), (200, &json!(110_000), &json!(0)), "{answer}");
    assert!(values(&broker, "large") == lines);

    let plugin =
        "[[plugin]]\nuse = 'filter-fields'\nstage = 'produce'\nconfig = { where = 'id < 90', otherwise = 'reject' }";
    assert!(apply(&broker, &format!("[topic]\nname = 'small'\nconfig.'max.message.bytes' = 500\n{plugin}")).0);
    let file: String = (0..100).map(|id| format!("{{\"id\":{id}}}\n\n")).collect();
    let (status, answer) = post(&broker, "small", "x-ndjson", format!("{file}{{").as_bytes());
    assert!(status == 400 && answer["error"].as_str().unwrap().ends_with("nothing is stored"), "{answer}");
    let (status, answer) = post(&broker, "small", "x-ndjson", file.as_bytes());
    let (stored, error) = (values(&broker, "small").len(), answer["error"].as_str().unwrap());
    assert!(status == 422 && stored > 60 && !error.contains("nothing is stored"), "{stored}: {answer}");
    assert!(error.contains(&format!("the lines up to {} are stored", 2 * stored - 1)), "{error}");
    assert_eq!((&answer["stored"]["records"], &answer["refused"][0]["line"]), (&json!(stored), &json!(181)));
}

#[test]
fn an_endless_line_is_refused_before_its_end() {
    let (broker, part) = (Broker::start(), vec![b'x'; 1 << 20]);
    assert!(command(broker.http(), &["topic", "create", "t"]).0);
    let (is_read, error) = produce(&broker, &["t"], &[&[&b"first\n"[..]], &[&part[..]; 80][..]].concat());
    assert!(
        !is_read && error.as_ref().is_some_and(|it| it.contains("stdin:2") && it.contains("1 record is")),
        "{error:?}"
    );
    let (status, answer) = post(&broker, "t", "x-ndjson", &part.repeat(9));
    assert!(status == 413 && answer["error"].as_str().unwrap().contains("line 1 "), "{answer}");
    // It fits when it is compressed.
    assert_eq!(produce(&broker, &["t"], &[&part, &part]).1, None);
}

#[test]
fn a_directory_is_read_whatever_the_case_of_its_files_and_near_misses_are_named() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    for (file, topic) in [("a.toml", "one"), ("B.TOML", "two"), ("c.toml.txt", "three"), ("README.md", "four")] {
        fs::write(dir.path().join(file), format!("[topic]\nname = '{topic}'")).unwrap();
    }
    let (is_planned, printed) = command(broker.http(), &["plan", dir.path().to_str().unwrap()]);
    assert!(is_planned && printed.contains("two") && printed.contains("c.toml.txt is not read"), "{printed}");
    assert!(!printed.contains("three") && !printed.contains("README"), "{printed}");
}

#[test]
fn a_secret_is_the_same_however_its_file_was_saved() {
    const SECRET: &str = r"0123456789\abcdef-ä==";
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let java = "hash : 0123456789\\\\abc\\\n   def-\\u00e4\\=\\= \nuser=x\n";
    let mut secrets = vec![SECRET.to_owned()];
    let plain = format!("hash = {SECRET}\nuser=x\n");
    for (end, key, text) in
        [("Properties", ":hash", java), ("txt", ":hash", &plain), ("key", "", &format!("{SECRET}\n"))]
    {
        for bytes in saved_forms(text) {
            let file = dir.path().join(format!("{}.{end}", secrets.len()));
            fs::write(&file, bytes).unwrap();
            secrets.push(format!("${{file:{}{key}}}", file.display()));
        }
    }
    let topic = |secrets: &[String]| {
        let field = |(at, secret)| format!("{{ path = 'f{at}', with.hash = '{secret}' }}");
        let fields = Vec::from_iter(secrets.iter().enumerate().map(field)).join(",");
        format!("[topic]\nname = 't'\n[[plugin]]\nuse = 'mask-fields'\nstage = 'produce'\nconfig.fields = [{fields}]")
    };
    let (is_applied, printed) = apply(&broker, &topic(&secrets));
    assert!(is_applied, "{printed}");
    let record: Value = (0..secrets.len()).map(|at| (format!("f{at}"), "x")).collect();
    assert_eq!(post(&broker, "t", "json", record.to_string().as_bytes()).0, 200);
    let hashes: Value = serde_json::from_slice(&values(&broker, "t")[0]).unwrap();
    assert!(hashes["f0"] != "x" && hashes.as_object().unwrap().values().all(|it| *it == hashes["f0"]), "{hashes}");

    for (bytes, cause) in [(b"0123456789abcdef\xe4".to_vec(), "not UTF-8"), (vec![b'x'; (1 << 20) + 1], "more than")] {
        let file = dir.path().join("wrong");
        fs::write(&file, bytes).unwrap();
        let (is_applied, printed) = apply(&broker, &topic(&[format!("${{file:{}}}", file.display())]));
        assert!(!is_applied && printed.contains(cause) && !printed.contains("abcdef"), "{printed}");
    }
}

#[test]
fn a_comment_or_quotes_stay_in_a_secret_and_the_log_says_so_without_showing_it() {
    const SECRET: &str = "0123456789abcdef#x";
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let (noted, quoted) = (format!("{SECRET}  # checked"), format!("\"{SECRET}\""));
    let keys = format!("\nclean={SECRET}\nnoted={noted}\nquoted = {quoted}\n");
    for (name, text) in [("keys", &keys), ("keys.properties", &keys), ("whole", &quoted)] {
        fs::write(dir.path().join(name), text).unwrap();
    }
    let file = |place: &str| format!("${{file:{}/{place}}}", dir.path().display());
    let places = ["keys:noted", "keys.properties:noted", "keys:quoted", "whole", "keys:clean"];
    let secrets = places.map(file).into_iter().chain([noted, quoted]);
    let fields = secrets.enumerate().map(|(at, secret)| format!("{{ path = 'f{at}', with.hash = '{secret}' }}"));
    let plugin =
        format!("use = 'mask-fields'\nstage = 'produce'\nconfig.fields = [{}]", Vec::from_iter(fields).join(","));
    let (is_applied, printed) = apply(&broker, &format!("[topic]\nname = 't'\n[[plugin]]\n{plugin}"));
    assert!(is_applied, "{printed}");
    let record: Value = (0..7).map(|at| (format!("f{at}"), "x")).collect();
    assert_eq!(post(&broker, "t", "json", record.to_string().as_bytes()).0, 200);
    let hashes: Value = serde_json::from_slice(&values(&broker, "t")[0]).unwrap();
    assert_eq!(["f0", "f1", "f2", "f3"].map(|it| &hashes[it]), ["f5", "f5", "f6", "f6"].map(|it| &hashes[it]));

    let log = broker.log().replace('"', "");
    for warning in [
        "/keys line=3 key=noted cause=what looks like a comment",
        "/keys.properties line=3 key=noted cause=what looks like a comment",
        "/keys line=4 key=quoted cause=the quotes",
        "/whole line=1 cause=the quotes",
    ] {
        assert!(log.contains(warning), "{warning}: {log}");
    }
    assert!(!log.contains("key=clean") && !log.contains(SECRET) && !log.contains("# checked"), "{log}");
}
