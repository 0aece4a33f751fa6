import type { Int64 } from "../../types.js";

export interface Disk {
	path: string;
	state: "writable" | "full" | "failed";
	bytes: Int64 | null;
	free_bytes: Int64 | null;
}

export interface Figures {
	version: string;
	time_ms: number;
	disks: Disk[];
	memory_bytes: number | null;
	cpu_seconds: number | null;
	records_in: Int64;
	bytes_in: Int64;
	bytes_out: Int64;
	connections: number;
}

export interface ClusterNode {
	id: number;
	roles: ("broker" | "voter" | "controller")[];
	state: "running" | "fenced" | "unanswered";
	drained: boolean;
	address: string | null;
	rack: string | null;
	leaders: number;
	replicas: number;
	figures: Figures | null;
}

export interface Moving {
	topic: string;
	partition: number;
	adding: number[];
	removing: number[];
	bytes: Int64 | null;
	copied_bytes: Int64 | null;
}

export interface Overview {
	nodes: ClusterNode[];
	groups: { count: number; lag: Int64; records_out: Int64; partial: boolean; time_ms: number };
	plugin_lag: Int64;
	plugin_lag_partial: boolean;
	moving: number;
	moves: Moving[];
	unanswered: { id: number; reason: string }[];
}

export interface NodeBucket {
	backlog_bytes: Int64;
	backlog_since_ms: number | null;
	cache_bytes: Int64;
	failure: string | null;
	requests: Record<"put" | "get" | "list" | "delete" | "failed", Int64>;
}

export interface Bucket {
	state: "absent" | "unclaimed" | "owner" | "fenced" | "copy";
	url: string | null;
	last_point: { number: Int64; time_ms: number; current_ms: number } | null;
	obstacle: string | null;
	archived_bytes: Int64;
	stored_bytes: Int64 | null;
	topics_with_history: number;
	nodes: { id: number; bucket: NodeBucket | null }[];
	unanswered: unknown[];
}

export interface Versions {
	metadata_version: number;
	nodes: Record<number, { release: string | null } | null>;
}

export type Goal = { drain: number } | { undrain: number } | { rebalance: { unpin: boolean } };

export interface Move {
	topic: string;
	partition: number;
	before: number[];
	after: number[];
}

export interface Moves {
	moves: Move[];
	moving: number;
	stalled: number;
	pinned: number;
	done: boolean;
	/** That of a dry run. The first step takes it as `expect`. */
	revision?: string;
}

/** A goal that the user has confirmed, with the plan that was shown. */
export interface Job {
	title: string;
	goal: Goal;
	plan: Moves;
	/** The number of moves under way after the first step. */
	begun: number;
}
