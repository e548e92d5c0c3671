/* Iterates over the partitions of a table.
 *
 * The iteration makes one pass in key order (kv/partitions.h). A SHARED table has a single partition, so its iteration
 * reads no user's keys. */
#include "kv/partitions.h"
#include "storage/scan/tiers.h"
#include "storage/writer/stream/rows.h"
#include "storage/writer/walk.h"

#define PROBED_USERS 2000

struct walk {
    struct kl_engine *engine;
    enum kl_cf cf;
    bool has_segments;        /* also visits the partitions that have keys only in KL_CF_SEG */
    uint32_t id;              /* table id, or index id in the index column family */
    struct kl_snapshot *snap; /* snapshot to read, or NULL for the latest state */
    kl__visit_partition *visit;
    void *ctx;
    size_t *probes_left; /* the walk returns KL_E_END when this counter is used up; NULL means no limit */
    bool is_shared;      /* reads only the shared scope */
    bool skips_shared;   /* set for a USER table, so that no seek steps over the deleted rows of SHARED ones */
};

/* Returns an iterator at the first key that the walk reads. It covers all shards, so an empty one costs nothing. */
static struct kl_iter *open_iterator(const struct walk *walk, enum kl_cf cf) {
    struct kl_key prefix;
    kl_key_partition(&prefix, &(struct kl_scope){.shard = KL_SHARD_SHARED, .kind = KL_SCOPE_SHARED}, walk->id);
    const struct kl_iter_options options = {
        .cf = cf, .prefix = walk->is_shared ? kl_key_view(&prefix) : KL_SLICE_NONE, .snap = walk->snap};
    struct kl_iter *it = kl_iter_new(walk->engine->options.store, &options);
    if (walk->is_shared) {
        kl_iter_seek_first(it);
    } else {
        const uint16_t last = (uint16_t)(walk->engine->n_shards - 1);
        kl__seek_shards(it, walk->skips_shared ? KL_SHARD_USER0 : KL_SHARD_SHARED, last);
    }
    return it;
}

/* Moves forward to the next partition, unless the cursor is in one. Sets *ret_found to whether there is one. */
static enum kl_rc find_partition(
    const struct walk *walk, struct kl_partitions *p, bool *ret_found, struct kl_err *err) {
    enum kl_rc rc;
    do {
        if (walk->probes_left != NULL && (*walk->probes_left)-- == 0) {
            return KL_E_END;
        }
        rc = kl_partitions_step(p, err);
    } while (rc == KL_E_NOT_FOUND);
    *ret_found = rc == KL_OK;
    return rc == KL_E_END ? KL_OK : rc;
}

/* Calls the visitor for each scope that has keys under walk->id, in key order. */
static enum kl_rc walk_shards(const struct walk *walk, struct kl_err *err) {
    kl_auto_iter *hot = open_iterator(walk, walk->cf);
    kl_auto_iter *archived = walk->has_segments ? open_iterator(walk, KL_CF_SEG) : NULL;
    struct kl_partitions a = {.it = hot, .ids = &walk->id, .n_ids = 1}, b = {.it = archived, .ids = a.ids, .n_ids = 1};
    bool has_a = false, has_b = false;
    KL_TRY(find_partition(walk, &a, &has_a, err));
    KL_TRY(archived != NULL ? find_partition(walk, &b, &has_b, err) : KL_OK);
    while (has_a || has_b) {
        const int order = has_a && has_b ? kl_slice_cmp(kl_key_view(&a.prefix), kl_key_view(&b.prefix)) : has_b - has_a;
        KL_TRY(walk->visit(walk->ctx, order <= 0 ? &a.scope : &b.scope, err));
        if (order <= 0) {
            kl_partitions_leave(&a);
            KL_TRY(find_partition(walk, &a, &has_a, err));
        }
        if (order >= 0) {
            kl_partitions_leave(&b);
            KL_TRY(find_partition(walk, &b, &has_b, err));
        }
    }
    return KL_OK;
}

