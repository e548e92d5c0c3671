/* POST /v1/api/sql: parses the request, runs it in the engine and sends the response.
 *
 * The request takes ownership of the body first, because the engine's threads read the SQL and the parameters from it
 * even after the connection has closed. */
#include "base/format.h"
#include "net/core/routing.h"
#include "net/routes/routes.h"
#include "request/idempotency/refusal.h"
#include "storage/files/origins.h"
#include "storage/writer/cursors.h"
#include "storage/writer/shard_map.h"

#include <stdlib.h>

#define NS_MAX 64
#define KEY_AGE_ERROR_S 3              /* a client overestimates the age of a key by less than this */
#define KEY_LIFE_S 86400               /* how long a response is stored under its key */
#define KEY_LOOKUP_S 1800              /* allowance for the time from a request's arrival to the lookup of its key */
#define KEY_MAX 255                    /* maximum length of an Idempotency-Key */
#define SPARE_BYTES ((size_t)64 << 10) /* unused capacity that a response buffer may keep while it is sent */
/* A body of up to this size is parsed before the request is charged. */
#define UNCHARGED_BODY_BYTES 4096

/* The state of a request. `body` stays empty for COPY and for a multipart request. */
struct sql_state {
    struct kl_slice text; /* the JSON of which `body` is the parsed form */
    struct kl_msg_sql_request body;
    struct kl_net__results results;
    bool is_follower;  /* this node can forward the request to the leader of the only Raft group */
    bool may_lack_key; /* the key is older than a restore, so the request may only receive a stored response */
};

static struct sql_state *state_of(const struct kl_net__request *r) { return r->state; }

/* Responds to a request whose results did not fit into r->out. */
static void respond_incomplete(struct kl_net__request *r) {
    struct kl_err err = {0};
    if (r->exec.repeated && r->charge.refused > 0) { /* the stored response remains available for a retry */
        kl_net__respond_failure(r, KL_E_NOMEM, &err);
        return;
    }
    kl_fail(&err, KL_E_TOO_LARGE, "the result exceeds the limit of %zu bytes (limits.max_result_bytes)",
        r->loop->net->options.max_result_bytes);
    kl_net__respond_failure(r, KL_E_TOO_LARGE, &err);
}

/* Returns the topic messages of an undelivered response to their consumer group. */
static void return_messages(struct kl_net__request *r) { kl_engine_exec_undelivered(r->loop->engine, &r->exec); }

/* Returns true if the request can be forwarded, which requires its original body. Parsing modifies a long body in
 * place, and only a follower keeps a copy. */
static bool can_forward(const struct kl_net__request *r) {
    const struct kl_msg_sql_request *body = &state_of(r)->body;
    if (r->body.receiver != NULL && !r->forwarded && kl__has_other_groups(kl_net__engine(r))) {
        return r->forward_body.ptr != NULL || !r->body.is_consumed;
    }
    return !r->forwarded && (body->sql.ptr || body->n_statements > 0) && (r->forward_body.ptr || !r->whole.data);
}

static void execute(struct kl_net__request *r);
static void respond(struct kl_net__request *r);

/* Returns true if a STREAM table has rejected the request's key. The request was one transaction, so it has written
 * nothing. */
static bool is_for_stream(const struct kl_net__request *r) {
    return r->exec.rc != KL_OK && r->exec.err.mark == KL_MARK_KEY_UNSUPPORTED &&
           r->headers.idempotency_key.ptr != NULL && state_of(r)->body.transaction_id.len == 0;
}

