/* Applies ON_ERASE and the ON DELETE actions of erased users to the rows that a restore in place copies, so that live
 * queries never receive them, and foreign keys do not reject them. See erasures.h. No trigger fires. */
#include "admin/backup/restore/erasures.h"
#include "storage/scan/user_records.h"
#include "storage/writer/erased.h"
#include "txn/dml/foreign_keys.h"

#define ROW_BYTES ((size_t)64 << 20)

struct row {
    const struct kl_row_view *view;
    struct kl_val *vals;
    bool is_omitted, is_changed, is_retained;
    bool may_be_kept; /* the owner's erasure has kept rows, or is in progress */
};

/* Finds columns of the target in the decoder. Returns false if it lacks one. */
static bool map_columns(const struct kl__row_filter *f, const uint16_t *cols, size_t n, uint16_t *ret) {
    for (size_t i = 0; i < n; i++) {
        int at = kl_table_col(f->decoder, kl_slice_str(f->target->cols[cols[i]].name));
        if (at < 0) {
            return false;
        }
        ret[i] = (uint16_t)at;
    }
    return true;
}

/* Builds the parent's key from the row's values in these columns of the target. Returns false if there is none. */
static bool build_key(struct kl__row_filter *f, const struct row *row, const struct kl_reference *r,
    const uint16_t *cols, struct kl__parent_entry *ret) {
    uint16_t mapped[KL_FOREIGN_KEY_COLS_MAX];
    struct kl_val key[KL_FOREIGN_KEY_COLS_MAX];
    return map_columns(f, cols, r->key->n_cols, mapped) && kl__key_values(r, mapped, row->vals, key) == 0 &&
           kl__parent_entry(r, &KL__SHARED_SCOPE, key, &f->arena, ret);
}

/* Applies the action of a link that names an erased user or references an omitted row. `mapped` has its columns. */
static void apply_action(
    struct kl__row_filter *f, struct row *row, const struct kl__link *link, const uint16_t *mapped) {
    if (link->key == NULL && f->target->options.on_erase != KL_ON_ERASE_DELETE) {
        row->is_retained = f->target->options.on_erase == KL_ON_ERASE_KEEP;
        if (!row->is_retained) {
            row->vals[mapped[0]] = kl_val_null(row->vals[mapped[0]].type);
            row->is_changed = true;
        }
        return;
    }
    if (link->owns) {
        row->is_omitted |= !row->is_retained;
        return;
    }

    const struct kl_key_rules *rules = &link->key->rules;
    bool sets = rules->on_delete == KL_KEY_SET_NULL || rules->on_delete == KL_KEY_SET_DEFAULT;
    for (size_t i = 0; sets && i < (rules->n_set > 0 ? rules->n_set : link->n_cols); i++) {
        size_t at = rules->n_set > 0 ? rules->set[i] : i;
        const struct kl_column *c = &f->target->cols[link->cols[at]];
        bool is_null = rules->on_delete == KL_KEY_SET_NULL || c->def.kind == KL_DEFAULT_NONE;
        if (is_null || c->def.kind == KL_DEFAULT_LITERAL) {
            row->vals[mapped[at]] = is_null ? kl_val_null(c->type.id) : c->def.value;
            row->is_changed = true;
        } else {
            f->is_incomplete = true;
        }
    }
}

/* Applies the link's action if an erasure would. */
static enum kl_rc follow_link(
    struct kl__row_filter *f, struct row *row, const struct kl__link *link, struct kl_err *err) {
    struct kl__ownership *o = &f->ownership;
    struct kl__link mapped = *link;
    if (!map_columns(f, link->cols, link->n_cols, mapped.cols) || row->vals[mapped.cols[0]].null) {
        return KL_OK;
    }
    int user = link->key == NULL || kl__erasure_follows(o, link) ? kl__link_user(o, f->decoder, &mapped, row->view)
                                                                 : KL__OTHER_USER;
    if (user >= 0) {
        row->may_be_kept |= f->erasure.users[user].is_blocked || kl__is_erased(o->engine, f->erasure.names[user]);
        apply_action(f, row, link, mapped.cols);
    } else if (f->omitted.count > 0 && link->parent != NULL && link->parent->id == f->target->id) {
        struct kl_reference r;
        struct kl__parent_entry entry;
        KL_TRY(kl_cat_reference(o->cat, f->target, link->key, &r, err));
        if (build_key(f, row, &r, r.cols, &entry) && kl_map_get(&f->omitted, kl_key_view(&entry.key)) != NULL) {
            apply_action(f, row, link, mapped.cols);
        }
    }
    return KL_OK;
}

/* Sets may_be_kept if another table can reference the row, because the target has its key now. */
static enum kl_rc check_referenced(struct kl__row_filter *f, struct row *row, struct kl_err *err) {
    for (struct kl_referencing by = {0}; kl_cat_next_referencing(f->ownership.cat, f->target, &by);) {
        struct kl_reference r;
        struct kl__parent_entry entry;
        KL_TRY(kl_cat_reference(f->ownership.cat, by.child, by.key, &r, err));
        if (by.child->id != f->target->id && build_key(f, row, &r, r.parent_cols, &entry)) {
            enum kl_rc rc = kl__parent_find(f->erasure.engine->options.store, NULL, NULL, &entry, err);
            KL_TRY(kl_ignore_missing(rc));
            row->may_be_kept |= rc == KL_OK;
        }
    }
    return KL_OK;
}

