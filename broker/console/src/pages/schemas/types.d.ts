// The responses of the schema registry.

export type SchemaType = "AVRO" | "PROTOBUF" | "JSON";

export interface Reference {
	name: string;
	subject: string;
	version: number;
}

export interface Version {
	subject: string;
	version: number;
	id: number;
	guid: string;
	schemaType: SchemaType;
	schema: string;
	references?: Reference[];
	metadata?: unknown;
	ruleSet?: unknown;
	ts: number;
	deleted: boolean;
}

export interface SubjectTopic {
	topic: string;
	part: "key" | "value";
	typed: boolean;
}

export interface SubjectStatus {
	/** Those that are not deleted. */
	versions: number[];
	topics: SubjectTopic[];
	revision: string;
}

export interface RegistrationPlan {
	existing: number | null;
	objections: string[];
	/** The line of a syntax error, from 1. */
	line?: number;
}
