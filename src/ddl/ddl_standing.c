/* Statements that manage standing queries: ADD QUERY, DROP QUERY, and the query of CREATE TOPIC.
 *
 *   query pool: check permissions and bind -> writer of the query's scope: store the record ->
 *   query pool: backfill -> respond
 *
 * The record is written in an ordinary group commit, and the catalog is not cloned, so many clients can add queries
 * concurrently. */
#include "modules/standing/standing.h"
#include "modules/users/audit.h"
#include "modules/users/users.h"
#include "ddl/ddl_internal.h"
#include "sql/plan/standing.h"
#include "storage/writer/erased.h"
#include "storage/writer/pool.h"
#include "storage/writer/replicate.h"
#include "txn/internal.h"

#include <stdio.h>

struct change {
    struct kl__cmd cmd;
    struct kl__ddl *ddl;
    struct kl__standing_definition definition; /* query to add, or to drop if its text is empty */
    struct kl__standing_key key;
    struct kl_bound bound; /* bound form of the query text; owned */
    uint32_t max_queries;  /* maximum number of queries that this user may have on the topic; 0 means unlimited */
    bool is_skipped;
};

static enum kl_rc new_change(struct kl__ddl *d, struct change **ret, struct kl_err *err) {
    d->ctx = *ret = KL_ARENA_NEW(d->run->request->arena, struct change);
    if (*ret == NULL) {
        return kl_fail_memory_limit(err);
    }
    (*ret)->ddl = d;
    return KL_OK;
}

struct view_search {
    const struct kl_cat *cat;
    struct kl_slice ns;
    const struct kl_table *view;
};

static void record_view(void *ctx, struct kl_slice ns, struct kl_slice name) {
    struct view_search *n = ctx;
    const struct kl_table *t = kl_cat_table(n->cat, kl_cat_resolve_namespace(n->cat, ns.len > 0 ? ns : n->ns), name);
    n->view = t != NULL && t->type == KL_TABLE_VIEW ? t : n->view;
}

/* Rejects a query that reads a view. The query text is inspected, because a simple view leaves no trace in the plan.
 * The standing query would not follow later changes to the view. */
static enum kl_rc reject_views(const struct kl__standing_definition *q, const struct kl_cat *cat, struct kl_err *err) {
    struct view_search n = {cat, q->ns, NULL};
    kl_autofree char *text = kl_xprintf("%.*s", KL_FMT(q->text));
    if (kl_sql_each_relation(text, record_view, &n, NULL) != KL_OK || n.view == NULL) {
        return KL_OK;
    }
    kl_fail(err, KL_E_UNSUPPORTED, "a standing query cannot read views, such as %s", n.view->qualified.ptr);
    kl_err_hint(err, "Select from the underlying table instead. SHOW CREATE TABLE %s shows the view's query.",
        n.view->qualified.ptr);
    return KL_E_UNSUPPORTED;
}

/* Binds the query text and fills in the rest of c->definition, whose topic, user and name are already set. */
static enum kl_rc define_query(struct change *c, struct kl_slice written, struct kl_sql_ctx ctx, struct kl_err *err) {
    struct kl__standing_definition *q = &c->definition;
    const struct kl_exec_part *part = c->ddl->stmt->part;
    struct kl_engine *e = c->ddl->run->engine;
    struct kl_arena *arena = c->ddl->run->request->arena;
    if (kl__standing_count(e) >= KL__STANDING_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "too many standing queries (at most %d)", KL__STANDING_MAX);
    }
    q->text = written;
    q->ns = c->ddl->stmt->session.ns;
    enum kl_rc rc =
        kl_sql_fill_params(written, &(struct kl_params){part->params, part->n_params}, arena, &q->text, err);
    if (rc == KL_OK) {
        rc = kl__standing_bind(q, ctx, arena, &c->bound, err);
    }
    if (rc != KL_OK) {
        const char *at = memmem(part->sql.ptr, part->sql.len, q->text.ptr, q->text.len);
        err->position = at != NULL && err->position > 0 ? err->position + (int)(at - part->sql.ptr) : 0;
        return rc;
    }
    const struct kl_table *t = c->bound.plan->table;
    q->table_ns = kl_arena_dup(arena, kl_slice_str(t->ns));
    q->table_name = kl_arena_dup(arena, kl_slice_str(t->name));
    q->table_id = t->id;
    q->id = kl_snowflake_next(e->options.ids);
    q->created_us = kl_clock_wall_us();
    KL_TRY(reject_views(q, ctx.cat, err));
    if (q->table_ns.ptr == NULL || q->table_name.ptr == NULL) {
        return kl_fail_memory_limit(err);
    }
    return KL_OK;
}

