// A dialog for a change whose route has a dry run.

import { send } from "../core/api.js";
import { useDebounced, useQuery } from "../core/data.js";
import { html } from "../core/html.js";
import { stringifyJson } from "../core/json.js";
import { FormDialog, useTypedName } from "./dialog.js";
import { Loaded } from "./status.js";
import { done } from "./toast.js";

/**
 * Shows the effect of what its fields say, and then makes that change and no other. Other props go to `FormDialog`.
 * @template T
 * @param {object} props
 * @param {string} props.url
 * @param {object | null} props.body It is null while the fields are not complete.
 * @param {(answer: T) => Children} props.effect
 * @param {(answer: T) => string} props.result The message after the change.
 * @param {(answer: T) => unknown} props.expect What tells the broker which effect was shown.
 * @param {string} [props.name] For what cannot be undone: the user must type this.
 * @param {(answer: T) => boolean} [props.isFinal] Limits that to some effects.
 * @param {Children} props.children
 */
export function PreviewDialog({ url, body, effect, result, expect, name, isFinal, children, ...dialog }) {
	const wanted = body && stringifyJson(body);
	const key = useDebounced(wanted, 300) === wanted ? wanted : null;
	const preview = useQuery(key, (signal) => send("POST", url, { ...body, dry_run: true }, { signal }));
	const shown = /** @type {T} */ (preview.data);
	const isRisky = shown !== undefined && isFinal?.(shown);
	const [isNamed, nameField] = useTypedName(!isFinal || isRisky ? name : undefined);
	const isReady = shown !== undefined && isNamed;
	const submit = async () => done(result(await send("POST", url, { ...body, expect: expect(shown) })));
	return html`
		<${FormDialog} disabled=${!isReady} danger=${isRisky} onSubmit=${submit} ...${dialog}>
			${children}
			<div class="stack" aria-live="polite">${body && html`<${Loaded} query=${preview}>${effect}<//>`}</div>
			${nameField}
		<//>`;
}
