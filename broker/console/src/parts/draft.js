// What a user has typed and not sent. It can have secrets, so it does not outlive the tab.

import { useState } from "../../vendor/hooks.js";
import { useNode } from "../core/session.js";
import { toast } from "./toast.js";

/** The drafts of this document, for a browser that refuses its storage. @type {Map<string, unknown>} */
const drafts = new Map();

/** @param {string} key */
function storedDraft(key) {
	try {
		return drafts.has(key) ? drafts.get(key) : JSON.parse(sessionStorage.getItem(key) ?? "null");
	} catch {
		return null;
	}
}

/**
 * Keeps a draft of the user in the storage of the tab.
 * @template T
 * @param {string} name
 * @returns {[T | null, (draft: T | null) => void]}
 */
export function useDraft(name) {
	const key = `draft ${useNode().session?.principal} ${name}`;
	const [draft, setDraft] = useState(() => /** @type {T | null} */ (storedDraft(key)));
	function save(/** @type {T | null} */ next) {
		drafts.set(key, next);
		setDraft(next);
		try {
			if (next) sessionStorage.setItem(key, JSON.stringify(next));
			else sessionStorage.removeItem(key);
		} catch {
			toast("The browser does not store the draft, so a reload would lose it.", "warn");
		}
	}
	return [draft, save];
}
