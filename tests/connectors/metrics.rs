//! The errors and the lag of connectors in `/metrics`.

use crate::runtime::{Target, broker, write};
use crate::support::{deploy, metric};
use millrace_tests::patience::until;
use serde_json::json;

#[test]
fn each_kind_of_error_is_counted_and_a_sink_that_is_held_up_has_a_lag() {
    let broker = broker();
    let http = broker.http();
    let counter =
        |name: &str, sink: &str| metric(http, &format!("millrace_connector_{name}_total{{connector=\"{sink}\"}}"));
    let gauges = |sink: &str| {
        let failing = format!("millrace_connector_failing{{connector=\"{sink}\",task=\"0\"}}");
        let lag =
            format!("kafka_consumergroup_lag{{consumergroup=\"connect-{sink}\",topic=\"{sink}\",partition=\"0\"}}");
        [failing, lag].map(|series| metric(http, &series))
    };
    let cases = [("retry", "retried_records"), ("uncertain", "uncertain_records"), ("fail", "failures")];
    for (sink, counted) in cases {
        let target = Target::new();
        write(&broker, sink, &[sink, "reject", "a"]);
        let config = json!({"topics": sink, "errors.tolerance": "all", "errors.retry.delay.max.ms": 100});
        deploy(http, sink, target.config(config));
        until(
            || (counter(counted, sink), gauges(sink)),
            |(count, gauges)| *count > Some(0) && *gauges == [Some(1), Some(3)],
        );
        target.accept();
        until(|| gauges(sink), |gauges| *gauges == [Some(0); 2]);
        assert_eq!([counter("records", sink), counter("skipped_records", sink)], [Some(2), Some(1)]);
        assert!(cases.iter().all(|(_, other)| *other == counted || counter(other, sink) == Some(0)));
    }
    assert!(metric(http, "millrace_connector_memory_bytes") > Some(3 << 16));
}
