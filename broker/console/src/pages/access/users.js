import {
	Badge,
	Button,
	CheckField,
	CopyButton,
	confirmChange,
	Empty,
	FormDialog,
	getPage,
	html,
	List,
	Loaded,
	link,
	NameLink,
	Notice,
	navigate,
	openDialog,
	Page,
	Stats,
	send,
	TextField,
	useFields,
	useList,
	useQuery,
	useRights,
	useState,
	withQuery,
} from "../../ui.js";
import { Acls } from "./acls.js";
import { change } from "./change.js";

/** @import { User } from "./types.js" */

/** @param {string} password */
async function credentialsOf(password) {
	return /** @type {{credentials: string[]}} */ (await send("POST", "/v1/credentials", { password })).credentials;
}

/** @param {string} text */
const rolesOf = (text) => text.split(",").flatMap((role) => role.trim() || []);

/** @param {{value: string, onChange: (value: string) => void, hint: string, required?: boolean}} props */
function PasswordField({ value, onChange, ...rest }) {
	const [isShown, setShown] = useState(false);
	function generate() {
		onChange(
			Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16).padStart(2, "0")).join(""),
		);
		setShown(true);
	}
	return html`
		<${TextField} mono label="Password" type=${isShown ? "text" : "password"} autocomplete="new-password" value=${value} onChange=${onChange} ...${rest} />
		<div class="row">
			<${Button} icon="key" onClick=${generate}>Generate one<//>
			${isShown && html`<${CopyButton} text=${value}>Copy<//><span class="muted">It is not shown again.</span>`}
		</div>`;
}

function AddUser() {
	const [{ name, password, roles }, bind] = useFields({ name: "", password: "", roles: "" });
	async function add() {
		const credentials = password ? await credentialsOf(password) : [];
		if (credentials.length + rolesOf(roles).length === 0) throw new Error("give the user a password or a role");
		await change({ "add-user": { name, credentials, roles: rolesOf(roles) } }, `The user ${name} is added.`);
		navigate(link`/access/users/${name}`);
	}
	return html`
		<${FormDialog} title="Add a user" submit="Add" onSubmit=${add}>
			<${TextField} mono required label="Name" ...${bind("name")} />
			<${PasswordField} hint="Leave it empty for a user who logs in by a certificate or a token." ...${bind("password")} />
			<${TextField} mono label="Roles" hint="Separate them by commas." ...${bind("roles")} />
		<//>`;
}

/** @param {{user: User}} props */
function SetPassword({ user: { name, revision } }) {
	const [password, setPassword] = useState("");
	const save = async () =>
		change(
			{ "set-password": { name, credentials: await credentialsOf(password) } },
			"The password is changed.",
			revision,
		);
	return html`
		<${FormDialog} title=${`Set the password of ${name}`} submit="Save" onSubmit=${save}>
			<${PasswordField} required hint="The old password cannot log in again. Open connections stay." value=${password} onChange=${setPassword} />
		<//>`;
}

/** @param {{user: User}} props */
function ChangeRoles({ user: { name, roles, revision } }) {
	const [kept, bind] = useFields(Object.fromEntries(roles.map((role) => [role, true])));
	const [added, setAdded] = useState("");
	const save = () =>
		change(
			{ "change-roles": { name, add: rolesOf(added), remove: roles.filter((role) => !kept[role]) } },
			"The roles are changed.",
			revision,
		);
	return html`
		<${FormDialog} title=${`Change the roles of ${name}`} submit="Save" onSubmit=${save}>
			${roles.length > 0 && html`<fieldset><legend class="label">Keep</legend>${roles.map((role) => html`<${CheckField} label=${role} ...${bind(role)} />`)}</fieldset>`}
			<${TextField} mono label="New roles" hint="Separate them by commas." value=${added} onChange=${setAdded} />
		<//>`;
}

/** @param {User} user */
function remove({ name, revision }) {
	confirmChange({
		title: "Remove the user",
		effect: `This removes the password, the roles, the ACLs, the quotas and the delegation tokens of ${name}. A user without a password keeps its denials.`,
		name,
		submit: "Remove",
		run: () =>
			change({ "remove-user": name }, `The user ${name} is removed.`, revision).then(() => navigate(link`/access`)),
	});
}

