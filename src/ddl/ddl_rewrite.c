/* The two forms of ALTER TABLE that write every row: ADD COLUMN with a default that differs for each row, and ALTER
 * COLUMN ... TYPE ... USING. Both combine schema changes with UPDATEs of all partitions, in one transaction that fails
 * if the table is written concurrently.
 *
 * Stored values are cast to the column's newest type when they are read, but values that need USING have no such cast.
 * The new values are therefore stored in a temporary column while the original column is set to NULL and changes its
 * type. Keys, indexes and CHECK constraints on the column are dropped first, and created again afterwards. */
#include "catalog/index.h"
#include "ddl/ddl_internal.h"
#include "ddl/dependents.h"
#include "sql/bind/bind.h"
#include "sql/bind/stored_columns.h"
#include "sql/sql.h"
#include "storage/history/history.h"
#include "storage/quota/survey.h"
#include "txn/prefetched.h"
#include "txn/validate.h"

#define TEMP_COLUMN "new value of USING"

struct rewrite {
    struct kl__ddl *ddl;
    const struct kl_table *table;  /* table definition before the statement */
    struct kl_alter alter;         /* schema change that is being applied */
    const struct kl_index *index;  /* index of `table` that is being created again */
    struct kl_bound update;        /* the UPDATE that is being executed, with one plan for all partitions */
    struct kl__prefetcher *reader; /* reads the rows for that UPDATE */
    struct kl__quota_survey quotas;
};

/* ---- steps ---- */

/* Returns the table's definition after the steps so far. It is valid until the next schema change ends. */
static struct kl_table *current_table(const struct rewrite *x) {
    return kl_cat_table_by_id(kl__writer_current()->cat, x->table->id);
}

static enum kl_rc alter_op(struct kl__ddl *d, struct kl_err *err) {
    const struct rewrite *x = d->ctx;
    uint32_t version;
    KL_TRY(kl__ddl_check_cast_column(current_table(x), &x->alter, err));
    KL_TRY(kl_cat_alter_table(d->catalog, kl_slice_str(x->table->ns), kl_slice_str(x->table->name), &x->alter,
        kl__ddl_now_us(d->run->engine), &version, err));
    bool is_key =
        x->alter.op == KL_ALTER_ADD_KEY || x->alter.op == KL_ALTER_DROP_KEY ||
        (x->alter.op == KL_ALTER_TYPE && current_table(x)->cols[kl_table_col(x->table, x->alter.column)].pk_pos > 0);
    return is_key ? kl__ddl_update_key_entries(d, current_table(x), err) : KL_OK;
}

static enum kl_rc alter(struct rewrite *x, struct kl_alter a) {
    x->alter = a;
    kl__ddl_to_writer(x->ddl, alter_op);
    return x->ddl->rc;
}

/* Removes the table's CHECK constraints from an UPDATE, whose plan is not shared. None reads the changed column, except
 * through a generated one, because restore_dependents adds and validates such constraints later. */
static void skip_checks(const struct rewrite *x, const struct kl_plan *p) {
    const struct kl_table *t = p->table;
    const bool changes_type = x->ddl->stmt->bound.plan->alter->op == KL_ALTER_TYPE;
    for (size_t i = 0; i < t->n_checks; i++) {
        bool is_needed = false;
        for (const struct kl_column *c = t->cols; changes_type && c < t->cols + t->n_cols; c++) {
            is_needed |= c->def.kind == KL_DEFAULT_GENERATED && kl_sql_reads_column(t, t->checks[i].expr, c);
        }
        if (!is_needed) {
            p->write->checks[i] = NULL;
        }
    }
}

/* Binds the UPDATE without a source query, so that the expression can see only the row that is being updated. */
static enum kl_rc bind_update(struct rewrite *x, const struct kl_session *s, const char *sql, struct kl_err *err) {
    const struct kl_sql_ctx ctx = {
        .cat = kl__writer_current()->cat, .session = s, .forbids_source_query = true, .skips_triggers = true};
    enum kl_rc rc = kl_sql_bind(&ctx, kl_slice_str(sql), NULL, 0, x->ddl->run->request->arena, &x->update, err);
    err->position = 0;
    return rc;
}

