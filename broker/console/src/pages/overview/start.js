// What a new user sees: the flow of the few topics, and what to try with them.

import { Button, Card, Command, Empty, html, Icon, Loaded, link, send, toast, useRights } from "../../ui.js";
import { Graph } from "../flow/graph.js";
import { useFlow } from "../flow/steady.js";

/** A record that the plugins of the quickstart's topic accept. */
const FLIGHT = '{"carrier":"UA","flight":1,"origin":"JFK","dest":"SFO","dep_time":900,"tailnum":"N14228"}';

async function sendFlight() {
  await send("POST", "/v1/topics/flights/records", JSON.parse(FLIGHT));
  toast("The flight is sent. Watch it pass the plugins.");
}

/** @param {{icon: import("../../parts/icon.js").IconName, href: string, title: string, children: string}} props */
const Suggestion = ({ icon, href, title, children }) => html`
  <a class="card suggestion" href=${href}>
    <span class="tile"><${Icon} name=${icon} /></span>
    <span class="grow"><b>${title}</b> <span class="muted">${children}</span></span>
  </a>`;

/** @param {{topic: string}} props */
function Suggestions({ topic }) {
  const [may, mayCluster] = [useRights("topic", topic), useRights("cluster")];
  const all = [
    may("read") &&
      html`<${Suggestion} icon="search" title="Find a record" href=${`${link`/topics/${topic}`}?tab=records`}>Search ${topic} by any field, or watch records arrive.<//>`,
    may("alter-configs") &&
      html`<${Suggestion} icon="plugin" title="Try a plugin" href=${link`/plugins/~topic/${topic}/workbench`}>See stored records before and after it, then apply it.<//>`,
    mayCluster("alter") &&
      html`<${Suggestion} icon="connector" title="Connect a system" href=${link`/connectors/~new`}>Copy from or to PostgreSQL, files, HTTP or Kafka.<//>`,
  ];
  const flight = html`
    <div class="row bottom flight">
      <${Button} kind="primary" icon="play" onClick=${sendFlight}>Send a flight<//>
      <div class="grow"><${Command} text=${`millrace produce flights '${FLIGHT}'`} /></div>
    </div>`;
  return html`
    ${all.some(Boolean) && html`<nav class="columns suggestions" aria-label="Things to try">${all}</nav>`}
    ${topic === "flights" && may("write") && flight}`;
}

export function Start() {
  const flow = useFlow("/v1/flow?limit=16");
  const topics = flow.data?.parts.filter((part) => part.kind === "topic").map((part) => part.name) ?? [];
  const [topic, leftOut] = [topics.includes("flights") ? "flights" : topics.sort()[0], flow.data?.left_out];
  const empty = html`
    <${Empty} icon="flow" title="Nothing flows yet" command="millrace topic create orders"
      actions=${html`<${Button} kind="primary" href=${link`/topics`}>Go to the topics<//>`}>
      Begin with a topic. It appears here with its producers, plugins and consumers.
    <//>`;
  return html`
    <${Card} title="The way of your records" about=${!!leftOut && `The flow has ${leftOut} more parts.`} flush
      actions=${html`<${Button} icon="flow" href=${link`/flow`}>Open the flow<//>`}>
      <${Loaded} query=${flow}>${(data) => (data.parts.length > 0 ? html`<${Graph} flow=${data} />` : empty)}<//>
    <//>
    ${topic && html`<${Suggestions} topic=${topic} />`}`;
}
