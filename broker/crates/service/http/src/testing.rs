//! An HTTP port for tests, with the metadata in memory and a store that accepts or refuses components by their content.
#![allow(clippy::unwrap_used, missing_docs, dead_code, reason = "only tests use it")]

use super::{HttpContext, HttpPort, serve};
use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_api::{ApplyRequest, GenerationInfo, RefusalsAnswer, UnansweredBroker, Upload, UsageAnswer};
use millrace_cluster::{PluginError, ProposeError, StartProgress};
use millrace_control::plan::Defaults;
use millrace_control::{ClusterMetadata, Control, ControlOptions, PluginStore};
use millrace_files::follow::StateLimits;
use millrace_files::topic::SourceFile;
use millrace_http_client::{Request, Response, exchange};
use millrace_login::{Environment, Sessions};
use millrace_metadata::{Attachment, BrokerRegistration, Command, ContentHash, Image};
use millrace_model::{NodeId, Offload, SystemClock, SystemRandom, TopicId};
use millrace_plugin_host::{AttachError, LoadError};
use millrace_plugin_types::{Effect, RefusalInfo, ShadowReport};
use millrace_plugins::typed::Effects;
use millrace_plugins::{AttachmentError, AttachmentFault, ComponentError};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};

pub(crate) const COMPONENT: &[u8] = b"\0asm component";

/// The metadata of a cluster of one node, or of one whose controller is another node.
#[derive(Debug)]
pub(crate) struct Memory {
    pub(crate) image: Mutex<Arc<Image>>,
    pub(crate) controller: Mutex<Option<NodeId>>,
}

impl ClusterMetadata for Memory {
    fn image(&self) -> Arc<Image> {
        Arc::clone(&self.image.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn voters(&self) -> Vec<NodeId> {
        vec![NodeId::new(1)]
    }

    fn controller(&self) -> Option<NodeId> {
        Some(NodeId::new(1))
    }

    fn generations(&self, _: TopicId) -> Vec<GenerationInfo> {
        Vec::new()
    }

    fn versions(&self) -> BoxFuture<'_, std::collections::BTreeMap<NodeId, Option<millrace_cluster::VersionInfo>>> {
        Box::pin(async { [].into() })
    }

    fn propose(&self, command: Command) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async move {
            if let Some(controller) = *self.controller.lock().unwrap() {
                return Err(ProposeError::NotController { controller: Some(controller) });
            }
            let mut image = self.image.lock().unwrap();
            let (next, answer) = image.apply(image.index() + 1, &command);
            *image = Arc::new(next);
            Ok(answer.map(drop)?)
        })
    }
}

#[derive(Debug)]
pub(crate) struct Store {
    /// Has a permit for each slow plugin that may be compiled.
    pub(crate) compiled: Semaphore,
    pub(crate) components: Mutex<BTreeSet<ContentHash>>,
    /// The topics that were passed to [`PluginStore::in_force`].
    pub(crate) awaited: Mutex<Vec<TopicId>>,
    /// The reason why no plugin runs.
    pub(crate) broken: Mutex<Option<String>>,
    /// What the other nodes answer when a component is shared with them.
    pub(crate) elsewhere: Mutex<Result<(), PluginError>>,
    /// A change of the metadata during the next call of [`PluginStore::in_force`].
    pub(crate) meanwhile: Mutex<Option<(Arc<Memory>, Command)>>,
}

