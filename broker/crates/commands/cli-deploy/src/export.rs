//! `millrace export`: writes the files that describe a running cluster. It has all of them before it writes the first.

use clap::Args;
use millrace_api::{ApplyRequest, ErrorKind, Export, ExportNote};
use millrace_cli_base::client::{Client, Connection};
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::{Output, counted, printable};
use millrace_cli_base::private;
use millrace_files::directory::{is_toml, visible};
use millrace_model::{IntoOrdered as _, abridged};
use serde_json::json;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Component, Path, PathBuf};

/// Maximum number of files that a message names.
const MAX_NAMED: usize = 10;

/// `millrace export`
#[derive(Clone, Debug, Args)]
pub struct ExportOptions {
    /// The directory for the files; it is created if it does not exist
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// Replace files that exist with another content
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    connection: Connection,
}

/// `millrace export DIR`
pub fn run(ExportOptions { dir, force, connection }: &ExportOptions, output: &mut Output) -> Result<(), CliError> {
    let client = Client::new(connection)?;
    let Export { bundle, mut notes } = client.get("/v1/export")?;
    let files = contents(&client, bundle, &mut notes)?;
    if let Some(name) = files.keys().find(|it| !Path::new(it).components().all(|it| matches!(it, Component::Normal(_))))
    {
        return Err(CliError::new(format!("the broker names the file {name:?}, which is outside of the directory")));
    }
    let changed: Vec<_> =
        files.iter().filter(|(name, bytes)| fs::read(dir.join(name)).ok().as_ref() != Some(*bytes)).collect();
    let existing: Vec<_> =
        changed.iter().map(|(name, _)| dir.join(name)).filter(|it| it.symlink_metadata().is_ok()).collect();
    if !force && !existing.is_empty() {
        let error = format!("nothing is written, because these files exist with another content: {}", named(&existing));
        return Err(CliError::new(error).next("choose another directory, or replace them with --force"));
    }
    private::create_dir_all(dir).map_err(|error| CliError::of_path(dir, error))?;
    for (path, bytes) in changed.iter().map(|(name, bytes)| (dir.join(name), bytes)) {
        write(&path, bytes, *force).map_err(|error| CliError::of_path(&path, error))?;
    }
    // On a file system that ignores case, one file can have replaced another.
    if let Some((name, _)) = files.iter().find(|(name, bytes)| fs::read(dir.join(name)).is_ok_and(|it| it != **bytes)) {
        let error =
            format!("the export is incomplete: {name:?} was replaced by a file whose name differs only in case");
        return Err(CliError::new(error).next("export to a directory on a case-sensitive volume"));
    }
    let is_exported =
        |path: &Path| path.file_name().and_then(|it| it.to_str()).is_some_and(|it| files.contains_key(it));
    let others: Vec<_> =
        visible(dir).unwrap_or_default().into_iter().filter(|it| is_toml(it) && !is_exported(it)).collect();
    if !others.is_empty() {
        let text = format!("an apply also reads these files, which are not of this export: {}", named(&others));
        notes.push(ExportNote { file: None, text });
    }
    for ExportNote { file, text } in notes.iter().filter(|_| !connection.json) {
        output
            .note(printable(&format!("note: {}{text}", file.as_ref().map(|it| format!("{it}: ")).unwrap_or_default())));
    }
    let line = format!("exported {} to {}", counted(files.len(), "file"), dir.display());
    output.result(connection.json, &json!({"files": Vec::from_iter(files.keys()), "notes": notes}), line)
}

/// Returns the bytes of all files by their paths. A component that the caller may not download gets a note.
fn contents(
    client: &Client,
    bundle: ApplyRequest,
    notes: &mut Vec<ExportNote>,
) -> Result<BTreeMap<String, Vec<u8>>, CliError> {
    let texts = bundle.files.into_iter().map(|it| (it.file, it.text));
    let texts = texts.chain(bundle.schemas.into_iter().map(|it| (it.path, it.text)));
    let mut files = texts.map(|(path, text)| (path, text.into_bytes())).into_map();
    for (path, hash) in bundle.components.into_iter().map(|it| (it.path, it.hash)).into_map() {
        match client.get_bytes(&format!("/v1/components/{hash}")) {
            Ok(bytes) => drop(files.insert(path, bytes)),
            Err(error) if error.kind == Some(ErrorKind::Forbidden) => {
                notes.push(ExportNote { file: Some(path), text: format!("put the component here: {}", error.error) });
            }
            Err(error) => return Err(error),
        }
    }
    Ok(files)
}

/// Writes a new file, into which its owner may fill secrets. One that is replaced is removed first, because it may be a link to another place.
fn write(path: &Path, bytes: &[u8], replaces: bool) -> std::io::Result<()> {
    path.parent().map_or(Ok(()), private::create_dir_all)?;
    if replaces && path.symlink_metadata().is_ok() {
        fs::remove_file(path)?;
    }
    private::write_new(path, bytes)
}

fn named(paths: &[PathBuf]) -> String {
    abridged(paths.iter().map(|path| path.display()), MAX_NAMED, ", ")
}
