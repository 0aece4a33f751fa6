// A function for queries: `slug('Hello, wide world', 2)` is `hello-wide`.

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

#include "millrace.h"

// Runs when a topic file is applied. A reason refuses the file.
const char *plugin_configure(const char *config) { return strcmp(config, "{}") ? "this function takes no config" : nullptr; }

static void slug(millrace_bytes title, int64_t words) {
    if (words < 1) {
        millrace_reject("a slug needs at least one word");
        return;
    }
    char *result = malloc(title.length + 1);
    if (!result) abort();
    size_t length = 0;
    for (size_t at = 0; at < title.length && words > 0; at++) {
        if (!isalnum((unsigned char)title.data[at])) continue;
        if (length) result[length++] = '-';
        while (isalnum((unsigned char)title.data[at])) result[length++] = tolower(title.data[at++]);
        words--;
    }
    millrace_return_text((millrace_bytes){result, length});
    free(result);
}

// Runs for each call. Unless it sets a result, that is null.
void plugin_function(const millrace_value *arguments, size_t count) {
    if (count != 2) {
        millrace_reject("the function takes 2 arguments");
    } else if (!millrace_is_null(arguments[0]) && !millrace_is_null(arguments[1])) {
        slug(millrace_text(arguments[0]), millrace_integer(arguments[1]));
    }
}
