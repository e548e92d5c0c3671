/* CREATE INDEX, REINDEX and DROP INDEX. index_build.c builds a new index concurrently with other writes, and the
 * statement waits for the build.
 *
 * Inside a transaction, a B-tree is built immediately if it is UNIQUE, has an expression or predicate, or replaces an
 * index, or if the transaction created the table. Its entries become part of the transaction's changes, as do those of
 * an added or dropped primary key. Other indexes are built after the commit, but the statement checks that their
 * entries fit. */
#include "catalog/index.h"
#include "catalog/reindex.h"
#include "ddl/ddl_internal.h"
#include "sql/bind/table_expressions.h"
#include "storage/index/vector.h"
#include "txn/memory.h"

#include <stdlib.h>

#define CHECK_EVERY 256

struct entries {
    struct kl__ddl *ddl;
    struct kl_table *table;
    const struct kl_index *ix; /* index to build, or NULL for the primary key */
    bool removes;              /* delete the primary key entries instead of writing them */
    bool only_checks;          /* encode the entries, but do not write them */
    const struct kl_scope *scope;
    struct kl_arena arena; /* the entries of one partition, which are charged to the transaction */
    struct entry {
        struct entry *next;
        int64_t seq;
        struct kl_slice key;
        bool unique;
    } * first, **end;
    size_t n_visited, n_written;
};

/* Encodes the key of a row's primary key entry into *ret. Fails if a key column is NULL. */
static enum kl_rc primary_key(
    struct entries *e, const struct kl_row_view *view, struct kl_key *ret, struct kl_err *err) {
    struct kl__writer *w = kl__writer_current();
    struct kl_val vals[KL_PK_COLS_MAX];
    for (size_t i = 0; i < e->table->n_pk; i++) {
        KL_TRY(kl_table_get(e->table, view, e->table->pk[i], &w->scratch, &vals[i]));
        if (vals[i].null) {
            kl_fail_state(err, KL_E_CONSTRAINT, KL_STATE_NOT_NULL_VIOLATION,
                "column \"%s\" of relation \"%s\" contains NULL values and cannot be a PRIMARY KEY",
                e->table->cols[e->table->pk[i]].name, e->table->name);
            kl_err_set_column(err, e->table->ns, e->table->name, e->table->cols[e->table->pk[i]].name);
            return KL_E_CONSTRAINT;
        }
    }
    kl_buf_clear(&w->pk);
    KL_TRY(kl_table_encode_pk(e->table, vals, &w->pk, err));
    kl_key_pk(ret, e->scope, e->table->id, kl_buf_view(&w->pk));
    return KL_OK;
}

/* Computes the index or primary key entry of one row and appends it to the list. */
static enum kl_rc add_row(void *ctx, struct kl_slice bytes, int64_t seq, struct kl_err *err) {
    struct entries *e = ctx;
    struct kl__writer *w = kl__writer_current();
    struct kl_row_view view;
    struct kl__index_entry entry = {.exists = true, .sole = true};
    if (e->n_visited++ % CHECK_EVERY == 0) {
        KL_TRY(kl_deadline_check(&e->ddl->run->ctx.until, err));
    }
    enum kl_rc rc = kl_table_open_row(e->table, bytes, seq, &view);
    if (rc != KL_OK) {
        return kl_fail(err, rc, "a row of table %s cannot be read", e->table->qualified.ptr);
    }
    if (e->ix != NULL) {
        const struct kl__indexer in = {.table = e->table, .scope = e->scope, .arena = &w->scratch, .tmp = &w->idx};
        KL_TRY(kl__index_entry_of(&in, e->ix, &view, &entry, err));
    } else {
        KL_TRY(primary_key(e, &view, &entry.key, err));
    }
    kl_arena_reset(&w->scratch);
    if (!entry.exists || e->only_checks) {
        return KL_OK;
    }
    struct entry *x = KL_ARENA_NEW(&e->arena, struct entry);
    KL_TRY_ALLOC(x != NULL, err);
    *x = (struct entry){.seq = seq, .key = kl_arena_dup(&e->arena, kl_key_view(&entry.key)), .unique = entry.sole};
    KL_TRY_ALLOC(x->key.ptr != NULL, err);
    *e->end = x;
    e->end = &x->next;
    return KL_OK;
}

/* Writes one primary key entry to the batch, or deletes it if e->removes is set. Fails on a duplicate key. */
static enum kl_rc put_key(struct entries *e, struct kl_batch *b, const struct entry *x, struct kl_err *err) {
    struct kl__writer *w = kl__writer_current();
    if (e->removes) {
        kl__key_changing(w, x->key);
        kl_batch_del(b, KL_CF_PK, x->key);
        return KL_OK;
    }
    /* Only the transaction's batch can contain a duplicate key. Any entries in the store belong to an earlier primary
     * key, and this batch has deleted them. */
    if (kl_batch_has(b, KL_CF_PK, x->key) && kl_batch_get(b, KL_CF_PK, x->key, &w->value, err) == KL_OK) {
        kl_fail_state(err, KL_E_CONSTRAINT, KL_STATE_UNIQUE_VIOLATION,
            "could not create unique index \"%s\": two rows of table %s have the same key", e->table->pk_name,
            e->table->qualified.ptr);
        kl_err_set_constraint(err, e->table->ns, e->table->name, e->table->pk_name);
        return KL_E_CONSTRAINT;
    }
    kl__key_put(b, x->key, x->seq);
    return KL_OK;
}

