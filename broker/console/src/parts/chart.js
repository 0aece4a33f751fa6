// Live charts, drawn as SVG.

import { useLayoutEffect, useMemo, useRef, useState } from "../../vendor/hooks.js";
import { clock, compact } from "../core/format.js";
import { html } from "../core/html.js";
import { printable, Text } from "./text.js";

/** @import { Sample } from "../types.js" */
/** @typedef {(value: number | null) => string} Format */
/** @typedef {{x: (time: number) => number, y: (value: number) => number}} Scales */

const COLOURS = 6;
/** The pixels around the lines. The labels of the axes are at the left and at the bottom. */
const [TOP, RIGHT, BOTTOM, LEFT] = [8, 8, 26, 72];
/** The least distance between two lines of the grid, in pixels. */
const GRID_SPACE = 24;

const colourOf = (/** @type {number} */ at) => `var(--series-${at % COLOURS})`;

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

/** At least a minute that ends with the last sample. @param {Sample[]} samples @returns {[number, number]} */
function timeRange(samples) {
	const last = samples.at(-1)?.time ?? Date.now();
	return [Math.min(samples[0]?.time ?? last, last - 60_000), last];
}

/**
 * Returns the round values from `least` to `most` that get a line of the grid, about `count` of them.
 * @param {number} least @param {number} most @param {number} count @param {boolean} isBytes
 */
function gridValues(least, most, count, isBytes) {
	const [base, rough] = [isBytes ? 2 : 10, (most - least) / count];
	const power = base ** Math.floor(Math.log(rough) / Math.log(base));
	const step = power * ([1, 2, 5].find((factor) => power * factor >= rough) ?? 10);
	const first = Math.ceil(least / step);
	return Array.from({ length: Math.floor(most / step) - first + 1 }, (_, at) => (first + at) * step);
}

/**
 * Draws the series with the index `at`. A missing value interrupts the line, and a value between two gaps is a dot.
 * @param {Sample[]} samples @param {number} at @param {Scales} scales @param {boolean} isFilled
 */
function line(samples, at, { x, y }, isFilled) {
	/** @type {[number, number][][]} */
	const runs = [[]];
	for (const { time, values } of samples) {
		const value = values[at] ?? Number.NaN;
		if (Number.isFinite(value)) runs.at(-1)?.push([x(time), y(value)]);
		else runs.push([]);
	}
	const draw = (/** @type {[number, number][]} */ run) => html`
		${isFilled && html`<path class="area" d=${`M${run.join(" ")}V${y(0)}H${run[0]?.[0]}Z`} />`}
		<path class=${run.length > 1 ? "line" : "line single"} d=${`M${run.join(" ")}h0`} />`;
	return html`<g style=${{ color: colourOf(at) }}>${runs.filter((run) => run.length > 0).map(draw)}</g>`;
}

/**
 * @param {object} props
 * @param {number} props.count The number of series.
 * @param {Sample[]} props.samples
 * @param {Format} props.format
 * @param {number} props.width
 * @param {number} props.height
 * @param {Sample} [props.pointed] The sample under the pointer.
 * @param {(time: number | null) => void} props.onPoint
 */
function Plot({ count, samples, format, width, height, pointed, onPoint }) {
	const [right, bottom] = [width - RIGHT, height - BOTTOM];
	const [start, end] = timeRange(samples);
	const values = samples.flatMap((sample) => sample.values.map(Number)).filter(Number.isFinite);
	const least = values.reduce((a, b) => Math.min(a, b), 0);
	const most = values.reduce((a, b) => Math.max(a, b), 0) * 1.15 || 1;
	const x = (/** @type {number} */ time) => LEFT + ((time - start) / (end - start)) * (right - LEFT);
	const y = (/** @type {number} */ value) => bottom - ((value - least) / (most - least)) * (bottom - TOP);
	const grid = gridValues(least, most, (bottom - TOP) / GRID_SPACE, format(1024).includes("KiB")).map(
		(value) => html`
		<path class="rule" d=${`M${LEFT},${y(value)}H${right}`} />
		<text x=${LEFT - 8} y=${y(value) + 4} text-anchor="end">${format(value)}</text>`,
	);
	const point = (/** @type {PointerEvent} */ { offsetX }) =>
		onPoint(start + ((offsetX - LEFT) / (right - LEFT)) * (end - start));
	return html`
		<svg width=${width} height=${height} aria-hidden="true" onPointerMove=${point} onPointerLeave=${() => onPoint(null)}>
			${grid}
			<text x=${LEFT} y=${height - 6}>${clock(start).split(" ")[0]}</text>
			<text x=${right} y=${height - 6} text-anchor="end">${clock(end)}</text>
			${Array.from({ length: count }, (_, at) => line(samples, at, { x, y }, count <= 2))}
			${pointed && html`<path class="cursor" d=${`M${x(pointed.time)},${TOP}V${bottom}`} />`}
		</svg>`;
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

/** Returns a reference for an element, and the width of that element. */
function useWidth() {
	const element = useRef(/** @type {HTMLElement | null} */ (null));
	const [width, setWidth] = useState(0);
	useLayoutEffect(() => {
		const target = /** @type {HTMLElement} */ (element.current);
		const observer = new ResizeObserver(() => setWidth(target.clientWidth));
		observer.observe(target);
		return () => observer.disconnect();
	}, []);
	return { element, width };
}

/**
 * Lines over time. The legend has the last values, or those under the pointer.
 * @param {{label: string, series: string[], samples: Sample[], format?: Format, height?: number}} props
 */
export function Chart({ label, series, samples, format = compact, height = 160 }) {
	const { element, width } = useWidth();
	const [time, onPoint] = useState(/** @type {number | null} */ (null));
	const pointed =
		time === null ? undefined : samples.toSorted((a, b) => Math.abs(a.time - time) - Math.abs(b.time - time))[0];
	const shown = pointed ?? samples.at(-1);
	const legend = series.map(
		(name, at) => html`
		<li><i style=${{ background: colourOf(at) }} /><${Text} value=${name} /> <b>${format(shown?.values[at] ?? null)}</b></li>`,
	);
	return html`
		<div class="chart">
			<ul>${legend}${pointed && html`<li>at ${clock(pointed.time)}</li>`}</ul>
			<div ref=${element} role="img" aria-label=${printable(`${label}. ${summary(series, samples, format)}`)} style=${{ height: `${height}px` }}>
				${width > LEFT + RIGHT && html`<${Plot} count=${series.length} ...${{ samples, format, width, height, pointed, onPoint }} />`}
			</div>
		</div>`;
}
