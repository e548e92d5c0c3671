/* Backfill: brings a topic up to date with all rows of a query while other writes continue. It works by mark and sweep:
 *
 *   1  rows      All rows, including archived ones, are read from a snapshot. Those relevant to the query are sent to
 *                their writer thread in chunks and get entries with the query's generation stamp. A row that has a
 *                newer version by then is skipped, because its commit has already matched it against the query.
 *   2  entries   Entries with an older stamp belong to rows that have left the result, and are removed. Groups are
 *                published at this point, because their sums are complete.
 *   3  record    The stamp is stored in the query's definition.
 *
 * Every step is idempotent, so an interrupted backfill simply starts over. */
#include "modules/standing/internal.h"
#include "modules/standing/shards.h"
#include "modules/state.h"
#include "storage/scan/scan.h"
#include "storage/writer/replicate.h"

#include <stdlib.h>

#define CHUNK_BYTES (256u << 10)
#define SCAN_BYTES ((size_t)256 << 20)
/* minimum selectivity score at which an access path is used instead of a full scan; see struct kl_access_path */
#define NARROW_SCORE 200

struct backfill {
    struct kl__awaited awaited;
    struct kl_engine *engine;
    /* query to backfill, or NULL when removing the stored result entries of a dropped query */
    struct kl__standing_query *query;
    int64_t id;
    const struct kl_deadline *until;
    struct kl_scope scope;
    /* rows to send to the writer, each encoded as _seq i64 followed by the length-prefixed primary key, message key and
     * column values */
    struct kl_buf chunk;
    size_t done; /* number of bytes of `chunk` that have been processed */
    /* key at which the sweep of stored result entries continues; its length is 0 when no entries remain */
    struct kl__standing_key from;
};

/* Returns KL_E_CANCELLED if the query was dropped or replaced, or has missed changes and needs a new backfill. */
static enum kl_rc check_query(const struct backfill *f, struct kl__writer *w, struct kl_err *err) {
    const struct kl__standing_query *q = f->query;
    struct kl__standing_definition d;
    enum kl_rc rc = q->is_removed || q->is_behind ? KL_E_NOT_FOUND : KL_OK;

    /* If the query belongs to a user, check that its definition still exists, because the user may have been erased. */
    if (rc == KL_OK && w != NULL && q->definition.user.len > 0) {
        rc = kl__standing_definition_get(w, q, &d, err);
    }
    if (rc == KL_E_NOT_FOUND) {
        return kl_fail(err, KL_E_CANCELLED, "the standing query was changed or dropped during its initial scan");
    }
    return rc;
}

static enum kl_rc run_step(struct backfill *f,
    enum kl_rc (*apply)(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s), struct kl_err *err) {
    KL_TRY(kl_deadline_check(f->until, err));
    kl__awaited_init(&f->awaited, f->engine, f->scope.shard, apply);
    f->awaited.cmd.reads_batch = true;
    return kl__awaited_end(&f->awaited, kl__cmd_post(&f->awaited.cmd), err);
}

static enum kl_rc apply_nothing(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    (void)c, (void)w, (void)s;
    return KL_OK;
}

/* Runs an empty command on every writer thread. Afterwards, every commit that did not see the query's current state is
 * in the store. */
static enum kl_rc wait_for_writers(struct backfill *f, struct kl_err *err) {
    for (unsigned i = 0; i < f->engine->n_writers; i++) {
        f->scope.shard = (uint16_t)i;
        KL_TRY(run_step(f, apply_nothing, err));
    }
    return KL_OK;
}

/* ---- step 1: rows ---- */

/* Decodes the next row of the chunk and updates the query's result for it, unless the row has been replaced or deleted
 * since the snapshot. */
static enum kl_rc apply_row(struct kl__standing_work *x, struct kl__standing_query *q, struct kl_reader *r) {
    struct kl__standing_row row = {0};
    struct kl_key key;
    int64_t seq = (int64_t)kl_read_le64(r), live_seq;
    row.pk = kl_read_lstr(r);
    row.key = kl_read_lstr(r);
    row.slots = kl__standing_slots_decode(q->bound.plan, kl_read_lstr(r), &x->writer->scratch);
    if (row.slots == NULL) {
        return kl_fail(x->err, KL_E_TOO_LARGE, "a row is too large for a standing query");
    }
    kl_key_pk(&key, &x->scope, q->bound.plan->table->id, row.pk);
    enum kl_rc rc = kl_batch_get(
        kl__shard(x->writer->engine, x->scope.shard)->batch, KL_CF_PK, kl_key_view(&key), &x->writer->value, x->err);
    if (rc == KL_OK && kl__pk_entry_decode(kl_buf_view(&x->writer->value), &live_seq) && live_seq == seq) {
        return kl__standing_reconcile(x, q, &row);
    }
    return rc == KL_E_NOT_FOUND ? KL_OK : rc;
}

