//! `millrace schema import`. The command reads the other registry, so a broker never connects to an address that a client has chosen.

use clap::Args;
use millrace_api::ErrorKind;
use millrace_cli_base::client::{Client, Connection};
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::{MOST_LISTED, Output, counted, joined, printable};
use millrace_config::registries::context_named;
use millrace_files::registries::read_properties;
use millrace_peer::TcpDial;
use millrace_registry::outside::{Export, Network, Rest};
use millrace_registry::{ImportAnswer, ImportNote, ImportRequest, ImportStep, batches};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

/// About the most bytes of one request. JSON can take several times as many.
const REQUEST_BYTES: usize = 1 << 20;

/// `millrace schema import`
#[derive(Clone, Debug, Args)]
pub struct ImportOptions {
    /// The address of the other registry
    url: String,
    /// The properties of Confluent's clients for it, such as basic.auth.user.info and schema.registry.ssl.truststore.location
    #[arg(long, value_name = "FILE")]
    source_config: Option<PathBuf>,
    /// Import into this context, so that no id conflicts with one of this cluster
    #[arg(long, value_name = "NAME", value_parser = context_named)]
    context: Option<String>,
    /// Give the schemas that are registered here ids above 1000000000, because the other registry goes on
    #[arg(long)]
    reserve_ids: bool,
    /// Only compare both registries
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connection: Connection,
}

fn lines(notes: &[ImportNote]) -> String {
    let more = notes.len().checked_sub(MOST_LISTED).filter(|more| *more > 0).map(|more| format!("and {more} more"));
    let shown = notes.iter().take(MOST_LISTED).map(|it| printable(&format!("{}, {}", it.scope, it.text)));
    joined(shown.chain(more).map(|line| format!("\n  {line}")), "")
}

/// Sends the steps. Ends at the first response with a conflict, unless it only compares.
fn send(client: &Client, steps: &[ImportStep], dry_run: bool) -> Result<ImportAnswer, CliError> {
    let mut all = ImportAnswer::default();
    for steps in batches(steps.to_vec(), REQUEST_BYTES) {
        if dry_run || all.conflicts.is_empty() {
            all.add(client.post("/v1/schemas/import", &ImportRequest { steps, dry_run })?);
        }
    }
    if all.conflicts.is_empty() {
        return Ok(all);
    }
    let outcome = if dry_run { "nothing is imported" } else { "the import has stopped" };
    let error = format!("{outcome}, because ids or versions mean other schemas here:{}", lines(&all.conflicts));
    let next = "import into a context of its own with --context NAME, or delete what is here with `millrace schema delete`, also permanently";
    Err(CliError { kind: Some(ErrorKind::Conflict), ..CliError::new(error).next(next) })
}

pub(super) async fn run(options: &ImportOptions, output: &mut Output) -> Result<ExitCode, CliError> {
    let (client, context) = (Client::new(&options.connection)?, options.context.as_deref());
    let settings = read_properties(&options.url, options.source_config.as_deref())?;
    // A missing right or broker shows before the other registry is read.
    client.post::<ImportAnswer>("/v1/schemas/import", &ImportRequest { steps: Vec::new(), dry_run: true })?;
    let source = Rest::new(Arc::new(Network::new(settings, Arc::new(TcpDial), None)));
    let export = Export::read(&source, &Export::default(), true).await;
    let export = export.map_err(|error| {
        CliError::new(error).next("check the URL, and the credentials and certificates in --source-config FILE")
    })?;
    let (steps, skipped) = export.steps(context);
    let steps = [if options.reserve_ids { export.reservations(context) } else { Vec::new() }, steps].concat();
    let mut answer = send(&client, &steps, true)?;
    if !options.dry_run {
        answer = send(&client, &steps, false)?;
    }
    answer.skipped.extend(skipped);
    let ImportAnswer { imported, present, deleted, settings, skipped, .. } = &answer;
    let error = (!skipped.is_empty()).then(|| {
        CliError::new(format!("not everything is imported:{}", lines(skipped)))
            .next("remove the causes, and run the command again; it adds only what is missing")
    });
    if options.connection.json {
        let result = serde_json::json!(answer);
        output.json(&match error {
            Some(error) => error.to_json_with(result),
            None => result,
        })?;
    } else {
        let (verb, imported) =
            (if options.dry_run { "would import" } else { "imported" }, counted(imported, "version"));
        output.line(format!(
            "{verb} {imported}; already here: {present}, of which newly deleted: {deleted}{}",
            lines(settings)
        ));
        error.iter().for_each(|error| output.error(error));
    }
    Ok(if skipped.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
