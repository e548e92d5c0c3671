/* Computes limits and totals, and measures data that was restored or was written while its user had no quota.
 *
 * A measurement reads one user's partitions in the query pool, before that user's next write. It never delays other
 * users. Writes that add data wait for the measurement, so only a concurrent DELETE can make its result too high. For a
 * user without a storage quota, only the tables with USER_BYTES are measured. */
#include "auth/api_key.h"
#include "storage/history/history.h"
#include "storage/quota/ledger.h"
#include "storage/quota/unused_ids.h"
#include "storage/scan/user_records.h"
#include "storage/writer/erased.h"
#include "storage/writer/shard_map.h"

#include <stdlib.h>

/* Deleted rows count toward the quota only when they exceed the limit plus this margin. The margin provides space for
 * tombstones that are stored without their long values. */
#define DELETED_MARGIN_BYTES ((uint64_t)64 << 20)
#define CHANGE_BYTES ((size_t)64 << 20) /* memory limit for decoding the record of one change */
#define CHECK_EVERY 1024                /* rows between two checks for cancellation */

struct kl__quotas *kl__quotas_new(kl__stream_bytes *stream_bytes) {
    struct kl__quotas *q = kl_xcalloc(1, sizeof(*q));
    q->stream_bytes = stream_bytes;
    q->unused_ids = kl__unused_ids_new();
    return q;
}

void kl__quotas_free(struct kl__quotas *q) {
    if (q != NULL) {
        kl__unused_ids_free(q->unused_ids);
        free(q);
    }
}

/* ---- limits and totals ---- */

uint64_t kl__quota_limit(const struct kl_engine *e, const struct kl_user *u) {
    const struct kl_quota_options *o = &e->options.quotas;
    if (u->deleted_us != 0 || u->role == KL_ROLE_SYSTEM) {
        return 0;
    }
    if (u->has_storage_limit) {
        return u->storage_limit;
    }
    if (u->role > KL_ROLE_USER) {
        return 0;
    }
    if (!u->signed_up) {
        return o->user_bytes;
    }
    bool is_lower = o->anonymous_bytes > 0 && (o->signup_bytes == 0 || o->anonymous_bytes < o->signup_bytes);
    return u->auth_type == KL_AUTH_ANONYMOUS && is_lower ? o->anonymous_bytes : o->signup_bytes;
}

enum kl_rc kl__quota_limit_of(struct kl_engine *e, struct kl_slice user, uint64_t *ret, struct kl_err *err) {
    if (kl_slice_eq(user, KL_ANON_USER)) { /* all visitors share the quota of one anonymous account */
        *ret = kl__quota_limit(e, &(struct kl_user){.signed_up = true, .auth_type = KL_AUTH_ANONYMOUS});
        return KL_OK;
    }

    struct kl_arena arena;
    struct kl_user u;
    struct kl_err get_err;
    kl_arena_init(&arena, 0);
    enum kl_rc rc = kl_user_get(e->options.store, user, &arena, &u, &get_err);
    *ret = rc == KL_OK ? kl__quota_limit(e, &u) : 0;
    kl_arena_deinit(&arena);
    return rc == KL_OK || rc == KL_E_NOT_FOUND ? KL_OK : kl_fail(err, rc, "%s", get_err.msg);
}

uint64_t kl__usage_total(const struct kl__usage *u, uint64_t limit) {
    uint64_t counted_deleted = u->deleted - KL_MIN(u->deleted, limit + DELETED_MARGIN_BYTES);
    return u->rows + u->shared + u->history + u->streams + u->files + counted_deleted;
}

enum kl_rc kl__usage_sum(const struct kl__ledger *own, const struct kl__ledger *shared, const struct kl__writer *w,
    struct kl__usage *ret, struct kl_err *err) {
    struct kl_engine *e = own->engine;
    *ret = (struct kl__usage){0};
    kl__ledger_sum(own, ret);
    kl__ledger_sum(shared, ret);
    struct kl_batch *batch = kl__owned_batch(w, kl__user_scope(e, own->user).shard);
    return e->quotas->stream_bytes(e, batch, own->user, &ret->streams, err);
}

