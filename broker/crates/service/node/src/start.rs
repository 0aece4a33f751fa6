//! The start of a node: opens its parts in order, and connects them.

use crate::background::background_tasks;
use crate::broker_configs::{limits, node_server_options, server_options};
use crate::bucket::OpenBucket;
use crate::metadata::AppliedMetadata;
use crate::plugin_runtime::{open_plugins, warm};
use crate::plugin_store::SharedPlugins;
use crate::problems::Monitor;
use crate::scrape::Scraper;
use crate::tasks::keep_running;
use crate::{
    Node, PLUGINS_DIR, Seams, StartError, adopt, backlog, clock, counters, directories, disks, faults, gates, joining,
    logins, plugin_logs, problems, read_replicas, reports, restore, unenforced,
};
use millrace_access::{Authorizer, Caller};
use millrace_audit::AuditLog;
use millrace_client::Client;
use millrace_cluster::{ClusterHandle, NodePlugins, NodeRequests, Reporter};
use millrace_config::HostPort;
use millrace_config::kafka_keys::TopicSettings;
use millrace_connect::{Connectors, LakeOptions, SchemaAccess};
use millrace_control::{ControlOptions, Defaults, NodeHandles};
use millrace_control_query_plan::check_schema;
use millrace_coordinator::NodeContext;
use millrace_coordinator::groups::GroupCoordinator;
use millrace_coordinator::transactions::TxnCoordinator;
use millrace_dead_letters::ProduceStageWriter;
use millrace_files::NodeOptions;
use millrace_follow::{FollowStage, Indexes, StateFiles, TaskStarts};
use millrace_metrics::Metrics;
use millrace_partition::{History, Partitions};
use millrace_plugins::Plugins;
use millrace_registry::outside::OutsideRegistries;
use millrace_registry::{NodeCatalogs, Registry};
use millrace_replication::report_lost_records;
use millrace_server::api::{Context, KafkaApi};
use millrace_server::context::Subsystems;
use millrace_server::net::Listener;
use millrace_server::{Entrance, NodeApi};
use millrace_storage::data_dir::DataDirs;
use millrace_topic_io::TopicIo;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;

/// The sockets of a node. They are bound, but do not accept connections yet.
#[derive(Debug)]
pub struct Listeners<L> {
    /// For Kafka clients, in the order of the options, each with the address that clients connect to. Empty if the node does not have the
    /// role of a broker.
    pub clients: Vec<(L, HostPort)>,
    /// For the other nodes. A node with a `[cluster]` table needs it.
    pub nodes: Option<L>,
}

