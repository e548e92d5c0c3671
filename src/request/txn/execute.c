#include "request/txn/execute.h"
#include "request/attempt.h"
#include "request/migration/backfill.h"
#include "request/migration/empty_partition.h"
#include "request/routine_host.h"
#include "sql/bind/routine/call.h"
#include "sql/exec/reads.h"
#include "sql/exec/routine.h"
#include "sql/expr/node.h"
#include "sql/sql.h"
#include "txn/dml/foreign_keys.h"
#include "txn/validate.h"

/* ---- what a statement sees of its own writes ---- */

static size_t count_calls(const struct kl_expr *e) {
    size_t n = kl_sql_runs_statements(e);
    for (size_t i = 0; i < e->n_args; i++) {
        n += count_calls(e->args[i]);
    }
    return n;
}

/* Returns true for a write of one row whose only call precedes that write, and which reads nothing after the call. */
static bool calls_before_writing(const struct kl_bound *b) {
    const struct kl_plan *p = b->plan;
    if (!kl_plan_is_dml(p) || p->uses & KL_USES_SEVERAL_CALLS || p->n_subqueries > 0 || kl_write_runs_queries(p) ||
        p->write->n_returning > 0 || kl_triggers_need_host(p->write)) {
        return false;
    }
    return p->kind == KL_PLAN_INSERT ? b->n_rows == 1 : p->access.pk != NULL;
}

/* Returns true if a plan may read, or call a STABLE routine, after it or one of its routines has written. */
static bool needs_isolation(const struct kl_plan *p) {
    if (p->uses & KL_USES_STATEMENTS) {
        bool is_expression = p->kind == KL_PLAN_SELECT && p->table == NULL && !kl_plan_has_steps(p) &&
                             p->select->n_output == 1 && p->select->filter == NULL;
        return !is_expression || count_calls(p->select->output[0]) > 1;
    }
    if (!kl_plan_is_dml(p)) {
        return false;
    }
    if (p->n_steps > 0) {
        return true;
    }

    const struct kl_bound_trigger *lists[] = {
        p->write->before_insert, p->write->before_update, p->write->before_delete};
    for (size_t i = 0; i < KL_LEN(lists); i++) {
        for (const struct kl_bound_trigger *t = lists[i]; t != NULL; t = t->next) {
            if (t->body->needs_host && (t->body->is_stable || p->n_subqueries > 0)) {
                return true;
            }
        }
    }
    return false;
}

/* Makes reads see only the changes so far, unless they are already limited to fewer. */
static struct kl__read_mark *isolate(struct kl__txn *x) {
    if (x->run->writer->reads_before) {
        return NULL;
    }
    return kl__workspace_push_mark(x->ws);
}

struct kl__read_mark *kl__txn_isolate_reads(struct kl__txn *x, const struct kl_bound *b) {
    if (x->ws != NULL && needs_isolation(b->plan) && !calls_before_writing(b)) {
        return isolate(x);
    }
    return NULL;
}

/* ---- one part ---- */

static enum kl_rc execute_query(struct kl__txn *x, const struct kl__txn_part *part, struct kl_err *err) {
    if (part->bound->explain != KL_EXPLAIN_NONE) {
        return kl__explain_analyze(x->run, part->bound, part->worker, err);
    }
    struct kl_sink *sink = part->sink;
    if (part->item != NULL) {
        part->item->rows = kl__rows_new(x->run->ctx.charge);
        sink = &part->item->rows->sink;
    }
    return kl__read(x->run, part->bound, sink, part->worker, err);
}

/* Runs the query of a write, writes its rows, and queues its AFTER triggers. */
static enum kl_rc execute_write(struct kl__txn *x, const struct kl__txn_part *part, struct kl_err *err) {
    struct kl__run *r = x->run;
    struct kl__writer *w = r->writer;
    struct kl__write *write = part->write;
    struct kl__txn_statement *s = x->statement;
    const struct kl_plan *p = part->bound->plan;
    if (p->write->query != NULL && part->worker != NULL) {
        KL_TRY(kl__write_query(r, write, part->worker, part->arena, err));
    }

