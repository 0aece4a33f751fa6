//! Tests of a whole task on real files. Most run twice: with a task that keeps running, and with one that is opened for each poll.

mod changed;
mod headers;
mod saved;

use super::*;
use millrace::connector::read_config;
use serde_json::json;
use std::fs;
use std::io::Write as _;
use std::path::PathBuf;

struct Fixture {
    directory: tempfile::TempDir,
    settings: Vec<(String, String)>,
    saved: Offsets,
    source: Option<FileSource>,
    restarts: bool,
}

fn both(settings: &[(&str, &str)], test: impl Fn(&mut Fixture)) {
    for restarts in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let has_pattern = settings.iter().any(|(name, _)| *name == "file.pattern");
        let file = (!has_pattern).then_some(&("file", "a.log"));
        let settings = [("topic", "t")].iter().chain(file).chain(settings).map(|&(name, value)| match name {
            "file" | "file.pattern" => (name.to_owned(), format!("{}/{value}", directory.path().display())),
            _ => (name.to_owned(), value.to_owned()),
        });
        let settings = settings.collect();
        test(&mut Fixture { directory, settings, saved: Offsets::default(), source: None, restarts });
    }
}

impl Fixture {
    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn append(&self, name: &str, bytes: impl AsRef<[u8]>) {
        fs::File::options().create(true).append(true).open(self.path(name)).unwrap().write_all(bytes.as_ref()).unwrap();
    }

    fn rename(&self, from: &str, to: &str) {
        fs::rename(self.path(from), self.path(to)).unwrap();
    }

    fn copy(&self, from: &str, to: &str) {
        fs::copy(self.path(from), self.path(to)).unwrap();
    }

