/* Implements system.requests, an in-memory log of recently completed requests. Literal values are redacted from their
 * SQL and error messages.
 *
 * Failed and slow requests have their own ring buffer, so fast successful requests cannot evict them. At most
 * FAST_PER_SECOND fast requests are recorded each second, so on a busy server most requests cost only two atomic loads.
 * Event loops write the entries and the query pool reads them. The lock is never held together with another lock.
 *
 * If logging.requests is enabled, requests are also written to the server log. */
#include "base/log.h"
#include "sql/sql.h"
#include "system/state.h"
#include "system/system_internal.h"

#include <ctype.h>
#include <stdlib.h>

#define RING_ENTRIES 2048 /* capacity of each ring buffer, in entries */
/* Maximum number of fast requests recorded per second; at this rate, the ring buffer covers about 40 seconds. */
#define FAST_PER_SECOND 50
#define SLOW_MS 1000 /* threshold for slow requests if slow statement logging is disabled */
#define SQL_BYTES 1000
#define PATH_BYTES 200

enum text { ID, USER, PATH, SQL, CODE, ERROR, ADDRESS, TRACEPARENT, TEXTS };

struct entry {
    int64_t ended_us, took_ns, reported_ns;
    int status;
    uint32_t ends[TEXTS]; /* end offset of each string in `bytes`, which holds them consecutively */
    char bytes[];
};

struct ring {
    size_t n; /* position of the next entry, modulo RING_ENTRIES */
    struct entry *entries[RING_ENTRIES];
};

struct kl__request_log {
    _Atomic int64_t second; /* the monotonic-clock second in which a fast request was last counted */
    _Atomic unsigned quick; /* number of fast requests counted in that second */
    pthread_mutex_t lock;
    struct ring notable, others; /* failed or slow requests, and all others; protected by lock */
};

struct kl__request_log *kl__request_log_new(void) {
    struct kl__request_log *l = kl_xcalloc(1, sizeof(*l));
    pthread_mutex_init(&l->lock, NULL);
    return l;
}

void kl__request_log_free(struct kl__request_log *l) {
    if (l == NULL) {
        return;
    }
    for (size_t i = 0; i < RING_ENTRIES; i++) {
        free(l->notable.entries[i]);
        free(l->others.entries[i]);
    }
    pthread_mutex_destroy(&l->lock);
    free(l);
}

/* ---- writing ---- */

static struct kl_slice text_of(const struct entry *e, enum text t) {
    uint32_t start = t > 0 ? e->ends[t - 1] : 0;
    return kl_slice(e->bytes + start, e->ends[t] - start);
}

/* Returns true if the text has the form version-traceid-parentid-flags of W3C Trace Context. */
static bool is_traceparent(struct kl_slice text) {
    static const char form[] = "00-00000000000000000000000000000000-0000000000000000-00";
    bool matches = text.len == strlen(form);
    for (size_t i = 0; matches && i < text.len; i++) {
        matches = form[i] == '-' ? text.ptr[i] == '-' : isxdigit((unsigned char)text.ptr[i]);
    }
    return matches;
}

/* Allocates an entry for a request, with its SQL and error message redacted. Returns NULL if memory runs out. */
static struct entry *entry_new(const struct kl_request_end *r) {
    struct kl_buf bytes = {0}, sql = {0};
    uint32_t ends[TEXTS];
    kl_sql_redact(r->sql, SQL_BYTES, &sql);
    const struct kl_slice texts[TEXTS] = {[ID] = r->id,
        [USER] = r->user,
        [PATH] = kl_slice_head(r->path, PATH_BYTES),
        [SQL] = kl_buf_view(&sql),
        [CODE] = r->code,
        [ADDRESS] = r->address,
        [TRACEPARENT] = is_traceparent(r->traceparent) ? r->traceparent : KL_SLICE_NONE};
    for (size_t i = 0; i < TEXTS; i++) {
        if (i == ERROR) {
            kl_sql_redact_message(r->error, r->sql, texts[SQL], &bytes);
        } else {
            kl_buf_slice(&bytes, texts[i]);
        }
        ends[i] = (uint32_t)bytes.len;
    }
    struct entry *e = bytes.failed || sql.failed ? NULL : malloc(sizeof(*e) + bytes.len);
    if (e != NULL) {
        *e = (struct entry){
            .ended_us = kl_clock_wall_us(), .took_ns = r->took_ns, .reported_ns = r->reported_ns, .status = r->status};
        memcpy(e->ends, ends, sizeof(ends));
        memcpy(e->bytes, bytes.data != NULL ? bytes.data : "", bytes.len);
    }
    kl_buf_deinit(&bytes);
    kl_buf_deinit(&sql);
    return e;
}

static void put_member(struct kl_buf *b, const char *name, struct kl_slice text) {
    if (text.len > 0) {
        kl_buf_printf(b, ",\"%s\":", name);
        kl_json_str(b, text);
    }
}

/* Writes a request to the server log, as a warning if it failed. */
static void log_entry(const struct entry *e, bool failed) {
    struct kl_buf members = {0};
    double ms = (double)e->took_ns / 1e6;
    kl_buf_printf(&members, ",\"status\":%d,\"duration_ms\":%.3f", e->status, ms);
    put_member(&members, "request_id", text_of(e, ID));
    put_member(&members, "traceparent", text_of(e, TRACEPARENT));
    put_member(&members, "user_id", text_of(e, USER));
    put_member(&members, "client_addr", text_of(e, ADDRESS));
    put_member(&members, "path", text_of(e, PATH));
    put_member(&members, "sql", text_of(e, SQL));
    put_member(&members, "error_code", text_of(e, CODE));
    put_member(&members, "error", text_of(e, ERROR));
    kl_log_event(failed ? KL_LOG_WARN : KL_LOG_INFO, "request", kl_buf_view(&members),
        "%d in %.3f ms: request %.*s, user %.*s, %.*s %.*s %.*s", e->status, ms, KL_FMT(text_of(e, ID)),
        KL_FMT(text_of(e, USER)), KL_FMT(text_of(e, PATH)), KL_FMT(text_of(e, ERROR)), KL_FMT(text_of(e, SQL)));
    kl_buf_deinit(&members);
}

