/* Binds the locking clauses of a SELECT: FOR UPDATE, FOR NO KEY UPDATE, FOR SHARE and FOR KEY SHARE. */
#include "auth/privilege.h"
#include "sql/bind/bind_group.h"
#include "sql/bind/scope.h"
#include "sql/exec/stages.h"

static const char *const clause_names[] = {
    [KL_LOCK_KEY_SHARE] = "FOR KEY SHARE",
    [KL_LOCK_SHARE] = "FOR SHARE",
    [KL_LOCK_NO_KEY_UPDATE] = "FOR NO KEY UPDATE",
    [KL_LOCK_UPDATE] = "FOR UPDATE",
};

static enum kl_lock_mode mode_of(const PgQuery__LockingClause *c) {
    switch (c->strength) {
    case PG_QUERY__LOCK_CLAUSE_STRENGTH__LCS_FORKEYSHARE:
        return KL_LOCK_KEY_SHARE;
    case PG_QUERY__LOCK_CLAUSE_STRENGTH__LCS_FORSHARE:
        return KL_LOCK_SHARE;
    case PG_QUERY__LOCK_CLAUSE_STRENGTH__LCS_FORNOKEYUPDATE:
        return KL_LOCK_NO_KEY_UPDATE;
    default:
        return KL_LOCK_UPDATE;
    }
}

static enum kl_lock_wait wait_of(const PgQuery__LockingClause *c) {
    switch (c->wait_policy) {
    case PG_QUERY__LOCK_WAIT_POLICY__LockWaitSkip:
        return KL_LOCK_SKIP;
    case PG_QUERY__LOCK_WAIT_POLICY__LockWaitError:
        return KL_LOCK_NOWAIT;
    default:
        return KL_LOCK_WAIT;
    }
}

/* Returns the construct because of which the result rows of s do not correspond to table rows, or NULL. */
static const char *find_combining(const PgQuery__SelectStmt *s) {
    if (s->larg != NULL) {
        return "UNION/INTERSECT/EXCEPT";
    }
    if (s->n_distinct_clause > 0) {
        return "DISTINCT clause";
    }
    if (s->n_group_clause > 0 || s->having_clause != NULL) {
        return s->n_group_clause > 0 ? "GROUP BY clause" : "HAVING clause";
    }
    for (size_t i = 0; i < s->n_target_list; i++) {
        const PgQuery__Node *val = s->target_list[i]->res_target->val;
        if (kl_pg__any(val, kl_pg__is_window_call)) {
            return "window functions";
        }
        if (kl_sql__has_aggregate(val)) {
            return "aggregate functions";
        }
    }
    return NULL;
}

enum kl_rc kl_sql__check_locking(const PgQuery__SelectStmt *s, struct kl_err *err) {
    for (size_t i = 0; i < s->n_locking_clause; i++) {
        const PgQuery__LockingClause *c = s->locking_clause[i]->locking_clause;
        const char *clause = clause_names[mode_of(c)], *combining = find_combining(s);
        if (combining != NULL) {
            return kl_fail(err, KL_E_UNSUPPORTED, "%s is not allowed with %s", clause, combining);
        }
        for (size_t k = 0; k < c->n_locked_rels; k++) {
            const char *name = c->locked_rels[k]->range_var->relname;
            size_t item = 0;
            while (item < s->n_from_clause && !kl_pg__has_item(s->from_clause[item], name)) {
                item++;
            }
            if (item == s->n_from_clause) {
                return kl_fail_state(err, KL_E_INVALID_SQL, KL_STATE_UNDEFINED_TABLE,
                    "relation \"%s\" in %s clause not found in FROM clause", name, clause);
            }
        }
    }
    return KL_OK;
}

/* Sets the mode and wait policy in *ret from the clauses that apply to the FROM item `name`. As in PostgreSQL, the
 * strictest of each wins. Returns false if no clause applies. */
static bool merge_clauses(const PgQuery__SelectStmt *s, const char *name, struct kl_row_lock *ret) {
    bool is_locked = false;
    *ret = (struct kl_row_lock){0};
    for (size_t i = 0; i < s->n_locking_clause; i++) {
        const PgQuery__LockingClause *c = s->locking_clause[i]->locking_clause;
        bool applies = c->n_locked_rels == 0;
        for (size_t k = 0; name != NULL && k < c->n_locked_rels; k++) {
            applies |= kl_pg__same_name(c->locked_rels[k]->range_var->relname, name);
        }
        if (applies) {
            is_locked = true;
            ret->mode = KL_MAX(ret->mode, mode_of(c));
            ret->wait = KL_MAX(ret->wait, wait_of(c));
        }
    }
    return is_locked;
}