/* Returns the session of the UPDATE. It has all privileges, so only an administrator's statement can use sequences. */
static struct kl_session session_of(const struct rewrite *x, struct kl_slice user) {
    const struct kl_session *caller = &x->ddl->stmt->session;
    return (struct kl_session){.user = user,
        .sequences = kl_role_is_admin(caller->role) ? caller->sequences : NULL,
        .time = x->ddl->stmt->bound.plan->time,
        .connection = x->ddl->stmt->session.connection, /* USING has the same meaning as in a query */
        .settings = caller->settings,
        .clauses = caller->clauses,
        .role = KL_ROLE_SYSTEM,
        .actor = user,
        .actor_role = KL_ROLE_SYSTEM,
        .cause = KL_CAUSE_MIGRATION,
        .ns = kl_slice_str(x->table->ns)};
}

/* Runs the UPDATE on one partition as the partition's user. Error details are hidden if the partition belongs to
 * another user. */
static enum kl_rc update_partition(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct rewrite *x = ctx;
    struct kl__run *r = x->ddl->run;
    struct kl__writer *w = kl__writer_current();
    struct kl_slice caller = x->ddl->stmt->session.user;
    bool is_other_user = scope->user.len > 0 && !kl_slice_eq(scope->user, caller);
    const struct kl_session session =
        session_of(x, is_other_user ? kl_arena_dup(r->request->arena, scope->user) : caller);
    struct kl__context as = r->ctx;
    const struct kl_plan *plan = x->update.plan;
    as.session = &session;
    as.last_ids = NULL;
    KL_TRY_ALLOC(session.user.ptr != NULL, err);
    struct kl__write write = {.ctx = &as, .bound = &x->update};
    enum kl_rc rc = kl__workspace_prefetch(x->ddl->ws, x->reader, plan->table, session.user, &write, err);
    if (rc == KL_OK) {
        rc = kl__workspace_open_prefetched(x->ddl->ws, plan->table, session.user, write.prefetched, err);
    }
    if (rc == KL_OK) {
        rc = kl__quota_survey_user(&x->quotas, w, session.user, err);
    }
    if (rc == KL_OK) {
        rc = kl__dml_run(&write, w, kl__writer_shard(w, scope->shard), err);
    }
    const bool lacks_host = rc == KL_E_UNSUPPORTED && plan->uses & KL_USES_STATEMENTS;
    kl__write_deinit(&write);
    kl_arena_reset(&w->scratch);
    if (lacks_host) {
        kl_err_clear(err);
        kl_fail(err, rc, "cannot rewrite the existing rows of table %s with a function that uses tables or sequences",
            x->table->qualified.ptr);
        kl_err_hint(err, "Add a column without a default, fill it with UPDATE, and then set its default.");
        return rc;
    }
    if (is_other_user && rc != KL_OK && rc != KL_E_CANCELLED && rc != KL_E_TIMEOUT && rc != KL_E_LOCKED) {
        /* Replace the original error, because it may quote values from another user's row. */
        kl_err_clear(err);
        return kl_fail(
            err, rc, "cannot compute the new value for a row of another user in table \"%s\"", x->table->qualified.ptr);
    }
    return rc;
}

/* Runs UPDATE ... SET `assignments` on every partition. `assignments` is NULL if allocating it failed. */
static enum kl_rc update(struct rewrite *x, const char *assignments, struct kl_err *err) {
    const struct kl_session session = session_of(x, x->ddl->stmt->session.user);
    KL_TRY_ALLOC(assignments != NULL, err);
    const char *sql = kl_arena_printf(x->ddl->run->request->arena, "UPDATE \"%s\".\"%s\" SET %s WHERE TRUE",
        x->table->ns, x->table->name, assignments);
    KL_TRY_ALLOC(sql != NULL, err);

    /* Filling a new column is an ordinary change in the history, whose actor is the statement's user. */
    const struct kl__stmt *s = x->ddl->stmt;
    if (s->bound.plan->alter->op != KL_ALTER_ADD) {
        KL_TRY(kl__journal_mark_rewrite(kl__writer_current(), &s->session, x->table->id, err));
    } else if (kl__keeps_history(x->table, &s->session)) {
        KL_TRY(kl__journal_begin(kl__writer_current(), &s->session, err));
    }

    KL_TRY(bind_update(x, &session, sql, err));
    skip_checks(x, x->update.plan);
    x->reader = kl__prefetcher_new(x->ddl->run->engine, x->table->id, kl__workspace_snapshot(x->ddl->ws));
    const enum kl_rc rc = kl__ddl_each_partition(x->ddl, x->table->id, update_partition, x, err);
    kl__prefetcher_free(x->reader);
    kl__quota_survey_deinit(&x->quotas);
    kl_bound_release(&x->update);
    return rc;
}

/* ---- the two forms ---- */

