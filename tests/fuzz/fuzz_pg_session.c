/* Fuzzes a PostgreSQL protocol session with arbitrary client bytes. The session's owner is a stub that accepts every
 * login, and requests reach a stub engine through the codec that forwards them between cluster nodes.
 *
 * The server must send only complete messages, and must leave no transaction or lock behind. Its output must not depend
 * on how the input is split or on when requests complete.
 *
 * The first byte selects the mode: bit 0 starts the session already logged in, and bit 1 uses SCRAM instead of a
 * password. */
#include "pgwire/pgwire.h"
#include "storage/writer/locks/locks.h"

#include <stdio.h>
#include <stdlib.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

struct owner {
    struct kl_pgwire *session;
    bool scram, deferred, in_transaction;
    struct kl_pgwire_request *pending;
    struct kl_buf output;
    struct kl_advisory *table;
    uint64_t claims;
    bool holds_locks;
    /* pending messages for SUBSCRIBE and for notifications, each prefixed with its length */
    struct kl_buf queues[KL_PGWIRE_FEEDS];
    size_t queues_at[KL_PGWIRE_FEEDS];
};

static bool has(struct kl_slice sql, const char *part) { return memmem(sql.ptr, sql.len, part, strlen(part)) != NULL; }

/* Executes a request in the stub engine. A statement that contains SELECT returns three rows, or one if it also
 * contains CAST. A statement that contains "fail" fails, and an INSERT in a transaction block opens a transaction. */
static void run_engine(struct owner *o, struct kl_pgwire_request *r) {
    static const struct kl_sink_col cols[] = {{.name = {"n", 1}, .type.id = KL_T_INT}};
    static const struct kl_type params[] = {{.id = KL_T_INT}, {.id = KL_T_TEXT}};
    struct kl_exec *x = &r->request;
    struct kl_slice sql = r->part.sql;
    x->rc = has(sql, "fail") ? kl_fail_at(&x->err, KL_E_EXEC, 3, "it fails") : KL_OK;
    if (x->describe != NULL) {
        *x->describe = (struct kl_description){.params = params,
            .n_params = (size_t)has(sql, "$1") + (size_t)has(sql, "$2"),
            .has_rows = has(sql, "SELECT"),
            .cols = cols,
            .n_cols = has(sql, "SELECT")};
        return;
    }
    KL_ASSERT(o->in_transaction == (x->transaction_id.len > 0));
    bool ends = kl_slice_eq_str(sql, "COMMIT") || kl_slice_eq_str(sql, "ROLLBACK");
    o->in_transaction = !ends && (o->in_transaction || (x->block.begun && has(sql, "INSERT")));
    x->transaction_id = o->in_transaction ? KL_S("t") : KL_SLICE_NONE;
    snprintf(r->result->tag, KL_PGWIRE_TAG_MAX, "SELECT 3");
    if (x->rc == KL_OK && has(sql, "SELECT")) {
        x->rc = x->sink->begin(x->sink, cols, 1, &x->err);
        for (int i = has(sql, "CAST") ? 2 : 0; i < 3 && x->rc == KL_OK; i++) {
            x->rc = x->sink->row(x->sink, &(struct kl_val){.type = KL_T_INT, .i = i}, &x->err);
        }
    }
}

static void finish(struct owner *o, struct kl_pgwire_request *r) {
    struct kl_buf request = {0}, bytes = {0};
    kl_pgwire_request_encode(r, &request);
    struct kl_pgwire_relayed *forwarded = kl_pgwire_relayed_decode(kl_buf_view(&request), NULL, 1 << 16, NULL);
    KL_ASSERT(forwarded != NULL);
    run_engine(o, &forwarded->request);
    kl_pgwire_response_encode(&forwarded->request, &bytes);
    kl_pgwire_relayed_free(forwarded);
    kl_buf_deinit(&request);
    KL_ASSERT(kl_pgwire_response_decode(r, kl_buf_view(&bytes)));
    kl_buf_deinit(&bytes);
    r->request.done(&r->request);
}