enum kl_rc kl__each_partition_in(
    struct kl_engine *e, enum kl_cf cf, uint32_t id, kl__visit_partition *visit, void *ctx, struct kl_err *err) {
    return kl__each_partition_at(e, &(struct kl__keys_at){.cf = cf, .id = id}, visit, ctx, err);
}

enum kl_rc kl__each_partition_at(
    struct kl_engine *e, const struct kl__keys_at *at, kl__visit_partition *visit, void *ctx, struct kl_err *err) {
    const struct walk walk = {.engine = e,
        .cf = at->cf,
        .id = at->id,
        .snap = at->snap,
        .visit = visit,
        .ctx = ctx,
        .is_shared = kl__is_shared_table_id(e, at->id)};
    return walk_shards(&walk, err);
}

/* Completes and runs a walk over hot and archived rows. Both are read at one snapshot. Otherwise a partition could be
 * archived in between, and would not be visited. */
static enum kl_rc walk_tiers(struct walk walk, struct kl_err *err) {
    walk.cf = KL_CF_ROW;
    walk.snap = kl_snapshot_take(walk.engine->options.store);
    walk.has_segments = kl__may_have_segments(walk.engine, walk.id);
    const enum kl_rc rc = walk_shards(&walk, err);
    kl_snapshot_release(walk.engine->options.store, walk.snap);
    return rc;
}

enum kl_rc kl__each_partition(
    struct kl_engine *e, uint32_t table, kl__visit_partition *visit, void *ctx, struct kl_err *err) {
    const bool is_shared = kl__is_shared_table_id(e, table);
    return walk_tiers((struct walk){.engine = e, .id = table, .visit = visit, .ctx = ctx, .is_shared = is_shared}, err);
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

/* Searches all partitions, and sets *ret to whether there is such a row. The table need not be in the catalog. */
static enum kl_rc search(struct row_search *a, kl__visit_partition *visit, bool *ret, struct kl_err *err) {
    const struct walk walk = {.engine = a->engine,
        .id = a->table->id,
        .visit = visit,
        .ctx = a,
        .is_shared = kl__has_only_shared_keys(a->table)};
    const enum kl_rc rc = a->found ? KL_OK : walk_tiers(walk, err);
    *ret = a->found;
    return rc == KL_E_END ? KL_OK : rc;
}

enum kl_rc kl__table_any_row(struct kl_engine *e, struct kl_table *table, bool *ret, struct kl_err *err) {
    struct row_search a = {.engine = e, .table = table};
    for (unsigned s = 0; s < e->n_shards; s++) {
        a.found = a.found || kl__streams_any(e->shards[s].streams, table->id);
    }
    return search(&a, check_partition, ret, err);
}

enum kl_rc kl__table_has_other_users(
    struct kl_engine *e, struct kl_table *table, struct kl_slice user, bool *ret, struct kl_err *err) {
    return search(&(struct row_search){.engine = e, .table = table, .except = user}, check_partition, ret, err);
}

static enum kl_rc check_if_dropped(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    const struct row_search *a = ctx;
    enum kl_role role;
    enum kl_rc rc = kl_user_role_at(a->engine->options.store, NULL, scope->user, &role, err);
    return rc == KL_E_NOT_FOUND ? check_partition(ctx, scope, err) : rc;
}

enum kl_rc kl__table_has_dropped_users(struct kl_engine *e, struct kl_table *table, bool *ret, struct kl_err *err) {
    return search(&(struct row_search){.engine = e, .table = table}, check_if_dropped, ret, err);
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
    size_t probes_left = 2 * PROBED_USERS; /* the start of a scope, and the table in it */
    struct walk walk = {.engine = e,
        .cf = table->n_pk > 0 ? KL_CF_PK : KL_CF_ROW,
        .id = table->id,
        .visit = probe_partition,
        .ctx = &a,
        .probes_left = &probes_left,
        .is_shared = kl__has_only_shared_keys(table),
        .skips_shared = !kl_table_is_shared(table)};
    if (walk_shards(&walk, &ignored) == KL_OK && table->n_pk == 0) {
        walk.cf = KL_CF_SEG;
        (void)walk_shards(&walk, &ignored);
    }
    return a.found;
}
