/* Checks which statements and tables a transaction may contain, and collects its shards. Runs on the event loop before
 * the transaction begins. */
#include "request/access.h"
#include "request/account_request.h"
#include "request/connector_hook.h"
#include "request/do_block.h"
#include "request/function_call.h"
#include "request/groups/cross_shard.h"
#include "request/groups/inbox.h"
#include "request/idempotency.h"
#include "request/txn/stages.h"
#include "request/write_reach.h"
#include "storage/writer/replicate.h"
#include "storage/writer/shard_map.h"

struct kl__txn_table {
    uint32_t id;
    struct kl__txn_table *next;
};

bool kl__table_is_transactional(const struct kl_table *t) {
    return t != NULL && (t->type == KL_TABLE_USER || t->type == KL_TABLE_SHARED);
}

/* Returns an error if a statement cannot use the table in a transaction. */
static enum kl_rc check_table(
    const struct kl__txn *x, const struct kl_table *t, const struct kl__stmt *s, struct kl_err *err) {
    if (t == NULL || t->id >= KL_ROWS_TABLE_BASE || kl__table_is_transactional(t)) {
        return KL_OK;
    }
    if (t->type == KL_TABLE_SYSTEM && x->run->do_block != NULL) {
        return KL_OK; /* as in routine_host.c */
    }

    /* The mark lets a client discard the request, which it must not do if the stream is only the source of a write. */
    const struct kl_plan *plan = s->bound.plan;
    bool writes_stored_rows = plan->write != NULL && kl__table_is_transactional(plan->table);
    if (x->run->idempotency != NULL && t->type == KL_TABLE_STREAM && !writes_stored_rows) {
        kl_fail(err, KL_E_UNSUPPORTED,
            "a request for a STREAM table cannot use an Idempotency-Key, because the rows are stored only in memory");
        kl_err_set_mark(err, KL_MARK_KEY_UNSUPPORTED);
        return KL_E_UNSUPPORTED;
    }
    bool stream = t->type == KL_TABLE_STREAM;
    kl_fail(err, KL_E_EXEC, "%s tables are not supported inside explicit transactions", stream ? "stream" : "system");
    if (stream) {
        kl_err_hint(err, "Rows of STREAM tables are stored in memory and cannot be rolled back. Use the table before "
                         "BEGIN or after COMMIT.");
    }
    return KL_E_EXEC;
}

static enum kl_rc count_table(struct kl__txn *x, uint32_t id, struct kl_err *err) {
    for (const struct kl__txn_table *t = x->tables; t != NULL; t = t->next) {
        if (t->id == id) {
            return KL_OK;
        }
    }
    struct kl__txn_table *t = KL_ARENA_NEW(kl__statement_arena(x->run), struct kl__txn_table);
    KL_TRY_ALLOC(t != NULL, err);
    *t = (struct kl__txn_table){id, x->tables};
    x->tables = t;
    x->entry.tables++;
    return KL_OK;
}

void kl__txn_add_shard(struct kl__txn *x, struct kl__shard *shard) {
    for (size_t i = 0; i < x->n_shards; i++) {
        if (x->shards[i].shard == shard) {
            return;
        }
    }
    x->shards[x->n_shards++].shard = shard;
}

void kl__txn_add_record_shards(struct kl__txn *x) {
    struct kl__run *r = x->run;
    struct kl__shard *shards[KL__IDEMPOTENCY_SHARDS];
    size_t n = r->idempotency != NULL ? kl__idempotency_place(x, shards) : 0;
    for (size_t i = 0; i < n; i++) {
        kl__txn_add_shard(x, shards[i]);
    }
    if (kl__inbox_is_used(x->ws)) {
        kl__txn_add_shard(x, kl__shard(r->engine, kl__footprint_scope(r->engine, &x->footprint, KL__NO_OWNER).shard));
    }
    if (r->request->commit_hook == NULL) {
        return;
    }
    bool is_global = kl__is_connector_request(r->request) || kl__user_batch_of(r->request) != NULL ||
                     kl__account_hook_of(r->request) != NULL ||
                     (kl__is_sharded(r->engine) && x->footprint.user_len == 0);
    uint16_t shard = is_global ? KL_SHARD_META : kl_shard_of_user(r->request->session.user, r->engine->user_shards);
    kl__txn_add_shard(x, kl__shard(r->engine, shard));
}