static void exec(void *ctx, struct kl_pgwire_request *r) {
    struct owner *o = ctx;
    if (o->deferred) {
        o->pending = r;
    } else {
        finish(o, r);
    }
}

static void find_account(void *ctx, struct kl_slice user) {
    struct owner *o = ctx;
    kl_pgwire_challenge(o->session, o->scram ? &(struct kl_scram){0} : NULL, KL_S("certificate"));
}

static void log_in(void *ctx, const struct kl_pgwire_login *l) {
    struct owner *o = ctx;
    KL_ASSERT(!l->proof_is_valid);
    kl_pgwire_accept(o->session, &(struct kl_session){.user = KL_S("alice"), .role = KL_ROLE_USER});
}

static void lock(void *ctx, struct kl_pgwire_lock_request *r) {
    struct owner *o = ctx;
    struct kl_advisory_claim claim = {KL_S("alice"), 1, ++o->claims, r->held, r->action, r->wanted};
    KL_ASSERT(kl_advisory_apply(o->table, &claim, 1, 0) == KL_ADVISORY_GRANTED);
    o->holds_locks = r->held.len > 0 || r->action != KL_ADVISORY_NOTHING;
    r->outcome = KL_PGWIRE_LOCK_GRANTED;
    kl_pgwire_lock_done(o->session);
}

static void queue(struct owner *o, enum kl_pgwire_feed feed, struct kl_slice id, const char *rest) {
    struct kl_buf json = {0};
    kl_buf_puts(&json, "{\"subscription_id\":");
    kl_json_str(&json, id);
    kl_buf_printf(&json, ",%s}", rest);
    kl_buf_lstr(&o->queues[feed], kl_buf_view(&json));
    kl_buf_deinit(&json);
}

/* Queues a change followed by an acknowledgment or an error. The change comes first so that its position among the
 * responses is deterministic. A row subscription always gets an error, so that the SUBSCRIBE statement terminates. */
static void subscribe(void *ctx, enum kl_pgwire_feed feed, const struct kl_pgwire_subscription *u) {
    queue(ctx, feed, u->id, "\"change_type\":\"update\",\"rows\":[{\"_seq\":\"2\"}],\"old_values\":[{}]");
    queue(ctx, feed, u->id,
        feed == KL_PGWIRE_ROWS || has(u->sql, "fail") ? "\"type\":\"error\",\"message\":\"it fails\""
                                                      : "\"type\":\"subscription_ack\",\"payloads\":[\"a\"]");
}

static void unsubscribe(void *ctx, enum kl_pgwire_feed feed, struct kl_slice id) {
    struct owner *o = ctx;
    o->queues_at[feed] = o->queues[feed].len;
}

static struct kl_slice next_message(void *ctx, enum kl_pgwire_feed feed) {
    struct owner *o = ctx;
    struct kl_reader r;
    if (o->queues_at[feed] == o->queues[feed].len) {
        return KL_SLICE_NONE;
    }
    kl_reader_init(&r, kl_slice_from(kl_buf_view(&o->queues[feed]), o->queues_at[feed]));
    struct kl_slice message = kl_read_lstr(&r);
    o->queues_at[feed] = (size_t)(r.ptr - o->queues[feed].data);
    return message;
}

static bool start_tls(void *ctx) { return false; }
static void cancel(void *ctx, int32_t id, uint32_t key) {}
static uint64_t catalog_version(void *ctx) { return 1; }
static bool has_namespace(void *ctx, struct kl_slice name) { return name.len % 2 == 0; }
static void wake(void *ctx) {}