/* ---- measuring ---- */

/* One user's stored usage (ledger), and the measurement of the user's data that completes it. */
struct measurement {
    struct kl__awaited awaited;
    struct kl_cat *cat;
    /* own: the stored usage; found: the measured usage, whose measured_for is 0 unless all tables were measured. */
    struct kl__ledger own, found;
    struct kl__ledger base; /* the stored usage of each table with USER_BYTES, in the snapshot that was measured */
    int64_t begun_ns;
};

struct row_sum {
    const struct kl_deadline *until;
    uint64_t rows;
    int64_t bytes;
};

static enum kl_rc add_row(void *ctx, struct kl_slice bytes, int64_t seq, struct kl_err *err) {
    struct row_sum *sum = ctx;
    (void)seq;
    sum->bytes += kl__row_cost(bytes);
    return sum->rows++ % CHECK_EVERY == 0 ? kl_deadline_check(sum->until, err) : KL_OK;
}

/* Adds the user's hot rows, archived rows and files in one table to `found`. */
static enum kl_rc measure_partition(struct kl__ledger *found, struct kl_table *t, struct kl_snapshot *snap,
    const struct kl_deadline *until, struct kl_err *err) {
    struct kl_engine *e = found->engine;
    const struct kl_scope scope = kl__user_scope(e, found->user);
    struct row_sum sum = {.until = until};
    enum kl_rc rc =
        kl__each_row(e, &(struct kl__partition_at){.table = t, .scope = &scope, .snap = snap}, add_row, &sum, err);
    KL_TRY(rc);
    kl__ledger_add(found, t->id, KL__USAGE_ROWS, sum.bytes);

    struct kl_key prefix;
    kl_file_column_key(&prefix, &scope, t->id, -1);
    struct kl_iter *it = kl_iter_new(
        e->options.store, &(struct kl_iter_options){.cf = KL_CF_IDX, .prefix = kl_key_view(&prefix), .snap = snap});
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_file_column_record f;
        rc = kl_file_column_decode(kl_iter_value(it), kl_file_column_key_last(kl_iter_key(it)), &f, err);
        if (rc == KL_OK) {
            kl__ledger_add(found, t->id, KL__USAGE_FILES, kl__file_cost(&f));
        }
    }
    KL_TRY(kl_iter_end(it, rc, err));

    kl_file_column_key_document_size(&prefix, &scope, t->id, -1);
    it = kl_iter_new(
        e->options.store, &(struct kl_iter_options){.cf = KL_CF_IDX, .prefix = kl_key_view(&prefix), .snap = snap});
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        int64_t bytes = 0;
        rc = kl_file_column_decode_document_size(kl_iter_value(it), &bytes, err);
        kl__ledger_add(found, t->id, KL__USAGE_FILES, bytes);
    }
    return kl_iter_end(it, rc, err);
}

/* Measures one table into m->found. If it has USER_BYTES, also marks it as measured and adds it to m->base. */
static enum kl_rc measure_table(
    struct measurement *m, struct kl_table *t, const struct kl_deadline *until, struct kl_err *err) {
    struct kl_engine *e = m->own.engine;
    struct kl__ledger stored;
    kl__ledger_init(&stored, e, m->cat, m->own.user, false);
    stored.snap = kl_snapshot_take(e->options.store);
    enum kl_rc rc = measure_partition(&m->found, t, stored.snap, until, err);
    if (rc == KL_OK && t->options.quotas.bytes > 0) {
        rc = kl__ledger_read(&stored, NULL, err);
        for (enum kl__usage_kind kind = KL__USAGE_ROWS; kind <= KL__USAGE_FILES; kind++) {
            kl__ledger_set(&m->base, t->id, kind, kl__ledger_get(&stored, t->id, kind).amount);
        }
        kl__ledger_set(&m->found, t->id, KL__USAGE_MEASURED, (uint64_t)t->options.quotas.bytes_since + 1);
    }
    kl_snapshot_release(e->options.store, stored.snap);
    kl__ledger_deinit(&stored);
    return rc;
}

