/* Counts what an erasure has done to each table, for its receipt and for EXPLAIN DROP USER. See shared.h. */
#include "base/json.h"
#include "catalog/domain.h"
#include "catalog/sequence.h"
#include "modules/users/erasure/erasure.h"
#include "modules/users/erasure/notes.h"
#include "modules/users/erasure/shared.h"
#include "storage/scan/user_records.h"
#include "storage/writer/shard_map.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define EXPLAIN_COLUMNS 5

void kl__shared_erasure_init(struct kl__shared_erasure *x, struct kl_engine *e, size_t n, struct kl_deadline until) {
    KL_ASSERT(n > 0);
    *x = (struct kl__shared_erasure){.engine = e,
        .until = until,
        .n_users = n,
        .names = kl_xcalloc(n, sizeof(*x->names)),
        .users = kl_xcalloc(n, sizeof(*x->users))};
}

void kl__shared_erasure_deinit(struct kl__shared_erasure *x) {
    for (size_t i = 0; i < x->n_users; i++) {
        const struct kl_map_entry *en;
        for (size_t it = 0; (en = kl_map_next(&x->users[i].effects, &it)) != NULL;) {
            free(en->value);
        }
        kl_map_deinit(&x->users[i].effects);
    }
    kl_map_deinit(&x->kept_rows);
    kl_map_deinit(&x->changed_rows);
    free(x->names);
    free(x->users);
}

static struct kl__table_effect *find_effect(const struct kl__erased_user *u, uint32_t table) {
    return kl_map_get(&u->effects, kl_slice(&table, sizeof(table)));
}

struct kl__table_effect *kl__effect_on(struct kl__erased_user *u, uint32_t table) {
    struct kl__table_effect *effect = find_effect(u, table);
    if (effect == NULL) {
        effect = kl_xcalloc(1, sizeof(*effect));
        kl_map_put(&u->effects, kl_slice(&table, sizeof(table)), effect);
    }
    return effect;
}

/* ---- deleted and changed rows ---- */

struct counting {
    struct kl__shared_erasure *erasure;
    struct kl_map users; /* kl__note_user -> struct kl__erased_user */
    struct kl_map seen;  /* set of the pairs of a user and a row */
};

/* Counts each row once. A table's deletions come first, so a row that was changed and then deleted counts as
 * deleted. */
static enum kl_rc count_note(void *ctx, const struct kl__note *note, struct kl_err *err) {
    struct counting *c = ctx;
    struct kl__erased_user *u = kl_map_get(&c->users, kl_slice(&note->user, sizeof(note->user)));
    const uint64_t pair[] = {note->user, note->row.hash[0], note->row.hash[1]};
    if (u != NULL && note->kind < KL__NOTE_FOUND && kl_map_put(&c->seen, kl_slice(pair, sizeof(pair)), u) == NULL) {
        struct kl__table_effect *effect = kl__effect_on(u, note->table);
        if (note->kind == KL__NOTE_DELETED) {
            effect->deleted++;
        } else {
            effect->changed++;
            kl_map_put(&c->erasure->changed_rows, kl_slice(&note->row, sizeof(note->row)), u);
        }
    }
    return KL_OK;
}

enum kl_rc kl__count_changes(struct kl__shared_erasure *x, struct kl_batch *batch, struct kl_err *err) {
    struct counting c = {.erasure = x};
    for (size_t i = 0; i < x->n_users; i++) {
        const uint64_t user = kl__note_user(x->names[i]);
        kl_map_put(&c.users, kl_slice(&user, sizeof(user)), &x->users[i]);
    }
    enum kl_rc rc = kl__notes_each(x->engine, batch, count_note, &c, err);
    kl_map_deinit(&c.users);
    kl_map_deinit(&c.seen);
    return rc;
}

/* ---- kept rows ---- */

struct keeping {
    struct kl__shared_erasure *erasure;
    struct kl__ownership *ownership;
    int64_t *counted_seqs; /* for each user, the last row that was counted */
};

/* Counts a live row for each user who owns it, or whom it should no longer reference. */
static enum kl_rc count_kept_row(void *ctx, struct kl_table *t, const struct kl_row_view *row, struct kl_err *err) {
    const struct keeping *k = ctx;
    const struct kl__links *links = kl__links_of(k->ownership, t);
    for (const struct kl__link *link = links->all; link < links->all + links->n; link++) {
        int user = link->owns || link->names_account ? kl__link_user(k->ownership, t, link, row) : KL__NULL_LINK;
        if (user < 0 || k->counted_seqs[user] == row->head.seq) {
            continue;
        }
        enum kl__relation relation = kl__relation_of(k->ownership, t, row, &user);
        if (relation < KL__CASCADES && !kl__erasure_follows(k->ownership, link)) {
            continue;
        }

        k->counted_seqs[user] = row->head.seq;
        struct kl__table_effect *effect = kl__effect_on(&k->erasure->users[user], t->id);
        if (relation == KL__RETAINED && t->options.on_erase == KL_ON_ERASE_KEEP) {
            effect->retained++;
            continue;
        }
        effect->kept++;
        if (effect->reason[0] == '\0') {
            snprintf(effect->reason, sizeof(effect->reason), "%s",
                relation == KL__CASCADES ? "the rows belong to rows that were kept"
                                         : "a trigger, a default or another transaction keeps the rows unchanged");
        }
        const struct kl__row_id id = kl__row_id_of(t->id, t, row);
        kl_map_put(&k->erasure->kept_rows, kl_slice(&id, sizeof(id)),
            (void *)(intptr_t)(links->identity != NULL ? row->head.seq : 1));
    }
    return KL_OK;
}