static enum kl_rc add_table(struct kl__txn *x, const struct kl_table *t, const struct kl__stmt *s, struct kl_err *err) {
    KL_TRY(check_table(x, t, s, err));
    if (!kl__table_is_transactional(t)) {
        return KL_OK;
    }
    KL_TRY(count_table(x, t->id, err));
    if (kl__user_batch_of(x->run->request) != NULL) {
        /* The commit runs on its first shard, and the caller's own may be in another Raft group. */
        kl__txn_add_shard(x, kl__shard(x->run->engine, KL_SHARD_META));
    }
    kl__txn_add_shard(
        x, kl__shard(x->run->engine, kl_table_scope(t, kl__first_user(s), x->run->engine->user_shards).shard));
    return KL_OK;
}

/* Checks the tables that a plan reads or writes, and adds them and their shards to the transaction. */
static enum kl_rc add_tables(struct kl__txn *x, const struct kl__stmt *s, const struct kl_plan *p, struct kl_err *err) {
    const struct kl_table *t;
    for (size_t i = 0; (t = kl_plan_next_table(p, &i)) != NULL;) {
        KL_TRY(add_table(x, t, s, err));
    }
    return kl_plan_is_dml(p) && p->write->query != NULL ? add_tables(x, s, p->write->query, err) : KL_OK;
}

bool kl__is_transactional_ddl(const struct kl_plan *p) {
    if (p->kind == KL_PLAN_ALTER_TOPIC && p->topic->change >= KL_TOPIC_SET_GROUP) {
        return false; /* consumer groups are not part of the catalog */
    }
    return kl_statement_has(p->kind, KL_STATEMENT_TXN_DDL);
}

/* Requires UNDO to be the only statement of its transaction. Other writes in the same commit would appear to be part of
 * the undo, and would escape the review of changes made by agents. */
static enum kl_rc check_undo(struct kl__txn *x, struct kl_err *err) {
    const struct kl__run *r = x->run;
    if (!x->implicit || x->to - x->from > 1 || r->open != NULL) {
        kl_fail(err, KL_E_EXEC, "UNDO is not allowed in a transaction");
        kl_err_hint(err, "UNDO runs as its own transaction, so send it alone. SHOW CHANGE shows what it would revert.");
        return KL_E_EXEC;
    }
    x->writes = true;
    return r->engine->follows ? kl__fail_not_leader(r->engine, err) : KL_OK;
}