struct history_sum {
    struct kl__ledger *found;
    const struct kl_deadline *until;
    enum kl__usage_kind kind;
    /* Remaining bytes of updates without effect that are not charged. A restore records one for each row. The amount is
     * limited, because a user can write such updates too. */
    int64_t free_bytes;
};

static bool keeps_values(const struct kl__change_row *row) {
    struct kl_row_head head;
    struct kl_slice before, after;
    return row->op == KL_CHANGE_UPDATE && kl_row_split(row->before, row->before_seq, &head, &before) == KL_OK &&
           kl_row_split(row->after, row->seq, &head, &after) == KL_OK && kl_slice_eq(before, after);
}

static enum kl_rc add_changed_row(void *ctx, const struct kl__change_row *row, struct kl_err *err) {
    struct history_sum *sum = ctx;
    int64_t bytes = kl__row_cost(row->before) + kl__row_cost(row->after);
    int64_t waived = keeps_values(row) ? KL_MIN(bytes, sum->free_bytes) : 0;
    sum->free_bytes -= waived;
    kl__ledger_add(sum->found, row->table->id, sum->kind, bytes - waived);
    return kl_deadline_check(sum->until, err);
}

/* Adds the history rows of one change to sum->found, dated at the time of that change. */
static enum kl_rc measure_change(
    struct history_sum *sum, struct kl__history_reader *h, const struct kl__change_record *c, struct kl_err *err) {
    struct kl__ledger *found = sum->found;
    sum->kind = c->covers_all_tables ? KL__USAGE_AGENT_HISTORY : KL__USAGE_HISTORY;
    int64_t now_s = found->now_s;
    if (c->is_undo) {
        sum->kind = KL__USAGE_UNDO_HISTORY;
    }
    found->now_s = c->at_us / KL_US_PER_SEC;
    enum kl_rc rc = kl__change_rows(h, c, add_changed_row, sum, err);
    found->now_s = now_s;
    if (rc != KL_E_EXEC) {
        return rc;
    }
    kl_err_clear(err); /* ignore the error, which means that part of the change's history has already expired */
    return KL_OK;
}

/* Adds the history of the user's USER tables to `found`. */
static enum kl_rc measure_history(struct kl__ledger *found, const struct kl_deadline *until, struct kl_err *err) {
    struct kl_engine *e = found->engine;
    struct kl__history_reader h = {.engine = e,
        .cat = found->cat,
        .scope = kl__user_scope(e, found->user),
        .snap = kl_snapshot_take(e->options.store)};
    struct kl__usage live = {0};
    kl__ledger_sum(found, &live);
    struct history_sum sum = {.found = found, .until = until, .free_bytes = 2 * (int64_t)live.rows};
    struct kl__change_record c = {0};
    struct kl_arena arena;
    enum kl_rc rc = KL_OK;
    kl_arena_init(&arena, CHANGE_BYTES);
    while (rc == KL_OK && (rc = kl__change_next(&h, c.id, &arena, &c, err)) == KL_OK) {
        rc = measure_change(&sum, &h, &c, err);
        kl_arena_reset(&arena);
    }
    kl_arena_deinit(&arena);
    kl__history_reader_deinit(&h);
    kl_snapshot_release(e->options.store, h.snap);
    return kl_ignore_missing(rc);
}

/* Returns true if a measurement of all tables replaces entries like this one. Deleted rows and writes are not measured,
 * and merge_table handles the size of a table with USER_BYTES. */
static bool is_replaced(const struct measurement *m, const struct kl__ledger_entry *en) {
    if (en->kind <= KL__USAGE_FILES) {
        return kl__ledger_get(&m->found, en->table, KL__USAGE_MEASURED).amount == 0;
    }
    return en->kind < KL__USAGE_KINDS && en->kind != KL__USAGE_DELETED;
}

