// The responses about users, ACLs and quotas.

import type { Operation, ResourceType } from "../../types.js";

export interface User {
	name: string;
	mechanisms: string[];
	roles: string[];
	acls: number;
	has_file: boolean;
	revision: string;
}

export interface Acl {
	resource: ResourceType;
	pattern: "literal" | "prefixed";
	name: string;
	rule: { principal: string; host: string; operation: Operation; permission: "allow" | "deny" };
}

export type QuotaName = "default" | { named: string };

export interface Quota {
	entity: Partial<Record<"user" | "client-id" | "ip", QuotaName | null>>;
	values: Record<string, number>;
	revision: string;
}

export interface Decision {
	allowed: boolean;
	enforced: boolean;
	reason: string;
	acls: Acl[];
	of_other_hosts: Acl[];
}
