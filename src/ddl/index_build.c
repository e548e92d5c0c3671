/* Builds an index in the background, concurrently with writes.
 *
 *   BUILDING   set by a catalog change while the writers are paused; from then on, every writer maintains the index
 *      |       for the rows that it writes
 *      |       A background thread walks all partitions (walk.h) and encodes the entries. The shard's writer stores
 *      |       those whose row still exists, one chunk per command, interleaved with other commands. If the store
 *      |       can ingest files, the chunks are large, and are sorted and written to files first (index_run.h).
 *   READY      set by a second catalog change; from then on, plans use the index
 *
 * Only the statement itself waits for the build. An entry may be written twice, by the writer that changed its row and
 * by the build, which is harmless because both entries are identical. The index is dropped again if it is unique and
 * two rows of a partition have the same values, or if the client disconnects. A crash or shutdown leaves it in state
 * BUILDING, and kl__index_resume continues from the saved position at the next startup.
 *
 * An index that a transaction has already committed is not dropped because of a transient error, such as a full disk.
 * It stays in state BUILDING, the COMMIT succeeds, and a timer restarts the build. */
#include "catalog/index.h"
#include "ddl/ddl_groups.h"
#include "ddl/ddl_internal.h"
#include "ddl/index_repair.h"
#include "ddl/index_run.h"
#include "kv/ingest.h"
#include "kv/recent.h"
#include "os/memory_limit.h"
#include "sql/lex/redact_error.h"
#include "storage/index/text.h"
#include "storage/index/vector.h"
#include "storage/scan/corrupt_rows.h"
#include "storage/scan/tiers.h"
#include "storage/scan/walk_rows.h"
#include "storage/writer/shard_map.h"

#include <stdlib.h>

#define TARGET "index"
#define FILE_ENTRIES 10000 /* a build that writes at least this many entries in batches flushes them to an SST file */
#define RUN_BYTES_MAX ((size_t)30 << 20) /* size of the entries that are sorted together */
#define RUN_SHARE 32                     /* on a small machine, they use this fraction of the memory for writes */
#define CONFLICTS_MAX 2                  /* after this many abandoned runs, the build stops sorting */
#define ROWS_PER_CHECK 4096              /* the deadline is checked once per this many rows */

/* State of one index build, started by a statement or resumed in the background. */
struct build {
    struct kl_task task;
    struct kl_shard_call call;
    struct kl_engine *engine;
    struct kl__ddl *ddl; /* CREATE INDEX statement that started the build, or NULL */
    /* request that waits for the build after its COMMIT, or NULL; it resumes whether or not the build succeeds */
    struct kl__run *waiting_run;
    uint32_t table, index;
    const struct kl_deadline *until; /* may be NULL */
    bool is_proposed; /* `t` is not in the catalog, and its table is closed to writes (txn/dml/proposal.h) */
    bool retry_later; /* the index keeps its state when this build ends, and the build is retried later */
    enum kl_rc rc;
    struct kl_err err;
    struct kl_table *t; /* newest table definition as of the start of the current partition; holds a reference */
    const struct kl_index *ix;
    struct kl__row_walk rows;
    struct kl_arena arena;     /* memory for the current row */
    uint64_t read_commit;      /* the snapshot of the current step has all commits up to this one */
    size_t n_rows;             /* number of rows visited so far */
    size_t n_entries;          /* number of entries written in batches so far */
    struct kl__index_run *run; /* NULL unless the current step has large commits */
    size_t run_bytes;          /* size limit of `run` */
    bool is_sorted;            /* the next commit ingests `run` */
    unsigned n_conflicts;
    struct kl_buf tmp;
    struct kl__wait writer;
};

static struct build *build_new(struct kl_engine *e) {
    struct build *b = kl_xcalloc(1, sizeof(*b));
    b->engine = e;
    b->run_bytes = KL_MIN(RUN_BYTES_MAX, (size_t)kl_memory_for_writes(kl_process_memory_limit()) / RUN_SHARE);
    kl__wait_init(&b->writer);
    kl_buf_init(&b->tmp, 2 * KL_PK_MAX);
    kl_arena_init(&b->arena, (size_t)64 << 20);
    return b;
}

