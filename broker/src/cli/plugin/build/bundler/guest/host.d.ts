// What the broker and places.js provide to the files in this folder.

declare module "millrace:plugin/logging@0.1.0" {
	const logging: { log(level: string, message: string): void };
	export default logging;
}

declare module "millrace:plugin/random@0.1.0" {
	const random: { next(): number };
	export default random;
}

declare const MILLRACE_PLACES: { files: (string | null)[]; rows: Uint8Array };
