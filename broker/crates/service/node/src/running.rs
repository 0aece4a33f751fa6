//! A node with real sockets, its HTTP port and its topic files, for the commands `serve`, `quickstart` and `sandbox`.

use super::{Listeners, Node, descriptors};
use crate::base::tasks::{keep_running, once};
use crate::base::{CLUSTER_DIR, Seams, StartError};
use crate::dirs::{Watchdog, first_start};
use crate::reports::problems::report_exposure;
use crate::security::gates;
use futures::FutureExt;
use futures::future::{BoxFuture, LocalBoxFuture};
use millrace_api::Scope;
use millrace_cluster::ClusterHandle;
use millrace_config::HostPort;
use millrace_config::builtin::Builtin;
use millrace_config::kafka_keys::Enforcement;
use millrace_control_files::FileService;
use millrace_files::NodeOptions;
use millrace_files::http_port::HttpLogin;
use millrace_http::{Admission, ConsoleFiles, HttpContext, HttpPort, StartedNode};
use millrace_login::{LocalUser, Sessions};
use millrace_model::Offload;
use millrace_plugin_host::allocator;
use millrace_problems::Slot;
use millrace_secrets::secret_file::read_token;
use millrace_server::net::{Listener, Tcp};
use millrace_storage::StorageError;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// A running node with its Kafka and HTTP listeners.
#[derive(Debug)]
pub struct Running {
    node: Node,
    kafka: Option<SocketAddr>,
    http: Option<SocketAddr>,
    console: Option<String>,
    stop: watch::Sender<bool>,
    open: watch::Sender<bool>,
    tasks: Vec<JoinHandle<()>>,
    watchdog: Option<Watchdog>,
    offload: Arc<dyn Offload>,
    _exposure: Slot,
}

