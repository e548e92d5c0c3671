/* Maintains the invariant that DDL never changes what a stored definition refers to.
 *
 * Definitions are stored as text, and their names are resolved at each use. For example, after `members.room` is
 * renamed, `room` in a policy's subquery would resolve to the outer row's column, and be true for every user. change.c
 * therefore calls this file after every operation, to compare the dependency graphs (sql/depend/) before and after it.
 *
 * The catalog itself updates or removes the parts of a table that refer to a renamed or dropped object, such as foreign
 * keys and triggers. This file decides whether the statement was allowed to remove them. Policies are never
 * dropped implicitly, because dropping a restrictive policy would reveal rows.
 *
 * Runs on the thread that changes the catalog. */
#include "ddl/dependents.h"
#include "catalog/domain.h"
#include "catalog/routine.h"
#include "catalog/stored_sql.h"
#include "catalog/user_type.h"
#include "sql/bind/policy/graph.h"
#include "sql/bind/stored_columns.h"
#include "sql/depend/depend.h"

/* ---- errors ---- */

/* Reports that a definition cannot keep its meaning. PostgreSQL allows many such changes, so the code is one that no
 * exception handler catches. */
static enum kl_rc fail_changed(const struct kl_definition *old, const char *reason, struct kl_err *err) {
    char name[KL_DEFINITION_DESCRIPTION_BYTES];
    kl_definition_describe(old, name, sizeof(name));
    kl_fail_state(err, KL_E_UNSUPPORTED, KL_STATE_DEPENDENT_OBJECTS_STILL_EXIST,
        "cannot make this change because %s depends on what it changes: %s", name, reason);
    kl_err_hint(err, "Drop the dependent object, make the change and create the object again. Use one transaction so "
                     "that other sessions never see it missing.");
    return KL_E_UNSUPPORTED;
}

/* Reports that a definition uses a dropped object, and that the statement has no CASCADE. */
static enum kl_rc fail_dropped(const struct kl_definition *old, const struct kl_use *use, struct kl_err *err) {
    static const char *const nouns[] = {[KL_USE_RELATION] = "table",
        [KL_USE_COLUMN] = "column",
        [KL_USE_TYPE] = "type",
        [KL_USE_FUNCTION] = "function",
        [KL_USE_LABEL] = "the type of label",
        [KL_USE_SEQUENCE] = "sequence"};
    bool is_view = use->kind == KL_USE_RELATION && use->table->type == KL_TABLE_VIEW;
    char name[KL_DEFINITION_DESCRIPTION_BYTES];
    kl_definition_describe(old, name, sizeof(name));
    kl_fail_state(err, KL_E_EXEC, KL_STATE_DEPENDENT_OBJECTS_STILL_EXIST,
        "cannot drop %s %s because other objects depend on it: %s depends on it", is_view ? "view" : nouns[use->kind],
        use->name, name);
    kl_err_hint(err, "Drop the dependent objects first, or use DROP ... CASCADE to drop them too.");
    return KL_E_EXEC;
}

/* ---- dropped objects ---- */

/* Returns true if `t` appears later in the list of the current DROP TABLE a, b or DROP VIEW a, b. */
static bool is_dropped_later(const struct kl__ddl *d, const struct kl_table *t) {
    enum kl_plan_kind kind = d->stmt->bound.plan->kind;
    if (t == NULL || (kind != KL_PLAN_DROP_TABLE && kind != KL_PLAN_DROP_VIEW)) {
        return false;
    }
    for (size_t i = 1; d->stmt->piece + i < d->stmt->n_pieces; i++) {
        const struct kl__stmt *s = d->stmt + i;
        if (s->is_bound && s->bound.plan->table != NULL && s->bound.plan->table->id == t->id) {
            return true;
        }
    }
    return false;
}

/* Returns the first use of a dropped relation, or else of any dropped object, or NULL. A view that is dropped later
 * counts already, because its readers may no longer bind by then. */
