// count-by-window with the windows of the broker. A record with the value "refused" is added and then rejected.

#include <stdio.h>
#include <string.h>

#include "millrace.h"

static bool updates;

static long long number(millrace_bytes digits) {
    long long number = 0;
    for (size_t at = 0; at < digits.length; at++) number = number * 10 + digits.data[at] - '0';
    return number;
}

static millrace_bytes sum(millrace_bytes a, millrace_bytes b) {
    static char text[24];
    return (millrace_bytes){text, snprintf(text, sizeof text, "%lld", number(a) + number(b))};
}

static void result(const millrace_window *window) {
    char text[100];
    int length = snprintf(text, sizeof text, "{\"start\":%lld,\"end\":%lld,\"count\":%lld}", window->start, window->end, number(window->value));
    millrace_set_key(window->key);
    millrace_set_value((millrace_bytes){text, length});
    millrace_emit();
}

const char *plugin_configure(const char *config) {
    updates = strstr(config, "\"updates\":true");
    return millrace_use_windows(config, sum, updates ? nullptr : result);
}

void plugin_aggregate(const millrace_record *record) {
    millrace_bytes one = {"1", 1};
    millrace_add_to_windows(record->key, record->timestamp, one, updates ? result : nullptr);
    if (millrace_contains(record->value, "refused", 7)) millrace_add_to_windows(record->key, -1, one, nullptr);
}
