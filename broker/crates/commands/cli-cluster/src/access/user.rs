//! `millrace user`: creates users with their rights and client configs, and lists, changes and removes them.
//!
//! A password never leaves this process: the broker gets its SCRAM credentials.

use super::{
    ClientConfigs, ClientSettings, RightsOptions, change, credentials, password_line, quota, salted_credentials, show,
    show_acls,
};
use clap::{ArgGroup, Args, Subcommand};
use millrace_access::scram;
use millrace_api::{AccessRequest, ErrorKind, PlanAnswer, QuotaInfo, UserInfo};
use millrace_cli_base::client::{Client, Connection};
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::or_dash;
use millrace_cli_base::output::{Output, joined, printable};
use millrace_config::credential::{self, Credentials};
use millrace_files::access::rights::Resources;
use millrace_files::access::{check_name, parse_access};
use millrace_files::directory::visible;
use millrace_files::topic::{parse_each, read_files};
use millrace_metadata::ContentHash;
use millrace_metadata::security::{Acl, Operation, Pattern, Permission, QuotaName, ResourceType, Subject};
use millrace_model::{BoxError, SystemRandom};
use serde_json::json;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

/// Reads the credentials by user from a copy of Kafka's metadata log.
pub type KafkaCredentials = fn(&Path) -> Result<BTreeMap<String, Credentials>, BoxError>;

/// The most bytes of a password.
const LONGEST_PASSWORD: usize = 4096;

/// The commands for users.
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Create a user with a password and rights, and write the configs for its clients.
    #[command(after_help = "\
The files are NAME.properties for Java's clients, Kafka's tools and millrace, and NAME.librdkafka.conf for librdkafka and
kcat. They have the password, and the addresses and the trust store of --command-config.

Examples:
  millrace user add shop --produce orders --consume 'payments-*'
  millrace user add audit --role readers --password-file -  < password
  millrace user add CN=backup --no-password --consume '*' --group backup")]
    Add(AddOptions),
    /// List the users that have a password, a role or an ACL.
    List(Connection),
    /// Show the roles, rights and quotas of a user.
    Show(NameOptions),
    /// Give a user a new password, and write the configs for its clients again.
    Password(PasswordOptions),
    /// Give users the passwords in a directory of secrets, and create those that do not exist.
    #[command(after_help = "\
Each file has the name of a user, and contains its password. A password that has not changed since the last run is no
difference, so sessions stay open. Rights stay as they are, and no client configs are written.

Example:
  millrace user set-passwords /run/secrets/users")]
    SetPasswords(SetPasswordsOptions),
    /// Give roles to a user, or take them away.
    Roles(RolesOptions),
    /// Remove a user with its password, roles, ACLs, quotas and delegation tokens.
    Remove(NameOptions),
    /// Remove the users whose access files have left a set of files.
    #[command(after_help = "\
The cluster remembers which users the files of the set described at the last run. Run this before each apply of these
files. Users that the set has never had stay, and so do the denials of a removed user.

Example:
  millrace user prune --set shop access/ && millrace apply access/")]
    Prune(PruneOptions),
    /// Take the passwords of users that have none here from a copy of Kafka's metadata log.
    Import(ImportOptions),
    /// Print the line `password = …` of an access file for the password on stdin. Needs no broker.
    Hash,
}

/// A user.
#[derive(Clone, Debug, Args)]
pub struct NameOptions {
    /// The user
    name: String,
    #[command(flatten)]
    connection: Connection,
}

/// `millrace user password`
#[derive(Clone, Debug, Args)]
pub struct PasswordOptions {
    /// The user
    name: String,
    /// A file with the password, or - for stdin [default: a random password]
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// The directory for the client configs
    #[arg(long, value_name = "DIR", default_value = ".")]
    out: PathBuf,
    #[command(flatten)]
    connection: Connection,
}

/// `millrace user set-passwords`
#[derive(Clone, Debug, Args)]
pub struct SetPasswordsOptions {
    /// The directory. Names that begin with a dot are skipped
    dir: PathBuf,
    #[command(flatten)]
    connection: Connection,
}