impl Node {
    /// Starts a node on bound listeners. When this returns, requests are served.
    ///
    /// # Errors
    /// Returns the reason if the node cannot start.
    pub async fn start_on<L: Listener>(
        options: &NodeOptions,
        seams: Seams,
        listeners: Listeners<L>,
    ) -> Result<Self, StartError> {
        restore::check_finished(options, &*seams.disk)?;
        let gates = gates::Gates::open(options, &seams)?;
        let seams = Seams { disk: disks::with_reserves(seams.disk, options), dial: gates.dial(&seams.dial), ..seams };
        let mut dirs = DataDirs::open(Arc::clone(&seams.disk), options.data_dir.clone(), &options.further_data_dirs)?;
        let metrics = Arc::new(Metrics::new());
        let audit = AuditLog::of_node(
            options.node_id,
            &options.keys,
            &options.settings,
            &options.ports,
            Arc::clone(&seams.clock),
            metrics.access.clone(),
        );
        // The other nodes are served first, because they are needed to join the cluster.
        let requests = NodeRequests::new(options.node_id);
        let node_api = Arc::new(NodeApi::new(requests.clone()));
        let (stop_nodes, nodes_stopped) = watch::channel(false);
        if let Some(listener) = listeners.nodes {
            let listener = vec![(listener, gates.entrance_of_nodes())];
            tokio::spawn(millrace_server::serve(listener, Arc::clone(&node_api), node_server_options(), nodes_stopped));
        }
        let (sockets, advertised): (Vec<_>, Vec<_>) = listeners.clients.into_iter().unzip();
        let cluster = joining::join(&mut dirs, options, &seams, advertised, requests).await?;
        // The nodes compare their wall clocks as they are. All else uses the guarded one.
        let (seams, guarded) = clock::guard(seams, &cluster);
        let bucket = OpenBucket::of_node(options, &seams, &cluster, &metrics).await?;
        // Only a registration shows that the node has the newest metadata.
        if options.cluster.is_some() && options.roles().broker {
            dirs.prepare(&|dir| directories::remove_moved(dir, &cluster.image(), options, &seams))?;
        }
        dirs.prepare(&|dir| adopt::put_in_order(dir, &cluster.image()))?;
        let dirs = Arc::new(dirs);
        let is_outdated = cluster.has_outdated_disk();
        if is_outdated {
            tracing::error!("the data directory is an old copy; its replicas must catch up before they can lead");
        }
        // Before the logs are opened, because that creates their directories.
        let missing = directories::locate(&dirs, &cluster).await?;
        report_lost_records(&cluster, |_, at| is_outdated || missing.contains(&at)).await?;

        seams.progress.set("opening the logs of its partitions");
        let plugins = open_plugins(options, &seams, &cluster, &metrics).await?;
        let authorizer = Arc::new(Authorizer::new(options.settings.authorizer.clone(), Arc::<AuditLog>::clone(&audit)));
        let (clock_of_schemas, offload) = (Arc::clone(&seams.clock), Arc::clone(&seams.offload));
        let schemas = Registry::new(cluster.clone(), Arc::clone(&authorizer), clock_of_schemas, offload);
        let outside = Arc::new(OutsideRegistries::new(&options.registries, &seams.offload, cluster.problems()));
        plugins.set_catalogs(Arc::new(NodeCatalogs::new(&schemas, Arc::clone(&outside))), check_schema);
        let counts = Arc::new(counters::Appends::new(&metrics));
        let sources = read_replicas::SourceBuckets::open(options, &seams, &cluster)?;
        let history = sources.history(bucket.as_ref().map(OpenBucket::history));
        let partitions = open_partitions(&dirs, options, &seams, &cluster, &plugins, counts, history).await?;
        report_lost_records(&cluster, |topic, at| {
            partitions
                .replica(at)
                .is_some_and(|it| Some(it.log_end()) < dirs.get(it.location().dir).reached(topic, at.partition))
        })
        .await?;
        directories::mark_recovered(&dirs, &partitions)?;
        let limits = limits(&options.settings).await.map_err(|error| StartError::Config(error.to_string()))?;
        let limits = Arc::new(limits);
        let mut tasks = background_tasks(options, &cluster, &partitions, &limits, &plugins, &metrics, &seams);
        let bucket = bucket.map(|it| it.start((&cluster, &partitions, &plugins), &seams, &metrics, &mut tasks));
        let source_points = sources.points();
        tasks.extend(sources.start(&partitions, &schemas, &seams, &metrics));
        let clocks = guarded.map(|clock| (clock, cluster.clone()));
        tasks.extend(clocks.map(|it| keep_running("clocks", it, |(clock, cluster)| clock::watch(clock, cluster))));
        tasks.push(keep_running("outside schema registries", Arc::clone(&outside), OutsideRegistries::watch));

        let node_context = NodeContext {
            node: options.node_id,
            cluster: cluster.clone(),
            partitions: partitions.clone(),
            clock: Arc::clone(&seams.clock),
            random: Arc::clone(&seams.random),
            offload: Arc::clone(&seams.offload),
        };
        let groups = GroupCoordinator::start(options.settings.groups.clone(), node_context.clone());
        let transactions =
            TxnCoordinator::start(options.settings.transactions.clone(), node_context.clone(), groups.clone());
        plugins.set_authorizer(&authorizer, &cluster);
        let quotas = Arc::new(millrace_access::quotas::Quotas::new(options.settings.quotas, metrics.access.clone()));
        let context = Context::new(Subsystems {
            quotas: Arc::clone(&quotas),
            node_context,
            groups: groups.clone(),
            transactions: transactions.clone(),
            keys: options.keys.clone(),
            settings: options.settings.clone(),
            node_configs: options.kafka_configs(),
            metrics: counters::Requests::new(&metrics),
            authorizer: Arc::clone(&authorizer),
        });
        let (stop, stopped) = watch::channel(false);
        let (queues, telemetry) = (context.queues.clone(), Arc::clone(&context.telemetry));
        let (traffic, recent_clients) = (Arc::clone(&context.traffic), Arc::clone(&context.clients));
        let backlogs = backlog::BacklogCounter::new(
            options.node_id,
            partitions.clone(),
            Arc::clone(&context.views),
            Arc::clone(&seams.clock),
        );
        tasks.push(keep_running("stalled writes", Arc::clone(&context), problems::watch_writes));
        let service = Arc::new(KafkaApi(context));
        queues.connect(Arc::<KafkaApi>::downgrade(&service));
        node_api.open(KafkaApi::clone(&service));
        let io = Arc::new(TopicIo {
            cluster: cluster.clone(),
            partitions: partitions.clone(),
            authorizer: Arc::clone(&authorizer),
            keys: options.keys.clone(),
            clock: Arc::clone(&seams.clock),
            random: Arc::clone(&seams.random),
            // The requests of the cluster itself do not share their limit of connections with those of plugins.
            client: Client::of_node(
                Arc::<KafkaApi>::clone(&service),
                cluster.peers().separate(),
                Caller::Node(options.node_id),
            ),
        });
        let dead_letters = Arc::new(ProduceStageWriter::new(Arc::clone(&io)));
        plugins.set_dead_letter_writer(&dead_letters);
        let state_files = StateFiles::open(
            Arc::clone(&seams.disk),
            Arc::clone(&seams.offload),
            options.data_dir.join(PLUGINS_DIR).join("state"),
            options.plugins.state.of_partition,
        );
        let most_indexes = options.plugins.state.indexes();
        let indexes = Arc::new(Indexes::new(Arc::clone(&io), plugins.clone(), Arc::clone(&state_files), most_indexes));
        plugins.set_table_source(&io, Arc::<StateFiles>::clone(&state_files));
        let task_starts = TaskStarts::default();
        let follow = FollowStage::new(Arc::clone(&io), plugins.clone(), state_files, task_starts.clone());
        let following = keep_running("plugins at the follow stage", follow, FollowStage::run);
        let for_logs = (Arc::clone(&io), plugins.clone());
        tasks.push(keep_running("logs of plugins", for_logs, |(io, plugins)| plugin_logs::store(io, plugins)));
        tasks.push(keep_running("audit log", (Arc::clone(&audit), Arc::clone(&io)), |(audit, io)| audit.run(io)));
        let registries = SchemaAccess { own: schemas.clone(), named: Arc::clone(&outside), http: options.http.clone() };
        let stores = options.bucket.iter().map(|it| &it.store).chain(options.read_replicas.iter().map(|it| &it.store));
        let lake = LakeOptions {
            disk: Arc::clone(&seams.disk),
            directory: options.data_dir.join(PLUGINS_DIR).join("iceberg"),
            buckets: stores.map(|store| store.url().to_owned()).collect(),
            column_parser: millrace_sql::parse_column_types,
        };
        let connectors = Connectors::new(Arc::clone(&io), plugins.clone(), Metrics::clone(&metrics), registries, lake);
        let states = (cluster.watch(), plugins.runtime().clone());
        tasks.push(keep_running("connectors", connectors.clone(), Connectors::run));
        metrics
            .connector_states(options.node_id, move || (Arc::clone(&states.0.borrow()), states.1.connector_memory()));
        let logins = logins::Logins::start(options, &seams, &cluster, &authorizer, &mut tasks);
        tasks.extend(gates.report_to(&authorizer, cluster.problems(), options));
        let entrance = |listener: &millrace_config::listeners::Listener| {
            let (port, name) = (&listener.port, &listener.port.name);
            let (gate, connections) = (gates.of_listener(name), Some(Arc::clone(logins.environment.connections())));
            Arc::new(Entrance { gate, name: Some(name.clone()), login: logins.of(port), connections })
        };
        let clients = sockets.into_iter().zip(options.ports.clients.iter().map(entrance)).collect();
        let for_clients = server_options(options, limits);
        let server = match seams.sandbox.clone() {
            None => tokio::spawn(millrace_server::serve(clients, service, for_clients, stopped)),
            Some(faults) => {
                let service = Arc::new(faults::FaultyApi::new(service, faults));
                tokio::spawn(millrace_server::serve(clients, service, for_clients, stopped))
            }
        };
        if options.cluster.is_some() {
            seams.progress.set("starting the plugins of its topics");
            warm(&plugins, &cluster.image()).await;
        }
        let plugins = Arc::new(SharedPlugins {
            plugins,
            cluster: cluster.clone(),
            partitions: partitions.clone(),
            task_starts,
            offload: Arc::clone(&seams.offload),
            uploads: Arc::default(),
            host_grants: options.plugins.host_grants,
        });
        let served: Arc<dyn NodePlugins> = Arc::<SharedPlugins>::clone(&plugins);
        cluster.serve_plugins(&served);
        let monitor = Monitor::new(
            cluster.clone(),
            Arc::clone(&seams.clock),
            options.settings.internal_factors(),
            bucket.clone(),
        );
        let scraper = Scraper {
            cluster: cluster.clone(),
            metrics: Arc::clone(&metrics),
            partitions: partitions.clone(),
            groups: groups.clone(),
            monitor: Arc::clone(&monitor),
            queues: queues.clone(),
            telemetry,
            readers: Arc::default(),
        };
        let (connections, clock) = (Arc::clone(logins.environment.connections()), Arc::clone(&seams.clock));
        let reporter: Arc<dyn Reporter<_, _>> = Arc::new(reports::NodeReporter {
            node: scraper.clone(),
            traffic,
            connections,
            clock,
            clients: recent_clients,
            backlogs,
            transactions: transactions.clone(),
            bucket: bucket.clone(),
            source_points,
        });
        cluster.serve_channel(millrace_cluster::Channel::Figures, &reporter);
        let sandboxes = plugins.plugins.clone();
        let control_options = ControlOptions {
            node_id: options.node_id,
            metadata: Arc::new(AppliedMetadata {
                cluster: cluster.clone(),
                partitions: partitions.clone(),
                factors: options.settings.internal_factors(),
            }),
            store: plugins,
            random: Arc::clone(&seams.random),
            defaults: Defaults {
                partitions: i32::try_from(options.settings.default_partitions).unwrap_or(i32::MAX),
                replication_factor: i16::try_from(options.settings.default_replication_factor).unwrap_or(i16::MAX),
            },
            state_limits: options.plugins.state,
            authorizer: Arc::clone(&authorizer),
        };
        let handles = NodeHandles {
            io: Arc::clone(&io),
            plugins: sandboxes,
            indexes,
            connectors: connectors.clone(),
            queues: queues.clone(),
            quotas,
            outside,
            reporter,
            schemas,
            backup: bucket.as_ref().map(|it| it.backup()),
            clients_clock: seams.sandbox.as_ref().map(|_| Arc::<millrace_model::SystemClock>::default() as _),
        };
        let control = Arc::new(crate::Control::new(&control_options, Some(&handles)));
        // The logs are open and other nodes are served, so this broker can lead partitions.
        seams.progress.set("the controller must let this broker lead partitions");
        cluster.unfence().await;
        if let Some(bucket) = &bucket {
            bucket.wait_for_claim().await;
        }
        let mut node = Self {
            dirs,
            monitor,
            bucket,
            cluster,
            partitions,
            groups,
            transactions,
            queues,
            scraper,
            metrics,
            control,
            io,
            audit,
            _dead_letters: dead_letters,
            connectors,
            logins,
            stop,
            server,
            stop_nodes,
            tasks,
            following,
        };
        node.watch_for_problems();
        Ok(node)
    }

