/* CREATE, ALTER and DROP NAMESPACE, and CREATE and DROP TABLE. */
#include "catalog/allow_list.h"
#include "catalog/privilege.h"
#include "catalog/sequence.h"
#include "catalog/stored_sql.h"
#include "ddl/ddl_connector.h"
#include "ddl/ddl_internal.h"
#include "request/migration/migration.h"
#include "sql/bind/stored_columns.h"
#include "sql/command/import_script.h"
#include "sql/exec/notices.h"
#include "sql/plan/grant.h"
#include "sql/settings/settings.h"
#include "storage/archive/archive.h"
#include "txn/open.h"

#include <stdio.h>

/* Creates a namespace on which `grantees`, as modified by ALTER DEFAULT PRIVILEGES, have USAGE. */
static enum kl_rc create_namespace(struct kl__ddl *d, struct kl_slice name, unsigned grantees, struct kl_err *err) {
    const struct kl_default_privileges defaults = kl_cat_default_privileges(kl__writer_current()->cat, name);
    for (unsigned g = 0; g < KL_GRANTEES; g++) {
        if (defaults.granted[g] & KL_PRIVILEGE_USAGE) {
            grantees |= 1u << g;
        } else if (defaults.revoked[g] & KL_PRIVILEGE_USAGE) {
            grantees = (grantees & ~(1u << g)) | (g == KL_GRANTEE_SERVICE ? KL_DENIED_TO_SERVICE : 0);
        }
    }
    int64_t now_us = kl_clock_wall_us();
    KL_TRY(kl_cat_create_namespace(d->catalog, name, now_us, err));
    return kl_cat_set_usage(d->catalog, name, grantees, now_us, err);
}

enum kl_rc kl__ddl_create_namespace(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    if (kl_slice_eq_str(kl_cat_resolve_namespace(kl__writer_current()->cat, p->name), "default")) {
        kl__ddl_set_notice(d, "Namespace '%.*s' already exists: it is an alias of 'default'", KL_FMT(p->name));
        return KL_E_UNCHANGED;
    }
    enum kl_rc rc = create_namespace(d, p->name, p->grant != NULL ? p->grant->change.grantees : 0, err);
    if (rc == KL_E_EXISTS && p->if_not_exists) {
        kl__ddl_set_notice(d, "Namespace '%.*s' already exists", KL_FMT(p->name));
        return KL_E_UNCHANGED;
    }
    KL_TRY(rc);
    if (p->text.len > 0) {
        KL_TRY(kl_cat_set_namespace_options(d->catalog, p->name, p->text, err));
    }
    kl__ddl_set_message(d, "Namespace '%.*s' created successfully", KL_FMT(p->name));
    return kl__ddl_audit(d, "");
}

enum kl_rc kl__ddl_alter_namespace(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    kl__ddl_set_message(d, "Namespace '%.*s' altered successfully", KL_FMT(p->name));
    KL_TRY(kl_cat_set_namespace_options(d->catalog, p->name, p->text, err));
    return kl__ddl_audit(d, "");
}

/* Returns KL_E_EXEC if the namespace contains any tables, views, types, functions or topics. */
static enum kl_rc check_is_empty(const struct kl_cat *cat, struct kl_slice ns, struct kl_err *err) {
    const struct kl_namespace *space = kl_cat_namespace(cat, ns);
    size_t n = space != NULL && space->types != NULL ? space->types->n : 0;
    n += space != NULL && space->functions != NULL ? space->functions->n : 0;
    n += space != NULL && space->allowed != NULL ? space->allowed->n : 0;
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        n += kl_slice_eq_str(ns, kl_cat_table_at(cat, i)->ns);
    }
    for (size_t i = 0; i < kl_cat_n_topics(cat); i++) {
        n += kl_slice_eq_str(ns, kl_cat_topic_at(cat, i)->ns);
    }
    if (n == 0) {
        return KL_OK;
    }
    kl_fail_state(err, KL_E_EXEC, KL_STATE_DEPENDENT_OBJECTS_STILL_EXIST,
        "cannot drop schema %.*s because other objects depend on it", KL_FMT(ns));
    kl_err_hint(err,
        "Use DROP SCHEMA %.*s CASCADE to also drop its tables, views, types and topics (%zu), including the rows of "
        "all users.",
        KL_FMT(ns), n);
    return KL_E_EXEC;
}