    fn rewrite(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    /// Returns the values of one poll. For a rejected record it returns the reason, and likewise for an error.
    fn poll(&mut self) -> Vec<String> {
        let task = Task { connector: "c".into(), index: 0, count: 1 };
        let config = read_config(FileSource::FIELDS, &self.settings).unwrap();
        let running = self.source.take().filter(|_| !self.restarts);
        let source =
            self.source.insert(running.unwrap_or_else(|| FileSource::open(config, &task, &self.saved).unwrap()));
        let mut polled = Polled::default();
        if let Err(error) = source.poll(Duration::ZERO, &mut polled) {
            assert!(!error.retriable, "{}", error.reason);
            self.source = None;
            return vec![error.reason.replace(self.directory.path().to_str().unwrap(), "")];
        }
        polled.save_to(&mut self.saved);
        polled.records().map(|(_, record, reason)| reason.or(record.text()).unwrap().to_owned()).collect()
    }

    /// Polls until the offsets stay the same.
    fn read(&mut self) -> Vec<String> {
        let (mut values, mut unchanged) = (Vec::new(), 0);
        while unchanged < 3 && (values.is_empty() || self.source.is_some()) {
            let before = self.saved.clone();
            values.extend(self.poll());
            unchanged = if self.saved == before { unchanged + 1 } else { 0 };
        }
        values
    }

    #[track_caller]
    fn expect(&mut self, values: &[&str]) {
        assert_eq!(self.read(), values, "restarts: {}", self.restarts);
    }
}

#[test]
fn a_task_sleeps_on_its_files_only_while_time_alone_gives_it_no_work() {
    let watched_after = |files: &mut Fixture, seconds| {
        files.source.as_mut().unwrap().files.age(Duration::from_secs(seconds));
        files.expect(&[]);
        let (paths, directory) = (files.source.as_ref().unwrap().watched_files(), files.directory.path().to_str());
        Vec::from_iter(paths.iter().map(|path| path.replace(directory.unwrap(), "")))
    };
    for (settings, paths) in [(&[][..], &["/a.log"][..]), (&[("file.pattern", "*.log")], &["/a.log", "/"])] {
        both(settings, |files| {
            files.restarts = false;
            files.append("a.log", "one\ntw");
            files.expect(&["one"]);
            assert_eq!(watched_after(files, 3), [""; 0], "the incomplete line becomes a problem later");
            files.append("a.log", "o\n");
            files.expect(&["two"]);
            assert_eq!(watched_after(files, 3), paths);
            files.rename("a.log", "a.log.1");
            files.append("a.log", "three\n");
            files.expect(&["three"]);
            assert_eq!(watched_after(files, 3600), paths);
        });
    }
    both(&[("rotate.wait.ms", "3000000")], |files| {
        files.restarts = false;
        files.append("a.log", "one\n");
        files.expect(&["one"]);
        files.rename("a.log", "a.log.1");
        files.expect(&[]);
        assert_eq!(watched_after(files, 3), [""; 0], "the writer may still append to the rotated file");
    });
}

#[test]
fn a_line_is_read_when_it_is_complete() {
    both(&[], |files| {
        files.expect(&[]);
        files.append("a.log", b"\xef\xbb");
        files.expect(&[]);
        files.append("a.log", b"\xbfone\r\n\ntw");
        files.expect(&["one", ""]);
        files.append("a.log", "o\r");
        files.expect(&[]);
        files.append("a.log", "\n");
        files.expect(&["two"]);
    });
}

#[test]
fn files_of_a_volume_that_is_mounted_late_are_not_read_again() {
    both(&[("rotate.wait.ms", "0")], |files| {
        files.append("a.log", "one\n");
        files.expect(&["one"]);
        let elsewhere = tempfile::tempdir().unwrap();
        files.source = None;
        fs::rename(files.path("a.log"), elsewhere.path().join("a.log")).unwrap();
        files.expect(&[]);
        fs::rename(elsewhere.path().join("a.log"), files.path("a.log")).unwrap();
        files.append("a.log", "two\n");
        files.expect(&["two"]);
    });
}

#[test]
fn a_last_line_is_read_after_its_wait() {
    both(&[("last.line.wait.ms", "0")], |files| {
        files.append("a.log", "one\ntwo");
        files.expect(&["one", "two"]);
    });
}

#[test]
fn a_large_file_is_read_in_several_polls() {
    let lines: Vec<String> = (0..9000).map(|n| format!("{n:0200}")).chain(["x".repeat(700_000)]).collect();
    both(&[], |files| {
        files.append("a.log", lines.join("\n") + "\n");
        assert!(files.read() == lines);
    });
}

#[test]
fn the_longest_line_that_a_topic_accepts_is_read_by_default() {
    both(&[], |files| {
        files.append("a.log", "x".repeat(1_048_500) + "\n");
        assert_eq!(Vec::from_iter(files.read().iter().map(String::len)), [1_048_500]);
    });
}

#[test]
fn a_long_line_is_rejected_once() {
    both(&[("max.line.bytes", "4")], |files| {
        files.append("a.log", "1234\r\n12345");
        files.expect(&["1234", "the line at byte 6 of a.log is longer than 4 bytes (`max.line.bytes`); see line 2"]);
        files.append("a.log", "6".repeat(600_000));
        files.expect(&[]);
        files.append("a.log", "7\nnext\n");
        files.expect(&["next"]);
    });
}

#[test]
fn an_offset_of_kafka_connect_is_continued_and_completed() {
    both(&[], |files| {
        files.append("a.log.1", "old\n");
        files.append("a.log", "one\ntwo\n");
        let partition = json!({"filename": files.path("a.log")});
        files.saved.0.push((partition.clone(), json!({"position": 4})));
        files.expect(&["two"]);
        let offset = files.saved.get(&partition).unwrap();
        assert_eq!(offset["position"], 8);
        assert!(offset["fingerprint"].as_str().unwrap().starts_with("1a08aa1921ca5caf"), "{offset}");
    });
}

#[test]
fn rotated_files_are_finished_in_order() {
    both(&[], |files| {
        files.append("a.log.1", "before the connector\n");
        files.append("a.log", "1\n");
        files.expect(&["1"]);
        files.append("a.log", "2\n");
        for (from, to) in [("a.log.1", "a.log.3"), ("a.log", "a.log.2")] {
            files.rename(from, to);
        }
        files.append("a.log.1", "3\n");
        files.append("a.log", "4\n");
        files.append("a.log.4.gz", "compressed\n");
        files.expect(&["2", "3", "4"]);
        files.append("a.log.1", "late\n");
        files.expect(&["late"]);
    });
}

#[test]
fn a_file_is_found_under_any_name_and_its_last_line_is_read() {
    both(&[("rotate.wait.ms", "0")], |files| {
        files.append("a.log", "1\n2");
        files.expect(&["1"]);
        files.rename("a.log", "elsewhere");
        files.append("a.log", "3\n");
        files.expect(&["2", "3"]);
    });
}

#[test]
fn a_file_with_a_new_inode_is_found_by_its_fingerprint() {
    both(&[], |files| {
        files.append("a.log", "1\n".repeat(600));
        files.expect(&["1"; 600]);
        files.append("a.log", "2\n");
        files.copy("a.log", "a-old.log");
        fs::remove_file(files.path("a.log")).unwrap();
        files.append("a.log", "3\n");
        files.expect(&["2", "3"]);
    });
}

#[test]
fn a_deleted_file_is_read_to_its_end_and_forgotten() {
    both(&[("rotate.wait.ms", "0")], |files| {
        files.append("a.log", "1\n");
        files.expect(&["1"]);
        files.append("a.log", "2\n");
        files.append("unrelated", "");
        fs::remove_file(files.path("a.log")).unwrap();
        files.expect(if files.restarts { &[] } else { &["2"] });
        assert_eq!(files.saved, Offsets::default());
    });
}

#[test]
fn a_truncated_file_is_finished_from_its_copy() {
    both(&[], |files| {
        files.append("a.log", "1\n");
        files.expect(&["1"]);
        files.append("a.log", "2\n");
        files.copy("a.log", "a.log.1");
        files.rewrite("a.log", "3\n4\n5\n");
        files.expect(&["2", "3", "4", "5"]);
    });
}

#[test]
fn the_copy_of_a_file_that_was_empty_is_read_first() {
    both(&[], |files| {
        files.append("a.log", "");
        files.expect(&[]);
        files.append("a.log.1", "1\n");
        files.append("a.log", "2\n");
        files.expect(&["1", "2"]);
    });
}

/// Writes numbers to `a.log`, and rotates it in both ways. Returns how many it has written.
fn write_and_rotate(directory: &std::path::Path, mut seed: u64) -> u64 {
    let mut below = |limit: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) % limit
    };
    let (live, numbered) = (directory.join("a.log"), |number: u32| directory.join(format!("a.log.{number}")));
    let mut next = 0;
    for rotations in 0..25 {
        for _ in 0..=below(2) {
            let lines: String = (next..).take(1 + below(40) as usize).map(|number| format!("{number:049}\n")).collect();
            next += lines.len() as u64 / 50;
            fs::File::options().append(true).open(&live).unwrap().write_all(lines.as_bytes()).unwrap();
            std::thread::sleep(Duration::from_micros(below(4).pow(3) * 200));
        }
        (1..=rotations).rev().for_each(|number| fs::rename(numbered(number), numbered(number + 1)).unwrap());
        match below(2) {
            0 => fs::rename(&live, numbered(1)).unwrap(),
            _ => drop(fs::copy(&live, numbered(1)).unwrap()),
        }
        fs::File::create(&live).unwrap();
    }
    next
}

