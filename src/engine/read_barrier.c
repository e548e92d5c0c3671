/* Decides whether a request in a cluster must wait until this node has applied everything that was committed. */
#include "catalog/system_ids.h"
#include "engine/exec.h"
#include "raft/members.h"
#include "raft/term.h"
#include "request/migration/backfill.h"
#include "request/txn/stages.h"
#include "request/user_statements.h"
#include "request/write_reach.h"
#include "sql/lex/lex.h"
#include "storage/writer/replicate.h"
#include "storage/writer/shard_map.h"

#define SQL_BYTES_MAX 8192

/* Reads the next token, and returns true if it is `text`. */
static bool take(struct kl_lexer *lexer, const char *text) {
    struct kl_tok t;
    kl_sql__scan(lexer, &t);
    return kl_slice_ieq_str(t.text, text);
}

/* Reads the name of a setting. Returns false if it may choose a user, who is checked against the accounts. */
static bool take_setting(struct kl_lexer *lexer, const struct kl_exec *x) {
    struct kl_tok t;
    kl_sql__scan(lexer, &t);
    if (t.kind != KL_TOK_PARAM) {
        return t.kind == KL_TOK_STRING && t.flags == 0 && !kl_setting_chooses_user(kl_sql__tok_body(&t));
    }

    struct kl_val number;
    if (kl_sql__number(kl_slice_from(t.text, 1), false, &number) != KL_OK || number.type != KL_T_BIGINT ||
        number.i < 1 || (uint64_t)number.i > x->parts[0].n_params) {
        return x->describe != NULL;
    }
    const struct kl_val *name = &x->parts[0].params[number.i - 1];
    return name->type == KL_T_TEXT && !name->null && !kl_setting_chooses_user(kl_val_slice(name));
}

/* Returns true for a literal, a parameter, or a token that only separates or concatenates them. */
static bool is_plain(const struct kl_tok *t) {
    return t->kind == KL_TOK_STRING || t->kind == KL_TOK_INT || t->kind == KL_TOK_PARAM || t->punct == ',' ||
           t->punct == ')' || t->punct == ';' || kl_slice_eq_str(t->text, "||") || kl_slice_ieq_str(t->text, "true") ||
           kl_slice_ieq_str(t->text, "false") || kl_slice_ieq_str(t->text, "null");
}

/* Returns true if the request only calls set_config(), and no commit can affect its outcome. It examines tokens instead
 * of a plan, because the catalog may be stale. No user-defined object can change the meaning of the accepted tokens. */
static bool only_changes_settings(const struct kl_exec *x) {
    /* At the other isolation levels, the first query takes the snapshot. Acting as other users reads the accounts. */
    struct kl_settings *settings = x->session.connection != NULL ? x->session.connection->settings : NULL;
    if (settings == NULL || !x->block.read_committed || x->transaction_id.len > 0 || x->role.len > 0 ||
        kl_settings_all_users(settings) || x->n_parts != 1 || x->parts[0].sql.len > SQL_BYTES_MAX) {
        return false;
    }

    struct kl_lexer lexer;
    struct kl_tok t;
    kl_sql__scan_init(&lexer, x->parts[0].sql);
    bool is_accepted = take(&lexer, "select"), has_call = false;
    for (kl_sql__scan(&lexer, &t); is_accepted && t.kind != KL_TOK_END; kl_sql__scan(&lexer, &t)) {
        if (kl_slice_ieq_str(t.text, "set_config") ||
            (kl_slice_ieq_str(t.text, "pg_catalog") && take(&lexer, ".") && take(&lexer, "set_config"))) {
            is_accepted = has_call = take(&lexer, "(") && take_setting(&lexer, x) && take(&lexer, ",");
        } else if (kl_slice_eq_str(t.text, "::")) {
            is_accepted = take(&lexer, "text");
        } else if (kl_slice_ieq_str(t.text, "as")) {
            kl_sql__scan(&lexer, &t);
        } else {
            is_accepted = is_plain(&t);
        }
    }
    return is_accepted && has_call;
}

/* Returns true for the system tables that describe this node's own state, or its view of the other nodes. */
static bool is_status_table(uint32_t relation) {
    static const uint32_t status_tables[] = {KL_SYS_CLUSTER, KL_SYS_CLUSTER_GROUPS, KL_SYS_PROBLEMS, KL_SYS_SERVER_LOGS,
        KL_SYS_STATS, KL_SYS_STATS_HISTORY, KL_SYS_REQUESTS, KL_SYS_QUERIES, KL_SYS_TRANSACTIONS, KL_SYS_LIVE,
        KL_SYS_SETTINGS, KL_SYS_SHARDS, KL_SYS_RAFT_GROUPS, KL_SYS_PLACEMENTS, KL_SYS_LOCK_WAITS, KL_SYS_STATEMENTS};
    for (size_t i = 0; i < KL_LEN(status_tables); i++) {
        if (status_tables[i] == relation) {
            return true;
        }
    }
    return false;
}

/* Returns true if the request is a single SELECT from a status table such as system.cluster. Such a query skips the
 * read barrier, because it is needed most when the cluster has no leader. */