/* Writes a description as results without rows: one for the parameters, and one for the columns if there are any. */
static enum kl_rc put_description(struct kl_exec *x) {
    const struct kl_description *d = x->describe;
    struct kl_sink_col *params = KL_ARENA_ARRAY(x->arena, struct kl_sink_col, d->n_params + 1);
    for (size_t i = 0; i < d->n_params; i++) {
        const char *name = params != NULL ? kl_arena_printf(x->arena, "$%zu", i + 1) : NULL;
        KL_TRY_ALLOC(name != NULL, &x->err);
        params[i] = (struct kl_sink_col){.name = kl_slice_str(name), .type = d->params[i]};
    }
    KL_TRY(x->sink->begin(x->sink, params, d->n_params, &x->err));
    x->sink->end(x->sink, 0);
    if (d->has_rows) {
        KL_TRY(x->sink->begin(x->sink, d->cols, d->n_cols, &x->err));
        x->sink->end(x->sink, 0);
    }
    return KL_OK;
}

/* Replaces the error of a retry that has found no stored response, although an earlier attempt may have committed. */
static enum kl_rc fail_lost_key(struct kl_err *err) {
    kl_fail_state(err, KL_E_EXEC, KL_STATE_READ_ONLY_SQL_TRANSACTION,
        "this Idempotency-Key has expired, or the database was restored or loaded after its first attempt");
    kl_err_hint(err, "The write may have been applied. Check the data before you send it with a new key.");
    return KL_E_EXEC;
}

/* Reads an optional query parameter that is a number of seconds. Leaves *ret_s unchanged unless it is valid. */
static enum kl_rc read_seconds(const struct kl_net__request *r, const char *name, int64_t *ret_s, struct kl_err *err) {
    const struct kl_slice text = kl_query_get(r->query, name);
    int64_t seconds;
    if (text.ptr == NULL) {
        return KL_OK;
    }
    if (!kl_parse_i64(text, &seconds) || seconds < 0 || seconds > UINT32_MAX) {
        return kl_fail(err, KL_E_INVALID_INPUT, "%s must be a whole number of seconds", name);
    }
    *ret_s = seconds;
    return KL_OK;
}

/* Returns true if the request has failed, and its client has declared that it will not retry after this error. */
static bool is_final_refusal(const struct kl_net__request *r) {
    const struct kl_exec *x = &r->exec;
    const struct sql_state *s = state_of(r);
    const struct kl_slice key = r->headers.idempotency_key;
    int64_t wait_s = -1;
    if (x->rc == KL_OK || read_seconds(r, "max_wait_s", &wait_s, NULL) != KL_OK || wait_s < 0) {
        return false;
    }
    const bool uses_key = key.len > 0 && key.len <= KEY_MAX && x->describe == NULL && x->feed == NULL &&
                          s->body.transaction_id.len == 0 && !is_for_stream(r);
    const enum kl_rc rc = kl_net__client_error(r, x->rc, &(struct kl_err){0});
    const int status = kl_rc_http_status(rc);
    const bool is_temporary = kl_rc_retryable(rc) || status == 401 || status == 429 || status > 500 ||
                              (rc == KL_E_QUOTA && x->err.argument > 0 && x->err.argument <= wait_s);
    return uses_key && !is_temporary && rc != KL_E_KEY_REUSED && /* the key already has a record */
           rc != KL_E_CANCELLED && /* a disconnection cancels the request, and its client will retry */
           !s->may_lack_key;       /* the outcome is unknown */
}

static void store_refusal(struct kl_net__request *r) { kl_engine_store_refusal(kl_net__engine(r), &r->exec); }

void kl_net__sql_done(struct kl_exec *x) {
    struct kl_net__request *r = x->ctx;
    if (!r->conn || x->rc != KL_OK) {
        return_messages(r);
    }
    if (!kl_net__request_release(r)) {
        return;
    }
    if (x->rc == KL_E_NOT_LEADER && can_forward(r)) {
        kl_net__forward(r);
        return;
    }
    if (!is_final_refusal(r)) {
        respond(r);
        return;
    }
    if (x->run == NULL) { /* an upload has failed before its statement */
        x->session = r->session;
        x->arena = &r->arena;
        x->idempotency_key = kl_arena_dup(&r->arena, r->headers.idempotency_key);
    }
    if (x->idempotency_key.ptr == NULL) {
        kl_net__respond_failure(r, kl_fail(&x->err, KL_E_NOMEM, "out of memory"), &x->err);
        return;
    }
    kl_net__in_pool(r, store_refusal, respond);
}

