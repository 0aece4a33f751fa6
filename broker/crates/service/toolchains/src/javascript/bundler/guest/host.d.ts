// What the broker and places.js provide to the files in this folder.

declare module "millrace:plugin/logging@0.1.1" {
	const logging: { log(level: string, message: string): void };
	export default logging;
}

declare module "millrace:plugin/random@0.1.1" {
	const random: { next(): number };
	export default random;
}

declare const MILLRACE_PLACES: { files: (string | null)[]; rows: Uint8Array };

// For the optional modules of the SDK, which are checked together with these files.
declare module "millrace:plugin/windows@0.1.1" {
	const windows: {
		declare(config: string): void;
		beginAdd(key: Uint8Array, time: number, index: number): { bounds: [number, number] | null; stored: Uint8Array[] }[];
		finishAdd(values: Uint8Array[]): void;
		takeClosed(): { key: Uint8Array; start: number; end: number; value: Uint8Array }[];
	};
	export default windows;
}

// For http.js of the SDK.
declare module "millrace:plugin/http@0.1.1" {
	type Message = { headers: [string, string][]; body: Uint8Array };
	const http: {
		begin(keys: (Uint8Array | null)[]): void;
		send(request: Message & { method: string; url: string }): void;
		next(): { index: number; response: (Message & { status: number }) | null; failure: string | null } | null;
	};
	export default http;
}

declare module "millrace:plugin/timers@0.1.1" {
	const host: {
		declare(): void;
		set(key: Uint8Array, time: number, value: Uint8Array): void;
		cancel(key: Uint8Array): void;
		next(): { key: Uint8Array; time: number; value: Uint8Array; streamTime: number } | null;
	};
	export default host;
}

declare module "millrace:plugin/table@0.1.1" {
	const host: { get(key: Uint8Array): Uint8Array | null };
	export default host;
}

declare module "millrace:plugin/table-history@0.1.1" {
	const host: { getAt(key: Uint8Array, time: number): Uint8Array | null };
	export default host;
}

declare module "millrace:plugin/inputs@0.1.1" {
	const host: { get(): { topics: string[]; index: Uint8Array } };
	export default host;
}

declare module "millrace:plugin/outputs@0.1.1" {
	const host: { choose(outputs: Uint32Array): void };
	export default host;
}

declare module "millrace:plugin/ordering@0.1.1" {
	const host: { declareAnyOrder(): void; declareDelay(milliseconds: number): void };
	export default host;
}