/* Returns true if another measurement of the table was stored, or a restore deleted the ledger, since `m` began. */
static bool is_superseded(const struct kl__ledger *own, const struct measurement *m, uint32_t table) {
    const struct kl__ledger_entry now = kl__ledger_get(own, table, KL__USAGE_MEASURED);
    const struct kl__ledger_entry before = kl__ledger_get(&m->own, table, KL__USAGE_MEASURED);
    return now.amount != before.amount || now.last_s != before.last_s;
}

/* Stores the measured size of a table with USER_BYTES in `own`. Changes since the measurement's snapshot are kept,
 * because a transaction that wrote its rows earlier can commit in between. */
static void merge_table(struct kl__ledger *own, const struct measurement *m, const struct kl__ledger_entry *mark) {
    for (enum kl__usage_kind kind = KL__USAGE_ROWS; kind <= KL__USAGE_FILES; kind++) {
        int64_t found = (int64_t)kl__ledger_get(&m->found, mark->table, kind).amount;
        kl__ledger_add(own, mark->table, kind, found - (int64_t)kl__ledger_get(&m->base, mark->table, kind).amount);
    }
    kl__ledger_set(own, mark->table, KL__USAGE_MEASURED, mark->amount);
}

/* Copies the parts of a measurement that the ledger `own` still lacks. Returns false if there are none. */
static bool merge_measured(struct kl__ledger *own, const struct measurement *m) {
    const struct kl__ledger *found = &m->found;
    bool has_merged = false;
    for (size_t i = 0; i < found->n; i++) {
        const struct kl__ledger_entry *en = &found->entries[i];
        if (en->kind == KL__USAGE_MEASURED && kl__ledger_lacks_table(own, kl_cat_table_by_id(m->cat, en->table)) &&
            !is_superseded(own, m, en->table)) {
            merge_table(own, m, en);
            has_merged = true;
        }
    }
    if (found->measured_for == 0 || !kl__ledger_is_incomplete(own, found->measured_for)) {
        return has_merged;
    }

    size_t n = 0;
    for (size_t i = 0; i < own->n; i++) {
        if (!is_replaced(m, &own->entries[i])) {
            own->entries[n++] = own->entries[i];
        }
    }
    KL_GROW(own->entries, own->cap, n + found->n);
    for (size_t i = 0; i < found->n; i++) {
        if (is_replaced(m, &found->entries[i])) {
            own->entries[n++] = found->entries[i];
        }
    }
    own->n = n;
    own->measured_for = found->measured_for;
    return true;
}

/* Reads the user's ledger, and measures the user's data if the ledger is incomplete. The caller must call
 * measurement_deinit, even after an error. */
static enum kl_rc measurement_init(struct measurement *m, struct kl_engine *e, struct kl_slice user,
    const struct kl_deadline *until, struct kl_err *err) {
    uint64_t limit;
    *m = (struct measurement){.cat = kl_catalog_acquire(e->options.catalog), .begun_ns = kl_clock_mono_ns()};
    kl__ledger_init(&m->own, e, m->cat, user, false);
    kl__ledger_init(&m->found, e, m->cat, user, false);
    kl__ledger_init(&m->base, e, m->cat, user, false);
    KL_TRY(kl__quota_limit_of(e, user, &limit, err));
    KL_TRY(kl__ledger_read(&m->own, NULL, err));

    bool measures_all = limit > 0 && kl__ledger_is_incomplete(&m->own, limit);
    for (size_t i = 0; i < kl_cat_n_tables(m->cat); i++) {
        struct kl_table *t = kl_cat_table_at(m->cat, i);
        if (t->type == KL_TABLE_USER && (measures_all || kl__ledger_lacks_table(&m->own, t))) {
            KL_TRY(measure_table(m, t, until, err));
        }
    }
    if (!measures_all) {
        return KL_OK;
    }
    m->found.measured_for = limit;
    return measure_history(&m->found, until, err);
}

static void measurement_deinit(struct measurement *m) {
    kl__ledger_deinit(&m->own);
    kl__ledger_deinit(&m->found);
    kl__ledger_deinit(&m->base);
    kl_cat_release(m->cat);
}

