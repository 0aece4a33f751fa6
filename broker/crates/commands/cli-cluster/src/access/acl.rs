//! `millrace acl`: lists, adds and removes ACLs of all resource types, and explains a decision.

use super::{change, resources, show_acls};
use clap::{Args, Subcommand};
use millrace_api::{AccessRequest, CheckAnswer, CheckRequest};
use millrace_cli_base::client::{Client, Connection};
use millrace_cli_base::error::CliError;
use millrace_cli_base::error::DIFFERS;
use millrace_cli_base::output::{Output, Paint, printable};
use millrace_files::access::rights::{RESOURCE_TYPES, Resources};
use millrace_files::access::{check_name, rights, role};
use millrace_metadata::security::{Acl, AclFilter, Acls, Operation, Pattern, PatternFilter, Permission, ResourceType};
use millrace_model::IntoOrdered as _;
use std::net::IpAddr;
use std::process::ExitCode;

/// The commands for ACLs.
#[derive(Debug, Subcommand)]
pub enum AclCommand {
    /// List all ACLs, those of a user or a role, or those that apply to a resource.
    List(ListOptions),
    /// Allow operations on resources.
    #[command(after_help = "\
Examples:
  millrace acl allow --user shop --operation read --topic 'logs-*'
  millrace acl allow --role deployers --operation write --plugin '*'
  millrace acl allow --user '*' --operation describe --cluster --host 10.0.0.0/8")]
    Allow(AddOptions),
    /// Deny operations on resources, whatever other ACLs allow.
    Deny(AddOptions),
    /// Remove ACLs of a user or a role.
    #[command(after_help = "\
Examples:
  millrace acl remove --user shop --topic 'logs-*'                  all that allow something with this prefix
  millrace acl remove --user shop --topic orders --operation write
  millrace acl remove --role interns --deny --all")]
    Remove(RemoveOptions),
    /// Show whether a user may do something, and why. Exits with 3 if not.
    #[command(after_help = "\
Examples:
  millrace acl check --user shop --operation write --topic orders")]
    Check(CheckOptions),
}

/// A user or a role.
#[derive(Clone, Debug, Args)]
#[group(multiple = false)]
pub struct Principal {
    /// A user, or "*" for all
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// A role, or a group of an identity provider
    #[arg(long, value_name = "NAME")]
    role: Option<String>,
}

/// Resources by name, by a prefix with `*` after it, or `*`.
#[derive(Clone, Debug, Args)]
pub struct ResourceOptions {
    /// A topic or a view. In all resources, "logs-*" is a prefix and "*" is all
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// A consumer group
    #[arg(long, value_name = "NAME")]
    group: Vec<String>,
    /// The cluster
    #[arg(long)]
    cluster: bool,
    /// A transactional id
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// A delegation token
    #[arg(long, value_name = "ID")]
    delegation_token: Vec<String>,
    /// A user for whom delegation tokens are made, as User:NAME
    #[arg(long, value_name = "PRINCIPAL")]
    token_owner: Vec<String>,
    /// A plugin of the plugin store
    #[arg(long, value_name = "NAME")]
    plugin: Vec<String>,
    /// A connector
    #[arg(long, value_name = "NAME")]
    connector: Vec<String>,
    /// A secret: env:NAME, file:PATH, or HOOK:PATH:KEY
    #[arg(long, value_name = "NAME")]
    secret: Vec<String>,
    /// A grant: network:HOST:PORT, listen:ADDRESS:PORT or dir:PATH/
    #[arg(long, value_name = "NAME")]
    grant: Vec<String>,
    /// A subject of the schema registry
    #[arg(long, value_name = "NAME")]
    subject: Vec<String>,
    /// A policy
    #[arg(long, value_name = "NAME")]
    policy: Vec<String>,
}

/// `millrace acl list`
#[derive(Clone, Debug, Args)]
pub struct ListOptions {
    #[command(flatten)]
    principal: Principal,
    #[command(flatten)]
    connection: Connection,
    #[command(flatten)]
    resources: ResourceOptions,
}

