//! `millrace audit`: the logins, refusals and changes that all nodes have recorded.

use clap::Args;
use itertools::Itertools as _;
use millrace_audit::{AuditRecord, EventDetails, EventKind};
use millrace_cli_base::client::KafkaConnection;
use millrace_cli_base::error::CliError;
use millrace_cli_base::kafka::Record;
use millrace_cli_base::output::{Output, Paint, printable};
use millrace_config::units;
use millrace_metadata::AUDIT_TOPIC;
use millrace_model::Offset;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

const PAUSE: Duration = Duration::from_millis(250);

/// `millrace audit`
#[derive(Clone, Debug, Args)]
pub struct AuditOptions {
    /// Only these events: change, routine, login, failed-login, refusal or read
    #[arg(long, value_name = "KIND", value_delimiter = ',', value_parser = kind)]
    event: Vec<EventKind>,
    /// Only the events of this principal, such as User:alice or alice
    #[arg(long)]
    principal: Option<String>,
    /// The number of stored records
    #[arg(long, short = 'n', value_name = "N", default_value_t = 100)]
    last: usize,
    /// Continue with new records
    #[arg(short, long)]
    follow: bool,
    /// How to reach the broker.
    #[command(flatten)]
    connection: KafkaConnection,
}

fn kind(text: &str) -> Result<EventKind, String> {
    let unknown = || format!("write one of {}", EventKind::ALL.map(EventKind::name).join(", "));
    EventKind::ALL.into_iter().find(|kind| kind.name() == text).ok_or_else(unknown)
}

impl AuditOptions {
    fn selects(&self, record: &AuditRecord) -> bool {
        let principal = record.details.principal.as_deref().unwrap_or_default();
        self.principal.as_deref().is_none_or(|it| principal == it || principal.strip_prefix("User:") == Some(it))
    }
}

/// `millrace audit`
pub fn run(options: &AuditOptions, output: &mut Output) -> Result<(), CliError> {
    let kinds = || EventKind::ALL.into_iter().filter(|kind| options.event.is_empty() || options.event.contains(kind));
    options.connection.run(async |mut kafka| {
        let (mut next, mut most) = (BTreeMap::new(), options.last);
        loop {
            let advice = "a node creates the topic at its first event, if it authenticates clients, has an authorizer or has \
                          audit.enable=true; to read it, you need READ on it";
            let mut ranges = kafka.ranges(AUDIT_TOPIC, None).await.map_err(|error| error.next(advice))?;
            let mut records = Vec::new();
            for (partition, stored) in kinds().filter_map(|kind| ranges.remove_entry(&kind.partition())) {
                // Without a filter, no record before the last ones can be shown.
                let needed = i64::try_from(most).ok().filter(|_| options.principal.is_none()).unwrap_or(i64::MAX);
                let first = next.insert(partition, stored.end).unwrap_or(Offset::new(stored.end.get() - needed));
                let mut last = VecDeque::new();
                let mut keep = |record: Record| {
                    let parsed = record.value.and_then(|value| serde_json::from_slice(&value).ok());
                    last.extend(parsed.filter(|record| options.selects(record)));
                    last.drain(..last.len().saturating_sub(most));
                };
                kafka.read(AUDIT_TOPIC, partition, first.max(stored.start)..stored.end, &mut keep).await?;
                records.extend(last);
            }
            records.sort_by_key(|record| record.time_ms);
            records.drain(..records.len().saturating_sub(most));
            let text: String = records.iter().map(|it| shown(it, options.connection.http.json, output)).collect();
            if !output.write(text.as_bytes()) || !options.follow {
                return Ok(());
            }
            most = usize::MAX;
            tokio::time::sleep(PAUSE).await;
        }
    })
}

fn shown(record: &AuditRecord, json: bool, output: &Output) -> String {
    if json {
        return format!("{}\n", serde_json::json!(record));
    }
    let EventDetails {
        event,
        principal,
        host,
        groups,
        listener,
        mechanism,
        action,
        subject,
        source,
        reads,
        statement,
        enforced,
        reason,
        omitted,
    } = &record.details;
    let words = [
        principal.clone(),
        host.map(|host| format!("from {host}")),
        action.clone(),
        subject.clone(),
        source.as_ref().map(|source| format!("of {source}")),
        (!reads.is_empty()).then(|| format!("reads {}", reads.join(", "))),
        // The escapes keep a statement on the line of its event.
        statement.as_ref().map(|sql| format!("{sql:?}")),
        listener.as_ref().map(|listener| format!("on {listener}")),
        mechanism.as_ref().map(|mechanism| format!("by {mechanism}")),
        groups.as_ref().map(|groups| format!("with {groups}")),
        reason.as_ref().map(|reason| format!("({reason})")),
        (*enforced == Some(false)).then(|| "(only logged)".to_owned()),
        (record.count > 1 || omitted.is_some()).then(|| format!("×{}", record.count)),
        omitted.as_ref().map(|why| format!("(without details: {why})")),
    ];
    let (time, words) = (units::date_text(record.time_ms), words.into_iter().flatten().join(" "));
    let text = printable(&format!("{time} node {} {:12} {words}", record.node, event.name()));
    match event {
        EventKind::FailedLogin | EventKind::Refusal => output.paint(Paint::Yellow, text) + "\n",
        EventKind::Change | EventKind::Routine | EventKind::Login | EventKind::Read => text + "\n",
    }
}
