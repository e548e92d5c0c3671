/* Manages a session's input and output buffers, and runs the loop that processes its messages in order.
 *
 * Responses accumulate in one buffer, which is flushed at Sync, at Flush, after an error, or when it is full. A batch
 * of messages is therefore answered with a single write. The session stops processing while too much output is unsent,
 * and during that time buffers at most INPUT_BYTES of further messages.
 *
 * A message that exceeds the size limit or the memory budget gets an error, and its body is discarded as it arrives.
 * Closing the connection instead would reset it, and a client that is still sending would never read the error. */
#include "auth/size_limits.h"
#include "base/buf_exact.h"
#include "base/log.h"
#include "pgwire/internal.h"
#include "pgwire/open_results.h"

#include <stdio.h>
#include <stdlib.h>

#define START_BYTES_MAX 10000          /* maximum size of a message before the login */
#define LENGTH_MAX ((uint32_t)1 << 30) /* as in PostgreSQL, a greater length violates the protocol */
#define INPUT_BYTES ((size_t)256 << 10)
#define IDLE_BYTES ((size_t)16 << 10) /* largest capacity that an empty buffer keeps */
#define TURN_REQUESTS 64
#define TURN_NS                                                                                                        \
    2000000 /* time limit per kl_pgwire_run call, because work that makes no engine requests can also be slow */
#define STEPS_PER_CLOCK_CHECK 16 /* number of units of work between two readings of the clock */

struct kl_pgwire *kl_pgwire_new(const struct kl_pgwire_options *o) {
    struct kl_pgwire *s = kl_xcalloc(1, sizeof *s);
    s->options = *o;
    /* The length field of a protocol message cannot exceed INT32_MAX. */
    s->options.max_result_bytes = KL_MIN(o->max_result_bytes, (size_t)INT32_MAX);
    kl_buf_init(&s->in, 2 * (o->max_message_bytes + INPUT_BYTES));
    kl_buf_init(&s->out, 2 * (s->options.max_result_bytes + o->max_message_bytes + KL_PGWIRE__OUTPUT_BYTES));
    kl_arena_init(&s->arena, KL_PGWIRE__ARENA_BYTES(o->max_message_bytes));
    kl_arena_init(&s->query.arena, 0);
    kl_arena_init(&s->current.arena, 0);
    s->arena.charge = s->query.arena.charge = &s->charge;
    s->in.charge = &s->in_charge;
    s->out.charge = &s->out_charge;
    s->transaction.block = KL_PGWIRE__IDLE;
    s->connection.settings = kl_settings_new();
    s->activity.connection = &s->connection;
    s->activity.cancelled = &s->request.request.cancelled;
    s->activity.terminated = &s->terminated;
    pthread_mutex_init(&s->activity.lock, NULL);
    return s;
}

void kl_pgwire_free(struct kl_pgwire *s) {
    if (s == NULL) {
        return;
    }
    KL_ASSERT(!s->is_waiting && !s->is_running);
    s->phase = KL_PGWIRE__CLOSED;
    s->portal = NULL;
    kl_pgwire__portals_close(s);
    kl_pgwire__portal_free(s, s->helper);
    kl_pgwire__portal_free(s, s->spare_portal);
    kl_pgwire__statements_close(s);
    kl_pgwire__statement_unref(s->unnamed_statement);
    kl_pgwire__statement_unref(s->statement);
    kl_pgwire__drop_savepoints(s, NULL);
    kl_pgwire__copy_in_free(s);
    kl_pgwire__locks_free(s->locks);
    kl_map_deinit(&s->channels);
    kl_map_deinit(&s->portals);
    kl_map_deinit(&s->statements);
    kl_arena_deinit(&s->arena);
    kl_arena_deinit(&s->query.arena);
    kl_arena_deinit(&s->current.arena);
    kl_buf_deinit(&s->in);
    kl_buf_deinit(&s->out);
    kl_charge_end(&s->charge);
    kl_charge_end(&s->in_charge);
    kl_charge_end(&s->out_charge);
    kl_settings_free(s->connection.settings);
    kl_pgwire__startup_free(s->startup);
    pthread_mutex_destroy(&s->activity.lock);
    free(s);
}

