/* COPY .. FROM STDIN, which inserts rows from the text that follows the statement.
 *
 * Three stages run concurrently until the input ends, and the event loop schedules them:
 *
 *     loop    reads a chunk of input from the request (kl_feed)
 *     pool    parses the previous chunk into a batch of rows (copy_rows.c)
 *     pool    inserts the previous batch like any long INSERT, and a writer commits it (request/txn/optimistic.c)
 *
 * An import is therefore not atomic. Each batch is a separate commit that takes a few milliseconds of its writer's
 * time, and other writes run in between. Live queries and topics receive the rows batch by batch. Only two chunks and
 * two batches are in memory regardless of the input size, so a client that sends faster must wait.
 *
 * Rows that cannot be inserted are either skipped and reported, or the first one ends the import. If a row's error
 * occurs at the end of its batch, the batch runs again without the row (txn/dml/rejected_rows.h). The progress of the
 * import is stored under the request's Idempotency-Key (import_position.c). */
#include "request/copy.h"
#include "request/idempotency.h"
#include "storage/writer/pool.h"
#include "txn/dml/rejected_rows.h"

#include <stdlib.h>

#define CHUNK_MAX ((size_t)4 << 20)
/* Rows per batch. A batch takes about 4 ms of the writer's time while other writes are waiting, and otherwise 16 ms,
 * which needs fewer syncs. */
#define ROWS_CONTENDED 2000
#define ROWS_UNCONTENDED 8000

struct kl__copy {
    struct kl__run *run;
    struct kl_bound insert;    /* the INSERT that writes the rows; borrowed from the COPY statement's plan */
    struct kl_session session; /* the statement's session, with the cause of the import's changes */
    /* fields owned by the event loop */
    struct kl_buf chunks[2]; /* [0] is being received or has arrived, and [1] is being parsed */
    bool reading, arrived, last;
    bool parsing, writing_now;
    enum kl_rc rc;       /* error that ends the import early, with details in r->err */
    enum kl_rc parse_rc; /* last result of kl__copy_parse_batch; initially KL_E_AGAIN */
    bool scheduling;
    struct kl_plan *plan; /* the plan from the first binding, which the parser uses; holds a reference */
    struct kl__copy_batch batches[2], *filling, *writing;
    unsigned retries;
    bool was_contended; /* true if other writes were waiting for the writer during the previous commit */
    /* fields owned by the query pool while `parsing` is true */
    struct kl_fair_task turn;
    struct kl__copy_parser parser;
    struct kl_err parse_err;
    bool claimed; /* true once the Idempotency-Key has been claimed */
    /* fields owned by the thread that is writing the batch while writing_now is true */
    struct kl__optimistic optimistic;
    struct kl__rejected_rows refusals;
    struct kl__import_position position;
    bool contended; /* true if other writes were also waiting for the writer thread during this batch's commit */
    struct {        /* the import position as of the last commit */
        uint64_t end, rows;
        size_t n_skipped;
    } done;
};

static void advance(struct kl__copy *c);

/* ---- ending the import ---- */

static const struct kl_sink_col skipped_columns[] = {
    {.name = KL_S("row"), .type = {.id = KL_T_BIGINT}, .flags = KL_COL_NOT_NULL},
    {.name = KL_S("line"), .type = {.id = KL_T_BIGINT}, .flags = KL_COL_NOT_NULL},
    {.name = KL_S("reason"), .type = {.id = KL_T_TEXT}, .flags = KL_COL_NOT_NULL},
    {.name = KL_S("sqlstate"), .type = {.id = KL_T_TEXT}, .flags = KL_COL_NOT_NULL},
};

static int by_row(const void *a, const void *b) {
    const struct kl__skipped_row *x = a, *y = b;
    return x->row < y->row ? -1 : x->row > y->row;
}

/* Sends the skipped rows as a second result, if there are any. */
static enum kl_rc send_skipped_rows(struct kl__copy *c, struct kl_err *err) {
    struct kl_sink *to = c->run->request->sink;
    uint64_t n = 0;
    if (c->position.skipped.n == 0) {
        return KL_OK;
    }
    qsort(c->position.skipped.all, c->position.skipped.n, sizeof(*c->position.skipped.all), by_row);
    KL_TRY(to->begin(to, skipped_columns, KL_LEN(skipped_columns), err));
    for (size_t i = 0; i < c->position.skipped.n; i++) {
        const struct kl__skipped_row *l = &c->position.skipped.all[i];
        const struct kl_val row[] = {kl_val_i64((int64_t)l->row), kl_val_i64((int64_t)l->line),
            kl_val_text(kl_slice_str(l->reason)), kl_val_text(kl_slice_str(l->sqlstate))};
        if (l->row > c->run->request->feed->rows_before) {
            KL_TRY(to->row(to, row, err));
            n++;
        }
    }
    to->end(to, n);
    return KL_OK;
}