/* Fails if a topic publishes the table's updates, because its consumers would receive the intermediate states of the
 * rows. */
static enum kl_rc reject_topic_source(const struct kl_table *t, struct kl_err *err) {
    const struct kl_cat *cat = kl__writer_current()->cat;
    for (size_t i = 0; i < kl_cat_n_topics(cat); i++) {
        const struct kl_topic *topic = kl_cat_topic_at(cat, i);
        for (size_t k = 0; k < topic->n_sources; k++) {
            if (topic->sources[k].table_id == t->id && topic->sources[k].op == KL_CHANGE_UPDATE) {
                kl_fail(err, KL_E_EXEC,
                    "cannot change a column type with USING, which updates every row twice, while topic \"%s\" "
                    "publishes the updates of table \"%s\"",
                    topic->qualified.ptr, t->qualified.ptr);
                kl_err_hint(
                    err, "Run ALTER TOPIC %s DROP SOURCE %s ON UPDATE first.", topic->qualified.ptr, t->qualified.ptr);
                return KL_E_EXEC;
            }
        }
    }
    return KL_OK;
}

/* Casts the constant default of the old column c in the session's time zone, because the catalog casts it in UTC. */
static enum kl_rc convert_default(
    struct rewrite *x, const struct kl_column *c, const struct kl_alter *a, struct kl_err *err) {
    struct kl_time_settings time = x->ddl->stmt->bound.plan->time;
    struct kl_alter set = {.op = KL_ALTER_SET_DEFAULT, .column = a->column, .def = c->def};
    if (c->def.kind != KL_DEFAULT_LITERAL || kl_time_affects(time, c->type) == kl_time_affects(time, a->type)) {
        return KL_OK;
    }
    KL_TRY(
        kl_val_cast_in(time, &c->def.value, a->type, KL_CAST_ASSIGN, x->ddl->run->request->arena, &set.def.value, err));
    return alter(x, set);
}

/* Returns true if USING has the same result when the column already has its new type. */
static bool can_update_in_place(struct kl_type from, struct kl_type to) {
    if (kl_type_is_bpchar(from) || kl_type_is_bpchar(to)) {
        return kl_type_identical(from, to);
    }
    return kl_type_same(from, to) && kl_user_type_same(from.labels, to.labels) && from.id != KL_T_DECIMAL &&
           from.id != KL_T_EMBEDDING;
}

/* Runs ALTER COLUMN ... TYPE ... USING, either in place or through a temporary column. */
static enum kl_rc change_type(struct rewrite *x, const struct kl_alter *a, struct kl_slice using, struct kl_err *err) {
    struct kl_arena *arena = x->ddl->run->request->arena;
    const struct kl_column *c = &x->table->cols[kl_table_col(x->table, a->column)];
    if (can_update_in_place(c->type, a->type)) {
        KL_TRY(alter(x, *a));
        return update(x, kl_arena_printf(arena, "\"%s\" = (%.*s)", c->name, KL_FMT(using)), err);
    }
    const struct kl_column_def temp_column = {.name = KL_S(TEMP_COLUMN), .type = a->type, .nullable = true};
    KL_TRY(reject_topic_source(x->table, err));
    if (c->domain != NULL) { /* it may forbid the temporary NULLs */
        KL_TRY(alter(x, (struct kl_alter){.op = KL_ALTER_TYPE, .column = a->column, .type = c->type}));
    }
    KL_TRY(alter(x, (struct kl_alter){.op = KL_ALTER_ADD, .add = temp_column, .missing = kl_val_null(a->type.id)}));
    KL_TRY(alter(x, (struct kl_alter){.op = KL_ALTER_DROP_NOT_NULL, .column = a->column}));
    KL_TRY(
        update(x, kl_arena_printf(arena, "\"" TEMP_COLUMN "\" = (%.*s), \"%s\" = NULL", KL_FMT(using), c->name), err));
    KL_TRY(alter(x, *a));
    KL_TRY(convert_default(x, c, a, err));
    if (!c->nullable) {
        KL_TRY(alter(x, (struct kl_alter){.op = KL_ALTER_SET_NOT_NULL, .column = a->column}));
    }
    KL_TRY(update(x, kl_arena_printf(arena, "\"%s\" = \"" TEMP_COLUMN "\", \"" TEMP_COLUMN "\" = NULL", c->name), err));
    return alter(x, (struct kl_alter){.op = KL_ALTER_DROP, .column = temp_column.name});
}

/* ---- rebuilding keys ---- */

