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
        ("lock = '2h'", &["jobs.toml:5", "in the range 1000 to 60000", "group.share.max.record.lock.duration.ms"]),
        ("deliveries = 1", &["jobs.toml:5", "at least 2"]),
        ("backoff = '36500d'", &["jobs.toml:5", "7d"]),
        ("max-backoff = '10ms'", &["jobs.toml:5", "a shorter time"]),
        ("dead-letter-topic = false\nowner = 'node'", &["jobs.toml:6", "add dead-letter-topic"]),
        ("backoff = '1m'\nmax-backoff = '1s'", &["jobs.toml:6", "a shorter time"]),
        ("dead-letter-topic = 'dlq.new'", &["dlq.new (new topic)"]),
        ("from = 'earliest'", &["jobs.toml:5", "write beginning"]),
        ("order = 'value'", &["jobs.toml:5", "write key or none"]),
        ("expire-after = '2000d'", &["jobs.toml:5", "366d"]),
        ("lokc = '20s'", &["jobs.toml:5", "lock"]),
        ("dead-letter-topic = 'failed'", &["jobs.toml:5", "name the topic dlq.failed"]),
        ("dead-letter-topic = 'dlq.closed'", &["jobs.toml:5", "errors.deadletterqueue.group.enable=true"]),
        ("[[queue]]\ngroup = 'workers'\nlock = '20s'", &["jobs.toml:6", "other settings"]),
    ] {
        let printed = with(lines);
        assert!(texts.iter().all(|text| printed.contains(text)), "{lines}: {printed}");
    }
    let printed = plan(&broker, &[("more", "[[queue]]\ngroup = 'workers'")]);
    assert!(printed.contains("the queue workers also change for jobs"), "{printed}");
    assert!(plan(&broker, &[(TOPIC, "")]).contains("queue[workers].millrace.topics"));
}

#[test]
fn a_queue_of_a_file_runs_before_its_first_consumer_or_says_why_not() {
    let Some(mut broker) = start("from = 'end'") else { return };
    produce(&broker, 0..3);
    broker.kill();
    broker.restart();
    millrace_tests::patience::until(|| run(&broker, &["group", "describe", GROUP], "").0, |code| *code == 0);
    assert_eq!(counts(&broker, GROUP), [3, 0, 0, 0]);
    done(&broker, &["consume", TOPIC, "--group", "readers"], "");
    let (_, _, err) =
        run(&broker, &["apply", files(&[("more", "[[queue]]\ngroup = 'readers'")]).path().to_str().unwrap()], "");
    assert!(err.contains("the queue readers of more does not run yet"), "{err}");
    let problem = crate::problems::await_problem(broker.http(), "queue-stalled", "share group readers, more");
    assert!(problem.to_string().contains("not a share group"), "{problem}");
}

#[test]
fn consume_fails_if_its_output_has_no_room_and_accepts_nothing() {
    let Some(broker) = start("") else { return };
    produce(&broker, 0..3);
    let mut command = std::process::Command::new(millrace_tests::broker::millrace());
    command.args(["consume", TOPIC, "--queue", GROUP, "--kafka", &broker.bootstrap()]);
    let output = command.stdout(std::fs::File::create("/dev/full").unwrap()).output().unwrap();
    assert!(
        output.status.code() == Some(1) && String::from_utf8_lossy(&output.stderr).contains("incomplete"),
        "{output:?}"
    );
    assert_eq!(counts(&broker, GROUP), [3, 0, 0, 0]);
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
    assert_eq!(consume(&["new", "-n", "2"]), (0, "0\n1\n".to_owned(), String::new()));
    done(&broker, &["consume", TOPIC, "--group", "readers", "-n", "1"], "");
    let (code, _, err) = consume(&["readers"]);
    assert!(code == 1 && err.contains("not a share group"), "{err}");
}