struct kl_activity *kl_pgwire_activity(struct kl_pgwire *s) {
    return &s->activity;
}

bool kl_pgwire_is_closed(const struct kl_pgwire *s) { return s->phase == KL_PGWIRE__CLOSED; }

bool kl_pgwire_end_if_evicted(struct kl_pgwire *s) {
    if (s->phase != KL_PGWIRE__READY || !(kl_charge_is_evicted(&s->charge) || kl_charge_is_evicted(&s->in_charge))) {
        return false;
    }
    kl_pgwire_end(s, "53200", "terminating connection: " KL_BUDGET_EVICTED);
    return true;
}

static bool has_erased_rows(const struct kl_pgwire *s, const struct kl_pgwire__portal *p) {
    return p != NULL && p->origin.is_recorded &&
           s->options.ops->was_erased(s->options.ctx, kl_slice_str(p->origin.user), p->origin.started_ns);
}

bool kl_pgwire_end_if_erased(struct kl_pgwire *s) {
    if (s->phase != KL_PGWIRE__READY || !s->has_origins) {
        return false;
    }
    bool any = has_erased_rows(s, s->unnamed_portal) || has_erased_rows(s, s->helper);
    const struct kl_map_entry *e;
    for (size_t it = 0; !any && (e = kl_map_next(&s->portals, &it)) != NULL;) {
        any = has_erased_rows(s, e->value);
    }
    if (any) {
        kl_pgwire_end(s, "57P01", "terminating connection: an open result may hold the rows of an erased user");
    }
    return any;
}

/* Returns the earlier of oldest_ns and the start of the portal's statement, if the portal can still return rows. */
static int64_t older_result(const struct kl_pgwire *s, const struct kl_pgwire__portal *p, int64_t oldest_ns) {
    if (p == NULL || p->origin.started_ns == 0 || p->result.request != NULL) {
        return oldest_ns;
    }
    const struct kl_pgwire_rows *rows = &p->result.rows;
    bool is_open;
    if (p == s->helper) { /* only COPY sends its rows */
        is_open = p->sent > 0;
    } else if (p == s->portal && s->is_waiting) { /* another thread may be copying its rows */
        is_open = true;
    } else {
        is_open = rows->file != NULL || rows->n > (p->name.len > 0 ? 0 : p->sent); /* a cursor can move backward */
    }
    return is_open ? KL_MIN(oldest_ns, p->origin.started_ns) : oldest_ns;
}

int64_t kl_pgwire_oldest_result(const struct kl_pgwire *s) {
    int64_t oldest_ns = older_result(s, s->unnamed_portal, older_result(s, s->helper, INT64_MAX));
    const struct kl_map_entry *e;
    for (size_t it = 0; (e = kl_map_next(&s->portals, &it)) != NULL;) {
        oldest_ns = older_result(s, e->value, oldest_ns);
    }
    return oldest_ns != INT64_MAX ? oldest_ns : 0;
}

/* ---- input and output buffers ---- */

/* Removes the first `n` bytes of the buffer if they are at least half of its contents, and frees a large buffer that
 * becomes empty. Returns the number of bytes removed, which is `n` or 0. */
static size_t drop_front(struct kl_buf *b, size_t n) {
    if (n == b->len && b->cap > IDLE_BYTES) {
        struct kl_buf empty = {.limit = b->limit, .charge = b->charge};
        kl_buf_deinit(b);
        *b = empty;
    } else if (n > 0 && n >= b->len - n) {
        memmove(b->data, b->data + n, b->len - n);
        b->len -= n;
    } else {
        return 0;
    }
    return n;
}

static void reject_message(struct kl_pgwire *s, char type, size_t bytes);

/* Rejects the incomplete message for which the budget has no space, and frees the part of it that has arrived. */
static void abandon_message(struct kl_pgwire *s) {
    const char type = s->in.data[s->in_at];
    const size_t bytes = s->in_needed, missing = bytes - (s->in.len - s->in_at);
    s->rc = kl_charge_error(&s->in_charge, kl_pgwire__err(s));
    s->sqlstate = NULL;
    kl_buf_deinit(&s->in);
    s->in_at = s->in_needed = 0;
    reject_message(s, type, bytes);
    s->in_streamed = missing;
}

