// Swaps key and value, reverses the headers and adds one, and increments the timestamp. The timestamps 1 to 5 ask for other answers.

#include <string.h>

#include "millrace.h"

static const char *suffix;

const char *plugin_configure(const char *config) {
    suffix = millrace_config_text(config, "suffix");
    return NULL;
}

static void add_reversed(millrace_bytes rest) {
    millrace_bytes name, value;
    if (!millrace_next_header(&rest, &name, &value)) return;
    add_reversed(rest);
    millrace_add_header(name, value);
}

void plugin_transform(const millrace_record *record) {
    if (record->timestamp == 1) return;
    if (record->timestamp == 5) millrace_emit();
    millrace_remove_headers();
    if (record->timestamp == 2) return;
    millrace_set_key(record->value);
    add_reversed(record->headers);
    millrace_set_value(record->key);
    millrace_add_header((millrace_bytes){"suffix", 6}, (millrace_bytes){suffix, strlen(suffix)});
    if (record->timestamp == 3) millrace_drop();
    if (record->timestamp == 4) millrace_reject(suffix);
    millrace_set_timestamp(record->timestamp + 1);
    if (record->timestamp == 5) millrace_emit();
}
