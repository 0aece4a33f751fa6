import type { ApiError } from "../../core/api.js";
import type { FileProblem, Int64 } from "../../types.js";

export interface SqlPlan {
	columns: { name: string; type: string }[];
	open: boolean;
	updating: boolean;
	steps: { name: string; title: string; summary: string; state?: string }[];
	warnings: string[];
}

export interface SqlRow {
	/** The text of a JSON object. */
	value: string;
	key?: string;
	change?: "insert" | "update" | "delete";
}

export interface SqlProgress {
	scanned: number;
	total: number;
	scanned_bytes: number;
	memory_bytes: number;
	late: number;
	dropped: number;
	faults: string[];
	absent_fields: string[];
	held_topics: string[];
	withheld?: string[];
	waiting?: string;
}

export type SqlEvent =
	| { event: "plan"; data: SqlPlan }
	| { event: "rows"; data: SqlRow[] }
	| { event: "progress" | "end"; data: SqlProgress }
	| { event: "error"; data: { kind: string; error: string; problems?: FileProblem[] } };

export type SqlRequest = { from?: Int64; until?: Int64; follow?: boolean; explain?: boolean } & Record<string, unknown>;

/** What the page knows of one run of a query. */
export interface Run {
	id: number;
	request: SqlRequest;
	state: "running" | "complete" | "stopped" | "full" | "failed";
	plan?: SqlPlan;
	progress?: SqlProgress;
	/** The rows by their keys, or else by their numbers. */
	rows: Map<string | number, string>;
	/** The number of rows and changes that have arrived. */
	received: number;
	/** The length of all rows. */
	size: number;
	/** True if older rows have made room for new ones. */
	hasGaps?: boolean;
	error?: ApiError;
}

export interface SqlTable {
	name: string;
	identifier: string;
	kind: "topic" | "view" | "query";
	compacted: boolean;
}

export interface TableColumn {
	name: string;
	identifier: string;
	type: string;
}

export interface TableColumns {
	columns: TableColumn[];
	open: boolean;
	record_columns: TableColumn[];
	warnings: string[];
}
