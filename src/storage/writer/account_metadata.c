#include "storage/writer/account_metadata.h"
#include "auth/changes.h"
#include "base/snowflake.h"
#include "catalog/account_table.h"

struct account_row {
    char id[37];
    struct kl_slice app_metadata, user_metadata; /* borrowed from the change */
};

/* Reads a column. The table cannot be altered, so every row has the current layout. */
static struct kl_slice column(const struct kl_table *t, const struct kl_row_view *row, const char *name) {
    int position = kl_table_col(t, kl_slice_str(name));
    KL_ASSERT(position >= 0);
    struct kl_val v;
    kl_row_get(row, (unsigned)position, &v);
    return v.null ? KL_SLICE_NONE : kl_val_slice(&v);
}

/* Returns false unless the change inserts or updates a row of auth.users. */
static bool read_change(const struct kl_change *c, struct account_row *ret) {
    struct kl_row_view row;
    if (!kl_table_has_accounts(c->table) || (c->op != KL_CHANGE_INSERT && c->op != KL_CHANGE_UPDATE) ||
        kl_table_open_row(c->table, c->new_row, c->seq, &row) != KL_OK) {
        return false;
    }
    kl_uuid_format((const uint8_t *)column(c->table, &row, "id").ptr, ret->id);
    ret->app_metadata = column(c->table, &row, "raw_app_meta_data");
    ret->user_metadata = column(c->table, &row, "raw_user_meta_data");
    return true;
}

/* Updates the record of the row's account, if it exists and has other metadata. */
static enum kl_rc copy_row(const struct account_row *row, struct kl_batch *batch, struct kl_err *err) {
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    struct kl_user u;
    enum kl_rc rc = kl_user_get_in_batch(batch, kl_slice_str(row->id), &arena, &u, err);
    if (rc == KL_E_NOT_FOUND) {
        kl_err_clear(err);
        return KL_OK;
    }
    KL_TRY(rc);

    bool is_erased = u.role == KL_ROLE_ANONYMOUS; /* its record must not receive personal data again */
    if (!is_erased &&
        !(kl_slice_eq(u.app_metadata, row->app_metadata) && kl_slice_eq(u.user_metadata, row->user_metadata))) {
        u.app_metadata = row->app_metadata;
        u.user_metadata = row->user_metadata;
        kl_user_put(batch, &u);
    }
    return KL_OK;
}

enum kl_rc kl__account_metadata_copy(struct kl__writer *w, size_t first, struct kl__shard *meta, struct kl_err *err) {
    for (size_t i = first; i < w->n_changes; i++) {
        struct account_row row;
        if (read_change(&w->changes[i], &row)) {
            KL_TRY(copy_row(&row, meta->batch, err));
        }
    }
    return KL_OK;
}

void kl__account_changed(struct kl_engine *e, struct kl_slice user) {
    const struct kl_account_cursors now = {kl_engine_cursor(e, KL_TABLE_USER), kl_engine_cursor(e, KL_TABLE_SHARED)};
    kl_tokens_touch_account(e->options.tokens, user, now);
}

void kl__account_metadata_committed(const struct kl__writer *w) {
    for (size_t i = 0; i < w->n_changes; i++) {
        struct account_row row;
        if (read_change(&w->changes[i], &row)) {
            kl__account_changed(w->engine, kl_slice_str(row.id));
        }
    }
}