static void build_free(struct build *b) {
    kl_table_unref(b->t);
    kl_buf_deinit(&b->tmp);
    kl_arena_deinit(&b->arena);
    kl__wait_deinit(&b->writer);
    free(b);
}

/* Frees the build, and finishes the statement or resumes the request that waits for it, if any. May be called from any
 * thread. */
static void end_build(struct build *b) {
    struct kl__ddl *d = b->ddl;
    struct kl__run *waiting_run = b->waiting_run;
    enum kl_rc rc = b->rc;
    if (d != NULL && rc != KL_OK) {
        *d->run->err = b->err;
    } else if (rc != KL_OK && rc != KL_E_SHUTTING_DOWN) {
        kl_sql_redact_error(&b->err);
        kl_log_warn(TARGET, "an index was not built%s: %s", b->retry_later ? " yet" : "", b->err.msg);
    }
    if (b->retry_later && waiting_run != NULL) {
        /* Stop the request from waiting for the other indexes that its transaction created. The retry timer builds
         * those indexes too. */
        kl_catalog_state_release(&waiting_run->defined);
    }
    build_free(b);
    if (d != NULL) {
        kl__ddl_finish(d, rc);
    } else if (waiting_run != NULL) {
        kl__run_resume(waiting_run);
    }
}

static enum kl_rc fail_stopping(struct kl_err *err) {
    return kl_fail(
        err, KL_E_SHUTTING_DOWN, "the server is shutting down; the index build will resume at the next startup");
}

/* ---- on a shard's writer ---- */

enum kl_rc kl__index_fail_duplicate(const struct kl_table *t, const struct kl_index *ix, struct kl_err *err) {
    kl_fail_state(err, KL_E_CONSTRAINT, KL_STATE_UNIQUE_VIOLATION,
        "could not create unique index \"%s\": table %s has rows with the same values%s", ix->name, t->qualified.ptr,
        t->type == KL_TABLE_USER ? " in a user's partition" : "");
    kl_err_set_constraint(err, t->ns, t->name, ix->name);
    kl_err_hint(err, "Remove the duplicate values first, or create the index without UNIQUE.");
    return KL_E_CONSTRAINT;
}

/* The state of a command that stores entries. */
struct applying {
    struct build *build;
    struct kl__writer *writer;
    struct kl__shard *shard;
};

static int64_t seq_of(const struct kl__built_entry *en) { return (int64_t)__builtin_bswap64(en->seq_be); }

static struct kl_scope scope_of(const struct kl__built_entry *en) {
    struct kl_scope scope;
    struct kl_slice rest;
    uint32_t id;
    enum kl_rc rc = kl_key_parse(kl__built_key(en), &scope, &id, &rest);
    KL_ASSERT(rc == KL_OK);
    return scope;
}

static struct kl_slice row_key(const struct build *b, const struct kl__built_entry *en, struct kl_key *out) {
    const struct kl_scope scope = scope_of(en);
    kl_key_row(out, &scope, b->table, seq_of(en));
    return kl_key_view(out);
}

/* Returns KL_OK if the row still exists, or KL_E_NOT_FOUND if it was replaced or deleted after it was read. For an
 * archived row, that is the case if it is marked as dead. No rows are archived during a step of the walk. */
static enum kl_rc is_live(const struct applying *a, const struct kl__built_entry *en, struct kl_err *err) {
    const struct build *b = a->build;
    struct kl_key key;
    if (!en->is_archived) {
        const struct kl_recent changes = {b->engine->options.store, b->read_commit, a->shard->batch};
        const struct kl_slice row = row_key(b, en, &key);
        return kl_recent_has_key(&changes, KL_CF_ROW, row)
                   ? kl_batch_get(a->shard->batch, KL_CF_ROW, row, &a->writer->old, err)
                   : KL_OK;
    }
    const struct kl__partition p = {
        .engine = b->engine, .table = b->t, .scope = scope_of(en), .batch = a->shard->batch};
    enum kl_rc rc = kl__cold_is_dead(&p, seq_of(en), err);
    if (rc == KL_OK) {
        return KL_E_NOT_FOUND;
    }
    return kl_ignore_missing(rc);
}