    fn watch_for_problems(&mut self) {
        self.tasks.push(keep_running("problems", Arc::clone(&self.monitor), Monitor::run));
        self.tasks.push(keep_running("losses", Arc::clone(&self.monitor), Monitor::store_losses));
        if !self.control.guard.authorizer().is_on() {
            self.tasks.push(keep_running("ACLs without an authorizer", self.cluster.clone(), unenforced::watch));
        }
        let handles = (Arc::clone(&self.control.schemas), self.cluster.clone());
        self.tasks
            .push(keep_running("schemas of plugins", handles, |(schemas, cluster)| schemas.watch_schemas(cluster)));
        let handles = (Arc::clone(&self.control.records), self.cluster.clone());
        self.tasks
            .push(keep_running("dead letters", handles, |(records, cluster)| records.watch_dead_letters(cluster)));
        let handles = (Arc::clone(&self.control.readers), Arc::clone(&self.scraper.readers));
        self.tasks.push(keep_running("lag of readers", handles, |(readers, samples)| readers.watch(samples)));
    }
}

pub(super) async fn open_partitions(
    dirs: &Arc<DataDirs>,
    options: &NodeOptions,
    seams: &Seams,
    cluster: &ClusterHandle,
    plugins: &Plugins,
    counts: Arc<counters::Appends>,
    history: Option<Arc<dyn History>>,
) -> Result<Partitions, StartError> {
    let defaults = TopicSettings::resolve(&BTreeMap::new(), &options.keys)
        .map_err(|error| StartError::Config(error.to_string()))?;
    let partition_options = millrace_partition::Options {
        disk: Arc::clone(&seams.disk),
        dirs: Arc::clone(dirs),
        clock: Arc::clone(&seams.clock),
        offload: Arc::clone(&seams.offload),
        keys: options.keys.clone(),
        defaults,
        counts,
        join_requests: Arc::default(),
        history,
    };
    let partitions = Partitions::new(options.node_id, partition_options, Arc::new(plugins.clone()));
    partitions.start(&cluster.image(), seams.few_logs).await;
    Ok(partitions)
}
