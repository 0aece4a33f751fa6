//! `millrace consume --queue`: prints records as a member of a share group, and accepts those that are printed.

use crate::consume::{ConsumeOptions, Printer};
use crate::transactions::STANDSTILL;
use millrace_api::Hold;
use millrace_cli_base::error::CliError;
use millrace_cli_base::kafka::{Kafka, Worker, describe};
use millrace_cli_base::output::{Output, printable};
use millrace_client::ClientError;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// The most records that it holds at once.
const AT_ONCE: usize = 500;
/// The pause after an error that may pass, and the most such errors in a row without `--follow`.
const PAUSE: (Duration, u32) = (Duration::from_millis(500), 60);

/// Prints records until none is available, or with `--follow` until stdout is closed.
pub async fn consume(
    kafka: &mut Kafka,
    group: &str,
    options: &ConsumeOptions,
    output: &mut Output,
) -> Result<(), CliError> {
    kafka.partition_count(&options.topic, None).await?;
    kafka.ensure_queue(group, &options.topic).await?.map_err(CliError::new)?;
    let (mut worker, most) = (Worker::new(group, &options.topic), options.max.unwrap_or(usize::MAX));
    let (mut left, mut failures, mut printer) = (most, 0, Printer::new(options, output));
    let (mut checked, mut named) = ((left, Instant::now()), BTreeSet::new());
    let outcome = loop {
        if left != checked.0 {
            (checked, named) = ((left, Instant::now()), BTreeSet::new());
        } else if checked.1.elapsed() >= STANDSTILL {
            note_holds(group, options, &mut named, output);
            checked.1 = Instant::now();
        }
        match show_next(kafka, &mut worker, (group, options), (&mut printer, &mut left), output).await {
            Ok(true) => failures = 0,
            Ok(false) => break Ok(()),
            Err(error) if Worker::survives(&error) && (options.follow || failures < PAUSE.1) => {
                if failures == 0 {
                    output.note(format!(
                        "note: {}; trying again, so some records may be printed twice",
                        describe(&error)
                    ));
                }
                failures += 1;
                tokio::time::sleep(PAUSE.0).await;
                drop(kafka.reconnect().await);
            }
            Err(error) => break Err(error),
        }
    };
    if outcome.is_ok() && printer.outcome.is_ok() && left > 0 && !options.follow {
        note_holds(group, options, &mut named, output);
    }
    worker.leave(kafka).await;
    outcome.map_err(CliError::from).and(printer.outcome)
}

/// Says what holds the queue back, except for the reasons that are already `named`.
fn note_holds(group: &str, options: &ConsumeOptions, named: &mut BTreeSet<&'static str>, output: &mut Output) {
    let mut holds = crate::groups::holds(&options.connection, group, &options.topic);
    holds.retain(|hold| *hold != Hold::NoConsumers && !named.contains(hold.reason()));
    for hold in holds {
        named.insert(hold.reason());
        output.note(printable(&format!("note: the queue is held back: {hold}")));
    }
}

/// Returns false if there is nothing more to print.
async fn show_next(
    kafka: &mut Kafka,
    worker: &mut Worker<'_>,
    (group, options): (&str, &ConsumeOptions),
    (printer, left): (&mut Printer<'_>, &mut usize),
    output: &mut Output,
) -> Result<bool, ClientError> {
    if *left == 0 {
        return Ok(false);
    }
    let Some(mut delivery) = worker.fetch(kafka, AT_ONCE.min(*left)).await? else {
        if options.follow {
            return Ok(true);
        }
        let mut counts = kafka.queue_counts(group).await?;
        counts.retain(|(topic, _), _| *topic == options.topic);
        return Ok(counts.values().any(|it| it.start_offset < 0 || it.available > 0));
    };
    if !printer.print(kafka, &mut delivery.records, output).await {
        return Ok(false);
    }
    *left = left.saturating_sub(delivery.records.len());
    worker.accept(kafka, delivery).await.map(|()| true)
}