/* Updates the query's result for rows of the chunk, on the writer thread, until the chunk ends or the time limit is
 * reached. Advances f->done. */
static enum kl_rc apply_rows(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct backfill *f = KL_CONTAINER_OF(c, struct backfill, awaited.cmd);
    struct kl__standing_work x = {.writer = w, .err = &c->err, .scope = f->scope};
    struct kl_reader r;
    int64_t end_ns = kl_clock_mono_ns() + KL__STANDING_STEP_NS;
    enum kl_rc rc;
    (void)s;
    KL_TRY(check_query(f, w, &c->err));
    KL_TRY(kl__check_disk_space(w->engine, &c->err));
    kl_reader_init(&r, kl_slice_from(kl_buf_view(&f->chunk), f->done));
    do {
        struct kl_arena_mark mark = kl_arena_mark(&w->scratch);
        rc = apply_row(&x, f->query, &r);
        kl_arena_rewind(&w->scratch, mark);
    } while (rc == KL_OK && r.ptr < r.end && kl_clock_mono_ns() < end_ns);
    f->done = (size_t)(r.ptr - f->chunk.data);
    return kl__standing_work_end(&x, rc);
}

static enum kl_rc send_chunk(struct backfill *f, struct kl_err *err) {
    for (f->done = 0; f->done < f->chunk.len;) {
        KL_TRY(run_step(f, apply_rows, err));
    }
    kl_buf_clear(&f->chunk);
    return KL_OK;
}

/* Appends a row to the chunk, and sends the chunk to the writer thread if it is full. `vals` holds the columns that the
 * query reads, followed by the primary key columns and _seq. */
static enum kl_rc add_row(struct backfill *f, const struct kl_val *vals, struct kl_arena *arena, struct kl_err *err) {
    const struct kl_plan *p = f->query->bound.plan;
    const struct kl_val *pk = vals + p->select->n_slots;
    struct kl__standing_row row;
    struct kl_buf slots = {0};
    KL_TRY(kl__standing_make_row_keys(p->table, pk, arena, &row, err));
    kl__standing_slots_encode(p, vals, &slots);
    kl_buf_le64(&f->chunk, (uint64_t)pk[p->table->n_pk].i);
    kl_buf_lstr(&f->chunk, row.pk);
    kl_buf_lstr(&f->chunk, row.key);
    kl_buf_lstr(&f->chunk, kl_buf_view(&slots));
    bool failed = slots.failed || f->chunk.failed;
    kl_buf_deinit(&slots);
    if (failed) {
        return kl_fail(err, KL_E_TOO_LARGE, "a row is too large for a standing query");
    }
    return f->chunk.len >= CHUNK_BYTES ? send_chunk(f, err) : KL_OK;
}

/* Reads the next row into `vals`, and adds it if it is relevant to the query. Returns KL_E_END after the last row. */
static enum kl_rc read_next_row(
    struct backfill *f, struct kl_source *from, struct kl_val *vals, struct kl_arena *arena, struct kl_err *err) {
    KL_TRY(kl_deadline_check(f->until, err));
    KL_TRY(check_query(f, NULL, err));
    KL_TRY(from->next(from, vals, err));

    int64_t unlimited = 0;
    if (kl__standing_is_outside(f->query, vals, arena, &unlimited)) {
        return KL_OK;
    }
    return add_row(f, vals, arena, err);
}

/* Reads all rows from the source, and sends those that are relevant to the query to the writer thread. */
static enum kl_rc read_rows(
    struct backfill *f, struct kl_source *from, const struct kl_scan *scan, struct kl_err *err) {
    struct kl_val *vals = KL_ARENA_ARRAY(scan->arena, struct kl_val, scan->n_slots);
    if (vals == NULL) {
        return kl_fail(err, KL_E_NOMEM, "out of memory");
    }

    enum kl_rc rc = KL_OK;
    while (rc == KL_OK) {
        struct kl_arena_mark mark = kl_arena_mark(scan->arena);
        rc = read_next_row(f, from, vals, scan->arena, err);
        kl_arena_rewind(scan->arena, mark);
    }
    return rc == KL_E_END ? send_chunk(f, err) : rc;
}

