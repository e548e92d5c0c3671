/* Implements backfill.h. */
#include "request/backfill.h"

#include "catalog/user_type.h"
#include "auth/directory.h"
#include "request/migration.h"
#include "request/validation.h"
#include "request/write_reach.h"
#include "sql/exec/notices.h"
#include "sql/expr/node.h"
#include "sql/plan/dismiss_backfill.h"
#include "sql/exec/exec.h"
#include "sql/plan/step.h"
#include "sql/settings/settings.h"
#include "storage/jobs/backfill_record.h"
#include "storage/scan/scan.h"
#include "storage/writer/replicate.h"
#include "storage/writer/locks.h"
#include "txn/open.h"

#include <stdlib.h>

#define PROBED_ACCOUNTS 1000 /* well within the limit of kl__table_probe_other_users */
#define HASH_FACTOR 0x9e3779b97f4a7c15ULL
#define AUTO_BACKFILLS __attribute__((cleanup(kl__backfills_deinit))) struct kl__backfills

static bool is_user_table(const struct kl_table *t) {
    return t != NULL && t->type == KL_TABLE_USER && kl_temporary_number(kl_slice_str(t->ns)) == 0;
}

/* ---- the columns that a statement reads ---- */

static void add_column(struct kl__backfills *list, const struct kl_table *t, uint64_t column) {
    kl__backfills_add(list, (struct kl__backfill){.table = t->id, .column = column});
}

static void add_expression(struct kl__backfills *list, const struct kl_table *t, const struct kl_expr *e) {
    if (e != NULL && e->kind == KL_EXPR_KIND_SLOT && e->index < t->n_cols) {
        add_column(list, t, t->cols[e->index].id);
    }
    for (uint32_t i = 0; e != NULL && i < e->n_args; i++) {
        add_expression(list, t, e->args[i]);
    }
}

static void add_scan(
    struct kl__backfills *list, const char *to, const struct kl_table *t, const int16_t *slots, size_t n) {
    if (!is_user_table(t)) {
        return;
    }
    add_column(list, t, strcmp(t->ns, to) != 0 ? KL__BACKFILL_EXPORTED : KL__BACKFILL_TABLE);
    for (size_t i = 0; i < n; i++) {
        if (slots[i] >= 0) {
            add_column(list, t, t->cols[slots[i]].id);
        }
    }
}

/* Adds the scans of a query whose rows are written to the namespace `to`, which is empty for COPY. */
static void add_query(struct kl__backfills *list, const char *to, const struct kl_plan *query) {
    if (query->select->n_steps == 0) {
        add_scan(list, to, query->table, query->select->slots, query->select->n_slots);
    }
    for (size_t i = 0; i < query->n_steps; i++) {
        add_scan(list, to, query->steps[i]->table, query->steps[i]->slots, query->steps[i]->n_slots);
    }
}

/* Adds the target of an UPDATE or DELETE without a source query. A write by primary key is an application's ordinary
 * work, unless it computes one column from another. */
static void add_target(struct kl__backfills *list, const struct kl_plan *p) {
    const struct kl_table *t = p->table;
    bool copies = false;
    KL_ASSERT(list->n == 0);
    for (size_t i = 0; i < p->dml->n_set; i++) {
        size_t k = list->n;
        add_expression(list, t, p->dml->set_exprs[i]);
        for (; k < list->n; k++) {
            copies |= list->items[k].column != t->cols[p->dml->set_cols[i]].id;
        }
    }
    if (p->access.pk != NULL && !copies) {
        list->n = 0;
        return;
    }

    add_column(list, t, KL__BACKFILL_TABLE);
    add_expression(list, t, p->dml->filter);
    for (size_t i = 0; i < p->write->n_returning; i++) {
        add_expression(list, t, p->write->returning[i]);
    }
}

/* Returns a hash that can be stored, because it is the same in every process. */
static uint64_t hash_name(const char *name) {
    uint64_t hash = 0;
    for (; *name != '\0'; name++) {
        hash = (hash + (uint8_t)*name) * HASH_FACTOR;
        hash ^= hash >> 29;
    }
    return hash;
}

/* Identifies a backfill by its target and its assigned columns, so that a repetition can have other conditions. It uses
 * their names, because a restore or a repeated CREATE TABLE assigns other ids. */
static uint64_t fingerprint_of(const struct kl_plan *p) {
    if (!kl_plan_is_dml(p)) {
        return 1;
    }
    uint64_t sum = hash_name(p->table->qualified.ptr) + (p->kind == KL_PLAN_DELETE ? 2 : 0);
    for (size_t i = 0; p->kind == KL_PLAN_UPDATE && i < p->dml->n_set; i++) {
        sum += hash_name(p->table->cols[p->dml->set_cols[i]].name);
    }
    return sum | 1;
}

