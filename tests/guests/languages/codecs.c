// Encodes the JSON of a value with the schema that is its config, and decodes it again. tests/clients/codecs.rs has its results.

#include "millrace.h"

static millrace_codec codec;

const char *plugin_configure(const char *config) { return millrace_parse_schema(config, &codec); }

void plugin_transform(const millrace_record *record) {
    millrace_bytes bytes = millrace_encode(codec, record->value);
    if (!bytes.data || !millrace_validate(codec, bytes)) return;
    millrace_set_key(bytes);
    millrace_set_value(millrace_decode(codec, bytes));
}