/* Scans one partition from a snapshot and updates the query's result for its rows. A query with a time condition does
 * not use its access path, because that would skip rows that will only match in the future. */
static enum kl_rc backfill_partition(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct backfill *f = ctx;
    const struct kl_plan *p = f->query->bound.plan;
    struct kl_engine *e = f->engine;
    struct kl_source *from;
    struct kl_arena arena;
    struct kl_steps steps;
    int16_t slots[KL_ROW_MAX_COLS + 2 + KL_PK_COLS_MAX + 1];
    size_t n = 0;
    for (; n < p->select->n_slots + p->table->n_pk; n++) {
        slots[n] = n < p->select->n_slots ? p->select->slots[n] : (int16_t)p->table->pk[n - p->select->n_slots];
    }
    slots[n++] = KL_COL_SEQ;
    f->scope = *scope;
    kl_arena_init(&arena, SCAN_BYTES);
    struct kl_eval ev = kl_standing_eval(&f->query->bound, &arena, &steps);
    steps = kl_steps_with_deadline(*f->until);
    const struct kl_scan scan = {.thread = KL_THREAD_BACKGROUND,
        .table = p->table,
        .user = scope->user,
        .snap = kl_snapshot_take(e->options.store),
        .until = f->until,
        .slots = slots,
        .n_slots = n,
        .arena = &arena,
        .bypass_policies = true};
    bool by_path = !f->query->is_timed && p->access.score >= NARROW_SCORE && p->access.search == NULL;
    enum kl_rc rc =
        by_path ? kl__open_path(e, &scan, &p->access, &ev, NULL, &from, err) : kl_engine_scan(e, &scan, &from, err);
    if (rc == KL_OK) {
        rc = read_rows(f, from, &scan, err);
        from->close(from);
    }
    kl_snapshot_release(e->options.store, scan.snap);
    kl_arena_deinit(&arena);
    return rc;
}

/* ---- step 2: entries ---- */

/* Advances f->from to the first entry at or after it, or sets its length to 0 if there is none. When removing a dropped
 * query's entries, also reads the entry into w->value. */
static enum kl_rc find_entry(struct backfill *f, struct kl__writer *w, struct kl_slice prefix, struct kl_err *err) {
    struct kl_iter *it = kl_batch_iter(
        kl__shard(f->engine, f->scope.shard)->batch, &(struct kl_iter_options){.cf = KL_CF_DEAD, .prefix = prefix});
    enum kl_rc rc = KL_OK;
    kl_iter_seek(it, kl__standing_key_view(&f->from));
    f->from.len = 0;
    kl_buf_clear(&w->value);
    if (kl_iter_valid(it) && (kl_iter_key(it).len <= prefix.len || kl_iter_key(it).len > prefix.len + 1 + KL_PK_MAX)) {
        rc = kl_fail(err, KL_E_CORRUPT, "the key of a standing query entry is corrupt");
    } else if (kl_iter_valid(it)) {
        kl__standing_append(&f->from, kl_iter_key(it));
        kl_buf_slice(&w->value, f->query == NULL ? kl_iter_value(it) : KL_S(""));
    }
    return kl_iter_end(it, rc, err);
}

static void remove_entry(struct backfill *f, struct kl_batch *batch, struct kl_slice name, struct kl_slice record) {
    struct kl__standing_entry entry;
    struct kl__standing_key timer;
    if (kl__standing_entry_decode(record, &entry) && entry.due_us != 0) {
        kl__standing_timer_key(&timer, &f->scope, entry.due_us, f->id, name);
        kl_batch_del(batch, KL_CF_DEAD, kl__standing_key_view(&timer));
    }
    kl_batch_del(batch, KL_CF_DEAD, kl__standing_key_view(&f->from));
}

/* Sweeps the query's stored result entries on the writer thread, starting at f->from, until none remain or the time
 * limit is reached. Calls kl__standing_finalize_entry for each entry, or deletes it if the query was dropped. */
