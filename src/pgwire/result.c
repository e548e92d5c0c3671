/* The sink that encodes a statement's rows as DataRow messages. It runs on the thread that executes the statement.
 *
 * A result is fully materialized before its first row is sent (rows.c). A client that reads slowly, or leaves many
 * portals suspended, therefore holds only its user's memory and temporary files, and never a thread or a snapshot. */
#include "base/steps_scope.h"
#include "pgwire/internal.h"

static struct kl_pgwire_result *result_of(struct kl_sink *sink) {
    return KL_CONTAINER_OF(sink, struct kl_pgwire_result, sink);
}

/* Starts a result by copying its columns into the result's arena. If the columns were already described, only checks
 * that their number is unchanged. */
static enum kl_rc begin_rows(struct kl_sink *sink, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    struct kl_pgwire_result *r = result_of(sink);
    kl_pgwire__rows_clear(&r->rows); /* the statement may be running again, with a newer plan or in the query pool */
    if (r->request != NULL) {
        atomic_store_explicit(&r->request->rows_so_far, 0, memory_order_relaxed);
    }
    r->time = r->request != NULL ? kl_session_time(&r->request->session) : KL_TIME_DEFAULTS;
    if (r->described) {
        return r->has_rows && n == r->n_cols ? KL_OK : kl_pgwire__columns_changed(err);
    }
    struct kl_sink_col *copy = n <= INT16_MAX ? kl_sink_cols_dup(r->arena, cols, n) : NULL;
    if (copy == NULL) {
        return kl_fail(err, KL_E_TOO_LARGE, "the result has too many columns");
    }
    for (size_t i = 0; i < n; i++) {
        copy[i].type.labels = NULL; /* The result outlives the plan that owns the labels or fields. */
    }
    r->has_rows = true;
    r->cols = copy;
    r->n_cols = n;
    return KL_OK;
}

/* Appends one row as a DataRow message, and charges its bytes to the thread's CPU budget. Fails if that is exhausted,
 * or if neither the memory nor the disk has space for the row. */
static enum kl_rc put_row(struct kl_sink *sink, const struct kl_val *vals, struct kl_err *err) {
    struct kl_pgwire_result *r = result_of(sink);
    struct kl_buf *out = &r->rows.window;
    KL_TRY(kl_pgwire__rows_make_space(&r->rows, err));
    size_t row = kl_pgwire__begin_message(out, 'D');
    kl_buf_be16(out, (uint16_t)r->n_cols);
    for (size_t i = 0; i < r->n_cols && !out->failed; i++) {
        size_t at = out->len;
        if (out->cap - at < sizeof(uint32_t) && !kl_buf_reserve(out, sizeof(uint32_t))) {
            break;
        }
        out->len += sizeof(uint32_t);
        if (!vals[i].null) {
            enum kl_rc rc =
                kl_pgwire_write_value(r->time, r->cols[i].type, r->binary != NULL && r->binary[i], &vals[i], out, err);
            if (rc != KL_OK && !out->failed) {
                return rc;
            }
        }
        uint32_t length = vals[i].null ? UINT32_MAX : __builtin_bswap32((uint32_t)(out->len - at - sizeof length));
        memcpy(out->data + at, &length, sizeof length);
        KL_TRY(kl_steps_spend(out->len - at, err));
    }
    kl_pgwire__end_message(out, row);
    KL_TRY(kl_pgwire__rows_added(&r->rows, 1, err));
    if (r->request != NULL) {
        atomic_store_explicit(&r->request->rows_so_far, r->request->rows_so_far + 1, memory_order_relaxed);
    }
    return KL_OK;
}

static void set_aside(struct kl_sink *sink) { kl_pgwire__rows_set_aside(&result_of(sink)->rows); }

static enum kl_rc restore_row(struct kl_sink *sink, struct kl_err *err) {
    return kl_pgwire__rows_restore(&result_of(sink)->rows, err);
}

static void set_tag(struct kl_sink *sink, uint64_t row_count) {
    struct kl_pgwire_result *r = result_of(sink);
    struct kl_buf tag = kl_buf_on(r->tag, sizeof r->tag);
    r->request->rows = row_count;
    kl_engine_command_tag(r->request, row_count, &tag);
    r->tag[tag.len] = '\0';
}

/* Returns whether a statement's success message should be sent as a notice. For ALLOW, and for statements that
 * PostgreSQL also has, the command tag is enough, unless the statement did nothing or produced a warning. KalamDB's
 * other statements always send their message, which may name a job. */
static bool needs_notice(const char *tag, const struct kl_result_fields *fields) {
    static const char *const plain[] = {
        "INSERT", "SELECT", "COMMIT", "ROLLBACK", "SAVEPOINT", "RELEASE", "SET", "VACUUM", "ANALYZE", "LOCK", "CALL"};
    static const char *const standard[] = {"CREATE", "ALTER", "DROP", "UPDATE", "DELETE", "MERGE", "TRUNCATE",
        "COMMENT", "GRANT", "REVOKE", "COPY", "DO", "ALLOW", "DISALLOW"};
    struct kl_slice verb = kl_slice(tag, strcspn(tag, " "));
    if (fields->n_warnings > 0) {
        return true;
    }
    for (size_t i = 0; i < KL_LEN(plain); i++) {
        if (kl_slice_eq_str(verb, plain[i])) {
            return false;
        }
    }
    for (size_t i = 0; i < KL_LEN(standard); i++) {
        if (kl_slice_eq_str(verb, standard[i])) {
            return fields->has_notice;
        }
    }
    return true;
}

static void set_notice(struct kl_pgwire_result *r, struct kl_slice text) {
    r->notice = kl_arena_dup(r->arena, text);
    r->notice.len = r->notice.ptr != NULL ? r->notice.len : 0;
}

static void end_rows(struct kl_sink *sink, uint64_t row_count) {
    struct kl_pgwire_result *r = result_of(sink);
    set_tag(sink, row_count);
    if (r->request->notice.len > 0) {
        set_notice(r, r->request->notice);
    }
}

static void on_message(struct kl_sink *sink, uint64_t row_count, struct kl_slice message) {
    struct kl_pgwire_result *r = result_of(sink);
    set_tag(sink, row_count);
    if (needs_notice(r->tag, &r->request->result)) {
        set_notice(r, message);
    }
}

void kl_pgwire__result_init(struct kl_pgwire_result *r, struct kl_arena *arena) {
    static const struct kl_merging_ops ops = {begin_rows, set_aside, restore_row};
    *r = (struct kl_pgwire_result){
        .merging = {{kl_merging_sink_begin, put_row, end_rows, on_message}, &ops}, .arena = arena, .rows = r->rows};
    kl_pgwire__rows_clear(&r->rows);
}
