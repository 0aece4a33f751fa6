//! Files as editors and spreadsheets save them.

use super::*;

const CSV: (&str, &str) = ("format", "csv");
const AT_ONCE: (&str, &str) = ("last.line.wait.ms", "0");
const CLEAN: &str = "id,Straße,email\n1,Weg,ada@example.com\n2,Hof,bo@example.com\n";
const ROWS: [&str; 2] =
    [r#"{"id":"1","Straße":"Weg","email":"ada@example.com"}"#, r#"{"id":"2","Straße":"Hof","email":"bo@example.com"}"#];

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

/// Returns a text in each encoding and with each line end that needs no setting.
fn forms(text: &str) -> Vec<Vec<u8>> {
    let ends = ["\n", "\r\n", "\r"].map(|end| text.replace('\n', end));
    let encoded = |text: String| {
        let marked = format!("\u{feff}{text}");
        [utf16(&marked, u16::to_le_bytes), utf16(&marked, u16::to_be_bytes), marked.into(), text.into()]
    };
    ends.into_iter().flat_map(encoded).collect()
}

#[track_caller]
fn expect(settings: &[(&str, &str)], content: impl AsRef<[u8]>, values: &[&str]) {
    both(settings, |files| {
        files.append("a.log", &content);
        assert_eq!(files.read(), values, "{:?}", String::from_utf8_lossy(content.as_ref()));
    });
}

#[test]
fn a_table_is_read_like_the_clean_file_however_it_is_laid_out() {
    let with = |separator| CLEAN.replace(',', separator);
    let above =
        ["Customers,,\n", "Customers\n\n", "\n,,\n  \n", "Customers\nMarch\n", "Sales, March\n", "\"Sales\" 2026\n"];
    let mut layouts = [";", "\t", "|", ", ", " ; ", ",\u{a0}"].map(with).to_vec();
    layouts.extend(above.map(|rows| format!("{rows}{CLEAN}")));
    layouts.extend([
        format!("sep=;\n{}", with(";")),
        format!("\"sep=:\"\n{}", with(":")),
        format!("Customers;;\n;;\n{}", with(";")),
        format!("# Exported: 2026-01-31\n# By: Ada, Bo\n{CLEAN}"),
        format!("\"{}", with("\", \"").replace('\n', "\"\n\"")).trim_end_matches('"').to_owned(),
        CLEAN.replace('\n', ",\n"),
        CLEAN.replace('\n', "\r\r\n,,\n   \n"),
        CLEAN.lines().map(|line| format!(",{line}\n")).collect(),
        CLEAN.replace("id,Straße,email", "\u{feff}\u{feff}id ,\"Straße \",\u{200b}email\u{a0}"),
        CLEAN.replace("\n2", "\n\u{feff}id,Straße,email\n2"),
    ]);
    layouts.iter().for_each(|layout| expect(&[CSV], layout, &ROWS));
}

#[test]
fn marks_encodings_and_line_ends_make_no_difference_even_if_a_file_arrives_in_pieces() {
    let json = ROWS.join("\n") + "\n";
    for (format, text) in [("csv", CLEAN), ("json", &json), ("lines", &json)] {
        for form in forms(text) {
            both(&[("format", format)], |files| {
                let pieces = form.chunks(13).flat_map(|piece| {
                    files.append("a.log", piece);
                    files.read()
                });
                assert_eq!(Vec::from_iter(pieces), ROWS, "{format}: {form:?}");
            });
        }
    }
}

#[test]
fn the_values_of_a_clean_file_stay_as_they_are() {
    let row = r#"{"a":" x ","b;c":"5\" disk","d":"1,\"2\"\r\n\n3","e":"'007"}"#;
    expect(&[CSV], "a,b;c,d,e\n x ,5\" disk,\"1,\"\"2\"\"\r\n\n3\",\"'007\"\n", &[row]);
    expect(&[CSV], ",2025,2026\nx,1,\n", &[r#"{"":"x","2025":"1","2026":""}"#]);
    expect(&[CSV], "x,y\nNA,-\n1,2\n", &[r#"{"x":"NA","y":"-"}"#, r#"{"x":"1","y":"2"}"#]);
    expect(&[CSV], "#id,n\nA,Ada\nB,7\n", &[r##"{"#id":"A","n":"Ada"}"##, r##"{"#id":"B","n":"7"}"##]);
    expect(&[], "1%\r2%\na\rb\n", &["1%\r2%", "a\rb"]);
    expect(&[CSV], "tags\na\n\"b;c\"\n\"\"\n", &[r#"{"tags":"a"}"#, r#"{"tags":"b;c"}"#, r#"{"tags":""}"#]);
    expect(&[CSV], "id;price\n1;2,5\n2;3,5\n", &[r#"{"id":"1","price":"2,5"}"#, r#"{"id":"2","price":"3,5"}"#]);
    expect(&[CSV], "a,b\nx,n/a\ny,1\n", &[r#"{"a":"x","b":"n/a"}"#, r#"{"a":"y","b":"1"}"#]);
    expect(&[], "a\n1%\r2%\n", &["a", "1%\r2%"]);
}

#[test]
fn a_file_that_could_be_misread_stops_the_task_with_the_cause_until_a_setting_decides() {
    type Case = (&'static [u8], &'static str, (&'static str, &'static str), &'static str);
    let cases: [Case; 17] = [
        (b"tags\nred\nred;blue\ngreen;1\n", "line 1 or line 3", ("csv.separator", ","), r#"{"tags":"red"}"#),
        (
            b"Report\nQ1\na;2026-01-31\nx;5\n",
            "has one column",
            ("csv.header.line", "3"),
            r#"{"a":"x","2026-01-31":"5"}"#,
        ),
        (b"a,b\n,kg\nx,1\n", "line 2 looks like a second header row", ("csv.header.line", "1"), r#"{"a":"","b":"kg"}"#),
        (b"Stra\xdfe\nx\n", "line 1 is not UTF-8", ("encoding", "latin-1"), r#"{"Straße":"x"}"#),
        (b"\x95\x5c\n\x83\x7c\n", "line 1 is not UTF-8", ("encoding", "shift_jis"), r#"{"表":"ポ"}"#),
        (b"\x2f\x04\n\0x\0\n\0", "control character", ("encoding", "utf-16le"), r#"{"Я":"x"}"#),
        (b"a\0\n\0x\0\n\0", "without a byte order mark", ("encoding", "utf-16le"), r#"{"a":"x"}"#),
        (b"a;b,c\n1;2,5\n", "`,` or `;`", ("csv.separator", ";"), r#"{"a":"1","b,c":"2,5"}"#),
        (
            b"1,ada@example.com\n",
            "line 1 looks like data",
            ("csv.columns", "a,b"),
            r#"{"a":"1","b":"ada@example.com"}"#,
        ),
        (b"a,1\nx,5\n", "line 1 looks like data", ("csv.header.line", "1"), r#"{"a":"x","1":"5"}"#),
        (b"a,a\nx,y\n", "column 2 has the name of column 1", ("csv.header.line", "1"), r#"{"a":"x","a_2":"y"}"#),
        (b"a,,c\n1,2,3\n", "column 2 has values", ("csv.header.line", "1"), r#"{"a":"1","":"2","c":"3"}"#),
        (b"Title\na,b\nx,y\n", "line 1 or line 2", ("csv.header.line", "2"), r#"{"a":"x","b":"y"}"#),
        (b"By,Ada\n\na,b,c\n1,2,3\n", "line 1 or line 3", ("csv.header.line", "3"), r#"{"a":"1","b":"2","c":"3"}"#),
        (b"Sales, May\na,b\n1,2\n", "line 1 or line 2", ("csv.header.line", "2"), r#"{"a":"1","b":"2"}"#),
        (b"'a','b'\n'x,y','z'\n", "in single quotes", ("csv.quote", "'"), r#"{"a":"x,y","b":"z"}"#),
        (b"\0\0\0\0x,y\nx,z\n", "was truncated", ("csv.columns", "a,b"), r#"{"a":"x","b":"y"}"#),
    ];
    for (content, cause, setting, row) in cases {
        both(&[CSV, AT_ONCE], |files| {
            files.append("a.log", content);
            let reasons = files.read();
            let names = |part| reasons.len() == 1 && reasons[0].contains(part);
            assert!(names("cannot read /a.log") && names(cause) && names(setting.0), "{cause}: {reasons:?}");
            files.settings.push((setting.0.into(), setting.1.into()));
            assert_eq!(files.read()[0], row);
        });
    }
}

#[test]
fn a_separator_that_the_file_does_not_have_stops_the_task() {
    for content in ["a;b\n1;2\n", "sep=;\na;b\n1;2\n"] {
        both(&[CSV, ("csv.separator", ",")], |files| {
            files.append("a.log", content);
            assert!(
                matches!(&files.read()[..], [reason] if reason.contains("`;`") && reason.contains("csv.separator"))
            );
        });
    }
}

#[test]
fn a_binary_file_stops_the_task_after_the_files_before_it() {
    for format in ["lines", "json", "csv"] {
        both(&[("file.pattern", "*"), ("format", format)], |files| {
            files.append("a", "\"x\"\n\"y\"\n");
            files.append("b", b"PK\x03\x04\x14\0\n\n");
            let values = files.read();
            assert!(
                matches!(&values[..], [.., row, reason] if row.contains('y') && reason.contains(".xlsx")),
                "{values:?}"
            );
        });
    }
}

#[test]
fn a_malformed_row_is_rejected_with_its_line_and_the_next_rows_are_read() {
    let rows: [(&[u8], &str); 7] = [
        (b"2,\"Bo\" B", "has text after a closing quote"),
        (b"2,\"a \\\"b\\\"\"", "has text after a closing quote"),
        (b"2,\"Bo", "has a quote that is never closed"),
        (b"2", "has 1 fields"),
        (b"x,y,z", "has 3 fields"),
        (b"2,Doe, J,", "has 4 fields"),
        (b"2,\xe9", "is not UTF-8"),
    ];
    for (row, cause) in rows {
        both(&[CSV, AT_ONCE], |files| {
            files.append("a.log", [b"id,n\r\n1,\"A\nda\"\r\n", row, b"\r\n3,Cy\r\n"].concat());
            let values = files.read();
            assert!(values[1].contains(cause) && values[1].ends_with("see line 4"), "{values:?}");
            assert_eq!(values[2..], [r#"{"id":"3","n":"Cy"}"#]);
        });
    }
}

#[test]
fn the_header_stays_the_same_when_a_file_grows() {
    both(&[CSV], |files| {
        files.append("a.log", "tags\nx\n");
        files.expect(&[r#"{"tags":"x"}"#]);
        files.append("a.log", "a;b\n1;2\n");
        let reasons = files.read();
        assert!(reasons.len() == 2 && reasons.iter().all(|reason| reason.contains("csv.separator")), "{reasons:?}");
    });
}

#[test]
fn a_whole_json_value_needs_no_line_end() {
    both(&[("format", "json")], |files| {
        files.append("a.log", "{\"a\":{}");
        files.expect(&[]);
        files.append("a.log", "}");
        files.expect(&[r#"{"a":{}}"#]);
        files.append("a.log", "\n\u{feff}[]\n1");
        files.expect(&["[]"]);
        files.append("a.log", "2\n");
        files.expect(&["12"]);
    });
}

#[test]
fn a_line_end_that_comes_late_makes_no_record_and_the_rest_of_a_row_is_rejected() {
    both(&[AT_ONCE], |files| {
        files.append("a.log", "one\ntwo");
        files.expect(&["one", "two"]);
        files.append("a.log", "\r\n\n");
        files.expect(&[""]);
    });
    both(&[CSV, AT_ONCE], |files| {
        files.append("a.log", "n\n1");
        files.expect(&[r#"{"n":"1"}"#]);
        files.append("a.log", "0\n");
        assert!(matches!(&files.read()[..], [reason] if reason.contains("continues a row")));
    });
}

#[test]
fn text_that_file_sink_has_escaped_comes_back() {
    let file = "\u{feff}\"'=a\",\"b\",\"c\"\r\n\"'007\",\"'t Hooft\",-1\r\n";
    expect(&[CSV], file, &[r#"{"=a":"007","b":"'t Hooft","c":"-1"}"#]);
    expect(&[CSV, ("csv.escape.text", "false")], file, &[r#"{"'=a":"'007","b":"'t Hooft","c":"-1"}"#]);
}

#[test]
fn a_file_with_a_hole_has_no_header_row_whatever_the_settings_say() {
    let (content, line) = ("\0\0\0\x001,x\n", ("csv.header.line", "1"));
    both(&[CSV, line], |files| {
        files.append("a.log", content);
        assert!(matches!(&files.read()[..], [reason] if reason.contains("was truncated")));
    });
    expect(&[CSV, line, ("csv.columns", "a,b")], content, &[r#"{"a":"1","b":"x"}"#]);
}

#[test]
fn the_last_row_of_an_export_needs_no_line_end_but_that_of_a_file_that_is_being_written_does() {
    let (block, file, pattern) = (format!("n\n1\n{}", "2".repeat(4092)), ("file", "a.log"), ("file.pattern", "*.log"));
    // The setting, the pieces, the age of the file in seconds, whether it has a predecessor, and the late rows.
    let cases: [(_, &[&str], u64, bool, usize); 7] = [
        (pattern, &["n\n1\n2"], 0, false, 1),
        (file, &["n\n1\n2"], 60, false, 1),
        (file, &["n\n\"1\n2\n3\n"], 60, false, 3),
        (file, &["n\n1\n2"], 0, false, 0),
        (pattern, &["n\n1\n2"], 60, true, 0),
        (pattern, &["n\n1\n", "2"], 60, false, 0),
        (pattern, &[&block], 60, false, 0),
    ];
    for (index, (setting, pieces, age, is_successor, late)) in cases.into_iter().enumerate() {
        both(&[CSV, setting], |files| {
            files.restarts = false;
            files.append(if is_successor { "a.log.1" } else { "other" }, "n\n0\n");
            for piece in pieces {
                files.append("a.log", piece);
                let written = fs::File::options().write(true).open(files.path("a.log")).unwrap();
                written.set_modified(std::time::SystemTime::now() - Duration::from_secs(age)).unwrap();
                files.read();
            }
            files.source.as_mut().unwrap().files.age(Duration::from_secs(5));
            assert_eq!(files.read().len(), late, "case {index}");
        });
    }
}