static const struct kl_use *find_dropped(
    const struct kl__ddl *d, const struct kl_transition *x, const struct kl_definition *old) {
    const struct kl_use *found = NULL;
    for (size_t i = 0; i < old->uses.n; i++) {
        const struct kl_use *use = &old->uses.items[i];
        struct kl_use now;
        bool exists = kl_transition_follow(x, use, &now);
        if (use->kind == KL_USE_RELATION &&
            (!exists || (use->table->type == KL_TABLE_VIEW && is_dropped_later(d, use->table)))) {
            return use;
        }
        if (!exists && found == NULL) {
            found = use;
        }
    }
    return found;
}

/* Drops a CHECK constraint, an index or a trigger. */
static enum kl_rc drop_table_part(struct kl__ddl *d, const struct kl_definition *old, struct kl_err *err) {
    const struct kl_table *t = old->table;
    for (size_t i = 0; old->kind == KL_DEFINITION_INDEX && i < t->n_indexes; i++) {
        if (strcmp(t->indexes[i].name, old->name) == 0) {
            return kl_cat_drop_index(d->catalog, t->id, t->indexes[i].id, err);
        }
    }

    KL_ASSERT(old->kind == KL_DEFINITION_CHECK || old->kind == KL_DEFINITION_TRIGGER);
    const struct kl_alter drop = {.op = old->kind == KL_DEFINITION_CHECK ? KL_ALTER_DROP_CHECK : KL_ALTER_TRIGGER,
        .column = kl_slice_str(old->name)};
    uint32_t version;
    return kl_cat_alter_table(
        d->catalog, kl_slice_str(t->ns), kl_slice_str(t->name), &drop, kl__ddl_now_us(d->run->engine), &version, err);
}

/* Returns true if the definition uses a column that has been dropped. */
static bool has_lost_column(const struct kl_transition *x, const struct kl_definition *old) {
    for (size_t i = 0; i < old->uses.n; i++) {
        struct kl_use now;
        if (old->uses.items[i].kind == KL_USE_COLUMN && !kl_transition_follow(x, &old->uses.items[i], &now)) {
            return true;
        }
    }
    return false;
}

/* Drops a definition that uses a dropped object, if the statement allows that. */
static enum kl_rc drop_dependent(
    struct kl__ddl *d, const struct kl_definition *old, const struct kl_use *use, struct kl_err *err) {
    bool can_drop =
        old->kind == KL_DEFINITION_VIEW || old->kind == KL_DEFINITION_FUNCTION || old->kind == KL_DEFINITION_TRIGGER;
    if (!can_drop) {
        return fail_changed(old, "it uses a dropped object", err);
    }
    if (!d->stmt->bound.plan->cascade) {
        return fail_dropped(old, use, err);
    }
    if (!kl_role_is_admin(d->stmt->session.role)) {
        const char *noun = old->kind == KL_DEFINITION_VIEW ? "view" : "function";
        noun = old->kind == KL_DEFINITION_TRIGGER ? "trigger" : noun;
        return kl_fail(err, KL_E_PERMISSION_DENIED,
            "%s \"%s.%s\" depends on this object, and only DBA or System roles can drop %ss", noun, old->ns, old->name,
            noun);
    }

    if (old->kind == KL_DEFINITION_TRIGGER) {
        return drop_table_part(d, old, err);
    }
    if (old->kind == KL_DEFINITION_VIEW) {
        return kl_cat_drop_table(d->catalog, kl_slice_str(old->ns), kl_slice_str(old->name), err);
    }
    const struct kl_function function = {.name = old->name, .signature = old->signature};
    return kl_cat_change_function(d->catalog, old->ns, &function, NULL, kl__ddl_now_us(d->run->engine), err);
}

/* ---- changed objects ---- */

