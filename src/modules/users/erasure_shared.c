/* Erases users from SHARED tables: the rows whose OWNER_COLUMN names one of them, and the files that they have
 * uploaded. Runs on the job's thread. The remaining work is derived from the tables themselves, so the erasure can
 * restart at any point.
 *
 *   1  rows         The table is scanned, and the user's rows are deleted or have their owner set to NULL, in small
 *                   commits. This uses the DELETE and UPDATE code with optimistic execution, so live queries and
 *                   topics are notified as for any write. The scan repeats until it finds no rows, because other
 *                   transactions may have changed some concurrently.
 *   2  tombstones   Tombstones contain the old row values, so they are removed immediately unless they are archived.
 *                   The table's horizon is raised first, so that a subscriber that has missed a tombstone gets a full
 *                   snapshot (archive/retention.c).
 *   3  history      The versions that the user owned, all earlier versions of the rows changed in step 1 (including
 *                   changes through foreign keys, with their tombstones), and the user's name are removed from the
 *                   history (history/sweep.c). Step 1 itself records no history.
 *   4  files        See storage/quota/file_delete.c. */
#include "modules/users/erasure.h"
#include "sql/sql.h"
#include "storage/archive/archive.h"
#include "storage/history/history.h"
#include "storage/quota/documents.h"
#include "storage/quota/file_records.h"
#include "txn/state.h"
#include "txn/txn.h"

#include <stdlib.h>

#define ROWS_PER_COMMIT 200
#define FOUND_MAX 1000000   /* maximum rows collected per scan; the next scan finds the rest */
#define STALLED_SCANS_MAX 8 /* maximum number of table scans that make no progress in erasing the user's rows */
#define ARENA_BYTES ((size_t)256 << 20)

struct seqs {
    int64_t *at; /* _seq values in ascending order */
    size_t n, cap;
};
struct erasing {
    struct kl_engine *engine;
    const struct kl_map *users;
    struct kl__owners owners;  /* the users who can own rows in the current table */
    const struct kl_map *only; /* ids of the tables to process, or NULL for all tables */
    uint32_t table_id;
    /* counted reference to the table as of the latest scan; NULL if the table no longer exists */
    struct kl_table *table;
    struct kl_session session;
    struct kl__context ctx;
    struct kl_arena arena;
    struct seqs *live; /* one list for each owner */
    size_t n_live;     /* total length of those lists */
    struct seqs deleted;
    uint64_t *rows; /* the counter of the owner whose rows are being written */
};

bool kl__owner_value(const struct kl_table *t, struct kl_slice user, struct kl_arena *arena, struct kl_val *ret) {
    const struct kl_val name = kl_val_text(user);
    int col = kl_table_owner_col(t);
    return col >= 0 && kl_val_cast(&name, t->cols[col].type, KL_CAST_EXPLICIT, arena, ret, NULL) == KL_OK;
}

/* ---- finding the user's rows ---- */

/* Sets x->owners for a table, which may be NULL. Returns false if none of its rows can need erasing. */
static bool find_owners(struct erasing *x, const struct kl_table *t) {
    const struct kl_map_entry *en;
    x->owners.n = 0;
    if (t == NULL || t->options.on_erase == KL_ON_ERASE_KEEP) {
        return false;
    }
    for (size_t it = 0; (en = kl_map_next(x->users, &it)) != NULL;) {
        struct kl__owner *owner = &x->owners.all[x->owners.n];
        owner->rows = en->value;
        x->owners.n += kl__owner_value(t, kl_slice(en->key, en->key_len), &x->arena, &owner->value);
    }
    kl__owners_sort(&x->owners);
    return x->owners.n > 0;
}

/* Collects the _seq values of the rows of x->owners in x->live, and those of their tombstones in x->deleted.
 * Returns KL_E_END at the end of the source, or KL_OK after FOUND_MAX live rows. */