static const struct kl_key *entry_key(const struct kl__built_entry *en, struct kl_key *out) {
    out->len = en->key_len;
    memcpy(out->data, en->key, en->key_len);
    return out;
}

/* Implements kl__check_entry. Fails if the entry is unique and its key belongs to another row. */
static enum kl_rc check_entry(void *ctx, const struct kl__built_entry *en, struct kl_err *err) {
    const struct applying *a = ctx;
    struct kl_key key;
    int64_t owner;
    KL_TRY(is_live(a, en, err));
    if (!en->is_unique) {
        return KL_OK;
    }
    enum kl_rc rc = kl__index_owner(a->shard->batch, entry_key(en, &key), &a->writer->value, &owner, err);
    if (rc == KL_OK && owner != seq_of(en)) {
        return kl__index_fail_duplicate(a->build->t, a->build->ix, err);
    }
    return kl_ignore_missing(rc);
}

/* Adds the sorted run to the shard's batch, or else each entry whose row still exists. */
static enum kl_rc apply_entries(struct kl__walk *walk, struct kl__writer *w, struct kl__shard *s, struct kl_err *err) {
    struct build *b = KL_CONTAINER_OF(walk, struct build, rows.walk);
    struct kl_table *t = kl_cat_table_by_id(w->cat, b->table);
    struct applying a = {.build = b, .writer = w, .shard = s};
    if (t == NULL || (kl_table_index(t, b->index) == NULL && !b->is_proposed)) {
        return kl_fail(err, KL_E_NOT_FOUND, "the index or its table was dropped while the index was being built");
    }
    if (b->is_sorted) {
        KL_TRY(kl__index_run_apply(b->run, s->batch, check_entry, &a, err));
        w->bytes += KL__BATCH_BYTES; /* ends the batch, because later commands would not see the run */
        return KL_OK;
    }

    for (struct kl__built_entry *en = NULL; (en = kl__built_next(&walk->items, en)) != NULL;) {
        struct kl_key key;
        enum kl_rc rc = check_entry(&a, en, err);
        if (rc == KL_E_NOT_FOUND) {
            continue; /* the write that replaced or deleted the row has already updated the index */
        }
        KL_TRY(rc);
        kl__index_put(s->batch, entry_key(en, &key), en->is_unique, seq_of(en));
        b->n_entries++;
    }
    return KL_OK;
}

/* ---- in the background ---- */

/* Sorts the entries and writes them to files, unless they fit into an ordinary commit. */
static enum kl_rc prepare_entries(struct kl__walk *walk, struct kl_err *err) {
    struct build *b = KL_CONTAINER_OF(walk, struct build, rows.walk);
    b->is_sorted = b->run != NULL && kl__walk_fills_commit(walk);
    if (!b->is_sorted) {
        return KL_OK;
    }
    if (!kl_kv_can_ingest(b->engine->options.store, KL_CF_IDX)) {
        return kl_fail(err, KL_E_CONFLICT, "the store cannot ingest more index entries now");
    }
    enum kl_rc rc = kl__index_run_prepare(b->run, &walk->items, err);
    return rc == KL_E_EXISTS ? kl__index_fail_duplicate(b->t, b->ix, err) : rc;
}

