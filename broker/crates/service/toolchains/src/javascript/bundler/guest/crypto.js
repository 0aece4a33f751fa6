// crypto.getRandomValues and crypto.randomUUID, with the broker's random numbers.

import random from "millrace:plugin/random@0.1.1";
import { isStarted } from "./start.js";

/**
 * @template {ArrayBufferView} T
 * @param {T} array
 * @returns {T}
 */
function getRandomValues(array) {
	if (!isStarted) throw new Error("the top level runs in the build, and has no random numbers; get them in configure");
	if (!ArrayBuffer.isView(array) || !/^(Big)?(Int|Uint)/.test(array.constructor.name)) {
		throw new TypeError("getRandomValues needs a typed array of integers");
	}
	const words = BigUint64Array.from({ length: Math.ceil(array.byteLength / 8) }, () => random.next());
	new Uint8Array(array.buffer, array.byteOffset, array.byteLength).set(
		new Uint8Array(words.buffer, 0, array.byteLength),
	);
	return array;
}

/** @returns {string} A UUID of version 4 (RFC 9562). */
function randomUUID() {
	const bytes = getRandomValues(new Uint8Array(16));
	bytes[6] = ((bytes[6] ?? 0) & 0x0f) | 0x40;
	bytes[8] = ((bytes[8] ?? 0) & 0x3f) | 0x80;
	return bytes.toHex().replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}

Object.assign(globalThis, { crypto: { getRandomValues, randomUUID } });
