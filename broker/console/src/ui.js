// Everything that pages share. A page imports only this module and its own files; the overview also shows parts of others.

export { useEffect, useId, useLayoutEffect, useMemo, useRef, useState } from "../vendor/hooks.js";
export { ApiError, events, get, getPage, open, path, ROOT, send, withQuery } from "./core/api.js";
export { csvCell } from "./core/csv.js";
export { refresh, useDebounced, useGet, useQuery } from "./core/data.js";
export * as format from "./core/format.js";
export { classes, html, loadStyles, Store, useStore, useWidth } from "./core/html.js";
export { indentJson, jsonMembers, parseJson, readableJson, stringifyJson } from "./core/json.js";
export { link, navigate, setParams, useParams } from "./core/router.js";
export { rightsOn, useNode, useRights } from "./core/session.js";
export * from "./parts/button.js";
export * from "./parts/chart.js";
export * from "./parts/code.js";
export * from "./parts/dialog.js";
export * from "./parts/diff.js";
export * from "./parts/draft.js";
export * from "./parts/editor.js";
export * from "./parts/form.js";
export * from "./parts/icon.js";
export * from "./parts/layout.js";
export * from "./parts/logs.js";
export * from "./parts/plan.js";
export * from "./parts/preview.js";
export * from "./parts/problems.js";
export * from "./parts/status.js";
export * from "./parts/table.js";
export * from "./parts/text.js";
export * from "./parts/toast.js";