/* Encodes a row's index entry, and adds it to the walk's next commit. */
static enum kl_rc add_row(void *ctx, struct kl_slice bytes, int64_t seq, struct kl_err *err) {
    struct build *b = ctx;
    struct kl__walk *walk = &b->rows.walk;
    struct kl_row_view view;
    const struct kl__indexer in = {.table = b->t, .scope = &walk->scope, .arena = &b->arena, .tmp = &b->tmp};
    struct kl__index_entry entry;
    if (b->engine->stopping) {
        return fail_stopping(err);
    }
    if (++b->n_rows % ROWS_PER_CHECK == 0 && b->until != NULL) {
        KL_TRY(kl_deadline_check(b->until, err));
    }
    kl_arena_reset(&b->arena);
    if (kl_table_open_row(b->t, bytes, seq, &view) != KL_OK) {
        return kl__scan_corrupt(b->t, seq, err);
    }
    KL_TRY(kl__index_entry_of(&in, b->ix, &view, &entry, err));
    if (!entry.exists) {
        return KL_OK;
    }

    const struct kl__built_entry head = {.seq_be = __builtin_bswap64((uint64_t)seq),
        .key_len = entry.key.len,
        .is_unique = entry.sole,
        .is_archived = seq <= b->rows.watermark};
    kl_buf_append(&walk->items, &head, sizeof(head));
    kl_buf_slice(&walk->items, kl_key_view(&entry.key));
    walk->n_operations++;
    return KL_OK;
}

/* Switches the build to the newest table definition, because rows may have been written under it. Returns
 * KL_E_NOT_FOUND if the index or table was dropped. */
static enum kl_rc refresh_table(struct build *b) {
    struct kl_cat *cat = kl_catalog_acquire(b->engine->options.catalog);
    struct kl_table *t = kl_cat_table_by_id(cat, b->table);
    const struct kl_index *ix = t != NULL ? kl_table_index(t, b->index) : NULL;
    if (ix != NULL) {
        kl_table_ref(t);
        kl_table_unref(b->t);
        b->t = b->rows.table = t;
        b->ix = ix;
    }
    kl_cat_release(cat);
    if (ix == NULL) {
        return kl_fail(&b->err, KL_E_NOT_FOUND, "the index or its table was dropped while the index was being built");
    }
    return KL_OK;
}

static enum kl_rc enter_partition(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct build *b = ctx;
    if (!b->is_proposed) {
        KL_TRY(refresh_table(b));
    }
    b->rows.cols = kl_index_is_computed(b->ix) ? NULL : b->ix->cols;
    b->rows.n_cols = b->ix->n_cols;
    b->read_commit = kl_snapshot_commit(b->rows.walk.snap);
    return KL_OK;
}

/* Runs a step of the walk while preventing the table's rows from being archived. */
static enum kl_rc step_with_lock(struct kl__walk *walk, struct kl_err *err) {
    struct build *b = KL_CONTAINER_OF(walk, struct build, rows.walk);
    if (b->engine->stopping) {
        return fail_stopping(err);
    }
    kl__cold_lock_exclusive(b->engine, b->table);
    struct kl_kv *store = b->engine->options.store;
    bool sorts = b->n_conflicts < CONFLICTS_MAX && kl_kv_can_ingest(store, KL_CF_IDX) && !kl_fault("index.sort");
    b->run = sorts ? kl__index_run_new(store, b->index) : NULL;
    walk->large_commit_bytes = sorts ? b->run_bytes : 0;
    enum kl_rc rc = kl__walk_step(walk, err);
    kl__index_run_free(b->run);
    kl__cold_unlock(b->engine, b->table);

    if (rc == KL_E_CONFLICT && sorts) { /* the walk repeats the step from its saved position */
        b->n_conflicts++;
        kl_err_clear(err);
        return KL_OK;
    }
    return rc;
}

/* Writes the entries of all rows, starting at the position of an interrupted build if there is one. */
static enum kl_rc build_entries(struct build *b) {
    b->rows = (struct kl__row_walk){.table = b->t, .enter = enter_partition, .visit = add_row, .ctx = b};
    b->rows.walk = (struct kl__walk){.engine = b->engine,
        .kind = KL__WALK_INDEX,
        .number = b->index,
        .until = b->until,
        .step = step_with_lock,
        .prepare = prepare_entries,
        .apply = apply_entries};
    enum kl_rc rc = kl__walk_rows(&b->rows, &b->err);
    if (rc == KL_E_TIMEOUT) {
        kl_err_hint(&b->err, "Indexing a large table takes longer. Use SET statement_timeout in the same request; 0 "
                             "disables the timeout.");
    }
    return rc;
}