/* Checks that a statement is allowed in the transaction, and records its tables and whether it writes. */
static enum kl_rc check_statement(struct kl__txn *x, const struct kl__stmt *s, struct kl_err *err) {
    const struct kl_plan *p = s->bound.plan;
    bool dml = kl_plan_is_dml(p);
    if (s->bound.explain != KL_EXPLAIN_NONE && (dml || p->kind == KL_PLAN_DROP_USER || kl__plan_locks_rows(p) ||
                                                   p->uses & (KL_USES_NOTIFY | KL_USES_STATEMENTS))) {
        kl_fail(
            err, KL_E_EXEC, "EXPLAIN of a statement that writes or locks rows is not supported in this transaction");
        kl_err_hint(err, "Send it before BEGIN or after COMMIT.");
        return KL_E_EXEC;
    }
    if (p->kind == KL_PLAN_BEGIN) {
        kl_fail(err, KL_E_EXEC, "there is already a transaction in progress");
        kl_err_hint(err, "End it with COMMIT or ROLLBACK first. Use SAVEPOINT to roll back part of a transaction.");
        return KL_E_EXEC;
    }
    if (p->kind == KL_PLAN_UNDO || p->kind == KL_PLAN_SHOW_CHANGE) {
        return p->kind == KL_PLAN_UNDO ? check_undo(x, err) : KL_OK;
    }
    if (dml && x->read_only) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_READ_ONLY_SQL_TRANSACTION,
            "cannot execute %s in a read-only transaction", kl_write_keyword(p));
    }
    if (p->kind == KL_PLAN_ACK || p->kind == KL_PLAN_PUBLISH) {
        x->writes = true;
        if (x->read_only) {
            return kl_fail_state(err, KL_E_EXEC, KL_STATE_READ_ONLY_SQL_TRANSACTION,
                "cannot execute %s in a read-only transaction", p->kind == KL_PLAN_ACK ? "ACK" : "PUBLISH");
        }
        return KL_OK;
    }
    if (p->kind == KL_PLAN_CONSUME || p->kind == KL_PLAN_NACK) {
        kl_fail(
            err, KL_E_EXEC, "%s is not allowed inside a transaction", p->kind == KL_PLAN_CONSUME ? "CONSUME" : "NACK");
        kl_err_hint(err, "Consume messages before BEGIN, and acknowledge them inside the transaction.");
        return KL_E_EXEC;
    }
    if (!kl_statement_has(p->kind, KL_STATEMENT_IN_TXN)) {
        if (kl_plan_is_write(p)) {
            bool is_ddl = kl__is_transactional_ddl(p);
            kl_fail(err, KL_E_EXEC,
                is_ddl ? "%s is not allowed in this transaction" : "%s is not allowed in a transaction",
                kl_plan_kind_name(p->kind));
            if (!is_ddl) {
                kl_err_hint(err, "It cannot be rolled back. Send it before BEGIN or after COMMIT.");
            } else if (x->run->idempotency != NULL) {
                kl_err_hint(err, "A request with an Idempotency-Key cannot contain DDL. Send it without the key.");
                kl_err_set_mark(err, KL_MARK_KEY_REJECTED);
            } else {
                kl_err_hint(err, "A transaction that is READ ONLY, or has no BEGIN and COMMIT, cannot contain DDL.");
            }
            return KL_E_EXEC;
        }
        kl_fail(err, KL_E_EXEC, "%s is not allowed in a transaction", kl_plan_kind_name(p->kind));
        if (x->run->idempotency == NULL) {
            kl_err_hint(err, "Send it before BEGIN or after COMMIT.");
        }
        return KL_E_EXEC;
    }
    if (kl__statement_takes_locks(s)) {
        if (x->read_only) {
            return kl_fail_state(err, KL_E_EXEC, KL_STATE_READ_ONLY_SQL_TRANSACTION,
                "cannot execute SELECT FOR UPDATE in a read-only transaction");
        }
        if (x->run->engine->follows) {
            return kl__fail_not_leader(x->run->engine, err);
        }
        x->writes = true; /* the locks need a workspace */
    }
    if (kl__statement_notifies(s)) {
        if (x->read_only || x->run->request->block.read_only) {
            return kl_fail_state(
                err, KL_E_EXEC, KL_STATE_READ_ONLY_SQL_TRANSACTION, "cannot execute NOTIFY in a read-only transaction");
        }
        x->writes = true;
    }
    if (kl__is_function_call(s)) { /* It needs a workspace even in a read-only transaction. */
        if (x->run->engine->follows) {
            return kl__fail_not_leader(x->run->engine, err);
        }
        x->writes = true;
    }
    x->writes = x->writes || dml;
    return add_tables(x, s, p, err);
}

static enum kl_rc bind_and_check(struct kl__txn *x, struct kl__stmt *s) {
    struct kl__run *r = x->run;
    KL_TRY(kl__run_bind_if_stale(r, s, r->engine_loop->cache));
    KL_TRY(kl__run_renew_claims(r, s));
    KL_TRY(check_statement(x, s, r->err));
    KL_TRY(kl__footprint_add_statement(x, s, r->err));
    if (s->bound.plan->kind == KL_PLAN_USE) {
        r->request->session.ns = kl_arena_dup(r->request->arena, s->bound.plan->name);
    }
    return KL_OK;
}

enum kl_rc kl__txn_check(struct kl__txn *x) {
    struct kl__run *r = x->run;
    struct kl_slice ns = r->request->session.ns;
    enum kl_rc rc = KL_OK;
    size_t first = r->current;
    r->current = x->from;
    while (r->current < x->to && (rc = bind_and_check(x, &r->stmts[r->current])) == KL_OK) {
        r->current++;
    }
    r->request->session.ns = ns;
    if (kl__needs_pool(rc)) {
        /* engine/exec.c restarts the transaction after the query pool has bound its statements. */
        r->current = first;
        r->bind_until = x->to;
        return rc;
    }
    if (r->idempotency != NULL && rc != KL_OK && r->err->hint[0] == '\0') {
        kl_err_hint(r->err, "A request with an Idempotency-Key runs as a single transaction.");
        if (r->err->mark != KL_MARK_KEY_UNSUPPORTED) {
            kl_err_set_mark(r->err, KL_MARK_KEY_REJECTED);
        }
    }
    return rc;
}
