/* A record names one column that a statement has read. Only the plan shows which columns those are, so a statement
 * whose triggers or functions may read others has a second record for every column. That record includes a hash of
 * their definitions, so only a repetition that runs the same code releases it. If that code reads a table or
 * a setting, a repetition may copy nothing, so only DISMISS BACKFILL releases it. */
#include "request/migration/backfill.h"

#include "auth/directory.h"
#include "catalog/foreign_key.h"
#include "catalog/routine.h"
#include "catalog/user_type.h"
#include "request/do_block.h"
#include "request/groups/validation.h"
#include "request/migration/backfill_fingerprint.h"
#include "request/migration/migration.h"
#include "request/steps.h"
#include "request/write_reach.h"
#include "sql/exec/exec.h"
#include "sql/exec/notices.h"
#include "sql/exec/routine.h"
#include "sql/expr/node.h"
#include "sql/plan/dismiss_backfill.h"
#include "sql/plan/merge.h"
#include "sql/plan/step.h"
#include "sql/settings/settings.h"
#include "sql/statement/calls.h"
#include "storage/jobs/backfill_record.h"
#include "storage/scan/scan.h"
#include "storage/writer/locks/locks.h"
#include "storage/writer/locks/mirror.h"
#include "storage/writer/replicate.h"
#include "txn/open.h"

#include <stdlib.h>

#define PROBED_ACCOUNTS 1000 /* well within the limit of kl__table_probe_other_users */
#define AUTO_BACKFILLS __attribute__((cleanup(kl__backfills_deinit))) struct kl__backfills

static bool is_user_table(const struct kl_table *t) {
    return t != NULL && t->type == KL_TABLE_USER && kl_temporary_number(kl_slice_str(t->ns)) == 0;
}

/* ---- the columns that a statement reads ---- */

static void add_column(struct kl__backfills *list, const struct kl_table *t, uint64_t column) {
    kl__backfills_add(list, (struct kl__backfill){.table = t->id, .column = column});
}

/* Adds the column at index `col`. A generated column changes with its inputs, which may be any of the others. */
static void add_source(struct kl__backfills *list, const struct kl_table *t, size_t col) {
    for (size_t i = 0; i < t->n_cols; i++) {
        if (i == col || t->cols[col].def.kind == KL_DEFAULT_GENERATED) {
            add_column(list, t, t->cols[i].id);
        }
    }
}

static void add_expression(struct kl__backfills *list, const struct kl_table *t, const struct kl_expr *e) {
    if (e != NULL && e->kind == KL_EXPR_KIND_SLOT && e->index < t->n_cols) {
        add_source(list, t, e->index);
    }
    for (uint32_t i = 0; e != NULL && i < e->n_args; i++) {
        add_expression(list, t, e->args[i]);
    }
}

/* A table, and the kinds of its triggers that a statement can fire. */
struct firing {
    const struct kl_table *table;
    unsigned events;
};

static bool fires_trigger(struct firing x) {
    for (size_t i = 0; i < x.table->n_triggers; i++) {
        if (x.table->triggers[i].type & x.events && !x.table->triggers[i].is_disabled) {
            return true;
        }
    }
    return false;
}

/* Returns the events that a foreign key causes in its own table, after these events in the referenced table. */
static unsigned action_events(const struct kl_key_rules *rules, unsigned events) {
    unsigned caused = events & KL_TRIGGER_UPDATE && rules->on_update >= KL_KEY_CASCADE ? KL_TRIGGER_UPDATE : 0;
    if (events & KL_TRIGGER_DELETE && rules->on_delete >= KL_KEY_CASCADE) {
        caused |= rules->on_delete == KL_KEY_CASCADE ? KL_TRIGGER_DELETE : KL_TRIGGER_UPDATE;
    }
    return caused;
}

/* Returns the trigger events of a write. */
static unsigned events_of(enum kl_plan_kind kind) {
    if (kind == KL_PLAN_INSERT) {
        return KL_TRIGGER_INSERT;
    }
    return kind == KL_PLAN_DELETE ? KL_TRIGGER_DELETE : KL_TRIGGER_UPDATE;
}

/* Returns the events that a write causes in its target. */
static unsigned target_events(const struct kl_plan *p) {
    if (p->kind != KL_PLAN_MERGE) {
        bool is_upsert = p->kind == KL_PLAN_INSERT && p->insert->conflict != NULL && p->insert->conflict->update;
        return events_of(p->kind) | (is_upsert ? KL_TRIGGER_UPDATE : 0);
    }
    unsigned events = 0;
    for (size_t i = 0; i < p->merge->n_actions; i++) {
        events |= p->merge->actions[i].does_nothing ? 0 : events_of(p->merge->actions[i].kind);
    }
    return events;
}