/* Reports the result of the import, frees its state, and resumes the request. */
static void end_copy(struct kl__copy *c) {
    struct kl__run *r = c->run;
    if (c->rc == KL_OK) {
        kl_autofree char *empty =
            kl_xprintf(", skipped %llu empty row(s)", (unsigned long long)c->parser.import.n_empty);
        kl__run_message(r, c->done.rows, "Copied %llu row(s)%s", (unsigned long long)c->done.rows,
            c->parser.import.n_empty > 0 ? empty : "");
        c->rc = send_skipped_rows(c, r->err);
    } else if (r->err->hint[0] == '\0' && c->done.rows > 0) {
        kl_err_hint(r->err, "%llu rows have already been inserted%s.", (unsigned long long)c->done.rows,
            c->position.is_stored ? "; send the same request again to continue after them" : "");
    }
    r->rc = c->rc;
    r->copy = NULL;
    r->ctx.session = &r->stmts[r->current].session;
    r->ctx.input_row = 0;
    for (size_t i = 0; i < 2; i++) {
        kl_buf_deinit(&c->chunks[i]);
        kl__copy_batch_deinit(&c->batches[i]);
    }
    kl__copy_parser_deinit(&c->parser);
    kl__rejected_rows_deinit(&c->refusals);
    kl__import_position_deinit(&c->position);
    kl_plan_unref(c->plan);
    free(c);
    r->resume(r);
}

/* Records the error that ends the import. Only the first error is kept. */
static void fail_copy(struct kl__copy *c, enum kl_rc rc, const struct kl_err *err) {
    if (c->rc == KL_OK) {
        c->rc = rc;
        if (err != NULL) {
            *c->run->err = *err;
        }
        c->run->err->position = 0;
    }
}

/* ---- receiving input ---- */

static void receive_chunk(struct kl_feed *f, bool last, enum kl_rc rc, const struct kl_err *err) {
    struct kl__copy *c = f->reader;
    c->reading = false;
    c->arrived = rc == KL_OK;
    c->last = last;
    if (rc != KL_OK) {
        fail_copy(c, rc, err);
    }
    advance(c);
}

/* ---- parsing input into rows ---- */

static void parse_done(struct kl_task *t) {
    struct kl__copy *c = KL_CONTAINER_OF(t, struct kl__copy, turn.task);
    c->parsing = false;
    advance(c);
}

static bool is_empty(const struct kl__copy_batch *b) { return b->rows->n == 0 && b->parse_errors.n == 0; }

/* Parses the pending chunk into the next batch, claims the Idempotency-Key if necessary, and returns to the event loop.
 * Runs in the query pool. */
static void parse_in_pool(struct kl_task *t) {
    struct kl__copy *c = KL_CONTAINER_OF(t, struct kl__copy, turn.task);
    c->parse_rc = kl__copy_parser_add(&c->parser, kl_buf_view(&c->chunks[1]), &c->parse_err);
    kl_buf_clear(&c->chunks[1]);
    if (c->parse_rc == KL_OK) {
        c->parse_rc = kl__copy_parse_batch(&c->parser, c->filling, &c->parse_err);
    }
    if (c->position.is_stored && !c->claimed && !is_empty(c->filling)) {
        /* Claim the Idempotency-Key before the first row is written, so that no other request can use it. */
        const struct kl__run *r = c->run;
        struct kl_err err;
        enum kl_rc rc = kl__idempotency_claim(r, r->stmts[r->current].session.user, &err);
        c->claimed = rc == KL_OK;
        if (rc != KL_OK) {
            c->parse_rc = rc;
            c->parse_err = err;
            kl__copy_batch_clear(c->filling);
        }
    }
    c->turn.task.run = parse_done;
    kl_loop_post(c->run->engine_loop->loop, &c->turn.task);
}

/* Starts parsing the next batch in the query pool. Switches to the next chunk if the previous one has no complete row
 * left. */
