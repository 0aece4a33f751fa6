//! The requests and responses of the HTTP port. The server and the command line use the same types.
//!
//! Their JSON is a promise of each release: a field keeps its name and its place, and a new one needs a default.

mod access;
mod attachments;
mod bucket;
pub mod bundle;
mod bytes;
mod cluster;
pub mod connect;
mod connections;
mod copies;
mod dead_letters;
mod diagnostics;
mod error;
mod export;
mod flow;
mod groups;
mod iceberg;
mod jobs;
mod operations;
mod overview;
mod page;
mod plan;
mod plugins;
mod policies;
mod query_rows;
mod readers;
mod reading;
mod records;
mod redrive;
mod relay;
pub mod reports;
mod restore;
mod revision;
mod schemas;
mod session;
mod sql;
mod step_titles;
mod topic_admin;
mod topic_query;
mod topics;
mod transactions;
mod trial;

pub use access::{AccessRequest, CheckAnswer, CheckRequest, QuotaInfo, UserInfo};
pub use attachments::{AttachmentFilter, AttachmentStatus, AttachmentsAnswer};
pub use bucket::{
    BucketRequestCounts, BucketState, BucketStatus, NodeBucket, NodeBucketStatus, RestorePointInfo, StalePartitionInfo,
};
pub use bytes::{as_json, from_hex, to_hex};
pub use cluster::{
    BrokerInfo, MoveInfo, MovesAnswer, MovesRequest, ProblemsAnswer, Scope, StatusAnswer, UnansweredBroker,
    VersionsAnswer,
};
pub use connections::{ClientConnection, ConnectionFilter, ConnectionKind, ConnectionsAnswer};
pub use copies::{CopyKind, DataCopy, TopicCopies};
pub use dead_letters::{DeadLetterInfo, DeadLetterSender, DeadLetterSource, DeadLetterState, DeadLetterTopicInfo};
pub use diagnostics::{ClusterSupport, LogLevelChange, LogLevelsAnswer, NodeLogLevels, NodeQuery, NodeSupport};
pub use error::{ErrorAnswer, ErrorKind};
pub use export::{Export, ExportNote};
pub use flow::{EdgeKind, Flow, FlowEdge, FlowPart, FlowQuery, PartKind, PartState};
pub use groups::{
    ChosenPartitions, DeleteGroupQuery, GroupDetail, GroupMember, GroupOwner, GroupPosition, GroupState, GroupSummary,
    JobPosition, QueueInfo, SeekAnswer, SeekRequest, SeekTarget, SoughtPartition, TopicLag,
};
pub use iceberg::{AttachLines, IcebergCommit, IcebergTableFilter, IcebergTableInfo};
pub use jobs::{
    FailedReceipt, Job, ReceiptFault, ReceiptsAnswer, ReceiptsFailure, ReceiptsRequest, ReceiveAnswer, ReceiveRequest,
    ReleaseRequest,
};
pub use operations::{FollowerAction, FollowerAnswer, FollowerQuery, IngestFailure, PromoteAnswer, RefusedLine};
pub use overview::{
    DiskInfo, DiskState, GroupTotals, MoveProgress, NodeFigures, NodeRole, NodeState, NodeSummary, Overview,
};
pub use page::{Page, PageQuery};
pub use plan::{
    Action, ApplyRequest, ConnectorRollback, Difference, Hazard, HazardKind, Impact, KeptValue, PlanAnswer,
    PlannedQuery, PreviewRequest, QueryStep, ShadowRequest, StartInfo, Upload,
};
pub use plugins::{
    LogsAnswer, LogsQuery, PluginHelp, PluginInfo, PluginLog, ProfileAnswer, ProfileQuery, RefusalsAnswer, UsageAnswer,
};
pub use policies::{DeleteHookQuery, HookInfo, PolicyInfo, PolicyReach, TopicPolicy};
pub use query_rows::dead_letter_rows;
pub use readers::{Backlog, Hold, ReaderKind, TopicReader};
pub use reading::{
    HeaderInfo, HeaderInput, PartitionEnd, Payload, PayloadDecoder, PayloadEncoding, PayloadInput, ProduceRequest,
    ReadProgress, RecordInfo, RecordOrder, RecordPart, RecordQuery, RecordsAnswer, RecordsQuery, SkippedRecord,
    UnansweredPartitions,
};
pub use records::{
    Destination, IndexProgress, IngestAnswer, KeysAnswer, ReflectedOffset, StateAnswer, StateEntry, StateQuery,
};
pub use redrive::{RedriveReport, RedriveRequest, RedriveStop};
pub use relay::{CallerProof, RelayInfo, RelayQuery};
pub use restore::{LostOffsets, RestorePoint, RestoreTopicAnswer, RestoreTopicRequest};
pub use revision::{ExpectQuery, REVISION_HEADER, Revision};
pub use schemas::{SchemaQuery, SchemaText};
pub use session::{
    CallbackQuery, CredentialsAnswer, CredentialsRequest, LoginRequest, LoginWays, OidcQuery, RightsQuery,
    SessionAnswer,
};
pub use sql::{
    COLUMNS_PLACE, QUERY_PLACE, SqlChange, SqlColumn, SqlEvent, SqlFaultPolicy, SqlPlan, SqlProgress, SqlRequest,
    SqlRow, SqlTable, SqlTableColumn, SqlTableColumns, SqlTableKind,
};
pub use step_titles::{StepOutline, TaskOutline, step_titles, title_of_internal, title_of_step, titles_of_query};
pub use topic_admin::{
    AddPartitionsRequest, AlterConfigsRequest, BrokerConfigsQuery, ConfigInfo, ConfigSource, CreateTopicRequest,
    CreatedTopic, DeleteTopicQuery, PartitionInfo, ReplicaHealth, TopicDetail, TopicFilter, TopicKind, TopicSummary,
    TrimAnswer, TrimPoint, TrimRequest, TrimmedPartition, is_topic_of_brokers,
};
pub use topic_query::{QueryInfo, QueryStepInfo};
pub use topics::{AttachmentInfo, GenerationInfo, JoinInfo, TopicInfo};
pub use transactions::{
    AbortAnswer, AbortRequest, OpenTransaction, TransactionClient, TransactionInfo, TransactionPartition,
};
pub use trial::{
    TrialAnswer, TrialOutcome, TrialOutput, TrialPipeline, TrialRecord, TrialRefusal, TrialRequest, TrialResult,
};