/// `millrace acl allow` and `millrace acl deny`
#[derive(Clone, Debug, Args)]
pub struct AddOptions {
    #[command(flatten)]
    principal: Principal,
    /// Operations, such as read, write, describe-configs or all
    #[arg(long, required = true, value_delimiter = ',', value_parser = rights::operation)]
    operation: Vec<Operation>,
    /// Only for clients with this IP address, or in this network
    #[arg(long, value_name = "ADDRESS", default_value = "*", value_parser = rights::host)]
    host: Vec<String>,
    #[command(flatten)]
    connection: Connection,
    #[command(flatten)]
    resources: ResourceOptions,
}

/// `millrace acl remove`
#[derive(Clone, Debug, Args)]
pub struct RemoveOptions {
    #[command(flatten)]
    principal: Principal,
    /// Only ACLs with these operations
    #[arg(long, value_delimiter = ',', value_parser = rights::operation)]
    operation: Vec<Operation>,
    /// Only ACLs with this host
    #[arg(long, value_name = "ADDRESS")]
    host: Option<String>,
    /// Remove ACLs that deny, instead of those that allow
    #[arg(long)]
    deny: bool,
    /// On all resources
    #[arg(long, conflicts_with = "ResourceOptions")]
    all: bool,
    #[command(flatten)]
    connection: Connection,
    #[command(flatten)]
    resources: ResourceOptions,
}

/// `millrace acl check`
#[derive(Clone, Debug, Args)]
pub struct CheckOptions {
    /// The user
    #[arg(long, value_name = "NAME")]
    user: String,
    /// A group that its token names; its stored roles count anyway
    #[arg(long, value_name = "NAME", value_parser = role)]
    role: Vec<String>,
    /// The operation
    #[arg(long, value_parser = rights::operation)]
    operation: Operation,
    /// The IP address of the client [default: one that no ACL names]
    #[arg(long, value_name = "ADDRESS")]
    host: Option<IpAddr>,
    #[command(flatten)]
    connection: Connection,
    #[command(flatten)]
    resources: ResourceOptions,
}

impl Principal {
    fn parse(&self) -> Result<Option<String>, CliError> {
        let user = self.user.as_ref().map(|name| check_name(name).map(|()| format!("User:{name}")));
        user.or(self.role.as_deref().map(role)).transpose().map_err(CliError::new)
    }

    fn required(&self) -> Result<String, CliError> {
        self.parse()?.ok_or_else(|| CliError::new("no principal is named").next("add --user NAME or --role NAME"))
    }
}

impl ResourceOptions {
    fn parse(&self) -> Result<Vec<Resources>, CliError> {
        let mut all = Vec::from_iter(self.cluster.then(Resources::cluster));
        for (option, kind) in RESOURCE_TYPES {
            let names = match kind {
                ResourceType::Topic => &self.topic,
                ResourceType::Group => &self.group,
                ResourceType::Cluster => continue,
                ResourceType::TransactionalId => &self.transactional_id,
                ResourceType::DelegationToken => &self.delegation_token,
                ResourceType::User => &self.token_owner,
                ResourceType::Plugin => &self.plugin,
                ResourceType::Connector => &self.connector,
                ResourceType::Secret => &self.secret,
                ResourceType::Grant => &self.grant,
                ResourceType::Subject => &self.subject,
                ResourceType::Policy => &self.policy,
            };
            all.extend(resources(option, kind, names)?);
        }
        Ok(all)
    }

    fn required(&self) -> Result<Vec<Resources>, CliError> {
        let missing = || CliError::new("no resource is named").next("add for example --topic NAME or --cluster");
        Some(self.parse()?).filter(|all| !all.is_empty()).ok_or_else(missing)
    }
}

/// Runs a command.
pub fn run(command: &AclCommand, output: &mut Output) -> Result<ExitCode, CliError> {
    match command {
        AclCommand::List(options) => list(options, output),
        AclCommand::Allow(options) => add(options, Permission::Allow, output),
        AclCommand::Deny(options) => add(options, Permission::Deny, output),
        AclCommand::Remove(options) => remove(options, output),
        AclCommand::Check(options) => return check(options, output),
    }
    .map(|()| ExitCode::SUCCESS)
}