    /* An outer write may be in the middle of a row, whose state it keeps in the writer. */
    const struct kl_arena_mark mark = kl_arena_mark(&w->scratch);
    const struct kl__quota_changes quota = w->quota;
    const struct kl_buf old_row = w->old;
    if (s->outer != NULL) {
        w->old = (struct kl_buf){0};
    }

    const struct kl_scope scope = kl_table_scope(p->table, write->ctx->session->user, r->engine->user_shards);
    write->triggers = s->triggers;
    write->unseen_seq = s->unseen_seq;
    write->keys = s->postpones_keys ? KL__KEYS_LATER : write->keys;
    s->write = write;
    s->first_change = w->n_changes;
    enum kl_rc rc = kl__dml_run(write, w, kl__writer_shard(w, scope.shard), err);
    s->write = NULL;
    write->triggers = NULL;

    if (s->outer != NULL) {
        kl_buf_deinit(&w->old);
        w->old = old_row;
        kl_arena_rewind(&w->scratch, mark);
        w->quota.is_enforced = quota.is_enforced;
        w->quota.obeys_table_quotas = quota.obeys_table_quotas;
    }
    if (part->item != NULL) {
        part->item->rows = write->returning;
        write->returning = NULL;
    }
    if (rc == KL_E_CONFLICT) { /* no other transaction can have written between the query and the write */
        return kl_fail(err, KL_E_INTERNAL, "unexpected write conflict within one transaction");
    }
    return rc;
}

enum kl_rc kl__txn_execute(struct kl__txn *x, const struct kl__txn_part *part, struct kl_err *err) {
    KL_ASSERT(x->statement != NULL && (part->write == NULL || part->write->bound == part->bound));
    if (part->item != NULL) {
        kl__rows_free(part->item->rows); /* from an earlier attempt */
        part->item->rows = NULL;
        if (part->write == NULL && part->item->result_table == NULL) {
            return KL_OK; /* each step that reads the item evaluates it */
        }
    }

    KL_TRY(kl__backfill_note(x->run, part->bound->plan, err));
    KL_TRY(kl__empty_partition_check(x->run, x->ws, part->bound->plan, err));
    if (x->run->do_block != NULL) {
        KL_TRY(kl__backfill_note_query(x->run, x->run->do_routine, part->bound->plan, err));
    }

    struct kl__read_mark *outer_mark = kl__txn_isolate_reads(x, part->bound);
    struct kl_reads reads, *outer_reads = x->run->reads;
    x->run->reads = kl__txn_begin_reads(x, part->bound->plan, &reads);
    enum kl_rc rc;
    if (part->write != NULL) {
        rc = execute_write(x, part, err);
    } else {
        rc = execute_query(x, part, err);
    }
    kl__workspace_pop_mark(x->ws, outer_mark);

    /* The reads count even after an error, which a handler or the client can act on. Nobody sees an attempt that will
     * be repeated. */
    bool will_repeat = rc == KL_E_LOCKED || rc == KL_E_STALE_PLAN || rc == KL_E_WRONG_GROUP || rc == KL_E_NEEDS_POOL ||
                       (!kl__run_may_wait(x->run) && (kl__needs_pool(rc) || rc == KL_E_TIMEOUT));
    if (!will_repeat && part->write != NULL) {
        kl__txn_note_write(x, part->write);
    } else if (!will_repeat) {
        kl__txn_note_read(x, part->bound);
    }
    x->run->reads = outer_reads;
    kl_reads_deinit(&reads);
    return rc;
}

enum kl_rc kl__txn_check_overwrite(struct kl__txn *x, const struct kl_plan *p, struct kl_err *err) {
    if (x->ws == NULL || !x->read_committed) {
        return KL_OK;
    }
    if (p->truncate) {
        return kl__workspace_check_overwrite(x->ws, p->table->id, err);
    }
    return kl__workspace_check_altered(x->ws, err);
}