/* Lists the USER tables and their columns that a write or an export reads. Entries can repeat. */
static void list_sources(const struct kl_plan *p, int64_t job, struct kl__backfills *list) {
    if (!kl_plan_is_dml(p)) {
        add_query(list, "", p->kind == KL_PLAN_COPY_TO ? p->query : p);
    } else if (p->write->query != NULL) {
        add_query(list, p->table->ns, p->write->query);
    } else if (p->kind != KL_PLAN_INSERT && is_user_table(p->table)) {
        add_target(list, p);
    }

    for (size_t i = 0; i < list->n; i++) {
        struct kl__backfill *b = &list->items[i];
        b->fingerprint = i == 0 ? fingerprint_of(p) : b[-1].fingerprint;
        b->job = job;
    }
}

/* Returns true for a write or COPY TO. COPY TO STDOUT reaches the engine as a query that must be complete. */
static bool writes_or_exports(const struct kl__run *r, const struct kl_plan *p) {
    return kl_plan_is_dml(p) || p->kind == KL_PLAN_COPY_TO ||
           (p->kind == KL_PLAN_SELECT && r->request->session.connection != NULL && r->mark == KL__MARK_COMPLETE &&
               !kl_session_is_dump(&r->request->session));
}

/* ---- statements on one partition ---- */

bool kl__has_chosen_users(const struct kl_session *session) {
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    struct kl_slice value;
    return session->connection != NULL &&
           kl_settings_get(session->connection->settings, KL_S("kalam.users"), &arena, &value, NULL) == KL_OK &&
           !kl_slice_eq_str(value, "default");
}

bool kl__backfill_may_be_partial(const struct kl__run *r, const struct kl_plan *p) {
    if (r->request->session.role <= KL_ROLE_USER || r->current >= r->n_stmts || !writes_or_exports(r, p)) {
        return false;
    }
    const struct kl__stmt *s = &r->stmts[r->current];
    bool names_users = s->all_users || s->inner.ptr != s->text.text.ptr || r->request->role.len > 0;
    if (names_users || r->request->commit_hook != NULL || !kl__may_block_others(&r->request->session)) {
        return false;
    }

    AUTO_BACKFILLS list = {0};
    list_sources(p, 0, &list);
    return list.n > 0 && !kl__has_chosen_users(&s->session);
}

/* Returns true if other users may have rows in the table. A routine can run many writes, so the thread remembers the
 * last result until the client's statement ends. */
static bool may_have_other_users(const struct kl__run *r, struct kl_table *t) {
    static _Thread_local struct {
        const struct kl__run *run;
        int64_t statement_us;
        uint32_t table;
        bool found;
    } last;
    if (last.run != r || last.statement_us != r->ctx.statement_us || last.table != t->id) {
        last.run = r;
        last.statement_us = r->ctx.statement_us;
        last.table = t->id;

        /* The probe covers only this group's first users. Assuming the worst is safe, because a drop searches again. */
        struct kl_directory_counts counts;
        last.found =
            kl__has_other_groups(r->engine) || kl_directory_count(r->engine->options.store, &counts, NULL) != KL_OK ||
            counts.accounts >= PROBED_ACCOUNTS || kl__table_probe_other_users(r->engine, t, r->request->session.user);
    }
    return last.found;
}

/* Raises the notice, unless the statement already has it. */
static void add_notice(struct kl__run *r, const struct kl_table *t) {
    kl_autofree char *message =
        kl_xprintf("%s is a USER table, so the statement uses only your own rows", t->qualified.ptr);
    struct kl_reader entries;
    kl_reader_init(&entries, kl_buf_view(&r->ctx.notices->entries));
    for (struct kl_notice earlier; kl_notices_next(&entries, &earlier);) {
        if (earlier.statement == r->ctx.notices->statement && kl_slice_eq_str(earlier.message, message)) {
            return;
        }
    }
    const struct kl_notice notice = {.severity = KL_SEVERITY_NOTICE,
        .sqlstate = KL_S("00000"),
        .message = kl_slice_str(message),
        .hint = KL_S("Use EXECUTE AS ALL USERS for all rows, or EXECUTE AS USER for one user's rows.")};
    kl_notices_add(r->ctx.notices, &notice);
}

enum kl_rc kl__backfill_note(struct kl__run *r, const struct kl_plan *p, struct kl_err *err) {
    if (!kl__backfill_may_be_partial(r, p)) {
        return KL_OK;
    }
    if (!kl__run_may_wait(r)) {
        return KL_E_NEEDS_POOL;
    }

