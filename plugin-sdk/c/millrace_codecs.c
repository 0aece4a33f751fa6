// The imports of codecs.wit. The linker leaves them out of a plugin that does not call these functions.

#include "millrace.h"

#include <stdlib.h>
#include <string.h>

// A result whose error is a string.
typedef struct {
    bool is_error;
    union {
        millrace_codec codec;
        millrace_bytes bytes;
        millrace_bytes reason;
    };
} host_result;

#define CODECS(function) __attribute__((import_module("millrace:plugin/codecs@0.1.1"), import_name(function)))
CODECS("parse") void millrace_host_parse(const char *, size_t, host_result *);
CODECS("validate") void millrace_host_validate(millrace_codec, const char *, size_t, host_result *);
CODECS("decode") void millrace_host_decode(millrace_codec, const char *, size_t, host_result *);
CODECS("encode") void millrace_host_encode(millrace_codec, const char *, size_t, host_result *);

// Returns the reason of an error with a terminating zero.
static char *take_reason(host_result result) {
    char *reason = strndup(result.reason.data, result.reason.length);
    if (!reason) abort();
    free((void *)result.reason.data);
    return reason;
}

// Rejects the record if the result is an error.
static bool is_accepted(host_result result) {
    if (!result.is_error) return true;
    char *reason = take_reason(result);
    millrace_reject(reason);
    free(reason);
    return false;
}

// Returns the bytes of a result, and frees those before them. They may have been the argument of this conversion.
static millrace_bytes keep(host_result result) {
    static millrace_bytes last;
    free((void *)last.data);
    return last = is_accepted(result) ? result.bytes : (millrace_bytes){};
}

const char *millrace_parse_schema(const char *schema, millrace_codec *codec) {
    host_result result;
    millrace_host_parse(schema, strlen(schema), &result);
    if (result.is_error) return take_reason(result);
    *codec = result.codec;
    return nullptr;
}

bool millrace_validate(millrace_codec codec, millrace_bytes bytes) {
    host_result result;
    millrace_host_validate(codec, bytes.data, bytes.length, &result);
    return is_accepted(result);
}

millrace_bytes millrace_decode(millrace_codec codec, millrace_bytes bytes) {
    host_result result;
    millrace_host_decode(codec, bytes.data, bytes.length, &result);
    return keep(result);
}

millrace_bytes millrace_encode(millrace_codec codec, millrace_bytes json) {
    host_result result;
    millrace_host_encode(codec, json.data, json.length, &result);
    return keep(result);
}