/* Sends the response of a request that the engine has ended, or runs it again if its key is optional. */
static void respond(struct kl_net__request *r) {
    struct kl_exec *x = &r->exec;
    struct sql_state *s = state_of(r);
    int64_t now_ns = kl_clock_mono_ns();
    if (s->may_lack_key && kl_rc_http_status(x->rc) == 400) {
        x->rc = fail_lost_key(&x->err);
    }
    bool is_skipped = is_for_stream(r) && s->body.skip_streams;
    if (is_skipped) {
        kl_net__clear_exec(r);
        kl_net__results_init(&s->results, r);
    } else if (is_for_stream(r) && s->body.key_optional) {
        r->headers.idempotency_key = KL_SLICE_NONE;
        kl_net__clear_exec(r);
        execute(r);
        return;
    }
    if (x->rc == KL_OK && x->describe != NULL) {
        x->rc = put_description(x);
    }
    if (x->rc != KL_OK) {
        kl_net__respond_failure(r, x->rc, &x->err);
        return;
    }
    char digits[24];
    struct kl_buf change = kl_buf_on(digits, sizeof(digits));
    struct kl_msg_sql_response response = {.took = kl_net__stop_clock(r, now_ns), .transaction_id = x->transaction_id};
    response.key_ignored = s->body.key_optional && r->headers.idempotency_key.ptr == NULL;
    response.skipped = is_skipped;
    response.lost = x->is_lost;
    if (x->change != 0) {
        kl_buf_i64(&change, x->change);
        response.change_id = kl_buf_view(&change);
    }
    r->charge.forced = true; /* the statements have succeeded, so the memory budget must not reject the last bytes */
    kl_msg_put_sql_response_after_results(&r->out, &response);
    if (r->out.failed) {
        return_messages(r);
        respond_incomplete(r);
        return;
    }
    kl_net__log_request(r, 200, "", "");
    if (x->repeated) {
        kl_net__add_header(r, "idempotent-replayed", KL_S("true"));
    }
    if (r->out.cap - r->out.len > SPARE_BYTES) {
        kl_buf_fit(&r->out);
    }
    if (x->deliveries) {
        kl_net__respond_watched(r, return_messages);
    } else {
        kl_net__respond_json(r, 200);
    }
}

static void respond_rate_limited(struct kl_net__request *r) {
    struct kl_err err = {0};
    kl_fail(&err, KL_E_RATE_LIMIT, "Too many queries per second. Please slow down.");
    kl_net__respond_failure(r, KL_E_RATE_LIMIT, &err);
}

/* A user's agents share one rate limit that is separate from the user's own, so that the user can always run DROP
 * TOKEN. */
bool kl_net__check_query_rate(struct kl_net__request *r) {
    char agents[KL_USER_ID_MAX + 1];
    struct kl_slice key = r->session.actor;
    if (r->session.agent) {
        memcpy(agents, key.ptr, key.len);
        /* Append a NUL to form the rate limit key of the user's agents. User ids contain no NUL, so the key cannot
         * collide with a user id. */
        agents[key.len] = '\0';
        key = kl_slice(agents, key.len + 1);
    } else if (r->session.role == KL_ROLE_ANONYMOUS) { /* visitors share one session, but not one limit */
        key = kl_ip_limit_key(&r->ip);
    }
    if ((r->conn != NULL && r->conn->in_process) ||
        kl_limiter_take(kl_net__rates_of(r->loop->net, &r->session)->queries, key, r->start_ns)) {
        return true;
    }
    respond_rate_limited(r);
    return false;
}

