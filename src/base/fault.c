/* Fault injection for tests: parses the list of enabled fault points, and counts the executions of each under one lock.
 * Any thread. */
#include "base/fault.h"

#include "base/slice.h"
#include "base/text.h"

#include <inttypes.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <unistd.h>

#define MAX_POINTS 16

struct point {
    char name[64];
    uint64_t failing_pass; /* the fault triggers when the point is reached for the nth time, counting from 1 */
    uint64_t passed;
    bool and_later, kills, holds;
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t replaced = PTHREAD_COND_INITIALIZER; /* signaled when the list of points changes */
static struct point points[MAX_POINTS];                    /* protected by lock */
static size_t point_count;                                 /* protected by lock */
_Atomic bool kl_fault__armed;

static void parse_point(struct kl_slice text, struct point *ret) {
    const char *colon = memchr(text.ptr, ':', text.len);
    KL_ASSERT(colon && "fault point is name:n, name:n+, name:n! or name:n=");
    size_t name_len = (size_t)(colon - text.ptr);
    KL_ASSERT(name_len > 0 && name_len < sizeof ret->name);
    struct kl_slice number = kl_slice_from(text, name_len + 1);
    char last = number.len ? number.ptr[number.len - 1] : 0;
    number.len -= last == '+' || last == '!' || last == '=';
    uint64_t failing_pass;
    KL_MUST(kl_parse_u64(number, &failing_pass) && failing_pass > 0);
    *ret = (struct point){.failing_pass = failing_pass, .kills = last == '!', .holds = last == '='};
    ret->and_later = last == '+' || ret->holds;
    memcpy(ret->name, text.ptr, name_len);
}

void kl_fault_set(const char *spec) {
    pthread_mutex_lock(&lock);
    point_count = 0;
    struct kl_slice rest = kl_slice_str(spec);
    while (rest.len) {
        const char *comma = memchr(rest.ptr, ',', rest.len);
        size_t len = comma ? (size_t)(comma - rest.ptr) : rest.len;
        KL_ASSERT(point_count < MAX_POINTS);
        parse_point(kl_slice(rest.ptr, len), &points[point_count++]);
        rest = kl_slice_from(rest, comma ? len + 1 : len);
    }
    atomic_store(&kl_fault__armed, point_count > 0);
    pthread_cond_broadcast(&replaced);
    pthread_mutex_unlock(&lock);
}

/* Counts one execution of a fault point, and returns true if it triggers. The caller holds the lock. */
static bool pass(struct point *p) {
    p->passed++;
    if (p->passed == p->failing_pass) {
        dprintf(STDERR_FILENO, "fault point %s:%" PRIu64 "\n", p->name, p->failing_pass);
        if (p->kills) {
            kill(getpid(), SIGKILL);
        }
    }
    return p->passed == p->failing_pass || (p->and_later && p->passed > p->failing_pass);
}

/* Returns true if the armed points hold the threads that reach `name`. The caller holds the lock. */
static bool is_held(const char *name) {
    for (size_t i = 0; i < point_count; i++) {
        if (points[i].holds && strcmp(points[i].name, name) == 0) {
            return true;
        }
    }
    return false;
}

bool kl_fault__pass(const char *name) {
    bool fails = false, waits = false;
    pthread_mutex_lock(&lock);
    for (size_t i = 0; i < point_count; i++) {
        struct point *p = &points[i];
        if (strcmp(p->name, name) == 0 && pass(p)) {
            waits |= p->holds;
            fails |= !p->holds;
        }
    }
    while (waits && is_held(name)) {
        pthread_cond_wait(&replaced, &lock);
    }
    pthread_mutex_unlock(&lock);
    return fails;
}
