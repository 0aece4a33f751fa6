// The imports of table.wit and table-history.wit. The linker leaves each out of a plugin that does not call its function.

#include "millrace.h"

#include <stdlib.h>
#include <string.h>

// An option<list<u8>>.
typedef struct {
    bool is_some;
    millrace_bytes bytes;
} host_row;

// A result<option<list<u8>>, string>.
typedef struct {
    bool is_error;
    union {
        host_row row;
        millrace_bytes reason;
    };
} host_result;

#define IMPORT(interface, function) __attribute__((import_module("millrace:plugin/" interface "@0.1.1"), import_name(function)))
IMPORT("table", "get") void millrace_host_look_up(const char *, size_t, host_row *);
IMPORT("table-history", "get-at") void millrace_host_look_up_at(const char *, size_t, int64_t, host_result *);

// Returns the value of a row, and frees the one before it. That may have been the key of this look-up.
static millrace_bytes keep(host_row row) {
    static millrace_bytes last;
    free((void *)last.data);
    return last = row.is_some ? row.bytes : (millrace_bytes){};
}

millrace_bytes millrace_look_up(millrace_bytes key) {
    host_row row = {};
    if (key.data) millrace_host_look_up(key.data, key.length, &row);
    return keep(row);
}

millrace_bytes millrace_look_up_at(millrace_bytes key, int64_t time) {
    host_result result = {};
    if (key.data) millrace_host_look_up_at(key.data, key.length, time, &result);
    if (!result.is_error) return keep(result.row);
    char *reason = strndup(result.reason.data, result.reason.length);
    if (!reason) abort();
    millrace_reject(reason);
    free(reason);
    free((void *)result.reason.data);
    return keep((host_row){});
}