/* Stores a new text for a view whose old text has lost its meaning, or fails if that does not restore the meaning. */
static enum kl_rc rewrite_view(struct kl__ddl *d, const struct kl_transition *x, const struct kl_definition *old,
    struct kl_definition now, struct kl_err *err) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf text = {0};
    kl_transition_rewrite(x, old, &text);
    kl_buf_putc(&text, '\0');
    if (text.failed) {
        return fail_changed(old, "its query would be too long", err);
    }

    struct kl_err reason = {0};
    now.text = kl_slice_str(text.data);
    if (kl_transition_compare(x, old, &now, &reason) != KL_OK) {
        /* The reason can quote the query, which only administrators may read. */
        bool may_see = kl_role_is_admin(d->stmt->session.role);
        return fail_changed(old, may_see ? reason.msg : "its meaning would change", err);
    }
    return kl_cat_set_view_text(d->catalog, now.table, text.data, kl__ddl_now_us(d->run->engine), err);
}

/* Stores the new names of renamed objects in an expression of a table. update_dependent verifies the result. */
static enum kl_rc rewrite_expression(
    struct kl__ddl *d, const struct kl_transition *x, const struct kl_definition *old, struct kl_err *err) {
    struct kl_definition now;
    bool is_in_table = old->table != NULL && old->kind != KL_DEFINITION_VIEW && old->kind != KL_DEFINITION_TOPIC;
    if (!is_in_table || !old->is_valid || !kl_definition_find(old, x->after, &now) ||
        !kl_slice_eq(old->text, now.text)) {
        return KL_OK;
    }

    kl_auto_buf text = {0};
    if (!kl_transition_rewrite(x, old, &text)) {
        return KL_OK;
    }
    kl_buf_putc(&text, '\0');
    if (text.failed) {
        return fail_changed(old, "its text would be too long", err);
    }
    const struct kl_text_change change = {now.text.ptr, text.data, now.table->version == old->table->version};
    return kl_cat_set_expression(d->catalog, now.table, change, kl__ddl_now_us(d->run->engine), err);
}

/* Handles a definition that was already broken, for example by a restore. A change that repairs a policy determines
 * which rows it allows, so only a caller who bypasses the table's policies may make such a change. */
static enum kl_rc check_repair(
    const struct kl__ddl *d, const struct kl_transition *x, const struct kl_definition *now, struct kl_err *err) {
    if (now->kind != KL_DEFINITION_POLICY || kl_auth_bypasses_policies_of(&d->stmt->session, now->table)) {
        return KL_OK;
    }
    struct kl_uses uses;
    struct kl_err ignored = {0};
    bool is_valid = kl_definition_uses(now, x->after, &uses, &ignored) == KL_OK;
    kl_uses_deinit(&uses);
    return is_valid ? fail_changed(now, "only an administrator can repair it", err) : KL_OK;
}

/* Returns true if the statement itself gives the definition a new meaning. */
static bool is_redefined(const struct kl_plan *p, const struct kl_definition *old, const struct kl_definition *now) {
    switch (old->kind) {
    case KL_DEFINITION_VIEW:
        return p->kind == KL_PLAN_CREATE_VIEW && old->table != now->table;
    case KL_DEFINITION_FUNCTION:
        return !kl_slice_eq(old->text, now->text);
    case KL_DEFINITION_DEFAULT: {
        bool is_expression = old->column->def.kind == KL_DEFAULT_EXPR && now->column->def.kind == KL_DEFAULT_EXPR;
        bool is_set = p->kind == KL_PLAN_ALTER_TABLE && p->table != NULL && p->alter->op == KL_ALTER_SET_DEFAULT;
        return (is_set || !is_expression) && !kl_slice_eq(old->text, now->text);
    }
    case KL_DEFINITION_COLUMN:
        return p->kind == KL_PLAN_ALTER_TABLE;
    default:
        return false;
    }
}

/* Returns true if `uses` has the same call as `call`, at the same location. */
static bool has_call(const struct kl_uses *uses, const struct kl_use *call) {
    for (size_t i = 0; i < uses->n; i++) {
        const struct kl_use *use = &uses->items[i];
        if (use->kind == KL_USE_FUNCTION && use->location == call->location && strcmp(use->name, call->name) == 0 &&
            strcmp(use->qualifier, call->qualifier) == 0 && strcmp(use->signature, call->signature) == 0) {
            return true;
        }
    }
    return false;
}

