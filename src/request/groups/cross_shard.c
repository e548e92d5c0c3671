#include "request/groups/cross_shard.h"
#include "request/connector_hook.h"
#include "request/idempotency.h"
#include "request/txn/export.h"
#include "request/write_reach.h"
#include "storage/writer/shard_map.h"
#include "txn/open.h"

#define HINT "Use two transactions, or a topic and ctx.once."
#define ADVISORY_LOCKS UINT32_MAX /* stands for the advisory locks in kl__footprint.shared_table */

/* The accesses of one statement, which are added to a copy of the footprint, so that a rejection changes nothing. */
struct access {
    struct kl__run *run;
    struct kl__footprint *stored; /* NULL for a statement that has neither a transaction nor a workspace */
    struct kl__footprint next;
    struct kl_slice second_user;
    bool writes_all_users, needs_one_snapshot;
};

/* Adds a read or write of a table as `user`. The footprint omits system tables and intermediate results. */
static void add_table(struct access *a, const struct kl_table *t, struct kl_slice user, bool writes) {
    struct kl__footprint *f = &a->next;
    kl__idempotency_add_table(a->run, t, user);
    if (t->id >= KL_ROWS_TABLE_BASE || (!kl_table_is_stored(t) && t->type != KL_TABLE_STREAM)) {
        return;
    }
    f->writes |= writes;
    if (t->per_user != NULL) {
        f->reads_all_users = true;
    } else if (kl_table_is_shared(t)) {
        f->shared_table = writes && f->shared_table == 0 ? t->id : f->shared_table;
    } else if (f->user_table == 0) {
        KL_ASSERT(user.len <= sizeof(f->user));
        f->user_table = t->id;
        f->user_len = user.len;
        memcpy(f->user, user.ptr, user.len);
    } else if (!kl_slice_eq(user, kl__footprint_user(f))) {
        a->second_user = user;
    }
}

/* Adds the tables of a query or a write. Other plans access no rows. */
static void add_plan(struct access *a, const struct kl_plan *p, struct kl_slice user) {
    bool writes = kl_plan_is_dml(p) || p->kind == KL_PLAN_COPY;
    if (!writes && p->kind != KL_PLAN_SELECT) {
        return;
    }
    const struct kl_table *t;
    for (size_t i = 0; (t = kl_plan_next_table(p, &i)) != NULL;) {
        add_table(a, t, user, writes && t == p->table);
    }
    if (kl_plan_is_dml(p) && p->write->query != NULL) {
        add_plan(a, p->write->query, user);
    }
}

/* Starts from the footprint of the running transaction. `x` is that transaction, if it has not started yet. */
static struct access begin_access(struct kl__run *r, struct kl__txn *x) {
    struct access a = {.run = r};
    bool is_single = false;
    if (r->open != NULL && r->open->ws != NULL) {
        a.stored = kl__workspace_footprint(r->open->ws);
    } else if (x != NULL || r->txn_started_us != 0) {
        a.stored = x != NULL ? &x->footprint : &r->txn->footprint;
    } else {
        is_single = true;
        if (r->optimistic != NULL && r->optimistic->ws != NULL) {
            a.stored = kl__workspace_footprint(r->optimistic->ws);
        }
    }
    if (a.stored != NULL) {
        a.next = *a.stored;
    }
    /* A single statement is examined only once it does more than access its own table. */
    if (is_single && r->current < r->n_stmts && r->stmts[r->current].is_bound) {
        add_plan(&a, r->stmts[r->current].bound.plan, r->stmts[r->current].session.user);
    }
    return a;
}

static bool is_allowed(const struct access *a) {
    const struct kl__footprint *f = &a->next;
    return a->second_user.len == 0 && !a->writes_all_users &&
           !(f->reads_all_users && (f->writes || a->needs_one_snapshot)) &&
           !(f->user_table != 0 && (f->shared_table != 0 || f->has_ddl));
}

static const char *table_name(const struct kl_cat *cat, uint32_t id) {
    const struct kl_table *t = kl_cat_table_by_id(cat, id);
    return t != NULL ? t->qualified.ptr : "(dropped)";
}

