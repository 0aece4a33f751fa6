export interface Options {
	/** The number of nodes. The default is 1. */
	nodes?: number;
	/** A directory of topic files to apply. */
	topics?: string;
	/** Whether clients need TLS and a password. */
	secure?: boolean;
	/** Kafka's broker configs. */
	config?: Record<string, string | number | boolean>;
	/** The most milliseconds for the start, a request and the stop. The default is two minutes. */
	timeout?: number;
}

/** The requests that a fault affects: by default the next one, for any topic. */
export interface Scope {
	count?: number;
	topic?: string;
}

/** A running broker or cluster. It ends with `stop`, or with this process. */
export interface Sandbox {
	/** The value for `bootstrap.servers`. */
	bootstrap: string;
	/** The same addresses as a list, which KafkaJS takes. */
	brokers: string[];
	/** All that a client based on librdkafka needs to connect. */
	clientConfig: Record<string, string>;
	http: string;
	schemaRegistry: string;
	nodes: { id: number; kafka: string; http: string }[];
	/** Answers the next requests of a kind, such as "Produce", with an error, such as "NOT_LEADER_OR_FOLLOWER". */
	fail(request: string, error: string, scope?: Scope): Promise<void>;
	/** Delays the next requests of a kind. */
	delay(request: string, ms: number, scope?: Scope): Promise<void>;
	/** Closes the connections of the next requests of a kind. */
	disconnect(request: string, scope?: Scope): Promise<void>;
	/** Returns how many requests are still to get a fault. It is 0 when all faults have happened. */
	pendingFaults(): Promise<number>;
	clearFaults(): Promise<void>;
	cutConnections(): Promise<void>;
	moveLeader(topic: string, partition: number, node: number): Promise<void>;
	killNode(node: number): Promise<void>;
	startNode(node: number): Promise<void>;
	/** Moves the clock of the broker forward, and returns its new time in milliseconds since 1970. */
	advanceClock(ms: number): Promise<number>;
	/** Returns the end of what the sandbox has logged. */
	log(): string;
	/** Ends the sandbox, which removes its data. */
	stop(): Promise<void>;
}

type Hook = () => Promise<void>;

/** The argument of a test function in Node's test runner or in Vitest. */
export type TestContext = { after(hook: Hook): void } | { onTestFinished(hook: Hook): void };

/** Starts a sandbox that ends with this test. */
export function sandbox(test: TestContext, options?: Options): Promise<Sandbox>;

/** Starts a sandbox that several tests can share. The caller must stop it. */
export function startSandbox(options?: Options): Promise<Sandbox>;