/* Gives a table with policies a new version, so that running statements and live queries bind them again. */
static enum kl_rc renew_policies(struct kl__ddl *d, const struct kl_table *t, struct kl_err *err) {
    KL_ASSERT(t->n_policies > 0);
    const struct kl_alter same = {.op = KL_ALTER_POLICY, .old_policy = t->policies[0].name, .policy = &t->policies[0]};
    uint32_t version;
    return kl_cat_alter_table(
        d->catalog, kl_slice_str(t->ns), kl_slice_str(t->name), &same, kl__ddl_now_us(d->run->engine), &version, err);
}

/* Checks that a table's definition can still call its functions after one of them has changed. A policy is renewed. */
static enum kl_rc follow_function(struct kl__ddl *d, const struct kl_transition *x, const struct kl_definition *old,
    const struct kl_definition *now, struct kl_err *err) {
    __attribute__((cleanup(kl_uses_deinit))) struct kl_uses uses = {0};
    struct kl_err reason = {0};
    if (kl_definition_uses(now, x->after, &uses, &reason) != KL_OK) {
        return fail_changed(old, reason.msg, err);
    }

    /* A new overload must not capture a call. Calls in a body have no location, and PostgreSQL resolves them again. */
    for (size_t i = 0; i < old->uses.n; i++) {
        const struct kl_use *use = &old->uses.items[i];
        if (use->kind == KL_USE_FUNCTION && use->location >= 0 && !has_call(&uses, use)) {
            return fail_changed(old, "it would call another function", err);
        }
    }

    const struct kl_table *t = old->table;
    if (old->kind != KL_DEFINITION_POLICY || now->table->version != t->version) {
        return KL_OK;
    }
    return renew_policies(d, t, err);
}

/* Keeps, rewrites or drops one definition. The definitions that it uses have already been updated. */
static enum kl_rc update_dependent(
    struct kl__ddl *d, const struct kl_transition *x, const struct kl_definition *old, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    struct kl_definition now;
    bool exists = kl_definition_find(old, x->after, &now);
    if (is_dropped_later(d, old->table) || (exists && is_redefined(p, old, &now))) {
        return KL_OK;
    }
    if (!old->is_valid) {
        return exists ? check_repair(d, x, &now, err) : KL_OK;
    }

    const struct kl_use *dropped = find_dropped(d, x, old);
    if (old->kind == KL_DEFINITION_TRIGGER && has_lost_column(x, old) &&
        kl_cat_table_by_id(x->after, old->table->id) != NULL) {
        return drop_dependent(d, old, dropped, err); /* needs permission, even if the catalog has removed it */
    }
    if (!exists) {
        /* A definition needs no CASCADE to be dropped with its own table, or with a column of that table. */
        bool needs_cascade = dropped != NULL && old->table != NULL && dropped->table != old->table &&
                             kl_cat_table_by_id(x->after, old->table->id) != NULL;
        return needs_cascade && !p->cascade ? fail_dropped(old, dropped, err) : KL_OK;
    }
    if ((old->kind == KL_DEFINITION_CHECK || old->kind == KL_DEFINITION_INDEX) && has_lost_column(x, old)) {
        return drop_table_part(d, old, err);
    }
    if (dropped != NULL) {
        return drop_dependent(d, old, dropped, err);
    }

    bool changes_function = p->kind == KL_PLAN_CREATE_FUNCTION || p->kind == KL_PLAN_ALTER_FUNCTION ||
                            p->kind == KL_PLAN_GRANT || p->kind == KL_PLAN_REVOKE;
    if (changes_function && kl_definition_embeds_function(old) && kl_slice_eq(old->text, now.text)) {
        return follow_function(d, x, old, &now, err);
    }

    struct kl_err reason = {0};
    if (kl_transition_compare(x, old, &now, &reason) == KL_OK) {
        return KL_OK;
    }
    return old->kind == KL_DEFINITION_VIEW ? rewrite_view(d, x, old, now, err) : fail_changed(old, reason.msg, err);
}

/* ---- columns whose values change ---- */

