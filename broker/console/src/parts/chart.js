// Live charts. uPlot is loaded with the first one.

import { useEffect, useMemo, useRef, useState } from "../../vendor/hooks.js";
import { clock, compact } from "../core/format.js";
import { html, loadStyles } from "../core/html.js";
import { printable, Text } from "./text.js";

/** @import UPlot from "../../vendor/uplot.js" */
/** @import { Sample } from "../types.js" */
/** @typedef {(value: number | null) => string} Format */

const COLOURS = 6;
/** The steps of an axis of bytes. */
const POWERS_OF_TWO = Array.from({ length: 60 }, (_, at) => 2 ** at);
/** @type {Promise<typeof UPlot> | undefined} */
let library;

async function loadLibrary() {
	const styles = loadStyles(import.meta.resolve("../../vendor/uplot.css"));
	return (await Promise.all([import("../../vendor/uplot.js"), styles]))[0].default;
}

/**
 * Collects a sample whenever `data` is another object, such as each answer of a query.
 * @template T
 * @param {T | undefined} data
 * @param {(data: T) => (number | null)[]} valuesOf
 * @returns {Sample[]}
 */
export function useSamples(data, valuesOf, most = 150) {
	const samples = useRef(/** @type {Sample[]} */ ([]));
	return useMemo(() => {
		if (data !== undefined)
			samples.current = [...samples.current, { time: Date.now(), values: valuesOf(data) }].slice(-most);
		return samples.current;
	}, [data]);
}

/** At least a minute that ends with the last sample. @param {ArrayLike<number>} [times] @returns {[number, number]} */
function timeRange(times = []) {
	const last = times[times.length - 1] ?? Date.now();
	return [Math.min(times[0] ?? last, last - 60_000), last];
}

/** A canvas knows no variables of CSS. @param {HTMLElement} element @param {string} token */
function colourOf(element, token) {
	element.style.color = `var(--${token})`;
	return getComputedStyle(element).color;
}

/**
 * @param {HTMLElement} element
 * @param {{count: number, height: number, format: Format, onCursor: (index: number | null) => void}} chart
 * @returns {UPlot.Options}
 */
function optionsOf(element, { count, height, format, onCursor }) {
	const colour = (/** @type {string} */ token) => () => colourOf(element, token);
	const axis = {
		stroke: colour("muted"),
		font: `11px ${getComputedStyle(element).fontFamily}`,
		ticks: { show: false },
	};
	const series = Array.from({ length: count }, (_, at) => {
		const stroke = colour(`series-${at % COLOURS}`);
		const fill = () => stroke().replace(")", count > 2 ? ", 0)" : ", 0.09)");
		return { stroke, fill, width: 1.75, points: { show: (/** @type {UPlot} */ plot) => plot.data[0].length === 1 } };
	});
	return {
		width: element.clientWidth,
		height,
		ms: 1,
		padding: [8, 24, 0, 0],
		legend: { show: false },
		cursor: { y: false, drag: { x: false, y: false } },
		scales: {
			x: { range: ({ data }) => timeRange(data[0]) },
			y: { range: (_, least, most) => [Math.min(0, least), most > 0 ? most * 1.15 : 1] },
		},
		axes: [
			{ ...axis, size: 26, space: 90, grid: { show: false }, values: (_, times) => times.map(clock) },
			{
				...axis,
				size: 72,
				space: 32,
				...(format(1024).includes("KiB") && { incrs: POWERS_OF_TWO }),
				grid: { stroke: colour("line"), width: 1 },
				values: (_, all) => all.map((it) => format(it)),
			},
		],
		series: [{}, ...series],
		hooks: { setCursor: [(plot) => onCursor(plot.cursor.idx ?? null)] },
	};
}

/** Describes a chart for those who do not see it. @param {string[]} series @param {Sample[]} samples @param {Format} format */
function summary(series, samples, format) {
	const describe = (/** @type {string} */ name, /** @type {number} */ at) => {
		const values = samples.flatMap((sample) => sample.values[at] ?? []);
		if (values.length === 0) return `${name}: no values yet`;
		const [now, least, most] = [samples.at(-1)?.values[at] ?? null, Math.min(...values), Math.max(...values)];
		return `${name}: ${format(now)} now, between ${format(least)} and ${format(most)}`;
	};
	return series.map(describe).join(". ");
}

/**
 * Lines over time. The legend has the last values, or those under the pointer.
 * @param {{label: string, series: string[], samples: Sample[], format?: Format, height?: number}} props
 */
export function Chart({ label, series, samples, format = compact, height = 160 }) {
	const element = useRef(/** @type {HTMLElement | null} */ (null));
	const [plot, setPlot] = useState(/** @type {UPlot | null} */ (null));
	const [cursor, onCursor] = useState(/** @type {number | null} */ (null));
	useEffect(() => {
		const [target, gone] = [/** @type {HTMLElement} */ (element.current), new AbortController()];
		library ??= loadLibrary();
		const draw = (/** @type {typeof UPlot} */ Plot) => {
			if (gone.signal.aborted) return;
			const made = new Plot(optionsOf(target, { count: series.length, height, format, onCursor }), undefined, target);
			const redraw = () => made.setSize({ width: target.clientWidth, height });
			const [size, theme] = [new ResizeObserver(redraw), new MutationObserver(redraw)];
			size.observe(target);
			theme.observe(document.documentElement, { attributeFilter: ["data-theme"] });
			matchMedia("(prefers-color-scheme: dark)").addEventListener("change", redraw, { signal: gone.signal });
			gone.signal.onabort = () => {
				size.disconnect();
				theme.disconnect();
				made.destroy();
			};
			setPlot(made);
		};
		// If the library cannot be loaded, the node is down. The banner says so, and the legend still has the values.
		library.then(draw, () => {});
		return () => gone.abort();
	}, [series.length, height]);
	useEffect(() => {
		const columns = series.map((_, at) => samples.map((sample) => sample.values[at] ?? null));
		if (plot?.series.length === series.length + 1) plot.setData([samples.map((sample) => sample.time), ...columns]);
	}, [plot, samples]);
	const shown = samples.at(cursor ?? -1);
	const legend = series.map(
		(name, at) => html`
		<li><i style=${{ background: `var(--series-${at % COLOURS})` }} /><${Text} value=${name} /> <b>${format(shown?.values[at] ?? null)}</b></li>`,
	);
	return html`
		<div class="chart">
			<ul>${legend}${cursor !== null && html`<li>at ${clock(shown?.time)}</li>`}</ul>
			<div ref=${element} role="img" aria-label=${printable(`${label}. ${summary(series, samples, format)}`)} style=${{ height: `${height}px` }} />
		</div>`;
}
