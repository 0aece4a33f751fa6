"""Does the same as tests/guests/ask-service."""

import millrace
import millrace_http as http


async def ask(record: millrace.Record, config: dict[str, str]) -> http.Results:
    body, headers = record.value or b"", {"x-token": config["token"]}
    response = await http.post(config["url"], body, headers=headers)
    if location := response.headers.get("location"):
        response = await http.post(location, body, headers=headers)
    if response.status != 404:
        yield record.copy(value=b"%d %s" % (response.status, response.body))


Lifecycle, Transform = http.transform_plugin(ask)