/* Builds the graph of a vector index for one partition. Vector indexes track the rows without involving the writer
 * threads. */
static enum kl_rc build_graph(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct build *b = ctx;
    (void)err; /* errors are stored in b->err */
    KL_TRY(refresh_table(b));
    return kl__vector_build(b->engine, b->t, b->ix, scope, b->until, &b->err);
}

/* Writes the posting lists of a text or GIN index for one partition. Later rows are added on demand. */
static enum kl_rc build_postings(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct build *b = ctx;
    KL_TRY(refresh_table(b));
    enum kl_rc rc = kl__text_build(b->engine, b->t, b->ix, scope, b->until, err);
    return b->engine->stopping ? fail_stopping(err) : rc;
}

/* Indexes the partitions of this Raft group. */
static enum kl_rc fill(struct build *b) {
    if (b->ix->method == KL_INDEX_HNSW) {
        KL_TRY(kl__vector_available(&b->err));
        return kl__each_partition(b->engine, b->table, build_graph, b, &b->err);
    }
    KL_TRY(kl_fault_check("index.fill", &b->err));
    if (b->ix->method == KL_INDEX_BTREE || kl__index_checks_expressions(b->ix)) {
        KL_TRY(build_entries(b));
    }
    if (b->ix->method == KL_INDEX_TEXT && !b->is_proposed) {
        KL_TRY(kl__each_partition(b->engine, b->table, build_postings, b, &b->err));
    }
    return b->n_entries >= FILE_ENTRIES ? kl_kv_flush(b->engine->options.store, KL_CF_IDX, &b->err) : KL_OK;
}

/* Also serves kl__index_task, for which `t` is NULL, so that the definition is read from the catalog. */
enum kl_rc kl__index_build_proposed(struct kl__task *task, struct kl_table *t, uint32_t index, struct kl_err *err) {
    const struct kl_deadline until = {.cancelled = kl__job_stop(task->job)};
    struct build *b = build_new(task->engine);
    b->table = t != NULL ? t->id : kl__job_table(task->job);
    b->index = index;
    b->until = &until;
    if (t != NULL) {
        kl_table_ref(t);
        b->t = t;
        b->ix = kl_table_index(t, index);
        b->is_proposed = true;
    }
    enum kl_rc rc = t != NULL ? KL_OK : refresh_table(b);
    if (rc == KL_OK) {
        rc = fill(b);
    }
    *err = b->err;
    build_free(b);
    return rc;
}

enum kl_rc kl__index_rebuild(struct kl_engine *e, uint32_t table, struct kl_err *err) {
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    const struct kl_table *t = kl_cat_table_by_id(cat, table);
    enum kl_rc rc = KL_OK;
    for (size_t i = 0; rc == KL_OK && t != NULL && t->type == KL_TABLE_USER && i < t->n_indexes; i++) {
        if (t->indexes[i].state != KL_INDEX_READY || t->indexes[i].method != KL_INDEX_BTREE) {
            continue;
        }
        struct build *b = build_new(e);
        b->table = table;
        b->index = t->indexes[i].id;
        rc = refresh_table(b);
        if (rc == KL_OK) {
            rc = fill(b);
        }
        *err = b->err;
        build_free(b);
    }
    kl_cat_release(cat);
    return rc;
}

static enum kl_rc run_index_task(struct kl__task *t, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, t->input);
    return kl__index_build_proposed(t, NULL, kl_read_le32(&r), err);
}

const struct kl__task_kind kl__index_task = {.name = "create_index", .run = run_index_task};

static enum kl_rc fill_in_groups(struct build *b) {
    char bytes[8];
    struct kl_buf input = kl_buf_on(bytes, sizeof(bytes));
    kl_buf_le32(&input, b->index);
    const struct kl__task_request q = {.kind = &kl__index_task,
        .job = kl__ddl_begin_job(b->engine, &kl__index_task, b->t),
        .input = kl_buf_view(&input),
        .until = b->until};
    enum kl_rc rc = kl__task_run(b->engine, &q, &b->err);
    kl__task_end(b->engine, q.job, NULL);
    return rc;
}

