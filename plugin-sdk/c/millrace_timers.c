// The imports of timers.wit. The linker leaves them out of a plugin that does not call these functions.

#include "millrace.h"

#include <stdlib.h>
#include <string.h>

int64_t millrace_use_state(void);

// Of millrace.c.
extern bool (*millrace_fire_timer)(void);
extern int64_t (*millrace_begin_record)(void);
void millrace_begin_timer(const millrace_timer *timer, int64_t stream_time);

// An option<timer>.
typedef struct {
    bool is_some;
    millrace_timer timer;
    int64_t stream_time;
} host_timer;

// A result<_, string>.
typedef struct {
    bool is_error;
    millrace_bytes reason;
} host_result;

#define TIMERS(function) __attribute__((import_module("millrace:plugin/timers@0.1.1"), import_name(function)))
TIMERS("declare") void millrace_host_declare_timers(void);
TIMERS("set") void millrace_host_set_timer(const char *, size_t, int64_t, const char *, size_t, host_result *);
TIMERS("cancel") void millrace_host_cancel_timer(const char *, size_t);
TIMERS("next") void millrace_host_next_timer(host_timer *);

static void (*handle_timer)(const millrace_timer *);

// Returns false if no timer is due.
static bool fire_timer(void) {
    host_timer next;
    millrace_host_next_timer(&next);
    if (!next.is_some) return false;
    millrace_begin_timer(&next.timer, next.stream_time);
    handle_timer(&next.timer);
    free((void *)next.timer.key.data);
    free((void *)next.timer.value.data);
    return true;
}

void millrace_use_timers(void (*fire)(const millrace_timer *)) {
    millrace_host_declare_timers();
    handle_timer = fire;
    millrace_fire_timer = fire_timer;
    millrace_begin_record = millrace_use_state;
}

void millrace_set_timer(millrace_bytes key, int64_t time, millrace_bytes value) {
    host_result result;
    millrace_host_set_timer(key.data, key.length, time, value.data, value.length, &result);
    if (!result.is_error) return;
    char *reason = strndup(result.reason.data, result.reason.length);
    if (!reason) abort();
    millrace_reject(reason);
    free(reason);
    free((void *)result.reason.data);
}

void millrace_cancel_timer(millrace_bytes key) { millrace_host_cancel_timer(key.data, key.length); }
