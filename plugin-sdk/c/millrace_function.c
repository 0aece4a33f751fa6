// The arguments and the result of a function (evaluate.wit). The broker passes only valid JSON, so nothing here checks its syntax.

#include "millrace.h"

#include <errno.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

// From millrace.c. The first discards the result of the current call, and the second appends to it.
void millrace_clear_result(void);
void millrace_append_result(const char *bytes, size_t length);

// Memory that lasts until the plugin's function returns.
static struct block {
    struct block *next;
    char bytes[];
} *blocks;

static void *allocate(size_t size) {
    struct block *block = malloc(sizeof *block + size);
    if (!block) abort();
    block->next = blocks;
    return (blocks = block)->bytes;
}

static bool is(millrace_value value, const char *json) { return value.length == strlen(json) && !memcmp(value.json, json, value.length); }

static bool expect(bool holds, const char *reason) {
    if (!holds) millrace_reject(reason);
    return holds;
}

// Reads the element of an array that follows `*at`, and advances to its end. Returns false after the last one.
static bool next_element(const char **at, millrace_value *element) {
    const char *start = *at + strspn(*at, ", \t\r"), *end = start;
    for (int depth = 0; depth || !strchr(",] \t\r", *end); end++) {
        depth += (*end == '[' || *end == '{') - (*end == ']' || *end == '}');
        if (*end != '"') continue;
        for (end++; *end != '"';) end += *end == '\\' ? 2 : 1;
    }
    *element = (millrace_value){start, end - start};
    *at = end;
    return end > start;
}

const millrace_value *millrace_elements(millrace_value value, size_t *count) {
    *count = 0;
    if (!expect(*value.json == '[', "an argument is not an array")) return nullptr;
    millrace_value element;
    for (const char *at = value.json + 1; next_element(&at, &element);) ++*count;
    millrace_value *elements = allocate(*count * sizeof element), *next = elements;
    for (const char *at = value.json + 1; next_element(&at, &element);) *next++ = element;
    return elements;
}

// For millrace.c.
void millrace_call_function(millrace_value call) {
    size_t count;
    const millrace_value *arguments = millrace_elements(call, &count);
    plugin_function(arguments, count);
    for (struct block *next; blocks; blocks = next) {
        next = blocks->next;
        free(blocks);
    }
}

bool millrace_is_null(millrace_value value) { return is(value, "null"); }

bool millrace_boolean(millrace_value value) {
    return !is(value, "false") && expect(is(value, "true"), "an argument is not a boolean");
}

int64_t millrace_integer(millrace_value value) {
    char *end;
    errno = 0;
    int64_t number = strtoll(value.json, &end, 10);
    return expect(errno != ERANGE && end == value.json + value.length, "an argument is not an integer of 64 bits") ? number : 0;
}

double millrace_double(millrace_value value) {
    if (is(value, "\"NaN\"") || is(value, "\"Infinity\"") || is(value, "\"-Infinity\"")) return strtod(value.json + 1, nullptr);
    char *end;
    double number = strtod(value.json, &end);
    return expect(isfinite(number) && end == value.json + value.length, "an argument is not a double") ? number : 0;
}

static uint32_t hexadecimal(const char *digits) { return strtol((char[]){digits[0], digits[1], digits[2], digits[3], 0}, nullptr, 16); }

// Reads the digits after `\u`, and a second escape if the two are a surrogate pair. Half of a pair becomes U+FFFD.
static uint32_t read_code_point(const char **at) {
    uint32_t first = hexadecimal(*at);
    *at += 4;
    if (first < 0xd800 || first > 0xdfff) return first;
    uint32_t second = strncmp(*at, "\\u", 2) ? 0 : hexadecimal(*at + 2);
    if (first > 0xdbff || second < 0xdc00 || second > 0xdfff) return 0xfffd;
    *at += 6;
    return 0x10000 + ((first & 0x3ff) << 10 | (second & 0x3ff));
}

static char *write_utf8(char *out, uint32_t code_point) {
    static const uint8_t marks[] = {0, 0xc0, 0xe0, 0xf0};
    int following = (code_point >= 0x80) + (code_point >= 0x800) + (code_point >= 0x10000);
    *out++ = marks[following] | code_point >> 6 * following;
    while (following--) *out++ = 0x80 | (code_point >> 6 * following & 0x3f);
    return out;
}

millrace_bytes millrace_text(millrace_value value) {
    static const char escapes[] = "bfnrt\"\\/", meanings[] = "\b\f\n\r\t\"\\/";
    if (!expect(*value.json == '"', "an argument is not a text")) return (millrace_bytes){"", 0};
    char *text = allocate(value.length), *end = text;
    for (const char *at = value.json + 1; *at != '"';) {
        if (*at != '\\') {
            *end++ = *at++;
            continue;
        }
        char escape = at[1];
        at += 2;
        end = write_utf8(end, escape == 'u' ? read_code_point(&at) : meanings[strchr(escapes, escape) - escapes]);
    }
    *end = 0;
    return (millrace_bytes){text, end - text};
}

void millrace_return_json(millrace_value value) {
    millrace_clear_result();
    // A result is one line. JSON allows a tab exactly where it allows a line feed.
    for (size_t i = 0; i < value.length; i++) millrace_append_result(value.json[i] == '\n' ? "\t" : value.json + i, 1);
}

static void return_literal(const char *json) { millrace_return_json((millrace_value){json, strlen(json)}); }

void millrace_return_boolean(bool value) { return_literal(value ? "true" : "false"); }

void millrace_return_integer(int64_t value) {
    char json[24];
    snprintf(json, sizeof json, "%lld", (long long)value);
    return_literal(json);
}

void millrace_return_double(double value) {
    char json[32];
    // 17 digits always identify a double, but would turn 0.1 into 0.10000000000000001.
    for (int digits = 15; digits <= 17; digits++) {
        snprintf(json, sizeof json, "%.*g", digits, value);
        if (strtod(json, nullptr) == value) break;
    }
    return_literal(isfinite(value) ? json : isnan(value) ? "\"NaN\"" : value > 0 ? "\"Infinity\"" : "\"-Infinity\"");
}

void millrace_return_text(millrace_bytes text) {
    static const char digits[] = "0123456789abcdef";
    millrace_clear_result();
    if (!text.data) return;
    millrace_append_result("\"", 1);
    for (size_t i = 0; i < text.length; i++) {
        uint8_t byte = text.data[i];
        if (byte == '"' || byte == '\\') millrace_append_result("\\", 1);
        if (byte >= ' ') {
            millrace_append_result(text.data + i, 1);
        } else {
            millrace_append_result((char[]){'\\', 'u', '0', '0', digits[byte >> 4], digits[byte & 15]}, 6);
        }
    }
    millrace_append_result("\"", 1);
}