/* Lists the target of a write, and then the tables that its foreign key actions reach. Returns their number. The caller
 * frees *ret. */
static size_t list_firings(const struct kl_cat *cat, const struct kl_plan *p, struct firing **ret) {
    struct firing *queue = NULL;
    size_t n = 0, cap = 0;
    KL_GROW(queue, cap, 1);
    queue[n++] = (struct firing){.table = p->table, .events = target_events(p)};
    for (size_t i = 0; i < n; i++) {
        for (struct kl_referencing x = {0}; kl_cat_next_referencing(cat, queue[i].table, &x);) {
            unsigned caused = action_events(&x.key->rules, queue[i].events);
            for (size_t k = 0; k < n; k++) { /* the keys can form a cycle */
                caused &= queue[k].table->id == x.child->id ? ~queue[k].events : ~0u;
            }
            if (caused != 0) {
                KL_GROW(queue, cap, n + 1);
                queue[n++] = (struct firing){.table = x.child, .events = caused};
            }
        }
    }
    *ret = queue;
    return n;
}

/* Returns true if a write fires a trigger in any of those tables. Adds the USER tables whose existing rows the triggers
 * receive. */
static bool add_fired_tables(struct kl__backfills *list, const struct kl_cat *cat, const struct kl_plan *p) {
    kl_autofree struct firing *firings = NULL;
    bool fires = false;
    for (size_t i = 0, n = list_firings(cat, p, &firings); i < n; i++) {
        const struct firing on_old_rows = {.table = firings[i].table, .events = firings[i].events & ~KL_TRIGGER_INSERT};
        fires |= fires_trigger(firings[i]);
        if (is_user_table(firings[i].table) && fires_trigger(on_old_rows)) {
            add_column(list, firings[i].table, KL__BACKFILL_TABLE);
        }
    }
    return fires;
}

/* Removes the entries of one column, starting at position `from`. */
static void remove_column(struct kl__backfills *list, size_t from, uint64_t column) {
    for (size_t i = list->n; i-- > from;) {
        if (list->items[i].column == column) {
            list->items[i] = list->items[--list->n];
        }
    }
}

