// Needs a node with an authorizer, whose administrator is `admin` with the password `admin-password`.

import assert from "node:assert/strict";
import { api, HOSTILE, HOSTILE_SHOWN, run } from "./harness.js";

await api("POST", "/subjects/shop-orders-value/versions", { schema: '"string"' });
await api("POST", "/subjects/salaries-value/versions", { schema: '"long"' });

await run({
	async "a wrong password is refused, and the right one leads to the page of the URL"(tab) {
		tab.expectRefusal(401, /\/v1\/session$/);
		await tab.open("/access");
		await tab.fill({ User: "admin", Password: "wrong" });
		await tab.click("Log in");
		await tab.page.getByRole("alert").waitFor();
		await tab.audit("login");
		await tab.logIn("admin");
		await tab.page.getByRole("heading", { name: "Access" }).waitFor();
	},

	async "a user gets a password, a role and rights"(tab) {
		await tab.click("Add a user");
		await tab.fill({ Name: "shop", Password: "first-password", Roles: "readers" });
		await tab.confirm("Add");
		await tab.click("Set password");
		await tab.fill({ Password: "shop-password" });
		await tab.confirm("Save");
		await tab.click("readers");
		await tab.see("Members");
		await tab.click("Add ACLs");
		await tab.fill({ Name: "shop-", Match: "prefixed", read: true });
		await tab.audit("access-add-acls");
		await tab.confirm("Add");
		const rule = { principal: "Group:readers", host: "*", operation: "read", permission: "allow" };
		assert.deepEqual(await api("GET", "/v1/acls"), [{ resource: "topic", pattern: "prefixed", name: "shop-", rule }]);
		await tab.open("/access/users/shop");
		await tab.see("Group:readers");
		await tab.click("Change roles");
		await tab.fill({ "New roles": "auditors" });
		await tab.confirm("Save");
		await tab.control("auditors").waitFor();
		await tab.audit("access-user");
	},

	async "a check says whether and why"(tab) {
		await tab.click("Check a right");
		await tab.fill({ Name: "shop-orders" });
		await tab.click("Check");
		await tab.page.reload();
		await tab.see(/^Allowed$/, "The ACLs that decide", "Group:readers");
		await tab.audit("access-check");
		await tab.fill({ Operation: "write" });
		await tab.click("Check");
		await tab.see(/^Refused$/);
	},

	async "quotas are set and removed, and markup in them stays text"(tab) {
		await tab.click("Quotas");
		await tab.click("Add quotas");
		await tab.fill({ User: "shop", "Client id": HOSTILE, Produce: "10 parsecs" });
		await tab.click("Save");
		await tab.see("Produce needs a positive number");
		await tab.fill({ Produce: "10MiB" });
		await tab.confirm("Save");
		await tab.see(HOSTILE_SHOWN, "10 MiB/s");
		assert.deepEqual((await api("GET", "/v1/quotas"))[0].values, { producer_byte_rate: 10 << 20 });
		await tab.audit("access-quotas");
		await tab.page.getByRole("button", { name: /^Remove the quotas/ }).click();
		await tab.confirm("Remove");
		await tab.see("No quotas yet");
	},

	async "markup in users, roles and ACLs stays text"(tab) {
		await tab.click("Users");
		await tab.click("Add a user");
		await tab.fill({ Name: HOSTILE, Roles: HOSTILE });
		await tab.confirm("Add");
		await tab.page.getByRole("heading", { name: HOSTILE_SHOWN }).waitFor();
		await tab.click("Add ACLs");
		await tab.fill({ Resource: "group", Name: HOSTILE, Permission: "deny", read: true, delete: true });
		await tab.confirm("Add");
		await tab.see("2 in all");
		await tab.page.getByRole("button", { name: /^Remove the ACL: deny .* delete on/ }).click();
		await tab.confirm("Remove");
		await tab.see("1 in all");
		await tab.click("Access");
		await tab.click("Roles");
		await tab.see("readers", HOSTILE_SHOWN);
		await tab.click("ACLs");
		await tab.see("Group:readers", HOSTILE_SHOWN);
		await tab.click("Users");
		await tab.see(HOSTILE_SHOWN);
		await tab.audit("access-users");
		await tab.click(HOSTILE_SHOWN);
		await tab.click("Remove");
		await tab.confirm("Remove", HOSTILE_SHOWN);
		assert.deepEqual(
			(await api("GET", "/v1/users")).map((user) => user.name),
			["shop"],
		);
	},

	async "a user sees only what it may, and is offered no change"(tab) {
		await tab.click("Log out");
		await tab.logIn("shop");
		await tab.see("You may not see this page");
		assert.equal(await tab.control("Access").count(), 0);
		await tab.click("Schemas");
		await tab.see("1 in all", "Avro");
		assert.equal(await tab.control("Register a schema").count(), 0);
		await tab.click("shop-orders-value");
		await tab.see('"string"');
		assert.equal(
			await tab.page
				.locator("main")
				.getByText(/Delete|New version/)
				.count(),
			0,
		);
		await tab.open("/schemas/salaries-value");
		await tab.see("It needs DESCRIBE on the subject");
		await tab.click("Connectors");
		await tab.see("No connectors yet");
		assert.equal(await tab.control("Deploy a connector").count(), 0);
	},

	async "a user without any right is told so"(tab) {
		tab.expectRefusal(403, /\/v1\/status/);
		await tab.click("Log out");
		await tab.logIn("eve");
		await tab.see("You have no rights here");
		await tab.audit("no-rights");
	},
});