#[test]
fn rotations_during_polls_neither_lose_nor_repeat_nor_reorder_lines() {
    let seed = std::env::var("MILLRACE_SEED").map_or_else(|_| millrace::random(), |text| text.parse().unwrap());
    eprintln!("replay the writer with MILLRACE_SEED={seed}");
    both(&[], |files| {
        files.append("a.log", "");
        files.expect(&[]);
        let (directory, mut values) = (files.path(""), Vec::new());
        let writer = std::thread::spawn(move || write_and_rotate(&directory, seed));
        while !writer.is_finished() {
            values.extend(files.poll());
            std::thread::sleep(Duration::from_micros((millrace::random() % 4).pow(4) * 100));
        }
        values.extend(files.read());
        let numbers: Vec<u64> = values.iter().map(|value| value.parse().unwrap()).collect();
        let jumps: Vec<_> = numbers.windows(2).filter(|pair| pair[0] + 1 != pair[1]).collect();
        assert!(numbers.iter().copied().eq(0..writer.join().unwrap()), "jumps: {jumps:?}");
    });
}

#[test]
fn lines_between_copy_and_truncation_do_not_make_the_copy_a_new_file() {
    both(&[], |files| {
        files.append("a.log", "1\n");
        files.expect(&["1"]);
        files.copy("a.log", "a.log.1");
        files.append("a.log", "2\n");
        files.expect(&["2"]);
        files.rewrite("a.log", "3\n");
        files.expect(&["3"]);
    });
}

