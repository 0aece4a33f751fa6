//! Tables: those that plugins and sources fill, their history, and those of views and of the produce stage.

use crate::aggregates::{apply, expect_values, files, internal_topic, read, read_partition};
use crate::cluster_admin;
use crate::commands::{done, run};
use crate::problems::{await_problem, list};
use millrace_tests::broker::{Broker, Options, skipped_on_kafka};
use millrace_tests::cluster::Cluster;
use millrace_tests::librdkafka::config;
use millrace_tests::network::Network;
use millrace_tests::patience::{Closing, PATIENCE, until};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use serde_json::json;
use std::time::{SystemTime, UNIX_EPOCH};

const COMPACTED: &str = "config = { 'cleanup.policy' = 'compact' }\n";
const READER: &str = "topic orders, plugin enrich";

/// Returns a plugin that sets the key to the field `id`. `options` has its other keys.
fn set_key(name: &str, options: &str) -> String {
    format!(
        "[[plugin]]\nuse = 'set-key'\nname = '{name}'\nstage = 'follow'\n{options}\nconfig.field = 'id'\n\
         limits.time = '10s'\n"
    )
}

/// Returns a plugin that adds the row for the field `id`, if the table has one.
fn enrich(table: &str, output: &str) -> String {
    format!(
        "[[plugin]]\nuse = 'enrich'\nstage = 'follow'\noutputs = ['{output}']\ntable.topic = '{table}'\n\
         config = {{ field = 'id', into = 'row', missing = 'keep' }}\nlimits.time = '10s'\n"
    )
}

