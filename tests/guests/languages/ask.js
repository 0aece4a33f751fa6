// Does the same as tests/guests/ask-service.

import * as http from "./http.js";

export const { lifecycle, transform } = http.plugin({
  *transform(record, { url, token }) {
    const options = { body: record.value, headers: { "x-token": token } };
    let response = yield* http.post(url, options);
    if (response.headers.location) response = yield* http.post(response.headers.location, options);
    if (response.status !== 404) yield record.copy({ value: `${response.status} ${response.text}` });
  },
});