enum kl_rc kl_net__use_namespace(struct kl_net__request *r, struct kl_slice ns, struct kl_err *err) {
    if (!ns.len) {
        return KL_OK;
    }
    if (ns.len > NS_MAX) {
        return kl_fail(err, KL_E_INVALID_INPUT, "namespace_id is longer than %d bytes", NS_MAX);
    }
    struct kl_slice folded = kl_arena_dup(&r->arena, ns);
    KL_TRY_ALLOC(folded.ptr, err);
    for (size_t i = 0; i < folded.len; i++) {
        char *c = (char *)folded.ptr + i;
        *c = *c >= 'A' && *c <= 'Z' ? (char)(*c + 32) : *c;
    }
    r->session.ns = folded;
    return KL_OK;
}

static enum kl_rc set_sql_text(struct kl_net__request *r, struct kl_slice body, struct kl_err *err) {
    if (!kl_media_type_is(r->headers.content_type, "application/json")) {
        return kl_fail(err, KL_E_INVALID_INPUT, "Invalid JSON payload: Content-Type must be application/json");
    }
    state_of(r)->text = kl_net__own_body(r, body);
    return state_of(r)->text.ptr ? KL_OK : kl_fail_memory(err);
}

static void parse_body(struct kl_net__request *r) {
    struct sql_state *s = state_of(r);
    r->exec.rc = kl_msg_read_sql_request((char *)s->text.ptr, s->text.len, &r->arena, &s->body, &r->exec.err);
    r->exec.rc = kl_charge_prefer_error(&r->charge, r->exec.rc, &r->exec.err); /* the body may be valid */
    s->body.key_optional &= r->headers.idempotency_key.ptr != NULL; /* an absent key is not reported as ignored */
}

/* Copies the statements and the transaction options of the request body into r->exec. */
static enum kl_rc set_statements(struct kl_net__request *r, const struct kl_msg_sql_request *body, struct kl_err *err) {
    struct kl_exec *x = &r->exec;
    size_t n = KL_MAX(body->n_statements, 1u);
    struct kl_exec_part *parts = KL_ARENA_ARRAY(&r->arena, struct kl_exec_part, n);
    KL_TRY_ALLOC(parts, err);
    parts[0] = (struct kl_exec_part){body->sql, body->params.vals, body->params.n};
    for (size_t i = 0; i < body->n_statements; i++) {
        const struct kl_msg_sql_statement *s = &body->statements[i];
        parts[i] = (struct kl_exec_part){s->sql, s->params.vals, s->params.n};
    }
    x->parts = parts;
    x->n_parts = n;
    x->transaction = body->transaction;
    x->keep_transaction = body->keep_transaction;
    x->transaction_id = body->transaction_id;
    x->must_be_repeatable = body->read_only;
    if (body->describe.ptr != NULL) {
        KL_TRY_ALLOC((x->describe = KL_ARENA_NEW(&r->arena, struct kl_description)) != NULL, err);
        *x->describe = (struct kl_description){0};
    }
    return KL_OK;
}

static enum kl_rc set_staleness(struct kl_exec *x, struct kl_slice text, struct kl_err *err) {
    if (text.len == 0 || (kl_parse_i64(text, &x->max_staleness_ms) && x->max_staleness_ms >= -1)) {
        return KL_OK;
    }
    return kl_fail(
        err, KL_E_INVALID_INPUT, "max_staleness_ms must be a whole number of milliseconds, or -1 for no limit");
}

/* Returns the results in the response body so far, which the engine stores for an idempotent request. */
static struct kl_slice get_results(struct kl_exec *x) {
    const struct kl_net__request *r = x->ctx;
    return kl_slice_from(kl_buf_view(&r->out), state_of(r)->results.results_at);
}

/* Replaces the response body with the stored results of an earlier request that had the same Idempotency-Key. */
static void replay_results(struct kl_exec *x, struct kl_slice results) {
    struct kl_net__request *r = x->ctx;
    kl_net__results_init(&state_of(r)->results, r);
    kl_buf_slice(&r->out, results);
}

