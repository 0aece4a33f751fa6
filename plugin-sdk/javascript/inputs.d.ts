// The types of inputs.js, which plugins of every kind can import.

/** The place of a record. */
export interface Origin {
  readonly topic: string;
  readonly partition: number;
  readonly offset: number;
}

/** Returns the place of the current record. It is null for a timer, in a call without records, and at other stages than `follow`. */
export function origin(): Origin | null;

/** Returns the topic of the plugin's file, followed by its other inputs. It is known from `configure` on. */
export function inputs(): string[];

/** Returns the topics in the attachment's `broadcast`. They are known from `configure` on. */
export function broadcast(): string[];
