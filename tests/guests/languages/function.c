// Does the same as function.rs.

#include <stdlib.h>
#include <string.h>

#include "millrace.h"

static const char *suffix;

const char *plugin_configure(const char *config) {
    suffix = millrace_config_text(config, "suffix");
    return nullptr;
}

static int64_t sum(millrace_value array) {
    size_t count;
    int64_t total = 0;
    for (const millrace_value *integers = millrace_elements(array, &count); count--;) total += millrace_integer(integers[count]);
    return total;
}

static void return_with_suffix(millrace_bytes text) {
    char *both = memcpy(malloc(text.length + strlen(suffix) + 1), text.data, text.length);
    strcpy(both + text.length, suffix);
    millrace_return_text((millrace_bytes){both, text.length + strlen(suffix)});
    free(both);
}

void plugin_function(const millrace_value *arguments, size_t count) {
    volatile int64_t choice = millrace_integer(arguments[0]);
    if (choice == 0) millrace_reject("no such choice");
    if (choice == 1) millrace_return_integer(sum(arguments[1]));
    if (choice == 2) millrace_return_json(arguments[2]);
    if (choice == 3) millrace_return_double(-millrace_double(arguments[3]));
    if (choice == 4 && !millrace_is_null(arguments[4])) return_with_suffix(millrace_text(arguments[4]));
    while (choice == 5) {}
}