static enum kl_rc collect_rows(struct erasing *x, struct kl_source *source, struct kl_err *err) {
    const struct kl_arena_mark mark = kl_arena_mark(&x->arena);
    for (uint64_t i = 0; x->n_live < FOUND_MAX; i++) {
        struct kl_val row[3];
        if (i % 1024 == 0) {
            KL_TRY(kl_deadline_check(&x->ctx.until, err));
        }
        KL_TRY(source->next(source, row, err));
        const struct kl__owner *owner = row[0].null ? NULL : kl__owners_find(&x->owners, &row[0]);
        if (owner != NULL) {
            struct seqs *list = row[2].i ? &x->deleted : &x->live[owner - x->owners.all];
            x->n_live += !row[2].i;
            KL_GROW(list->at, list->cap, list->n + 1);
            list->at[list->n++] = row[1].i;
        }
        kl_arena_rewind(&x->arena, mark);
    }
    return KL_OK;
}

/* Scans the table at the snapshot for the user's rows and tombstones. Does nothing if the table was dropped, its
 * ON_ERASE option keeps the rows, or the user cannot own rows in it. */
static enum kl_rc read_table(struct erasing *x, struct kl_snapshot *snap, struct kl_err *err) {
    struct kl_source *source;
    if (!find_owners(x, x->table)) {
        return KL_OK;
    }
    const int16_t slots[] = {(int16_t)kl_table_owner_col(x->table), KL_COL_SEQ, KL_COL_DELETED};
    const struct kl_scan scan = {.thread = KL_THREAD_BACKGROUND,
        .table = x->table,
        .snap = snap,
        .until = &x->ctx.until,
        .slots = slots,
        .n_slots = KL_LEN(slots),
        .tombstones = true,
        .arena = &x->arena,
        .bypass_policies = true};
    KL_TRY(kl_engine_scan(x->engine, &scan, &source, err));
    enum kl_rc rc = collect_rows(x, source, err);
    source->close(source);
    return rc == KL_E_END ? KL_OK : rc;
}

static enum kl_rc find_rows(struct erasing *x, struct kl_err *err) {
    struct kl_snapshot *snap = kl_snapshot_take(x->engine->options.store);
    x->n_live = x->deleted.n = 0;
    for (size_t i = 0; i < x->users->count; i++) {
        x->live[i].n = 0;
    }
    kl_arena_reset(&x->arena);
    kl_table_unref(x->table);
    /* The table definition is fetched after the snapshot, so that it can decode every row in the snapshot. */
    x->table = kl_catalog_table(x->engine->options.catalog, x->table_id);
    enum kl_rc rc = read_table(x, snap, err);
    kl_snapshot_release(x->engine->options.store, snap);
    return rc;
}

/* ---- step 1: rows ---- */

struct commit {
    struct kl__txn_command command;
    struct kl__workspace *ws;
    struct kl__wait wait;
};

static enum kl_rc run_commit(struct kl__txn_command *c, struct kl__writer *w, struct kl_err *err) {
    return kl__workspace_commit(KL_CONTAINER_OF(c, struct commit, command)->ws, w, err);
}

static bool is_closed(const struct kl__txn_command *c, uint16_t *ret_shard) {
    return kl__workspace_is_closed(KL_CONTAINER_OF(c, const struct commit, command)->ws, ret_shard);
}

static void commit_done(struct kl_task *t) {
    struct kl__cmd *c = KL_CONTAINER_OF(t, struct kl__cmd, task);
    kl__wait_done(&KL_CONTAINER_OF(c, struct commit, command.cmd)->wait);
}

/* Submits the transaction to the shared shard's writer thread, waits for the commit, and returns its result. */
static enum kl_rc commit_workspace(struct kl_engine *e, struct kl__workspace *ws, struct kl_err *err) {
    struct kl__txn_shard shard = {.shard = kl__shard(e, KL_SHARD_SHARED)};
    struct commit c = {.ws = ws,
        .command = {.cmd = {.engine = e, .finish = commit_done},
            .shards = &shard,
            .n_shards = 1,
            .run = run_commit,
            .closed = is_closed}};
    kl__wait_init(&c.wait);
    enum kl_rc rc = kl__txn_command_post(&c.command);
    if (rc == KL_OK) {
        kl__wait_for(&c.wait);
        rc = c.command.cmd.rc;
        *err = c.command.cmd.err;
    }
    kl__wait_deinit(&c.wait);
    return rc;
}