impl Running {
    /// Binds the sockets and starts the node. Kafka clients are not accepted until [`Running::open`], so the caller can apply the topic files
    /// first. The HTTP port serves `files` as the console.
    ///
    /// # Errors
    /// Returns the reason if the node cannot start.
    pub fn start<'a>(
        options: &'a NodeOptions,
        files: ConsoleFiles,
        builtins: &'static [Builtin],
    ) -> LocalBoxFuture<'a, Result<Self, StartError>> {
        Box::pin(async move {
            Self::start_with(options, files, Seams::of_this_machine(options.plugins.threads, builtins)).await
        })
    }

    /// Does the same as [`Running::start`] in another environment.
    ///
    /// # Errors
    /// Returns the reason if the node cannot start.
    pub fn start_with(
        options: &NodeOptions,
        files: ConsoleFiles,
        seams: Seams,
    ) -> LocalBoxFuture<'_, Result<Self, StartError>> {
        Box::pin(async move {
            if let Some(problem) = &options.ignored_login {
                return Err(StartError::Config(problem.to_string()));
            }
            if !Self::has_started(options) {
                first_start::check(options, &*seams.disk)?;
            }
            descriptors::raise_limit();
            allocator::limit_free_memory();
            let settings = &options.settings;
            let mut sockets = Vec::new();
            let mut kafka = None;
            for listener in options.ports.clients.iter().filter(|_| options.roles().broker) {
                let option = if options.keys.get("listeners").is_some() { "listeners" } else { "--listen" };
                let socket = listen(option, &listener.listen, settings.listen_backlog)?;
                let address = bound(option, &listener.listen, &socket)?;
                let port = if listener.advertised.port == 0 { address.port() } else { listener.advertised.port };
                kafka.get_or_insert(address);
                sockets.push((socket, HostPort { port, ..listener.advertised.clone() }));
            }
            let http_listener = match listen("--http", &options.http, 128) {
                Ok(listener) => Some(listener),
                Err(error) if options.http_required => return Err(error),
                Err(error) => {
                    tracing::warn!(
                        %error,
                        "the HTTP port cannot be opened, so metrics, plan, apply and push are not available; choose another address \
                         with --http",
                    );
                    None
                }
            };
            let http = http_listener.as_ref().map(|listener| bound("--http", &options.http, listener)).transpose()?;
            let admission = admission(options)?;
            let gated = |listener, opened| {
                let tcp = Tcp::new(listener, settings.socket_send_buffer, settings.socket_receive_buffer);
                GatedListener { tcp, opened, refuses_other_users: false }
            };
            let nodes = options.cluster.as_ref().map(|cluster| {
                let listener = listen("[cluster] listen", &cluster.listen, settings.listen_backlog)?;
                let listener = gated(listener, watch::Sender::new(true).subscribe());
                let refuses_other_users = crate::dirs::admission::has_unintended_open_port(options);
                Ok::<_, StartError>(GatedListener { refuses_other_users, ..listener })
            });
            let (open, opened) = watch::channel(false);
            let clients =
                sockets.into_iter().map(|(socket, address)| (gated(socket, opened.clone()), address)).collect();
            let listeners = Listeners { clients, nodes: nodes.transpose()? };
            let offload = Arc::clone(&seams.offload);
            let (stop, stopped) = watch::channel(false);
            // The HTTP port answers before the node has started, because the start may wait for other nodes.
            let started = watch::Sender::new(None);
            let port = HttpPort::new(admission.clone(), seams.progress.clone(), started.subscribe());
            let https = gates::of_http(options, &seams)?;
            let serving = http_listener.map(|listener| {
                let handles = (Arc::new(listener), Arc::clone(&port), stopped.clone());
                let tls = https.as_ref().map(|certificates| Arc::clone(&certificates.endpoint));
                keep_running("HTTP port", handles, move |(listener, port, stopped)| {
                    once(millrace_http::serve(tls.clone(), listener, port, Box::pin(until_true(stopped))))
                })
            });
            // Connectors recognize the registry of this cluster by the port that is really open.
            let opened_http = HostPort { port: http.map_or(0, |address| address.port()), ..options.http.clone() };
            let node = Node::start_on(&NodeOptions { http: opened_http, ..options.clone() }, seams, listeners).await;
            let node = node.inspect_err(|_| serving.iter().for_each(JoinHandle::abort))?;
            started.send_replace(Some(StartedNode::new(context(&node, admission, files, options, (opened, stopped)))));
            let topics = (node.cluster().clone(), Arc::clone(&node.control().files));
            let mut tasks = vec![
                keep_running("topic files", topics, |(cluster, files)| watch_topics(cluster, files)),
                keep_running("file descriptors", (), |()| once(descriptors::watch())),
                keep_running("free memory", Arc::clone(&offload), give_back_memory),
            ];
            tasks.extend(serving);
            tasks.extend(https.map(|it| it.report_to(node.cluster().problems(), options.node_id)));
            let watchdog = Watchdog::start(node.cluster().clone(), node.partitions().clone())
                .inspect_err(|error| tracing::warn!(%error, "no thread can be started to notice disks that block"))
                .ok();
            let _exposure = report_exposure(options, node.cluster().problems());
            let console = http.map(|address| console_url(options, address));
            Ok(Self { node, kafka, http, console, stop, open, tasks, watchdog, offload, _exposure })
        })
    }

    /// Returns true if a node was started with this data directory before.
    pub fn has_started(options: &NodeOptions) -> bool {
        options.data_dir.join(CLUSTER_DIR).exists()
    }

    /// Begins to accept Kafka clients.
    pub fn open(&self) {
        self.open.send_replace(true);
    }

    /// Returns the node.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Returns the threads that may block.
    pub fn offload(&self) -> &dyn Offload {
        &*self.offload
    }

    /// Returns the address of the first listener for Kafka clients. `None` if the node does not have the role of a broker.
    pub fn kafka(&self) -> Option<SocketAddr> {
        self.kafka
    }

    /// Returns the address of the HTTP port. `None` if it could not be opened.
    pub fn http(&self) -> Option<SocketAddr> {
        self.http
    }

    /// Returns the URL of the console. `None` if the HTTP port could not be opened.
    pub fn console(&self) -> Option<&str> {
        self.console.as_deref()
    }

    /// Stops the node.
    ///
    /// # Errors
    /// Fails if a log cannot be closed. The next start then checks the logs.
    pub fn shutdown(self) -> BoxFuture<'static, Result<(), StorageError>> {
        Box::pin(self.stop_parts())
    }

    /// This is a function, because an async block would drop the fields that it does not name before it runs.
    async fn stop_parts(self) -> Result<(), StorageError> {
        self.stop.send_replace(true);
        for task in self.tasks {
            task.abort();
        }
        drop(self.watchdog);
        self.node.shutdown().await
    }
}

/// Accepts connections only after the topic files are applied; before that they wait in the backlog. A client that connects earlier could
/// create a topic automatically and produce to it without the topic's plugins.
struct GatedListener {
    tcp: Tcp,
    opened: watch::Receiver<bool>,
    /// Set for a port for nodes that asks for no proof. A node can give grants, which other users of the machine must not.
    refuses_other_users: bool,
}

impl Listener for GatedListener {
    type Stream = TcpStream;

    async fn accept(&mut self) -> std::io::Result<(TcpStream, SocketAddr)> {
        // The sender is dropped only with the node, and this task ends with it.
        let _ = self.opened.wait_for(|opened| *opened).await;
        let mut is_logged = false;
        loop {
            let (stream, from) = self.tcp.accept().await?;
            let user = match self.refuses_other_users.then(|| LocalUser::of(&stream)) {
                Some(LocalUser::Other(user)) => user,
                // Anybody may have sent what waits in this connection.
                Some(LocalUser::Gone) => continue,
                Some(LocalUser::Privileged | LocalUser::Unknown) | None => return Ok((stream, from)),
            };
            // A refused node tries again many times a second.
            if !std::mem::replace(&mut is_logged, true) {
                tracing::warn!(
                    user,
                    "another user of this machine was refused at the cluster port; if that is a node, run all nodes as \
                     the same user, or give them the same cluster-secret-file in [security]",
                );
            }
        }
    }
}

