// Runs nginx in front of a node, with the config that the manual has.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { nodes, until } from "./harness.js";

const manual = readFileSync(new URL("../../../broker/docs/operating/console.md", import.meta.url), "utf8");

/** Returns the origin of a proxy for the first node. It serves `/tools/millrace/`, and `/plain/` and `/ui/plain/` with as little config as possible. */
export async function startNginx() {
	const probe = createServer().listen(0, "127.0.0.1");
	await once(probe, "listening");
	const { port } = probe.address();
	await once(probe.close(), "close");
	const dir = mkdtempSync(join(tmpdir(), "nginx-"));
	const temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((it) => `${it}_temp_path ${it};`);
	const config = `
		daemon off; master_process off; pid pid; events {}
		http {
			access_log off; ${temporary.join(" ")}
			server {
				listen 127.0.0.1:${port};
				location / { return 404; }
				location /plain/ { proxy_pass ${nodes[0]}/; proxy_set_header Host $http_host; }
				location /ui/plain/ { proxy_pass ${nodes[0]}/; proxy_set_header Host $http_host; }
				${/```nginx\n(.*?)```/s.exec(manual)[1].replace("http://127.0.0.1:8092", nodes[0])}
			}
		}`;
	writeFileSync(join(dir, "nginx.conf"), config);
	const env = { PATH: `${process.env.PATH}:/usr/sbin` };
	const nginx = spawn("nginx", ["-p", dir, "-c", "nginx.conf", "-e", "stderr"], { env, stdio: ["ignore", 2, 2] });
	nginx.unref();
	process.on("exit", () => {
		nginx.kill();
		rmSync(dir, { recursive: true, force: true });
	});
	const origin = `http://127.0.0.1:${port}`;
	await until("nginx answers", () => fetch(origin).catch(() => false));
	return origin;
}
