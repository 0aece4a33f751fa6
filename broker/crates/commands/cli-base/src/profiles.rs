//! `millrace profile`: client settings under names, in the user's config directory.
//!
//! ```text
//! ~/.config/millrace/profiles/NAME.properties    a client.properties with absolute paths, which only its owner can read
//! ~/.config/millrace/default-profile             the name that `profile use` has chosen
//! ```

use crate::error::CliError;
use crate::output::{Output, printable};
use crate::target::{Variables, http_url, variable};
use clap::{Args, Subcommand};
use millrace_config::client::is_security_key;
use millrace_config::properties::Properties;
use millrace_config::suggest::did_you_mean;
use millrace_files::client::{BOOTSTRAP, ClientFile, HTTP_URL, TOKEN_FILE, is_shown};
use millrace_secrets::HIDDEN;
use serde_json::json;
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{self, Path, PathBuf};

const EXTENSION: &str = ".properties";

/// The commands for profiles.
#[derive(Debug, Subcommand)]
pub enum ProfileCommand {
    /// Save addresses and credentials under a name.
    #[command(after_help = "\
Examples:
  millrace profile add prod --command-config admin.properties --use
  millrace profile add test --broker 10.0.0.5:8092 --token-file secret")]
    Add(AddOptions),
    /// Choose the profile of commands that name neither an address nor credentials.
    Use {
        /// The name of the profile
        #[arg(required_unless_present = "none")]
        name: Option<String>,
        /// Use no profile by default
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// List the profiles with their addresses.
    List,
    /// Print the settings of a profile, without its secrets.
    Show {
        /// The name of the profile
        name: String,
    },
    /// Delete a profile.
    Remove {
        /// The name of the profile
        name: String,
    },
}

/// The options of `profile add`.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("settings").required(true).multiple(true))]
pub struct AddOptions {
    /// The name of the profile
    name: String,
    /// A client.properties whose addresses and security settings are copied. Its stores stay where they are
    #[arg(long, value_name = "FILE", group = "settings")]
    command_config: Option<PathBuf>,
    /// The broker's HTTP port
    #[arg(long, value_name = "HOST:PORT", group = "settings")]
    broker: Option<String>,
    /// The Kafka ports, separated by commas
    #[arg(long, value_name = "HOST:PORT", group = "settings")]
    kafka: Option<String>,
    /// A file with the broker's token
    #[arg(long, value_name = "FILE", group = "settings")]
    token_file: Option<PathBuf>,
    /// Replace a profile that has this name
    #[arg(long)]
    replace: bool,
    /// Also make it the default, as `profile use` does
    #[arg(long = "use")]
    is_default: bool,
}

/// The directory with the profiles of the user.
#[derive(Debug)]
pub struct Profiles(PathBuf);

impl Profiles {
    /// Finds the directory, which need not exist.
    pub fn of(variables: Variables<'_>) -> Result<Self, CliError> {
        let under = |name, rest| Some(Path::new(&variables(name)?).join(rest)).filter(|dir| dir.is_absolute());
        let dir = variables("MILLRACE_CONFIG_DIR").map(PathBuf::from);
        let dir = dir.or_else(|| under("XDG_CONFIG_HOME", "millrace")).or_else(|| under("HOME", ".config/millrace"));
        dir.map(Self).ok_or_else(|| CliError::new("there is no home directory").next("set MILLRACE_CONFIG_DIR"))
    }

    /// Returns the file with the statements that the user has entered in `millrace sql`, and creates its directory.
    pub fn sql_history() -> Result<PathBuf, CliError> {
        let Self(dir) = Self::of(&variable)?;
        crate::private::create_dir_all(&dir).map_err(|error| CliError::of_path(&dir, error))?;
        Ok(dir.join("sql-history"))
    }

    /// Returns the file of a profile that exists.
    pub fn existing(&self, name: &str) -> Result<PathBuf, CliError> {
        let file = self.file(name)?;
        if file.exists() {
            return Ok(file);
        }
        let hint = did_you_mean(name, self.names()?.iter().map(String::as_str));
        Err(CliError::new(format!("there is no profile {name}{hint}"))
            .of_class("not-found")
            .next("see `millrace profile list`; `millrace profile use` changes the default"))
    }

    /// Returns the file of the default profile, if one was chosen.
    pub fn default_file(&self) -> Result<Option<PathBuf>, CliError> {
        self.default_name()?.map(|name| self.existing(&name)).transpose()
    }

    fn file(&self, name: &str) -> Result<PathBuf, CliError> {
        let is_legal = |next: char| next.is_ascii_alphanumeric() || "-_.".contains(next);
        if name.len() > 64 || !name.starts_with(char::is_alphanumeric) || !name.chars().all(is_legal) {
            return Err(CliError::new(format!("{name:.100} is not the name of a profile"))
                .next("use up to 64 letters, digits, dots, - and _; a file is given with --command-config"));
        }
        Ok(self.0.join("profiles").join(format!("{name}{EXTENSION}")))
    }

    fn marker(&self) -> PathBuf {
        self.0.join("default-profile")
    }

    fn default_name(&self) -> Result<Option<String>, CliError> {
        match fs::read_to_string(self.marker()) {
            Ok(text) => Ok(Some(text.trim().to_owned()).filter(|name| !name.is_empty())),
            // A service often runs with the home directory of another user.
            Err(_) if !self.marker().exists() => Ok(None),
            Err(error) => Err(CliError::of_path(&self.marker(), error)),
        }
    }

    fn set_default(&self, name: Option<&str>) -> Result<(), CliError> {
        write_private(&self.marker(), &format!("{}\n", name.unwrap_or_default()))
    }