impl PluginStore for Store {
    fn store(&self, hash: ContentHash, component: Bytes) -> BoxFuture<'_, Result<(), ComponentError>> {
        Box::pin(async move {
            if !component.starts_with(b"\0asm") || component.ends_with(b"no component") {
                return Err(LoadError::NotWasm.into());
            }
            self.components.lock().unwrap().insert(hash);
            Ok(())
        })
    }

    fn has(&self, hash: ContentHash) -> bool {
        self.components.lock().unwrap().contains(&hash)
    }

    fn component(&self, hash: ContentHash) -> BoxFuture<'_, Result<Bytes, ComponentError>> {
        Box::pin(std::future::ready(Err(ComponentError::Missing(hash))))
    }

    fn share(&self, hash: ContentHash) -> BoxFuture<'_, Result<(), PluginError>> {
        let shared = self.elsewhere.lock().unwrap().clone();
        Box::pin(std::future::ready(if self.has(hash) { shared } else { Err(PluginError::failed("it is not here")) }))
    }

    fn check(&self, topic: &str, attachment: &Attachment) -> BoxFuture<'_, Result<(), AttachmentError>> {
        let hash = attachment.plugin.hash;
        let cause = if !self.has(hash) {
            Some(AttachmentFault::Component(ComponentError::Missing(hash)))
        } else if attachment.config.contains("bad") {
            Some(AttachmentFault::Attach(AttachError::Configure(format!("field 'bad' is unknown in {topic}"))))
        } else {
            None
        };
        let plugin = attachment.plugin.to_string();
        let outcome = cause.map_or(Ok(()), |cause| Err(AttachmentError { plugin, cause }));
        let is_slow = attachment.config.contains("slow");
        Box::pin(async move {
            if is_slow {
                self.compiled.acquire().await.unwrap().forget();
            }
            outcome
        })
    }

    fn needed_grants(&self, _: ContentHash) -> BoxFuture<'_, millrace_metadata::HostGrants> {
        Box::pin(std::future::ready(millrace_metadata::HostGrants { clock: false, random: false }))
    }

    fn shadow<'a>(
        &'a self,
        _: &'a millrace_metadata::Topic,
        _: &'a [Attachment],
        _: std::time::Duration,
    ) -> BoxFuture<'a, Result<ShadowReport, PluginError>> {
        Box::pin(std::future::pending())
    }

    fn imports(&self, _: ContentHash) -> BoxFuture<'_, Option<Vec<String>>> {
        Box::pin(std::future::ready(None))
    }

    fn effects(&self, _: &str, _: &Attachment) -> BoxFuture<'_, Result<Option<Effects>, AttachmentError>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    fn check_elsewhere(&self, _: &str, attachment: &Attachment) -> BoxFuture<'_, Result<(), PluginError>> {
        self.share(attachment.plugin.hash)
    }

    fn in_force(&self, topics: Vec<TopicId>) -> BoxFuture<'_, Vec<(TopicId, PluginError)>> {
        let broken = self.broken.lock().unwrap().clone();
        let failed = |reason| topics.iter().map(|topic| (*topic, PluginError::failed(&reason))).collect();
        let failed = broken.map_or_else(Vec::new, failed);
        self.awaited.lock().unwrap().extend(topics);
        let meanwhile = self.meanwhile.lock().unwrap().take();
        Box::pin(async move {
            if let Some((metadata, command)) = meanwhile {
                metadata.propose(command).await.unwrap();
            }
            failed
        })
    }

    fn metadata_propagated(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    fn refusals(&self, _: &str) -> BoxFuture<'_, RefusalsAnswer> {
        let refusal = RefusalInfo {
            time_ms: 5,
            plugin: "mask@1.2.0".into(),
            partition: 2,
            record: Some(3),
            offset: None,
            reason: "no card".to_owned(),
            effect: Effect::Dropped,
        };
        let unanswered = vec![UnansweredBroker { id: 3, reason: "it is down".to_owned() }];
        Box::pin(std::future::ready(RefusalsAnswer { refusals: vec![refusal], unanswered }))
    }
}

#[derive(Debug)]
struct InPlace;

impl Offload for InPlace {
    fn run(&self, job: Box<dyn FnOnce() + Send>) {
        job();
    }
}

pub struct Port {
    pub base: String,
    pub(crate) metadata: Arc<Memory>,
    pub(crate) store: Arc<Store>,
    pub(crate) control: Arc<Control>,
    pub(crate) token: Option<&'static str>,
}

