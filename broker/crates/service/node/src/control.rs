//! Assembles the services of all subjects, and their routes.

use millrace_control::stats::ClusterStats;
use millrace_control::{ChangeLock, ClusterMetadata, ControlOptions, Guard, NodeHandles};
use millrace_control_access::AccessService;
use millrace_control_backup::{BucketService, RestoreService};
use millrace_control_cluster::ClusterService;
use millrace_control_connectors::{CatalogService, ConnectorService};
use millrace_control_files::FileService;
use millrace_control_plugins::PluginService;
use millrace_control_queries::SqlService;
use millrace_control_queries::plan::SchemaChecks;
use millrace_control_records::{RecordService, TrialService};
use millrace_control_redrive::RedriveService;
use millrace_control_schemas::SchemaService;
use millrace_control_topics::{GroupService, TopicService, TransactionService};
use millrace_http::Route;
use std::sync::Arc;

/// The routes of a node, and the services that are also called without a route.
#[derive(Debug)]
pub struct Control {
    /// Decides what a caller may do and see, and audits its changes. All services share it.
    pub guard: Arc<Guard>,
    /// The cluster metadata.
    pub metadata: Arc<dyn ClusterMetadata>,
    /// Plans, applies and exports the files that describe topics, connectors, schemas and access.
    pub files: Arc<FileService>,
    /// Stores plugins, and describes and operates those that are attached to topics.
    pub plugins: Arc<PluginService>,
    /// Operates groups, and reports the problems of readers.
    pub groups: Arc<GroupService>,
    /// Reads, searches and appends records, and reports the dead letters that wait.
    pub records: Arc<RecordService>,
    /// Sends dead letters back.
    pub redrive: Arc<RedriveService>,
    /// Compares plugins with the schemas of their topics.
    pub schemas: Arc<SchemaChecks>,
    /// Collects the figures and the readers of the cluster.
    pub stats: Option<Arc<ClusterStats>>,
    /// The routes of all services.
    pub routes: Vec<Route>,
}

impl Control {
    /// Assembles the services. Without `node`, the operations that need a running node, such as those on records and
    /// connectors, fail with [`NoServices`](millrace_control::ControlError::NoServices).
    pub fn new(options: &ControlOptions, node: Option<&NodeHandles>) -> Self {
        let guard = Arc::new(Guard::new(options, node));
        let stats = node.map(|node| Arc::new(ClusterStats::new(&options.metadata, node)));
        let change_lock = ChangeLock::default();

        let access = Arc::new(AccessService::new(options, node, guard.clone(), stats.clone()));
        let schemas = Arc::new(SchemaChecks::new(options, node, guard.clone()));
        let files = Arc::new(FileService::new(
            options,
            node,
            guard.clone(),
            access.clone(),
            schemas.clone(),
            stats.clone(),
            change_lock.clone(),
        ));
        let plugins = Arc::new(PluginService::new(
            options,
            node,
            guard.clone(),
            files.clone(),
            stats.clone(),
            change_lock.clone(),
        ));
        let groups = Arc::new(GroupService::new(options, node, guard.clone(), stats.clone()));
        let records = Arc::new(RecordService::new(options, node, guard.clone(), stats.clone()));
        let redrive = Arc::new(RedriveService::new(options, node, guard.clone()));

        let routes = [
            access.routes(),
            files.routes(),
            plugins.routes(),
            groups.routes(),
            records.routes(),
            redrive.routes(),
            Arc::new(BucketService::new(options, guard.clone(), stats.clone())).routes(),
            Arc::new(CatalogService::new(options, node, guard.clone())).routes(),
            Arc::new(ClusterService::new(options, node, guard.clone(), stats.clone())).routes(),
            Arc::new(ConnectorService::new(options, node, guard.clone(), stats.clone())).routes(),
            Arc::new(RestoreService::new(options, node, guard.clone(), change_lock)).routes(),
            Arc::new(SchemaService::new(options, node, guard.clone())).routes(),
            Arc::new(SqlService::new(options, node, guard.clone(), schemas.clone(), records.clone())).routes(),
            Arc::new(TopicService::new(options, node, guard.clone(), stats.clone())).routes(),
            Arc::new(TransactionService::new(options, node, guard.clone(), stats.clone())).routes(),
            Arc::new(TrialService::new(options, node, guard.clone(), files.clone(), records.clone())).routes(),
        ];
        let routes = routes.into_iter().flatten().collect();
        Self {
            guard,
            metadata: Arc::clone(&options.metadata),
            files,
            plugins,
            groups,
            records,
            redrive,
            schemas,
            stats,
            routes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Control;
    use millrace_api::{ErrorAnswer, ErrorKind, StatusAnswer, TopicInfo};
    use millrace_control_testing::Port;

    async fn open(token: Option<&'static str>) -> Port {
        Port::open(token, |options, _| Control::new(options, None).routes).await
    }

    #[tokio::test]
    async fn status_topics_and_metrics_are_served() {
        let port = open(None).await;
        assert_eq!(port.get("/health").await, (200, "ok\n".to_owned()));
        assert_eq!(port.get("/ready").await.0, 200);
        assert_eq!((port.get("/healthz").await.0, port.get("/readyz").await.0), (200, 200), "as Kubernetes names them");
        assert_eq!(port.get("/metrics").await, (200, "# EOF\n".to_owned()));
        let status: StatusAnswer = serde_json::from_str(&port.get("/v1/status").await.1).unwrap();
        assert_eq!(status.brokers[0].address, "127.0.0.1:9092");
        let topics: Vec<TopicInfo> = serde_json::from_str(&port.get("/v1/topics").await.1).unwrap();
        assert!(topics.is_empty());
        assert_eq!(port.get("/nothing").await.0, 404);
    }

    #[tokio::test]
    async fn another_method_gets_an_error_and_the_methods_of_the_path() {
        let port = open(None).await;
        for (path, allowed) in [("/v1/status", "GET,HEAD"), ("/v1/plugins/mask/1.2.0", "PUT,DELETE")] {
            let response = port.send("POST", path, &[], Vec::new()).await;
            assert_eq!((response.status().as_u16(), response.headers()["allow"].to_str().unwrap()), (405, allowed));
            let answer: ErrorAnswer = serde_json::from_slice(response.body()).unwrap();
            assert_eq!(answer.kind, ErrorKind::MethodNotAllowed);
            assert!(answer.error.starts_with(&format!("{path} does not have the method POST")), "{}", answer.error);
        }
        let of_connect = r#"{"error_code":405,"message":"HTTP 405 Method Not Allowed"}"#;
        assert_eq!(port.ask("PUT", "/connectors", &[], Vec::new()).await, (405, of_connect.to_owned()));
    }

    #[tokio::test]
    async fn with_a_token_only_health_is_served_without_it() {
        let mut port = open(Some("secret")).await;
        assert_eq!(port.get("/v1/topics").await.0, 200);
        port.token = Some("secreT");
        assert_eq!(port.get("/v1/topics").await.0, 401);
        port.token = None;
        assert_eq!(port.get("/metrics").await.0, 401);
        assert_eq!(port.get("/health").await.0, 200);
    }

    #[tokio::test]
    async fn without_a_token_a_page_from_elsewhere_is_refused() {
        let port = open(None).await;
        let ask = |name: &'static str, value: &'static str| {
            let port = &port;
            async move { port.ask("GET", "/v1/topics", &[(name, value)], Vec::new()).await.0 }
        };
        assert_eq!(ask("host", "evil.example").await, 403);
        assert_eq!(ask("origin", "http://localhost").await, 403);
        assert_eq!(ask("host", "localhost:8092").await, 200);
    }
}
