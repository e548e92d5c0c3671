/* Transactional DDL. Tables, indexes and views that a transaction creates, alters or drops are visible only to its own
 * statements until it commits.
 *
 * The definitions are kept in a fork of the catalog (catalog/fork.c), and their records in the workspace's batch for
 * the metadata shard. Savepoints and errors therefore roll them back with all other changes, and definitions and rows
 * are committed atomically. */
#include "catalog/compare.h"
#include "sql/depend/depend.h"
#include "storage/writer/ranges.h"
#include "txn/file_copies.h"
#include "txn/internal.h"

struct kl_catalog *kl__workspace_catalog(const struct kl__workspace *ws) {
    return ws->own != NULL ? ws->own : ws->engine->options.catalog;
}

bool kl__workspace_has_ddl(const struct kl__workspace *ws) {
    return ws->own != NULL && kl_catalog_version(ws->own) != kl_cat_version(kl_catalog_base(ws->own));
}

/* Switches a partition and its recorded changes to a newer table definition. Rows are read and published with the
 * newest definition, which can also decode older schema versions. `switched` is the set of tables whose changes, in all
 * partitions, the caller has switched already. */
static void use_table(
    struct kl__workspace *ws, struct kl__txn_partition *p, struct kl_table *now, struct kl_map *switched) {
    const bool is_first = kl_map_put(switched, kl_slice(&now->id, sizeof(now->id)), now) == NULL;
    for (size_t i = 0; is_first && i < ws->writer.n_changes; i++) {
        struct kl_change *c = &ws->writer.changes[i];
        c->table = c->table->id == now->id ? now : c->table;
    }
    kl_table_ref(now);
    kl_table_unref(p->table);
    p->table = now;
}

uint64_t kl__txn_children_digest(const struct kl_cat *cat, const struct kl_table *t) {
    uint64_t digest = 0;
    for (struct kl_referencing r = {0}; kl_cat_next_referencing(cat, t, &r);) {
        const uint64_t child[] = {digest, r.child->id, r.child->version - r.child->n_cols}; /* as in kl_table_extends */
        digest = kl_slice_hash(kl_slice(child, sizeof(child)));
    }
    return digest;
}

/* Returns true if `other` has every index of t whose entries are written with the rows. */
static bool has_indexes_of(const struct kl_table *other, const struct kl_table *t) {
    for (size_t i = 0; i < t->n_indexes; i++) {
        if (t->indexes[i].method == KL_INDEX_BTREE && kl_table_index(other, t->indexes[i].id) == NULL) {
            return false;
        }
    }
    return true;
}

void kl__workspace_skips_checks(struct kl__workspace *ws) { ws->skips_checks = true; }

static size_t count_unvalidated(const struct kl_table *t) {
    size_t n = 0;
    for (size_t i = 0; i < kl_table_n_conditions(t); i++) {
        n += t->checks[i].not_valid;
    }
    return n;
}

/* Switches a partition to the table's definition in `cat`. Returns false if that is incompatible. */
static bool follow_table(
    struct kl__workspace *ws, struct kl__txn_partition *p, const struct kl_cat *cat, struct kl_map *switched) {
    struct kl_table *old = p->committed_table, *now = kl_cat_table_by_id(cat, p->table->id);
    if (now == old) {
        return true;
    }
    if (now == NULL || p->table != old || !kl_table_extends(now, old)) {
        return false;
    }
    if (ws->skips_checks && count_unvalidated(now) != count_unvalidated(old)) {
        return false;
    }
    uint64_t children = kl__txn_children_digest(cat, now);
    if (p->written && (now->version != old->version || children != p->children || !has_indexes_of(old, now) ||
                          !has_indexes_of(now, old))) {
        return false;
    }

    use_table(ws, p, now, switched);
    kl_table_ref(now);
    kl_table_unref(old);
    p->committed_table = now;
    p->children = children;
    return true;
}

enum kl_rc kl__txn_follow_tables(struct kl__workspace *ws, const struct kl_cat *cat) {
    kl_auto_map switched = {0};
    for (struct kl__txn_partition *p = ws->partitions; p != NULL; p = p->next) {
        if (kl__txn_depends_on(p) && !follow_table(ws, p, cat, &switched)) {
            return KL_E_STALE_PLAN;
        }
    }
    return KL_OK;
}

/* Updates the partitions to the table definitions in the transaction's current catalog. If another transaction has
 * changed a table that this one depends on, the old definition is kept so that the next validation fails. */
static void refresh_tables(struct kl__workspace *ws) {
    kl_auto_map switched = {0};
    for (struct kl__txn_partition *p = ws->partitions; p != NULL; p = p->next) {
        uint32_t id = p->table->id;
        struct kl_table *now = kl_cat_table_by_id(ws->cat, id);
        struct kl_table *committed = ws->own != NULL ? kl_cat_table_by_id(kl_catalog_base(ws->own), id) : now;
        if (now != NULL && now != p->table && (committed == p->committed_table || !kl__txn_depends_on(p))) {
            use_table(ws, p, now, &switched);
        }
        if (committed != p->committed_table && !kl__txn_depends_on(p)) {
            kl_table_unref(p->committed_table);
            p->committed_table = committed;
            if (committed != NULL) {
                kl_table_ref(committed);
            }
        }
    }
}

