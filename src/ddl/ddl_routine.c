/* Applies CREATE, ALTER and DROP FUNCTION, and CREATE and DROP TRIGGER, to the catalog. */
#include "catalog/account_table.h"
#include "catalog/privilege.h"
#include "ddl/ddl_internal.h"
#include "sql/bind/routine/moddatetime.h"
#include "sql/bind/routine/routine.h"
#include "sql/bind/supabase.h"
#include "sql/depend/mixed_tables.h"
#include "sql/statement/calls.h"
#include "storage/writer/shard_map.h"

#include <stdio.h>

/* Warns about a new routine that sharding will reject. `clause` describes it, and is freed. */
static void warn_cross_shard(struct kl__ddl *d, struct kl_buf *clause) {
    kl_autofree char *warning = kl_xprintf("%.*s, which fails with CROSS_SHARD", KL_FMT(kl_buf_view(clause)));
    kl__ddl_add_warning(d, warning);
    kl_buf_deinit(clause);
}

/* Checks that a function can be added under this name. */
static enum kl_rc check_free(
    const struct kl_cat *cat, struct kl_qualified name, const char *signature, struct kl_err *err) {
    if (kl_cat_function(cat, name, signature) != NULL) {
        return kl_fail_state(err, KL_E_EXISTS, KL_STATE_DUPLICATE_FUNCTION,
            "function \"%s\" already exists with same argument types", name.name);
    }
    if (kl_cat_count_overloads(cat, name) >= KL_OVERLOADS_MAX) {
        return kl_fail(
            err, KL_E_TOO_LARGE, "at most %d functions of a namespace can have the same name", KL_OVERLOADS_MAX);
    }
    return KL_OK;
}

/* Builds the function of a CREATE statement. Sets *ret_old to the one that it replaces, or to NULL. */
static enum kl_rc prepare_create(
    struct kl__ddl *d, const struct kl_function **ret_old, struct kl_function *ret, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    const struct kl_cat *cat = kl__writer_current()->cat;
    *ret = p->routine->function;
    *ret_old = p->replace ? kl_cat_function(cat, p->routine->name, ret->signature) : NULL;
    if (*ret_old != NULL) {
        ret->comment = (*ret_old)->comment;
        ret->granted = (*ret_old)->granted;
        ret->revoked = (*ret_old)->revoked;
        ret->is_allowed = (*ret_old)->is_allowed;
        ret->allowed_arguments = (*ret_old)->allowed_arguments;
        return kl_sql_check_replacement(*ret_old, ret, d->run->request->arena, err);
    }

    KL_TRY(check_free(cat, p->routine->name, ret->signature, err));
    struct kl_slice ns = kl_slice_str(p->routine->name.ns);
    const struct kl_default_privileges privileges = kl_cat_default_privileges(cat, ns);
    for (unsigned i = 0; i < KL_GRANTEES; i++) {
        ret->granted |= privileges.granted[i] & KL_PRIVILEGE_EXECUTE ? 1u << i : 0;
    }
    ret->granted |= privileges.revoked[KL_GRANTEE_SERVICE] & KL_PRIVILEGE_EXECUTE ? KL_DENIED_TO_SERVICE : 0;
    ret->revoked = privileges.revoked[KL_GRANTEE_PUBLIC] & KL_PRIVILEGE_EXECUTE ? KL_POLICY_TO_PUBLIC : 0;

    bool needs_namespace = kl_temporary_number(ns) != 0 && kl_cat_namespace(cat, ns) == NULL;
    return needs_namespace ? kl__ddl_ensure_temporary_namespace(d, ns, err) : KL_OK;
}

/* Builds the function that results from an ALTER or COMMENT statement. */
static enum kl_rc prepare_alter(
    struct kl__ddl *d, const struct kl_function *old, struct kl_function *ret, struct kl_err *err) {
    const struct kl_plan_routine *routine = d->stmt->bound.plan->routine;
    *ret = *old;
    if (routine->function.comment != NULL) {
        ret->comment = routine->function.comment;
        return KL_OK;
    }
    if (routine->function.name != NULL) {
        ret->name = routine->function.name;
        return check_free(
            kl__writer_current()->cat, (struct kl_qualified){routine->name.ns, ret->name}, ret->signature, err);
    }

    if (strcmp(old->definition, routine->old_definition) != 0) {
        return KL_E_STALE_PLAN;
    }
    ret->definition = routine->function.definition;
    if (routine->new_ns == NULL) {
        return KL_OK;
    }
    return check_free(
        kl__writer_current()->cat, (struct kl_qualified){routine->new_ns, ret->name}, ret->signature, err);
}

enum kl_rc kl__ddl_change_function(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    const char *noun = p->routine->kind == KL_ROUTINE_PROCEDURE ? "Procedure" : "Function", *verb = "dropped";
    const struct kl_function *old;
    struct kl_function function;
    if (p->kind == KL_PLAN_CREATE_FUNCTION) {
        KL_TRY(prepare_create(d, &old, &function, err));
        verb = "created";
    } else {
        KL_TRY(kl_sql_named_routine(kl__writer_current()->cat, p->routine, p->if_exists, &old, err));
        if (old == NULL) {
            kl__ddl_set_notice(d, "%s %.*s does not exist (skipped)", noun, KL_FMT(p->name));
            return KL_E_UNCHANGED;
        }
        if (p->kind != KL_PLAN_DROP_FUNCTION) {
            KL_TRY(prepare_alter(d, old, &function, err));
            verb = "altered";
        }
    }

    const char *ns = p->routine->name.ns;
    int64_t now_us = kl__ddl_now_us(d->run->engine);
    if (p->routine->new_ns != NULL) {
        KL_TRY(kl_cat_move_function(d->catalog, ns, p->routine->new_ns, &function, now_us, err));
    } else {
        KL_TRY(kl_cat_change_function(
            d->catalog, ns, old, p->kind == KL_PLAN_DROP_FUNCTION ? NULL : &function, now_us, err));
    }
    kl__ddl_set_message(d, "%s %.*s %s successfully", noun, KL_FMT(p->name), verb);
    kl__ddl_add_notice(d, p->notice);
    struct kl_buf clause = {0};
    if (p->kind == KL_PLAN_CREATE_FUNCTION && kl__is_sharded(d->run->engine) &&
        kl_function_mixes_tables(kl__writer_current()->cat, ns, &function, &clause)) {
        warn_cross_shard(d, &clause);
    }
    return kl__ddl_audit(d, "");
}