    fn names(&self) -> Result<Vec<String>, CliError> {
        let dir = self.0.join("profiles");
        let entries = match fs::read_dir(&dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(|error| CliError::of_path(&dir, error))?,
        };
        let name = |entry: fs::DirEntry| Some(entry.file_name().to_str()?.strip_suffix(EXTENSION)?.to_owned());
        let mut names: Vec<_> = entries.flatten().filter_map(name).collect();
        names.sort();
        Ok(names)
    }

    /// Returns the settings of a profile without its secrets.
    fn shown(&self, name: &str) -> Result<BTreeMap<String, String>, CliError> {
        let mut values = ClientFile::properties(&self.existing(name)?)?.values;
        values.retain(|key, _| is_security_key(key));
        values.iter_mut().filter(|(key, text)| !is_shown(key, text)).for_each(|(_, text)| HIDDEN.clone_into(text));
        Ok(values)
    }
}

/// Replaces a file by one that only its owner can read.
fn write_private(file: &Path, text: &str) -> Result<(), CliError> {
    let write = || -> io::Result<()> {
        crate::private::create_dir_all(file.parent().unwrap_or(file))?;
        let new = file.with_added_extension(format!("{}.new", std::process::id()));
        drop(fs::remove_file(&new));
        crate::private::write_new(&new, text.as_bytes())?;
        fs::rename(new, file)
    };
    write().map_err(|error| CliError::of_path(file, error))
}

/// Runs a command.
pub fn run(command: &ProfileCommand, output: &mut Output) -> Result<(), CliError> {
    let profiles = Profiles::of(&variable)?;
    match command {
        ProfileCommand::Add(options) => add(&profiles, options, output)?,
        ProfileCommand::Use { name, .. } => {
            name.as_ref().map(|name| profiles.existing(name)).transpose()?;
            profiles.set_default(name.as_deref())?;
            let line = format!("commands use {} by default", name.as_deref().unwrap_or("no profile"));
            output.result(output.is_json(), &json!({"default": name}), line)?;
        }
        ProfileCommand::List => list(&profiles, output.is_json(), output)?,
        ProfileCommand::Show { name } if output.is_json() => output.json(&profiles.shown(name)?)?,
        ProfileCommand::Show { name } => {
            profiles.shown(name)?.iter().for_each(|(key, text)| output.line(printable(&format!("{key}={text}"))));
        }
        ProfileCommand::Remove { name } => {
            let file = profiles.existing(name)?;
            if profiles.default_name()?.as_ref() == Some(name) {
                profiles.set_default(None)?;
            }
            fs::remove_file(&file).map_err(|error| CliError::of_path(&file, error))?;
            output.result(output.is_json(), &json!({"removed": name}), format!("removed the profile {name}"))?;
        }
    }
    Ok(())
}

fn add(profiles: &Profiles, options: &AddOptions, output: &mut Output) -> Result<(), CliError> {
    let (name, file) = (&options.name, profiles.file(&options.name)?);
    if file.exists() && !options.replace {
        return Err(CliError::new(format!("the profile {name} exists")).next("add --replace, or choose another name"));
    }
    let mut properties = match &options.command_config {
        Some(file) => ClientFile::properties(file)?,
        None => Properties::parse("command line", b"").unwrap_or_default(),
    };
    properties.values.retain(|key, _| is_security_key(key));
    properties.values.extend(options.kafka.clone().map(|servers| (BOOTSTRAP.to_owned(), servers)));
    if let Some(token) = &options.token_file {
        let token = path::absolute(token).map_err(|error| CliError::of_path(token, error))?;
        properties.values.insert(TOKEN_FILE.to_owned(), token.display().to_string());
    }
    let read = ClientFile::read(&properties)?;
    if let Some(broker) = &options.broker {
        let has_tls = read.http.as_ref().map_or(read.security.protocol.has_tls(), |url| url.has_tls);
        properties.values.insert(HTTP_URL.to_owned(), http_url(broker, has_tls)?.to_string());
    }
    for needed in read.security.files().iter().chain(&read.token_file) {
        fs::metadata(needed).map_err(|error| CliError::of_path(needed, error))?;
    }
    write_private(&file, &properties.text())?;
    let mut line = format!("saved the profile {name} in {}", file.display());
    if options.is_default {
        profiles.set_default(Some(name))?;
        line.push_str(&format!("\ncommands use {name} by default"));
    }
    let saved = json!({"name": name, "file": file.display().to_string(), "default": options.is_default});
    output.result(output.is_json(), &saved, line)
}

fn list(profiles: &Profiles, as_json: bool, output: &mut Output) -> Result<(), CliError> {
    let (default, mut objects, mut rows) = (profiles.default_name()?, Vec::new(), Vec::new());
    for name in profiles.names()? {
        let (mut shown, is_default) = (profiles.shown(&name)?, default.as_ref() == Some(&name));
        let [http, kafka, protocol] = [HTTP_URL, BOOTSTRAP, "security.protocol"].map(|key| shown.remove(key));
        objects.push(json!({"name": name, "default": is_default, "http": http, "kafka": kafka, "protocol": protocol}));
        let cells = [Some(name), is_default.then(|| "yes".to_owned()), http, kafka, protocol];
        rows.push(Vec::from(cells.map(crate::output::cell)));
    }
    match (as_json, rows.is_empty()) {
        (true, _) => output.json(&objects)?,
        (false, true) => output.line("no profiles; add one with `millrace profile add NAME --command-config FILE`"),
        (false, false) => output.table(&["name", "default", "http", "kafka", "protocol"], rows),
    }
    Ok(())
}
