#include "request/txn/on_commit.h"
#include "catalog/sequence.h"
#include "request/function_call.h"
#include "sql/depend/depend.h"
#include "sql/sql.h"
#include "txn/dml/dml.h"
#include "txn/dml/trigger_queue.h"
#include "txn/open.h"

static bool is_own(const struct kl__run *r, const struct kl_table *t) {
    const struct kl_connection *c = r->request->session.connection;
    return c != NULL && c->temporary != 0 && kl_temporary_number(kl_slice_str(t->ns)) == c->temporary;
}

static bool has_drops(const struct kl__run *r, struct kl__workspace *ws) {
    return r->open->n_dropped > 0 && kl__workspace_has_ddl(ws);
}

/* Returns true if the connection has a table with ON COMMIT DELETE ROWS. */
static bool has_emptied_table(const struct kl__run *r) {
    const struct kl_connection *c = r->request->session.connection;
    if (c == NULL || c->temporary == 0) {
        return false;
    }

    bool has = false;
    struct kl_cat *cat = kl_catalog_acquire(kl__run_catalog(r));
    for (size_t i = 0; !has && i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        has = t->options.empties_on_commit && is_own(r, t);
    }
    kl_cat_release(cat);
    return has;
}

bool kl__on_commit_needs_transaction(const struct kl__run *r, const struct kl__stmt *s) {
    const struct kl_plan *p = s->bound.plan;
    if (p->kind == KL_PLAN_CREATE_TABLE_AS && p->create->options.empties_on_commit) {
        return true;
    }
    return p->drop_on_commit || (kl_plan_is_dml(p) && p->table->options.empties_on_commit) ||
           (r->open == NULL && kl__is_function_call(s) && has_emptied_table(r));
}

bool kl__on_commit_has_actions(struct kl__run *r, struct kl__workspace *ws) {
    return has_drops(r, ws) || has_emptied_table(r);
}

/* ---- DELETE ROWS ---- */

static bool uses_shard(const struct kl__workspace *ws, uint16_t shard) {
    uint16_t used;
    for (size_t i = 0; kl__workspace_shard(ws, i, &used); i++) {
        if (used == shard) {
            return true;
        }
    }
    return false;
}

/* Deletes the rows of t like TRUNCATE. They are all in the partition of the account that logged in (see dml_run.c). */
static enum kl_rc delete_rows(struct kl__run *r, struct kl__workspace *ws, struct kl_table *t, struct kl_err *err) {
    struct kl__writer *w = kl__writer_current();
    const struct kl_slice user = r->request->session.actor;
    uint16_t shard = kl_table_scope(t, user, r->engine->user_shards).shard;
    if (!uses_shard(ws, shard) || !kl__txn_has_written(w, t, user)) {
        return KL_OK;
    }

    const struct kl_session session = {.user = user,
        .role = KL_ROLE_SYSTEM,
        .actor = user,
        .actor_role = KL_ROLE_SYSTEM,
        .ns = kl_slice_str(t->ns),
        .connection = r->request->session.connection,
        .settings = r->request->session.settings};
    const struct kl_sql_ctx ctx = {.cat = w->cat, .session = &session, .skips_triggers = true};
    kl_autofree char *sql = kl_xprintf("TRUNCATE \"%s\".\"%s\"", t->ns, t->name);
    struct kl_bound truncate;
    KL_TRY(kl_sql_bind(&ctx, kl_slice_str(sql), NULL, 0, r->request->arena, &truncate, err));

    struct kl__context as = r->ctx;
    as.session = &session;
    struct kl__trigger_queue no_triggers = {.truncation = &(struct kl__truncation){0}}; /* as in PostgreSQL */
    struct kl__write write = {.ctx = &as, .bound = &truncate, .triggers = &no_triggers};
    enum kl_rc rc = kl__workspace_open(ws, t, user, err);
    if (rc == KL_OK) {
        rc = kl__dml_run(&write, w, kl__writer_shard(w, shard), err);
    }
    kl__write_deinit(&write);
    kl_bound_release(&truncate);
    return rc;
}

/* ---- DROP ---- */

static bool is_readable(const struct kl_table *view, const struct kl_cat *cat) {
    const struct kl_definition definition = kl_definition_of_view(view);
    __attribute__((cleanup(kl_uses_deinit))) struct kl_uses uses = {0};
    return kl_definition_uses(&definition, cat, &uses, &(struct kl_err){0}) == KL_OK;
}

/* Drops the tables with their sequences, and the temporary views that can then no longer be read. */
static enum kl_rc drop_tables(struct kl__run *r, const struct kl_cat *cat, struct kl_catalog *own, struct kl_err *err) {
    for (size_t i = 0; i < r->open->n_dropped; i++) {
        const struct kl_table *t = kl_cat_table_by_id(cat, r->open->dropped[i]);
        if (t != NULL) {
            KL_TRY(kl_cat_drop_table(own, kl_slice_str(t->ns), kl_slice_str(t->name), err));
            KL_TRY(kl_cat_link_sequences(own, t->id, t, err));
        }
    }
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        if (t->type == KL_TABLE_VIEW && is_own(r, t) && !is_readable(t, kl_catalog_draft(own))) {
            KL_TRY(kl_cat_drop_table(own, kl_slice_str(t->ns), kl_slice_str(t->name), err));
        }
    }
    return KL_OK;
}

enum kl_rc kl__on_commit_run(struct kl__run *r, struct kl__workspace *ws, struct kl_err *err) {
    const struct kl_cat *cat = kl__workspace_cat(ws);
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        struct kl_table *t = kl_cat_table_at(cat, i);
        if (t->options.empties_on_commit && is_own(r, t)) {
            KL_TRY(delete_rows(r, ws, t, err));
        }
    }
    if (!has_drops(r, ws)) {
        return KL_OK;
    }

    struct kl_catalog *own;
    struct kl_batch *batch;
    KL_TRY(kl__workspace_begin_ddl(ws, &own, &batch, err));
    enum kl_rc rc = drop_tables(r, kl__workspace_cat(ws), own, err);
    kl__workspace_end_ddl(ws, rc == KL_OK);
    return rc;
}