/// If the port listens on all addresses, the URL has the host that Kafka clients connect to.
fn console_url(options: &NodeOptions, bound: SocketAddr) -> String {
    let advertised = options.ports.clients.first().map(|listener| &listener.advertised);
    let host = &advertised.filter(|_| options.http.is_unspecified()).unwrap_or(&options.http).host;
    let scheme = if options.ports.http.tls.is_some() { "https" } else { "http" };
    let own = || format!("{scheme}://{}", HostPort::new(host, bound.port()));
    options.console.origins.first().cloned().unwrap_or_else(own) + "/ui"
}

fn admission(options: &NodeOptions) -> Result<Admission, StartError> {
    let token = options.http_token_file.as_deref().map(read_token).transpose();
    let token = token.map_err(|error| StartError::Config(error.to_string()))?;
    let login = options.http_login();
    if token.is_none() && login == HttpLogin::Missing {
        tracing::warn!("{}", millrace_http::CLOSED);
    }
    let (has_tls, origins) = (options.ports.http.tls.is_some(), options.console.origins.clone());
    let has_acls = options.settings.authorizer.enforcement == Enforcement::On;
    Ok(Admission { token: token.map(Arc::from), login, has_acls, has_tls, origins })
}

/// Returns the context of the HTTP port. The node is ready from [`Running::open`] until its shutdown, while it has a lease from the controller and
/// its broker is not fenced.
fn context(
    node: &Node,
    admission: Admission,
    console: ConsoleFiles,
    options: &NodeOptions,
    (opened, stopped): (watch::Receiver<bool>, watch::Receiver<bool>),
) -> HttpContext {
    let (scraper, for_usage) = (node.scraper.clone(), node.scraper.clone());
    let (cluster, node_id) = (node.cluster().clone(), options.node_id);
    let takes_part = move || {
        let is_fenced = cluster.image().broker(node_id).is_some_and(|broker| broker.fenced);
        // A node that cannot write its metadata log does not learn that it is fenced.
        cluster.live_controller().is_some() && cluster.has_lease() && !is_fenced && !cluster.must_be_fenced()
    };
    let monitor = Arc::clone(&node.scraper.monitor);
    let problems = move |scope| match scope {
        Scope::Cluster => Arc::clone(&monitor).of_cluster().boxed(),
        Scope::Node => std::future::ready(monitor.of_node()).boxed(),
    };
    HttpContext {
        problems: Arc::new(problems),
        routes: node.control().routes.clone(),
        guard: Arc::clone(&node.control().guard),
        node_id,
        metadata: Arc::clone(&node.control().metadata),
        metrics: Arc::new(move || Box::pin(scraper.clone().scrape())),
        plugin_usage: Arc::new(move || Box::pin(for_usage.clone().plugin_usage())),
        kafka: millrace_http::KafkaGate { opened: opened.clone(), stopped: stopped.clone() },
        ready: Arc::new(move || *opened.borrow() && !*stopped.borrow() && takes_part()),
        admission,
        login: node.login(&options.ports.http),
        environment: node.logins.environment.clone(),
        sessions: Sessions::new(node.logins.environment.clone(), node_id),
        code_flow: node.logins.code_flow.clone(),
        console,
    }
}

/// Logs a warning if a client creates a topic before its topic file is applied.
async fn watch_topics(cluster: ClusterHandle, files: Arc<FileService>) {
    let mut images = cluster.watch();
    while images.changed().await.is_ok() {
        let image = Arc::clone(&images.borrow_and_update());
        files.warn_of_created(&image);
    }
}

/// Without this, the process would stay as large as it was when a replica caught up.
async fn give_back_memory(offload: Arc<dyn Offload>) {
    loop {
        tokio::time::sleep(Duration::from_secs(30)).await;
        offload.call(allocator::give_back_memory).await;
    }
}

async fn until_true(mut stopped: watch::Receiver<bool>) {
    let _ = stopped.wait_for(|stopped| *stopped).await;
}

/// Opens a listening socket. `SO_REUSEADDR` allows a restart while old connections are in the state TIME_WAIT.
fn listen(option: &'static str, address: &HostPort, backlog: u32) -> Result<TcpListener, StartError> {
    let failed = |source| StartError::Listen { option, address: address.to_string(), source };
    let mut last = std::io::ErrorKind::AddrNotAvailable.into();
    for target in (address.host.as_str(), address.port).to_socket_addrs().map_err(failed)? {
        let socket = if target.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() };
        let attempt = socket.and_then(|socket| {
            socket.set_reuseaddr(true)?;
            socket.bind(target)?;
            socket.listen(backlog)
        });
        match attempt {
            Ok(listener) => return Ok(listener),
            Err(error) => last = error,
        }
    }
    Err(failed(last))
}

fn bound(option: &'static str, address: &HostPort, listener: &TcpListener) -> Result<SocketAddr, StartError> {
    listener.local_addr().map_err(|source| StartError::Listen { option, address: address.to_string(), source })
}