static enum kl_rc op_ready(struct kl__ddl_change *c, struct kl_err *err) {
    struct build *b = c->ctx;
    return kl_cat_index_ready(b->engine->options.catalog, b->table, b->index, err);
}

static enum kl_rc op_remove(struct kl__ddl_change *c, struct kl_err *err) {
    struct build *b = c->ctx;
    return kl_cat_drop_index(b->engine->options.catalog, b->table, b->index, err);
}

/* Makes the second catalog change on the metadata writer: marks the index READY if the build succeeded, and drops it
 * otherwise. */
static void run_end(struct kl_shard_call *call) {
    struct build *b = KL_CONTAINER_OF(call, struct build, call);
    bool good = b->rc == KL_OK;
    struct kl_err err;
    kl_err_clear(&err);
    struct kl__ddl_change c = {.engine = b->engine, .op = good ? op_ready : op_remove, .ctx = b, .pause = !good};
    enum kl_rc rc = kl__ddl_change(&c, &err);
    b->retry_later = b->ddl == NULL && rc != KL_OK && rc != KL_E_NOT_FOUND;
    if (good && rc != KL_OK) {
        b->rc = rc;
        b->err = err;
    }
    if (b->ddl != NULL && rc != KL_OK && b->rc == KL_E_NOT_LEADER) {
        /* Do not return KL_E_NOT_LEADER, because the request would then be retried although the index already
         * exists. */
        b->rc = kl_fail(&b->err, KL_E_COMMIT_UNKNOWN,
            "the cluster leader changed while the index was being built; the new leader will continue the build");
    }
    kl__wait_done(&b->writer);
}

/* Returns true if a build that failed with `rc` may succeed later, because the cause is not the index or its rows. */
static bool is_transient(enum kl_rc rc) { return kl_rc_retryable(rc) || rc == KL_E_COMMIT_UNKNOWN; }

static void call_writer(struct build *b, void (*run)(struct kl_shard_call *call)) {
    b->call = (struct kl_shard_call){.shard = KL_SHARD_META, .run = run};
    kl_engine_call_always(b->engine, &b->call);
    kl__wait_for(&b->writer);
}

/* Runs a build on a background thread: indexes every partition, and then marks the index READY, drops it, or leaves it
 * to be retried. */
static void run_build(struct kl_task *t) {
    struct build *b = KL_CONTAINER_OF(t, struct build, task);
    struct kl_cat *cat = kl_catalog_acquire(b->engine->options.catalog);
    b->t = kl_cat_table_by_id(cat, b->table);
    b->ix = b->t != NULL ? kl_table_index(b->t, b->index) : NULL;
    /* A repeated build can find the index ready, and must not drop it either. */
    bool was_ready = b->ix != NULL && b->ix->state == KL_INDEX_READY;
    if (b->ix == NULL) {
        b->t = NULL;
        b->rc = kl_fail(&b->err, KL_E_NOT_FOUND, "the table was dropped before the index was built");
    } else {
        kl_table_ref(b->t);
        b->rc = b->t->type == KL_TABLE_USER && kl__has_other_groups(b->engine) ? fill_in_groups(b) : fill(b);
        if (b->rc == KL_OK && b->ix->unique &&
            b->ddl != NULL) { /* last, because a shard can be lost during the build */
            b->rc = kl__check_no_lost_rows(b->engine, b->t, &b->err);
        }
    }
    kl_cat_release(cat);
    b->retry_later =
        b->ddl == NULL && b->rc != KL_E_SHUTTING_DOWN && (was_ready ? b->rc != KL_OK : is_transient(b->rc));
    if (b->ix != NULL && b->rc != KL_E_SHUTTING_DOWN && !b->retry_later) {
        call_writer(b, run_end);
    }
    if (b->retry_later) {
        b->engine->indexes.has_unbuilt = true;
    }
    atomic_fetch_sub(&b->engine->indexes.n_building, 1);
    end_build(b);
}

