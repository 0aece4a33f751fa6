// Keeps all records without the SDK and without reading one. What it costs, the bindings of componentize-qjs cost.

export const lifecycle = { configure() {} };
export const filter = { filter: () => ({ keep: new Uint8Array(0), rejected: [] }) };
