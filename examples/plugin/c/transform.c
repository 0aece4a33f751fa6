// Appends the text `suffix` of the config to every value, and rejects values that already have it.

#include <stdlib.h>
#include <string.h>

#include "millrace.h"

static const char *suffix;

// Runs when a topic file is applied. A reason refuses the file.
const char *plugin_configure(const char *config) {
    suffix = millrace_config_text(config, "suffix");
    return suffix ? nullptr : "`suffix`: expected a text";
}

// Runs for each record.
void plugin_transform(const millrace_record *record) {
    millrace_bytes value = record->value;
    size_t added = strlen(suffix);
    // A record without a value is a tombstone: on a compacted topic it deletes the key.
    if (!value.data) return;
    if (value.length >= added && !memcmp(value.data + value.length - added, suffix, added)) {
        // The producer gets the reason.
        millrace_reject("the value already has the suffix");
        return;
    }
    char *longer = malloc(value.length + added);
    if (!longer) abort();
    memcpy(longer, value.data, value.length);
    memcpy(longer + value.length, suffix, added);
    millrace_set_value((millrace_bytes){longer, value.length + added});
    free(longer);
}
