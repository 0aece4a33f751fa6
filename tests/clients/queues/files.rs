//! Queues in topic files, and on the command line.

use super::*;
use crate::aggregates::files;
use crate::commands::run;

fn plan(broker: &Broker, topics: &[(&str, &str)]) -> String {
    let (_, out, err) = run(broker, &["plan", files(topics).path().to_str().unwrap()], "");
    out + &err
}

#[test]
fn a_plan_shows_the_changes_of_a_queue_and_names_the_line_of_a_mistake() {
    let queue = "lock = '45s'\nbackoff = '1s'\nmax-backoff = '1m'\nfrom = '90m'\ndead-letter-topic = 'dlq.jobs'\n";
    let Some(broker) = start(queue) else { return };
    done(&broker, &["topic", "create", "dlq.closed"], "");
    let with = |lines: &str| plan(&broker, &[(TOPIC, &format!("[[queue]]\ngroup = 'workers'\n{lines}"))]);
    assert!(!with(queue).contains("queue["), "{}", with(queue));
    for (lines, texts) in [
        ("lock = '20s'", &["queue[workers].share.record.lock.duration.ms", "20000", "share.delivery.backoff.ms"][..]),
        ("lock = '2h'", &["jobs.toml:5", "must be in the range 1000 to 60000"]),
        ("deliveries = 1", &["jobs.toml:5", "at least 2"]),
        ("backoff = '36500d'", &["jobs.toml:5", "7d"]),
        ("max-backoff = '1m'", &["jobs.toml:5", "add backoff"]),
        ("from = 'earliest'", &["jobs.toml:5", "write beginning"]),
        ("lokc = '20s'", &["jobs.toml:5", "lock"]),
        ("dead-letter-topic = 'failed'", &["jobs.toml:5", "name it dlq.failed"]),
        ("dead-letter-topic = 'dlq.closed'", &["jobs.toml:5", "errors.deadletterqueue.group.enable=true"]),
        ("[[queue]]\ngroup = 'workers'\nlock = '20s'", &["jobs.toml:6", "other settings"]),
    ] {
        let printed = with(lines);
        assert!(texts.iter().all(|text| printed.contains(text)), "{lines}: {printed}");
    }
}

#[test]
fn consume_takes_each_record_of_a_queue_once() {
    let Some(broker) = start("") else { return };
    produce(&broker, 0..1_200);
    let consume = |more: &[&str]| run(&broker, &[&["consume", TOPIC, "--values", "--queue"], more].concat(), "");
    assert_eq!(consume(&[GROUP, "-n", "2"]), (0, "0\n1\n".to_owned(), String::new()));
    let described = done(&broker, &["group", "describe", GROUP], "");
    let words: Vec<_> = described.split_whitespace().collect();
    assert!(
        words.join(" ").contains("protocol share, 0 members") && words.join(" ").contains("jobs 0 2 1198 0 0 0 "),
        "{described}"
    );
    assert_eq!(consume(&[GROUP]).1, String::from_iter((2..1_200).map(|n| format!("{n}\n"))));
    assert_eq!(counts(&broker, GROUP), [0; 4]);
    let (code, out, err) = consume(&["new"]);
    assert!(code == 0 && out.is_empty() && err.contains("begins at the end"), "{err}");
    done(&broker, &["consume", TOPIC, "--group", "readers", "-n", "1"], "");
    let (code, _, err) = consume(&["readers"]);
    assert!(code == 1 && err.contains("not a share group"), "{err}");
}