/* Adds an index entry to the batch. Fails if it must be unique and its key is already in use. */
static enum kl_rc put_entry(struct entries *e, struct kl_batch *b, const struct entry *x, struct kl_err *err) {
    struct kl_key key = {.len = (uint16_t)x->key.len};
    int64_t owner;
    memcpy(key.data, x->key.ptr, x->key.len);
    if (x->unique) {
        enum kl_rc rc = kl__index_owner(b, &key, &kl__writer_current()->value, &owner, err);
        if (rc == KL_OK) {
            return kl__index_fail_duplicate(e->table, e->ix, err);
        }
        if (rc != KL_E_NOT_FOUND) {
            return rc;
        }
    }
    kl__index_put(b, &key, x->unique, x->seq);
    return KL_OK;
}

/* Collects the entries of all rows in a partition, and then writes them to the transaction's batch. */
static enum kl_rc add_partition(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct entries *e = ctx;
    struct kl__partition_at at = {.table = e->table, .scope = scope};
    e->scope = scope;
    e->first = NULL;
    e->end = &e->first;
    kl_arena_reset(&e->arena);
    KL_TRY(kl__workspace_open(e->ddl->ws, e->table, scope->user, err));
    kl__workspace_reads(e->ddl->ws, e->table, scope->user);
    kl__workspace_set_source(e->ddl->ws, &at);
    KL_TRY(kl__each_row(e->ddl->run->engine, &at, add_row, e, err));
    struct kl_batch *b = kl__writer_shard(kl__writer_current(), scope->shard)->batch;
    for (const struct entry *x = e->first; x != NULL; x = x->next) {
        if (++e->n_written % CHECK_EVERY == 0) {
            KL_TRY(kl__workspace_charge(e->ddl->ws, err));
        }
        KL_TRY(e->ix != NULL ? put_entry(e, b, x, err) : put_key(e, b, x, err));
    }
    return KL_OK;
}

/* Writes the entries of all rows that the transaction sees. A concurrent write to the table before the commit is a
 * conflict, and the transaction has to start over. */
static enum kl_rc put_entries(struct entries e, struct kl_err *err) {
    const struct kl_arena *scratch = &kl__writer_current()->scratch;
    kl_arena_init(&e.arena, scratch->limit);
    e.arena.charge = scratch->charge;
    const enum kl_rc rc = kl__ddl_each_partition(e.ddl, e.table->id, add_partition, &e, err);
    kl_arena_deinit(&e.arena);
    return rc;
}

enum kl_rc kl__ddl_update_key_entries(struct kl__ddl *d, const struct kl_table *t, struct kl_err *err) {
    struct kl_table *before = kl_cat_table_by_id(kl__writer_current()->cat, t->id);
    struct kl_table *after = kl_cat_table_by_id(kl_catalog_draft(d->catalog), t->id);
    if (before->n_pk > 0) {
        KL_TRY(put_entries((struct entries){.ddl = d, .table = before, .removes = true}, err));
    }
    return after->n_pk > 0 ? put_entries((struct entries){.ddl = d, .table = after}, err) : KL_OK;
}

static enum kl_rc check_partition(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct entries *e = ctx;
    struct kl__partition_at at = {.table = e->table, .scope = scope};
    e->scope = scope;
    kl__workspace_set_source(e->ddl->ws, &at);
    return kl__each_row(e->ddl->run->engine, &at, add_row, e, err);
}

/* Fails if a row's values are too long for an entry of a B-tree on plain columns. */
static enum kl_rc check_entries(struct kl__ddl *d, struct kl_table *t, const struct kl_index *ix, struct kl_err *err) {
    struct entries e = {.ddl = d, .table = t, .ix = ix, .only_checks = true};
    for (size_t i = 0; i < ix->n_cols; i++) {
        struct kl_type type = t->cols[ix->cols[i]].type;
        if (kl_type_is_varlen(type.id) && type.id != KL_T_UUID) {
            return kl__ddl_each_partition(d, t->id, check_partition, &e, err);
        }
    }
    return KL_OK;
}