static enum kl_rc check_and_alter(struct rewrite *x, struct kl_alter a, struct kl_err *err) {
    enum kl_rc rc = kl__ddl_check_rows(x->ddl, current_table(x), &a, err);
    err->position = 0;
    KL_TRY(rc);
    return alter(x, a);
}

/* Drops the indexes and CHECK constraints that use a column of x->table. */
static enum kl_rc drop_dependents(struct rewrite *x, const struct kl_column *c) {
    const struct kl_table *t = x->table;
    size_t n = t->n_indexes + t->n_checks;
    kl_autofree struct kl_slice *names = kl_xcalloc(n + 1, sizeof(*names));
    for (size_t i = 0; i < t->n_indexes; i++) {
        names[i] = kl_slice_str(kl_sql_index_reads_column(t, &t->indexes[i], c) ? t->indexes[i].name : "");
    }
    for (size_t i = 0; i < t->n_checks; i++) {
        names[t->n_indexes + i] = kl_slice_str(kl_sql_reads_column(t, t->checks[i].expr, c) ? t->checks[i].name : "");
    }
    return alter(x, (struct kl_alter){.op = KL_ALTER_DROP_DEPENDENTS, .key = names, .n_key = n});
}

/* Creates x->index again, under a new ID. */
static enum kl_rc create_index_op(struct kl__ddl *d, struct kl_err *err) {
    const struct rewrite *x = d->ctx;
    struct kl_slice cols[KL_INDEX_COLS_MAX];
    const struct kl_index_def def = kl_index_definition(x->table, x->index, cols);
    uint32_t id;
    KL_TRY(kl_cat_create_index(
        d->catalog, kl_slice_str(x->table->ns), kl_slice_str(x->table->name), &def, kl_clock_wall_us(), &id, err));
    return kl__ddl_build_in_transaction(d, x->table->id, id, err);
}

/* Creates the primary key, indexes and CHECK constraints of x->table that the statement has dropped. */
static enum kl_rc restore_dependents(struct rewrite *x, struct kl_err *err) {
    const struct kl_table *t = x->table;
    if (t->n_pk > current_table(x)->n_pk) {
        const struct kl_index_declaration declared = kl_index_declaration(t, NULL);
        struct kl_slice key[KL_PK_COLS_MAX], included[KL_INDEX_PARTS_MAX];
        for (size_t i = 0; i < t->n_pk; i++) {
            key[i] = kl_slice_str(t->cols[t->pk[i]].name);
        }
        KL_TRY(alter(x, (struct kl_alter){.op = KL_ALTER_ADD_KEY,
                            .key = key,
                            .n_key = t->n_pk,
                            .included = kl_index_included(&declared, included),
                            .new_name = kl_slice_str(t->pk_name)}));
        /* Earlier row versions may not have distinct keys of the new type. */
        KL_TRY(kl__journal_mark_rewrite(kl__writer_current(), &x->ddl->stmt->session, t->id, err));
    }
    for (size_t i = 0; i < t->n_indexes; i++) {
        x->index = &t->indexes[i];
        if (kl_table_index(current_table(x), x->index->id) == NULL) {
            kl__ddl_to_writer(x->ddl, create_index_op);
            KL_TRY(x->ddl->rc);
        }
    }
    for (size_t i = 0; i < t->n_checks; i++) {
        const struct kl_alter add = {.op = KL_ALTER_ADD_CHECK,
            .new_name = kl_slice_str(t->checks[i].name),
            .check = kl_slice_str(t->checks[i].expr),
            .not_valid = t->checks[i].not_valid};
        if (kl_table_check(current_table(x), add.new_name) == NULL) {
            KL_TRY(check_and_alter(x, add, err));
        }
    }
    return KL_OK;
}

/* Fails if an index on the column is being built, because replacing the index would abort that build. An index that
 * this transaction has created is not in the committed catalog, and its build has not started. */
static enum kl_rc reject_running_build(const struct rewrite *x, const struct kl_column *c, struct kl_err *err) {
    struct kl_cat *cat = kl_catalog_acquire(x->ddl->run->engine->options.catalog);
    const struct kl_table *committed = kl_cat_table_by_id(cat, x->table->id);
    enum kl_rc rc = KL_OK;
    for (size_t i = 0; rc == KL_OK && committed != NULL && i < x->table->n_indexes; i++) {
        const struct kl_index *ix = &x->table->indexes[i];
        if (ix->state == KL_INDEX_BUILDING && kl_sql_index_reads_column(x->table, ix, c) &&
            kl_table_index(committed, ix->id) != NULL) {
            rc = kl_fail_state(err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE,
                "column \"%s\" cannot change its type while index \"%s\" is being built", c->name, ix->name);
            kl_err_hint(err, "Wait until system.indexes shows the index as ready, or drop it.");
        }
    }
    kl_cat_release(cat);
    return rc;
}