/* Returns true if the catalog `now` has a USER table that did not exist when the user's data was measured. A restore
 * may have loaded rows into that table. */
static bool misses_table(const struct measurement *m, const struct kl_cat *now) {
    for (size_t i = 0; i < kl_cat_n_tables(now); i++) {
        const struct kl_table *t = kl_cat_table_at(now, i);
        if (t->type == KL_TABLE_USER && kl_cat_table_by_id(m->cat, t->id) == NULL) {
            return true;
        }
    }
    return false;
}

/* Stores the measured size of a user's data, unless it is out of date or a concurrent measurement was stored first.
 * Runs on the writer. */
static enum kl_rc apply_measurement(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct measurement *m = KL_CONTAINER_OF(c, struct measurement, awaited.cmd);
    struct kl__ledger own;
    (void)s;
    if (kl__is_erased_since(w->engine, m->own.user, m->begun_ns) ||
        (m->found.measured_for > 0 && misses_table(m, w->cat))) {
        return KL_OK;
    }
    kl__ledger_init(&own, w->engine, w->cat, m->own.user, false);
    enum kl_rc rc = kl__ledger_read(&own, w, &c->err);
    if (rc == KL_OK && merge_measured(&own, m)) {
        kl__ledger_write(&own);
        kl__ledger_clear_recount(&own);
    }
    kl__ledger_deinit(&own);
    return rc;
}

/* The statement's deadline does not apply to measuring the data, because a user with much data could otherwise never
 * write again. */
enum kl_rc kl__quota_prepare(
    struct kl_engine *e, struct kl_slice user, const _Atomic bool *cancelled, struct kl_err *err) {
    if (!kl__owns_shard(e, kl_shard_of_user(user, e->user_shards))) {
        return KL_OK;
    }
    struct measurement m;
    enum kl_rc rc = measurement_init(&m, e, user, &(struct kl_deadline){.cancelled = cancelled}, err);
    if (rc == KL_OK && (m.found.measured_for > 0 || m.found.n > 0)) {
        kl__awaited_init(&m.awaited, e, kl__user_scope(e, user).shard, apply_measurement);
        rc = kl__awaited_end(&m.awaited, kl__cmd_post(&m.awaited.cmd), err);
    }
    measurement_deinit(&m);
    return rc;
}

static void fill_table_usage(const struct kl__ledger *l, struct kl__table_usage *usage) {
    uint32_t table = usage->table->id;
    usage->rows = kl__ledger_get(l, table, KL__USAGE_ROWS).amount;
    usage->files = kl__ledger_get(l, table, KL__USAGE_FILES).amount;
    for (enum kl_period p = 0; p < KL_PERIODS; p++) {
        const struct kl__ledger_entry en = kl__ledger_get(l, table, KL__USAGE_WRITES + p);
        usage->writes[p] = en.amount;
        usage->resets_s[p] = en.amount > 0 ? kl__ledger_reset_s(&en) : 0;
    }
}

enum kl_rc kl__quota_usage(struct kl_engine *e, struct kl_slice user, const struct kl_deadline *until,
    struct kl__usage_report *report, struct kl_err *err) {
    struct measurement m;
    struct kl__ledger shared;
    enum kl_rc rc = measurement_init(&m, e, user, until, err);
    kl__ledger_init(&shared, e, m.cat, user, true);
    if (rc == KL_OK) {
        merge_measured(&m.own, &m);
        rc = kl__ledger_read(&shared, NULL, err);
    }
    if (rc == KL_OK) {
        rc = kl__usage_sum(&m.own, &shared, NULL, &report->storage, err);
    }
    for (size_t i = 0; rc == KL_OK && i < report->n_tables; i++) {
        struct kl__table_usage *usage = &report->tables[i];
        fill_table_usage(usage->table->type == KL_TABLE_SHARED ? &shared : &m.own, usage);
    }
    kl__ledger_deinit(&shared);
    measurement_deinit(&m);
    return rc;
}