/* Adds the columns from which ON CONFLICT DO UPDATE computes other columns. */
static void add_conflict(struct kl__backfills *list, const struct kl_table *t, const struct kl_plan_conflict *c) {
    for (size_t i = 0; c != NULL && i < c->n_set; i++) {
        size_t from = list->n;
        add_expression(list, t, c->set_exprs[i]);
        remove_column(list, from, t->cols[c->set_cols[i]].id);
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
            add_source(list, t, (size_t)slots[i]);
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
    size_t from = list->n;
    add_expression(list, t, p->dml->filter);
    for (size_t i = 0; i < p->dml->n_set; i++) { /* a repetition need not skip the rows that are already filled */
        remove_column(list, from, t->cols[p->dml->set_cols[i]].id);
    }
    for (size_t i = 0; i < p->write->n_returning; i++) {
        add_expression(list, t, p->write->returning[i]);
    }
}

/* Lists the USER tables that the plan of a write or an export reads, and their columns. Entries can repeat. */
static void list_read_columns(const struct kl_plan *p, struct kl__backfills *list) {
    if (!kl_plan_is_dml(p)) {
        bool stays = p->kind == KL_PLAN_CREATE_TABLE_AS && p->query->table != NULL &&
                     kl_slice_eq_str(p->create->ns, p->query->table->ns);
        add_query(list, stays ? p->query->table->ns : "", p->kind != KL_PLAN_SELECT ? p->query : p);
    } else if (p->write->query != NULL) {
        add_query(list, p->table->ns, p->write->query);
    } else if (p->kind != KL_PLAN_INSERT && is_user_table(p->table)) {
        add_target(list, p);
    }
    if (p->kind == KL_PLAN_INSERT && is_user_table(p->table)) {
        size_t n = list->n;
        add_conflict(list, p->table, p->insert->conflict);
        if (list->n > n) {
            add_column(list, p->table, KL__BACKFILL_TABLE);
        }
    }
}

/* Adds a column's name to a hash of code, because the code reads the column by that name. */
static uint64_t name_code(uint64_t code, const struct kl_column *c) {
    return ((code ^ kl__backfill_hash(kl_slice_str(c->name))) & KL__BACKFILL_CODE_MASK) | KL__BACKFILL_HAS_CODE;
}

/* Adds the entries that protect the columns from the triggers and functions of a plan, whose own entries are listed. */
static void add_code(struct kl__backfills *list, const struct kl__run *r, const struct kl__stmt *s,
    const struct kl_plan *p, bool is_partial) {
    kl_auto_cat *cat = kl_catalog_acquire(kl__run_catalog(r));
    bool fires = kl_plan_is_dml(p) && p->write->fires_triggers && add_fired_tables(list, cat, p);
    bool runs_statements = (p->kind == KL_PLAN_CREATE_TABLE_AS ? p->query : p)->uses & KL_USES_STATEMENTS;

    /* For a statement of a routine, only the text of the client's statement is available, which reaches more code. */
    bool has_text = runs_statements || (s->is_bound && s->bound.plan == p);
    uint64_t code = kl__backfill_code(cat, has_text ? s->inner : KL_S(""), fires ? p->table : NULL, is_partial);
    if (code == 0 && !runs_statements) {
        return;
    }
    code |= KL__BACKFILL_HAS_CODE; /* a default or a check constraint can run statements too */

    /* A function without statements reads only its arguments. For a whole row, the plan lists every column. */
    bool reads_any = fires || runs_statements;
    for (size_t i = 0, n = list->n; i < n; i++) {
        const struct kl__backfill entry = list->items[i];
        const struct kl_table *t = reads_any ? kl_cat_table_by_id(cat, entry.table) : NULL;
        bool is_column = entry.column < KL__BACKFILL_LOST;
        for (size_t k = 0; t != NULL && !is_column && k < t->n_cols; k++) {
            add_column(list, t, name_code(code, &t->cols[k]) | t->cols[k].id);
        }
        if (is_column && fires) { /* a trigger can skip the rows, so it must not release what a plain statement read */
            list->items[i].column |= code;
        } else if (is_column) {
            kl__backfills_add(list, (struct kl__backfill){.table = entry.table, .column = code | entry.column});
        }
    }
}

/* Lists the records of a write or an export that statement `s` runs. Entries can repeat. */
static void list_sources(const struct kl__run *r, const struct kl__stmt *s, const struct kl_plan *p, bool is_partial,
    struct kl__backfills *list) {
    list_read_columns(p, list);
    if (list->n == 0) {
        return;
    }
    add_code(list, r, s, p, is_partial);
    uint64_t fingerprint = kl__backfill_fingerprint(s, p);
    for (size_t i = 0; i < list->n; i++) {
        list->items[i].fingerprint = fingerprint;
    }
}

/* Returns true for a write or COPY TO STDOUT, which reaches the engine as a query with the mark of an export. */
static bool writes_or_exports(const struct kl__run *r, const struct kl_plan *p) {
    return kl_plan_is_dml(p) || (p->kind == KL_PLAN_SELECT && r->request->session.connection != NULL &&
                                    r->mark == KL__MARK_COMPLETE && !kl_session_is_dump(&r->request->session));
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

bool kl__has_implicit_user(const struct kl__run *r) {
    if (r->request->session.role <= KL_ROLE_USER || r->current >= r->n_stmts) {
        return false;
    }
    const struct kl__stmt *s = &r->stmts[r->current];
    bool names_users = s->all_users || s->inner.ptr != s->text.text.ptr || r->request->role.len > 0;
    return !names_users && r->request->commit_hook == NULL && kl__may_block_others(&r->request->session);
}

bool kl__backfill_may_be_partial(const struct kl__run *r, const struct kl_plan *p) {
    if (!kl__has_implicit_user(r) ||
        !(writes_or_exports(r, p) || (p->kind == KL_PLAN_CREATE_TABLE_AS && p->with_data))) {
        return false;
    }
    AUTO_BACKFILLS list = {0};
    list_read_columns(p, &list);
    return list.n > 0 && !kl__has_chosen_users(&r->stmts[r->current].session);
}

/* Returns true if other users may have rows in the table. A routine can run many writes, so the request remembers the
 * last result until the client's statement ends. */
static bool may_have_other_users(struct kl__run *r, struct kl_table *t) {
    if (r->probe.statement_us != r->ctx.statement_us || r->probe.table != t->id) {
        r->probe.statement_us = r->ctx.statement_us;
        r->probe.table = t->id;

        /* The probe covers only this group's first users. Assuming the worst is safe, because a drop searches again. */
        struct kl_directory_counts counts;
        r->probe.found =
            kl__has_other_groups(r->engine) || kl_directory_count(r->engine->options.store, &counts, NULL) != KL_OK ||
            counts.accounts >= PROBED_ACCOUNTS || kl__table_probe_other_users(r->engine, t, r->request->session.user);
    }
    return r->probe.found;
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

/* Stores the sources in whose tables other users have rows, and raises their notices. */
static enum kl_rc store_partial(struct kl__run *r, struct kl__backfills sources, struct kl_err *err) {
    KL_ASSERT(kl__run_may_wait(r));
    AUTO_BACKFILLS partial = {0};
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

/* Returns true if the client's statement may store what its routines read. The request remembers the result, because
 * they can run many queries. */
static bool may_store(struct kl__run *r) {
    const struct kl__stmt *s = &r->stmts[r->current];
    if (r->do_block != NULL || !s->is_bound || kl_plan_is_write(s->bound.plan)) {
        return true;
    }
    if (r->probe.examined != s->inner.ptr) {
        kl_auto_cat *cat = kl_catalog_acquire(kl__run_catalog(r));
        r->probe.examined = s->inner.ptr;
        r->probe.only_reads = kl_statement_only_reads(cat, s->inner);
    }
    return !r->probe.only_reads;
}

/* Returns true if the current statement is an ordinary write of the caller's own rows, whose triggers are meant to see
 * only that partition. */
static bool writes_own_rows(const struct kl__run *r) {
    const struct kl__stmt *s = &r->stmts[r->current];
    return s->is_bound && kl_plan_is_dml(s->bound.plan) && is_user_table(s->bound.plan->table) &&
           !kl__backfill_may_be_partial(r, s->bound.plan);
}

/* Records every column of the USER tables that a query reads, except for the table `exempt`, if its rows may be stored.
 * The query may only decide whether a write runs, so the columns that matter are unknown. `routine` contains the query,
 * or is NULL. */
static enum kl_rc note_tables(struct kl__run *r, const struct kl_routine *routine, const struct kl_plan *p,
    const struct kl_table *exempt, struct kl_err *err) {
    AUTO_BACKFILLS sources = {0};
    const struct kl_table *t;
    for (size_t i = 0; (t = kl_plan_next_table(p, &i)) != NULL;) {
        bool is_source = is_user_table(t) && (exempt == NULL || t->id != exempt->id);
        if (!is_source || kl__has_chosen_users(&r->stmts[r->current].session) || !may_store(r)) {
            continue;
        }
        if (!kl__run_may_wait(r)) {
            return KL_E_NEEDS_POOL;
        }
        bool is_target[KL_ROW_MAX_COLS] = {0};
        if (routine != NULL) {
            kl_auto_cat *cat = kl_catalog_acquire(kl__run_catalog(r));
            kl_routine_find_targets(cat, routine, t, is_target);
        }
        for (size_t k = 0; k < t->n_cols; k++) {
            add_column(&sources, t, t->cols[k].id);
            sources.items[sources.n - 1].fingerprint =
                is_target[k] ? KL__BACKFILL_ROUTINE_TARGET : KL__BACKFILL_ANY_TARGET;
        }
    }
    return sources.n > 0 ? store_partial(r, sources, err) : KL_OK;
}

/* Records a statement for one key, which is ordinary work unless a block's loop or a backfill repeats it.
 * The record of a write already protects its own target from its routines. */
static enum kl_rc note_by_key(
    struct kl__run *r, const struct kl_routine *routine, const struct kl_plan *p, struct kl_err *err) {
    const struct kl__stmt *s = &r->stmts[r->current];
    bool is_in_loop = r->do_block != NULL && r->do_block->call == NULL && r->do_routine->has_loops;
    bool is_in_backfill = r->probe.statement_us == r->ctx.statement_us;
    bool is_routine_of_write = s->is_bound && s->bound.plan != p && kl_plan_is_dml(s->bound.plan);
    const struct kl_table *target = is_routine_of_write ? s->bound.plan->table : NULL;
    return is_in_loop || is_in_backfill ? note_tables(r, routine, p, target, err) : KL_OK;
}

enum kl_rc kl__backfill_note_query(
    struct kl__run *r, const struct kl_routine *routine, const struct kl_plan *p, struct kl_err *err) {
    if (p->kind != KL_PLAN_SELECT || !kl__has_implicit_user(r) || (routine->is_trigger && writes_own_rows(r))) {
        return KL_OK;
    }
    return p->access.pk != NULL ? note_by_key(r, routine, p, err) : note_tables(r, routine, p, NULL, err);
}

enum kl_rc kl__backfill_note(struct kl__run *r, const struct kl_plan *p, struct kl_err *err) {
    bool calls_routine = p->uses & KL_USES_ROUTINE && p->uses & KL_USES_STATEMENTS;
    bool passes_rows_to_routine = p->kind == KL_PLAN_SELECT && calls_routine && p->access.pk == NULL;
    if (passes_rows_to_routine && kl__has_implicit_user(r) && r->stmts[r->current].bound.plan == p) {
        KL_TRY(note_tables(r, NULL, p, NULL, err));
    }
    if (!kl__backfill_may_be_partial(r, p)) {
        bool changes_rows = p->kind == KL_PLAN_UPDATE || p->kind == KL_PLAN_DELETE;
        bool passes_row_to_trigger = changes_rows && fires_trigger((struct firing){p->table, target_events(p)});
        return passes_row_to_trigger && kl__has_implicit_user(r) ? note_by_key(r, NULL, p, err) : KL_OK;
    }
    if (!kl__run_may_wait(r)) {
        return KL_E_NEEDS_POOL;
    }
    AUTO_BACKFILLS sources = {0};
    list_sources(r, &r->stmts[r->current], p, true, &sources);
    return store_partial(r, sources, err);
}

enum kl_rc kl__backfill_check_migration(struct kl__run *r, const struct kl__stmt *s, struct kl_err *err) {
    enum kl_rc rc = kl__migration_check(r, s, err);
    const struct kl_plan *p = s->bound.plan;
    bool is_copy = p->kind == KL_PLAN_CREATE_TABLE_AS;
    bool is_rejected = rc == KL_E_UNSUPPORTED && (is_copy || r->do_block != NULL);
    if (is_rejected || (rc == KL_OK && is_copy && kl_temporary_number(p->create->ns) != 0)) {
        KL_TRY(kl__backfill_note(r, p, err));
    }
    return rc;
}

enum kl_rc kl__backfill_note_rejected(
    struct kl__run *r, const struct kl_routine *routine, const struct kl_plan *p, struct kl_err *err) {
    KL_TRY(kl__backfill_note(r, p, err));
    return routine != NULL ? kl__backfill_note_query(r, routine, p, err) : KL_OK;
}

/* ---- statements over all users ---- */

enum kl_rc kl__backfill_begin_job(const struct kl__run *r, int64_t number, struct kl_err *err) {
    AUTO_BACKFILLS list = {0};
    list_sources(r, &r->stmts[r->current], r->stmts[r->current].bound.plan, false, &list);
    for (size_t i = 0; i < list.n; i++) {
        list.items[i].job = number;
    }
    return kl__backfills_store(r->engine, &list, err);
}

static struct kl__backfill backfill_of(const struct kl__table_use *use) {
    return (struct kl__backfill){.table = use->table, .fingerprint = use->fingerprint, .column = use->column};
}

/* Returns true if the open transaction, if any, has run the backfill for all users. */
static bool is_repeated(const struct kl__open_txn *t, const struct kl__backfill *b) {
    for (size_t i = 0; t != NULL && i < t->uses.n; i++) {
        const struct kl__backfill done = backfill_of(&t->uses.list[i]);
        if (t->uses.list[i].kind == KL__USE_BACKFILL && kl__backfill_releases(&done, b)) {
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
        list.items[list.n++] = backfill_of(&uses->list[i]);
    }
    r->committing_backfills = list.n > 0 ? KL_ARENA_NEW(r->request->arena, struct kl__backfills) : NULL;
    if (r->committing_backfills != NULL) {
        *r->committing_backfills = list;
    }
}

/* Returns true if dropped users, whom a query over all users omits, may have rows in the table. Blocks. */
static bool may_have_dropped_users(struct kl_engine *e, uint32_t table) {
    struct kl_directory_counts counts;
    struct kl_err err = {0};
    bool found = kl_directory_count(e->options.store, &counts, &err) != KL_OK || counts.accounts > counts.users;
    struct kl_table *t = found && !kl__has_other_groups(e) ? kl_catalog_table(e->options.catalog, table) : NULL;
    if (t != NULL && kl__table_has_dropped_users(e, t, &found, &err) != KL_OK) {
        found = true;
    }
    kl_table_unref(t);
    return found;
}

/* Lists the backfills over all users that have just ended. With `may_block`, the result is true if they have covered
 * every user without a rollback. */
static bool list_ended(const struct kl__run *r, bool may_block, struct kl__backfills *list) {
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
        bool is_job = is_alone && r->rc != KL_E_CROSS_SHARD && kl__write_reach(s) == KL__REACH_ALL;
        if (is_job && kl__has_other_groups(r->engine)) {
            continue; /* its job manages the records */
        }
        AUTO_BACKFILLS sources = {0};
        list_sources(r, s, p, false, &sources);
        bool is_query = kl_plan_is_dml(p) && !is_user_table(p->table); /* it reads like one */
        for (size_t i = 0; i < sources.n; i++) {
            kl__backfills_add(list, sources.items[i]);
            if (may_block && is_query && sources.items[i].column >= KL__BACKFILL_EXPORTED) {
                has_succeeded = has_succeeded && !may_have_dropped_users(r->engine, sources.items[i].table);
            }
        }
    }
    return has_succeeded;
}

/* Returns true if the statement or transaction that has ended with r->rc contains a backfill over all users, or if
 * sharding has rejected it. */
static bool has_ended(const struct kl__run *r) {
    if (r->request->session.role <= KL_ROLE_USER || r->current >= r->n_stmts || r->rc == KL_E_WRONG_GROUP ||
        r->engine->follows || kl__user_batch_of(r->request) != NULL) {
        return false;
    }
    AUTO_BACKFILLS list = {0};
    list_ended(r, false, &list);
    return list.n > 0 || r->committing_backfills != NULL || r->rc == KL_E_CROSS_SHARD;
}

/* Deletes the records of those backfills if they are committed, and otherwise stores them. */
static enum kl_rc record_outcome(struct kl__run *r, struct kl_err *err) {
    const struct kl__backfills *committing = r->committing_backfills;
    r->committing_backfills = NULL;
    if (committing != NULL && r->open == NULL) {
        return r->rc == KL_OK ? kl__backfills_delete(r->engine, committing, &r->ctx.until, NULL, err) : KL_OK;
    }

    const struct kl__stmt *s = &r->stmts[r->current];
    if (r->rc == KL_E_CROSS_SHARD && s->is_bound) {
        KL_TRY(kl__backfill_note_rejected(r, r->do_block != NULL ? r->do_routine : NULL, s->bound.plan, err));
    }

    AUTO_BACKFILLS list = {0};
    bool has_succeeded = list_ended(r, true, &list);
    if (has_succeeded && r->open == NULL) {
        return kl__backfills_delete(r->engine, &list, &r->ctx.until, NULL, err);
    }

    /* Until the commit, the records apply to all other transactions. */
    for (size_t i = 0; has_succeeded && i < list.n; i++) {
        struct kl__table_uses *uses = &r->open->uses;
        const struct kl__backfill *b = &list.items[i];
        if (!is_repeated(r->open, b)) {
            KL_GROW(uses->list, uses->cap, uses->n + 1);
            uses->list[uses->n++] = (struct kl__table_use){
                .table = b->table, .kind = KL__USE_BACKFILL, .fingerprint = b->fingerprint, .column = b->column};
        }
    }
    for (size_t i = 0; i < list.n; i++) {
        list.items[i].fingerprint |= KL__BACKFILL_UNCOMMITTED;
    }
    return kl__backfills_store(r->engine, &list, err);
}

static void end_in_pool(struct kl__run *r) {
    struct kl_err err = {0};
    if (record_outcome(r, &err) != KL_OK) { /* this does not change the statement's result */
        kl_log_warn("sql", "could not record the outcome of a backfill: %s", err.msg);
    }
}

bool kl__backfill_end(struct kl__run *r, void (*then)(struct kl__run *r)) {
    return has_ended(r) && kl__run_via_pool(r, end_in_pool, then) == KL_OK;
}

/* ---- drops ---- */

/* Returns true if `column`, the field of a record, names column c. */
static bool names_column(uint64_t column, const struct kl_column *c) {
    return column < KL__BACKFILL_LOST && (column & ~KL__BACKFILL_CODE_MASK) == c->id;
}

/* Returns true if the statement drops or overwrites a column, other than with its table. */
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
    if (p->kind == KL_PLAN_DROP_TABLE) {
        return p->table->id == t->id;
    }
    for (size_t i = 0; i < t->n_cols; i++) {
        if ((names_column(column, &t->cols[i]) || column == KL__BACKFILL_LOST) && drops_column(p, t, &t->cols[i])) {
            return true;
        }
    }
    return p->kind == KL_PLAN_DROP_NAMESPACE && (column == KL__BACKFILL_EXPORTED || column == KL__BACKFILL_LOST) &&
           kl_slice_eq_str(p->name, t->ns);
}

bool kl__backfill_concerns(const struct kl_plan *p) {
    if (p->kind == KL_PLAN_DROP_TABLE || p->kind == KL_PLAN_ALTER_TABLE) {
        return is_user_table(p->table) &&
               (p->kind == KL_PLAN_DROP_TABLE || p->alter->op == KL_ALTER_DROP ||
                   (p->alter->op == KL_ALTER_TYPE && p->text.len > 0) || kl_plan_dismisses_backfill(p));
    }
    return (p->kind == KL_PLAN_DROP_NAMESPACE && !p->only_empty) || (p->kind == KL_PLAN_DROP_TYPE && p->cascade);
}

/* Fails because of a record, unless only the caller has rows left in its table. */
static enum kl_rc reject_drop(
    struct kl__run *r, const struct kl_table *t, const struct kl__backfill *b, struct kl_err *err) {
    char bytes[8];
    struct kl_buf table = kl_buf_on(bytes, sizeof(bytes));
    kl_buf_le32(&table, t->id);
    enum kl_rc rc = kl__run_task(r, &kl__other_users_task, r->request->session.user, kl_buf_view(&table), err);
    if (rc != KL_E_EXISTS) {
        return rc;
    }

    if (b->column == KL__BACKFILL_LOST) {
        kl_fail_state(err, KL_E_UNSUPPORTED, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE,
            "cannot drop data of USER table %s, because a Raft group may have lost a backfill or its record",
            t->qualified.ptr);
        kl_err_hint(err,
            "Check that the table's migrations have covered all users, and run ALTER TABLE %s DISMISS BACKFILL.",
            t->qualified.ptr);
        return KL_E_UNSUPPORTED;
    }

    bool is_running = b->job != 0 && kl__all_users_job_is_active(r->engine, b->job);
    kl_fail_state(err, KL_E_UNSUPPORTED, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE,
        "cannot drop data of USER table %s, because %s", t->qualified.ptr,
        is_running ? "an unfinished write over all users uses it"
                   : "a backfill that read it has not covered all users");
    if (is_running) {
        kl_err_hint(err, "Wait until system.jobs shows its job as completed.");
    } else {
        kl_err_hint(err,
            "Repeat it unchanged as EXECUTE AS ALL USERS (...). If its triggers or functions have changed or read "
            "tables or settings, check the copy and run ALTER TABLE %s DISMISS BACKFILL.",
            t->qualified.ptr);
    }
    return KL_E_UNSUPPORTED; /* no exception handler catches this code */
}

/* Lists the records of all groups. If there are none, the request's later statements do not query the other groups
 * while their transaction blocks writers, who would wait for two commits of every group each time. The request itself
 * cannot add a record there, because it cannot drop data after running a statement in another group. */
static enum kl_rc load_records(struct kl__run *r, struct kl__backfills *list, struct kl_err *err) {
    if (r->found_no_backfills && r->open != NULL && kl__locks_block_writers(r->ctx.locker)) {
        return kl__backfills_load_own(r->engine, list, err);
    }
    KL_TRY(kl__backfills_load(r->engine, &r->ctx.until, &r->ctx.locker->group_delays, list, err));
    r->found_no_backfills = list->n == 0;
    return KL_OK;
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
        return kl__backfills_delete(r->engine, &list, &r->ctx.until, &r->ctx.locker->group_delays, err);
    }

    KL_TRY(load_records(r, &list, err));
    struct kl_cat *cat = kl_catalog_acquire(kl__run_catalog(r));
    const struct kl_table *checked = NULL;
    enum kl_rc rc = KL_OK;
    for (size_t i = 0; rc == KL_OK && i < list.n; i++) {
        const struct kl_table *t = kl_cat_table_by_id(cat, list.items[i].table);
        if (t != NULL && t != checked && drops_source(p, t, list.items[i].column) &&
            !is_repeated(r->open, &list.items[i])) {
            rc = reject_drop(r, t, &list.items[i], err);
            checked = t;
        }
    }
    kl_cat_release(cat);
    return rc;
}

/* Returns true if a write over all users may repeat an earlier backfill, whose result the backfill `later` has read. */
static bool may_precede(
    const struct kl_plan *p, const struct kl__backfill *later, const struct kl__backfills *records) {
    AUTO_BACKFILLS read = {0};
    for (size_t i = 0; p->kind == KL_PLAN_UPDATE && p->write->query == NULL && i < p->dml->n_set; i++) {
        size_t from = read.n;
        add_expression(&read, p->table, p->dml->set_exprs[i]);
        remove_column(&read, from, p->table->cols[p->dml->set_cols[i]].id);
    }
    for (const struct kl_column *c = p->table->cols; c < p->table->cols + p->table->n_cols; c++) {
        bool is_unfilled = kl__backfill_column_target(p->table, c) == (later->fingerprint & KL__BACKFILL_TARGET_MASK);
        for (size_t i = 0; is_unfilled && i < read.n; i++) {
            if (read.items[i].column == c->id) {
                return false;
            }
        }
    }

    bool copies = read.n > 0 || (p->kind != KL_PLAN_DELETE && p->write->query != NULL);
    bool is_recorded = later->fingerprint == KL__BACKFILL_ROUTINE_TARGET;
    for (size_t i = 0; !is_recorded && i < records->n; i++) { /* a rejected attempt of this write does not count */
        is_recorded = (records->items[i].fingerprint & (KL__BACKFILL_TARGET_MASK | KL__BACKFILL_UNCOMMITTED)) ==
                      kl__backfill_target(p);
    }
    return copies && is_recorded;
}

/* Returns true if a write, or one of its foreign key actions, replaces the values that a record protects or deletes the
 * rows that its backfill has copied. */
static bool overwrites_source(const struct kl_cat *cat, const struct kl_plan *p, const struct kl__backfill *b) {
    kl_autofree struct firing *firings = NULL;
    const bool names_copied_rows = b->column >= KL__BACKFILL_EXPORTED && b->fingerprint & KL__BACKFILL_INSERTS;
    bool fires = false;
    for (size_t i = 0, n = list_firings(cat, p, &firings); i < n; i++) {
        const struct firing x = firings[i];
        fires |= fires_trigger(x);
        if (x.table->id != b->table) {
            continue;
        }
        if (names_copied_rows && x.events & KL_TRIGGER_DELETE) {
            return true;
        }
        const bool sets_reference = i > 0 && x.events & KL_TRIGGER_UPDATE && firings[0].events & KL_TRIGGER_DELETE;
        for (size_t k = 0; k < x.table->n_cols; k++) {
            if (names_column(b->column, &x.table->cols[k]) && (i == 0 ? kl__plan_assigns(p, k) : sets_reference)) {
                return true;
            }
        }
    }

    /* A trigger can assign any column of the tables that it writes. An inserted row replaces no values. */
    const bool changes_old_rows = firings[0].events != KL_TRIGGER_INSERT;
    return fires && (changes_old_rows || b->table != p->table->id) && kl_triggers_may_write(cat, p->table, b->table);
}

enum kl_rc kl__backfill_check_write(struct kl__run *r, const struct kl__stmt *s, struct kl_err *err) {
    const struct kl_plan *p = s->bound.plan;
    bool only_inserts =
        target_events(p) == KL_TRIGGER_INSERT && !fires_trigger((struct firing){p->table, KL_TRIGGER_INSERT});
    if (!is_user_table(p->table) || only_inserts || s->n_pieces > 0 || kl__user_batch_of(r->request) != NULL) {
        return KL_OK;
    }
    if (r->engine->follows) {
        return kl__fail_not_leader(r->engine, err);
    }

    AUTO_BACKFILLS list = {0};
    KL_TRY(load_records(r, &list, err));
    kl_auto_cat *cat = kl_catalog_acquire(kl__run_catalog(r));
    for (size_t i = 0; i < list.n; i++) {
        const struct kl__backfill *b = &list.items[i];
        const struct kl_table *t = kl_cat_table_by_id(cat, b->table);
        bool is_own_record = (b->fingerprint & KL__BACKFILL_TARGET_MASK) == kl__backfill_target(p);
        if (t != NULL && !is_own_record && !is_repeated(r->open, b) && overwrites_source(cat, p, b) &&
            !may_precede(p, b, &list)) {
            KL_TRY(reject_drop(r, t, b, err));
        }
    }
    return KL_OK;
}