/** @param {string[]} names @param {(name: string) => string} hrefOf */
export function nameLinks(names, hrefOf) {
	const links = names
		.slice(0, 20)
		.map((name, at) => html`${at > 0 && ", "}<${NameLink} href=${hrefOf(name)} name=${name} />`);
	return names.length === 0 ? "–" : html`${links}${names.length > 20 && ` and ${names.length - 20} more`}`;
}

/** @param {User} user */
const roleLinks = (user) => nameLinks(user.roles, (role) => link`/access/roles/${role}`);

/** @type {Column<User>[]} */
export const USER_COLUMNS = [
	{
		title: "Name",
		cell: ({ name }) =>
			html`<${NameLink} href=${link`/access/users/${name}`} name=${name} /> ${name === "*" && html`<${Badge}>everybody<//>`}`,
	},
	{
		title: "Password",
		cell: (user) =>
			user.mechanisms.length > 0
				? html`<div class="row">${user.mechanisms.map((it) => html`<${Badge}>${it}<//>`)}</div>`
				: "–",
	},
	{ title: "Roles", cell: roleLinks },
	{ title: "Described by a file", cell: (user) => (user.has_file ? "yes" : "no") },
	{ title: "Own ACLs", kind: "number", cell: (user) => user.acls },
];

export function Users() {
	const mayChange = useRights("cluster")("alter");
	const empty = html`
		<${Empty} icon="user" title="No users yet" command="millrace user add shop --produce orders">
			This command gives an application a user, its rights, and the configs for its clients.
		<//>`;
	const add = html`<${Button} kind="primary" icon="plus" onClick=${() => openDialog(html`<${AddUser} />`)}>Add a user<//>`;
	return html`<${List} label="users" list=${useList("/v1/users", { every: 10_000 })} columns=${USER_COLUMNS} rowKey=${(it) => it.name} empty=${empty} tools=${mayChange && add} />`;
}

/** @param {User} user */
function details(user) {
	const figures = [
		{ label: "Password", value: user.mechanisms.length > 0 ? "Stored" : "None", note: user.mechanisms.join(", ") },
		{ label: "Roles", value: user.roles.length, note: user.roles.length > 0 && roleLinks(user) },
		{ label: "Own ACLs", value: user.acls },
	];
	return html`
		${user.has_file && html`<${Notice}>An access file describes this user. Change it too, or the next apply undoes what you change here.<//>`}
		<${Stats} entries=${figures} />
		<h2>The ACLs of the user, of its roles and of everybody</h2>
		<${Acls} principals=${[`User:${user.name}`, "User:*", ...user.roles.map((role) => `Group:${role}`)]} />`;
}

/** @param {{name: string}} props */
export function UserPage({ name }) {
	const mayChange = useRights("cluster")("alter") && name !== "*";
	const query = useQuery(name, async (signal) => {
		/** @type {ListPage<User>} */
		const { rows } = await getPage(withQuery("/v1/users", { search: name }), { signal });
		return rows.find((user) => user.name === name) ?? null;
	});
	const user = query.data;
	const actions =
		user &&
		html`
		<${Button} icon="search" href=${withQuery(link`/access`, { tab: "check", principal: `User:${name}` })}>Check a right<//>
		${
			mayChange &&
			html`
			<${Button} icon="group" onClick=${() => openDialog(html`<${ChangeRoles} user=${user} />`)}>Change roles<//>
			<${Button} icon="key" onClick=${() => openDialog(html`<${SetPassword} user=${user} />`)}>Set password<//>
			<${Button} icon="trash" onClick=${() => remove(user)}>Remove<//>`
		}`;
	const missing = html`<${Empty} icon="user" title="There is no such user">No password, role or ACL is stored for this name.<//>`;
	return html`
		<${Page} title=${name} trail=${[["Access", link`/access`]]} badges=${html`<${Badge}>User<//>`} actions=${actions}>
			<${Loaded} query=${query}>${(found) => (found ? details(found) : missing)}<//>
		<//>`;
}
