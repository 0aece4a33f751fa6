// Writes the records whose value contains the text `contains` of the config to the topic `then`, and the others to `otherwise`.

#include <string.h>

#include "millrace.h"

static const char *contains;
static int then, otherwise;

// Runs when a topic file is applied. A reason refuses the file.
const char *plugin_configure(const char *config) {
    contains = millrace_config_text(config, "contains");
    then = millrace_output(millrace_config_text(config, "then"));
    otherwise = millrace_output(millrace_config_text(config, "otherwise"));
    if (then < 0 || otherwise < 0) return "`then` and `otherwise` must be topics in `outputs`";
    return contains ? nullptr : "`contains`: expected a text";
}

// Runs for each record.
void plugin_route(const millrace_record *record) {
    // A record without a value is a tombstone. It deletes its key, which either topic may have.
    if (!record->value.data) {
        millrace_write(then, MILLRACE_BY_KEY);
        millrace_write(otherwise, MILLRACE_BY_KEY);
        return;
    }
    bool is_found = millrace_contains(record->value, contains, strlen(contains));
    millrace_write(is_found ? then : otherwise, MILLRACE_BY_KEY);
}
