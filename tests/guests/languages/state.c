// Stores each record with a value. One without emits and deletes the entries from its key on and before "z".

#include "millrace.h"

const char *plugin_configure(const char *config) { return nullptr; }

static bool take(millrace_bytes key, millrace_bytes value, void *context) {
    millrace_set_key(key);
    millrace_set_value(value);
    millrace_emit();
    millrace_delete(key);
    return true;
}

void plugin_aggregate(const millrace_record *record) {
    if (record->value.data) millrace_put(record->key, record->value, MILLRACE_NEVER);
    else millrace_scan(record->key, (millrace_bytes){"z", 1}, take, nullptr);
}
