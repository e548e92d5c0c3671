/* CREATE TABLE AS. The query's rows are buffered in memory, the table is created with the query's columns, and the rows
 * are then written by a single INSERT. These steps share a transaction, which engine/atomic.c opens if necessary.
 *
 * Outside a transaction, STREAM tables, temporary tables and the USER tables of a sharded database need two commits:
 *
 *   query pool:            runs the query into a struct kl__rows (WITH NO DATA: determines only its columns)
 *   metadata writer:       creates the table
 *   query pool:            binds an INSERT ... SELECT of the same columns, whose plan accepts the rows
 *   optimistic execution:  inserts the rows in one commit
 *   event loop:            responds; if the insert failed, the metadata writer drops the table first
 *
 * Other sessions may then briefly see the empty table, but never a subset of the rows. The query's `_seq` and
 * `_deleted` columns are omitted, because the new table has its own. Memory use is limited by KL__ROWS_MAX_BYTES. */
#include "ddl/ddl_groups.h"
#include "ddl/ddl_internal.h"
#include "request/do_block.h"
#include "request/groups/cross_shard.h"
#include "request/migration/backfill.h"
#include "request/migration/migration.h"
#include "request/txn/stages.h"
#include "sql/expr/seq.h"
#include "sql/settings/session_codec.h"
#include "sql/sql.h"
#include "storage/rpc/peer_requests.h"
#include "storage/writer/pool.h"

#include <stdlib.h>

struct kl__ctas {
    struct kl_sink sink; /* receives the query's rows and forwards them to `rows` */
    struct kl__ddl *ddl;
    struct kl__rows *rows; /* buffered result of the query; owned */
    bool is_remote;        /* another Raft group has the user's shard, and runs the query after the table is created */
    bool dropping;         /* the table is being dropped again because the insert failed with `rc` and `err` */
    enum kl_rc rc;
    struct kl_err err;
    struct kl_bound insert;
    struct kl__write write;
    struct kl__optimistic optimistic;
    struct kl__txn_shard shard;
};

/* ---- the query ---- */

/* Receives the query's columns, and derives the table's column definitions from them. */
static enum kl_rc query_begin(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    struct kl__ctas *c = KL_CONTAINER_OF(s, struct kl__ctas, sink);
    KL_TRY(kl__ddl_columns(c->ddl, cols, n, true, err));
    return c->rows->sink.begin(&c->rows->sink, cols, n, err);
}

static enum kl_rc query_row(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    struct kl__ctas *c = KL_CONTAINER_OF(s, struct kl__ctas, sink);
    for (size_t i = 0; i < c->rows->n_cols; i++) {
        if (kl_type_is_seq(c->rows->cols[i].type) && !vals[i].null) {
            KL_TRY(kl_check_committed_seq(vals[i].i, err));
        }
    }
    return c->rows->sink.row(&c->rows->sink, vals, err);
}

static void query_end(struct kl_sink *s, uint64_t n) {
    struct kl__ctas *c = KL_CONTAINER_OF(s, struct kl__ctas, sink);
    c->rows->sink.end(&c->rows->sink, n);
}

static enum kl_rc run_query(struct kl__ctas *c, struct kl_err *err) {
    struct kl__run *r = c->ddl->run;
    struct kl__stmt *s = c->ddl->stmt;
    struct kl_bound q;
    c->ddl->def = *s->bound.plan->create;
    KL_TRY(kl_sql_query_values(&s->bound, s->bound.plan->query, r->request->arena, &q, err));
    return kl__read(r, &q, &c->sink, kl_pool_thread_state(), err);
}

/* ---- inserting the rows ---- */

/* Reports success after the rows have been committed, and continues the request. Runs on the event loop. */
static void finish_insert(struct kl__ctas *c) {
    struct kl__ddl *d = c->ddl;
    kl_bound_release(&c->insert);
    kl__run_message(d->run, c->write.affected, "%s", d->message);
    c->ddl->end = NULL;
    d->run->rc = KL_OK;
    d->run->resume(d->run);
}

/* Drops the new table after a failed insert, so that the statement does not leave an empty table behind. */
static enum kl_rc drop_new_table(struct kl__ddl *d, struct kl_err *err) {
    return kl_cat_drop_table(d->catalog, d->def.ns, d->def.name, err);
}

static void abort_insert(struct kl__ctas *c, enum kl_rc rc, const struct kl_err *err) {
    c->rc = rc;
    c->err = *err;
    c->dropping = true;
    kl__rows_free(c->rows);
    c->rows = NULL;
    kl__ddl_undo(c->ddl, drop_new_table);
}

