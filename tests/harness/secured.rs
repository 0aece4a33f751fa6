//! What `MILLRACE_SECURED=1` adds to every cluster: TLS with client certificates on all ports, ACLs, and certificates that rotate.
//!
//! The clients of the tests stay as they are. Each node advertises a tunnel in this process, which connects to it with the certificate of a
//! user. The authority is replaced too, so a node that stops reading its files soon can reach nobody.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use millrace_config::kafka_keys::TlsSettings;
use millrace_metadata::security::ResourceType;
use millrace_protocol::messages::create_acls_request::AclCreation;
use millrace_protocol::messages::{CreateAclsRequest, DescribeAclsRequest};
use millrace_tls::{Authority, Client, Validity};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;

use crate::{patience, ports, wire};

/// The time between two certificates.
const ROTATION: Duration = Duration::from_secs(2);
/// The certificates that one authority issues for a node. That takes longer than any pause of a node.
const PER_AUTHORITY: usize = 20;

/// The user of the Kafka clients. Its rights come from ACLs.
const APPLICATION: &str = "app";
/// The user on the HTTP port, a super user.
const ADMIN: &str = "admin";

/// The certificates and the tunnels of a cluster.
#[derive(Debug)]
pub struct Secured {
    runtime: Runtime,
    files: Files,
    /// The certificates that the nodes have shown.
    shown: Arc<Mutex<BTreeSet<Vec<u8>>>>,
    /// For each node, a tunnel of the administrator and one of the application to its listener.
    listeners: Vec<[String; 2]>,
}

impl Secured {
    /// Starts the rotation in `dir` for nodes on these hosts, if the environment asks for it.
    pub fn from_environment(dir: &Path, hosts: Vec<String>) -> Option<Self> {
        std::env::var_os("MILLRACE_SECURED")?;
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let files = Files { dir: dir.to_owned(), hosts };
        let authority = |number: usize| Authority::new(&format!("authority {number}"), Validity::days(365)).unwrap();
        let mut authorities: VecDeque<_> = (0..3).map(authority).collect();
        files.write(&authorities).unwrap();
        let rotated = files.clone();
        runtime.spawn(async move {
            for round in 1..=usize::MAX {
                tokio::time::sleep(ROTATION).await;
                if round % PER_AUTHORITY == 0 {
                    authorities.pop_front();
                    authorities.push_back(authority(2 + round / PER_AUTHORITY));
                }
                rotated.write(&authorities).unwrap();
            }
        });
        Some(Self { runtime, files, shown: Arc::default(), listeners: Vec::new() })
    }

    /// Secures the text of a node file. Returns it with the address for Kafka clients and the HTTP port that replace the given ones.
    pub fn secure(&mut self, text: &str, address: &str, http: u16) -> (String, String, u16) {
        let [admin, application] = [ADMIN, APPLICATION].map(|user| format!("127.0.0.1:{}", self.tunnel(user, address)));
        let (own, trusted) = (self.files.path("node"), self.files.path("trusted"));
        let table = format!(
            "[security]\ncertificate = {own:?}\nauthority = {trusted:?}\nlogin = ['certificate']\nadmins = ['{ADMIN}']\n"
        );
        let text = format!("advertised = {application:?}\n{}", text.replace("[config]", &format!("{table}[config]")));
        self.listeners.push([admin, application.clone()]);
        (text, application, self.tunnel(ADMIN, &format!("127.0.0.1:{http}")))
    }

    /// Gives the application its rights, and waits until these brokers know them.
    pub fn grant(&self, brokers: &[usize]) {
        use ResourceType::{Cluster, Group, Topic, TransactionalId};
        // Kafka's codes: 3 is a literal name and a permission, and 2 are all operations.
        let all = AclCreation::default().with_resource_pattern_type(3).with_operation(2).with_permission_type(3);
        let all = all.with_principal(format!("User:{APPLICATION}").into()).with_host("*".into());
        let on = |(kind, name): (ResourceType, &'static str)| {
            all.clone().with_resource_type(kind as i8).with_resource_name(name.into())
        };
        let acls = [(Topic, "*"), (Group, "*"), (TransactionalId, "*"), (Cluster, "kafka-cluster")].map(on);
        let create = CreateAclsRequest::default().with_creations(acls.into());
        // In a filter, 1 is any.
        let describe = DescribeAclsRequest::default().with_resource_type_filter(1).with_pattern_type_filter(1);
        let describe = describe.with_operation(1).with_permission_type(1);
        for [admin, application] in brokers.iter().map(|id| &self.listeners[id - 1]) {
            let created = || wire::ask(admin, &create).is_ok_and(|it| it.results.iter().all(|it| it.error_code == 0));
            patience::until(created, |is_created| *is_created);
            patience::until(|| wire::ask(application, &describe).ok().map(|it| it.error_code), |code| *code == Some(0));
        }
    }

    /// Returns a port on loopback whose connections go to `target` as those of a user.
    fn tunnel(&self, user: &'static str, target: &str) -> u16 {
        let (port, target, files, shown) =
            (ports::free(), target.to_owned(), self.files.clone(), Arc::clone(&self.shown));
        let listener = std::net::TcpListener::bind(("127.0.0.1", port)).expect("a free port");
        listener.set_nonblocking(true).unwrap();
        self.runtime.spawn(async move {
            let listener = TcpListener::from_std(listener).unwrap();
            loop {
                let (mut near, _) = listener.accept().await.unwrap();
                let (client, target, shown) = (files.client(user), target.clone(), Arc::clone(&shown));
                tokio::spawn(async move {
                    let far = TcpStream::connect(&target).await?;
                    far.set_nodelay(true).and(near.set_nodelay(true))?;
                    let mut far = client.connect(target.split(':').next().unwrap(), far).await?;
                    shown.lock().unwrap().extend(far.server_certificate().map(|it| it.der.to_vec()));
                    tokio::io::copy_bidirectional_with_sizes(&mut near, &mut far, 1 << 16, 1 << 16).await
                });
            }
        });
        port
    }
}

impl Drop for Secured {
    fn drop(&mut self) {
        eprintln!("secured: the nodes have shown {} certificates", self.shown.lock().unwrap().len());
    }
}

/// The key stores and the trust store.
#[derive(Clone, Debug)]
struct Files {
    dir: PathBuf,
    hosts: Vec<String>,
}

impl Files {
    fn path(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.pem"))
    }

    /// Replaces all files. The authority in the middle issues the certificates; the last and the next one are trusted too.
    fn write(&self, authorities: &VecDeque<Authority>) -> io::Result<()> {
        let hosts: Vec<_> = self.hosts.iter().map(String::as_str).collect();
        let issue = |name| (name, authorities[1].issue(name, &hosts, Validity::days(90)).unwrap().keystore());
        let trusted = ("trusted", authorities.iter().map(Authority::certificate).collect());
        for (name, text) in [trusted, issue("node"), issue(ADMIN), issue(APPLICATION)] {
            std::fs::write(self.path("part"), text)?;
            std::fs::rename(self.path("part"), self.path(name))?;
        }
        Ok(())
    }

    fn client(&self, user: &str) -> Client {
        let stores = [("ssl.truststore.location", "trusted"), ("ssl.keystore.location", user)];
        let stores = stores.map(|(key, name)| (key.to_owned(), self.path(name).display().to_string()));
        Client::new(&TlsSettings::from_properties(&stores.into()).unwrap()).unwrap()
    }
}