enum kl_rc kl__count_kept(struct kl__shared_erasure *x, struct kl__ownership *o, struct kl_err *err) {
    kl_autofree int64_t *counted_seqs = kl_xcalloc(x->n_users, sizeof(*counted_seqs));
    struct keeping k = {x, o, counted_seqs};
    KL_TRY(kl__ownership_collect(o, KL__KEYS_TO_ERASE, err));

    for (size_t i = 0; i < kl_cat_n_tables(o->cat); i++) {
        struct kl_table *t = kl_cat_table_at(o->cat, i);
        const struct kl__links *links = kl__links_of(o, t);
        bool is_affected = kl__is_ownable(o, t);
        for (size_t n = 0; n < links->n; n++) {
            is_affected |= kl__erasure_follows(o, &links->all[n]);
        }
        if (is_affected && kl__erasure_covers(x, t->id)) {
            memset(counted_seqs, 0, x->n_users * sizeof(*counted_seqs));
            KL_TRY(kl__each_shared_row(o, t, count_kept_row, &k, err));
        }
    }
    return KL_OK;
}

/* ---- rows without a declared owner ---- */

/* Returns true if the column's default may be the id of the user who inserts the row. Any expression may, because it
 * can call a function, except those that generate ids. */
static bool may_default_to_user(const struct kl_column *c) {
    static const char *const generators[] = {"gen_random_uuid", "uuid_generate", "uuidv"};
    const struct kl_slice sql = kl_column_default_sql(c);
    for (size_t i = 0; sql.len > 0 && i < KL_LEN(generators); i++) {
        if (memmem(sql.ptr, sql.len, generators[i], strlen(generators[i])) != NULL) {
            return false;
        }
    }
    bool fits_id = c->type.id == KL_T_TEXT || c->type.id == KL_T_UUID;
    return fits_id && (sql.len > 0 || c->def.kind == KL_DEFAULT_CURRENT_USER);
}

/* Returns true if a foreign key makes the column name an account, so that the erasure follows the key's action. */
static bool references_account(const struct kl__links *links, size_t col) {
    for (const struct kl__link *link = links->all; link < links->all + links->n; link++) {
        if (link->holds_id && link->cols[0] == col) {
            return true;
        }
    }
    return false;
}

struct undeclared {
    struct keeping keeping;
    struct kl__link *columns;
    size_t n_columns;
};

/* Counts a live row for each user whom one of the columns names, unless it was counted as an owned row. */
static enum kl_rc count_undeclared_row(
    void *ctx, struct kl_table *t, const struct kl_row_view *row, struct kl_err *err) {
    const struct undeclared *x = ctx;
    const struct keeping *k = &x->keeping;
    for (const struct kl__link *link = x->columns; link < x->columns + x->n_columns; link++) {
        int user = kl__link_user(k->ownership, t, link, row);
        if (user < 0 || k->counted_seqs[user] == row->head.seq) {
            continue;
        }
        k->counted_seqs[user] = row->head.seq;
        const struct kl__row_id id = kl__row_id_of(t->id, t, row);
        struct kl__table_effect *effect = kl__effect_on(&k->erasure->users[user], t->id);
        effect->kept += kl_map_get(&k->erasure->kept_rows, kl_slice(&id, sizeof(id))) == NULL;
        if (effect->reason[0] == '\0') {
            snprintf(effect->reason, sizeof(effect->reason),
                "column %s defaults to the user, but the table has no OWNER_COLUMN; set one with ALTER TABLE",
                t->cols[link->cols[0]].name);
        }
    }
    return KL_OK;
}

