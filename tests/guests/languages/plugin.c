// Swaps key and value, reverses the headers and adds one, and increments the timestamp. The timestamps 1 to 5 ask for other answers.

#define _GNU_SOURCE
#include <stdlib.h>
#include <string.h>

#include "millrace.h"

static const char *suffix;

static bool contains_is_memmem(void) {
    for (int round = 0; round < 5000; round++) {
        char bytes[64];
        for (size_t at = 0; at < sizeof bytes; at++) bytes[at] = "ab\xff"[rand() % 3];
        size_t length = rand() % 60, text = rand() % 5;
        bool is_found = memmem(bytes, length, bytes + 60, text);
        if (millrace_contains((millrace_bytes){bytes, length}, bytes + 60, text) != is_found) return false;
    }
    return true;
}

const char *plugin_configure(const char *config) {
    if (!contains_is_memmem()) return "millrace_contains differs from memmem";
    suffix = millrace_config_text(config, "suffix");
    return nullptr;
}

static void add_reversed(millrace_bytes rest) {
    millrace_bytes name, value;
    if (!millrace_next_header(&rest, &name, &value)) return;
    add_reversed(rest);
    millrace_add_header(name, value);
}

void plugin_transform(const millrace_record *record) {
    if (record->timestamp == 1) return;
    if (record->timestamp == 5) millrace_drop();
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