static enum kl_rc apply_entries(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct backfill *f = KL_CONTAINER_OF(c, struct backfill, awaited.cmd);
    struct kl__standing_work x = {.writer = w, .err = &c->err, .scope = f->scope};
    struct kl__standing_key prefix;
    int64_t end_ns = kl_clock_mono_ns() + KL__STANDING_STEP_NS;
    enum kl_rc rc;
    if (f->query != NULL) {
        KL_TRY(check_query(f, w, &c->err));
    }
    kl__standing_state_key(&prefix, &f->scope, f->id, 0, KL_SLICE_NONE);
    while ((rc = find_entry(f, w, kl__standing_key_view(&prefix), &c->err)) == KL_OK && f->from.len > 0) {
        struct kl_arena_mark mark = kl_arena_mark(&w->scratch);
        struct kl_slice name = kl_slice_from(kl__standing_key_view(&f->from), prefix.len + 1);
        enum kl__standing_kind kind = (enum kl__standing_kind)f->from.data[prefix.len];
        if (f->query == NULL) {
            remove_entry(f, s->batch, name, kl_buf_view(&w->value));
        } else if (kind != KL__STANDING_CLOCK) {
            rc = kl__standing_finalize_entry(&x, f->query, kind, name);
        }
        kl_arena_rewind(&w->scratch, mark);
        f->from.data[f->from.len++] = '\0';
        if (rc != KL_OK || kl_clock_mono_ns() >= end_ns) {
            break;
        }
    }
    return kl__standing_work_end(&x, rc);
}

static enum kl_rc sweep_scope(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct backfill *f = ctx;
    if (!kl__owns_shard(f->engine, scope->shard)) {
        return KL_OK;
    }
    f->scope = *scope;
    kl__standing_state_key(&f->from, scope, f->id, 0, KL_SLICE_NONE);
    const struct kl_iter_options o = {.cf = KL_CF_DEAD, .prefix = kl__standing_key_view(&f->from)};
    enum kl_rc rc = kl_kv_has(f->engine->options.store, &o, err);
    while (rc == KL_OK && f->from.len > 0) {
        rc = run_step(f, apply_entries, err);
    }
    return rc == KL_E_NOT_FOUND ? KL_OK : rc;
}

/* Creates the single group of an aggregate query without GROUP BY, which exists even if no rows match. */
static enum kl_rc apply_only_group(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct backfill *f = KL_CONTAINER_OF(c, struct backfill, awaited.cmd);
    struct kl__standing_work x = {.writer = w, .err = &c->err, .scope = f->scope};
    (void)s;
    KL_TRY(check_query(f, w, &c->err));
    return kl__standing_work_end(&x, kl__standing_finalize_entry(&x, f->query, KL__STANDING_GROUP, KL_S("")));
}

static enum kl_rc sweep_user(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    KL_TRY(kl_fault_check("standing.clean", err));
    return scope->user.len > 0 ? sweep_scope(ctx, scope, err) : KL_OK;
}

static enum kl_rc sweep_users(struct backfill *f, struct kl_err *err) {
    KL_TRY(wait_for_writers(f, err));
    return kl__standing_each_scope(f->engine, NULL, true, sweep_user, f, err);
}

static enum kl_rc run_cleanup_task(struct kl__task *t, struct kl_err *err) {
    const struct kl_deadline until = {.cancelled = kl__job_stop(t->job)};
    struct kl_reader r;
    kl_reader_init(&r, t->input);
    return sweep_users(&(struct backfill){.engine = t->engine, .id = (int64_t)kl_read_le64(&r), .until = &until}, err);
}

const struct kl__task_kind kl__standing_cleanup_task = {.name = "query_cleanup", .run = run_cleanup_task};

/* Runs a task on the query in all Raft groups. The caller always ends *ret with kl__task_end. */
static enum kl_rc run_in_groups(
    const struct backfill *f, const struct kl__task_kind *kind, struct kl__job **ret, struct kl_err *err) {
    char bytes[KL__GENERATION_BYTES];
    const struct kl_slice input = kl__standing_generation_encode(f->id, f->query != NULL ? f->query->stamp : 0, bytes);
    *ret = kl__job_begin_transient(f->engine, &(struct kl__job_request){.kind = kind->name, .parameters = KL_S("{}")});
    return kl__task_run(
        f->engine, &(struct kl__task_request){.kind = kind, .job = *ret, .input = input, .until = f->until}, err);
}

/* Removes a dropped query's entries. A query of the shared scope may have entries for every user. Those are removed
 * first, so that the records in the shared scope restart an interrupted cleanup. */