/* Runs a write to the SHARED table in the workspace, and commits it. */
static enum kl_rc write_in_workspace(
    struct erasing *x, struct kl__workspace *ws, struct kl__write *write, struct kl_err *err) {
    KL_TRY(kl__workspace_begin(ws, err));
    KL_TRY(kl__workspace_open(ws, x->table, x->session.user, err));

    struct kl__writer *w = kl__workspace_enter(ws);
    enum kl_rc rc = kl__dml_run(write, w, kl__writer_shard(w, KL_SHARD_SHARED), err);
    if (rc == KL_OK) {
        rc = kl__history_note_erased(w, err);
    }
    kl__workspace_leave(ws);
    kl__workspace_pause(ws);
    KL_TRY(rc);

    KL_TRY(kl__workspace_prepare(ws, err));
    return commit_workspace(x->engine, ws, err);
}

/* Sends the rows to the sink as if a query inside the statement had selected them. Each row has the _seq and, for an
 * UPDATE, the new owner (NULL). */
static enum kl_rc emit_rows(
    const struct erasing *x, const int64_t *seqs, size_t n, struct kl_sink *to, struct kl_err *err) {
    const struct kl_type type = x->table->cols[kl_table_owner_col(x->table)].type;
    const struct kl_sink_col cols[] = {
        {.name = KL_S("_seq"), .type = KL_TYPE(BIGINT)}, {.name = KL_S("owner"), .type = type}};
    KL_TRY(to->begin(to, cols, KL_LEN(cols), err));
    for (size_t i = 0; i < n; i++) {
        const struct kl_val row[] = {kl_val_i64(seqs[i]), kl_val_null(type.id)};
        KL_TRY(to->row(to, row, err));
    }
    return KL_OK;
}

/* Deletes or updates the given rows in one commit. Rows that no longer exist are skipped. */
static enum kl_rc write_chunk(
    struct erasing *x, const struct kl_bound *b, const int64_t *seqs, size_t n, struct kl_err *err) {
    struct kl__write write = {.ctx = &x->ctx, .bound = b, .input_rows = kl__rows_new(NULL), .unseen_seq = INT64_MAX};
    struct kl_charge charge = {0};
    x->ctx.now_us = kl_clock_wall_us();
    kl_charge_begin(&charge, x->engine->txn->long_writes, x->session.actor);
    struct kl__workspace *ws = kl__workspace_new(x->engine, &charge);

    enum kl_rc rc = emit_rows(x, seqs, n, &write.input_rows->sink, err);
    if (rc == KL_OK) {
        rc = write_in_workspace(x, ws, &write, err);
    }
    rc = kl__workspace_error(ws, rc, err);
    if (rc == KL_OK) {
        *x->rows += write.affected;
    }

    kl__workspace_free(ws);
    kl_charge_end(&charge);
    kl__write_deinit(&write);
    return rc;
}

/* Binds the DELETE or UPDATE statement that implements the table's ON_ERASE option. Returns KL_E_STALE_PLAN if the
 * table was altered or dropped since the scan. */
static enum kl_rc bind_write(struct erasing *x, struct kl_bound *ret, struct kl_err *err) {
    const struct kl_table *t = x->table;
    const struct kl_sql_ctx ctx = {
        .cat = kl_catalog_acquire(x->engine->options.catalog), .session = &x->session, .skips_triggers = true};
    const struct kl_table *now = kl_cat_table_by_id(ctx.cat, t->id);
    kl_autofree char *sql = t->options.on_erase == KL_ON_ERASE_DELETE
                                ? kl_xprintf("DELETE FROM \"%s\".\"%s\" WHERE _seq = 0", t->ns, t->name)
                                : kl_xprintf("UPDATE \"%s\".\"%s\" SET \"%s\" = NULL WHERE _seq = 0", t->ns, t->name,
                                      t->cols[kl_table_owner_col(t)].name);
    enum kl_rc rc = now != NULL && now->version == t->version
                        ? kl_sql_bind(&ctx, kl_arena_dup(&x->arena, kl_slice_str(sql)), NULL, 0, &x->arena, ret, err)
                        : KL_E_STALE_PLAN;
    kl_cat_release(ctx.cat);
    return rc;
}

