/* Validates foreign keys against the commits that happen while a transaction runs. The transaction has checked its own
 * rows at a snapshot. This part of validation (validate.c) finds concurrent changes that would still leave an orphan.
 *
 *   another transaction has                           conflict
 *   written a child row                               if this transaction has removed its parent
 *   deleted a parent or changed its unique value      if this transaction has written a child of that parent
 *
 * Other changes to a parent are not conflicts, so children can be added while their parent is being updated. */
#include "storage/writer/watch.h"
#include "txn/dml/proposal.h"
#include "txn/internal.h"

#define UNIQUE_ON_WRITER 2000 /* maximum number of unique index entries that the final validation may read again */
#define UNIQUE_ON_LOOP 1024   /* the same for a validation on an event loop */

struct kl__needed_parent {
    struct kl__needed_parent *previous;
    struct kl_map *map;
    size_t number; /* the workspace's n_parents after the entry was added */
    size_t key_len;
    char key[];
};

enum kl_rc kl__txn_relate(struct kl__writer *w, struct kl_table *t, struct kl_slice user,
    const struct kl__parent_entry *entry, struct kl_err *err) {
    struct kl__workspace *ws = KL_CONTAINER_OF(w, struct kl__workspace, writer);
    KL_TRY(kl__workspace_open(ws, t, user, err));
    struct kl__txn_partition *p = kl__txn_partition_of(ws, &(struct kl_change){.table = t, .user = user}, NULL);
    p->related = true;
    if (entry == NULL ||
        kl_batch_has(kl__writer_shard(w, p->scope.shard)->batch, entry->cf, kl_key_view(&entry->key))) {
        return KL_OK; /* a parent row that the transaction wrote itself is already validated as a write */
    }
    struct kl_map *needed = entry->cf == KL_CF_PK ? &p->needed_keys : &p->needed_unique;
    if (kl_map_get(needed, kl_key_view(&entry->key)) != NULL) {
        return KL_OK;
    }
    struct kl__needed_parent *parent = kl_arena_alloc(&w->drain, sizeof(*parent) + entry->key.len);
    KL_TRY_ALLOC(parent != NULL, err);
    *parent = (struct kl__needed_parent){ws->last_parent, needed, ++ws->n_parents, entry->key.len};
    memcpy(parent->key, entry->key.data, entry->key.len);
    kl_map_put(needed, kl_key_view(&entry->key), parent);
    ws->last_parent = parent;
    return KL_OK;
}

void kl__workspace_forget_parents(struct kl__workspace *ws, const struct kl__savepoint *s) {
    while (ws->last_parent != NULL && ws->last_parent->number > s->n_parents) {
        kl_map_del(ws->last_parent->map, kl_slice(ws->last_parent->key, ws->last_parent->key_len));
        ws->last_parent = ws->last_parent->previous;
    }
}

/* ---- rows written by other transactions ---- */

/* Returns KL_E_CONFLICT if the transaction has removed a parent of a child row that another transaction wrote. */
static enum kl_rc validate_child(const struct kl__workspace *ws, const struct kl__txn_partition *p,
    const struct kl_row_view *row, struct kl_arena *arena, struct kl_err *err) {
    struct kl_batch *own = kl__writer_shard((struct kl__writer *)&ws->writer, p->scope.shard)->batch;
    struct kl_table *t = kl_cat_table_by_id(ws->cat, p->table->id) != NULL ? p->table : NULL;
    for (size_t i = 0; t != NULL && i < t->n_foreign_keys; i++) {
        struct kl_reference r;
        struct kl__parent_entry entry;
        KL_TRY(kl_cat_reference(ws->cat, t, &t->foreign_keys[i], &r, err));
        enum kl_rc rc = kl__parent_entry_of_row(&r, &p->scope, row, arena, &entry);
        if (rc == KL_OK && kl_batch_has(own, entry.cf, kl_key_view(&entry.key))) {
            rc = kl__parent_find(NULL, own, NULL, &entry, err);
            if (rc != KL_OK) {
                return rc == KL_E_NOT_FOUND ? KL_E_CONFLICT : rc;
            }
        }
        if (rc != KL_OK && rc != KL_E_END && rc != KL_E_NOT_FOUND) {
            return rc;
        }
    }
    return KL_OK;
}