enum kl_rc kl__ddl_drop_namespace(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    if (p->only_empty) {
        KL_TRY(check_is_empty(kl__writer_current()->cat, p->name, err));
    }
    KL_TRY(kl_cat_check_dead_letters(kl__writer_current()->cat, p->name, KL_SLICE_NONE, err));
    enum kl_rc rc;
    if (p->truncate) {
        rc = kl_cat_empty_namespace(d->catalog, p->name, err);
    } else {
        rc = kl_cat_drop_namespace(d->catalog, p->name, err);
    }
    if (rc == KL_E_NOT_FOUND && p->if_exists) {
        kl__ddl_set_notice(d, "Namespace '%.*s' does not exist", KL_FMT(p->name));
        return KL_E_UNCHANGED;
    }
    KL_TRY(rc);
    KL_TRY(kl__connectors_after_drop(d, p->name, !p->only_empty, err));
    const char *stored_name = kl_cat_namespace(kl__writer_current()->cat, p->name)->name;
    KL_TRY(kl_cat_drop_triggers_using(d->catalog, stored_name, kl__ddl_now_us(d->run->engine), err));
    kl__ddl_set_message(d, "Namespace '%.*s' dropped successfully", KL_FMT(p->name));
    return kl__ddl_audit(d, "");
}

enum kl_rc kl__ddl_ensure_namespace(struct kl__ddl *d, struct kl_slice ns, bool *ret_made, struct kl_err *err) {
    struct kl_err ignored;
    *ret_made = kl__run_creates_namespaces(d->run) && kl_cat_namespace(kl__writer_current()->cat, ns) == NULL &&
                kl_auth_may(d->stmt->session.role, KL_MAY_NAMESPACE_DDL, &ignored) == KL_OK;
    return *ret_made ? create_namespace(d, ns, KL_GRANTED_TO_PUBLIC, err) : KL_OK;
}

void kl__ddl_set_default_privileges(struct kl__ddl *d, struct kl_table_def *def) {
    const struct kl_default_privileges defaults = kl_cat_default_privileges(kl__writer_current()->cat, def->ns);
    for (unsigned g = 0; g < KL_GRANTEES; g++) {
        def->granted[g] = defaults.granted[g] & KL_PRIVILEGE_ALL;
    }

    bool starts_closed = kl_temporary_number(def->ns) == 0 && kl_session_starts_tables_closed(&d->stmt->session);
    for (unsigned role = 0; role < KL_USER_ROLES; role++) {
        unsigned lost = starts_closed ? KL_PRIVILEGE_ALL : defaults.revoked[role] | defaults.revoked[KL_GRANTEE_PUBLIC];
        def->revoked[role] =
            lost & KL_PRIVILEGE_ALL & ~(unsigned)(def->granted[role] | def->granted[KL_GRANTEE_PUBLIC]);
    }
    def->revoked[KL_GRANTEE_SERVICE] = defaults.revoked[KL_GRANTEE_SERVICE] & KL_PRIVILEGE_ALL;
}

/* Gives the unnamed CHECK constraints of a new table PostgreSQL's names, which depend on the columns that they read. */
static enum kl_rc name_checks(struct kl__ddl *d, struct kl_table_def *def, struct kl_err *err) {
    struct kl_arena *arena = d->run->request->arena;
    struct kl_check_def *named = KL_ARENA_ARRAY(arena, struct kl_check_def, def->n_checks);
    struct kl_column *cols = KL_ARENA_ARRAY(arena, struct kl_column, def->n_cols);
    struct kl_table t = {.ns = kl_arena_dup(arena, def->ns).ptr,
        .name = kl_arena_dup(arena, def->name).ptr,
        .cols = cols,
        .n_cols = def->n_cols,
        .checks = KL_ARENA_ARRAY(arena, struct kl_check, def->n_checks)};
    bool fits = named != NULL && cols != NULL && t.ns != NULL && t.name != NULL && t.checks != NULL;
    for (size_t i = 0; fits && i < def->n_cols; i++) {
        cols[i].name = kl_arena_dup(arena, def->cols[i].name).ptr;
        fits = cols[i].name != NULL;
    }

    for (size_t i = 0; fits && i < def->n_checks; i++) {
        const struct kl_check_def *check = &def->checks[i];
        const char *name = check->name.len > 0 ? kl_arena_dup(arena, check->name).ptr
                                               : kl_cat_check_name(kl_catalog_draft(d->catalog), &t,
                                                     kl_sql_only_column(&t, check->expr.ptr), arena);
        fits = name != NULL;
        named[i] = (struct kl_check_def){kl_slice_str(fits ? name : ""), check->expr};
        t.checks[t.n_checks++].name = name;
    }
    def->checks = named;
    return fits ? KL_OK : kl_fail_memory(err);
}

