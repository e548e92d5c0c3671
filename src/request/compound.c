/* Makes a statement with several actions, such as DROP TABLE a, b, appear to the client as one atomic statement with
 * one result, although it is split into one statement (piece) per action (sql/command/compound.c).
 *
 * The pieces run one by one in the open transaction, or in a transaction of their own that ends with the last piece. A
 * statement that needs a transaction for its own work runs the same way, as a single piece.
 *
 * Over HTTP, the own transaction of a DO block or function call is serializable, and restarts after a conflict. It
 * locks the rows that it writes, and keeps the locks for its next attempt, so calls on one row take turns. */
#include "base/steps_scope.h"
#include "request/attempt.h"
#include "request/do_block.h"
#include "request/function_call.h"
#include "request/settings.h"
#include "request/txn/results.h"
#include "storage/writer/replicate.h"
#include "txn/open.h"
#include "types/cost.h"

#define MESSAGE_BYTES 2000

/* A sink that replaces the request's sink and combines the result messages of the actions of a multi-action statement.
 * Only a function call returns rows, which are forwarded immediately unless the call can restart. */
struct kl__compound_results {
    struct kl_sink sink;
    struct kl_sink *to;
    bool has_own_transaction, has_rows;
    uint64_t rows;
    struct kl_buf messages;
    bool can_restart;
    int64_t started_ns; /* the priority of all attempts in the lock manager */
    struct kl__call_retries retries;
    struct kl_arena attempt; /* the variables of a block that can restart */
    /* the withheld result of a call that can restart; borrowed from its plan and from `attempt` */
    const struct kl_sink_col *columns;
    size_t n_columns;
    const struct kl_val *value;
};

static void collect_message(struct kl_sink *s, uint64_t row_count, struct kl_slice message) {
    struct kl__compound_results *g = KL_CONTAINER_OF(s, struct kl__compound_results, sink);
    g->rows += row_count;
    if (g->messages.len < MESSAGE_BYTES) {
        kl_buf_printf(&g->messages, "%s%.*s", g->messages.len > 0 ? "; " : "", KL_FMT(message));
    }
}

static enum kl_rc forward_begin(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    struct kl__compound_results *g = KL_CONTAINER_OF(s, struct kl__compound_results, sink);
    if (g->can_restart) {
        g->n_columns = n;
        g->columns = cols;
        return KL_OK;
    }
    return g->to->begin(g->to, cols, n, err);
}

static enum kl_rc forward_row(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    struct kl__compound_results *g = KL_CONTAINER_OF(s, struct kl__compound_results, sink);
    if (g->can_restart) {
        KL_ASSERT(g->value == NULL);
        g->value = vals;
        return KL_OK;
    }
    return g->to->row(g->to, vals, err);
}

/* Postpones the end of the result until the statement has committed. */
static void collect_end(struct kl_sink *s, uint64_t row_count) {
    struct kl__compound_results *g = KL_CONTAINER_OF(s, struct kl__compound_results, sink);
    g->rows = row_count;
    g->has_rows = true;
}

static void allow_restart(struct kl__locker *locker, const struct kl__compound_results *g) {
    locker->can_restart = true;
    locker->priority_ns = g->started_ns;
}

enum kl_rc kl__compound_begin(struct kl__run *r) {
    struct kl__compound_results *g = KL_ARENA_NEW(kl__statement_arena(r), struct kl__compound_results);
    KL_TRY_ALLOC(g != NULL, r->err);
    if (r->engine->follows) {
        return kl__fail_not_leader(r->engine, r->err);
    }

    const struct kl__stmt *s = &r->stmts[r->current];
    bool is_block = s->bound.plan->kind == KL_PLAN_DO || kl__is_block_call(r, s);
    *g = (struct kl__compound_results){.sink = {forward_begin, forward_row, collect_end, collect_message},
        .to = r->request->sink,
        .attempt = {.limit = r->request->arena->limit, .charge = r->ctx.charge},
        .has_own_transaction = r->open == NULL,
        .started_ns = kl_clock_mono_ns(),
        .can_restart = is_block && r->open == NULL && r->request->session.connection == NULL};
    if (r->open == NULL) {
        KL_TRY(kl__open_begin(r->engine, &r->request->session, true, &r->open, r->err));
        if (g->can_restart) {
            allow_restart(&r->open->locker, g);
        }
        r->open->read_committed = kl__is_function_call(s) && r->request->block.read_committed;
    }
    r->compound_results = g;
    r->request->sink = &g->sink;
    return KL_OK;
}

bool kl__compound_must_commit(const struct kl__run *r) {
    return r->compound_results->has_own_transaction && r->open != NULL;
}

bool kl__statement_owns_transaction(const struct kl__run *r) {
    const struct kl__compound_results *g = r->compound_results;
    for (const struct kl__do_block *block = r->do_block; block != NULL; block = block->outer.block) {
        g = block->outer.compound_results;
    }
    return g != NULL && g->has_own_transaction;
}

void kl__compound_before_commit(struct kl__run *r) {
    /* The index builds of DDL can fail after the commit has succeeded. */
    r->compound_results->can_restart &= !kl__workspace_has_ddl(r->open->ws);
}

bool kl__compound_restart(struct kl__run *r) {
    struct kl__compound_results *g = r->compound_results;
    if (g == NULL || !g->can_restart || r->engine->follows || !kl__call_may_retry(&g->retries)) {
        return false;
    }

    /* Keep the locks, unless a failed commit has already ended the transaction. */
    if (r->open != NULL) {
        kl__open_restart(r->open);
    } else if (kl__open_begin(r->engine, &r->request->session, true, &r->open, NULL) != KL_OK) {
        return false;
    }
    allow_restart(&r->open->locker, g);

    kl__settings_roll_back(r, 0);
    g->value = NULL;
    g->rows = 0;
    kl_arena_reset(&g->attempt);
    kl_buf_clear(&g->messages);
    kl_err_clear(r->err);
    r->retries = 1; /* the statement keeps its deadline, and is not audited again */
    return true;
}

struct kl_arena *kl__compound_arena(struct kl__run *r) {
    struct kl__compound_results *g = r->compound_results;
    return g != NULL && g->can_restart ? &g->attempt : r->request->arena;
}

static void send_value(struct kl__run *r) {
    struct kl__compound_results *g = r->compound_results;
    r->rc = g->to->begin(g->to, g->columns, g->n_columns, r->err);
    if (r->rc == KL_OK) {
        struct kl_steps *outer = kl_steps_enter(kl__steps_after_commit(r));
        r->rc = kl_steps_leave(outer, g->to->row(g->to, g->value, r->err), r->err);
    }
    kl__explain_unsent_results(r);
    if (!kl__needs_pool(r->rc)) {
        g->value = NULL;
    }
}

bool kl__compound_send_row(struct kl__run *r) {
    const struct kl_val *value = r->compound_results->value;
    if (value != NULL) {
        kl__run_send(r, kl_row_copy_steps(value, r->compound_results->n_columns), send_value, r->resume);
    }
    return value != NULL;
}

void kl__compound_end(struct kl__run *r, bool done) {
    struct kl__compound_results *g = r->compound_results;
    r->compound_results = NULL;
    r->request->sink = g->to;
    if (done && g->has_rows) {
        g->to->end(g->to, g->rows);
    } else if (done) {
        g->to->message(g->to, g->rows, kl_buf_view(&g->messages));
    } else if (g->has_own_transaction && r->open != NULL) {
        kl__run_end_open(r);
    }
    kl_buf_deinit(&g->messages);
    kl_arena_deinit(&g->attempt);
}