/* Fails if the table has an ENCRYPTED column, whose values could not be decrypted under another primary key. */
static enum kl_rc reject_encrypted(const struct kl_table *t, struct kl_err *err) {
    for (size_t i = 0; i < t->n_cols; i++) {
        if (t->cols[i].type.id == KL_T_ENCRYPTED) {
            kl_fail(err, KL_E_EXEC,
                "cannot convert the primary key, because the values of column \"%s\" are encrypted for it",
                t->cols[i].name);
            kl_err_hint(err, "Create a new table, and let each client copy its rows.");
            return KL_E_EXEC;
        }
    }
    return KL_OK;
}

/* Runs ALTER COLUMN ... TYPE, where `using` may be empty. Fails if a foreign key references a key to be rebuilt. */
static enum kl_rc change_type_and_keys(
    struct rewrite *x, const struct kl_alter *a, struct kl_slice using, struct kl_err *err) {
    if (current_table(x) != x->table) {
        return KL_E_STALE_PLAN; /* the indexes have changed */
    }
    const struct kl_column *c = &x->table->cols[kl_table_col(x->table, a->column)];
    KL_TRY(reject_running_build(x, c, err));
    KL_TRY(drop_dependents(x, c));
    /* A cast between integers preserves the values, so the primary key and the foreign keys to it can stay. */
    bool keeps_values = using.len == 0 && kl_type_is_integer(c->type.id) && kl_type_is_integer(a->type.id);
    if (c->pk_pos > 0 && !keeps_values) {
        KL_TRY(reject_encrypted(x->table, err));
        KL_TRY(alter(x, (struct kl_alter){.op = KL_ALTER_DROP_KEY}));
    }
    if (using.len > 0) {
        struct kl_alter conversion = *a; /* the catalog records the expression for restores */
        conversion.def = (struct kl_default){.kind = KL_DEFAULT_GENERATED, .value = kl_val_text(using)};
        KL_TRY(change_type(x, &conversion, using, err));
        KL_TRY(kl__workspace_check_overwrite(x->ddl->ws, x->table->id, err));
    } else {
        KL_TRY(check_and_alter(x, *a, err));
    }
    return restore_dependents(x, err);
}

/* ---- the statement ---- */

static enum kl_rc end_op(struct kl__ddl *d, struct kl_err *err) {
    const struct rewrite *x = d->ctx;
    KL_TRY(kl__ddl_check_expressions(d, kl_slice_str(x->table->ns), kl_slice_str(x->table->name), err));
    return kl__ddl_audit(d, d->stmt->bound.plan->alter->op == KL_ALTER_ADD ? "ADD COLUMN" : "ALTER COLUMN TYPE");
}

/* Runs the steps of the statement, and then checks the definitions that depend on the table. */
static enum kl_rc run_steps(struct rewrite *x, struct kl_err *err) {
    struct kl__ddl *d = x->ddl;
    const struct kl_plan *p = d->stmt->bound.plan;
    const struct kl_alter *a = p->alter;
    if (a->op == KL_ALTER_TYPE) {
        KL_TRY(kl__ddl_check_type_change(d, err));
        KL_TRY(change_type_and_keys(x, a, p->text, err));
    } else if (p->if_not_exists && kl_table_col(x->table, a->add.name) >= 0) {
        kl__ddl_set_notice(
            d, "Table %s unchanged: column %.*s already exists", x->table->qualified.ptr, KL_FMT(a->add.name));
        return KL_OK;
    } else {
        KL_TRY(alter(x, *a));
        KL_TRY(update(x, kl_arena_printf(d->run->request->arena, "\"%.*s\" = DEFAULT", KL_FMT(a->add.name)), err));
    }

    kl__ddl_set_message(d, "Table %s altered successfully: column %.*s was written for every row",
        x->table->qualified.ptr, KL_FMT(a->op == KL_ALTER_ADD ? a->add.name : a->column));
    kl__ddl_to_writer(d, end_op);
    return d->rc;
}

enum kl_rc kl__ddl_rewrite(struct kl__ddl *d, struct kl_err *err) {
    struct rewrite x = {.ddl = d, .table = d->stmt->bound.plan->table};
    d->ctx = &x;
    return run_steps(&x, err);
}
