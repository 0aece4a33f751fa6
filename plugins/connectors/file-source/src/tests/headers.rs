//! CSV files with more than one row that could be the header.

use super::*;

const CSV: (&str, &str) = ("format", "csv");
const FIRST: &str = "id;name;email;amount\n1;Ada;ada@example.com;2\n";
const ADA: &str = r#"{"id":"1","name":"Ada","email":"ada@example.com","amount":"2"}"#;

#[test]
fn another_header_row_stops_the_task_before_its_rows_until_they_are_moved() {
    let headers = [
        "id;email;name;amount",
        "ID;E-Mail; Name;Amount",
        "\"id\";\"email\";\"name\";\"amount\"",
        "id;mail;name;total",
        "id;name;Email;amount",
        "id;phone;name;email;amount",
        "2026;id;name;email;amount",
        "id;email;amount",
        "id;email",
        "2;Al;al@example.com;5id;email;name;amount",
        "\u{feff}Nr;Adresse;Kunde;Betrag",
    ];
    for header in headers {
        both(&[CSV, ("csv.header.line", "1")], |files| {
            files.append("a.log", format!("{FIRST};;;\n{header}\n9;bo@example.com;Bo;3\n"));
            let values = files.read();
            let is_cause = |reason: &str| reason.starts_with("cannot read /a.log: line 4 looks like another header");
            assert!(matches!(&values[..], [row, reason] if row == ADA && is_cause(reason)), "{header}: {values:?}");
            assert_eq!(files.read(), values[1..]);
            files.rewrite("a.log", &format!("{FIRST};;;\n{FIRST}"));
            files.expect(&[ADA]);
        });
    }
}

#[test]
fn a_header_row_is_known_by_its_own_names_if_the_columns_have_others() {
    both(&[CSV, ("csv.header.line", "1"), ("csv.columns", "a,b")], |files| {
        files.append("a.log", "id,email\n1,x\nid,email\n2,y\nemail,id\nz,3\n");
        let values = files.read();
        assert_eq!(values[..2], [r#"{"a":"1","b":"x"}"#, r#"{"a":"2","b":"y"}"#]);
        assert!(matches!(&values[2..], [reason] if reason.contains("line 5 looks like another header")), "{values:?}");
    });
}

#[test]
fn a_row_with_names_of_columns_is_a_record_if_it_has_few_of_them_or_data_or_a_setting_says_so() {
    both(&[CSV], |files| {
        files.append("a.log", "name,type,label\nname,text,Name\ntype,label,7\ntype,name,x\n");
        let values = files.read();
        assert!(matches!(&values[2..], [reason] if reason.contains("`csv.header.check`")), "{values:?}");
        files.settings.push(("csv.header.check".into(), "false".into()));
        files.expect(&[r#"{"name":"type","type":"name","label":"x"}"#]);
    });
}

#[test]
fn a_title_as_wide_as_the_table_stops_the_task_if_the_values_show_the_header() {
    let cases = [
        ("Report;Customers;Region;North\n", FIRST),
        ("Report;2026-01-31;Region;North\nPages;3;By;Bo\n", FIRST),
        ("Report;Customers;North\n", "name;email;city\nAda;ada@example.com;Rome\n"),
        ("Report;Customers;North\n", "name;city;born\nAda;London;1815\nBo;Rome;1990\n"),
    ];
    for (titles, table) in cases {
        both(&[CSV], |files| {
            files.append("a.log", [titles, table].concat());
            let (values, line) = (files.read(), titles.lines().count() + 1);
            let cause = format!("its header row could be line 1 or line {line}; set `csv.header.line`");
            assert!(matches!(&values[..], [reason] if reason.contains(&cause)), "{titles}: {values:?}");
            files.settings.push(("csv.header.line".into(), line.to_string()));
            assert!(files.read()[0].contains(r#""name":"Ada""#));
        });
    }
}

#[test]
fn a_first_row_with_a_gap_in_its_values_is_no_header() {
    for first in ["Ada,n/a,x", "Ada,,x", "Ada,<5,x", "Ada,NaN,x", "Ada,few,7", "Ada,few,x\nAl,few,x", "name,n,note"] {
        both(&[CSV], |files| {
            files.append("a.log", format!("name,n,note\n{first}\nBo,1,x\nCy,2,y\n"));
            assert_eq!(files.read().last().unwrap(), r#"{"name":"Cy","n":"2","note":"y"}"#, "{first}");
        });
    }
}