/* Fails if a generated column is computed from `c`. `action` completes the error message. */
static enum kl_rc reject_if_generates(
    const struct kl_table *t, const struct kl_column *c, const char *action, struct kl_err *err) {
    for (const struct kl_column *g = t->cols; g < t->cols + t->n_cols; g++) {
        if (g->def.kind == KL_DEFAULT_GENERATED && kl_sql_reads_column(t, g->def.value.s, c)) {
            kl_fail_state(err, KL_E_EXEC, KL_STATE_DEPENDENT_OBJECTS_STILL_EXIST,
                "column \"%s\" is used by generated column \"%s\" and cannot %s", c->name, g->name, action);
            kl_err_hint(err, "Drop the generated column first.");
            return KL_E_EXEC;
        }
    }
    return KL_OK;
}

/* Fails if any expression of the table holds results for the old values of `c`. The catalog checks column lists. */
static enum kl_rc reject_if_read(
    const struct kl_table *t, const struct kl_column *c, const char *action, struct kl_err *err) {
    for (const struct kl_index *x = t->indexes; x < t->indexes + t->n_indexes; x++) {
        if (kl_index_is_computed(x) && kl_sql_index_reads_column(t, x, c)) {
            kl_fail(err, KL_E_EXEC, "column \"%s\" is used by index \"%s\" and cannot %s", c->name, x->name, action);
            kl_err_hint(err, "Run DROP INDEX %s.%s first.", t->ns, x->name);
            return KL_E_EXEC;
        }
    }
    for (const struct kl_check *k = t->checks; k < t->checks + t->n_checks; k++) {
        if (kl_sql_reads_column(t, k->expr, c)) {
            kl_fail(err, KL_E_EXEC, "column \"%s\" is used by CHECK constraint \"%s\" and cannot %s", c->name, k->name,
                action);
            kl_err_hint(err, "Run ALTER TABLE %s.%s DROP CONSTRAINT %s first.", t->ns, t->name, k->name);
            return KL_E_EXEC;
        }
    }
    return reject_if_generates(t, c, action, err);
}

enum kl_rc kl__ddl_check_cast_column(const struct kl_table *t, const struct kl_alter *a, struct kl_err *err) {
    int col = a->op == KL_ALTER_TYPE ? kl_table_col(t, a->column) : -1;
    if (col < 0) {
        return KL_OK;
    }
    const struct kl_column *c = &t->cols[col];
    bool is_outdated = !kl_type_same(c->type, a->type) && kl_sql_type_needs_rebuild(t, c, a->type);
    return (is_outdated ? reject_if_read : reject_if_generates)(t, c, "change its type", err);
}

/* Fails if an expression reads a column of an enum whose label is renamed, because it may use the label's text. */
static enum kl_rc check_label_rename(
    const struct kl_cat *cat, const struct kl_type_change *change, struct kl_err *err) {
    const struct kl_user_type *type = kl_cat_user_type(cat, change->ns, change->name);
    for (size_t i = 0; type != NULL && i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        for (const struct kl_column *c = t->cols; c < t->cols + t->n_cols; c++) {
            if (kl_user_type_same(kl_column_user_type(c), type) &&
                reject_if_read(t, c, "have a label renamed", err) != KL_OK) {
                err->state = KL_STATE_DEPENDENT_OBJECTS_STILL_EXIST; /* see fail_changed */
                return err->rc = KL_E_UNSUPPORTED;
            }
        }
    }
    return KL_OK;
}

/* ---- nested policies ---- */

/* Rejects a new cycle of policies through a changed table, and renews the other tables of its previous cycles. */
static enum kl_rc follow_cycles(struct kl__ddl *d, const struct kl_transition *x, const struct kl_table *old,
    const struct kl_table *now, struct kl_err *err) {
    /* A restore or concurrent DDL can leave a forbidden cycle, on which statements fail. Any DDL is allowed in that
     * case, because the repair can take several steps. */
    struct kl_policy_cycles before, after;
    if (kl_sql_find_policy_cycles(x->before, old, &before, &(struct kl_err){0}) == KL_OK) {
        KL_TRY(kl_sql_find_policy_cycles(x->after, now, &after, err));
    }

    /* A plan skips policies because of a cycle, but may have only some of the cycle's tables. */
    for (size_t i = 0; i < before.n; i++) {
        const struct kl_table *other = kl_cat_table_by_id(x->after, before.tables[i]->id);
        if (other != NULL && other->version == before.tables[i]->version) {
            KL_TRY(renew_policies(d, before.tables[i], err));
        }
    }
    return KL_OK;
}

