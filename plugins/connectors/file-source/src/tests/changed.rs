//! Files that are changed in other ways than by appending and renaming.

use super::*;
use std::time::SystemTime;

/// Returns lines of which only the second differs. It is outside of the fingerprint.
fn export(second: &str, lines: usize) -> String {
    format!("stock\n{second}\n{}", "0123456789\n".repeat(lines))
}

impl Fixture {
    /// Saves an offset without a digest for a position in `a.log`.
    fn save_bare_offset(&mut self, position: u64) {
        let file = directory::Directory::new(self.path("").to_str().unwrap()).unwrap().open("a.log").unwrap();
        let fingerprint = fingerprint::Fingerprint::of(&file, position).unwrap().to_string();
        let inode = format!("{:016x}", file.inode().unwrap().0);
        let offset = json!({"position": position, "fingerprint": fingerprint, "inode": inode, "sequence": 0});
        self.saved.0.push((json!({"filename": self.path("a.log")}), offset));
    }

    /// Writes `a.log` with a time of its own, because the clock of files is coarse.
    fn replace(&self, text: &str, is_in_place: bool, second: u64) {
        let name = if is_in_place { "a.log" } else { "new" };
        self.rewrite(name, text);
        let file = fs::File::options().write(true).open(self.path(name)).unwrap();
        file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(second)).unwrap();
        self.rename(name, "a.log");
    }
}

#[test]
fn a_file_is_read_again_if_any_byte_that_was_read_has_changed() {
    for (is_in_place, lines, more) in [(false, 300, 0), (false, 30_000, 1), (true, 30_000, 0), (true, 300, 1)] {
        both(&[], |files| {
            files.replace(&export("old", lines), is_in_place, 1);
            assert_eq!(files.read().len(), 2 + lines);
            files.replace(&export("new", lines + more), is_in_place, 2);
            assert!(files.read().iter().eq(export("new", lines + more).lines()), "{is_in_place} {lines} {more}");
        });
    }
}

#[test]
fn a_file_is_continued_if_it_is_written_again_with_the_same_bytes() {
    for is_in_place in [false, true] {
        both(&[], |files| {
            for line in export("same", 120).split_inclusive('\n') {
                files.append("a.log", line);
                files.read();
            }
            files.replace(&export("same", 120), is_in_place, 1);
            files.expect(&[]);
            files.replace(&export("same", 121), is_in_place, 2);
            files.expect(&["0123456789"]);
        });
    }
}

#[test]
fn an_offset_without_a_digest_is_continued_and_completed() {
    both(&[("format", "csv")], |files| {
        let old = format!("id,id\n0,0\n{}", "1,2\n".repeat(600));
        files.replace(&format!("{old}3,4\n"), true, 1);
        files.save_bare_offset(old.len() as u64);
        files.expect(&[r#"{"id":"3","id_2":"4"}"#]);
        files.replace(&format!("{}3,4\n", old.replace("0,0", "0,1")), true, 2);
        assert!(files.read()[0].contains("column 2 has the name of column 1"));
    });
}

#[test]
fn the_hole_that_a_writer_leaves_after_a_truncation_is_skipped() {
    for (format, length) in [("lines", 1), ("json", 300_000)] {
        both(&[("format", format), ("max.line.bytes", "400000")], |files| {
            let mut writer = fs::File::create(files.path("a.log")).unwrap();
            for round in 1..5 {
                let lines = [round, 5].map(|digit| digit.to_string().repeat(length));
                writeln!(writer, "{}", lines[0]).unwrap();
                assert!(files.read() == lines[..1], "round {round}");
                writeln!(writer, "{}", lines[1]).unwrap();
                files.copy("a.log", &format!("a.log-{round}"));
                writer.set_len(0).unwrap();
                assert!(files.read() == lines[1..], "round {round}");
            }
        });
    }
}

#[test]
fn a_table_of_one_column_with_an_offset_past_its_first_row_stays_one() {
    for old in ["tags\na;b\nc;d\n", "tags\na;b\nc;1\n", "tags\na\nb\nc\n"] {
        both(&[("format", "csv")], |files| {
            files.append("a.log", old);
            files.save_bare_offset(old.len() as u64);
            for _ in 0..2 {
                files.append("a.log", "e;f\n");
                files.expect(&[r#"{"tags":"e;f"}"#]);
            }
        });
    }
}

#[test]
fn a_large_file_that_is_rewritten_in_place_and_grows_is_read_again() {
    let body = format!("{}\n", "x".repeat(500_000)).repeat(135);
    both(&[], |files| {
        // A task that is opened for each poll finishes no verification. So it is opened again only once.
        let is_restarted = std::mem::take(&mut files.restarts);
        let short_lines = |files: &mut Fixture| {
            let values = (0..80).flat_map(|_| files.poll());
            Vec::from_iter(values.filter(|value| value.len() < 10))
        };
        files.replace(&format!("stock\nold\n{body}"), true, 1);
        assert_eq!(short_lines(files), ["stock", "old"]);
        files.replace(&format!("stock\nnew\n{body}end\n"), true, 2);
        files.source.take_if(|_| is_restarted);
        assert_eq!(files.poll(), ["end"], "new lines do not wait for the verification");
        files.source.as_mut().unwrap().files.age(Duration::from_secs(2));
        assert_eq!(short_lines(files), ["stock", "new", "end"]);
    });
}