static void reload_catalog(struct kl__workspace *ws) {
    /* Releasing the catalog is safe, because the partitions hold their own references to their tables. */
    kl_cat_release(ws->cat);
    ws->writer.cat = ws->cat = kl_catalog_acquire(kl__workspace_catalog(ws));
    refresh_tables(ws);
}

enum kl_rc kl__txn_refresh_catalog(struct kl__workspace *ws, struct kl_err *err) {
    if (ws->own != NULL) {
        KL_TRY(kl_catalog_rebase(ws->own, err));
    }
    reload_catalog(ws);
    return KL_OK;
}

enum kl_rc kl__workspace_begin_ddl(
    struct kl__workspace *ws, struct kl_catalog **ret, struct kl_batch **ret_batch, struct kl_err *err) {
    struct kl__shard *meta = kl__txn_open_shard(ws, KL_SHARD_META);
    if (ws->own == NULL) {
        ws->own = kl_catalog_fork(ws->engine->options.catalog);
        kl_catalog_set_merge_check(ws->own, kl_transition_check_merge);
        reload_catalog(ws);
    }
    *ret = ws->own;
    *ret_batch = meta->batch;
    KL_TRY(kl_catalog_begin(ws->own, meta->batch, err));
    kl_batch_save_point(meta->batch);
    return KL_OK;
}

/* Deletes the rows and index entries of a table or index that the transaction created and has now dropped. The
 * background cleanup would never learn about them. */
static void forget_rows(struct kl__workspace *ws, const struct kl__txn_partition *p, const struct kl_table *now) {
    struct kl_batch *b = kl__writer_shard(&ws->writer, p->scope.shard)->batch;
    if (now == NULL && p->committed_table == NULL) {
        kl__drop_partition(b, KL_CF_ROW, &p->scope, p->table->id);
        kl__drop_partition(b, KL_CF_PK, &p->scope, p->table->id);
        kl__drop_partition(b, KL_CF_IDX, &p->scope, p->table->id);
        kl__file_copies_discard(ws, &p->scope, p->table->id);
    }
    for (size_t i = 0; i < p->table->n_indexes; i++) {
        uint32_t id = p->table->indexes[i].id;
        if ((now == NULL || kl_table_index(now, id) == NULL) &&
            (p->committed_table == NULL || kl_table_index(p->committed_table, id) == NULL)) {
            kl__drop_partition(b, KL_CF_IDX, &p->scope, id);
        }
    }
}

void kl__workspace_end_ddl(struct kl__workspace *ws, bool keep) {
    KL_ASSERT(ws->own != NULL);
    const struct kl_cat *now = keep ? kl_catalog_draft(ws->own) : NULL;
    struct kl_batch *meta = kl__txn_open_shard(ws, KL_SHARD_META)->batch;
    if (keep) {
        kl_batch_release_save_point(meta);
    } else {
        kl_batch_rollback(meta);
    }
    for (const struct kl__txn_partition *p = ws->partitions; keep && p != NULL; p = p->next) {
        const struct kl_table *t = kl_cat_table_by_id(now, p->table->id);
        if (t != p->table) {
            forget_rows(ws, p, t);
        }
    }
    if (keep) {
        kl_catalog_publish(ws->own);
    } else {
        kl_catalog_abort(ws->own);
    }
    reload_catalog(ws);
}

void kl__txn_restore_definitions(struct kl__workspace *ws, struct kl_catalog_state *s) {
    if (s->own != NULL) {
        kl_catalog_restore(ws->own, s);
    } else if (ws->own != NULL) {
        kl_catalog_close(ws->own);
        ws->own = NULL;
    }
    reload_catalog(ws);
}

/* ---- reading a table's rows for DDL ---- */

bool kl__workspace_created_table(const struct kl__workspace *ws, uint32_t table) {
    return ws->own != NULL && kl_cat_table_by_id(kl_catalog_base(ws->own), table) == NULL;
}

struct unopened_visit {
    const struct kl__workspace *ws;
    const struct kl_table *table; /* NULL if the transaction has opened none of the table's partitions */
    kl__visit_partition *visit;
    void *ctx;
};

static enum kl_rc visit_unopened(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    const struct unopened_visit *o = ctx;
    const bool is_open = o->table != NULL && kl__txn_has_partition(o->ws, o->table, scope->user);
    return is_open ? KL_OK : o->visit(o->ctx, scope, err);
}

enum kl_rc kl__workspace_each_partition(
    struct kl__workspace *ws, uint32_t table, kl__visit_partition *visit, void *ctx, struct kl_err *err) {
    struct unopened_visit unopened_visit = {.ws = ws, .visit = visit, .ctx = ctx};
    for (const struct kl__txn_partition *p = ws->partitions; p != NULL; p = p->next) {
        if (p->table->id == table) {
            unopened_visit.table = p->table;
            KL_TRY(visit(ctx, &p->scope, err));
        }
    }
    return kl__each_partition(ws->engine, table, visit_unopened, &unopened_visit, err);
}

void kl__workspace_set_source(const struct kl__workspace *ws, struct kl__partition_at *at) {
    at->snap = ws->snap;
    for (size_t i = 0; i < ws->writer.n_own; i++) {
        if (ws->shards[i].id == at->scope->shard) {
            at->batch = ws->shards[i].batch;
            at->snap = NULL;
        }
    }
}