static bool is_status_query(struct kl__run *r) {
    if (kl_user_statements_apply(r->engine, &r->request->session)) {
        return false; /* the request must not be bound before match_request has checked it */
    }

    struct kl_stmt_text *texts;
    struct kl_slice sql = r->request->n_parts == 1 ? r->request->parts[0].sql : KL_SLICE_NONE;
    size_t n;
    if (sql.len == 0 || memmem(sql.ptr, sql.len, "system.", 7) == NULL || r->request->transaction_id.len > 0 ||
        kl__must_bind_in_pool(r) || kl_sql_split(sql, r->request->arena, &texts, &n, r->err) != KL_OK || n != 1) {
        return false;
    }

    struct kl__stmt s = {.text = texts[0], .part = &r->request->parts[0], .number = 1};
    bool matches = kl__run_bind(r, &s, r->engine_loop->cache) == KL_OK && s.bound.plan->kind == KL_PLAN_SELECT;
    matches = matches && s.bound.plan->table != NULL && is_status_table(s.bound.plan->table->id);
    if (s.is_bound) {
        kl_bound_release(&s.bound);
    }

    /* The request is bound again when it begins, so this trial must leave no error and use up no budget. */
    kl_err_clear(r->err);
    r->binding = (struct kl_sql_budget){.max_steps = KL__TURN_STEPS};
    return matches;
}

/* Returns true if this node's data is recent enough to run the request without a read barrier. */
static bool can_skip_read_barrier(struct kl_raft *c, const struct kl_exec *x) {
    struct kl_raft_state s;
    if (c == NULL || kl_raft_has_lease(c)) {
        return true;
    }
    if (x->forwarded || (x->max_staleness_ms >= 0 && !only_changes_settings(x))) {
        return !x->forwarded && kl_raft_staleness_ms(c) <= x->max_staleness_ms;
    }
    kl_raft_state(c, &s);
    /* A node that is waiting for a snapshot transfer must not serve the request, because its store may be a placeholder
     * that will be discarded. */
    return !kl_raft_needs_snapshot(&s);
}

bool kl__needs_read_barrier(struct kl__run *r) {
    return !can_skip_read_barrier(r->engine->cluster, r->request) && !is_status_query(r);
}

/* Returns true if the text begins like a write. It examines tokens, because most other requests should not be bound
 * before their barrier. */
static bool looks_like_write(struct kl_slice sql) {
    struct kl_lexer lexer;
    struct kl_tok t;
    kl_sql__scan_init(&lexer, kl_slice_head(sql, SQL_BYTES_MAX));
    kl_sql__scan(&lexer, &t);
    return kl_slice_ieq_str(t.text, "insert") || kl_slice_ieq_str(t.text, "update") ||
           kl_slice_ieq_str(t.text, "delete") || kl_slice_ieq_str(t.text, "merge");
}

bool kl__defer_read_barrier(struct kl__run *r) {
    const struct kl_exec *x = r->request;
    bool commits_at_once = x->n_parts == 1 && x->describe == NULL && x->transaction_id.len == 0 && !x->block.begun;
    /* Files, hooks and the audit entry for acting as another user are not part of the statement's log entry. */
    bool has_other_effects = x->feed != NULL || x->has_uploads || x->commit_hook != NULL || x->role.len > 0;
    /* A group's log does not order the data and the idempotency keys of the other groups. */
    if (!commits_at_once || has_other_effects || kl__is_sharded(r->engine)) {
        return false;
    }

    /* Safety does not depend on the recent quorum. Without one, the commit would probably have an unknown outcome,
     * whereas a request that waits for its barrier can still be forwarded. */
    if (kl_raft_has_recent_quorum(r->engine->cluster) && looks_like_write(x->parts[0].sql)) {
        r->unconfirmed_term = kl_raft_serving_term(r->engine->cluster);
    }
    return r->unconfirmed_term != 0;
}

bool kl__needs_barrier_first(const struct kl__run *r, const struct kl__stmt *s) {
    if (r->unconfirmed_term == 0) {
        return false;
    }
    const struct kl_plan *p = s->bound.plan;
    return r->n_stmts != 1 || !kl_plan_is_dml(p) ||
           r->retries > 0 ||                        /* kl__deferred_barrier_check may have rejected the first attempt */
           !kl__table_is_transactional(p->table) || /* STREAM rows are not in the log */
           kl__write_reach(s) != KL__REACH_ONE ||   /* a write for several users can start a job */
           kl__backfill_may_be_partial(r, p);       /* its record has a commit of its own */
}

/* If this node is a follower that is too far behind and a leader is known, the error is KL_E_NOT_LEADER, so that the
 * leader can serve the request instead. */
enum kl_rc kl_engine_read_barrier_error(struct kl_engine *e, bool forwarded, struct kl_err *err) {
    struct kl_raft_state s;
    if (!forwarded) {
        KL_TRY(kl_raft_check_majority(e->cluster, err));
    }
    kl_raft_state(e->cluster, &s);
    if (forwarded) {
        return kl_fail(err, KL_E_NOT_LEADER, "this node is not the leader");
    }
    if (s.leader != 0 && s.role != KL_ROLE_LEADER) {
        return kl__fail_not_leader(e, err);
    }
    return kl_fail(err, KL_E_CLUSTER_UNAVAILABLE, "the cluster has no leader; try again");
}