/* Deletes or updates the collected rows in chunks. A chunk that conflicts with another write is left for the next
 * scan. */
static enum kl_rc write_rows(struct erasing *x, struct kl_err *err) {
    struct kl_bound b = {0};
    enum kl_rc rc = bind_write(x, &b, err);
    for (size_t k = 0; k < x->owners.n; k++) {
        const struct seqs *live = &x->live[k];
        x->rows = x->owners.all[k].rows;
        for (size_t i = 0; rc == KL_OK && i < live->n; i += ROWS_PER_COMMIT) {
            rc = write_chunk(x, &b, live->at + i, KL_MIN(live->n - i, (size_t)ROWS_PER_COMMIT), err);
            rc = rc == KL_E_CONFLICT ? KL_OK : rc;
        }
    }
    kl_bound_release(&b);
    return rc == KL_E_STALE_PLAN ? KL_OK : rc;
}

/* ---- step 2: tombstones ---- */

struct step {
    struct kl__awaited awaited;
    uint32_t table;
    const int64_t *seqs;
    size_t n;
};

static enum kl_rc apply_horizon(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct step *st = KL_CONTAINER_OF(c, struct step, awaited.cmd);
    if (kl_cat_table_by_id(w->cat, st->table) != NULL) {
        kl__gc_horizon_raise(w->engine, s->batch, st->table, st->seqs[st->n - 1]);
    }
    return KL_OK;
}

static enum kl_rc apply_removal(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct step *st = KL_CONTAINER_OF(c, struct step, awaited.cmd);
    const struct kl_scope scope = {.shard = KL_SHARD_SHARED, .kind = KL_SCOPE_SHARED};
    for (size_t i = 0; i < st->n; i++) {
        struct kl_key k;
        kl_key_row(&k, &scope, st->table, st->seqs[i]);
        kl_batch_del(s->batch, KL_CF_ROW, kl_key_view(&k));
    }
    return KL_OK;
}

static enum kl_rc remove_tombstones(
    struct kl_engine *e, uint32_t table, const int64_t *seqs, size_t n, struct kl_err *err) {
    struct step st = {.table = table, .seqs = seqs, .n = n};
    kl__awaited_init(&st.awaited, e, KL_SHARD_META, apply_horizon);
    KL_TRY(kl__awaited_end(&st.awaited, kl__cmd_post(&st.awaited.cmd), err));
    for (size_t i = 0; i < n; i += ROWS_PER_COMMIT) {
        st.seqs = seqs + i;
        st.n = KL_MIN(n - i, (size_t)ROWS_PER_COMMIT);
        kl__awaited_init(&st.awaited, e, KL_SHARD_SHARED, apply_removal);
        KL_TRY(kl__awaited_end(&st.awaited, kl__cmd_post(&st.awaited.cmd), err));
    }
    return KL_OK;
}

/* ---- step 3: history ---- */

static enum kl_rc erase_history(struct erasing *x, struct kl_err *err) {
    struct kl_engine *e = x->engine;
    struct kl_snapshot *snap = kl_snapshot_take(e->options.store);
    struct kl_table *t = kl_catalog_table(e->options.catalog, x->table_id);
    enum kl_rc rc =
        find_owners(x, t) ? kl__history_erase_rows(e, t, snap, &x->owners, x->ctx.until.cancelled, err) : KL_OK;
    kl_table_unref(t);
    kl_snapshot_release(e->options.store, snap);
    return rc;
}

/* ---- processing all tables ---- */

static enum kl_rc erase_rows(struct erasing *x, struct kl_err *err) {
    size_t before = SIZE_MAX;
    for (int stalled = 0; stalled < STALLED_SCANS_MAX; before = KL_MIN(before, x->n_live)) {
        KL_TRY(find_rows(x, err));
        if (x->n_live == 0) {
            if (x->deleted.n > 0) {
                KL_TRY(remove_tombstones(x->engine, x->table_id, x->deleted.at, x->deleted.n, err));
            }
            return erase_history(x, err);
        }
        stalled += x->n_live >= before && x->n_live < FOUND_MAX;
        KL_TRY(write_rows(x, err));
    }
    return kl_fail(err, KL_E_CONFLICT, "could not erase the user's rows, because other transactions keep writing them");
}