static void start_parsing(struct kl__copy *c) {
    size_t n_skipped =
        c->done.n_skipped + c->filling->parse_errors.n + (c->writing_now ? c->writing->parse_errors.n : 0);
    if (c->parse_rc == KL_E_AGAIN) {
        struct kl_buf empty = c->chunks[1];
        c->chunks[1] = c->chunks[0];
        c->chunks[0] = empty;
        c->arrived = false;
        c->parser.in.ended = c->last;
    }
    c->parser.skips_left = c->plan->copy->max_rejected - KL_MIN(n_skipped, (size_t)c->plan->copy->max_rejected);
    bool may_repeat = c->plan->query->write->after_insert != NULL; /* each error of such a trigger repeats the batch */
    c->parser.batch_rows = c->done.rows == 0 || c->was_contended || may_repeat ? ROWS_CONTENDED : ROWS_UNCONTENDED;
    c->parsing = true;
    c->turn = (struct kl_fair_task){.task.run = parse_in_pool};
    kl_engine_pool_post_for(c->run->engine, &c->turn, c->run->request->session.actor);
}

/* ---- inserting rows ---- */

static void record_skipped_rows(struct kl__copy *c, const struct kl__copy_batch *b, uint64_t end) {
    const struct kl__rejected_rows *f = &c->refusals;
    for (size_t i = 0; i < b->parse_errors.n; i++) {
        const struct kl__skipped_row *l = &b->parse_errors.all[i];
        if (l->row <= end) {
            kl__skipped_rows_add(&c->position.skipped, l->row, l->line, l->sqlstate, l->reason);
        }
    }
    for (size_t i = 0; i < f->n - f->ended; i++) {
        size_t at = f->all[i].row;
        kl__skipped_rows_add(
            &c->position.skipped, b->positions[at].row, b->positions[at].line, f->all[i].sqlstate, f->all[i].message);
        c->position.skipped.all[c->position.skipped.n - 1].is_rejected = true;
    }
}

/* Updates the import position and stores it with the rows. Called once the rows are in the write batch of an optimistic
 * transaction or, for a STREAM table, of the writer. */
static enum kl_rc save_position(struct kl__write *x, struct kl__writer *w, struct kl__shard *s, struct kl_err *err) {
    struct kl__copy *c = KL_CONTAINER_OF(x, struct kl__run, write)->copy;
    const struct kl__copy_batch *b = c->writing;
    const struct kl__rejected_rows *f = &c->refusals;
    /* the write may be a retry, so forget the rows that an earlier attempt skipped */
    kl__skipped_rows_truncate(&c->position.skipped, c->done.n_skipped);
    c->contended = w->kind == KL__ON_WRITER && (w->first != NULL || kl_mailbox_count(&w->box) > 0);
    c->position.end = f->ended ? b->positions[f->all[f->n - 1].row].row - 1 : b->end;
    c->position.rows = c->done.rows + x->affected;
    record_skipped_rows(c, b, c->position.end);
    return c->position.is_stored ? kl__import_position_advance(&c->position, c->done.end, w, s, err) : KL_OK;
}

static void write_batch(struct kl__copy *c);

/* Binds the statement again after its table has changed. Fails if the target columns differ, because the input is
 * parsed for the original ones. */
static enum kl_rc bind_again(struct kl__copy *c) {
    struct kl__run *r = c->run;
    struct kl__stmt *s = &r->stmts[r->current];
    if (++c->retries > KL__STALE_RETRIES) {
        return kl_fail(r->err, KL_E_CONFLICT, "the schema of the table keeps changing; try again");
    }
    r->binding = (struct kl_sql_budget){.max_steps = KL_SQL_LOOP_ONLY_STEPS};
    enum kl_rc rc = kl__run_bind(r, s, r->engine_loop->cache);
    if (rc == KL_E_NEEDS_POOL) { /* another catalog change is in progress */
        return kl_fail(r->err, KL_E_CONFLICT, "the schema of the table keeps changing; try again");
    }
    KL_TRY(rc);
    return kl__copy_columns_same(&c->parser.columns, s->bound.plan)
               ? KL_OK
               : kl_fail(r->err, KL_E_EXEC, "the columns of the table changed during COPY");
}

/* Ends the import with the error of the row that has exceeded the limit of rejected rows. */
static void fail_at_last_row(struct kl__copy *c) {
    const struct kl__rejected_rows *f = &c->refusals;
    struct kl_err reason = f->last_error;
    reason.rc = KL_E_CONSTRAINT;
    reason.position = 0;
    reason.hint[0] = '\0'; /* end_copy reports the progress in the hint */
    kl_err_prefix(&reason, "line %llu", (unsigned long long)c->writing->positions[f->all[f->n - 1].row].line);
    fail_copy(c, KL_E_CONSTRAINT, &reason);
}

/* Handles the result of writing a batch: retries it if the plan was stale or some rows have late errors, and otherwise
 * records the progress or the error and continues the import. */