/* Returns false for the result of a data-modifying WITH query, to which a locking clause does not apply. */
static bool is_table(const struct kl_table *t) { return t != NULL && t->id < KL_ROWS_TABLE_BASE; }

static enum kl_rc check_lockable(const struct kl_table *t, struct kl_err *err) {
    if (t->type != KL_TABLE_USER && t->type != KL_TABLE_SHARED) {
        return kl_fail(err, KL_E_UNSUPPORTED,
            "FOR UPDATE and FOR SHARE cannot lock rows in %s, which is not a USER or SHARED table", t->qualified.ptr);
    }
    return KL_OK;
}

/* Appends a lock to `sel`, and adds the UPDATE policies of its table to *scan_filter. As in PostgreSQL, the query then
 * reads only rows that the caller may update. */
static enum kl_rc add_lock(struct kl_binder *b, struct kl_row_lock lock, const struct kl_policy_filter **scan_filter,
    struct kl_select *sel, struct kl_err *err) {
    struct kl_row_lock *locks = KL_ARENA_ARRAY(b->eb.arena, struct kl_row_lock, sel->n_locks + 1);
    KL_TRY_ALLOC(locks != NULL, err);
    KL_TRY(kl_auth_need_privilege(b->ctx->session, lock.table, KL_PRIVILEGE_UPDATE, KL_ANY_COLUMN, err));
    KL_TRY(kl_sql__bind_policy_filter(
        b->ctx, b->plan, lock.table, (struct kl_policy_use){KL_POLICY_UPDATE, false}, scan_filter, err));
    lock.update_policy_filter = *scan_filter;
    if (*scan_filter != NULL) {
        b->uses |= (*scan_filter)->uses;
    }

    for (size_t i = 0; i < sel->n_locks; i++) {
        locks[i] = sel->locks[i];
    }
    locks[sel->n_locks++] = lock;
    sel->locks = locks;
    b->uses |= KL_USES_LOCKS;
    return KL_OK;
}

/* Adds a lock for each table that a FROM item reads, which may be a flattened view or derived table. */
static enum kl_rc lock_item(
    struct kl_select_scope *s, const struct kl_scope_item *item, struct kl_row_lock lock, struct kl_select *sel) {
    struct kl_planner *p = s->planner;
    for (unsigned i = 0; i < p->n_relations; i++) {
        const struct kl_relation *r = p->relations[i];
        struct kl_expr *seq;
        if (!(item->lockable >> i & 1) || r->is_join || r->list != NULL) {
            continue;
        }
        if (r->table == NULL) {
            return kl_planner__decline(p, "locking the rows of this subquery");
        }
        if (is_table(r->table)) {
            KL_TRY(check_lockable(r->table, p->err));
            KL_TRY(kl_planner__variable(p, r, r->table->n_cols, KL_TYPE(BIGINT), true, &seq));
            lock.table = r->table;
            lock.seq = seq;
            KL_TRY(add_lock(&s->binder, lock, &p->policy_filters[r->number], sel, p->err));
        }
    }
    return KL_OK;
}

enum kl_rc kl_sql__bind_locks(
    struct kl_binder *b, const PgQuery__SelectStmt *s, struct kl_select *sel, struct kl_err *err) {
    struct kl_row_lock lock;
    struct kl_expr *seq;
    if (s->n_locking_clause == 0) {
        return KL_OK;
    }
    if (b->tombstones) {
        return kl_fail(err, KL_E_UNSUPPORTED, "FOR UPDATE and FOR SHARE are not supported with deleted rows");
    }
    KL_TRY(kl_sql__check_locking(s, err));
    if (!kl_sql__preserves_rows(sel) || sel->stages != NULL) {
        return kl_fail(err, KL_E_UNSUPPORTED, "FOR UPDATE is not allowed with aggregate or window functions");
    }
    for (size_t i = 0; b->scope != NULL && i < b->scope->n_items; i++) {
        if (merge_clauses(s, b->scope->items[i].name, &lock)) {
            KL_TRY(lock_item(b->scope, &b->scope->items[i], lock, sel));
        }
    }
    if (b->scope != NULL || !is_table(b->table)) {
        return KL_OK;
    }
    KL_TRY(check_lockable(b->table, err));
    const PgQuery__RangeVar *v = s->from_clause[0]->range_var;
    merge_clauses(s, v->alias != NULL ? v->alias->aliasname : v->relname, &lock);
    KL_TRY(kl_sql__bind_slot(b, KL_COL_SEQ, &seq, err));
    lock.table = b->table;
    lock.seq = seq;
    return add_lock(b, lock, &b->plan->policy_filter, sel, err);
}