static enum kl_rc sweep_dropped(struct backfill *f, const struct kl_scope *scope, struct kl_err *err) {
    if (scope->user.len == 0 && kl__has_other_groups(f->engine)) {
        struct kl__job *job;
        enum kl_rc rc = run_in_groups(f, &kl__standing_cleanup_task, &job, err);
        kl__task_end(f->engine, job);
        KL_TRY(rc);
    } else if (scope->user.len == 0) {
        KL_TRY(sweep_users(f, err));
    }
    return sweep_scope(f, scope, err);
}

enum kl_rc kl__standing_clean(struct kl_engine *e, const struct kl_scope *scope, struct kl_err *err) {
    const struct kl_deadline until = {.cancelled = &e->stopping};
    struct backfill f = {.engine = e, .until = &until};
    struct kl__standing_key prefix, next;
    enum kl_rc rc = KL_OK;
    kl__standing_prefix(&prefix, scope, KL__STANDING_STATE);
    struct kl_iter *it = kl_iter_new(
        e->options.store, &(struct kl_iter_options){.cf = KL_CF_DEAD, .prefix = kl__standing_key_view(&prefix)});
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_seek(it, kl__standing_key_view(&next))) {
        struct kl_reader r;
        kl_reader_init(&r, kl_slice_from(kl_iter_key(it), prefix.len));
        f.id = (int64_t)kl_read_be64(&r);
        if (r.failed || f.id < 0 || f.id == INT64_MAX) {
            break;
        }
        struct kl__standing_query *q = kl__standing_by_id(e->modules->standing, f.id);
        rc = q == NULL ? sweep_dropped(&f, scope, err) : KL_OK;
        kl__standing_unref(q);
        kl__standing_state_key(&next, scope, f.id + 1, 0, KL_SLICE_NONE);
    }
    return kl_iter_end(it, rc, err);
}

/* ---- step 3: the query's record ---- */

struct record_update {
    struct kl__cmd cmd;
    /* Query whose record is updated; holds a reference, and this update is counted in the query's n_backfills. */
    struct kl__standing_query *query;
};

/* Updates the query's stored definition on the writer thread. Deletes it if the topic was dropped, clears its
 * generation stamp if the query has missed changes, and stores the stamp and failure flag if the backfill is
 * complete. */
static enum kl_rc apply_record_update(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct kl__standing_query *q = KL_CONTAINER_OF(c, struct record_update, cmd)->query;
    const struct kl_table *t = q->bound.plan != NULL ? q->bound.plan->table : NULL;
    struct kl__standing_definition d;
    enum kl_rc rc = q->is_removed ? KL_E_NOT_FOUND : kl__standing_definition_get(w, q, &d, &c->err);
    if (rc == KL_OK && q->topic == NULL) {
        kl__standing_definition_delete(w->engine, s->batch, &d);
    } else if (rc == KL_OK && (q->is_behind || q->needs_restart) && kl__standing_is_global(w->engine, q)) {
        d.stamp = kl_random_u64() | 1; /* the next stamp is derived from this one, and must be new */
        d.table_version = 0;
        kl__standing_definition_put(w->engine, s->batch, &d);
    } else if (rc == KL_OK && q->is_behind && d.stamp != 0) {
        d.stamp = 0;
        kl__standing_definition_put(w->engine, s->batch, &d);
    } else if (rc == KL_OK && q->is_current && !q->is_behind) {
        bool is_new = q->stamp != q->definition.stamp;
        d.has_failed = q->has_failed;
        d.stamp = is_new ? q->stamp : d.stamp;
        if (is_new) {
            d.table_id = t != NULL ? t->id : 0;
        }
        d.table_version = is_new && t != NULL ? t->version : d.table_version;
        kl__standing_definition_put(w->engine, s->batch, &d);
    }
    return rc == KL_E_NOT_FOUND ? KL_OK : rc;
}

static void finish_record_update(struct kl_task *t) {
    struct record_update *x = KL_CONTAINER_OF(t, struct record_update, cmd.task);
    if (x->cmd.rc == KL_OK) {
        kl__standing_reread(x->cmd.engine, x->query->key, NULL);
    }
    x->query->n_backfills--;
    x->cmd.engine->modules->standing->has_work |= x->cmd.rc != KL_OK;
    kl__standing_unref(x->query);
    free(x);
}

