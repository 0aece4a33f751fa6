// The login at an identity provider, and by token. Needs a node that `trust PORT` makes a client of the provider below.

import assert from "node:assert/strict";
import { generateKeyPairSync, sign } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { ask, nodes, run } from "./harness.js";
import { startNginx } from "./nginx.js";

const { publicKey, privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
const provider = createServer(serve).listen(0, "127.0.0.1").unref();
await once(provider, "listening");
const { port } = provider.address();
// For a browser, localhost and 127.0.0.1 are two sites, so the way back to the node is cross-site, as in real life.
const [issuer, site] = [`http://127.0.0.1:${port}`, `http://localhost:${port}`];

function token(claims) {
	const now = Math.floor(Date.now() / 1000);
	const parts = [
		{ alg: "RS256", kid: "1" },
		{ iss: issuer, aud: "millrace", iat: now, exp: now + 3600, ...claims },
	];
	const text = parts.map((it) => Buffer.from(JSON.stringify(it)).toString("base64url")).join(".");
	return `${text}.${sign("sha256", Buffer.from(text), privateKey).toString("base64url")}`;
}

/** The provider logs everybody in as alice. Its code is the nonce. */
async function serve(request, response) {
	const { pathname, searchParams: query } = new URL(request.url, issuer);
	if (pathname === "/authorize") {
		const back = new URLSearchParams({ state: query.get("state"), code: query.get("nonce") });
		const denied = new URLSearchParams({ state: query.get("state"), error: "access_denied" });
		const page = `<link rel="icon" href="data:,"><a href="${query.get("redirect_uri")}?${back}">Continue as alice</a>
			<a href="${query.get("redirect_uri")}?${denied}">Decline</a>`;
		return response.writeHead(200, { "Content-Type": "text/html" }).end(page);
	}
	const nonce = new URLSearchParams(Buffer.concat(await request.toArray()).toString()).get("code");
	const answer = {
		"/keys": { keys: [{ ...publicKey.export({ format: "jwk" }), kid: "1" }] },
		"/token": { access_token: token({ sub: "alice" }), id_token: token({ sub: "alice", aud: "console", nonce }) },
	}[pathname] ?? { issuer, authorization_endpoint: `${site}/authorize`, token_endpoint: `${issuer}/token` };
	response.writeHead(200, { "Content-Type": "application/json", Connection: "close" }).end(JSON.stringify(answer));
}

await ask(`trust ${port}`);

await run({
	async "a refusal of the provider leads back to the login, which shows it"(tab) {
		tab.origins.push(site);
		await tab.open("/topics");
		await tab.click("Continue with single sign-on");
		await tab.click("Decline");
		await tab.see("Log in to the console", 'The provider answers "access_denied"');
	},

	async "the provider leads back to the view that was asked for, and a logout ends the session"(tab) {
		await tab.open("/topics?search=ord");
		await tab.see("Log in to the console");
		await tab.audit("login-provider");
		await tab.click("Continue with single sign-on");
		await tab.click("Continue as alice");
		await tab.see("No topics match “ord”", "alice");
		assert.equal(tab.page.url(), `${nodes[0]}/ui/topics?search=ord`);
		await tab.click("Log out");
		await tab.see("Log in to the console");
		await tab.page.reload();
		await tab.see("Log in to the console");
	},

	async "below a path of a proxy, the provider leads back there, or the login says what is missing"(tab) {
		const proxy = await startNginx();
		tab.origins.push(proxy);
		await tab.open("/topics", `${proxy}/plain`);
		await tab.click("Continue with single sign-on");
		await tab.see("add its address with that path to origins");
		await tab.open("/topics?search=ord", `${proxy}/tools/millrace`);
		await tab.click("Continue with single sign-on");
		await tab.click("Continue as alice");
		await tab.see("No topics match “ord”", "alice");
		assert.equal(tab.page.url(), `${proxy}/tools/millrace/ui/topics?search=ord`);
		await tab.open("/topics?search=ord");
	},

	async "a token logs in, and a wrong one gets its reason"(tab) {
		tab.expectRefusal(401, /\/v1\/session$/);
		await tab.click("Use a token");
		await tab.fill({ Token: token({ sub: "bob", aud: "another" }) });
		await tab.click("Log in");
		await tab.page.getByRole("alert").getByText(/aud/).waitFor();
		await tab.audit("login-token");
		await tab.fill({ Token: token({ sub: "bob" }) });
		await tab.click("Log in");
		await tab.see("No topics match “ord”", "bob");
	},
});