/// `millrace user prune`
#[derive(Clone, Debug, Args)]
pub struct PruneOptions {
    /// A name for the set of files, which is the same at each run
    #[arg(long, value_name = "NAME")]
    set: String,
    /// All files of the set, or directories with them. Without any, all users of the set are removed
    #[arg(value_name = "PATH")]
    paths: Vec<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

/// `millrace user add`
#[derive(Clone, Debug, Args)]
pub struct AddOptions {
    #[command(flatten)]
    rights: RightsOptions,
    /// Have the rights of a role
    #[arg(long, value_name = "NAME")]
    role: Vec<String>,
    /// The user logs in by a certificate or a token; no client configs are written
    #[arg(long, conflicts_with_all = ["password_file", "out"])]
    no_password: bool,
    #[command(flatten)]
    user: PasswordOptions,
}

/// `millrace user roles`
#[derive(Clone, Debug, Args)]
#[command(group = ArgGroup::new("roles").required(true).multiple(true))]
pub struct RolesOptions {
    /// A role that it gets
    #[arg(long, value_name = "ROLE", group = "roles")]
    add: Vec<String>,
    /// A role that it loses
    #[arg(long, value_name = "ROLE", group = "roles")]
    remove: Vec<String>,
    #[command(flatten)]
    user: NameOptions,
}

/// `millrace user import`
#[derive(Clone, Debug, Args)]
pub struct ImportOptions {
    /// A copy of __cluster_metadata-0 of one of Kafka's nodes, or the directory that contains it
    dir: PathBuf,
    /// Only this user [default: all]
    #[arg(long, value_name = "NAME")]
    user: Vec<String>,
    #[command(flatten)]
    connection: Connection,
}

/// Runs a command.
pub fn run(command: &UserCommand, kafka_credentials: KafkaCredentials, output: &mut Output) -> Result<(), CliError> {
    match command {
        UserCommand::Add(options) => add(options, output),
        UserCommand::List(connection) => list(connection, output),
        UserCommand::Show(options) => describe(options, output),
        UserCommand::Password(options) => {
            let name = options.name.clone();
            let acls: Vec<Acl> = Client::new(&options.connection)?.get("/v1/acls")?;
            let group = group(&name, &acls);
            with_password(options, group, |credentials| AccessRequest::SetPassword { name, credentials }, output)
        }
        UserCommand::SetPasswords(options) => set_passwords(options, output),
        UserCommand::Roles(RolesOptions { add, remove, user }) => {
            let (name, add, remove) = (user.name.clone(), add.clone(), remove.clone());
            change(&user.connection, &AccessRequest::ChangeRoles { name, add, remove }, output)
        }
        UserCommand::Remove(user) => change(&user.connection, &AccessRequest::RemoveUser(user.name.clone()), output),
        UserCommand::Prune(options) => prune(options, output),
        UserCommand::Import(options) => import(options, kafka_credentials, output),
        UserCommand::Hash => {
            let password = read_password(Path::new("-"))?;
            if output.is_json() {
                return output.json(&json!({"password": credentials(&password)}));
            }
            output.line(password_line(&password));
            Ok(())
        }
    }
}

fn add(options: &AddOptions, output: &mut Output) -> Result<(), CliError> {
    let (name, mut rights) = (options.user.name.clone(), options.rights.parse()?);
    check_name(&name).map_err(CliError::new)?;
    if !rights.consume.is_empty() && rights.groups.is_empty() {
        rights.groups.push(Resources { kind: ResourceType::Group, pattern: Pattern::Literal, name: name.clone() });
    }
    let (roles, acls) = (options.role.clone(), Vec::from_iter(rights.acls(&format!("User:{name}"))));
    let (has_no_rights, group) = (roles.is_empty() && acls.is_empty(), group(&name, &acls));
    if has_no_rights && options.no_password {
        return Err(CliError::new("a user without a password and without rights is nothing to store")
            .next("add for example --produce TOPIC or --role NAME"));
    }
    let request = |credentials| AccessRequest::AddUser { name, credentials, roles, acls };
    if options.no_password {
        return change(&options.user.connection, &request(Vec::new()), output);
    }
    with_password(&options.user, group, request, output)?;
    if has_no_rights {
        output.note("note: the user has got no rights; add them with `millrace acl allow` or `millrace user roles`");
    }
    Ok(())
}

/// Returns a consumer group that an ACL of the user allows. A prefix is such a name too.
fn group(user: &str, acls: &[Acl]) -> Option<String> {
    let own = acls.iter().filter(|acl| acl.rule.principal.strip_prefix("User:") == Some(user));
    let mut groups = own.filter(|acl| acl.resource == ResourceType::Group && acl.rule.permission == Permission::Allow);
    let found = groups.find(|acl| acl.rule.operation == Operation::Read && !acl.name.contains(char::is_control))?;
    Some(if found.name == "*" { user } else { &found.name }.to_owned())
}

/// Sends a request with the credentials of a new password. The client configs are written first, so that no password is lost.
fn with_password(
    options: &PasswordOptions,
    group: Option<String>,
    request: impl FnOnce(Vec<String>) -> AccessRequest,
    output: &mut Output,
) -> Result<(), CliError> {
    let PasswordOptions { name, password_file, out, connection } = options;
    let generated = || Ok(scram::random_text(&SystemRandom));
    let password = password_file.as_deref().map_or_else(generated, read_password)?;
    let (client, request) = (Client::new(connection)?, request(credentials(&password)));
    let settings = ClientSettings::new((name, &password), group, connection, &client)?;
    // A broker that is down or refuses the caller must leave no drafts behind.
    client.get::<Vec<UserInfo>>("/v1/users")?;
    let configs = ClientConfigs::prepare(&settings, out, matches!(request, AccessRequest::SetPassword { .. }))?;
    let mut answer = client.change("/v1/access", &request).map_err(|error| match error.kind {
        None | Some(ErrorKind::TimedOut | ErrorKind::Unavailable | ErrorKind::Internal) => {
            error.next(format!("the change may still take effect; then the configs are {}", configs.drafts()))
        }
        Some(_) => {
            configs.discard();
            error
        }
    })?;
    let files = configs.complete()?;
    answer.warnings.extend(settings.warnings.into_iter().map(Into::into));
    if connection.json {
        return output.json(&json!({"differences": answer.differences, "warnings": answer.warnings, "files": files}));
    }
    show(&answer, output);
    let purposes = ["Java, Kafka's tools and millrace", "librdkafka and kcat -F", "both: the trusted certificates"];
    output.line("");
    output
        .table(&["client config", "for"], files.into_iter().zip(purposes).map(|(file, it)| vec![file, it.to_owned()]));
    Ok(())
}

fn set_passwords(
    SetPasswordsOptions { dir, connection }: &SetPasswordsOptions,
    output: &mut Output,
) -> Result<(), CliError> {
    // All files are read first, so that a wrong one changes nothing.
    let mut passwords = Vec::new();
    for path in visible(dir).map_err(|error| CliError::of_path(dir, error))? {
        let name = path.file_name().and_then(|name| name.to_str());
        let name = name.ok_or_else(|| CliError::of_path(&path, "the name of the file is not UTF-8"))?;
        check_name(name).map_err(|reason| CliError::of_path(&path, reason))?;
        passwords.push((name.to_owned(), read_password(&path)?));
    }
    if passwords.is_empty() {
        return Err(CliError::of_path(dir, "there is no file")
            .next("write the password of each user into a file with its name"));
    }
    let client = Client::new(connection)?;
    let cluster = client.status()?.cluster_id.unwrap_or_default();
    let present: Vec<UserInfo> = client.get("/v1/users")?;
    let mut all = PlanAnswer::default();
    for (name, password) in passwords {
        // A salt is public, and must only differ between users and clusters. With a fixed one, the same password gives
        // the credentials that are stored.
        let salt = ContentHash::of(format!("{cluster}/{name}").as_bytes());
        let credentials = salted_credentials(&password, &|| salt.to_string());
        let request = match present.iter().any(|user| user.name == name) {
            true => AccessRequest::SetPassword { name, credentials },
            false => AccessRequest::AddUser { name, credentials, roles: Vec::new(), acls: Vec::new() },
        };
        let answer = client.change("/v1/access", &request)?;
        all.differences.extend(answer.differences);
        all.warnings.extend(answer.warnings);
    }
    if connection.json {
        return output.json(&all);
    }
    show(&all, output);
    Ok(())
}

fn prune(PruneOptions { set, paths, connection }: &PruneOptions, output: &mut Output) -> Result<(), CliError> {
    let files = read_files(paths).map_err(millrace_config::Problems::from)?;
    // An access file with a mistake can look like a topic file. It must not count as gone.
    parse_each(&files)?;
    let mut users = Vec::new();
    for file in parse_access(&files)? {
        match file.subject.value {
            Subject::User(name) if name != "*" => users.push(name),
            _ => {}
        }
    }
    change(connection, &AccessRequest::PruneUsers { set: set.clone(), users }, output)
}

fn import(
    ImportOptions { dir, user, connection }: &ImportOptions,
    kafka_credentials: KafkaCredentials,
    output: &mut Output,
) -> Result<(), CliError> {
    let unreadable = |reason| CliError::of_path(dir, reason).next("copy it again, while Kafka changes nothing");
    let mut found = kafka_credentials(dir).map_err(unreadable)?;
    found.retain(|name, _| user.is_empty() || user.contains(name));
    if let Some(name) = user.iter().find(|name| !found.contains_key(*name)) {
        return Err(CliError::of_path(dir, format!("Kafka has no password for {name}")));
    }
    let (client, mut results) = (Client::new(connection)?, BTreeMap::new());
    let present: Vec<UserInfo> = client.get("/v1/users")?;
    for (name, credentials) in found {
        if present.iter().any(|user| user.name == name && !user.mechanisms.is_empty()) {
            results.insert(name, "keeps the password that it has here".to_owned());
            continue;
        }
        let credentials = credential::to_texts(&credentials);
        let request = AccessRequest::AddUser { name: name.clone(), credentials, roles: Vec::new(), acls: Vec::new() };
        let result = match client.change("/v1/access", &request) {
            Ok(_) => "imported".to_owned(),
            Err(error) if error.kind == Some(ErrorKind::InvalidRequest) => format!("not imported: {}", error.error),
            Err(error) => return Err(error),
        };
        results.insert(name, result);
    }
    if connection.json {
        return output.json(&results);
    }
    output.table(&["user", "password"], results.into_iter().map(|(name, result)| vec![name, result]));
    Ok(())
}

/// Reads the only line of a file, or of stdin for `-`.
fn read_password(path: &Path) -> Result<String, CliError> {
    let is_stdin = path == Path::new("-");
    let fail =
        |reason: &dyn std::fmt::Display| CliError::of_path(if is_stdin { Path::new("stdin") } else { path }, reason);
    let source: Box<dyn Read> =
        if is_stdin { Box::new(std::io::stdin()) } else { Box::new(File::open(path).map_err(|it| fail(&it))?) };
    let text = millrace_secrets::secret_file::text(source).map_err(|reason| fail(&reason))?;
    // As for a secret that a node reads. librdkafka's config files cannot have spaces at the end of a value either.
    let password = text.trim();
    if password.is_empty() || password.len() > LONGEST_PASSWORD || password.contains(char::is_control) {
        return Err(fail(&format!("a password is one line of 1 to {LONGEST_PASSWORD} bytes")));
    }
    Ok(password.to_owned())
}

fn mechanisms(user: &UserInfo) -> String {
    or_dash(joined(user.mechanisms.iter().map(|mechanism| mechanism.name()), ", "))
}

fn list(connection: &Connection, output: &mut Output) -> Result<(), CliError> {
    let users: Vec<UserInfo> = Client::new(connection)?.get("/v1/users")?;
    if connection.json {
        return output.json(&users);
    }
    let row = |user: &UserInfo| {
        let has_file = if user.has_file { "yes" } else { "no" }.to_owned();
        vec![user.name.clone(), mechanisms(user), or_dash(user.roles.join(", ")), user.acls.to_string(), has_file]
    };
    output.table(&["user", "password", "roles", "acls", "file"], users.iter().map(row));
    Ok(())
}

fn describe(NameOptions { name, connection }: &NameOptions, output: &mut Output) -> Result<(), CliError> {
    let client = Client::new(connection)?;
    let user =
        client.get::<Vec<UserInfo>>("/v1/users")?.into_iter().find(|user| user.name == *name).ok_or_else(|| {
            CliError { kind: Some(ErrorKind::NotFound), ..CliError::new(format!("there is no user {name}")) }
                .next("`millrace user list` shows all")
        })?;
    let roles = user.roles.iter().map(|role| format!("Group:{role}"));
    let principals = Vec::from_iter(roles.chain([format!("User:{name}"), "User:*".to_owned()]));
    let mut acls: Vec<Acl> = client.get("/v1/acls")?;
    acls.retain(|acl| principals.contains(&acl.rule.principal));
    let mut quotas = match client.get::<Vec<QuotaInfo>>("/v1/quotas") {
        Err(error) if error.kind == Some(ErrorKind::Forbidden) => {
            output.note(format!("note: the quotas are not shown: {}", printable(&error.error)));
            Vec::new()
        }
        quotas => quotas?,
    };
    let own = [Some(QuotaName::Named(name.clone())), Some(QuotaName::Default)];
    quotas.retain(|quota| own.contains(&quota.entity.user));
    if connection.json {
        return output.json(&json!({"user": user, "acls": acls, "quotas": quotas}));
    }
    let (password, roles) = (mechanisms(&user), or_dash(user.roles.join(", ")));
    output.line(format!("{}\npassword: {password}\nroles: {}\n", printable(name), printable(&roles)));
    show_acls(&acls, output);
    if !quotas.is_empty() {
        output.line("");
        quota::show(&quotas, output);
    }
    Ok(())
}
