// Appends the principal, the name and the groups of the caller to the value.

#include <string.h>

#include "millrace.h"

static char text[1000];
static size_t length;

static void add(millrace_bytes word) {
    memcpy(text + length, word.data, word.length);
    length += word.length;
    text[length++] = ' ';
}

const char *plugin_configure(const char *config) {
    millrace_use_caller();
    return nullptr;
}

void plugin_transform(const millrace_record *record) {
    const millrace_identity *caller = millrace_caller();
    if (!caller) return millrace_reject("nobody");
    length = 0;
    add(record->value);
    add(caller->principal);
    add(caller->name);
    for (size_t i = 0; i < caller->group_count; i++) add(caller->groups[i]);
    millrace_set_value((millrace_bytes){text, length - 1});
}