/* Sets *ret_us to the time of the last restore that has brought back writes without their keys, or to 0. A restore in
 * place of an unsharded database removes no key. */
static enum kl_rc find_last_restore(struct kl_engine *e, int64_t *ret_us, struct kl_err *err) {
    KL_TRY(kl__last_foreign_restore(e, ret_us, err));

    /* RESTORE SHARDS begins a new history. So does a recovery, which cannot be distinguished from it. */
    int64_t history = 0;
    if (e->sharding->is_enabled) {
        KL_TRY(kl__cursors_history_start(e, &history, err));
    }
    if (history != 0) {
        *ret_us = KL_MAX(*ret_us, kl_snowflake_ms(history) * 1000);
    }
    return KL_OK;
}

/* Returns true if the database has tables, and all of them were created after `time_us`. */
static bool precedes_all_tables(struct kl_engine *e, int64_t time_us) {
    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    bool has_tables = false;
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        if (kl_table_is_stored(t) && t->created_us <= time_us) {
            return false;
        }
        has_tables |= kl_table_is_stored(t);
    }
    return has_tables;
}

/* Sets *ret to true if an attempt before `time_us` can only have written to another database, whose dump may have been
 * loaded here. A dump leaves no record, but it creates the tables and the accounts again. */
static enum kl_rc precedes_dump(struct kl_net__request *r, int64_t time_us, bool *ret, struct kl_err *err) {
    struct kl_engine *e = kl_net__engine(r);
    struct kl_user account;
    enum kl_rc rc = kl_user_get(e->options.store, r->session.actor, &r->arena, &account, err);
    KL_TRY(kl_ignore_missing(rc));

    /* The account of an identity provider's user is created by a request, which may be this retry. */
    bool precedes_account = rc == KL_OK && account.auth_type != KL_AUTH_OAUTH && account.created_us > time_us;
    *ret = precedes_account || precedes_all_tables(e, time_us);
    return KL_OK;
}

/* Makes a retry read-only if its first attempt may have committed without leaving its key. A stored response is still
 * returned. The node that would commit the request always runs this check, because a forwarded request keeps its query
 * string. */
static enum kl_rc check_key_age(struct kl_net__request *r, struct kl_err *err) {
    int64_t age_s = -1;
    KL_TRY(read_seconds(r, "key_age_s", &age_s, err));
    if (age_s < 0) {
        return KL_OK;
    }

    /* The age is rounded down, and refers to the request's arrival, because an upload can take minutes. */
    const int64_t arrived_us = kl_clock_wall_us() - (kl_clock_mono_ns() - r->start_ns) / 1000;
    const int64_t earliest_us = arrived_us - (age_s + 1) * KL_US_PER_SEC;
    const int64_t latest_us = arrived_us - (age_s - KEY_AGE_ERROR_S) * KL_US_PER_SEC;

    int64_t restored_us;
    bool may_be_dumped;
    KL_TRY(find_last_restore(kl_net__engine(r), &restored_us, err));
    KL_TRY(precedes_dump(r, latest_us, &may_be_dumped, err));
    const bool may_have_expired = age_s >= KEY_LIFE_S - KEY_LOOKUP_S;
    if (may_have_expired || may_be_dumped || (restored_us != 0 && earliest_us < restored_us)) {
        state_of(r)->may_lack_key = true;
        r->exec.must_be_repeatable = true;
    }
    return KL_OK;
}

/* Sets up idempotency if the request has an Idempotency-Key. An empty key is an error, because the client would wrongly
 * assume that retries are safe. */