/* Sets the error for accesses that are not allowed. A log message must not name users, who may be erased later. */
static kl_failure fail_cross_shard(const struct access *a, bool names_users, struct kl_err *err) {
    const struct kl__footprint *f = &a->next;
    struct kl_cat *cat = kl_catalog_acquire(kl__run_catalog(a->run));
    const char *hint = HINT;
    if (a->writes_all_users) {
        kl_fail(err, KL_E_CROSS_SHARD, "a transaction cannot write the rows of all users");
        hint = "Run the statement outside a transaction, without RETURNING or an Idempotency-Key.";
        kl_err_set_mark(err, KL_MARK_KEY_REJECTED);
    } else if (a->second_user.len > 0 && names_users) {
        kl_fail(err, KL_E_CROSS_SHARD, "a transaction cannot access the tables of both user \"%.*s\" and user \"%.*s\"",
            KL_FMT(kl__footprint_user(f)), KL_FMT(a->second_user));
    } else if (a->second_user.len > 0) {
        kl_fail(err, KL_E_CROSS_SHARD, "a transaction cannot access both one user's table %s and another user's tables",
            table_name(cat, f->user_table));
    } else if (f->reads_all_users) {
        kl_fail(err, KL_E_CROSS_SHARD, "a transaction that writes or needs one snapshot cannot read over all users");
        hint = "Run the query on its own, outside the transaction.";
    } else if (f->shared_table == ADVISORY_LOCKS) {
        kl_fail(err, KL_E_CROSS_SHARD, "a transaction cannot both take an advisory lock and access user table %s",
            table_name(cat, f->user_table));
        hint = "Lock one of the user's rows with SELECT ... FOR UPDATE instead.";
    } else if (f->shared_table != 0) {
        kl_fail(err, KL_E_CROSS_SHARD,
            "a transaction cannot both write or lock SHARED table %s and access user table %s",
            table_name(cat, f->shared_table), table_name(cat, f->user_table));
    } else {
        kl_fail(err, KL_E_CROSS_SHARD, "a transaction cannot both run DDL and access user table %s",
            table_name(cat, f->user_table));
        hint = "Run the DDL in its own transaction. The version table of a migration tool must be SHARED.";
    }
    kl_cat_release(cat);
    kl_err_hint(err, "%s", hint);
    return KL_E_CROSS_SHARD;
}

/* Stores the new footprint, unless sharding rejects it. Connectors are exempt, because they need a single group. */
static enum kl_rc end_access(struct access *a, struct kl_err *err) {
    if (kl__run_is_export(a->run)) {
        return KL_OK; /* it cannot write, and the fences reject the shards of other groups */
    }
    if (!is_allowed(a) && !kl__is_connector_request(a->run->request)) {
        if (kl__is_sharded(a->run->engine)) {
            return fail_cross_shard(a, true, err);
        }
        if (!a->next.is_counted && kl__count_cross_shard(a->run->engine)) {
            struct kl_err reason = {0};
            fail_cross_shard(a, false, &reason);
            kl_log_info("sql", "a transaction would fail if sharding were enabled: %s", reason.msg);
        }
        a->next.is_counted = true;
    }
    if (a->stored != NULL) {
        *a->stored = a->next;
    }
    return KL_OK;
}

enum kl_rc kl__footprint_add_statement(struct kl__txn *x, const struct kl__stmt *s, struct kl_err *err) {
    struct access a = begin_access(x->run, x);
    enum kl__write_reach reach = kl__write_reach(s);
    if (reach == KL__REACH_ONE) { /* otherwise, each_user.c adds the plan for each user */
        add_plan(&a, s->bound.plan, s->session.user);
    }
    a.next.writes |= x->writes;
    a.writes_all_users = reach == KL__REACH_ALL && kl__user_batch_of(x->run->request) == NULL;
    a.needs_one_snapshot = !x->read_committed;
    return end_access(&a, err);
}

enum kl_rc kl__footprint_add_plan(struct kl__run *r, const struct kl_plan *p, struct kl_err *err) {
    struct access a = begin_access(r, NULL);
    add_plan(&a, p, r->ctx.session->user);
    return end_access(&a, err);
}

enum kl_rc kl__footprint_add_write(struct kl__run *r, const struct kl_table *t, struct kl_err *err) {
    struct access a = begin_access(r, NULL);
    add_table(&a, t, r->ctx.session->user, true);
    return end_access(&a, err);
}

enum kl_rc kl__footprint_add_advisory_lock(struct kl__run *r, struct kl_err *err) {
    struct access a = begin_access(r, NULL);
    if (a.next.shared_table == 0) {
        a.next.shared_table = ADVISORY_LOCKS;
    }
    return end_access(&a, err);
}

enum kl_rc kl__footprint_add_ddl(struct kl__run *r, const struct kl_plan *p, struct kl_err *err) {
    if (p->kind == KL_PLAN_LOCK) {
        return kl__footprint_add_write(r, p->table, err);
    }
    struct access a = begin_access(r, NULL);
    a.next.writes = true;
    /* Outside a transaction, CREATE TABLE AS fills a user's table in a second commit. */
    a.next.has_ddl = r->open != NULL || p->create->type == KL_TABLE_SHARED || p->create->options.shared_scope;
    if (p->kind == KL_PLAN_CREATE_TABLE_AS && p->with_data) {
        add_plan(&a, p->query, r->ctx.session->user);
    }
    enum kl_rc rc = end_access(&a, err);
    if (rc != KL_OK && r->open == NULL) {
        kl_err_hint(err, "Read the rows first, and insert them with a separate statement.");
    }
    return rc;
}
