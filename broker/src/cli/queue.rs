//! `millrace consume --queue`: prints records as a member of a share group, and accepts those that are printed.

use super::consume::{ConsumeOptions, Printer};
use super::error::CliError;
use super::kafka::{Kafka, Worker, describe};
use super::output::{Output, printable};
use millrace_client::ClientError;
use std::time::Duration;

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
    let is_new =
        kafka.queue_counts(group).await.is_ok_and(|counts| counts.keys().all(|(topic, _)| *topic != options.topic));
    let (mut worker, most) = (Worker::new(group, &options.topic), options.max.unwrap_or(usize::MAX));
    let (mut left, mut failures, mut printer) = (most, 0, Printer::new(options, output));
    let outcome = loop {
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
    worker.leave(kafka).await;
    if outcome.is_ok() && left == most && is_new {
        let group = printable(group);
        output.note(format!("note: {group} had not read this topic. It begins at its end, unless a topic file describes it as a [[queue]]"));
    }
    outcome.map_err(CliError::from).and(printer.outcome)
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