/* Adds the keys of an omitted row to f->omitted. */
static enum kl_rc add_omitted(struct kl__row_filter *f, const struct row *row, struct kl_err *err) {
    for (size_t i = 0; i < f->target->n_foreign_keys; i++) {
        struct kl_reference r;
        struct kl__parent_entry entry;
        KL_TRY(kl_cat_reference(f->ownership.cat, f->target, &f->target->foreign_keys[i], &r, err));
        if (r.parent->id == f->target->id && build_key(f, row, &r, r.parent_cols, &entry)) {
            kl_map_put(&f->omitted, kl_key_view(&entry.key), f);
        }
    }
    return KL_OK;
}

static enum kl_rc decode_row(struct kl__row_filter *f, struct row *row, struct kl_err *err) {
    kl_arena_reset(&f->arena);
    row->vals = KL_ARENA_ARRAY(&f->arena, struct kl_val, f->decoder->n_cols + 1);
    KL_TRY_ALLOC(row->vals != NULL, err);
    for (unsigned i = 0; i < f->decoder->n_cols; i++) {
        if (kl_table_get(f->decoder, row->view, i, &f->arena, &row->vals[i]) != KL_OK) {
            return kl_fail(err, KL_E_CORRUPT, "row %lld of the backup cannot be read", (long long)row->view->head.seq);
        }
    }
    return KL_OK;
}

enum kl_rc kl__row_filter_apply(
    struct kl__row_filter *f, const struct kl_row_view *view, struct kl_val **ret, struct kl_err *err) {
    struct row row = {.view = view};
    KL_TRY(decode_row(f, &row, err));
    const struct kl__links *links = kl__links_of(&f->ownership, f->target);
    for (size_t i = 0; i < links->n; i++) {
        KL_TRY(follow_link(f, &row, &links->all[i], err));
    }
    if (row.is_omitted) {
        KL_TRY(check_referenced(f, &row, err));
    }

    f->is_incomplete |= row.may_be_kept;
    f->n_filtered += !row.may_be_kept && (row.is_omitted || row.is_changed);
    if (row.may_be_kept) {
        KL_TRY(decode_row(f, &row, err)); /* the repeated erasure needs the original values */
    } else if (row.is_omitted) {
        KL_TRY(add_omitted(f, &row, err));
        return KL_E_ROW_FILTERED;
    }
    *ret = row.vals;
    return KL_OK;
}

static enum kl_rc inspect_row(void *ctx, struct kl_slice bytes, int64_t seq, struct kl_err *err) {
    struct kl__row_filter *f = ctx;
    struct kl_row_view view;
    struct kl_val *vals;
    KL_TRY(kl_deadline_check(&f->erasure.until, err));
    KL_TRY(kl_table_open_row(f->decoder, bytes, seq, &view));
    enum kl_rc rc = kl__row_filter_apply(f, &view, &vals, err);
    return rc == KL_E_ROW_FILTERED ? KL_OK : rc;
}

enum kl_rc kl__row_filter_init(
    struct kl__row_filter *f, struct kl__restore_run *run, const struct kl__partition_at *loaded, struct kl_err *err) {
    const struct kl_table *t = f->target;
    if (t->type != KL_TABLE_SHARED || (t->options.owner_column == 0 && t->n_foreign_keys == 0)) {
        return KL_OK;
    }
    KL_TRY(kl__restore_find_erased(run, err));
    KL_TRY(kl__restore_erasure_init(run, &f->erasure, err));
    f->is_active = f->erasure.n_users > 0;
    if (!f->is_active) {
        return KL_OK;
    }
    kl_arena_init(&f->arena, ROW_BYTES);
    kl__ownership_init(&f->ownership, run->engine, f->erasure.names, f->erasure.n_users, &f->erasure.until);
    if (kl_cat_table_by_id(f->ownership.cat, t->id) != t) {
        return KL_E_STALE_PLAN;
    }
    KL_TRY(kl__ownership_collect(&f->ownership, KL__KEYS_OF_PROFILES, err));

    /* A row can precede the row that it references. Each pass adds a key or is the last. */
    bool references_itself = false;
    for (struct kl_referencing by = {0}; kl_cat_next_referencing(f->ownership.cat, t, &by);) {
        references_itself |= by.child->id == t->id;
    }
    for (size_t before = SIZE_MAX; references_itself && before != f->omitted.count;) {
        before = f->omitted.count;
        KL_TRY(kl__each_row(run->engine, loaded, inspect_row, f, err));
    }
    f->n_filtered = 0;
    return KL_OK;
}

void kl__row_filter_deinit(struct kl__row_filter *f) {
    kl__ownership_deinit(&f->ownership);
    kl__shared_erasure_deinit(&f->erasure);
    kl_map_deinit(&f->omitted);
    kl_arena_deinit(&f->arena);
    *f = (struct kl__row_filter){0};
}