void kl_pgwire_input(struct kl_pgwire *s, struct kl_slice bytes) {
    if (s->phase >= KL_PGWIRE__ENDING) {
        return;
    }
    bool awaits_long = s->in_needed > INPUT_BYTES && s->in.len - s->in_at < s->in_needed;
    s->in_charge.refused = 0;
    if (awaits_long && !kl_buf_reserve_within(&s->in, bytes.len, s->in_at + s->in_needed + INPUT_BYTES) &&
        s->in_charge.refused > 0) {
        abandon_message(s);
    }
    kl_buf_slice(&s->in, bytes);
    if (s->in.failed) {
        kl_pgwire_end(s, "53200", "out of memory: this user's connections exceed their memory budget");
    }
}

bool kl_pgwire_wants_input(const struct kl_pgwire *s) {
    size_t enough = s->phase < KL_PGWIRE__READY ? START_BYTES_MAX + 1 : KL_MAX(INPUT_BYTES, s->in_needed);
    return s->phase >= KL_PGWIRE__ENDING || s->in.len - s->in_at < enough;
}

struct kl_slice kl_pgwire_output(const struct kl_pgwire *s) {
    return s->out_flushed > s->out_at ? kl_slice(s->out.data + s->out_at, s->out_flushed - s->out_at) : KL_SLICE_NONE;
}

void kl_pgwire_sent(struct kl_pgwire *s, size_t bytes) {
    KL_ASSERT(bytes <= s->out_flushed - s->out_at);
    if (bytes < s->out_flushed - s->out_at && s->blocked_since_ns == 0) {
        s->blocked_since_ns = kl_clock_mono_ns();
    }
    kl_meter_add(bytes);
    s->out_at += bytes;
    size_t dropped = drop_front(&s->out, s->out_at);
    s->out_at -= dropped;
    s->out_flushed -= dropped;
}

/* ---- messages ---- */

static void end_extended(struct kl_pgwire *s) {
    if (s->rc != KL_OK) {
        kl_pgwire__report_error(s);
        s->skip_until_sync = true;
    }
    s->portal = NULL;
    s->text = (struct kl_pgwire__text){0};
}

/* Returns the handler for a message type of the extended query protocol, or NULL for any other type. */
static kl_pgwire__message_handler *extended_handler(char type) {
    switch (type) {
    case 'P':
        return kl_pgwire__parse;
    case 'B':
        return kl_pgwire__bind;
    case 'D':
        return kl_pgwire__describe_message;
    case 'E':
        return kl_pgwire__execute;
    case 'C':
        return kl_pgwire__close;
    default:
        return NULL;
    }
}

/* Dispatches a message by its type and the session's state. CopyData, CopyDone and CopyFail outside a COPY are ignored,
 * because they are left over from a COPY that failed. */
static void dispatch(struct kl_pgwire *s, char type, struct kl_reader *body) {
    if (type == 'X') {
        kl_pgwire_end(s, NULL, NULL);
    } else if (s->phase != KL_PGWIRE__READY) {
        kl_pgwire__authenticate(s, body);
    } else if (s->reads_copy) {
        kl_pgwire__copy_message(s, type, body);
    } else if (type == 'S') {
        kl_pgwire__ready(s);
    } else if (s->skip_until_sync || type == 'd' || type == 'c' || type == 'f') {
        return;
    } else if (type == 'H') {
        kl_pgwire__flush(s);
    } else if (type == 'Q') {
        kl_pgwire__query(s, body);
    } else if (type == 'F') {
        kl_pgwire__fail(s, "0A000", "the FunctionCall message is not supported");
        kl_err_hint(kl_pgwire__err(s), "Call the function with SELECT.");
        kl_pgwire__report_error(s);
        kl_pgwire__ready(s);
    } else {
        kl_pgwire__push_step(s, end_extended);
        extended_handler(type)(s, body);
    }
}

