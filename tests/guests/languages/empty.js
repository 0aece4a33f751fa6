// Keeps all records without the SDK and without reading one. What it costs, the bindings of componentize-qjs cost.

import packed from "millrace:plugin/packed@0.1.1";

export const lifecycle = { configure: () => packed.declare() };
export const filter = { filter: () => ({ keep: new Uint8Array(0), rejected: [] }) };