/* Calls follow_cycles for each changed table with policies. Every change to a cycle changes one of its tables. */
static enum kl_rc follow_policies(struct kl__ddl *d, const struct kl_transition *x, struct kl_err *err) {
    for (struct kl_cat_diff diff = {0}; kl_cat_diff(x->before, x->after, &diff);) {
        const struct kl_table *old = diff.old_table, *now = diff.new_table;
        if (old != NULL && now != NULL && old->version != now->version && old->n_policies + now->n_policies > 0) {
            KL_TRY(follow_cycles(d, x, old, now, err));
        }
    }
    return KL_OK;
}

/* ---- domains ---- */

/* Fails if the default of a domain in namespace `ns` would no longer use the same sequences. */
static enum kl_rc check_domain(
    const struct kl_transition *x, const char *ns, const struct kl_user_type *type, struct kl_err *err) {
    struct kl_column column = {.name = "", .type = type->domain->base, .def.kind = KL_DEFAULT_EXPR};
    const struct kl_table table = {.ns = ns, .cols = &column, .n_cols = 1};
    const struct kl_definition d = {.kind = KL_DEFINITION_DEFAULT,
        .table = &table,
        .column = &column,
        .ns = ns,
        .text = kl_slice_str(type->domain->default_sql)};
    __attribute__((cleanup(kl_uses_deinit))) struct kl_uses old = {0}, now = {0};
    (void)kl_definition_uses(&d, x->before, &old, &(struct kl_err){0});
    (void)kl_definition_uses(&d, x->after, &now, &(struct kl_err){0});

    for (size_t i = 0; i < old.n; i++) {
        if (old.items[i].kind == KL_USE_SEQUENCE && (i >= now.n || now.items[i].kind != KL_USE_SEQUENCE)) {
            kl_fail_state(err, KL_E_UNSUPPORTED, KL_STATE_DEPENDENT_OBJECTS_STILL_EXIST,
                "cannot rename or drop sequence %s because the default of domain %s.%s depends on it",
                old.items[i].name, ns, type->name);
            kl_err_hint(err, "Run ALTER DOMAIN ... DROP DEFAULT first.");
            return KL_E_UNSUPPORTED;
        }
    }
    return KL_OK;
}

/* Calls check_domain for each domain whose default may call nextval(), currval() or setval(). */
static enum kl_rc check_domains(const struct kl_transition *x, struct kl_err *err) {
    for (size_t i = 0; i < kl_cat_n_namespaces(x->after); i++) {
        const struct kl_namespace *ns = kl_cat_namespace_at(x->after, i);
        for (size_t k = 0; ns->types != NULL && k < ns->types->n; k++) {
            const struct kl_user_type *type = &ns->types->all[k];
            if (type->domain != NULL && strcasestr(type->domain->default_sql, "val") != NULL) {
                KL_TRY(check_domain(x, ns->name, type, err));
            }
        }
    }
    return KL_OK;
}

/* ---- entry points ---- */

enum kl_rc kl__ddl_update_dependents(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_transition x = {.before = kl__writer_current()->cat, .after = kl_catalog_draft(d->catalog)};
    if (x.before == x.after) {
        return KL_OK;
    }
    const struct kl_plan *p = d->stmt->bound.plan;
    if (p->kind == KL_PLAN_ALTER_TYPE && p->type_change->op == KL_TYPE_OP_RENAME_VALUE) {
        KL_TRY(check_label_rename(x.before, p->type_change, err));
    }

    __attribute__((cleanup(kl_definitions_deinit))) struct kl_definitions affected = {0};
    kl_transition_affected(&x, &affected);

    /* Binding one definition also binds the indexes and policies of its tables, so all of those are rewritten first. */
    for (size_t i = 0; i < affected.n; i++) {
        KL_TRY(rewrite_expression(d, &x, &affected.items[i], err));
    }
    for (size_t i = 0; i < affected.n; i++) {
        KL_TRY(update_dependent(d, &x, &affected.items[i], err));
        KL_ASSERT(kl_catalog_draft(d->catalog) == x.after); /* operations modify the draft in place */
    }
    KL_TRY(check_domains(&x, err));
    return follow_policies(d, &x, err);
}

