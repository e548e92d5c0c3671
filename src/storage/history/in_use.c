/* Searches the change records of each scope that has history entries for the table. The entries alone do not suffice,
 * because they remain for a while after they have expired, or after the table was rewritten. */
#include "storage/history/in_use.h"
#include "storage/history/internal.h"

struct search {
    struct kl__history_reader reader;
    const struct kl_table *table;
    const struct kl_deadline *until;
    int64_t from_us; /* earlier changes cannot be reverted */
};

/* Returns KL_E_EXISTS if the reader's scope has a change to the table that can be reverted. */
static enum kl_rc search_changes(const struct search *s, struct kl__history_reader *h, struct kl_err *err) {
    struct kl__change_record c;
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    KL_TRY(kl__changes_until(h, s->from_us, &c.id, err));
    while (c.id != INT64_MAX) {
        kl_arena_reset(&arena);
        KL_TRY(kl_deadline_check(s->until, err));
        KL_TRY(kl__change_next(h, c.id, &arena, &c, err));
        bool is_retained = c.at_us > kl_clock_wall_us() - kl__history_keep_us(s->table, c.covers_all_tables);
        for (size_t i = 0; is_retained && i < c.n_tables; i++) {
            if (c.tables[i].id == s->table->id) {
                return KL_E_EXISTS;
            }
        }
    }
    return KL_OK;
}

static enum kl_rc search_scope(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    const struct search *s = ctx;
    struct kl__history_reader h = s->reader;
    struct kl_key prefix;
    kl__entries_key(&prefix, scope, s->table->id);
    const struct kl_iter_options entries = {.cf = KL_CF_DEAD, .prefix = kl_key_view(&prefix), .snap = h.snap};
    KL_TRY(kl_deadline_check(s->until, err));
    enum kl_rc rc = kl_kv_has(h.engine->options.store, &entries, err);
    if (rc == KL_OK) {
        h.scope = *scope;
        rc = search_changes(s, &h, err);
        kl__history_reader_deinit(&h);
    }
    return kl_ignore_missing(rc);
}

enum kl_rc kl__history_is_in_use(
    struct kl_engine *e, struct kl_table *t, const struct kl_deadline *until, bool *ret, struct kl_err *err) {
    *ret = false;
    if (t->options.history_seconds > 0) {
        KL_TRY(kl__table_any_row(e, t, ret, err));
    }
    if (*ret) {
        return KL_OK;
    }

    struct search s = {.reader = {.engine = e}, .table = t, .until = until};
    KL_TRY(kl__history_rewritten_at(e, NULL, t->id, &s.from_us, err));
    s.from_us = KL_MAX(s.from_us, kl_clock_wall_us() - kl__history_keep_us(t, true));
    s.reader.snap = kl_snapshot_take(e->options.store);
    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    s.reader.cat = cat;
    enum kl_rc rc = kl__each_partition_in(e, KL_CF_DEAD, KL_HISTORY_ID, search_scope, &s, err);
    kl_snapshot_release(e->options.store, s.reader.snap);
    *ret = rc == KL_E_EXISTS;
    return *ret ? KL_OK : rc;
}
