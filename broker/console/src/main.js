import { render } from "../vendor/preact.js";
import { ROOT } from "./core/api.js";
import { followLinks, route } from "./core/router.js";
import { watchNode } from "./core/session.js";
import { App } from "./frame/app.js";
import { SECTIONS } from "./sections.js";
import { html } from "./ui.js";

// The address of the icon is relative, and a browser resolves it anew for each view.
for (const icon of document.querySelectorAll("link[rel=icon]")) icon.setAttribute("href", `${ROOT}/ui/logo.svg`);
followLinks();
watchNode();
// The first page loads while the node is asked for the session. The frame reports it if that fails.
const first = SECTIONS.find(({ path }) => path === (route.value.segments[0] ?? ""));
first?.load?.().catch(() => {});
render(html`<${App} />`, /** @type {HTMLElement} */ (document.getElementById("console")));