/* ---- backfill ---- */

/* Runs the query's backfill and finishes the statement. The query is already committed, so the statement succeeds even
 * if the backfill does not complete. */
static void backfill_in_pool(struct kl__ddl *d) {
    const struct change *c = d->ctx;
    struct kl_err ignored = {0};
    if (kl__standing_backfill(d->run->engine, kl__standing_key_view(&c->key), &d->run->ctx.until, &ignored) != KL_OK) {
        size_t len = strlen(d->message);
        snprintf(d->message + len, sizeof(d->message) - len, ". Existing rows are being processed in the background");
    }
    kl__ddl_finish(d, KL_OK);
}

static enum kl_rc ignore_pool_error(struct kl__ddl *d, enum kl_rc rc) {
    (void)d, (void)rc;
    return KL_OK;
}

static void start_backfill(struct kl__ddl *d) {
    d->end = ignore_pool_error;
    kl__ddl_to_pool(d, backfill_in_pool);
}

enum kl_rc kl__ddl_topic_query(struct kl__ddl *d, uint32_t topic, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    struct change *c;
    KL_TRY(new_change(d, &c, err));
    c->definition = (struct kl__standing_definition){.topic = topic, .name = p->topic->name};
    enum kl_rc rc = define_query(c, p->text, (struct kl_sql_ctx){.cat = kl_catalog_draft(d->catalog)}, err);
    kl_bound_release(&c->bound);
    KL_TRY(rc);
    kl__standing_definition_key(d->run->engine, &c->definition, &c->key);
    struct kl__shard *s =
        d->ws != NULL ? kl__txn_open_shard(d->ws, KL_SHARD_SHARED) : kl__shard(d->run->engine, KL_SHARD_SHARED);
    kl__standing_definition_put(d->run->engine, s->batch, &c->definition);
    d->then = start_backfill;
    return KL_OK;
}

/* ---- ADD QUERY and DROP QUERY: on the writer thread ---- */

/* Returns KL_E_TOO_LARGE if the user already has the maximum number of queries on the topic. */
static enum kl_rc check_query_limit(const struct change *c, struct kl_batch *batch, struct kl_err *err) {
    const struct kl_plan_standing *p = c->ddl->stmt->bound.plan->standing;
    struct kl_slice prefix = kl_slice(c->key.data, c->key.len - c->definition.name.len);
    struct kl_iter *it = kl_batch_iter(batch, &(struct kl_iter_options){.cf = KL_CF_DEAD, .prefix = prefix});
    uint32_t n = 0;
    for (kl_iter_seek_first(it); n < c->max_queries && kl_iter_valid(it); kl_iter_next(it)) {
        n++;
    }
    KL_TRY(kl_iter_end(it, KL_OK, err));
    if (n < c->max_queries) {
        return KL_OK;
    }
    kl_fail(err, KL_E_TOO_LARGE, "topic \"%.*s.%.*s\" allows at most %u queries per user", KL_FMT(p->ns),
        KL_FMT(p->topic), c->max_queries);
    kl_err_hint(err, "List the queries in system.topic_queries, and remove one with ALTER TOPIC ... DROP QUERY.");
    return KL_E_TOO_LARGE;
}

