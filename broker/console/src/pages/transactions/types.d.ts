import type { Int64 } from "../../types.js";

export interface Client {
	id: string;
	principal: string;
	host: string;
}

export interface TransactionPartition {
	topic: string;
	partition: number;
	first_offset: Int64 | null;
}

export interface Transaction {
	id: string | null;
	producer_id: Int64;
	producer_epoch: number;
	state: string;
	started_ms: number | null;
	age_ms: number | null;
	timeout_ms: number | null;
	client: Client | null;
	partitions: TransactionPartition[];
}

export interface OpenTransaction {
	topic: string;
	partition: number;
	first_offset: Int64;
	age_ms: number | null;
	id: string | null;
	producer_id: Int64 | null;
	client: Client | null;
}