/* Returns true if a string in a constraint or index could denote another value after a column changes its type. For
 * example, '2020-01-01 12:00' loses its time if it is compared with a date. */
static bool may_reinterpret_string(const struct kl_definition *d, struct kl_type from, struct kl_type to) {
    bool are_numbers = kl_type_is_number(from.id) && kl_type_is_number(to.id);
    bool are_timestamps =
        (from.id == KL_T_TIMESTAMP || from.id == KL_T_DATETIME) && (to.id == KL_T_TIMESTAMP || to.id == KL_T_DATETIME);
    if ((d->kind != KL_DEFINITION_CHECK && d->kind != KL_DEFINITION_INDEX) || from.id == to.id || are_numbers ||
        are_timestamps) {
        return false;
    }
    for (size_t i = 0; i < d->uses.n; i++) {
        if (d->uses.items[i].kind == KL_USE_STRING) {
            return true;
        }
    }
    return false;
}

enum kl_rc kl__ddl_check_type_change(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    if (p->table == NULL || p->alter->op != KL_ALTER_TYPE) {
        return KL_OK;
    }
    int col = kl_table_col(p->table, p->alter->column);
    struct kl_cat *cat = kl_catalog_acquire(kl__run_catalog(d->run));
    struct kl_definitions users = {0};
    kl_definitions_near(&users, cat, p->table);

    enum kl_rc rc = KL_OK;
    for (size_t i = 0; col >= 0 && i < users.n && rc == KL_OK; i++) {
        const struct kl_definition *user = &users.items[i];
        bool is_fixed = user->kind == KL_DEFINITION_VIEW || user->kind == KL_DEFINITION_POLICY ||
                        user->kind == KL_DEFINITION_TRIGGER ||
                        may_reinterpret_string(user, p->table->cols[col].type, p->alter->type);
        for (size_t k = 0; is_fixed && k < user->uses.n && rc == KL_OK; k++) {
            const struct kl_use *use = &user->uses.items[k];
            if (use->kind == KL_USE_COLUMN && use->column != NULL && use->table->id == p->table->id &&
                use->column->id == p->table->cols[col].id) {
                rc = fail_changed(user, "the type of a column that it uses cannot be altered", err);
            }
        }
    }

    kl_definitions_deinit(&users);
    kl_cat_release(cat);
    return rc;
}

enum kl_rc kl__ddl_check_restored_dependents(struct kl_catalog *catalog, struct kl_err *err) {
    const struct kl_transition x = {
        .before = kl__writer_current()->cat, .after = kl_catalog_draft(catalog), .is_restore = true};
    __attribute__((cleanup(kl_definitions_deinit))) struct kl_definitions affected = {0};
    kl_transition_affected(&x, &affected);

    for (size_t i = 0; i < affected.n; i++) {
        const struct kl_definition *old = &affected.items[i];
        struct kl_definition now;
        struct kl_err reason = {0};
        /* Functions are found by name, so the search also finds those of the backup. */
        const struct kl_qualified name = {old->ns, old->name};
        bool is_replaced = old->kind == KL_DEFINITION_FUNCTION && kl_cat_function(x.before, name, old->signature) !=
                                                                      kl_cat_function(x.after, name, old->signature);
        if (!is_replaced && old->is_valid && kl_definition_find(old, x.after, &now) &&
            kl_transition_compare(&x, old, &now, &reason) != KL_OK) {
            return fail_changed(old, reason.msg, err);
        }
    }
    return KL_OK;
}