static enum kl_rc write_rows(struct kl__run *r, struct kl__workspace *ws, struct kl__worker *q, struct kl_err *err) {
    return kl__write_in_workspace(r, ws, &((struct kl__ctas *)r->ddl->ctx)->write, err);
}

static void end_insert(struct kl__ctas *c, enum kl_rc rc, const struct kl_err *err) {
    c->rows = NULL;
    if (rc == KL_OK) {
        finish_insert(c);
        return;
    }
    kl_bound_release(&c->insert);
    abort_insert(c, rc, err);
}

static void insert_done(struct kl__run *r) {
    struct kl__ctas *c = r->ddl->ctx;
    kl__write_deinit(&c->write);
    kl__optimistic_end(r);
    end_insert(c, c->optimistic.rc, &c->optimistic.err);
}

static void stream_done(struct kl_task *t) {
    struct kl__cmd *cmd = KL_CONTAINER_OF(t, struct kl__cmd, task);
    struct kl__ctas *c = KL_CONTAINER_OF(cmd, struct kl__ctas, write.cmd);
    kl__write_deinit(&c->write);
    end_insert(c, cmd->rc, &cmd->err);
}

static void put_target(const struct kl__ddl *d, struct kl_buf *sql) {
    kl_buf_printf(sql, "INSERT INTO \"%.*s\".\"%.*s\" (", KL_FMT(d->def.ns), KL_FMT(d->def.name));
    for (size_t i = 0; i < d->def.n_cols; i++) {
        kl_buf_printf(sql, "%s\"%.*s\"", i ? ", " : "", KL_FMT(d->def.cols[i].name));
    }
    kl_buf_puts(sql, ") ");
}

/* Binds INSERT INTO table (columns) SELECT with NULL placeholders of the column types. The resulting plan is used to
 * insert the buffered rows. */
static enum kl_rc bind_insert(struct kl__ctas *c, struct kl_err *err) {
    struct kl__ddl *d = c->ddl;
    struct kl__run *r = d->run;
    struct kl_buf sql;
    kl_buf_init(&sql, (size_t)1 << 20);
    put_target(d, &sql);
    kl_buf_puts(&sql, "SELECT ");
    for (size_t i = 0; i < d->def.n_cols; i++) {
        kl_buf_puts(&sql, i ? ", CAST(NULL AS " : "CAST(NULL AS ");
        kl_type_sql_name(d->def.cols[i].type, &sql);
        kl_buf_putc(&sql, ')');
    }
    struct kl_slice text = kl_arena_dup(r->request->arena, kl_buf_view(&sql));
    bool failed = sql.failed || text.ptr == NULL;
    kl_buf_deinit(&sql);
    KL_TRY_ALLOC(!failed, err);
    struct kl_sql_budget budget = kl__run_pool_budget(r);
    struct kl_sql_ctx ctx = {.cat = kl_catalog_acquire(d->catalog),
        .session = &d->stmt->session,
        .executor = r->engine->options.executor,
        .budget = &budget};
    enum kl_rc rc = kl_sql_bind(&ctx, text, NULL, 0, r->request->arena, &c->insert, err);
    kl_cat_release(ctx.cat);
    return rc;
}

/* Starts inserting the buffered rows into the new table. Runs in the query pool. */
static void insert_rows(struct kl__run *r) {
    struct kl__ddl *d = r->ddl;
    struct kl__ctas *c = d->ctx;
    struct kl_err err;
    kl_err_clear(&err);
    enum kl_rc rc = bind_insert(c, &err);
    if (rc != KL_OK) {
        abort_insert(c, rc, &err);
        return;
    }
    kl__write_init(r, &c->insert, &c->write);
    c->write.input_rows = c->rows;
    struct kl_scope scope = kl_table_scope(c->insert.plan->table, d->stmt->session.user, r->engine->user_shards);
    if (d->def.type == KL_TABLE_STREAM) {
        /* STREAM rows are stored in the writer thread's memory, so the writer must insert them */
        c->write.cmd = (struct kl__cmd){.engine = r->engine,
            .loop = r->engine_loop->loop,
            .shard = scope.shard,
            .apply = kl__dml_apply,
            .finish = stream_done};
        kl__cmd_post_always(&c->write.cmd);
        return;
    }
    c->shard.shard = kl__shard(r->engine, scope.shard);
    c->optimistic =
        (struct kl__optimistic){.shards = &c->shard, .n_shards = 1, .write = write_rows, .done = insert_done};
    kl__optimistic_start(r, &c->optimistic);
}