void kl__standing_store(struct kl_engine *e, struct kl__standing_query *q) {
    struct record_update *x = kl_xcalloc(1, sizeof(*x));
    x->query = kl__standing_ref(q);
    x->cmd = (struct kl__cmd){.engine = e,
        .shard = kl__standing_scope(e, q->definition.user).shard,
        .apply = apply_record_update,
        .finish = finish_record_update,
        .reads_batch = true};
    q->n_backfills++;
    enum kl_rc rc = kl__cmd_post(&x->cmd);
    if (rc != KL_OK) {
        x->cmd.rc = rc;
        finish_record_update(&x->cmd.task);
    }
}

/* ---- running a backfill ---- */

/* Scans the rows and then sweeps the stale result entries (steps 1 and 2 above) in every scope that the query reads. */
static enum kl_rc run_backfill(struct backfill *f, struct kl_err *err) {
    struct kl__standing_query *q = f->query;
    struct kl_engine *e = f->engine;
    const struct kl_table *t = q->bound.plan != NULL ? q->bound.plan->table : NULL;
    const struct kl_scope scope = kl__standing_scope(e, q->definition.user);
    bool is_for_all = q->definition.user.len == 0,
         has_one_scope = !is_for_all || (t != NULL && t->type == KL_TABLE_SHARED);
    if (q->needs_barrier) {
        KL_TRY(wait_for_writers(f, err));
    }
    if (t != NULL && has_one_scope) {
        KL_TRY(backfill_partition(f, &scope, err));
    } else if (t != NULL) {
        KL_TRY(kl__each_partition(e, t->id, backfill_partition, f, err));
    }
    q->is_counted = true;
    if (q->is_grouped) {
        KL_TRY(wait_for_writers(f, err));
    }
    if (q->is_grouped && has_one_scope && kl_standing_n_keys(q->bound.plan) == 0) {
        f->scope = scope;
        KL_TRY(run_step(f, apply_only_group, err));
    }
    return is_for_all ? kl__each_partition_in(e, KL_CF_DEAD, KL_QUERIES_ID, sweep_scope, f, err)
                      : sweep_scope(f, &scope, err);
}

static enum kl_rc run_backfill_task(struct kl__task *t, struct kl_err *err) {
    const struct kl_deadline until = {.cancelled = kl__job_stop(t->job)};
    struct kl__standing_query *q = kl__standing_by_generation(t->engine, t->input);
    if (q == NULL) {
        return kl_fail(err, KL_E_CANCELLED, "the standing query was changed or dropped before its initial scan");
    }
    struct backfill f = {.engine = t->engine, .query = q, .id = q->definition.id, .until = &until};
    enum kl_rc rc = run_backfill(&f, err);
    kl_buf_deinit(&f.chunk);
    kl__standing_unref(q);
    return rc;
}

const struct kl__task_kind kl__standing_backfill_task = {.name = "query_backfill", .run = run_backfill_task};

enum kl_rc kl__standing_backfill_query(
    struct kl_engine *e, struct kl__standing_query *q, const struct kl_deadline *until, struct kl_err *err) {
    struct backfill f = {.engine = e, .query = q, .id = q->definition.id, .until = until};
    int64_t leader_first_id = e->first_id;
    struct kl__job *job = NULL;
    bool needs_groups = kl__has_other_groups(e) && kl__standing_is_global(e, q) &&
                        (q->bound.plan == NULL || q->bound.plan->table->type == KL_TABLE_USER);

    q->n_backfills++;
    enum kl_rc rc = needs_groups ? run_in_groups(&f, &kl__standing_backfill_task, &job, err) : run_backfill(&f, err);
    if (needs_groups && q->stamp != kl__standing_shared_stamp(q)) { /* the stamp is older than sharding */
        q->needs_restart = true;
    }

    if (rc == KL_OK && (e->follows || e->first_id != leader_first_id)) {
        rc = kl__fail_not_leader(e, err);
    }
    if (rc == KL_OK) {
        q->is_current = true;
        kl__standing_store(e, q);
    }

    if (job != NULL) {
        kl__task_end(e, job);
    }
    q->n_backfills--;
    e->modules->standing->has_work |= rc != KL_OK;
    kl_buf_deinit(&f.chunk);
    return rc;
}

enum kl_rc kl__standing_backfill(
    struct kl_engine *e, struct kl_slice key, const struct kl_deadline *until, struct kl_err *err) {
    struct kl__standing_query *q = kl__standing_by_key(e->modules->standing, key);
    enum kl_rc rc =
        q != NULL && q->topic != NULL && !q->is_current ? kl__standing_backfill_query(e, q, until, err) : KL_OK;
    kl__standing_unref(q);
    return rc;
}
