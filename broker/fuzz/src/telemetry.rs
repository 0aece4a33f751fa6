//! The metrics that clients push, in OpenTelemetry's format.

use millrace_server::telemetry::otlp::points;

pub(crate) fn run(data: &[u8]) {
    let is_identifier = |text: &str| {
        text.starts_with(char::is_alphabetic) && text.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_')
    };
    for (name, labels) in points(data, |_| true, 1_000).unwrap_or_default().0.into_iter().map(|point| point.series) {
        assert!(is_identifier(&name) && labels.iter().all(|(key, _)| is_identifier(key)), "{name} {labels:?}");
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let field = |number: u8, parts: &[&[u8]]| {
        [vec![number << 3 | 2, parts.concat().len().try_into().unwrap()], parts.concat()].concat()
    };
    let label = field(7, &[&field(1, &[b"topic"]), &field(2, &[&field(1, &[b"orders"])])]);
    let point = field(1, &[&label, &[4 << 3 | 1], &2.5_f64.to_le_bytes()]);
    let seeds = [field(5, &[&point]), field(7, &[&point, &[2 << 3, 1]])]
        .map(|kind| field(1, &[&field(2, &[&field(2, &[&field(1, &[b"org.apache.kafka.rate"]), &kind])])]));
    assert!(seeds.iter().all(|seed| points(seed, |_| true, 1).unwrap().0[0].value == 2.5));
    seeds.into()
}