/* Appends the input of the task that engine/fill_task.c describes. */
static enum kl_rc encode_insert(const struct kl__ddl *d, struct kl_buf *out, struct kl_err *err) {
    const struct kl__stmt *s = d->stmt;
    struct kl_buf sql = {0};
    put_target(d, &sql);
    kl_buf_slice(&sql, s->bound.plan->text);
    kl_buf_u8(out, d->def.type == KL_TABLE_STREAM);
    kl_session_encode(&s->session, out);
    kl_buf_lstr(out, kl_buf_view(&sql));
    if (s->session.connection == NULL) {
        kl_settings_encode(s->session.settings, out);
    }
    out->failed |= sql.failed;
    kl_buf_deinit(&sql);
    return out->failed ? kl_fail_memory(err) : KL_OK;
}

static enum kl_rc read_count(void *ctx, uint16_t group, struct kl_slice result, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, result);
    ((struct kl__ctas *)ctx)->write.affected = kl_read_le64(&r);
    return KL_OK;
}

static void remote_done(struct kl__run *r) {
    struct kl__ctas *c = r->ddl->ctx;
    kl__rows_free(c->rows);
    end_insert(c, c->optimistic.rc, &c->optimistic.err);
}

/* Has the user's Raft group run the query and insert its rows. Runs in the query pool. */
static void insert_remotely(struct kl__run *r) {
    static const struct kl__task_kind kind = {.name = KL__FILL_TASK};
    struct kl__ctas *c = r->ddl->ctx;
    struct kl_err *err = &c->optimistic.err;
    struct kl_buf input = {0};
    c->optimistic.rc = encode_insert(c->ddl, &input, err);
    if (c->optimistic.rc == KL_OK) {
        const struct kl__job_request job = {.kind = kind.name, .parameters = KL_S("{}")};
        const struct kl__task_request q = {.kind = &kind,
            .job = kl__job_begin_transient(r->engine, &job),
            .input = kl_buf_view(&input),
            .shard = kl_shard_of_user(c->ddl->stmt->session.user, r->engine->user_shards),
            .until = &r->ctx.until,
            .collect = read_count,
            .ctx = c};
        c->optimistic.rc = kl__task_run(r->engine, &q, err);
        kl__task_end(r->engine, q.job, NULL);
    }
    kl_buf_deinit(&input);
    kl__run_to_loop(r, remote_done);
}

static void table_created(struct kl__ddl *d) {
    struct kl__ctas *c = d->ctx;
    if (c->dropping || !d->change.changed || (c->rows->n == 0 && !c->is_remote)) {
        kl__ddl_finish(d, KL_OK);
        return;
    }
    enum kl_rc rc = kl__run_to_pool(d->run, c->is_remote ? insert_remotely : insert_rows);
    if (rc != KL_OK) {
        struct kl_err err;
        kl_err_clear(&err);
        kl_fail(&err, rc, "the server is overloaded or shutting down");
        abort_insert(c, rc, &err);
    }
}

/* ---- inside a transaction ---- */

/* Opens a table that the query reads and adds it to the transaction's read set. Fails if the table is not
 * transactional. If the statement has its own transaction, any snapshot is valid, so nothing needs validation. */
static enum kl_rc open_table(struct kl__ddl *d, struct kl_table *t, struct kl_err *err) {
    struct kl_slice user = d->stmt->session.user;
    const struct kl__run *r = d->run;
    bool is_alone = r->do_block == NULL && kl__statement_owns_transaction(r);
    if (!kl__table_is_transactional(t)) {
        return t == NULL || is_alone
                   ? KL_OK
                   : kl_fail(err, KL_E_EXEC, "%s cannot be read inside a transaction", t->qualified.ptr);
    }
    KL_TRY(kl__workspace_open(d->ws, t, user, err));
    if (!is_alone) {
        kl__workspace_reads(d->ws, t, user);
    }
    return KL_OK;
}

/* Inserts the buffered rows into the new table as part of the open transaction. */
static enum kl_rc insert_in_transaction(struct kl__ctas *c, struct kl_err *err) {
    struct kl__ddl *d = c->ddl;
    struct kl__writer *w = kl__writer_current();
    KL_TRY(bind_insert(c, err));
    struct kl_table *t = c->insert.plan->table;
    kl__write_init(d->run, &c->insert, &c->write);
    c->write.input_rows = c->rows;
    c->rows = NULL;
    enum kl_rc rc = kl__footprint_add_write(d->run, t, err);
    if (rc == KL_OK) {
        rc = kl__workspace_open(d->ws, t, d->stmt->session.user, err);
    }
    if (rc == KL_OK) {
        uint16_t shard = kl_table_scope(t, d->stmt->session.user, d->run->engine->user_shards).shard;
        rc = kl__dml_run(&c->write, w, kl__writer_shard(w, shard), err);
    }
    kl__write_deinit(&c->write);
    kl_bound_release(&c->insert);
    return rc;
}