/* Writes an audit log entry, unless the query belongs to a user. Such queries are user data, like rows, and are not
 * audited. */
static void audit_change(const struct change *c, struct kl_batch *batch) {
    const struct kl__ddl *d = c->ddl;
    struct kl__audit_entry entry;
    if (c->definition.user.len == 0 &&
        kl__audit_of(d->stmt->bound.plan, &d->stmt->session, d->run->request->arena, &entry)) {
        entry.details = kl_slice_str(d->message);
        kl__audit(batch, &entry);
    }
}

/* Writes or deletes the query's record, honoring IF EXISTS and IF NOT EXISTS, and sets the result message. */
static enum kl_rc apply_change(struct kl__cmd *cmd, struct kl__writer *w, struct kl__shard *s) {
    struct change *c = KL_CONTAINER_OF(cmd, struct change, cmd);
    const struct kl__standing_definition *q = &c->definition;
    const struct kl_plan *plan = c->ddl->stmt->bound.plan;
    const struct kl_plan_standing *p = plan->standing;
    bool adds = q->text.len > 0;
    if (q->user.len > 0 && kl__is_erased_since(w->engine, q->user, c->ddl->run->ctx.begun_ns)) {
        return kl_fail(&cmd->err, KL_E_NOT_FOUND, "user \"%.*s\" was dropped", KL_FMT(q->user));
    }
    enum kl_rc rc = kl_batch_get(s->batch, KL_CF_DEAD, kl__standing_key_view(&c->key), &w->value, &cmd->err);
    if (rc != KL_OK && rc != KL_E_NOT_FOUND) {
        return rc;
    }
    if (adds == (rc == KL_OK)) {
        c->is_skipped = adds ? plan->if_not_exists : plan->if_exists;
        kl__ddl_set_notice(c->ddl, "Query '%.*s' of topic '%.*s.%.*s' %s%s", KL_FMT(q->name), KL_FMT(p->ns),
            KL_FMT(p->topic), adds ? "already exists" : "does not exist", c->is_skipped ? " (skipped)" : "");
        if (c->is_skipped) {
            return KL_OK;
        }
        return kl_fail(&cmd->err, adds ? KL_E_EXISTS : KL_E_NOT_FOUND, "%s", c->ddl->message);
    }
    if (adds) {
        KL_TRY(kl__check_disk_space(w->engine, &cmd->err));
        if (c->max_queries > 0) {
            KL_TRY(check_query_limit(c, s->batch, &cmd->err));
        }
        kl__standing_definition_put(w->engine, s->batch, q);
    } else {
        struct kl__standing_definition stored;
        bool is_valid = kl__standing_definition_decode(
                            kl__standing_key_view(&c->key), kl_buf_view(&w->value), &stored, NULL) == KL_OK;
        kl__standing_definition_delete(w->engine, s->batch, is_valid ? &stored : q);
    }
    kl__ddl_set_message(c->ddl, "%s query '%.*s' %s topic '%.*s.%.*s'", adds ? "Added" : "Removed", KL_FMT(q->name),
        adds ? "to" : "from", KL_FMT(p->ns), KL_FMT(p->topic));
    audit_change(c, s->batch);
    return KL_OK;
}

/* Runs on the writer thread after the commit, so the in-memory registry is updated before the writer's next batch. Then
 * starts the backfill or finishes the statement. */
static void finish_change(struct kl_task *t) {
    struct change *c = KL_CONTAINER_OF(t, struct change, cmd.task);
    if (c->cmd.rc != KL_OK) {
        *c->ddl->run->err = c->cmd.err;
    } else if (!c->is_skipped) {
        const struct kl__standing_prebound known = {c->definition.id, c->bound};
        kl__standing_reread(c->cmd.engine, kl__standing_key_view(&c->key), &known);
    }
    kl_bound_release(&c->bound);
    if (c->cmd.rc == KL_OK && !c->is_skipped && c->definition.text.len > 0) {
        start_backfill(c->ddl);
    } else {
        kl__ddl_finish(c->ddl, c->cmd.rc);
    }
}

