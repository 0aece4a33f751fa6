import { render } from "../vendor/preact.js";
import { followLinks } from "./core/router.js";
import { watchNode } from "./core/session.js";
import { App } from "./frame/app.js";
import { html } from "./ui.js";

followLinks();
watchNode();
render(html`<${App} />`, /** @type {HTMLElement} */ (document.getElementById("console")));
