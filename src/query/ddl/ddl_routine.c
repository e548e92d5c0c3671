/* Applies CREATE, ALTER and DROP FUNCTION, and CREATE and DROP TRIGGER, to the catalog. */
#include "query/ddl/ddl_internal.h"
#include "sql/bind/routine.h"

static enum kl_rc fail_missing(struct kl_qualified name, struct kl_err *err) {
    return kl_fail_state(
        err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_FUNCTION, "function %s.%s does not exist", name.ns, name.name);
}

/* Checks that `function` may be stored under a name that `old` has. */
static enum kl_rc check_replace(
    const struct kl_function *old, const struct kl_function *function, bool replace, struct kl_err *err) {
    if (old == NULL) {
        return KL_OK;
    }
    if (strcmp(old->signature, function->signature) != 0) {
        return kl_fail(err, KL_E_UNSUPPORTED, "function %s(%s) already exists, and overloading is not supported",
            old->name, old->signature);
    }
    if (!replace) {
        return kl_fail_state(err, KL_E_EXISTS, KL_STATE_DUPLICATE_FUNCTION,
            "function \"%s\" already exists with same argument types", old->name);
    }
    return KL_OK;
}

enum kl_rc kl__ddl_change_function(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    const struct kl_cat *cat = kl__writer_current()->cat;
    const struct kl_qualified name = p->routine->name;
    const struct kl_function *old = kl_cat_function(cat, name), *written = &p->routine->function;
    struct kl_function function = *written;
    const char *verb = "dropped";
    if (p->kind == KL_PLAN_CREATE_FUNCTION) {
        KL_TRY(check_replace(old, &function, p->replace, err));
        if (old != NULL) {
            KL_TRY(kl_sql_check_replacement(old, &function, d->run->request->arena, err));
            function.granted = old->granted;
            function.revoked = old->revoked;
        }
        struct kl_slice ns = kl_slice_str(name.ns);
        if (kl_temporary_number(ns) != 0 && kl_cat_namespace(cat, ns) == NULL) {
            KL_TRY(kl__ddl_ensure_temporary_namespace(d, ns, err));
        }
        verb = "created";
    } else if (old == NULL || (written->signature != NULL && strcmp(written->signature, old->signature) != 0)) {
        kl__ddl_set_notice(d, "Function %.*s does not exist (skipped)", KL_FMT(p->name));
        return p->if_exists ? KL_E_UNCHANGED : fail_missing(name, err);
    } else if (p->kind == KL_PLAN_ALTER_FUNCTION) {
        function = *old;
        verb = "altered";
        if (written->name != NULL) {
            function.name = written->name;
            KL_TRY(check_replace(
                kl_cat_function(cat, (struct kl_qualified){name.ns, function.name}), &function, false, err));
        } else {
            /* A later SET clause overrides an earlier one. */
            function.definition =
                kl_arena_printf(d->run->request->arena, "%s %s", old->definition, written->definition);
        }
        if (function.definition == NULL) {
            return kl_fail_memory_limit(err);
        }
    }
    KL_TRY(kl_cat_change_function(
        d->catalog, name, p->kind == KL_PLAN_DROP_FUNCTION ? NULL : &function, kl__ddl_now_us(d->run->engine), err));
    kl__ddl_set_message(d, "Function %.*s %s successfully", KL_FMT(p->name), verb);
    kl__ddl_add_notice(d, p->notice);
    return kl__ddl_audit(d, "");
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
    if (p->kind == KL_PLAN_CREATE_TRIGGER) {
        const struct kl_function *function = kl_cat_function(cat, trigger->function);
        if (function == NULL || function->signature[0] != '\0') {
            return fail_missing(trigger->function, err);
        }
        if (strcmp(function->result, "trigger") != 0) {
            return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_OBJECT_DEFINITION,
                "function %s must return type trigger", function->name);
        }
        if (exists && !p->replace) {
            return kl_fail(
                err, KL_E_EXISTS, "trigger \"%s\" for relation \"%s\" already exists", trigger->name, t->name);
        }
        alter.trigger = trigger;
    } else if (!exists) {
        return kl_fail(err, KL_E_NOT_FOUND, "trigger \"%s\" for table \"%s\" does not exist", trigger->name, t->name);
    }
    uint32_t version;
    KL_TRY(kl_cat_alter_table(
        d->catalog, kl_slice_str(t->ns), kl_slice_str(t->name), &alter, kl__ddl_now_us(d->run->engine), &version, err));
    kl__ddl_set_message(d, "Trigger %s %s successfully", trigger->name, alter.trigger != NULL ? "created" : "dropped");
    return kl__ddl_audit(d, "");
}
