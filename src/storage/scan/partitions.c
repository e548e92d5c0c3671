/* Iterates over the partitions of a table.
 *
 * All rows of one user form a contiguous key range, so a table's rows form one short subrange for each user. The
 * iteration seeks to the key prefix `scope | table`, and then seeks past that scope to find the next one. */
#include "storage/scan/tiers.h"
#include "storage/writer/stream/rows.h"
#include "storage/writer/walk.h"

#include <string.h>

#define PROBED_USERS 2000

/* Seeks to the table's keys in one scope, and sets *ret to whether there are any. */
static enum kl_rc seek_table(
    struct kl_iter *it, const struct kl_scope *scope, uint32_t table, bool *ret, struct kl_err *err) {
    struct kl_key part;
    kl_key_partition(&part, scope, table);
    kl_iter_seek(it, kl_key_view(&part));
    *ret = kl_iter_valid(it) && kl_slice_starts_with(kl_iter_key(it), kl_key_view(&part));
    /* Report an iterator error now, because the next seek would clear it. */
    return kl_iter_valid(it) ? KL_OK : kl_iter_status(it, err);
}

struct walk {
    struct kl_engine *engine;
    enum kl_cf cf;
    uint32_t id;              /* table id, or index id in the index column family */
    struct kl_snapshot *snap; /* snapshot to read, or NULL for the latest state */
    kl__visit_partition *visit;
    void *ctx;
    size_t *scopes_left; /* the walk returns KL_E_END when this counter is used up; NULL means no limit */
    bool skips_shared;   /* set for a USER table, so that no seek steps over the deleted rows of SHARED ones */
};

/* Calls the visitor for each scope that has keys under walk->id. One iterator covers all shards, so that an empty shard
 * costs nothing. */
static enum kl_rc walk_shards(const struct walk *walk, struct kl_err *err) {
    struct kl_iter_options o = {.cf = walk->cf, .snap = walk->snap};
    struct kl_iter *it = kl_iter_new(walk->engine->options.store, &o);
    enum kl_rc rc = KL_OK;
    kl__seek_shard(it, walk->skips_shared ? KL_SHARD_USER0 : KL_SHARD_SHARED);
    while (rc == KL_OK && kl__shard_at(it) < walk->engine->n_shards) {
        struct kl_scope found;
        struct kl_slice rest;
        struct kl_key scope_key;
        char user[KL_USER_ID_MAX];
        uint32_t at;
        bool has_keys;
        if (walk->scopes_left != NULL && (*walk->scopes_left)-- == 0) {
            rc = KL_E_END;
            break;
        }
        rc = kl_key_parse(kl_iter_key(it), &found, &at, &rest);
        if (rc != KL_OK) {
            kl_fail(err, rc, "a key in the store is corrupt");
            break;
        }
        memcpy(user, found.user.ptr, found.user.len);
        struct kl_scope scope = {found.shard, found.kind, kl_slice(user, found.user.len)};
        rc = seek_table(it, &scope, walk->id, &has_keys, err);
        if (rc == KL_OK && has_keys) {
            rc = walk->visit(walk->ctx, &scope, err);
        }
        kl_key_scope(&scope_key, &scope);
        if (!kl_key_next_prefix(&scope_key)) {
            break;
        }
        kl_iter_seek(it, kl_key_view(&scope_key));
    }
    return kl_iter_end(it, rc, err);
}

enum kl_rc kl__each_partition_in(
    struct kl_engine *e, enum kl_cf cf, uint32_t id, kl__visit_partition *visit, void *ctx, struct kl_err *err) {
    const struct walk walk = {.engine = e, .cf = cf, .id = id, .visit = visit, .ctx = ctx};
    return walk_shards(&walk, err);
}

enum kl_rc kl__each_partition_at(
    struct kl_engine *e, const struct kl__keys_at *at, kl__visit_partition *visit, void *ctx, struct kl_err *err) {
    const struct walk walk = {.engine = e, .cf = at->cf, .id = at->id, .snap = at->snap, .visit = visit, .ctx = ctx};
    return walk_shards(&walk, err);
}

/* Calls the original visitor only if the partition has no hot rows, because the first pass has visited the others. */
static enum kl_rc visit_if_cold(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    const struct walk *hot = ctx;
    struct kl_key part;
    kl_key_partition(&part, scope, hot->id);
    struct kl_iter_options o = {.cf = KL_CF_ROW, .prefix = kl_key_view(&part), .snap = hot->snap};
    enum kl_rc rc = kl_kv_has(hot->engine->options.store, &o, err);
    return rc == KL_E_NOT_FOUND ? hot->visit(hot->ctx, scope, err) : rc;
}