/* ---- ADD QUERY and DROP QUERY: in the query pool ---- */

/* Checks that the caller may add or drop the query. Administrators always may. Other callers may add queries for
 * themselves, and for users that they act for, if the topic allows user queries. They may drop those queries even after
 * the topic has stopped allowing them. */
static enum kl_rc check_caller(struct change *c, const struct kl_topic *topic, struct kl_err *err) {
    struct kl__ddl *d = c->ddl;
    struct kl_session as = d->stmt->session;
    struct kl_slice user = c->definition.user;
    c->definition.is_limited = user.len > 0 && topic->options.user_queries > 0;
    c->max_queries = kl_role_is_admin(as.role) ? 0 : topic->options.user_queries;
    bool drops = d->stmt->bound.plan->standing->query.len == 0;
    bool is_allowed = as.role >= KL_ROLE_USER && (drops ? user.len > 0 : c->definition.is_limited);
    if (!kl_role_is_admin(as.role) && !is_allowed) {
        kl_fail(err, KL_E_PERMISSION_DENIED, "topic \"%s\" does not allow users to add standing queries",
            topic->qualified.ptr);
        kl_err_hint(
            err, "An administrator can allow them with ALTER TOPIC %s SET (user_queries = 10).", topic->qualified.ptr);
        return KL_E_PERMISSION_DENIED;
    }
    if (user.len == 0 || kl_slice_eq(user, as.user)) {
        return KL_OK;
    }
    enum kl_rc rc = kl_engine_act_as(d->run->engine, &as, user, d->run->request->arena, err);
    return rc == KL_E_NOT_FOUND ? kl_fail(err, rc, "User '%.*s' does not exist", KL_FMT(user)) : rc;
}

/* Checks and binds the statement, and posts the change to the writer thread of the query's scope. */
static enum kl_rc post_change(struct kl__ddl *d, struct kl_cat *cat, struct kl_err *err) {
    const struct kl_plan_standing *p = d->stmt->bound.plan->standing;
    const struct kl_topic *topic = kl_cat_topic(cat, p->ns, p->topic);
    const struct kl__worker *worker = kl_pool_thread_state();
    struct kl_engine *e = d->run->engine;
    struct change *c;
    if (e->follows) {
        return kl__fail_not_leader(e, err);
    }
    KL_TRY(new_change(d, &c, err));
    if (topic == NULL) {
        return kl_fail(err, KL_E_NOT_FOUND, "Topic '%.*s.%.*s' does not exist", KL_FMT(p->ns), KL_FMT(p->topic));
    }
    c->definition = (struct kl__standing_definition){.topic = topic->id, .user = p->user, .name = p->name};
    KL_TRY(check_caller(c, topic, err));
    const struct kl_sql_ctx ctx = {.cache = worker->cache, .cat = cat};
    enum kl_rc rc = p->query.len > 0 ? define_query(c, p->query, ctx, err) : KL_OK;
    kl__standing_definition_key(e, &c->definition, &c->key);
    c->cmd = (struct kl__cmd){.engine = e,
        .shard = kl__standing_scope(e, p->user).shard,
        .apply = apply_change,
        .finish = finish_change,
        .reads_batch = true};
    if (rc == KL_OK) {
        rc = kl__cmd_post(&c->cmd);
    }
    if (rc != KL_OK) {
        kl_bound_release(&c->bound);
    }
    return rc;
}

void kl__ddl_standing_start(struct kl__ddl *d) {
    struct kl_cat *cat = kl_catalog_acquire(d->catalog);
    enum kl_rc rc = post_change(d, cat, d->run->err);
    kl_cat_release(cat);
    if (rc != KL_OK) {
        kl__ddl_finish(d, rc);
    }
}
