//! `consume --where` and `--search`. The node judges the fetched offsets, so the command finds what the console finds.

use crate::consume::ConsumeOptions;
use millrace_api::{ErrorKind, RecordsAnswer};
use millrace_cli_base::client::Client;
use millrace_cli_base::error::CliError;
use millrace_cli_base::kafka::Record;
use millrace_cli_base::output::{MOST_LISTED, Output, counted, printable};
use millrace_config::client::path_segment;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

/// The pause after a search that the node cannot answer now, and the most such attempts in a row.
const PAUSE: (Duration, u32) = (Duration::from_millis(500), 60);

/// Chooses the records that meet a condition and have a text.
pub struct Selection {
    client: Client,
    /// The request, without its partition and its offsets.
    path: String,
    /// The records that the node could not judge.
    skipped: u64,
    /// Those of them that a note has named.
    named: usize,
}

impl Selection {
    /// Returns `None` if the command prints all records.
    ///
    /// # Errors
    /// Fails if the condition is wrong.
    pub fn new(options: &ConsumeOptions) -> Result<Option<Self>, CliError> {
        let given = [("where", &options.condition), ("text", &options.search)].into_iter();
        let query: String =
            given.filter_map(|(name, text)| Some(format!("&{name}={}", path_segment(text.as_deref()?)))).collect();
        if query.is_empty() {
            return Ok(None);
        }
        let path = format!("/v1/topics/{}/records?limit=1000&max_bytes=0{query}", path_segment(&options.topic));
        let client = Client::new(&options.connection.http)?;
        client.get::<RecordsAnswer>(&format!("{path}&partition=0&until=0"))?;
        Ok(Some(Self { client, path, skipped: 0, named: 0 }))
    }

    /// Removes the records that are not chosen. Those of each partition must be in order.
    ///
    /// # Errors
    /// Fails if the node refuses the search, or cannot answer for a long time.
    pub async fn retain(&mut self, records: &mut Vec<Record>, output: &mut Output) -> Result<(), CliError> {
        let (mut ranges, mut chosen) = (BTreeMap::<i32, Range<i64>>::new(), BTreeSet::new());
        for record in records.iter() {
            let offset = record.offset.get();
            ranges.entry(record.partition).or_insert(offset..offset).end = offset.saturating_add(1);
        }
        for (partition, Range { start, end }) in ranges {
            let mut place = format!("partition={partition}&offset={start}");
            loop {
                let page = self.page(&format!("{}&{place}&until={end}", self.path)).await?;
                chosen.extend(page.records.iter().map(|it| (it.partition, it.offset)));
                self.skipped += page.progress.skipped;
                for it in page.progress.skipped_records.iter().take(MOST_LISTED - self.named) {
                    output.note(printable(&format!("note: {}:{} is left out: {}", it.partition, it.offset, it.reason)));
                    self.named += 1;
                }
                if page.complete {
                    break;
                }
                place = format!("cursor={}", path_segment(&page.next));
            }
        }
        records.retain(|record| chosen.contains(&(record.partition, record.offset.get())));
        Ok(())
    }

    /// Says how many records were left out because the node could not judge them.
    pub fn finish(&self, output: &mut Output) {
        if self.skipped > 0 {
            output.note(format!("note: {} could not be checked against the search", counted(self.skipped, "record")));
        }
    }

    async fn page(&self, path: &str) -> Result<RecordsAnswer, CliError> {
        let mut failures = 0;
        loop {
            let error = match self.client.get::<RecordsAnswer>(path) {
                Ok(page) => match page.progress.unanswered.first().map(|it| it.reason.clone()) {
                    None => return Ok(page),
                    Some(reason) => {
                        CliError::new(format!("a partition cannot be searched: {reason}")).of_class("unavailable")
                    }
                },
                Err(error) => error,
            };
            failures += 1;
            if failures >= PAUSE.1 || error.class != "unavailable" && error.kind != Some(ErrorKind::Unavailable) {
                return Err(error);
            }
            tokio::time::sleep(PAUSE.0).await;
        }
    }
}