fn row(id: u32) -> String {
    format!(r#"{{"id":{id}}}"#)
}

fn joined(id: u32) -> String {
    format!(r#"{{"id":{id},"row":{}}}"#, row(id))
}

/// Applies a writer that reads `raw`, and a reader of `orders`.
fn apply_join(broker: &Broker, raw: &str) {
    let orders = enrich("customers", "joined");
    apply(broker, &[("raw", raw), ("orders", &orders), ("customers", COMPACTED), ("joined", "")]);
}

#[test]
fn a_look_up_waits_for_all_steps_that_are_applied_with_it() {
    if skipped_on_kafka("it has no plugins") {
        return;
    }
    let broker = Broker::start();
    apply(&broker, &[("raw", ""), ("orders", "")]);
    done(&broker, &["produce", "raw"], &(0..200).map(|id| row(id) + "\n").collect::<String>());
    done(&broker, &["produce", "orders"], &format!("{}\n{}\n", row(199), row(0)));
    // The rate keeps the first step busy long after the reader could have finished.
    let steps = set_key("first", "rate = 100")
        + &internal_topic("between", "partitions = 3")
        + &set_key("second", "outputs = ['customers']");
    apply_join(&broker, &steps);
    expect_values(&broker, "joined", &format!("{} {}", joined(199), joined(0)));
}

#[test]
fn a_paused_or_halted_writer_is_listed_until_it_continues_or_is_removed() {
    if skipped_on_kafka("it has no plugins") {
        return;
    }
    let broker = Broker::start();
    apply_join(&broker, &set_key("fill", "outputs = ['customers']"));
    done(&broker, &["plugin", "pause", "raw"], "");
    done(&broker, &["produce", "raw"], &row(1));
    done(&broker, &["produce", "orders"], &row(1));
    let held = await_problem(broker.http(), "table-held", READER).to_string();
    assert!(held.contains("fill in partition 0 of raw is paused") && held.contains("plugin resume raw"), "{held}");
    assert_eq!(read(&broker.bootstrap(), "joined"), []);

    // The task that waits is replaced, and its problem ends with it.
    done(&broker, &["plugin", "pause", "orders"], "");
    until(|| list(broker.http(), ""), |all| all.iter().all(|problem| problem["code"] != "table-held"));
    done(&broker, &["plugin", "resume", "orders"], "");
    done(&broker, &["plugin", "resume", "raw"], "");
    expect_values(&broker, "joined", &joined(1));

    done(&broker, &["produce", "raw"], "no JSON");
    done(&broker, &["produce", "orders"], &row(2));
    let held = await_problem(broker.http(), "table-held", READER).to_string();
    assert!(held.contains("fill in partition 0 of raw is not processing its records"), "{held}");
    apply(&broker, &[("raw", "")]);
    expect_values(&broker, "joined", &format!("{} {}", joined(1), row(2)));
}

#[test]
fn aborted_and_open_transactions_in_the_topic_of_a_writer_hold_nothing_back() {
    if skipped_on_kafka("it has no plugins") {
        return;
    }
    let broker = Broker::start();
    apply_join(&broker, &set_key("fill", "outputs = ['customers']"));
    let mut settings = config(&broker.bootstrap());
    settings.set("transactional.id", "rows").set("transaction.timeout.ms", "600000");
    let producer: Closing<BaseProducer> = settings.create().map(Closing::new).unwrap();
    producer.init_transactions(PATIENCE).unwrap();
    let begin_with = |id| {
        producer.begin_transaction().unwrap();
        producer.send(BaseRecord::<str, _>::to("raw").payload(&row(id))).unwrap();
        producer.flush(PATIENCE).unwrap();
    };
    begin_with(1);
    producer.commit_transaction(PATIENCE).unwrap();
    begin_with(2);
    producer.abort_transaction(PATIENCE).unwrap();
    begin_with(3);
    done(&broker, &["produce", "orders"], &[row(1), row(2), row(3)].join("\n"));
    expect_values(&broker, "joined", &[joined(1), row(2), row(3)].join(" "));
    producer.abort_transaction(PATIENCE).unwrap();
}

#[test]
fn plugins_that_fill_their_own_tables_or_those_of_each_other_do_not_wait() {
    if skipped_on_kafka("it has no plugins") {
        return;
    }
    let broker = Broker::start();
    let inputs = ["direct", "indirect", "left", "right"];
    apply(&broker, &inputs.map(|topic| (topic, "")));
    for topic in inputs {
        done(&broker, &["produce", topic, "--key", "k"], &row(1));
    }
    apply(
        &broker,
        &[
            ("direct", &*enrich("a", "a")),
            ("indirect", &*enrich("b", "step")),
            ("step", &*set_key("fill", "outputs = ['b']")),
            ("left", &*enrich("c", "d")),
            ("right", &*enrich("d", "c")),
            ("a", COMPACTED),
            ("b", COMPACTED),
            ("c", COMPACTED),
            ("d", COMPACTED),
        ],
    );
    for table in ["a", "b", "c", "d"] {
        expect_values(&broker, table, &row(1));
    }
}

/// Returns the error of topic files that cannot be applied.
fn refusal(broker: &Broker, topics: &[(&str, &str)]) -> String {
    let (code, out, error) = run(broker, &["apply", files(topics).path().to_str().unwrap()], "");
    assert_ne!(code, 0, "{out}");
    error
}

/// Produces records with the key `EUR`, each at so many seconds after `start`.
fn produce_at(broker: &Broker, topic: &str, start: i64, records: &[(i64, Option<String>)]) {
    let producer: Closing<BaseProducer> = config(&broker.bootstrap()).create().map(Closing::new).unwrap();
    for (seconds, value) in records {
        let mut record = BaseRecord::<str, str>::to(topic).key("EUR").timestamp(start + 1000 * seconds);
        record.payload = value.as_deref();
        producer.send(record).unwrap();
    }
    producer.flush(PATIENCE).unwrap();
}

#[test]
fn a_record_gets_the_row_of_its_time_from_a_file_also_after_a_restart() {
    if skipped_on_kafka("it has no plugins") {
        return;
    }
    let mut broker = Broker::start();
    let orders = "[[plugin]]\nuse = 'enrich-as-of'\nstage = 'follow'\noutputs = ['out']\non-fault = 'dead-letter'\n\
        table = { topic = 'rates', history = '1m', memory = '1KiB' }\nconfig = { into = 'rate', missing = 'keep' }\n\
        limits.time = '10s'\n";
    let lagging = "config = { 'cleanup.policy' = 'compact', 'min.compaction.lag.ms' = 3600000 }\n";
    let all = |rates| [("orders", orders), ("rates", rates), ("out", ""), ("orders-dead-letters", "")];
    let error = refusal(&broker, &all(COMPACTED));
    assert!(error.contains(r#"set "min.compaction.lag.ms" = "60000" for rates"#), "{error}");
    apply(&broker, &all(lagging));
    let error = refusal(&broker, &[("rates", COMPACTED)]);
    assert!(error.contains("compaction would remove versions"), "{error}");

    let start = i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()).unwrap() - 200_000;
    // The history begins at second 40. Second 70 has a tombstone.
    let rates = Vec::from_iter((0..=50).map(|at| (2 * at, (at != 35).then(|| (2 * at).to_string()))));
    produce_at(&broker, "rates", start, &rates);
    let orders = [55, 39, 40, 71, 150].map(|at| (at, Some(json!({"at": at}).to_string())));
    let expected = r#"{"at":55,"rate":54} {"at":40,"rate":40} {"at":71} {"at":150,"rate":100}"#;
    produce_at(&broker, "orders", start, &orders);
    expect_values(&broker, "out", expected);
    expect_values(&broker, "orders-dead-letters", r#"{"at":39}"#);
    let has_file = |dir: &std::path::PathBuf| dir.join("plugins/state").read_dir().is_ok_and(|it| it.count() > 0);
    assert!(broker.data_dirs().iter().any(has_file), "the table is in memory");

    broker.kill();
    broker.restart();
    produce_at(&broker, "orders", start, &orders);
    expect_values(&broker, "out", &format!("{expected} {expected}"));
}

#[test]
fn the_tombstone_of_a_key_erases_the_fields_of_its_person_from_every_view() {
    if skipped_on_kafka("it has no plugins") {
        return;
    }
    let mut broker = Broker::start();
    let plugin = |stage: &str, mode: &str| {
        format!(
            "[[plugin]]\nuse = 'encrypt-per-person'\nstage = '{stage}'\ntable.topic = 'keys'\nlimits.time = '10s'\n\
             config = {{ mode = '{mode}', person = 'id', fields = ['email'] }}\n"
        )
    };
    let (orders, view) =
        (plugin("produce", "encrypt"), format!("kind = 'view'\nof = 'orders'\n{}", plugin("fetch", "decrypt")));
    let keys = format!("partitions = 3\n{COMPACTED}");
    apply(&broker, &[("keys", &keys), ("orders", &orders), ("plain", &view), ("support", &view)]);
    let order = |id: u32, email: Option<&str>| format!(r#"{{"id":{id},"email":{},"total":12}}"#, json!(email));
    let (ada, bob, erased) = (order(1, Some("ada@example.com")), order(2, Some("bob@example.com")), order(1, None));
    let store_key = |broker: &Broker, id: &str, letter: char| {
        done(broker, &["produce", "keys", &format!("{letter:A<43}="), "--key", id], "");
    };
    let expect_in_views = |broker: &Broker, values: &[&str]| {
        ["plain", "support"].iter().for_each(|view| expect_values(broker, view, &values.join(" ")));
    };

    let (code, _, error) = run(&broker, &["produce", "orders", &ada], "");
    assert!(code == 1 && error.contains("needs a key for its person"), "{error}");
    store_key(&broker, "1", 'A');
    store_key(&broker, "2", 'B');
    done(&broker, &["produce", "orders"], &format!("{ada}\n{bob}\n"));
    assert!(read(&broker.bootstrap(), "orders").iter().all(|(_, value)| !value.contains('@')));
    expect_in_views(&broker, &[&ada, &bob]);

    // The views have the decrypted batch in their cache.
    done(&broker, &["produce", "keys", "--key", "1", "--tombstone"], "");
    expect_in_views(&broker, &[&erased, &bob]);
    let (code, _, error) = run(&broker, &["topic", "delete", "keys"], "");
    assert!(code == 1 && error.contains("it is the table of the plugin"), "{error}");

    broker.kill();
    broker.restart();
    expect_in_views(&broker, &[&erased, &bob]);
    store_key(&broker, "1", 'C');
    done(&broker, &["produce", "orders", &ada], "");
    expect_in_views(&broker, &[&erased, &bob, &ada]);
}

#[test]
fn a_row_is_deleted_although_compaction_has_removed_its_tombstone_before_the_table_was_read() {
    if skipped_on_kafka("it has no plugins") {
        return;
    }
    let config = vec![("log.cleaner.backoff.ms".to_owned(), "50".to_owned())];
    let mut broker = Broker::with(Options { config, ..Options::default() });
    let eager = "config = { 'cleanup.policy' = 'compact', 'segment.ms' = 1, 'min.cleanable.dirty.ratio' = '0.001', \
                 'delete.retention.ms' = 0 }\n";
    let view = "kind = 'view'\nof = 'orders'\n[[plugin]]\nuse = 'enrich'\nstage = 'fetch'\ntable.topic = 'rows'\n\
                config = { field = 'id', into = 'row', missing = 'keep' }\nlimits.time = '10s'\n";
    apply(&broker, &[("rows", COMPACTED), ("orders", ""), ("shown", view)]);
    for id in [1, 2] {
        done(&broker, &["produce", "rows", &row(id), "--key", &id.to_string()], "");
        done(&broker, &["produce", "orders", &row(id)], "");
    }
    expect_values(&broker, "shown", &[joined(1), joined(2)].join(" "));

    // Nobody reads the view, and so its table, while tombstones are removed at once.
    apply(&broker, &[("rows", eager)]);
    done(&broker, &["produce", "rows", "--key", "1", "--tombstone"], "");
    let compact = || {
        done(&broker, &["produce", "rows", &row(3), "--key", "3"], "");
        read(&broker.bootstrap(), "rows")
    };
    until(compact, |rows| rows.iter().all(|(key, _)| key != "1"));
    apply(&broker, &[("rows", COMPACTED)]);
    let erased = [row(1), joined(2)].join(" ");
    expect_values(&broker, "shown", &erased);

    // This first load outlasts the retention and finds gaps. It must end nevertheless.
    apply(&broker, &[("rows", eager)]);
    broker.kill();
    broker.restart();
    expect_values(&broker, "shown", &erased);
}

#[test]
fn a_tombstone_stays_while_it_hides_a_row_on_another_node() {
    if skipped_on_kafka("it compacts each partition by itself") {
        return;
    }
    let config = vec![("log.cleaner.backoff.ms".to_owned(), "50".to_owned())];
    let cluster = Cluster::with(&Options { config, ..Options::default() }, Network::Loopback);
    let on = |line: &str| cluster_admin::run(&cluster, 3, &Vec::from_iter(line.split(' ')));
    let rows = "replica-assignment = [[1], [2]]\nconfig = { 'cleanup.policy' = 'compact', 'segment.ms' = 1, \
                'min.cleanable.dirty.ratio' = '0.001', 'delete.retention.ms' = 0 }\n";
    let dir = files(&[("rows", rows)]);
    on(&format!("apply {}", dir.path().display()));
    on("produce rows old --key hidden --partition 0");
    for key in ["hidden", "needless"] {
        on(&format!("produce rows --tombstone --key {key} --partition 1"));
    }
    let compact = || {
        on("produce rows value --key other --partition 1");
        Vec::from_iter(read_partition(&cluster.bootstrap(), "rows", 1).into_iter().map(|(key, _)| key))
    };
    let keys = until(compact, |keys| keys.iter().all(|key| key != "needless"));
    assert_eq!(keys[0], "hidden");
    assert!(!on("lookup rows").contains("hidden"));
}

#[test]
fn a_look_up_waits_until_the_source_of_its_rows_has_caught_up() {
    if skipped_on_kafka("it has no plugins") {
        return;
    }
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let apply_source = |name: &str, line: &str| {
        let (dir, lines, file) = (dir.path(), dir.path().join(name), dir.path().join("source.toml"));
        std::fs::write(&lines, format!("{line}\n")).unwrap();
        let text = format!(
            "[connector]\nname = 'rows'\nuse = 'file-source'\ngrants.read = [{dir:?}]\n\
             config = {{ file = {lines:?}, topic = 'raw', format = 'json' }}\n"
        );
        std::fs::write(&file, text).unwrap();
        run(&broker, &["apply", file.to_str().unwrap()], "")
    };
    apply_join(&broker, &set_key("fill", "outputs = ['customers']"));
    // The file is applied, whether or not the command sees the task fail.
    apply_source("broken", "no JSON");
    done(&broker, &["produce", "orders"], &row(1));
    let cause = "the source rows, which writes to raw, has not caught up, because it has failed";
    let held = until(|| await_problem(broker.http(), "table-held", READER).to_string(), |held| held.contains(cause));
    assert!(
        held.contains("connector status rows` shows the error") && held.contains("connector restart rows"),
        "{held}"
    );
    let (code, _, error) = apply_source("whole", &row(1));
    assert_eq!(code, 0, "{error}");
    expect_values(&broker, "joined", &joined(1));
}