/* ---- the statement ---- */

void kl__txn_begin_statement(struct kl__txn *x, struct kl__txn_statement *s, bool has_steps) {
    struct kl__writer *w = x->run->writer;
    *s = (struct kl__txn_statement){.txn = x, .outer = x->statement, .triggers = &s->own_triggers};
    kl__trigger_queue_init(s->triggers, w != NULL ? w->scratch.charge : NULL);
    x->statement = s;
    if (!has_steps) {
        return;
    }

    KL_ASSERT(x->ws != NULL && w != NULL);
    s->postpones_keys = true;
    s->outer_checks = w->deferred.checks;
    s->unseen_seq = kl__writer_first_seq(w);
    s->steps = isolate(x);
}

enum kl_rc kl__txn_list_truncated(struct kl__txn *x, const struct kl__stmt *s, struct kl_err *err) {
    if (s->n_pieces == 0 || !kl_plan_is_dml(s->bound.plan)) {
        return KL_OK;
    }
    struct kl__trigger_queue *queue = x->statement->triggers;
    struct kl__truncation *list = KL_ARENA_NEW(&queue->arena, struct kl__truncation);
    uint32_t *tables = KL_ARENA_ARRAY(&queue->arena, uint32_t, s->n_pieces);
    KL_TRY_ALLOC(list != NULL && tables != NULL, err);
    *list =
        (struct kl__truncation){.tables = tables, .is_first = s->piece == 0, .is_last = s->piece + 1 == s->n_pieces};
    queue->truncation = list;

    /* The plans of the other pieces are missing or outdated if the request has run DDL. */
    struct kl_sql_budget budget = kl__run_nested_budget(x->run);
    const struct kl_sql_ctx ctx = {.cat = x->run->writer->cat, .session = &s->session, .budget = &budget};
    for (size_t i = 0; (list->is_first || list->is_last) && i < s->n_pieces; i++) {
        struct kl_bound piece;
        KL_TRY(kl_sql_bind(&ctx, (s - s->piece)[i].text.text, NULL, 0, &queue->arena, &piece, err));
        tables[list->n_tables++] = piece.plan->table->id;
        kl_bound_release(&piece);
    }
    return KL_OK;
}

enum kl_rc kl__txn_end_statement(struct kl__txn *x, struct kl_err *err) {
    struct kl__txn_statement *s = x->statement;
    kl__workspace_pop_mark(x->ws, s->steps);
    s->steps = NULL;
    if (s->postpones_keys) {
        KL_TRY(kl__keys_check_since(x->run->writer, &x->run->ctx, s->outer_checks, err));
    }
    enum kl_rc rc = kl__txn_fire_triggers(x, s->triggers, err);
    kl__trigger_queue_clear(&s->own_triggers);
    return rc;
}

void kl__txn_statement_deinit(struct kl__txn_statement *s) {
    KL_ASSERT(s->txn->statement == s);
    kl__workspace_pop_mark(s->txn->ws, s->steps);
    kl__trigger_queue_clear(&s->own_triggers);
    s->txn->statement = s->outer;
}

/* ---- the work on a writer thread ---- */

struct kl__metered_work kl__txn_begin_metered(struct kl__txn *x) {
    const struct kl__metered_work work = {.begun = kl_meter_mark(),
        .outer = kl__limit_steps(&x->run->ctx, KL__TXN_READ_STEPS - x->read_steps),
        .read_steps = x->read_steps};
    kl_meter_add(KL__STATEMENT_STEPS);
    return work;
}

enum kl_rc kl__txn_end_metered(struct kl__txn *x, struct kl__metered_work work, enum kl_rc rc) {
    x->read_steps = work.read_steps + kl_meter_since(work.begun); /* replaces what the nested periods have added */
    return kl__restore_limits(&x->run->ctx, work.outer, rc);
}
