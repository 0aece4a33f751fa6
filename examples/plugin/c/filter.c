// Keeps the records whose value contains the text `contains` of the config, and tombstones.

#include <string.h>

#include "millrace.h"

static const char *contains;

// Runs when a topic file is applied. A reason refuses the file.
const char *plugin_configure(const char *config) {
    contains = millrace_config_text(config, "contains");
    return contains ? nullptr : "`contains`: expected a text";
}

// Runs for each record.
bool plugin_filter(const millrace_record *record) {
    // A record without a value is a tombstone. Without it, a compacted topic would have its key for ever.
    if (!record->value.data) return true;
    return millrace_contains(record->value, contains, strlen(contains));
}