fn list(options: &ListOptions, output: &mut Output) -> Result<(), CliError> {
    let (principal, resources) = (options.principal.parse()?, options.resources.parse()?);
    let mut acls: Vec<Acl> = Client::new(&options.connection)?.get("/v1/acls")?;
    acls.retain(|acl| principal.as_ref().is_none_or(|wanted| *wanted == acl.rule.principal));
    if !resources.is_empty() {
        let all = Acls::from(acls);
        let applying = resources.iter().flat_map(|it| all.matching(&filter(it, PatternFilter::Match)));
        acls = applying.into_set().into_iter().collect();
    }
    if options.connection.json {
        return output.json(&acls);
    }
    show_acls(&acls, output);
    Ok(())
}

fn filter(resources: &Resources, pattern: PatternFilter) -> AclFilter {
    AclFilter { resource: Some(resources.kind), pattern, name: Some(resources.name.clone()), ..AclFilter::default() }
}

fn add(options: &AddOptions, permission: Permission, output: &mut Output) -> Result<(), CliError> {
    let (principal, resources) = (options.principal.required()?, options.resources.required()?);
    rights::check_operations(&options.operation, &resources).map_err(CliError::new)?;
    let acls = rights::acls(&principal, permission, &options.operation, &resources, &options.host);
    change(&options.connection, &AccessRequest::AddAcls(acls), output)
}

fn remove(options: &RemoveOptions, output: &mut Output) -> Result<(), CliError> {
    let principal = options.principal.required()?;
    let on: Vec<_> = match options.all {
        true => RESOURCE_TYPES.map(|(_, kind)| AclFilter { resource: Some(kind), ..AclFilter::default() }).into(),
        false => options.resources.required()?.iter().map(|it| filter(it, PatternFilter::Only(it.pattern))).collect(),
    };
    let operations: Vec<_> =
        if options.operation.is_empty() { vec![None] } else { options.operation.iter().copied().map(Some).collect() };
    let complete = |on: &AclFilter, operation| AclFilter {
        principal: Some(principal.clone()),
        host: options.host.clone(),
        operation,
        permission: Some(if options.deny { Permission::Deny } else { Permission::Allow }),
        ..on.clone()
    };
    let filters = on.iter().flat_map(|on| operations.iter().map(|operation| complete(on, *operation))).collect();
    change(&options.connection, &AccessRequest::RemoveAcls(filters), output)
}

fn check(options: &CheckOptions, output: &mut Output) -> Result<ExitCode, CliError> {
    check_name(&options.user).map_err(CliError::new)?;
    let resources = options.resources.required()?;
    let [Resources { kind, pattern: Pattern::Literal, name }] = &resources[..] else {
        return Err(CliError::new("a check is about one resource").next("name one, without *"));
    };
    let request = CheckRequest {
        principal: format!("User:{}", options.user),
        groups: options.role.clone(),
        host: options.host,
        operation: options.operation,
        resource: *kind,
        name: name.clone(),
    };
    let answer: CheckAnswer = Client::new(&options.connection)?.post("/v1/acls/check", &request)?;
    let code = if answer.allowed { ExitCode::SUCCESS } else { ExitCode::from(DIFFERS) };
    if options.connection.json {
        return output.json(&answer).map(|()| code);
    }
    let verdict =
        if answer.allowed { output.paint(Paint::Green, "allowed") } else { output.paint(Paint::Red, "refused") };
    output.line(format!("{verdict}: {}", printable(&answer.reason)));
    if !answer.acls.is_empty() {
        show_acls(&answer.acls, output);
    }
    if !answer.of_other_hosts.is_empty() {
        output.heading("These count only for clients with other addresses (see --host):");
        show_acls(&answer.of_other_hosts, output);
    }
    if !answer.enforced {
        output.note("warning: this node does not enforce ACLs, so it permits everything");
    }
    Ok(code)
}