static enum kl_rc validate_tombstone(
    const struct kl__txn_partition *p, const struct kl_row_view *row, struct kl_arena *arena, struct kl_err *err) {
    struct kl_val vals[KL_PK_COLS_MAX];
    struct kl_key key;
    char storage[2 * KL_PK_MAX];
    struct kl_buf bytes = kl_buf_on(storage, sizeof(storage));
    for (size_t i = 0; i < p->table->n_pk; i++) {
        KL_TRY(kl_table_get(p->table, row, p->table->pk[i], arena, &vals[i]));
    }
    KL_TRY(kl_table_encode_pk(p->table, vals, &bytes, err));
    kl_key_pk(&key, &p->scope, p->table->id, kl_buf_view(&bytes));
    return kl_map_get(&p->needed_keys, kl_key_view(&key)) != NULL ? KL_E_CONFLICT : KL_OK;
}

enum kl_rc kl__txn_validate_related(const struct kl__workspace *ws, struct kl__txn_partition *p,
    const struct kl_row_view *row, struct kl_arena *arena, struct kl_err *err) {
    p->unique_in_doubt |= row->head.prev_seq != 0 && p->needed_unique.count > 0;
    if (!row->head.tombstone) {
        return validate_child(ws, p, row, arena, err);
    }
    return p->needed_keys.count > 0 ? validate_tombstone(p, row, arena, err) : KL_OK;
}

/* All referenced unique index entries are read again, because a new row version does not show which unique values the
 * row had before. */
enum kl_rc kl__txn_validate_unique_parents(
    struct kl__txn_partition *p, const struct kl__partition *now, struct kl_err *err) {
    const struct kl_map_entry *e;
    struct kl__parent_entry entry = {.cf = KL_CF_IDX};
    if (p->unique_in_doubt && now->batch != NULL && p->needed_unique.count > UNIQUE_ON_WRITER) {
        return KL_E_CONFLICT;
    }
    if (p->unique_in_doubt && now->thread == KL_THREAD_LOOP && p->needed_unique.count > UNIQUE_ON_LOOP) {
        return KL_E_NEEDS_POOL;
    }
    for (size_t it = 0; p->unique_in_doubt && (e = kl_map_next(&p->needed_unique, &it)) != NULL;) {
        entry.key.len = (uint16_t)e->key_len;
        memcpy(entry.key.data, e->key, e->key_len);
        enum kl_rc rc = kl__parent_find(now->engine->options.store, now->batch, now->snap, &entry, err);
        if (rc != KL_OK) {
            return rc == KL_E_NOT_FOUND ? KL_E_CONFLICT : rc;
        }
    }
    p->unique_in_doubt = false;
    return KL_OK;
}

/* ---- foreign keys that the transaction adds ---- */

/* Returns true if a foreign key must hold for all rows, but the committed table does not have it in this form, so other
 * transactions do not enforce it. */
static bool is_new_key(const struct kl__workspace *ws, const struct kl_table *child, const struct kl_foreign_key *key) {
    const struct kl_table *committed =
        ws->own != NULL ? kl_cat_table_by_id(kl_catalog_base(ws->own), child->id) : child;
    return !key->rules.not_valid && !kl__key_is_enforced(committed, key);
}

bool kl__txn_has_parents(const struct kl__workspace *ws, struct kl_table *t, const struct kl_scope *scope,
    const struct kl_row_view *row, struct kl_arena *arena) {
    struct kl_batch *own = NULL;
    for (size_t i = 0; i < ws->writer.n_own; i++) {
        own = ws->shards[i].id == scope->shard ? ws->shards[i].batch : own;
    }
    for (size_t i = 0; i < t->n_foreign_keys; i++) {
        struct kl_reference r;
        struct kl__parent_entry entry;
        if (!is_new_key(ws, t, &t->foreign_keys[i])) {
            continue;
        }
        enum kl_rc rc = kl_cat_reference(ws->cat, t, &t->foreign_keys[i], &r, NULL);
        if (rc == KL_OK) {
            rc = kl__parent_entry_of_row(&r, scope, row, arena, &entry);
        }
        if (rc == KL_OK) {
            bool is_own = own != NULL && kl_batch_has(own, entry.cf, kl_key_view(&entry.key));
            rc = kl__parent_find(ws->engine->options.store, is_own ? own : NULL, NULL, &entry, NULL);
        }
        if (rc != KL_OK && rc != KL_E_END) {
            return false;
        }
    }
    return true;
}

enum kl_rc kl__txn_validate_watched_parent(
    const struct kl__workspace *ws, const struct kl_table *t, const struct kl__watched *w, struct kl_err *err) {
    for (struct kl_referencing x = {0}; kl_cat_next_referencing(ws->cat, t, &x);) {
        struct kl_reference r;
        KL_TRY(kl_cat_reference(ws->cat, x.child, x.key, &r, err));
        if (is_new_key(ws, x.child, x.key)) {
            KL_TRY(kl__check_parents_unchanged(&r, w, err));
        }
    }
    return KL_OK;
}