/* The result of searching a new trigger for calls of missing functions. */
struct missing_calls {
    char warning[256]; /* describes the first one, or is empty */
    struct kl_err *err;
};

/* Rejects a function of Supabase. Any other only causes a warning, because a later statement may create it. */
static enum kl_rc check_missing_call(void *ctx, struct kl_slice ns, struct kl_slice name) {
    struct missing_calls *m = ctx;
    if (m->warning[0] == '\0') {
        snprintf(m->warning, sizeof(m->warning), "the trigger calls function %.*s%s%.*s, which does not exist",
            KL_FMT(ns), ns.len > 0 ? "." : "", KL_FMT(name));
    }
    return kl_sql__reject_supabase_call(ns, name, m->err);
}

static enum kl_rc fail_duplicate_trigger(const struct kl_table *t, const char *name, struct kl_err *err) {
    return kl_fail(err, KL_E_EXISTS, "trigger \"%s\" for relation \"%s\" already exists", name, t->name);
}

/* Replaces a trigger with a copy that has another name, which also determines its position in the firing order. */
static enum kl_rc rename_trigger(struct kl__ddl *d, const struct kl_trigger *old, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    const struct kl_table *t = p->table;
    struct kl_trigger renamed = *old;
    renamed.name = p->routine->new_trigger_name;
    const struct kl_trigger *other = kl_table_trigger(t, renamed.name);
    if (other != NULL && other != old) {
        return fail_duplicate_trigger(t, renamed.name, err);
    }

    uint32_t version;
    const struct kl_alter alter = {.op = KL_ALTER_TRIGGER, .column = kl_slice_str(old->name), .trigger = &renamed};
    KL_TRY(kl_cat_alter_table(
        d->catalog, kl_slice_str(t->ns), kl_slice_str(t->name), &alter, kl__ddl_now_us(d->run->engine), &version, err));
    kl__ddl_set_message(d, "Trigger %s renamed successfully", old->name);
    return kl__ddl_audit(d, renamed.name);
}

enum kl_rc kl__ddl_change_trigger(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    const struct kl_cat *cat = kl__writer_current()->cat;
    const struct kl_trigger *trigger = &p->routine->trigger;
    const struct kl_table *t = p->table;
    if (!kl__plan_is_valid(cat, p)) {
        return KL_E_STALE_PLAN;
    }
    bool exists = t != NULL && kl_table_trigger(t, trigger->name) != NULL;
    if (t == NULL || (!exists && p->if_exists)) {
        kl__ddl_set_notice(d, "Trigger %s does not exist (skipped)", trigger->name);
        return KL_E_UNCHANGED;
    }

    struct kl_alter alter = {.op = KL_ALTER_TRIGGER, .column = kl_slice_str(trigger->name)};
    struct missing_calls missing = {.err = err};
    if (p->kind == KL_PLAN_CREATE_TRIGGER) {
        const struct kl_function *function = kl_cat_function(cat, trigger->function, "");
        if (function == NULL && !kl_trigger_is_moddatetime(trigger)) {
            KL_TRY(kl_sql__reject_supabase(KL_SUPABASE_FUNCTION, kl_slice_str(trigger->function.ns),
                kl_slice_str(trigger->function.name), KL_E_UNSUPPORTED, err));
            return kl_fail_state(err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_FUNCTION, "function %s.%s does not exist",
                trigger->function.ns, trigger->function.name);
        }
        if (function != NULL && strcmp(function->result, "trigger") != 0) {
            return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_OBJECT_DEFINITION,
                "function %s must return type trigger", function->name);
        }
        if (exists && !p->replace) {
            return fail_duplicate_trigger(t, trigger->name, err);
        }
        if (function != NULL) {
            KL_TRY(kl_function_each_missing_call(cat, trigger->function.ns, function, check_missing_call, &missing));
        }
        alter.trigger = trigger;
    } else if (!exists) {
        return kl_fail(err, KL_E_NOT_FOUND, "trigger \"%s\" for table \"%s\" does not exist", trigger->name, t->name);
    } else if (p->kind == KL_PLAN_ALTER_TRIGGER) {
        return rename_trigger(d, kl_table_trigger(t, trigger->name), err);
    }
    uint32_t version;
    KL_TRY(kl_cat_alter_table(
        d->catalog, kl_slice_str(t->ns), kl_slice_str(t->name), &alter, kl__ddl_now_us(d->run->engine), &version, err));
    kl__ddl_set_message(d, "Trigger %s %s successfully", trigger->name, alter.trigger != NULL ? "created" : "dropped");
    if (missing.warning[0] != '\0') {
        kl__ddl_add_warning(d, missing.warning);
    }
    struct kl_buf clause = {0};
    if (alter.trigger != NULL && kl__is_sharded(d->run->engine) &&
        kl_trigger_mixes_tables(kl__writer_current()->cat, t, trigger, &clause)) {
        warn_cross_shard(d, &clause);
    }
    return kl__ddl_audit(d, "");
}