enum kl_rc kl__ddl_build_in_transaction(struct kl__ddl *d, uint32_t table, uint32_t index, struct kl_err *err) {
    struct kl_table *t = kl_cat_table_by_id(kl_catalog_draft(d->catalog), table);
    const struct kl_index *ix = kl_table_index(t, index);
    bool created = kl__workspace_created_table(d->ws, table);
    /* A build that fails after the commit drops its index, and can no longer fail the transaction. */
    bool may_fail = ix->unique || kl_index_is_computed(ix) || d->stmt->bound.plan->kind == KL_PLAN_ALTER_TABLE ||
                    d->stmt->bound.plan->replace;
    if (kl__index_checks_expressions(ix)) {
        struct entries e = {.ddl = d, .table = t, .ix = ix, .only_checks = true};
        return kl__ddl_each_partition(d, t->id, check_partition, &e, err);
    }
    if (ix->method != KL_INDEX_BTREE) {
        return ix->method == KL_INDEX_HNSW ? kl__vector_available(err) : KL_OK;
    }
    if (!created && !may_fail) {
        return check_entries(d, t, ix, err);
    }
    KL_TRY(put_entries((struct entries){.ddl = d, .table = t, .ix = ix}, err));
    return kl_cat_index_ready(d->catalog, table, index, err);
}

/* ---- statements ---- */

static void build_index(struct kl__ddl *d) {
    if (d->change.changed) {
        kl__index_build(d, d->stmt->bound.plan->table->id, d->index_id);
    } else {
        kl__ddl_finish(d, KL_OK);
    }
}

/* Rebuilds the index or primary key `name` of t in the open transaction, or all of them if `name` is empty. */
static enum kl_rc reindex(struct kl__ddl *d, const struct kl_table *t, struct kl_slice name, struct kl_err *err) {
    KL_ASSERT(d->ws != NULL);
    KL_TRY(kl_cat_reindex(d->catalog, t, name, err));
    if (t->n_pk > 0 && (name.len == 0 || kl_slice_ieq_str(name, t->pk_name))) {
        KL_TRY(kl__ddl_update_key_entries(d, t, err));
    }

    for (size_t i = 0; i < t->n_indexes; i++) {
        /* Each build replaces the table's definition in the draft. */
        uint32_t id = kl_cat_table_by_id(kl_catalog_draft(d->catalog), t->id)->indexes[i].id;
        if (id != t->indexes[i].id) {
            KL_TRY(kl__ddl_build_in_transaction(d, t->id, id, err));
        }
    }
    kl__ddl_set_message(d, "Reindexed %.*s", KL_FMT(d->stmt->bound.plan->name));
    return kl__ddl_audit(d, "REINDEX");
}

enum kl_rc kl__ddl_create_index(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    const struct kl_table *t = kl_cat_table_by_id(kl__writer_current()->cat, p->table->id);
    d->then = build_index;
    if (t == NULL || t->version != p->table->version) {
        return KL_E_STALE_PLAN;
    }
    if (p->replace) {
        return reindex(d, t, p->index->name, err);
    }
    enum kl_rc rc = kl_cat_create_index(
        d->catalog, kl_slice_str(t->ns), kl_slice_str(t->name), p->index, kl_clock_wall_us(), &d->index_id, err);
    if (rc == KL_E_EXISTS && p->if_not_exists) {
        struct kl_table *owner;
        const struct kl_index *old =
            kl_cat_index(kl__writer_current()->cat, kl_slice_str(t->ns), p->index->name, &owner);
        if (old != NULL && old->unique && old->state == KL_INDEX_BUILDING) {
            kl_fail_state(err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE,
                "unique index \"%s\" is still being built", old->name);
            kl_err_hint(err, "Run the statement again later. The build drops the index if it finds a duplicate.");
            return KL_E_EXEC;
        }
        kl__ddl_set_notice(d, "Index '%.*s' already exists (skipped)", KL_FMT(p->index->name));
        return KL_E_UNCHANGED;
    }
    KL_TRY(rc);
    if (d->ws != NULL) {
        KL_TRY(kl__ddl_build_in_transaction(d, t->id, d->index_id, err));
    }
    const struct kl_table *after = kl_cat_table_by_id(kl_catalog_draft(d->catalog), t->id);
    const struct kl_index *ix = kl_table_index(after, d->index_id);
    kl__ddl_set_message(d, "Index '%s' created successfully on table %s", ix->name, t->qualified.ptr);
    kl__ddl_add_notice(d, p->notice);
    if (p->text.len > 0) { /* the plan supplies its own success message */
        kl__ddl_set_message(d, "%.*s", KL_FMT(p->text));
    }
    return kl__ddl_audit(d, "");
}

enum kl_rc kl__ddl_drop_index(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    if (p->table == NULL) {
        kl__ddl_set_notice(d, "Index '%.*s' does not exist (skipped)", KL_FMT(p->name));
        return KL_E_UNCHANGED;
    }
    const struct kl_table *t = kl_cat_table_by_id(kl__writer_current()->cat, p->table->id);
    const struct kl_index *ix = t != NULL ? kl_table_index(t, p->index_id) : NULL;
    if (ix == NULL) {
        return KL_E_STALE_PLAN;
    }
    kl__ddl_set_message(d, "Index '%s' dropped successfully", ix->name);
    if (p->text.len > 0) {
        kl__ddl_set_message(d, "%.*s", KL_FMT(p->text));
    }
    KL_TRY(kl_cat_drop_index(d->catalog, t->id, ix->id, err));
    return kl__ddl_audit(d, "");
}