/* Logs and reports the error in s->rc as the outcome of a message of `bytes` bytes, which the caller discards. */
static void reject_message(struct kl_pgwire *s, char type, size_t bytes) {
    kl_log_warn("postgres", "rejected a message of %zu bytes from user \"%.*s\": %s", bytes, KL_FMT(s->caller.actor),
        kl_pgwire__err(s)->msg);
    s->streams_copy = false;
    if (type == 'Q') {
        kl_pgwire__report_error(s);
        kl_pgwire__ready(s);
    } else {
        end_extended(s);
    }
}

/* Decides whether a long message is consumed as it arrives, and if so consumes its header and returns true. That
 * applies to CopyData, whose boundaries have no meaning, and to a message that is ignored or exceeds the limit. */
static bool begin_streaming(struct kl_pgwire *s, char type, size_t length) {
    static_assert(INPUT_BYTES <= KL_ANONYMOUS_REQUEST_BYTES, "a short message is within the limit of every caller");
    if (length <= KL_MIN(s->options.max_message_bytes, INPUT_BYTES)) {
        return false;
    }
    const size_t limit = kl_size_limit(&s->caller, s->options.max_message_bytes, KL_ANONYMOUS_REQUEST_BYTES);
    if (type == 'd' || s->skip_until_sync) {
        s->streams_copy = type == 'd';
    } else if (s->reads_copy) {
        s->streams_copy = false;
        struct kl_reader none;
        kl_reader_init(&none, KL_S(""));
        kl_pgwire__copy_message(s, type, &none);
    } else if (length > limit) {
        bool is_lowered = limit < s->options.max_message_bytes;
        kl_pgwire__fail(s, "54000", "message of %zu bytes exceeds the limit of %zu bytes%s", length, limit,
            is_lowered ? " for anonymous users" : " (rate_limit.request_body_limit_bytes)");
        kl_err_hint(kl_pgwire__err(s), "Send less data at once, or use COPY.");
        reject_message(s, type, length);
    } else {
        return false;
    }
    s->in_at += 5;
    s->in_streamed = length - 4;
    return true;
}

/* Consumes the available bytes of a streamed message. Returns false if there are none. */
static bool continue_streaming(struct kl_pgwire *s) {
    const size_t n = KL_MIN(s->in_streamed, s->in.len - s->in_at);
    if (n == 0) {
        return false;
    }
    struct kl_reader piece;
    kl_reader_init(&piece, kl_slice(s->in.data + s->in_at, n));
    s->in_at += n;
    s->in_streamed -= n;
    if (s->streams_copy) {
        dispatch(s, 'd', &piece);
    }
    return true;
}

/* Returns the length above which a message violates the protocol. */
static size_t max_length_of(const struct kl_pgwire *s, char type) {
    if (s->phase != KL_PGWIRE__READY) {
        return START_BYTES_MAX;
    }
    if (type == 'Q' || type == 'P' || type == 'B' || type == 'd') {
        return KL_MAX(s->options.max_message_bytes, (size_t)LENGTH_MAX);
    }
    return KL_MIN(s->options.max_message_bytes, INPUT_BYTES / 2);
}

/* Validates a message's type and length before its body arrives, so that an invalid message is never buffered. Ends the
 * session and returns false if either is invalid. */
static bool check_header(struct kl_pgwire *s, char type, uint32_t length) {
    size_t max_length = max_length_of(s, type);
    const char *types = s->phase == KL_PGWIRE__READY ? "QPBDECSHXFdcf" : "pX";
    char message[160];
    if (s->phase != KL_PGWIRE__START && (type == '\0' || strchr(types, type) == NULL)) {
        snprintf(message, sizeof message, "invalid frontend message type %d", (unsigned char)type);
    } else if (length < (s->phase == KL_PGWIRE__START ? 8u : 4u) || length > max_length) {
        snprintf(message, sizeof message, "invalid message length %u: the limit is %zu bytes", length, max_length);
    } else {
        return true;
    }
    kl_pgwire_end(s, "08P01", message);
    return false;
}

