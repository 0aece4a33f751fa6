// The responses of Kafka Connect's REST API.

export type Config = Record<string, string>;

export interface Run {
	/** The number of a task. The connector itself has none. */
	id?: number;
	state: "UNASSIGNED" | "RUNNING" | "PAUSED" | "STOPPED" | "RESTARTING" | "FAILED";
	trace?: string;
	version: string;
	worker_id: string | null;
}

export interface ConnectorStatus {
	name: string;
	type: "source" | "sink";
	owner?: string;
	connector: Run;
	tasks: Run[];
}

export interface Connector {
	info: { name: string; config: Config };
	status: ConnectorStatus;
}

export interface ConnectorPlugin {
	class: string;
	type: "source" | "sink";
	version: string;
}

export interface Setting {
	/** A name that ends with a dot stands for all keys that begin with it. */
	name: string;
	type: "STRING" | "PASSWORD" | "BOOLEAN" | "INT" | "LONG" | "LIST";
	required: boolean;
	default_value: string | null;
	documentation: string;
	/** `Common`, or the name of the plugin. */
	group: string;
}

export interface Validation {
	configs: { value: { name: string; errors: string[] } }[];
	warnings?: string[];
}

export interface Offset {
	partition: Record<string, unknown> | null;
	offset: Record<string, unknown> | null;
}

export interface IcebergTable {
	name: string;
	connector: string;
	topics: string[];
	state: Run["state"];
	error: string | null;
	backlog?: import("../groups/types.js").Backlog;
	last_commit: { time_ms: number; data_files: number | null; bytes: number | null } | null;
	catalog_error: string | null;
	location: string | null;
	attach: Record<string, string> | null;
}
