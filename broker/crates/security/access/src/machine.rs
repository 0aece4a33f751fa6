//! Keeps the files, addresses and variables of the node's machine from clients that have not logged in.
//!
//! A grant or a secret is used with the rights of the node's process, and a port without a login serves every user of the
//! machine. ACLs cannot help here, because all of them are `User:ANONYMOUS`.

use crate::{Authorizer, Caller, Denied, Event, Operation, Proof, Right};
use millrace_connector_config::ConnectorPolicy;
use std::path::{Path, PathBuf};

const NEXT_STEP: &str = "without a login, only root and the user who runs the node can give grants and secrets, and the \
    node recognizes them only on Linux and without a proxy. Send the request as one of them, or list the grant or the \
    secret in [connectors] of the node file, or start the node with --http-token-file FILE and send that token";

const NEXT_STEP_FOR_HOOKS: &str = "without a login, only root and the user who runs the node can change hooks, and the node \
    recognizes them only on Linux and without a proxy. Send the request as one of them, or start the node with \
    --http-token-file FILE and send that token";

impl Authorizer {
    /// Gives every client the grants and secrets that this table of the node file lists.
    #[must_use]
    pub fn with_listed(mut self, listed: ConnectorPolicy) -> Self {
        self.listed = listed;
        self
    }

    /// Returns true if the caller lacks a right, whatever the ACLs say, because it has not logged in.
    pub(crate) fn needs_login_for(&self, caller: &Caller, right: &Right) -> bool {
        let is_unknown = caller.client().is_some_and(|client| client.proof == Proof::None);
        is_unknown && right.reaches_machine() && !is_listed(&self.listed, right)
    }

    /// Fails if [`Self::needs_login_for`] is true, and audits that.
    pub(crate) fn require_login_for(&self, caller: &Caller, right: &Right) -> Result<(), Denied> {
        let Some(identity) = caller.client().filter(|_| self.needs_login_for(caller, right)) else { return Ok(()) };
        let refusal = Event::Refusal {
            identity,
            operation: right.operation,
            resource: right.resource(),
            enforced: true,
            hook: None,
        };
        self.audit().record(refusal);
        let next_step = if right.purpose == Some(crate::rights::HOOKS) { NEXT_STEP_FOR_HOOKS } else { NEXT_STEP };
        Err(Denied { next_step, ..Denied::new(caller, right) })
    }
}

/// Returns true if the table names the resource. The name of a right has no `..`, and the node checks links later.
fn is_listed(table: &ConnectorPolicy, right: &Right) -> bool {
    let Some((kind, name)) = right.name.split_once(':') else { return false };
    let is_below = |dirs: &Option<Vec<PathBuf>>| dirs.iter().flatten().any(|dir| Path::new(name).starts_with(dir));
    match kind {
        "network" | "listen" => {
            let listed = if kind == "network" { &table.network } else { &table.listen };
            let (Some(listed), Ok(address)) = (listed, name.parse()) else { return false };
            listed.contains(&address)
        }
        "dir" => is_below(&table.write) || right.operation == Operation::Read && is_below(&table.read),
        "file" if table.secrets.is_some() => is_below(&table.secrets),
        "file" => is_below(&table.read),
        "env" => table.env.iter().flatten().any(|variable| variable == name),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rights::of_settings;
    use millrace_metadata::Image;

    #[test]
    fn a_client_without_a_login_gets_only_what_the_node_file_lists() {
        let mut table = ConnectorPolicy::default();
        table.network = Some(vec!["db:5432".parse().unwrap()]);
        table.read = Some(vec!["/var/log".into()]);
        table.write = Some(vec!["/srv/out".into()]);
        table.env = Some(vec!["TZ".to_owned()]);
        let authorizer = Authorizer::default().with_listed(table);
        let host = [127, 0, 0, 1].into();
        for (key, text, is_given) in [
            ("grants.network", "DB:5432", true),
            ("grants.network", "db:22", false),
            ("grants.listen", "127.0.0.1:5432", false),
            ("grants.read", "/var/log/app, /srv/out", true),
            ("grants.read", "/var/logs", false),
            ("grants.read", "/var/log/../../root", false),
            ("grants.write", "/srv/out/a", true),
            ("grants.write", "/var/log", false),
            ("grants.env", "TZ", true),
            ("url", "${env:HOME}", false),
            ("url", "${file:/var/log/a:key}", true),
            ("url", "${file:/srv/out/a}", false),
            ("url", "${file:/var/log/../../root/a}", false),
        ] {
            let rights = of_settings(&[(key.to_owned(), text.to_owned())].into());
            let gets = |caller: &Caller| {
                let is_allowed = authorizer.require(&Image::default(), caller, &rights).is_ok();
                assert_eq!(authorizer.would_allow_all(&Image::default(), caller, &rights), is_allowed);
                is_allowed
            };
            assert_eq!(gets(&Caller::anonymous(host)), is_given, "{key} = {text}");
            assert!(gets(&Caller::node_user(host)), "{key} = {text}");
        }
    }

    #[test]
    fn the_user_of_a_node_is_only_anonymous_for_another_node() {
        let host = [127, 0, 0, 1].into();
        let id = Caller::node_user(host).client().unwrap().forwarding_id().unwrap();
        assert_eq!(Caller::forwarded(id.as_bytes()).unwrap(), Some(Caller::anonymous(host)));
    }
}