    AUTO_BACKFILLS sources = {0}, partial = {0};
    list_sources(p, 0, &sources);
    struct kl_cat *cat = kl_catalog_acquire(r->engine->options.catalog);
    for (size_t i = 0; i < sources.n; i++) {
        struct kl_table *t = kl_cat_table_by_id(cat, sources.items[i].table);
        if (t != NULL && may_have_other_users(r, t)) {
            kl__backfills_add(&partial, sources.items[i]);
            add_notice(r, t);
        }
    }
    kl_cat_release(cat);
    return kl__backfills_store(r->engine, &partial, err);
}

/* ---- statements over all users ---- */

enum kl_rc kl__backfill_begin_job(struct kl_engine *e, const struct kl_plan *p, int64_t number, struct kl_err *err) {
    AUTO_BACKFILLS list = {0};
    list_sources(p, number, &list);
    return kl__backfills_store(e, &list, err);
}

/* Returns true if the open transaction, if any, has run the backfill for all users. */
static bool is_repeated(const struct kl__open_txn *t, const struct kl__backfill *b) {
    for (size_t i = 0; t != NULL && i < t->uses.n; i++) {
        if (t->uses.list[i].table == b->table && t->uses.list[i].fingerprint == b->fingerprint) {
            return true;
        }
    }
    return false;
}

void kl__backfill_prepare_commit(struct kl__run *r) {
    const struct kl__table_uses *uses = &r->open->uses;
    struct kl__backfills list = {0};
    for (size_t i = 0; i < uses->n; i++) {
        if (uses->list[i].kind != KL__USE_BACKFILL) {
            continue;
        }
        if (list.items == NULL &&
            (list.items = KL_ARENA_ARRAY(r->request->arena, struct kl__backfill, uses->n)) == NULL) {
            break; /* the records remain, which is safe */
        }
        list.items[list.n++] =
            (struct kl__backfill){.table = uses->list[i].table, .fingerprint = uses->list[i].fingerprint};
    }
    r->committing_backfills = list.n > 0 ? KL_ARENA_NEW(r->request->arena, struct kl__backfills) : NULL;
    if (r->committing_backfills != NULL) {
        *r->committing_backfills = list;
    }
}

/* Lists the backfills over all users that have just ended. Returns true if they have succeeded without a rollback. */
static bool list_ended(const struct kl__run *r, struct kl__backfills *list) {
    size_t first_step = r->current - r->stmts[r->current].step_index;
    size_t from = r->open != NULL ? first_step : KL_MIN(r->n_final, first_step);
    bool has_succeeded = r->rc == KL_OK, is_alone = r->open == NULL && from == r->current;
    for (const struct kl__stmt *s = &r->stmts[from]; s <= &r->stmts[r->current]; s++) {
        if (!s->is_bound || s->bound.explain != KL_EXPLAIN_NONE) {
            continue;
        }
        const struct kl_plan *p = s->bound.plan;
        has_succeeded &= p->kind != KL_PLAN_ROLLBACK && p->kind != KL_PLAN_ROLLBACK_TO;
        if (!s->all_users || !(is_alone ? writes_or_exports(r, p) : kl_plan_is_dml(p))) {
            continue;
        }
        if (is_alone && kl__has_other_groups(r->engine) && kl__write_reach(s) == KL__REACH_ALL) {
            continue; /* its job manages the records */
        }
        AUTO_BACKFILLS sources = {0};
        list_sources(p, 0, &sources);
        for (size_t i = 0; i < sources.n; i++) {
            kl__backfills_add(list, sources.items[i]);
        }
    }
    return has_succeeded;
}

bool kl__backfill_has_ended(const struct kl__run *r) {
    if (r->request->session.role <= KL_ROLE_USER || r->current >= r->n_stmts || r->rc == KL_E_WRONG_GROUP ||
        r->engine->follows || kl__user_batch_of(r->request) != NULL) {
        return false;
    }
    AUTO_BACKFILLS list = {0};
    list_ended(r, &list);
    return list.n > 0 || r->committing_backfills != NULL;
}

enum kl_rc kl__backfill_end(struct kl__run *r, struct kl_err *err) {
    const struct kl__backfills *committing = r->committing_backfills;
    r->committing_backfills = NULL;
    if (committing != NULL && r->open == NULL) {
        return r->rc == KL_OK ? kl__backfills_delete(r->engine, committing, &r->ctx.until, err) : KL_OK;
    }

    AUTO_BACKFILLS list = {0};
    bool has_succeeded = list_ended(r, &list);
    if (has_succeeded && r->open == NULL) {
        return kl__backfills_delete(r->engine, &list, &r->ctx.until, err);
    }

    /* Until the commit, the records apply to all other transactions. */
    for (size_t i = 0; has_succeeded && i < list.n; i++) {
        struct kl__table_uses *uses = &r->open->uses;
        const struct kl__backfill *b = &list.items[i];
        if (!is_repeated(r->open, b)) {
            KL_GROW(uses->list, uses->cap, uses->n + 1);
            uses->list[uses->n++] =
                (struct kl__table_use){.table = b->table, .kind = KL__USE_BACKFILL, .fingerprint = b->fingerprint};
        }
    }
    return kl__backfills_store(r->engine, &list, err);
}

