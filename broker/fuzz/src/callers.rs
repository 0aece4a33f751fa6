//! The header `Authorization`, and the identity for which a node forwards a request.

use millrace_access::{Caller, Identity, Proof};
use millrace_http::Credentials;

pub(crate) fn run(data: &[u8]) {
    if let Credentials::Basic { user, password } = Credentials::parse(data) {
        assert!(!user.contains(':') && user.len() + password.len() < data.len());
    }
    if let Ok(Some(caller)) = Caller::forwarded(data)
        && let Some(id) = caller.client().unwrap().forwarding_id()
    {
        assert_eq!(Caller::forwarded(id.as_bytes()).unwrap(), Some(caller));
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let mut identity = Identity::user("alice", [10, 0, 0, 1].into(), Proof::Bearer);
    identity.groups.push("Group:sales".to_owned());
    vec![b"Basic YWxpY2U6YTpi".to_vec(), b"Bearer a.b.c".to_vec(), identity.forwarding_id().unwrap().into_bytes()]
}
