//! `millrace plugin test --topic` and `--cost`.

use crate::new_plugin::{Author, project_of, run};
use crate::plugin_cost::costs;
use millrace_tests::guests::{guest, plugin};

#[test]
fn the_exit_code_tells_whether_a_plugin_has_the_same_results_and_no_faults_on_stored_records() {
    let Some(author) = Author::new() else { return };
    let dynamic = project_of(&guest("dynamic"), "stage = 'produce'\nlimits.time = '5s'");
    let sample = project_of(&plugin("sample"), "stage = 'produce'\nrandom = true\nconfig.fraction = 0.5");
    let produce = |values: &str| author.types(&format!("{values} | millrace produce orders"), dynamic.path());
    let broker = format!("127.0.0.1:{}", author.broker.http());
    let check = |project: &tempfile::TempDir, options: &[&str], code: i32, shown: &str| {
        let arguments = [&["plugin", "test", "--broker", &broker, "--topic", "orders"], options].concat();
        let (found, said) = run(&arguments, project.path());
        assert!(found == Some(code) && said.contains(shown), "{said}");
    };
    author.types("millrace topic create orders --partitions 1", dynamic.path());
    check(&dynamic, &[], 1, "orders has no records");
    produce("(echo drop; echo reject it; seq 98)");
    check(&dynamic, &[], 0, "records: 100, dropped: 1, rejected: 1");
    check(&sample, &[], 1, "expected the same results in a new instance");
    check(&sample, &["--faults-only"], 0, "ok: no faults");
    // The result is the number of calls so far.
    produce("echo count");
    check(&dynamic, &["--last", "2"], 1, "orders/0@100:\n- {\"");
    check(&dynamic, &[], 1, "expected the same results with one record in each call, but this does not hold for 1 of");
    produce("echo panic now");
    check(&dynamic, &["--faults-only"], 1, "orders/0@101: {\"fault\"");
}

#[test]
fn the_cost_of_a_record_is_measured_for_each_size_of_batches() {
    let project = project_of(&guest("dynamic"), "stage = 'produce'\nlimits.time = '5s'");
    let measure = |input: &str| {
        std::fs::write(project.path().join("test/input.jsonl"), input).expect("a file");
        run(&["plugin", "test", "--cost", "--batches", "1,100"], project.path())
    };
    let (code, said) = measure("{\"value\":\"keep\"}\n{\"value\":\"drop\"}\n{}\n");
    assert_eq!(code, Some(0), "{said}");
    let [[single, _], [batched, _]] = costs(&said)[..] else { panic!("{said}") };
    assert!(single > batched && batched > 0.0, "{said}");
    let (code, said) = measure("{\"value\":\"panic now\"}\n");
    assert!(code == Some(1) && said.contains("a call has failed"), "{said}");
}