enum kl_rc kl__count_undeclared(struct kl__shared_erasure *x, struct kl__ownership *o, struct kl_err *err) {
    for (size_t i = 0; i < kl_cat_n_tables(o->cat); i++) {
        struct kl_table *t = kl_cat_table_at(o->cat, i);
        if (t->type != KL_TABLE_SHARED || t->options.owner_column != 0 || !kl__erasure_covers(x, t->id)) {
            continue;
        }
        kl_autofree int64_t *counted_seqs = kl_xcalloc(x->n_users, sizeof(*counted_seqs));
        kl_autofree struct kl__link *columns = kl_xcalloc(t->n_cols + 1, sizeof(*columns));
        struct undeclared u = {{x, o, counted_seqs}, columns, 0};
        for (size_t col = 0; col < t->n_cols; col++) {
            if (may_default_to_user(&t->cols[col]) && !references_account(kl__links_of(o, t), col)) {
                columns[u.n_columns++] = (struct kl__link){.n_cols = 1, .cols = {(uint16_t)col}, .holds_id = true};
            }
        }
        KL_TRY(u.n_columns > 0 ? kl__each_shared_row(o, t, count_undeclared_row, &u, err) : KL_OK);
    }
    return KL_OK;
}

/* ---- the receipt ---- */

uint64_t kl__summarize_effects(struct kl_engine *e, const struct kl__erased_user *u, struct kl_buf *kept) {
    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    uint64_t rows = 0;
    KL_ASSERT(kept->len == 0);
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        const struct kl__table_effect *effect = find_effect(u, t->id);
        if (effect == NULL) {
            continue;
        }
        rows += effect->deleted + effect->changed;
        if (effect->kept > 0) {
            kl_buf_puts(kept, kept->len == 0 ? "[{\"table\":" : ",{\"table\":");
            kl_json_str(kept, t->qualified);
            kl_buf_printf(kept, ",\"rows\":%" PRIu64 ",\"reason\":", effect->kept);
            kl_json_str(kept, kl_slice_str(effect->reason));
            kl_buf_putc(kept, '}');
        }
    }
    kl_buf_puts(kept, kept->len > 0 ? "]" : "");
    return rows;
}

/* ---- EXPLAIN DROP USER ---- */

/* Counts the rows of the user's private partitions. Sets *ret_is_local to false if another Raft group has them. */
static enum kl_rc count_private_rows(struct kl__shared_erasure *x, bool *ret_is_local, struct kl_err *err) {
    struct kl_engine *e = x->engine;
    const struct kl_scope scope = kl__user_scope(e, x->names[0]);
    struct kl__partition_at at = {.scope = &scope, .snap = kl_snapshot_take(e->options.store)};
    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    enum kl_rc rc = KL_OK;
    *ret_is_local = kl__owns_shard(e, scope.shard);
    for (size_t i = 0; rc == KL_OK && i < kl_cat_n_tables(cat); i++) {
        at.table = kl_cat_table_at(cat, i);
        if (at.table->type == KL_TABLE_USER && !kl_table_is_sequence(at.table)) {
            uint64_t *deleted = &kl__effect_on(&x->users[0], at.table->id)->deleted;
            rc = *ret_is_local ? kl__count_partition(e, &at, UINT64_MAX, &x->until, deleted, err) : KL_OK;
        }
    }
    kl_snapshot_release(e->options.store, at.snap);
    return rc;
}

enum kl_rc kl__erasure_explain(struct kl_engine *e, struct kl_slice user, struct kl_deadline until,
    const struct kl_sink_col *columns, struct kl_sink *to, struct kl_err *err) {
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    if (kl__erasure_kept_since(e, user) == 0) {
        KL_TRY(kl_user_get(e->options.store, user, &arena, &(struct kl_user){0}, err));
    }

    kl__auto_shared_erasure x;
    kl__shared_erasure_init(&x, e, 1, until);
    x.names[0] = user;
    bool is_local;
    KL_TRY(count_private_rows(&x, &is_local, err));
    KL_TRY(kl__preview_rows(&x, err));
    if (x.users[0].err.rc != KL_OK) {
        *err = x.users[0].err;
        return err->rc;
    }

    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    uint64_t n_rows = 0;
    KL_TRY(to->begin(to, columns, EXPLAIN_COLUMNS, err));
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        const struct kl__table_effect *f = find_effect(&x.users[0], t->id);
        bool is_unknown = t->type == KL_TABLE_USER && !is_local;
        if (f == NULL || (f->deleted + f->changed + f->kept + f->retained == 0 && !is_unknown)) {
            continue;
        }
        const char *reason = f->kept > 0 ? f->reason : "the table has ON_ERASE = 'KEEP'";
        const struct kl_val row[EXPLAIN_COLUMNS] = {kl_val_text(t->qualified),
            is_unknown ? kl_val_null(KL_T_BIGINT) : kl_val_i64((int64_t)f->deleted), kl_val_i64((int64_t)f->changed),
            kl_val_i64((int64_t)(f->kept + f->retained)),
            f->kept + f->retained > 0 ? kl_val_text(kl_slice_str(reason)) : kl_val_null(KL_T_TEXT)};
        KL_TRY(to->row(to, row, err));
        n_rows++;
    }
    to->end(to, n_rows);
    return KL_OK;
}
