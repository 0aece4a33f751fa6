// Counts the records of each key in windows of `seconds`, and emits each new count. Records of closed windows are left out.

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "millrace.h"

static int64_t size;

// Runs when a topic file is applied. A reason refuses the file.
const char *plugin_configure(const char *config) {
    double seconds;
    if (!millrace_config_number(config, "seconds", &seconds) || seconds < 1) return "`seconds`: expected at least 1";
    size = (int64_t)seconds * 1000;
    return nullptr;
}

// Runs for each record.
void plugin_aggregate(const millrace_record *record) {
    int64_t first_open = millrace_stream_time() / size * size;
    if (!record->key.data) {
        millrace_reject("the record has no key");
    } else if (record->timestamp >= first_open) {
        // Each window has its own entry, because after a repartition a record can be ahead of the stream time.
        long long start = record->timestamp / size * size;
        char *name = malloc(24 + record->key.length);
        if (!name) abort();
        size_t prefix = snprintf(name, 24, "%lld/", start);
        memcpy(name + prefix, record->key.data, record->key.length);
        millrace_bytes entry = {name, prefix + record->key.length};
        millrace_bytes stored = millrace_get(entry);
        long long before = 0;
        for (size_t at = 0; at < stored.length; at++) before = before * 10 + stored.data[at] - '0';
        char text[24];
        millrace_bytes count = {text, snprintf(text, sizeof text, "%lld", before + 1)};
        // The count is deleted when the stream time has passed its window.
        millrace_put(entry, count, start + size);
        free(name);
        millrace_set_value(count);
        millrace_emit();
    }
}
