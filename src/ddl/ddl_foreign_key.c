/* Checks that the existing rows of a table satisfy a foreign key. ddl_alter.c iterates over the rows.
 *
 * A new foreign key is not enforced while it is being checked, so its parent table is watched: if a parent row is
 * removed in the meantime, the statement fails with a conflict. A key that was added as NOT VALID is already enforced,
 * so VALIDATE CONSTRAINT only needs to check one snapshot. */
#include "ddl/ddl_internal.h"
#include "storage/writer/watch.h"
#include "txn/dml/foreign_keys.h"

static bool adds_valid_key(const struct kl_alter *a) {
    return a->op == KL_ALTER_ADD_FOREIGN_KEY && !a->foreign_key->rules.not_valid;
}

static const struct kl_foreign_key *key_to_validate(const struct kl_table *t, const struct kl_alter *a) {
    const struct kl_foreign_key *key = a->op == KL_ALTER_VALIDATE ? kl_table_foreign_key(t, a->column) : NULL;
    return key != NULL && key->rules.not_valid ? key : NULL;
}

uint32_t kl__ddl_checked_parent(struct kl__ddl *d) {
    const struct kl_plan *p = d->stmt->bound.plan;
    const struct kl_foreign_key *key = p->table != NULL ? key_to_validate(p->table, p->alter) : NULL;
    const struct kl_table *parent = NULL;
    struct kl_cat *cat = kl_catalog_acquire(kl__run_catalog(d->run));
    if (key != NULL) {
        parent = kl_cat_table(cat, kl_slice_str(key->parent.ns), kl_slice_str(key->parent.name));
    } else if (p->table != NULL && adds_valid_key(p->alter)) {
        parent = kl_cat_table(cat, p->alter->foreign_key->parent_ns, p->alter->foreign_key->parent);
    }
    uint32_t id = parent != NULL ? parent->id : 0;
    kl_cat_release(cat);
    return id;
}

enum kl_rc kl__ddl_key_check_begin(struct kl__ddl *d, struct kl__key_check *c, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    const struct kl_foreign_key *key = key_to_validate(p->table, p->alter);
    if (key == NULL && !adds_valid_key(p->alter)) {
        return KL_OK;
    }
    c->cat = kl_catalog_acquire(kl__run_catalog(d->run));
    if (kl_cat_version(c->cat) != p->catalog_version || (d->ws != NULL && kl__writer_current()->cat_is_ahead)) {
        return KL_E_STALE_PLAN;
    }
    if (key != NULL) {
        c->key = *key;
    } else {
        KL_TRY(
            kl_cat_resolve_foreign_key(c->cat, p->table, p->alter->foreign_key, d->run->request->arena, &c->key, err));
    }
    return kl_cat_reference(c->cat, p->table, &c->key, &c->reference, err);
}

/* The error includes the key values only if the caller could read the row. */
enum kl_rc kl__ddl_key_check_row(struct kl__ddl *d, const struct kl__key_check *c, const struct kl__partition_at *at,
    const struct kl_row_view *row, struct kl_arena *arena, struct kl_err *err) {
    const struct kl_reference *r = &c->reference;
    struct kl__parent_entry entry;
    struct kl_val vals[KL_FOREIGN_KEY_COLS_MAX];
    enum kl_rc rc = kl__parent_entry_of_row(r, at->scope, row, arena, &entry);
    if (rc == KL_OK) {
        rc = kl__parent_find(d->run->engine->options.store, at->batch, at->snap, &entry, err);
    }
    if (rc != KL_E_NOT_FOUND) {
        return rc == KL_E_END ? KL_OK : rc;
    }
    for (size_t i = 0; i < r->key->n_cols; i++) {
        KL_TRY(kl_table_get(r->child, row, r->cols[i], arena, &vals[i]));
    }
    const struct kl_session *s = &d->stmt->session;
    bool may_see = r->child->type == KL_TABLE_SHARED ? !kl_auth_has_policy_filter(s, r->child)
                                                     : kl_slice_eq(at->scope->user, s->user);
    return kl__fail_no_parent(r, may_see ? vals : NULL, err);
}

enum kl_rc kl__ddl_key_check_end(struct kl__ddl *d, struct kl__key_check *c, struct kl_err *err) {
    const struct kl_table *parent = c->reference.parent;
    struct kl__watched w = kl__watch_take(d->run->engine, &c->watch);
    enum kl_rc rc = kl_cat_table_by_id(kl__writer_current()->cat, parent->id) != parent
                        ? KL_E_STALE_PLAN
                        : kl__check_parents_unchanged(&c->reference, &w, err);
    kl__watched_free(&w);
    return rc;
}