static enum kl_rc set_key(struct kl_net__request *r, struct kl_err *err) {
    struct kl_slice key = r->headers.idempotency_key;
    if (!key.ptr || r->exec.describe != NULL) {
        return KL_OK;
    }
    if (!key.len || key.len > KEY_MAX) {
        return kl_fail(err, KL_E_INVALID_INPUT, "Idempotency-Key must have 1 to %d bytes", KEY_MAX);
    }
    KL_TRY(read_seconds(r, "max_wait_s", &(int64_t){0}, err));
    KL_TRY(check_key_age(r, err));
    r->exec.idempotency_key = kl_arena_dup(&r->arena, key);
    r->exec.get_response = get_results;
    r->exec.set_response = replay_results;
    return r->exec.idempotency_key.ptr ? KL_OK : kl_fail_memory(err);
}

enum kl_rc kl_net__sql_prepare(struct kl_net__request *r, const struct kl_msg_sql_request *body, struct kl_err *err) {
    struct kl_exec *x = &r->exec;
    KL_TRY(kl_net__renew_login(r, err)); /* the request may have waited for its files, or for the query pool */
    KL_TRY(set_statements(r, body, err));
    KL_TRY(set_staleness(x, body->max_staleness_ms, err));
    KL_TRY(set_key(r, err));
    if (body->reason.len > KL_REASON_MAX) {
        return kl_fail(err, KL_E_INVALID_INPUT, "reason is longer than %d bytes", KL_REASON_MAX);
    }
    x->sink = kl_net__results_init(&state_of(r)->results, r);
    kl_net__charge(r);
    x->session = r->session;
    x->session.reason = body->reason;
    x->has_caller_session = true;
    if (r->progress.statement > 0) {
        x->statement = r->progress.statement;
        x->session.ns = r->progress.ns;
        x->settings = r->progress.settings;
        x->session.arrived_us = r->progress.arrived_us;
        x->change = r->progress.change;
        x->transaction_id = r->progress.has_transaction ? x->transaction_id : KL_SLICE_NONE;
    }
    x->forwarded = kl_net__is_for_leader(r);
    x->charge = &r->charge;
    x->arena = &r->arena;
    x->check_caller = kl_net__check_caller;
    x->done = kl_net__sql_done;
    x->ctx = r;
    return KL_OK;
}

/* Returns true if the request obviously needs the leader. Other requests are tried locally first, and are forwarded if
 * the engine rejects them. */
static bool is_for_leader(const struct kl_msg_sql_request *body) {
    static const char *const words[] = {"insert", "update", "delete", "merge", "create", "drop", "alter", "truncate",
        "begin", "start", "grant", "revoke"};
    struct kl_slice sql = kl_slice_trim(body->n_statements > 0 ? body->statements[0].sql : body->sql);
    bool found = body->transaction_id.len > 0;
    if (kl_format() < kl_format_newest()) {
        return found; /* binding reports a statement that needs CLUSTER UPGRADE, which an older leader does not know */
    }
    for (size_t i = 0; i < KL_LEN(words) && !found; i++) {
        size_t n = strlen(words[i]);
        found = sql.len >= n && kl_slice_ieq_str(kl_slice(sql.ptr, n), words[i]);
    }
    return found;
}

/* Returns the Raft group that receives the request first. It runs the statements that any group could run. */
static uint16_t first_group(struct kl_net__request *r, const struct sql_state *s) {
    struct kl_engine *e = kl_net__engine(r);
    if (s->body.transaction_id.len > 0) {
        return kl_engine_transaction_group(e, s->body.transaction_id);
    }

    /* The data of a service account's transaction may be in any group, to which it will be transferred. */
    bool is_users_transaction = s->body.keep_transaction && r->session.role <= KL_ROLE_USER;
    uint16_t group = is_users_transaction ? kl__group_of_user(e, r->session.user) : kl__own_group(e);
    if (r->prefix_group >= 0 && kl__group_is_active(e, (uint16_t)r->prefix_group)) {
        group = (uint16_t)r->prefix_group;
    }

    /* That group is only a guess. If it is offline, the request may still find its data in another one. */
    return kl__group_is_silent(e, group) ? kl__own_group(e) : group;
}