/* The passes over hot and archived rows use the same snapshot. Otherwise a partition could gain its first hot row or
 * lose its last one between them, and neither pass would visit it. */
enum kl_rc kl__each_partition(
    struct kl_engine *e, uint32_t table, kl__visit_partition *visit, void *ctx, struct kl_err *err) {
    struct walk hot = {.engine = e,
        .cf = KL_CF_ROW,
        .id = table,
        .snap = kl_snapshot_take(e->options.store),
        .visit = visit,
        .ctx = ctx};
    struct walk cold = hot;
    cold.cf = KL_CF_SEG;
    cold.visit = visit_if_cold;
    cold.ctx = &hot;
    enum kl_rc rc = walk_shards(&hot, err);
    if (rc == KL_OK && kl__may_have_segments(e, table)) {
        rc = walk_shards(&cold, err);
    }
    kl_snapshot_release(e->options.store, hot.snap);
    return rc;
}

/* ---- checking whether a table has rows ---- */

struct row_search {
    struct kl_engine *engine;
    struct kl_table *table;
    bool found;
    struct kl_slice except; /* user whose rows the search ignores; empty to search the rows of all users */
};

static enum kl_rc found_row(void *ctx, struct kl_slice bytes, int64_t seq, struct kl_err *err) {
    (void)bytes, (void)seq, (void)err;
    ((struct row_search *)ctx)->found = true;
    return KL_E_END;
}

static enum kl_rc check_partition(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct row_search *a = ctx;
    const struct kl__partition_at at = {.table = a->table, .scope = scope};
    if (a->except.len > 0 && kl_slice_eq(scope->user, a->except)) {
        return KL_OK;
    }
    KL_TRY(kl__each_row(a->engine, &at, found_row, a, err));
    return a->found ? KL_E_END : KL_OK;
}

enum kl_rc kl__table_any_row(struct kl_engine *e, struct kl_table *table, bool *ret, struct kl_err *err) {
    struct row_search a = {.engine = e, .table = table};
    for (unsigned s = 0; s < e->n_shards; s++) {
        a.found = a.found || kl__streams_any(e->shards[s].streams, table->id);
    }
    enum kl_rc rc = a.found ? KL_OK : kl__each_partition(e, table->id, check_partition, &a, err);
    if (rc != KL_OK && rc != KL_E_END) {
        return rc;
    }
    *ret = a.found;
    return KL_OK;
}

enum kl_rc kl__table_has_other_users(
    struct kl_engine *e, struct kl_table *table, struct kl_slice user, bool *ret, struct kl_err *err) {
    struct row_search a = {.engine = e, .table = table, .except = user};
    enum kl_rc rc = kl__each_partition(e, table->id, check_partition, &a, err);
    if (rc != KL_OK && rc != KL_E_END) {
        return rc;
    }
    *ret = a.found;
    return KL_OK;
}

static enum kl_rc check_if_dropped(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    const struct row_search *a = ctx;
    enum kl_role role;
    enum kl_rc rc = kl_user_role_at(a->engine->options.store, NULL, scope->user, &role, err);
    return rc == KL_E_NOT_FOUND ? check_partition(ctx, scope, err) : rc;
}

enum kl_rc kl__table_has_dropped_users(struct kl_engine *e, struct kl_table *table, bool *ret, struct kl_err *err) {
    struct row_search a = {.engine = e, .table = table};
    enum kl_rc rc = kl__each_partition(e, table->id, check_if_dropped, &a, err);
    *ret = a.found;
    return rc == KL_E_END ? KL_OK : rc;
}

/* Searches the partition's primary key entries, which exist for exactly the live rows, including archived ones. A table
 * without a primary key needs its rows to be read. */
static enum kl_rc probe_partition(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct row_search *a = ctx;
    if (a->table->n_pk == 0) {
        return check_partition(ctx, scope, err);
    }
    a->found = !kl_slice_eq(scope->user, a->except);
    return a->found ? KL_E_END : KL_OK;
}

bool kl__table_probe_other_users(struct kl_engine *e, struct kl_table *table, struct kl_slice user) {
    struct row_search a = {.engine = e, .table = table, .except = user};
    struct kl_err ignored = {0};
    size_t scopes_left = PROBED_USERS;
    struct walk walk = {.engine = e,
        .cf = table->n_pk > 0 ? KL_CF_PK : KL_CF_ROW,
        .id = table->id,
        .visit = probe_partition,
        .ctx = &a,
        .scopes_left = &scopes_left,
        .skips_shared = !kl_table_is_shared(table)};
    if (walk_shards(&walk, &ignored) == KL_OK && table->n_pk == 0) {
        walk.cf = KL_CF_SEG;
        (void)walk_shards(&walk, &ignored);
    }
    return a.found;
}