static enum kl_rc erase_owned(struct erasing *x, const struct kl_table *t, struct kl_err *err) {
    x->table_id = t->id;
    return t->options.owner_column != 0 ? erase_rows(x, err) : KL_OK;
}

/* Deletes the retained documents that the users' rows had stopped referencing before the erasure. */
static enum kl_rc erase_documents(struct erasing *x, const struct kl_table *t, struct kl_err *err) {
    struct kl_map owners = {0};
    struct kl_buf text = {0};
    if (!find_owners(x, t)) {
        return KL_OK;
    }
    for (size_t i = 0; i < x->owners.n && !text.failed; i++) {
        kl_buf_clear(&text);
        kl_val_to_text(&x->owners.all[i].value, &text);
        const struct kl_slice name = kl_arena_dup(&x->arena, kl_buf_view(&text));
        text.failed |= name.ptr == NULL;
        if (!text.failed) {
            kl_map_put(&owners, name, &x->owners.all[i]);
        }
    }
    enum kl_rc rc =
        text.failed ? kl_fail(err, KL_E_NOMEM, "out of memory") : kl__documents_erase(x->engine, t->id, &owners, err);
    kl_buf_deinit(&text);
    kl_map_deinit(&owners);
    return rc;
}

static enum kl_rc erase_files(struct erasing *x, const struct kl_table *t, struct kl_err *err) {
    if (t->type != KL_TABLE_SHARED) {
        return KL_OK;
    }
    KL_TRY(kl__files_disown(x->engine, t->id, x->users, err));
    return erase_documents(x, t, err);
}

/* Runs a step for every table, even if it fails for some. Returns `rc` if that is already an error, and otherwise the
 * first error of a step. */
static enum kl_rc each_table(struct erasing *x, const struct kl_cat *cat,
    enum kl_rc (*step)(struct erasing *x, const struct kl_table *t, struct kl_err *err), enum kl_rc rc,
    struct kl_err *err) {
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        struct kl_err step_err;
        if (x->only != NULL && kl_map_get(x->only, kl_slice(&t->id, sizeof(t->id))) == NULL) {
            continue;
        }
        kl_err_clear(&step_err);
        enum kl_rc one = step(x, t, &step_err);
        if (rc == KL_OK && one != KL_OK) {
            rc = one;
            *err = step_err;
            kl_err_prefix(err, "table %s", t->qualified.ptr);
        }
    }
    return rc;
}

enum kl_rc kl__erase_shared(struct kl_engine *e, const struct kl_map *users, const struct kl_map *only,
    const _Atomic bool *stop, struct kl_err *err) {
    struct erasing x = {.engine = e,
        .users = users,
        .owners.all = kl_xcalloc(users->count, sizeof(struct kl__owner)),
        .live = kl_xcalloc(users->count, sizeof(struct seqs)),
        .only = only,
        .session = {.user = KL_S("root"), .role = KL_ROLE_SYSTEM, .actor = KL_S("root"), .actor_role = KL_ROLE_SYSTEM}};
    x.ctx = (struct kl__context){
        .session = &x.session, .begun_ns = kl_clock_mono_ns(), .until.cancelled = stop, .is_erasure = true};
    kl_arena_init(&x.arena, ARENA_BYTES);

    /* An error in one of these three steps does not skip the others. The first error is returned. */
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    struct kl_err later;
    enum kl_rc rc = each_table(&x, cat, erase_owned, KL_OK, err);
    enum kl_rc history_rc = kl__history_erase_noted(e, remove_tombstones, stop, rc == KL_OK ? err : &later);
    if (rc == KL_OK) {
        rc = history_rc;
    }
    rc = each_table(&x, cat, erase_files, rc, err);
    kl_cat_release(cat);

    if (rc == KL_OK && only == NULL) {
        rc = kl__history_erase_actors(e, users, stop, err);
    }

    kl_table_unref(x.table);
    kl_arena_deinit(&x.arena);
    for (size_t i = 0; i < users->count; i++) {
        free(x.live[i].at);
    }
    free(x.live);
    free(x.owners.all);
    free(x.deleted.at);
    return rc;
}