static void run_until_idle(struct owner *o) {
    for (bool more = true; more;) {
        more = kl_pgwire_run(o->session);
        struct kl_slice out = kl_pgwire_output(o->session);
        struct kl_pgwire_request *r = o->pending;
        kl_buf_slice(&o->output, out);
        kl_pgwire_sent(o->session, out.len);
        o->pending = NULL;
        if (r != NULL) {
            finish(o, r);
        }
        more = more || out.len > 0 || r != NULL;
    }
}

/* Runs one session, feeding it `in` in pieces of `step` bytes, and returns everything that the server sent. The caller
 * frees the buffer. */
static struct kl_buf run_session(uint8_t mode, struct kl_slice in, size_t step) {
    static const struct kl_pgwire_ops ops = {start_tls, cancel, find_account, log_in, exec, catalog_version,
        has_namespace, NULL, wake, lock, subscribe, unsubscribe, next_message, NULL, NULL};
    struct kl__locks *locks = kl__locks_new(0);
    struct owner o = {.scram = (mode & 3) == 2, .deferred = step == 1, .table = kl_advisory_new(locks)};
    o.session = kl_pgwire_new(
        &(struct kl_pgwire_options){.ops = &ops, .ctx = &o, .max_message_bytes = 1 << 16, .max_result_bytes = 1 << 16});
    if (mode & 1) {
        kl_pgwire_input(o.session, KL_S("\0\0\0\x10\0\3\0\0user\0a\0\0p\0\0\0\6x\0"));
    }
    for (size_t at = 0; at < in.len; at += step) {
        kl_pgwire_input(o.session, kl_slice_head(kl_slice_from(in, at), step));
        run_until_idle(&o);
    }
    kl_pgwire_end(o.session, NULL, NULL);
    run_until_idle(&o);
    KL_ASSERT(kl_pgwire_is_closed(o.session) && !o.in_transaction && !o.holds_locks);
    kl_pgwire_free(o.session);
    kl_advisory_free(o.table);
    kl__locks_free(locks);
    kl_buf_deinit(&o.queues[KL_PGWIRE_ROWS]);
    kl_buf_deinit(&o.queues[KL_PGWIRE_NOTIFICATIONS]);
    return o.output;
}

static void check_messages(struct kl_slice output) {
    struct kl_reader r;
    for (kl_reader_init(&r, output); r.ptr != r.end;) {
        uint8_t type = kl_read_u8(&r);
        struct kl_slice body = kl_read_bytes(&r, (size_t)kl_read_be32(&r) - 4);
        KL_ASSERT(!r.failed && strchr("RSKZTDCENIst123nvGHdcA", type) != NULL);
        KL_ASSERT((type != 'E' && type != 'N') || kl_utf8_valid(body));
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    if (size < 2 || size > 1 << 16) {
        return 0;
    }
    struct kl_slice in = kl_slice(data + 1, size - 1);
    struct kl_buf whole = run_session(data[0], in, in.len), cut = run_session(data[0], in, 1);
    if (data[0] & 1) {
        /* Compare only sessions that start logged in. The login exchange contains random nonces and the unframed
         * one-byte response to a TLS request. */
        check_messages(kl_buf_view(&whole));
        KL_ASSERT(kl_slice_eq(kl_buf_view(&whole), kl_buf_view(&cut)));
    }
    kl_buf_deinit(&whole);
    kl_buf_deinit(&cut);
    struct kl_advisory_claim claim;
    if (kl_advisory_claim_decode(in, &claim)) {
        struct kl__locks *locks = kl__locks_new(0);
        struct kl_advisory *table = kl_advisory_new(locks);
        kl_advisory_apply(table, &claim, 2, 1);
        kl_advisory_free(table);
        kl__locks_free(locks);
    }
    struct kl_pgwire_relayed *relayed = kl_pgwire_relayed_decode(in, NULL, 1 << 16, NULL);
    if (relayed != NULL) {
        (void)kl_pgwire_response_decode(&relayed->request, in);
        kl_pgwire_relayed_free(relayed);
    }
    return 0;
}
