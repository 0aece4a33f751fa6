// Moves of replicas. The broker begins a batch for each request, so the page repeats it until the goal is reached.

import * as ui from "../../ui.js";

/** @import { Goal, Job, Move, Moves, Moving, Overview } from "./types.js" */

const { format, html, link } = ui;

const [PAUSE, MOST_SHOWN] = [1000, 100];

/** @param {Goal} goal @param {boolean} dry_run @param {AbortSignal} signal @returns {Promise<Moves>} */
const step = (goal, dry_run, signal) => ui.send("POST", "/v1/moves", { goal, dry_run }, { signal });

/** @type {Column<Move>[]} */
const PLANNED = [
	{ title: "Partition", cell: (it) => `${it.topic}/${it.partition}` },
	{ title: "Replicas now", cell: (it) => it.before.join(", ") },
	{ title: "Replicas afterwards", cell: (it) => it.after.join(", ") },
];

/** @param {{plan: Moves}} props */
function PlannedMoves({ plan: { moves, moving } }) {
	const earlier = moving > 0 ? ` ${format.plural(moving, "move is", "moves are")} already under way.` : "";
	const cut = moves.length > MOST_SHOWN ? ` These are the first ${MOST_SHOWN}.` : "";
	if (moves.length === 0) return html`<${ui.Notice}>${`No partition has to begin a move.${earlier}`}<//>`;
	return html`
		<p><b>${format.plural(moves.length, "partition")} will move.</b>${earlier}${cut}</p>
		<div class="card planned" tabindex="0" role="group" aria-label="Planned moves">
			<${ui.Table} label="Planned moves" columns=${PLANNED} rows=${moves.slice(0, MOST_SHOWN)} />
		</div>`;
}

/** Shows the moves to a goal, and if the user agrees, begins them and hands the job on. @param {{title: string, submit: string, effect: string, goal: Goal, onStart: (job: Job) => void}} props */
export function MoveDialog({ title, submit, effect, goal: given, onStart }) {
	const [unpin, setUnpin] = ui.useState(false);
	const goal = "rebalance" in given ? { rebalance: { unpin } } : given;
	/** @type {Query<Moves>} */
	const query = ui.useQuery(JSON.stringify(goal), (signal) => step(goal, true, signal), { keep: true });
	const plan = query.loading ? undefined : query.data;
	const pinned = "rebalance" in given && (query.data?.pinned ?? 0);
	const label = `Also release ${format.plural(pinned || 0, "pinned partition")}, for good`;
	async function start() {
		if (!plan) return;
		try {
			/** @type {Moves} */
			const first = await ui.send("POST", ui.withQuery("/v1/moves", { expect: plan.revision }), {
				goal,
				dry_run: false,
			});
			onStart({ title, goal, plan, begun: first.moving + first.moves.length });
		} catch (error) {
			// If the plan has changed, the dialog shows the new one.
			query.reload();
			throw error;
		}
	}
	return html`
		<${ui.FormDialog} title=${title} submit=${submit} disabled=${!plan} onSubmit=${start}>
			<p>${effect}</p>
			${(unpin || !!pinned) && html`<${ui.CheckField} label=${label} value=${unpin} onChange=${setUnpin} />`}
			<${ui.Loaded} query=${query}>${(data) => html`<${PlannedMoves} plan=${data} />`}<//>
		<//>`;
}

/** Takes steps until the goal is reached or the component is gone. Unlike a query, it goes on in a hidden tab. @param {Job} job @param {() => void} onEnd */
function useSteps({ title, goal, plan, begun: atFirst }, onEnd) {
	const first = { begun: atFirst, moved: 0, stalled: 0, error: /** @type {ui.ApiError | undefined} */ (undefined) };
	const [state, setState] = ui.useState(first);
	ui.useEffect(() => {
		const gone = new AbortController();
		async function next() {
			try {
				const answer = await step(goal, false, gone.signal);
				if (answer.done) {
					ui.done(`${title}: done.`);
					return onEnd();
				}
				const { moves, moving, stalled } = answer;
				setState(({ begun }) => ({
					begun: begun + moves.length,
					moved: Math.max(0, begun - moving),
					stalled,
					error: undefined,
				}));
			} catch (thrown) {
				if (gone.signal.aborted) return;
				const error = ui.ApiError.from(thrown);
				setState((old) => ({ ...old, error }));
				if (!error.isPassing) return;
			}
			setTimeout(next, PAUSE);
		}
		next();
		return () => gone.abort();
	}, []);
	return { ...state, total: Math.max(state.begun, plan.moves.length + plan.moving) };
}

/** @param {{job: Job, onEnd: () => void}} props */
export function JobCard({ job, onEnd }) {
	const { moved, total, stalled, error } = useSteps(job, onEnd);
	const hasFailed = error && !error.isPassing;
	const about = "Keep this page open. If you stop or leave, the moves under way finish, and no others begin.";
	return html`
		<${ui.Card} title=${job.title} about=${!hasFailed && about} actions=${html`<${ui.Button} onClick=${onEnd}>${hasFailed ? "Close" : "Stop"}<//>`}>
			<${ui.Progress} label=${job.title} value=${moved} max=${total} text=${`${format.count(moved)} of ${format.plural(total, "partition")} moved`} />
			${stalled > 0 && html`<${ui.Notice} tone="warn">${`${format.plural(stalled, "move waits", "moves wait")} for a broker that is down. Start it, and they continue.`}<//>`}
			<${ui.ErrorNotice} error=${error} title=${hasFailed ? "No further moves begin" : "The console keeps trying"} />
		<//>`;
}

/** @param {Moving} move */
function copied({ topic, partition, bytes, copied_bytes }) {
	if (bytes === null || copied_bytes === null) return "–";
	const text = `${format.bytes(copied_bytes)} of ${format.bytes(bytes)}`;
	return html`<${ui.Progress} label=${`Copy of ${topic}/${partition}`} value=${Number(copied_bytes)} max=${Number(bytes)} text=${text} />`;
}

/** @type {Column<Moving>[]} */
const UNDER_WAY = [
	{
		title: "Partition",
		cell: (it) => html`<${ui.NameLink} href=${link`/topics/${it.topic}`} name=${`${it.topic}/${it.partition}`} />`,
	},
	{ title: "From node", cell: (it) => it.removing.join(", ") || "–" },
	{ title: "To node", cell: (it) => it.adding.join(", ") || "–" },
	{ title: "Copied", cell: copied },
];

/** The moves under way, whoever has begun them. @param {{overview: Overview}} props */
export function MovesCard({ overview: { moves, moving } }) {
	if (moving === 0) return null;
	return html`
		<${ui.Card} title="Moves under way" about=${moving > moves.length && `The first ${moves.length} of ${format.count(moving)}.`} flush>
			<${ui.Table} label="Moves under way" columns=${UNDER_WAY} rows=${moves} rowKey=${(it) => `${it.topic}/${it.partition}`} />
		<//>`;
}