#[test]
fn files_with_the_same_beginning_are_distinguished() {
    let banner = "#".repeat(2000);
    both(&[], |files| {
        files.append("a.log", format!("{banner}\n1\n"));
        files.expect(&[&banner, "1"]);
        files.rewrite("a.log", &format!("{banner}\n2\n"));
        files.expect(&[&banner, "2"]);
        files.rename("a.log", "a.log.1");
        files.copy("a.log.1", "a.log");
        files.expect(&[&banner, "2"]);
    });
}

#[test]
fn a_pattern_reads_each_file_once_whatever_names_it_gets() {
    both(&[("file.pattern", "*.log*")], |files| {
        files.append("a.log", "same\n");
        files.append("b.log", "same\n");
        files.append("c.txt", "other\n");
        fs::create_dir(files.path("d.log")).unwrap();
        files.expect(&["same", "same"]);
        files.append("a.log", "1\n");
        files.rename("a.log", "a.log.1");
        files.append("a.log", "2\n");
        fs::hard_link(files.path("b.log"), files.path("link.log")).unwrap();
        files.expect(&["1", "2"]);
    });
}

#[test]
fn more_files_are_read_than_stay_open() {
    both(&[("file.pattern", "*")], |files| {
        for _ in 0..2 {
            (0..100).for_each(|n| files.append(&format!("f{n}"), "x\n"));
            assert_eq!(files.read().len(), 100);
        }
    });
}

#[test]
fn invalid_json_is_rejected() {
    both(&[("format", "json")], |files| {
        files.append("a.log", b"{\"a\":1}\n \n1 2\n\"\xff\"\n");
        let trailing = "the line at byte 10 of a.log is not JSON: trailing characters at column 3; \
                        write one value in each line; see line 3";
        let latin = "the line at byte 14 of a.log is not UTF-8; save the file as UTF-8, or set `encoding`, \
                     such as windows-1252; see line 4";
        files.expect(&[r#"{"a":1}"#, trailing, latin]);
        files.append("a.log", "[".repeat(500_000) + "\n");
        assert!(files.read()[0].contains("is not JSON"));
    });
}

#[test]
fn csv_rows_become_objects() {
    both(&[("format", "csv"), ("csv.separator", ";"), ("csv.header.line", "1")], |files| {
        files.append("a.log", "\u{feff}id;\"te\"\"xt\";id\r\n1;\"two\r\n");
        files.expect(&[]);
        files.append("a.log", "lines\";\r\n\r\nshort\n");
        let short = "the line at byte 38 of a.log has 1 fields, but the table has 3 columns; see line 5";
        files.expect(&[r#"{"id":"1","te\"xt":"two\r\nlines","id_3":""}"#, short]);
        files.rename("a.log", "a.log.1");
        files.append("a.log", format!("other\nx\n{}\n", ";".repeat(100_000)));
        files.expect(&[r#"{"other":"x"}"#, "the line at byte 8 of a.log has more than 16384 fields; see line 3"]);
    });
}

#[test]
fn a_quote_that_is_never_closed_costs_one_line() {
    both(&[("format", "csv"), ("max.line.bytes", "6"), ("last.line.wait.ms", "0")], |files| {
        files.append("a.log", "a\n\"1\n22\n33");
        let rejected = "the line at byte 2 of a.log is longer than 6 bytes (`max.line.bytes`); see line 2";
        files.expect(&[rejected, r#"{"a":"22"}"#, r#"{"a":"33"}"#]);
    });
}

#[test]
fn bad_configs_are_refused() {
    for (name, value) in [("file", "a.log"), ("file", "/a/"), ("file", "/a/../b"), ("file.pattern", "/*/a")] {
        let config: Config = read_config(FileSource::FIELDS, &[("topic", "t"), (name, value)]).unwrap();
        assert_eq!(config.problems()[0].field, name);
    }
}
