// Made-up flights for the quickstart's topic, so that a new user sees the flow and the charts move.

import { Button, html, Store, send, toast, toastError, useRights, useStore } from "../../ui.js";

/** In milliseconds: how long flights are sent, and the pause between two requests. */
const [DURATION, PAUSE] = [60_000, 500];

/** The run that sends. It continues while the user looks at other pages. */
const current = new Store(/** @type {{end: number} | null} */ (null));

/** Returns true if the topic `flights` has the plugins of the quickstart. @param {import("../flow/types.js").Flow} [flow] */
export const isQuickstart = (flow) =>
	["validate-json", "filter-fields", "mask-fields"].every((name) =>
		flow?.parts.some((it) => it.topic === "flights" && it.stage === "produce" && it.name === name),
	);

/** @param {number} limit */
const below = (limit) => Math.floor(Math.random() * limit);

/** One in ten is cancelled, and the filter drops it. */
const flight = () => ({
	carrier: ["AA", "B6", "DL", "UA"][below(4)],
	flight: 1 + below(2000),
	tailnum: `N${10_000 + below(90_000)}`,
	origin: ["EWR", "JFK", "LGA"][below(3)],
	dest: ["ATL", "LAX", "MIA", "ORD", "SFO"][below(5)],
	dep_time: below(10) > 0 ? 100 * (5 + below(18)) + below(60) : null,
});

async function sendFlights() {
	const run = { end: Date.now() + DURATION };
	current.set(run);
	toast("Made-up flights arrive for a minute. The filter drops the cancelled ones.");
	try {
		while (current.value === run && Date.now() < run.end) {
			const lines = Array.from({ length: 5 + below(15) }, () => `${JSON.stringify(flight())}\n`);
			await send("POST", "/v1/topics/flights/records", new Blob(lines, { type: "application/x-ndjson" }));
			await new Promise((resolve) => setTimeout(resolve, PAUSE));
		}
	} catch (error) {
		toastError(error);
	}
	if (current.value === run) current.set(null);
}

export function FlightsButton() {
	const [isSending, may] = [useStore(current), useRights("topic", "flights")];
	if (isSending) return html`<${Button} icon="stop" onClick=${() => current.set(null)}>Stop the flights<//>`;
	return (
		may("write") && html`<${Button} kind="primary" icon="play" onClick=${() => void sendFlights()}>Send flights<//>`
	);
}