static void end_batch(struct kl__copy *c, enum kl_rc rc, const struct kl_err *err) {
    if (rc == KL_E_STALE_PLAN) {
        rc = bind_again(c);
        err = NULL;
        if (rc == KL_OK) {
            write_batch(c);
            return;
        }
    }
    /* A batch that has stopped at an invalid row may lack the parents of valid rows, so those are not rejected. */
    struct kl__rejected_rows *f = &c->refusals;
    bool is_late = err != NULL && kl__is_row_error(rc, err) && rc != KL_E_TOO_LARGE; /* the limit is on the batch */
    bool is_cut_off = is_late && f->ended && c->run->ctx.input_row == 0;
    if (is_late && !is_cut_off) {
        if (c->run->ctx.input_row != 0) {
            kl__rejected_rows_add_late(f, c->run->ctx.input_row - 1, err);
        }
        if (kl__rejected_rows_confirm(f)) {
            write_batch(c);
            return;
        }
    }
    c->writing_now = false;
    if (rc == KL_OK) {
        c->done.end = c->position.end;
        c->done.rows = c->position.rows;
        c->done.n_skipped = c->position.skipped.n;
        c->was_contended = c->contended;
        atomic_store_explicit(&c->run->request->rows_so_far, c->done.rows, memory_order_relaxed);
        if (f->ended) {
            fail_at_last_row(c);
        }
    } else if (is_cut_off) {
        fail_at_last_row(c);
    } else {
        fail_copy(c, rc, err);
    }
    kl__copy_batch_clear(c->writing);
    advance(c);
}

static enum kl_rc run_batch(struct kl__run *r, struct kl__workspace *ws, struct kl__worker *q, struct kl_err *err) {
    r->ctx.input_row = 0;
    return kl__write_in_workspace(r, ws, &r->write, err);
}

static enum kl_rc commit_batch(struct kl__run *r, struct kl__writer *w, struct kl_err *err) {
    r->copy->contended = w->first != NULL || kl_mailbox_count(&w->box) > 0;
    return kl__workspace_commit(r->optimistic->ws, w, err);
}

static void batch_done(struct kl__run *r) {
    const struct kl__copy *c = r->copy;
    kl__optimistic_end(r);
    end_batch(r->copy, c->optimistic.rc, &c->optimistic.err);
}

static void stream_done(struct kl_task *t) {
    struct kl__cmd *cmd = KL_CONTAINER_OF(t, struct kl__cmd, task);
    struct kl__run *r = KL_CONTAINER_OF(cmd, struct kl__run, write.cmd);
    end_batch(r->copy, cmd->rc, &cmd->err);
}

/* Starts inserting the batch c->writing, optimistically or, for a STREAM table, directly on the writer thread. */
static void write_batch(struct kl__copy *c) {
    struct kl__run *r = c->run;
    c->insert = (struct kl_bound){.plan = r->stmts[r->current].bound.plan->query};
    r->ctx.until.deadline_ns = r->timeout_ms > 0 ? kl_clock_mono_ns() + r->timeout_ms * 1000000 : 0;
    r->ctx.now_us = r->ctx.statement_us = kl_clock_wall_us(); /* each batch is its own transaction */
    c->session = r->stmts[r->current].session;
    if (!c->insert.plan->write->fires_triggers) { /* the option HISTORY */
        c->session.cause = KL_CAUSE_RESTORE;
    }
    r->ctx.session = &c->session;
    kl__write_init(r, &c->insert, &r->write);
    r->write.input_rows = c->writing->rows;
    r->write.rejected_rows = &c->refusals;
    r->write.extend_batch = save_position;
    const struct kl_table *t = c->insert.plan->table;
    uint16_t shard = kl_table_scope(t, r->ctx.session->user, r->engine->user_shards).shard;
    if (t->type == KL_TABLE_STREAM) {
        r->write.cmd = (struct kl__cmd){.engine = r->engine,
            .loop = r->engine_loop->loop,
            .shard = shard,
            .apply = kl__dml_apply,
            .finish = stream_done};
        /* Bypass the limit of the writer's mailbox, because the import was already accepted and posts only one command
         * at a time. */
        kl__cmd_post_always(&r->write.cmd);
        return;
    }
    c->optimistic = (struct kl__optimistic){.write = run_batch, .commit = commit_batch, .done = batch_done};
    kl__optimistic_start(r, &c->optimistic);
}

/* ---- scheduling ---- */

/* Starts writing a batch that is full or the last one. Fails the import if too many rows would be skipped, which can
 * happen because the batch may have been parsed before rows of the previous one were rejected. */