enum kl_rc kl__ddl_create_table(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    struct kl_table_def filled = p->kind == KL_PLAN_CREATE_TABLE_AS ? d->def : *p->create;
    const struct kl_table_def *def = &filled;
    uint32_t id;
    if (filled.options.deleted_retention_hours == 0) {
        filled.options.deleted_retention_hours = d->run->engine->options.deleted_retention_hours;
    }
    kl__ddl_set_default_privileges(d, &filled);
    if (def->n_checks > 0) {
        KL_TRY(name_checks(d, &filled, err));
    }
    bool created_namespace = false;
    bool temporary = kl_temporary_number(def->ns) != 0;
    if (temporary) {
        KL_TRY(kl__ddl_ensure_temporary_namespace(d, def->ns, err));
    } else {
        KL_TRY(kl__ddl_ensure_namespace(d, def->ns, &created_namespace, err));
    }
    enum kl_rc rc = kl_cat_create_table(d->catalog, def, kl__ddl_now_us(d->run->engine), &id, err);
    if (rc == KL_E_EXISTS && p->if_not_exists) {
        kl__ddl_set_notice(d, "Table %.*s.%.*s already exists (skipped)", KL_FMT(def->ns), KL_FMT(def->name));
        return KL_E_UNCHANGED;
    }
    KL_TRY(rc);
    KL_TRY(kl_cat_link_sequences(d->catalog, id, NULL, err));
    KL_TRY(kl__ddl_check_expressions(d, def->ns, def->name, err));
    if (p->drop_on_commit) {
        KL_TRY(kl__open_drop_on_commit(d->run->open, id, err));
    }
    kl__ddl_set_message(d, "%s table %.*s.%.*s created successfully", kl_table_type_name(def->type), KL_FMT(def->ns),
        KL_FMT(def->name));
    if (created_namespace) {
        kl_autofree char *notice = kl_xprintf("namespace '%.*s' was created, too", KL_FMT(def->ns));
        kl__ddl_add_notice(d, notice);
    }
    kl__ddl_add_notice(d, p->notice);
    return kl__ddl_audit(d, kl_table_type_name(def->type));
}

enum kl_rc kl__ddl_drop_table(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    char job[KL__JOB_ID_BYTES];
    if (p->table == NULL) {
        kl__ddl_set_notice(d, "Table %.*s does not exist (skipped)", KL_FMT(p->name));
        return KL_E_UNCHANGED;
    }
    struct kl_table *t = kl_cat_table_by_id(kl__writer_current()->cat, p->table->id);
    if (t == NULL ||
        !kl_slice_eq(t->qualified, p->table->qualified)) { /* it may have been renamed during a lock wait */
        return KL_E_STALE_PLAN;
    }
    if (t->type == KL_TABLE_VIEW) {
        kl_fail(err, KL_E_INVALID_SQL, "\"%s\" is a view", t->qualified.ptr);
        kl_err_hint(err, "Use DROP VIEW to remove a view.");
        return KL_E_INVALID_SQL;
    }
    kl__cleanup_job_id(t->id, job);
    kl__ddl_set_message(d, "Table %s dropped successfully. Cleanup job%s: %s", t->qualified.ptr,
        d->ws != NULL ? " after the commit" : "", job);
    KL_TRY(kl_cat_drop_table(d->catalog, kl_slice_str(t->ns), kl_slice_str(t->name), err));
    KL_TRY(kl_cat_link_sequences(d->catalog, t->id, t, err));
    return kl__ddl_audit(d, "");
}

/* ---- sequences ---- */

enum kl_rc kl__ddl_create_sequence(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    struct kl_table *t;
    uint32_t id;
    enum kl_rc rc;
    if (kl_temporary_number(p->create->ns) != 0) {
        KL_TRY(kl__ddl_ensure_temporary_namespace(d, p->create->ns, err));
    }
    if (kl_cat_sequence(kl__writer_current()->cat, p->create->ns, p->create->name, &t) != NULL) {
        rc = kl_fail_state(err, KL_E_EXISTS, KL_STATE_DUPLICATE_TABLE, "sequence %.*s already exists", KL_FMT(p->name));
    } else {
        rc = kl_cat_create_table(d->catalog, p->create, kl__ddl_now_us(d->run->engine), &id, err);
    }
    if (rc == KL_E_EXISTS && p->if_not_exists) {
        kl__ddl_set_notice(d, "Sequence %.*s already exists (skipped)", KL_FMT(p->name));
        return KL_E_UNCHANGED;
    }
    KL_TRY(rc);
    KL_TRY(kl_cat_link_sequences(d->catalog, id, NULL, err));
    kl__ddl_set_message(d, "Sequence %.*s created successfully", KL_FMT(p->name));
    return kl__ddl_audit(d, "");
}

enum kl_rc kl__ddl_drop_sequence(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    if (p->table == NULL) {
        kl__ddl_set_notice(d, "Sequence %.*s does not exist (skipped)", KL_FMT(p->name));
        return KL_E_UNCHANGED;
    }
    struct kl_table *t = kl_cat_table_by_id(kl__writer_current()->cat, p->table->id);
    if (t == NULL) {
        return KL_E_STALE_PLAN;
    }
    KL_TRY(kl_cat_drop_table(d->catalog, kl_slice_str(t->ns), kl_slice_str(t->name), err));
    KL_TRY(kl_cat_link_sequences(d->catalog, t->id, t, err));
    kl__ddl_set_message(d, "Sequence %s dropped successfully", t->qualified.ptr);
    return kl__ddl_audit(d, "");
}