/* ---- drops ---- */

/* Returns true if the statement drops a column, other than with its table. */
static bool drops_column(const struct kl_plan *p, const struct kl_table *t, const struct kl_column *c) {
    const struct kl_user_type *type = kl_column_user_type(c);
    switch (p->kind) {
    case KL_PLAN_ALTER_TABLE:
        return p->table->id == t->id && kl_table_col(t, p->alter->column) == c - t->cols;
    case KL_PLAN_DROP_TYPE:
        return type != NULL && kl_slice_ieq_str(p->type_change->ns, type->ns) &&
               kl_slice_ieq_str(p->type_change->name, type->name);
    case KL_PLAN_DROP_NAMESPACE:
        return type != NULL && kl_slice_ieq_str(p->name, type->ns) && !kl_slice_eq_str(p->name, t->ns);
    default:
        return false;
    }
}

/* Returns true if the statement drops what a record of table t protects. A namespace can be dropped unless rows were
 * copied out of it. */
static bool drops_source(const struct kl_plan *p, const struct kl_table *t, uint64_t column) {
    for (size_t i = 0; i < t->n_cols; i++) {
        if (t->cols[i].id == column) {
            return drops_column(p, t, &t->cols[i]);
        }
    }
    if (p->kind == KL_PLAN_DROP_NAMESPACE) {
        return column == KL__BACKFILL_EXPORTED && kl_slice_eq_str(p->name, t->ns);
    }
    return p->kind == KL_PLAN_DROP_TABLE && p->table->id == t->id;
}

bool kl__backfill_concerns(const struct kl_plan *p) {
    if (p->kind == KL_PLAN_DROP_TABLE || p->kind == KL_PLAN_ALTER_TABLE) {
        return is_user_table(p->table) &&
               (p->kind == KL_PLAN_DROP_TABLE || p->alter->op == KL_ALTER_DROP || kl_plan_dismisses_backfill(p));
    }
    return (p->kind == KL_PLAN_DROP_NAMESPACE && !p->only_empty) || (p->kind == KL_PLAN_DROP_TYPE && p->cascade);
}

/* Fails because of a record, unless only the caller has rows left in its table. */
static enum kl_rc reject_drop(struct kl__run *r, const struct kl_table *t, int64_t job, struct kl_err *err) {
    char bytes[8];
    struct kl_buf table = kl_buf_on(bytes, sizeof(bytes));
    kl_buf_le32(&table, t->id);
    enum kl_rc rc = kl__run_task(r, &kl__other_users_task, r->request->session.user, kl_buf_view(&table), err);
    if (rc != KL_E_EXISTS) {
        return rc;
    }

    bool is_running = job != 0 && kl__all_users_job_is_active(r->engine, job);
    kl_fail_state(err, KL_E_UNSUPPORTED, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE,
        "cannot drop data of USER table %s, because %s", t->qualified.ptr,
        is_running ? "an unfinished write over all users uses it"
                   : "a backfill that read it has not covered all users");
    if (is_running) {
        kl_err_hint(err, "Wait until system.jobs shows its job as completed.");
    } else {
        kl_err_hint(err,
            "Repeat the statement as EXECUTE AS ALL USERS (...). To drop the data anyway, first "
            "run ALTER TABLE %s DISMISS BACKFILL.",
            t->qualified.ptr);
    }
    return KL_E_UNSUPPORTED; /* no exception handler catches this code */
}

enum kl_rc kl__backfill_check(struct kl__run *r, const struct kl_plan *p, struct kl_err *err) {
    if (!kl__backfill_concerns(p)) {
        return KL_OK;
    }
    if (r->engine->follows) {
        return kl__fail_not_leader(r->engine, err);
    }
    AUTO_BACKFILLS list = {0};
    if (kl_plan_dismisses_backfill(p)) {
        add_column(&list, p->table, 0);
        return kl__backfills_delete(r->engine, &list, &r->ctx.until, err);
    }

    KL_TRY(kl__backfills_load(r->engine, &r->ctx.until, &list, err));
    struct kl_cat *cat = kl_catalog_acquire(kl__run_catalog(r));
    const struct kl_table *checked = NULL;
    enum kl_rc rc = KL_OK;
    for (size_t i = 0; rc == KL_OK && i < list.n; i++) {
        const struct kl_table *t = kl_cat_table_by_id(cat, list.items[i].table);
        if (t != NULL && t != checked && drops_source(p, t, list.items[i].column) &&
            !is_repeated(r->open, &list.items[i])) {
            rc = reject_drop(r, t, list.items[i].job, err);
            checked = t;
        }
    }
    kl_cat_release(cat);
    return rc;
}
