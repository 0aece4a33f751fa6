// Rejects the records whose value is longer than `limit` of the config.

#include <stdio.h>

#include "millrace.h"

static double limit;

// Runs when a topic file is applied. A reason refuses the file.
const char *plugin_configure(const char *config) {
    return millrace_config_number(config, "limit", &limit) ? nullptr : "`limit`: expected a number";
}

// Runs for each record.
bool plugin_filter(const millrace_record *record) {
    if (record->value.length > limit) {
        // The producer gets the reason. It is also logged, so it should not contain the value.
        char reason[100];
        snprintf(reason, sizeof reason, "the value has %zu bytes, and the limit is %.0f", record->value.length, limit);
        millrace_reject(reason);
    }
    return true;
}