impl Port {
    pub async fn open(token: Option<&'static str>) -> Self {
        let broker = BrokerRegistration {
            id: NodeId::new(1),
            host: "127.0.0.1".to_owned(),
            port: 9092,
            listeners: Default::default(),
            rack: None,
            incarnation: uuid::Uuid::from_u128(1),
            node_address: None,
            lost_unsynced: false,
        };
        let (image, registered) = Image::default().apply(1, &Command::RegisterBroker(broker));
        registered.unwrap();
        let metadata = Arc::new(Memory { image: Mutex::new(Arc::new(image)), controller: Mutex::default() });
        let (components, awaited, broken) = (Mutex::default(), Mutex::default(), Mutex::default());
        let (compiled, elsewhere) = (Semaphore::new(0), Mutex::new(Ok(())));
        let store = Arc::new(Store { compiled, components, awaited, broken, elsewhere, meanwhile: Mutex::default() });
        let defaults = Defaults { partitions: 3, replication_factor: 1 };
        let shared: Arc<dyn ClusterMetadata> = Arc::clone(&metadata) as _;
        let control_options = ControlOptions {
            node_id: NodeId::new(1),
            metadata: shared,
            store: Arc::clone(&store) as _,
            random: Arc::new(SystemRandom),
            defaults,
            state_limits: StateLimits::DEFAULT,
            authorizer: Arc::default(),
        };
        let control = Arc::new(Control::new(&control_options, None));
        let (images, clock) = (watch::channel(metadata.image()).1, Arc::new(SystemClock::default()));
        let environment =
            Environment::new(images, clock, Arc::new(SystemRandom), Arc::new(InPlace), Arc::default(), None);
        let context = HttpContext {
            control: Arc::clone(&control),
            metrics: Arc::new(|| Box::pin(async { "# EOF\n".to_owned() })),
            plugin_usage: Arc::new(|| Box::pin(async { UsageAnswer::default() })),
            problems: Arc::new(|_| Box::pin(async { Vec::new() })),
            ready: Arc::new(|| true),
            kafka: crate::KafkaGate {
                opened: tokio::sync::watch::channel(true).1,
                stopped: tokio::sync::watch::channel(false).1,
            },
            admission: crate::Admission { token: token.map(Arc::from), ..Default::default() },
            login: None,
            sessions: Sessions::new(environment.clone(), NodeId::new(1)),
            environment,
            code_flow: None,
            console: &[],
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let base = format!("http://{}", listener.local_addr().unwrap());
        let port = HttpPort::new(context.admission.clone(), StartProgress::default());
        port.open(context);
        tokio::spawn(serve(Arc::new(listener), port, Box::pin(std::future::pending())));
        Self { base, metadata, store, control, token }
    }

    pub async fn ask(
        &self,
        method: &'static str,
        path: &str,
        headers: &[(&str, &str)],
        body: Vec<u8>,
    ) -> (u16, String) {
        let response = self.send(method, path, headers, body).await;
        (response.status().as_u16(), String::from_utf8(response.into_body().into()).unwrap())
    }

    pub async fn send(&self, method: &str, path: &str, headers: &[(&str, &str)], body: Vec<u8>) -> Response<Bytes> {
        let address = self.base.trim_start_matches("http://");
        let mut request = Request::builder().method(method).uri(path);
        if !headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("host")) {
            request = request.header("host", address);
        }
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        if let Some(token) = self.token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let stream = TcpStream::connect(address).await.unwrap();
        exchange(stream, request.body(body.into()).unwrap(), 10 << 20).await.unwrap()
    }

    pub async fn get(&self, path: &str) -> (u16, String) {
        self.ask("GET", path, &[], Vec::new()).await
    }

    pub async fn post(&self, path: &str, files: &[(&str, &str)], components: Vec<Upload>) -> (u16, String) {
        let files = files
            .iter()
            .map(|(file, text)| SourceFile { file: (*file).to_owned(), text: (*text).to_owned() })
            .collect();
        let body = serde_json::to_vec(&ApplyRequest { files, components, ..ApplyRequest::default() }).unwrap();
        self.ask("POST", path, &[("content-type", "application/json")], body).await
    }

    pub async fn push(&self, name: &str, version: &str) -> (u16, String) {
        self.ask("PUT", &format!("/v1/plugins/{name}/{version}"), &[], COMPONENT.to_vec()).await
    }
}
