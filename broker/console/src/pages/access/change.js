import { done, send, withQuery } from "../../ui.js";

/**
 * Makes a change of users, ACLs or quotas, and reports it with its warnings.
 * @param {object} request
 * @param {string} message
 * @param {string} [expect] The revision of the user or the quotas that the dialog has shown.
 */
export async function change(request, message, expect) {
	/** @type {Plan} */
	const plan = await send("POST", withQuery("/v1/access", { expect }), request);
	done(plan.differences.length > 0 ? message : "Nothing has changed, because it already was so.", plan.warnings);
}