/* Runs the parsed request in the engine, or forwards it if this node is a follower and the request needs the leader. */
static void execute(struct kl_net__request *r) {
    struct kl_exec *x = &r->exec;
    const struct sql_state *s = state_of(r);
    enum kl_rc rc = x->rc;
    struct kl_engine *e = kl_net__engine(r);
    if (rc == KL_OK && kl__has_other_groups(e) && can_forward(r)) {
        uint16_t group = first_group(r, s);
        if (group != kl__own_group(e)) {
            kl_net__forward_to_group(r, group);
            return;
        }
    } else if (rc == KL_OK && s->is_follower && is_for_leader(&s->body)) {
        kl_net__forward(r);
        return;
    }

    if (rc == KL_OK) {
        rc = kl_net__use_namespace(r, s->body.namespace_id, &x->err);
    }
    if (rc == KL_OK) {
        rc = kl_net__sql_prepare(r, &s->body, &x->err);
    }
    if (rc != KL_OK) {
        kl_net__respond_failure(r, rc, &x->err);
        return;
    }

    kl_net__request_hold(r);
    kl_engine_resume(r->loop->engine, x, r->progress.last_ids);
}

/* Handles an authenticated request: applies the rate limit, parses the JSON or multipart body and executes it. */
static void run(struct kl_net__request *r) {
    struct kl_exec *x = &r->exec;
    struct kl_slice body;
    kl_net__clear_exec(r);
    if (!kl_net__check_serving(r) || !kl_net__check_query_rate(r)) {
        return;
    }

    enum kl_rc rc = kl_net__body(r, r->loop->net->options.max_body_bytes, &body, &x->err);
    /* With several Raft groups, the statements must be bound to find their leader. */
    bool is_follower = !kl__has_other_groups(kl_net__engine(r)) && kl_net__may_forward(r);
    state_of(r)->is_follower = is_follower;
    if (rc != KL_OK) {
        kl_net__respond_failure(r, rc, &x->err);
        return;
    }

    if (kl_media_type_is(r->headers.content_type, "multipart/form-data")) {
        if (is_follower) {
            kl_net__forward(r);
        } else {
            kl_net__multipart(r, body);
        }
        return;
    }

    /* A follower keeps a copy of the body for forwarding to the leader, because parsing modifies the body. */
    if (is_follower && r->whole.data) {
        r->forward_body = kl_arena_dup(&r->arena, body);
    }

    if (body.len > UNCHARGED_BODY_BYTES) {
        kl_net__charge(r);
    }
    rc = set_sql_text(r, body, &x->err);
    if (rc != KL_OK) {
        kl_net__respond_failure(r, rc, &x->err);
    } else if (body.len > KL_NET__SHORT_BODY) {
        kl_net__in_pool(r, parse_body, execute);
    } else {
        parse_body(r);
        execute(r);
    }
}

void kl_net__sql(struct kl_net__request *r) { kl_net__authenticate(r, run); }

/* Returns true if the request runs in an open transaction, and contains no statement that commits. */
static bool cannot_commit(const struct kl_net__request *r) {
    const struct kl_msg_sql_request *body = &state_of(r)->body;
    bool may_commit = kl_engine_may_commit(body->sql);
    for (size_t i = 0; i < body->n_statements; i++) {
        may_commit = may_commit || kl_engine_may_commit(body->statements[i].sql);
    }
    return body->transaction_id.len > 0 && !may_commit;
}

static struct kl_slice executed_results(const struct kl_net__request *r) {
    const struct kl_net__results *w = &state_of(r)->results;
    return r->exec.sink == &w->sink ? kl_slice_from(kl_buf_view(&r->out), w->results_at) : KL_SLICE_NONE;
}

const struct kl_net__endpoint kl_net__sql_endpoint = {
    .state_size = sizeof(struct sql_state), .cannot_commit = cannot_commit, .results = executed_results};