/* Processes the next input message. Returns false if it has not arrived completely.
 *
 * An Execute outside a transaction block also waits for the first byte of the following message. If that is a Sync, the
 * statement is a transaction of its own and can use the engine's fast path. The wait cannot delay a response, because
 * no output is flushed before a Sync or Flush. */
static bool process_message(struct kl_pgwire *s) {
    size_t available = s->in.len - s->in_at, type_bytes = s->phase != KL_PGWIRE__START;
    struct kl_reader r;
    if (s->in_streamed > 0) {
        return continue_streaming(s);
    }
    if (available < type_bytes + 4) {
        return false;
    }
    const char *at = s->in.data + s->in_at;
    char type = type_bytes ? at[0] : '\0';
    kl_reader_init(&r, kl_slice(at + type_bytes, 4));
    size_t length = kl_read_be32(&r);
    if (!check_header(s, type, (uint32_t)length) ||
        (s->phase == KL_PGWIRE__READY && begin_streaming(s, type, length))) {
        return true;
    }
    bool needs_lookahead = type == 'E' && s->transaction.block == KL_PGWIRE__IDLE && !s->skip_until_sync;
    s->in_needed = type_bytes + length + needs_lookahead;
    if (available < s->in_needed) {
        return false;
    }
    s->is_last = needs_lookahead && at[type_bytes + length] == 'S';
    s->in_needed = 0;
    s->in_at += type_bytes + length;
    kl_reader_init(&r, kl_slice(at + type_bytes + 4, length - 4));
    if (s->phase == KL_PGWIRE__START) {
        kl_pgwire__start(s, &r);
    } else {
        dispatch(s, type, &r);
    }
    return true;
}

static void mark_closed(struct kl_pgwire *s) { s->phase = KL_PGWIRE__CLOSED; }

/* Performs the next unit of work: sends pending output, runs a pending continuation, shuts down or processes a message.
 * Returns false if no progress is possible now. */
static bool run_next(struct kl_pgwire *s) {
    if (s->out.failed) { /* the buffer contains a truncated message */
        kl_buf_clear(&s->out);
        s->out_at = s->out_flushed = 0;
        kl_pgwire_end(s, NULL, NULL);
    }
    if (s->is_waiting || s->phase == KL_PGWIRE__CLOSED || (s->is_paused && s->phase == KL_PGWIRE__READY)) {
        return false;
    }
    if (s->phase != KL_PGWIRE__ENDING && s->out.len - s->out_at >= KL_PGWIRE__OUTPUT_BYTES) {
        kl_pgwire__flush(s);
        return false;
    }
    if (s->unsent.len > 0) {
        kl_pgwire__put_large(s, s->unsent);
    } else if (s->n_steps > 0 && !s->reads_copy) {
        s->steps[--s->n_steps](s);
    } else if (s->phase == KL_PGWIRE__ENDING) {
        kl_pgwire__push_step(s, mark_closed);
        kl_pgwire__push_step(s, kl_pgwire__unlock_at_end);
        kl_pgwire__roll_back(s);
    } else {
        return process_message(s) || kl_pgwire__send_notifications(s);
    }
    return true;
}

bool kl_pgwire_run(struct kl_pgwire *s) {
    KL_ASSERT(!s->is_running);
    s->is_running = true;
    s->is_paused = false;
    s->requests = 0;
    if (s->blocked_since_ns != 0) {
        s->blocked_ns += kl_clock_mono_ns() - s->blocked_since_ns;
        s->blocked_since_ns = 0;
    }

    bool is_late = false;
    int64_t until_ns = 0;
    for (unsigned steps = 1; !is_late && s->requests < TURN_REQUESTS && run_next(s); steps++) {
        if (steps % STEPS_PER_CLOCK_CHECK == 0) {
            int64_t now_ns = kl_clock_mono_ns();
            until_ns = until_ns != 0 ? until_ns : now_ns + TURN_NS;
            is_late = now_ns > until_ns;
        }
    }
    s->is_running = false;
    s->in_at -= drop_front(&s->in, s->in_at);
    return (is_late || s->requests >= TURN_REQUESTS) && !s->is_waiting;
}