/* ---- starting builds ---- */

/* Queues the build. Returns false if the server is shutting down, in which case the index stays in state BUILDING until
 * the next startup. */
static bool start_build(struct build *b, uint32_t table, uint32_t index) {
    b->table = table;
    b->index = index;
    b->task.run = run_build;
    atomic_fetch_add(&b->engine->indexes.n_building, 1);
    if (kl_pool_post(b->engine->indexes.builder, &b->task) != KL_OK) {
        atomic_fetch_sub(&b->engine->indexes.n_building, 1);
        return false;
    }
    return true;
}

void kl__index_build(struct kl__ddl *d, uint32_t table, uint32_t index) {
    struct build *b = build_new(d->run->engine);
    b->ddl = d;
    b->until = &d->run->ctx.until;
    if (!start_build(b, table, index)) {
        b->rc = fail_stopping(&b->err);
        end_build(b);
    }
}

/* Returns the table's first index in state BUILDING at or after position `from`, or NULL if there is none. */
static const struct kl_index *find_unbuilt(const struct kl_table *t, size_t from) {
    while (from < t->n_indexes && t->indexes[from].state != KL_INDEX_BUILDING) {
        from++;
    }
    return from < t->n_indexes ? &t->indexes[from] : NULL;
}

bool kl__index_build_committed(struct kl__run *r) {
    struct kl_cat *now = kl_catalog_acquire(r->engine->options.catalog);
    struct build *b = NULL;
    for (struct kl_cat_diff d = {0}; b == NULL && kl_cat_diff(r->defined.base, r->defined.own, &d);) {
        const struct kl_table *t = d.new_table != NULL ? kl_cat_table_by_id(now, d.new_table->id) : NULL;
        const struct kl_index *ix = t != NULL ? find_unbuilt(t, 0) : NULL;
        while (ix != NULL &&
               (kl_table_index(d.new_table, ix->id) == NULL || (d.old_table && kl_table_index(d.old_table, ix->id)))) {
            /* skip indexes that this transaction did not create */
            ix = find_unbuilt(t, (size_t)(ix - t->indexes) + 1);
        }
        if (ix != NULL) {
            b = build_new(r->engine);
            b->waiting_run = r;
            /* If the build cannot start now, the index is built at the next startup. */
            if (!start_build(b, t->id, ix->id)) {
                build_free(b);
                kl_cat_release(now);
                return false;
            }
        }
    }
    kl_cat_release(now);
    return b != NULL;
}

/* Starts a build that no request waits for. */
static void restart_build(struct kl_engine *e, const struct kl_table *t, const struct kl_index *ix) {
    struct build *b = build_new(e);
    kl_log_info(TARGET, "restarting the build of index %s on table %s", ix->name, t->qualified.ptr);
    if (!start_build(b, t->id, ix->id)) {
        build_free(b);
    }
}

void kl__index_resume(struct kl_engine *e) {
    if (!kl__owns_global_data(e)) {
        return;
    }
    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        for (const struct kl_index *ix = t->indexes; ix < t->indexes + t->n_indexes; ix++) {
            if (ix->state != KL_INDEX_READY) {
                restart_build(e, t, ix);
            }
        }
    }
}

size_t kl__index_build_suspects(struct kl_engine *e, uint32_t table) {
    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    size_t n = 0;
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        for (size_t k = 0; (table == 0 || t->id == table) && k < t->n_indexes; k++) {
            if (t->indexes[k].state != KL_INDEX_READY && kl__index_is_suspect(&t->indexes[k])) {
                restart_build(e, t, &t->indexes[k]);
                n++;
            }
        }
    }
    return n;
}

void kl__index_retry_builds(struct kl_engine *e) {
    if (e->indexes.has_unbuilt && e->indexes.n_building == 0 && !kl_kv_failed(e->options.store)) {
        e->indexes.has_unbuilt = false;
        kl__index_resume(e);
    }
}
