import type { Int64 } from "../../types.js";
import type { StoredRecord } from "../topics/types.js";

export interface LetterTopic {
	topic: string;
	exists: boolean;
	sources: { kind: "produce" | "follow" | "source" | "sink" | "queue"; name: string; topic: string | null }[];
	waiting: number | null;
	exact: boolean;
	unanswered: string | null;
}

export interface Report {
	records: number;
	to: Record<string, number>;
	repeated: number;
	discarded: number;
	left_out: Record<string, number>;
	refused: Record<string, number>;
	stops: { partition: number; offset: Int64; remaining: number; reason: string; next: string | null }[];
	ends: Record<string, Int64>;
	notes: string[];
}

/** The offsets of chosen dead letters, by partition. */
export type Chosen = Record<string, Int64[]>;

export interface Letters {
	records: StoredRecord[];
	next: string;
	complete: boolean;
	progress: { unanswered: { partitions: number[]; reason: string }[] };
}