static void submit_batch(struct kl__copy *c) {
    struct kl__copy_batch *full = c->filling;
    size_t left = c->plan->copy->max_rejected - c->done.n_skipped; /* number of rows that may still be skipped */
    if (full->parse_errors.n > left) {
        const struct kl__skipped_row *l = &full->parse_errors.all[left];
        struct kl_err reason;
        kl_fail_state(&reason, KL_E_TYPE, kl_sqlstate_parse(kl_slice_str(l->sqlstate)), "line %llu: %s",
            (unsigned long long)l->line, l->reason);
        fail_copy(c, KL_E_TYPE, &reason);
        return;
    }
    c->filling = c->writing;
    c->writing = full;
    kl__rejected_rows_reset(&c->refusals, full->rows->n, left - full->parse_errors.n);
    c->writing_now = true;
    write_batch(c);
}

/* Starts one stage that is ready to run. Returns false if there is none. */
static bool start_next(struct kl__copy *c) {
    if (c->run->request->cancelled || c->run->engine->stopping) {
        fail_copy(c, c->run->request->cancelled ? KL_E_CANCELLED : KL_E_SHUTTING_DOWN, NULL);
    }
    if (c->rc != KL_OK) {
        return false;
    }
    if (!c->reading && !c->arrived && !c->last) {
        struct kl_feed *f = c->run->request->feed;
        c->reading = true;
        f->read(f, &c->chunks[0]);
        return true;
    }
    if (!c->parsing && (c->parse_rc == KL_E_AGAIN ? c->arrived : c->parse_rc == KL_OK && is_empty(c->filling))) {
        start_parsing(c);
        return true;
    }
    if (!c->parsing && !c->writing_now && c->parse_rc != KL_E_AGAIN && !is_empty(c->filling)) {
        submit_batch(c);
        return true;
    }
    return false;
}

/* Starts all stages that are ready, and ends the import when it is complete or has failed. Called on the event loop
 * whenever a stage finishes. */
static void advance(struct kl__copy *c) {
    if (c->scheduling) { /* ignore a reentrant call, which happens when a read completes immediately */
        return;
    }
    c->scheduling = true;
    while (start_next(c)) {
    }
    c->scheduling = false;
    if (c->parsing || c->writing_now) {
        return;
    }
    if (c->parse_rc != KL_OK && c->parse_rc != KL_E_AGAIN && c->parse_rc != KL_E_END) {
        fail_copy(c, c->parse_rc, &c->parse_err);
    }
    if (c->rc == KL_OK && c->parse_rc != KL_E_END) {
        return;
    }
    if (c->reading) { /* the rest of the input is not needed */
        c->run->request->feed->stop(c->run->request->feed);
    }
    end_copy(c);
}

/* ---- starting the import ---- */

/* Loads the stored progress of a resumable import. Fails if this request would leave a gap in the rows. */
static enum kl_rc load_position(struct kl__copy *c, struct kl_err *err) {
    uint64_t before = c->run->request->feed->rows_before;
    KL_TRY(kl__import_position_read(&c->position, c->run, err));
    if (c->position.is_stored && before > c->position.end) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "cannot resume the import: the server has received only %llu rows, but the request starts after row %llu",
            (unsigned long long)c->position.end, (unsigned long long)before);
    }
    c->position.end = KL_MAX(c->position.end, before);
    c->done.end = c->position.end;
    c->done.rows = c->position.rows;
    c->done.n_skipped = c->position.skipped.n;
    c->parser.row = before;
    c->parser.resume_after = c->position.end;
    return KL_OK;
}

void kl__copy_start(struct kl__run *r) {
    struct kl_feed *feed = r->request->feed;
    if (feed == NULL) {
        r->rc = kl_fail(r->err, KL_E_EXEC, "COPY .. FROM STDIN reads its rows from the body of POST /v1/api/copy");
        kl_err_hint(r->err, "Use `kalam import FILE TABLE` to send a file to that endpoint.");
        r->resume(r);
        return;
    }
    struct kl__copy *c = kl_xcalloc(1, sizeof(*c));
    c->run = r;
    c->plan = r->stmts[r->current].bound.plan;
    kl_plan_ref(c->plan);
    c->parse_rc = KL_E_AGAIN;
    for (size_t i = 0; i < 2; i++) {
        kl_buf_init(&c->chunks[i], CHUNK_MAX);
        kl__copy_batch_init(&c->batches[i], r->request->charge);
    }
    c->filling = &c->batches[0];
    c->writing = &c->batches[1];
    kl__copy_parser_init(&c->parser, c->plan, r->request->charge);
    feed->take = receive_chunk;
    feed->reader = c;
    r->copy = c;
    c->rc = load_position(c, r->err);
    advance(c);
}
