// Forms. Each field has a `label`, a `value`, and `onChange`, which gets the new value. Other props go to its element.

import { useId, useState } from "../../vendor/hooks.js";
import { ApiError } from "../core/api.js";
import { refresh } from "../core/data.js";
import { sentence } from "../core/format.js";
import { classes, html } from "../core/html.js";
import { Button } from "./button.js";
import { ErrorNotice } from "./status.js";
import { asText, Message, printable } from "./text.js";

/** @typedef {{label: Children, hint?: Children, error?: string, required?: boolean, inline?: boolean}} FieldProps */
/** @typedef {string | [value: string, title: string]} Choice */

/**
 * Puts a label, a hint and an error around a control. `inline` puts the label before it, for a toolbar.
 * @param {FieldProps & {children: (attributes: object) => Children}} props
 */
export function Field({ label, hint, error, required, inline, children }) {
	const id = useId();
	const notes = classes(error && `${id}-error`, hint && `${id}-hint`) || undefined;
	return html`
		<div class=${classes("field", inline && "inline")}>
			<div class="label">
				<label for=${id}>${asText(label)}</label>${required && html`<span aria-hidden="true">required</span>`}
			</div>
			${children({ id, required, "aria-invalid": error ? true : undefined, "aria-describedby": notes })}
			${error && html`<p id="${id}-error" class="error"><${Message} value=${sentence(error)} /></p>`}
			${hint && html`<p id="${id}-hint" class="hint">${typeof hint === "string" ? html`<${Message} value=${hint} />` : hint}</p>`}
		</div>`;
}

/**
 * A line of text, or with `rows` several. `suggestions` are offered, but not demanded.
 * @param {FieldProps & {value: string, onChange: (value: string) => void, mono?: boolean, rows?: number, suggestions?: string[]}} props
 */
export function TextField({ label, hint, error, required, inline, onChange, mono, suggestions, ...rest }) {
	const list = useId();
	const control = (/** @type {object} */ attributes) => html`
		<${rest.rows ? "textarea" : "input"} class=${mono ? "mono" : undefined} autocomplete="off" autocapitalize="off"
			spellcheck=${false} list=${suggestions && list} onInput=${(event) => onChange(event.target.value)} ...${attributes} ...${rest} />
		${suggestions && html`<datalist id=${list}>${suggestions.map((it) => html`<option value=${it} />`)}</datalist>`}`;
	return html`<${Field} ...${{ label, hint, error, required, inline }}>${control}<//>`;
}

/** @param {Choice} choice @returns {[string, string]} */
const pairOf = (choice) => (typeof choice === "string" ? [choice, choice] : choice);

/** @param {FieldProps & {value: string, onChange: (value: string) => void, options: Choice[]}} props */
export function SelectField({ label, hint, error, required, inline, onChange, options, ...rest }) {
	const control = (/** @type {object} */ attributes) => html`
		<select onChange=${(event) => onChange(event.target.value)} ...${attributes} ...${rest}>
			${options.map(pairOf).map(([value, title]) => html`<option value=${value}>${printable(title)}</option>`)}
		</select>`;
	return html`<${Field} ...${{ label, hint, error, required, inline }}>${control}<//>`;
}

/** @param {{label: Children, value: boolean, onChange: (value: boolean) => void}} props */
export const CheckField = ({ label, value, onChange, ...rest }) => html`
	<label class="check">
		<input type="checkbox" checked=${value} onChange=${(event) => onChange(event.target.checked)} ...${rest} />${asText(label)}
	</label>`;

/** One of a few choices, side by side. @param {{label: string, value: string, onChange: (value: string) => void, options: Choice[]}} props */
export function Segments({ label, value, onChange, options }) {
	const buttons = options
		.map(pairOf)
		.map(
			([choice, title]) =>
				html`<button type="button" aria-pressed=${choice === value} onClick=${() => onChange(choice)}>${asText(title)}</button>`,
		);
	return html`<div class="segments" role="group" aria-label=${label}>${buttons}</div>`;
}

/**
 * Returns the values of a form, and a function that gives the `value` and `onChange` of one of them.
 * @template {Record<string, unknown>} T
 * @param {T} initial
 * @returns {[T, (key: keyof T) => object]}
 */
export function useFields(initial) {
	const [values, setValues] = useState(initial);
	const bind = (/** @type {keyof T} */ key) => ({
		value: values[key],
		onChange: (/** @type {unknown} */ value) => setValues((old) => ({ ...old, [key]: value })),
	});
	return [values, bind];
}

/**
 * A form that is busy while `onSubmit` runs, and shows what that throws.
 * @param {object} props
 * @param {() => unknown} props.onSubmit
 * @param {string} props.submit The text of its button.
 * @param {boolean} [props.danger]
 * @param {boolean} [props.disabled]
 * @param {Children} [props.actions] Further buttons.
 * @param {Children} [props.children]
 */
export function Form({ onSubmit, submit, danger, disabled, actions, children }) {
	const [state, setState] = useState(/** @type {{busy?: boolean, error?: ApiError}} */ ({}));
	async function run(/** @type {Event} */ event) {
		event.preventDefault();
		if (state.busy || disabled) return;
		setState({ busy: true });
		try {
			await onSubmit();
			setState({});
		} catch (thrown) {
			const error = ApiError.from(thrown);
			// A conflict means that the page is out of date.
			if (error.status === 409) refresh();
			setState({ error });
		}
	}
	return html`
		<form class="stack" onSubmit=${run}>
			${children}
			<footer class="stack">
				<${ErrorNotice} error=${state.error} />
				<div class="row end">
					${actions}
					<${Button} type="submit" kind=${danger ? "danger" : "primary"} busy=${state.busy} disabled=${disabled}>${submit}<//>
				</div>
			</footer>
		</form>`;
}