/* Counts a fast request, and returns true if it is within the limit for the current second. The reset is not atomic, so
 * concurrent event loops may admit a few extra requests when a new second begins. */
static bool admit_fast_request(struct kl__request_log *l, int64_t now_ns) {
    int64_t second = now_ns / 1000000000;
    if (atomic_load_explicit(&l->second, memory_order_relaxed) != second) {
        atomic_store_explicit(&l->second, second, memory_order_relaxed);
        atomic_store_explicit(&l->quick, 0, memory_order_relaxed);
    }
    return atomic_load_explicit(&l->quick, memory_order_relaxed) < FAST_PER_SECOND &&
           atomic_fetch_add_explicit(&l->quick, 1, memory_order_relaxed) < FAST_PER_SECOND;
}

void kl_engine_request_ended(struct kl_engine *e, const struct kl_request_end *r) {
    struct kl__request_log *l = e->system->requests;
    int64_t slow_ms = e->options.slow_statement_ms > 0 ? e->options.slow_statement_ms : SLOW_MS;
    bool failed = r->status >= 400 && !r->is_expected, notable = failed || r->took_ns >= slow_ms * 1000000;
    bool logged =
        e->options.log_requests == KL_LOG_REQUESTS_ALL || (failed && e->options.log_requests != KL_LOG_REQUESTS_NONE);
    bool recorded = notable || admit_fast_request(l, r->ended_ns);
    struct entry *new = recorded || logged ? entry_new(r) : NULL;
    if (new != NULL && logged) {
        log_entry(new, failed);
    }
    if (new != NULL && recorded) {
        struct ring *ring = notable ? &l->notable : &l->others;
        pthread_mutex_lock(&l->lock);
        struct entry **slot = &ring->entries[ring->n++ % RING_ENTRIES], *old = *slot;
        *slot = new;
        new = old;
        pthread_mutex_unlock(&l->lock);
    }
    free(new);
}

/* Frees the user's entries, and moves the older ones up, so that the ring buffer has no gaps. */
static void remove_entries(struct ring *ring, struct kl_slice user) {
    size_t kept = 0;
    for (size_t i = 0; i < KL_MIN(ring->n, (size_t)RING_ENTRIES); i++) {
        struct entry **slot = &ring->entries[(ring->n - 1 - i) % RING_ENTRIES], *e = *slot;
        *slot = NULL;
        if (e != NULL && !kl_slice_eq(text_of(e, USER), user)) {
            ring->entries[(ring->n - 1 - kept++) % RING_ENTRIES] = e;
        } else {
            free(e);
        }
    }
}

void kl__request_log_forget_user(struct kl_engine *e, struct kl_slice user) {
    struct kl__request_log *l = e->system->requests;
    pthread_mutex_lock(&l->lock);
    remove_entries(&l->notable, user);
    remove_entries(&l->others, user);
    pthread_mutex_unlock(&l->lock);
}

/* ---- reading ---- */

static void put_entry(struct kl__sys *r, const struct entry *e) {
    kl__sys_copy(r, KL_T_TEXT, text_of(e, ID));
    kl__sys_time(r, e->ended_us);
    kl__sys_optional(r, KL_T_TEXT, text_of(e, USER));
    kl__sys_copy(r, KL_T_TEXT, text_of(e, PATH));
    kl__sys_optional(r, KL_T_TEXT, text_of(e, SQL));
    kl__sys_i16(r, e->status);
    int64_t took_ns = kl_role_is_admin(r->session->role) ? e->took_ns : e->reported_ns;
    kl__sys_put(r, (struct kl_val){.type = KL_T_DOUBLE, .d = (double)took_ns / 1e6});
    kl__sys_optional(r, KL_T_TEXT, text_of(e, CODE));
    kl__sys_optional(r, KL_T_TEXT, text_of(e, ERROR));
    kl__sys_optional(r, KL_T_TEXT, text_of(e, ADDRESS));
    kl__sys_optional(r, KL_T_TEXT, text_of(e, TRACEPARENT));
}

/* Returns the i-th newest entry, counting from 0, or NULL if the ring buffer has no such entry. */
static const struct entry *newest(const struct ring *ring, size_t i) {
    return i < KL_MIN(ring->n, (size_t)RING_ENTRIES) ? ring->entries[(ring->n - 1 - i) % RING_ENTRIES] : NULL;
}

enum kl_rc kl__sys_requests(struct kl__sys *r) {
    struct kl__request_log *l = r->engine->system->requests;
    bool all = kl_role_is_admin(r->session->role);
    size_t i = 0, k = 0;
    pthread_mutex_lock(&l->lock);
    for (;;) {
        const struct entry *a = newest(&l->notable, i), *b = newest(&l->others, k);
        const struct entry *e = a == NULL || (b != NULL && b->ended_us > a->ended_us) ? b : a;
        if (e == NULL) {
            break;
        }
        *(e == a ? &i : &k) += 1;
        if (all || kl_slice_eq(text_of(e, USER), r->session->user)) {
            put_entry(r, e);
        }
    }
    pthread_mutex_unlock(&l->lock);
    return kl__sys_rc(r);
}