/* Runs the whole statement in one step, so that both the table and its rows become part of the transaction. */
static enum kl_rc run_in_transaction(struct kl__ctas *c, struct kl_err *err) {
    struct kl__ddl *d = c->ddl;
    const struct kl_plan *p = d->stmt->bound.plan;
    if (p->create->type == KL_TABLE_STREAM) {
        return kl_fail(err, KL_E_EXEC, "cannot insert rows into a STREAM table inside a transaction");
    }
    struct kl_table *t;
    for (size_t i = 0; (t = kl_plan_next_table(p->query, &i)) != NULL;) {
        KL_TRY(open_table(d, t, err));
    }
    if (p->with_data) {
        KL_TRY(run_query(c, err));
    } else {
        KL_TRY(kl__ddl_query_columns(d, err));
    }
    kl__ddl_to_writer(d, kl__ddl_create_table);
    KL_TRY(d->rc);
    if (!d->change.changed || c->rows->n == 0) {
        return KL_OK;
    }
    KL_TRY(insert_in_transaction(c, err));
    kl__run_message(d->run, c->write.affected, "%s", d->message);
    d->message[0] = '\0';
    return KL_OK;
}

/* ---- the statement ---- */

/* Frees the buffered rows and returns the statement's final result, which is the insert's error if the insert
 * failed. */
static enum kl_rc end_statement(struct kl__ddl *d, enum kl_rc rc) {
    struct kl__ctas *c = d->ctx;
    kl__rows_free(c->rows);
    c->rows = NULL;
    d->end = NULL;
    if (c->dropping && rc != KL_OK && c->rc == KL_E_NOT_LEADER) {
        /* Do not return KL_E_NOT_LEADER, because the request would then be retried although the table already
         * exists. */
        return kl_fail(d->run->err, KL_E_COMMIT_UNKNOWN,
            "the cluster leader changed after table \"%.*s.%.*s\" was created but before its rows were inserted; drop "
            "the table and try again",
            KL_FMT(d->def.ns), KL_FMT(d->def.name));
    }
    if (c->dropping) { /* report the insert's error, not the result of the drop */
        *d->run->err = c->err;
        return c->rc;
    }
    return rc;
}

void kl__ddl_ctas_start(struct kl__ddl *d) {
    struct kl__run *r = d->run;
    const struct kl_plan *p = d->stmt->bound.plan;
    struct kl__ctas *c = KL_ARENA_NEW(r->request->arena, struct kl__ctas);
    kl_err_clear(r->err);
    if (c == NULL) {
        kl__ddl_finish(d, kl_fail_memory(r->err));
        return;
    }
    *c = (struct kl__ctas){
        .sink = {query_begin, query_row, query_end, NULL}, .ddl = d, .rows = kl__rows_new(r->request->charge)};
    if (d->ws != NULL) {
        enum kl_rc rc = run_in_transaction(c, r->err);
        kl__rows_free(c->rows);
        kl__ddl_finish(d, rc);
        return;
    }
    d->ctx = c;
    d->then = table_created;
    d->end = end_statement;
    enum kl_rc rc = kl__backfill_check_migration(r, d->stmt, r->err);
    if (rc == KL_OK) {
        rc = kl__footprint_add_ddl(r, p, r->err);
    }
    bool fills_user_table = p->with_data && p->create->type != KL_TABLE_SHARED && !p->create->options.shared_scope;
    if (rc == KL_OK && fills_user_table && d->stmt->session.agent != NULL && kl__is_sharded(r->engine)) {
        rc = kl_fail(
            r->err, KL_E_UNSUPPORTED, "a sharded database does not support CREATE TABLE AS with an agent token");
    }
    bool has_durable_rows = p->create->type == KL_TABLE_USER && kl_temporary_number(p->create->ns) == 0;
    if (rc == KL_OK && fills_user_table && has_durable_rows && p->if_not_exists) {
        /* It would accept the empty table that a crash between the two commits leaves. */
        rc = kl_fail(r->err, KL_E_UNSUPPORTED,
            "a sharded database does not support CREATE TABLE IF NOT EXISTS ... AS for a USER table");
        kl_err_hint(r->err, "Omit IF NOT EXISTS, or add WITH NO DATA and insert the rows separately.");
    }
    c->is_remote = fills_user_table &&
                   !kl__serves_shard(r->engine, kl_shard_of_user(d->stmt->session.user, r->engine->user_shards));
    if (rc == KL_OK) {
        rc = p->with_data && !c->is_remote ? run_query(c, r->err) : kl__ddl_query_columns(d, r->err);
    }
    if (rc != KL_OK) {
        kl__ddl_finish(d, rc);
        return;
    }
    kl__ddl_to_writer(d, kl__ddl_create_table);
}
