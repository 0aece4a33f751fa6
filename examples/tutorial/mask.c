// Masks each run of 13 or more digits, except for the last `keep` digits.

#include <stdlib.h>
#include <string.h>

#include "millrace.h"

static size_t keep;

const char *plugin_configure(const char *config) {
    double number;
    if (!millrace_config_number(config, "keep", &number) || number < 0 || number > 255) return "`keep`: expected a number of digits";
    keep = number;
    return nullptr;
}

// A tombstone stays as it is, because a null value has the length 0.
void plugin_transform(const millrace_record *record) {
    millrace_bytes value = record->value;
    char *masked = nullptr;
    for (size_t start = 0, end; start < value.length; start = end + 1) {
        for (end = start; end < value.length && '0' <= value.data[end] && value.data[end] <= '9';) end++;
        if (end - start < 13 || end - start <= keep) continue;
        if (!masked) {
            masked = malloc(value.length);
            if (!masked) abort();
            memcpy(masked, value.data, value.length);
        }
        memset(masked + start, '*', end - start - keep);
    }
    if (masked) millrace_set_value((millrace_bytes){masked, value.length});
    free(masked);
}
