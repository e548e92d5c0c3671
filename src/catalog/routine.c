/* Looks up functions, and formats functions and triggers as SQL. Any thread. */
#include "catalog/routine.h"
#include "catalog/allow_list.h"
#include "catalog/compare.h"
#include "catalog/privilege.h"

const struct kl_function *kl_cat_function(const struct kl_cat *cat, struct kl_qualified name, const char *signature) {
    const struct kl_namespace *ns = kl_cat_namespace(cat, kl_slice_str(name.ns));
    for (size_t i = 0; ns != NULL && ns->functions != NULL && i < ns->functions->n; i++) {
        const struct kl_function *f = &ns->functions->all[i];
        if (strcmp(f->name, name.name) == 0 && (signature == NULL || strcmp(f->signature, signature) == 0)) {
            return f;
        }
    }
    return NULL;
}

size_t kl_cat_count_overloads(const struct kl_cat *cat, struct kl_qualified name) {
    const struct kl_namespace *ns = kl_cat_namespace(cat, kl_slice_str(name.ns));
    size_t n = 0;
    for (size_t i = 0; ns != NULL && ns->functions != NULL && i < ns->functions->n; i++) {
        n += strcmp(ns->functions->all[i].name, name.name) == 0;
    }
    return n;
}

/* Returns true if each namespace of `a` that has functions has the same ones in `b`. */
static bool keeps_functions(const struct kl_cat *a, const struct kl_cat *b) {
    for (size_t i = 0; i < kl_cat_n_namespaces(a); i++) {
        const struct kl_namespace *ns = kl_cat_namespace_at(a, i);
        const struct kl_namespace *peer = ns->functions != NULL ? kl_cat_namespace(b, kl_slice_str(ns->name)) : NULL;
        const struct kl_functions *other = peer != NULL ? peer->functions : NULL;
        if (ns->functions != other && (other == NULL || !kl_slice_eq(ns->functions->record, other->record))) {
            return false;
        }
    }
    return true;
}

bool kl_cat_functions_differ(const struct kl_cat *a, const struct kl_cat *b) {
    return !keeps_functions(a, b) || !keeps_functions(b, a);
}

/* ---- definitions as SQL ---- */

static void put_qualified(
    const struct kl_cat *cat, struct kl_qualified name, kl_write_name *write_name, struct kl_buf *out) {
    if (name.ns != NULL) {
        write_name(kl_cat_schema_name(cat, name.ns), out);
        kl_buf_putc(out, '.');
    }
    write_name(name.name, out);
}

static const char *keyword_of(const struct kl_function *f) {
    return kl_function_is_procedure(f) ? "PROCEDURE" : "FUNCTION";
}

void kl_function_text(const struct kl_cat *cat, const char *ns, const struct kl_function *f, kl_write_name *write_name,
    struct kl_buf *out) {
    kl_buf_printf(out, "CREATE OR REPLACE %s ", keyword_of(f));
    put_qualified(cat, (struct kl_qualified){ns, f->name}, write_name, out);
    kl_buf_puts(out, f->definition);
}

/* Appends the object of GRANT or REVOKE. It has argument types only if the name is overloaded. */
static void put_target(const struct kl_cat *cat, const char *ns, const struct kl_function *f, kl_write_name *write_name,
    struct kl_buf *out) {
    const struct kl_qualified name = {ns, f->name};
    kl_buf_printf(out, "%s ", keyword_of(f));
    put_qualified(cat, name, write_name, out);
    if (kl_cat_count_overloads(cat, name) > 1) {
        kl_buf_printf(out, "(%s)", f->signature);
    }
}

void kl_allowed_call_text(const struct kl_cat *cat, const char *ns, const struct kl_function *f,
    struct kl_slice arguments, struct kl_buf *out) {
    const struct kl_qualified name = {ns, f->name};
    kl_buf_puts(out, "ALLOW CALL ");
    put_qualified(cat, name, kl_name_print, out);
    if (kl_cat_count_overloads(cat, name) > 1) {
        kl_buf_printf(out, "(%s)", f->signature);
    }
    kl_buf_puts(out, " (");
    struct kl_reader r;
    for (kl_reader_init(&r, arguments); r.ptr != r.end;) {
        const struct kl_slice argument = kl_read_lstr(&r);
        kl_autofree char *text = kl_xprintf("%.*s", KL_FMT(argument));
        kl_name_print(text, out);
        kl_buf_puts(out, r.ptr != r.end ? ", " : "");
    }
    kl_buf_putc(out, ')');
}

void kl_function_properties_text(const struct kl_cat *cat, const char *ns, const struct kl_function *f,
    kl_write_name *write_name, struct kl_buf *out) {
    if (f->comment != NULL) {
        const struct kl_val comment = kl_val_text(kl_slice_str(f->comment));
        kl_buf_puts(out, ";\nCOMMENT ON ");
        put_target(cat, ns, f, write_name, out);
        kl_buf_puts(out, " IS ");
        kl_val_to_sql(&comment, out);
    }

    /* A missing grant differs from a revoked one, because it lets policies call a SECURITY DEFINER function. */
    if (f->revoked != 0) {
        kl_buf_puts(out, ";\nREVOKE EXECUTE ON ");
        put_target(cat, ns, f, write_name, out);
        kl_buf_puts(out, " FROM ");
        kl_policy_roles_text(f->revoked, ", ", out);
    }
    if (f->granted & KL_ALL_GRANTEES) {
        kl_buf_puts(out, ";\nGRANT EXECUTE ON ");
        put_target(cat, ns, f, write_name, out);
        kl_buf_puts(out, " TO ");
        kl_grantees_text(f->granted & KL_ALL_GRANTEES, out);
    }
    if (f->granted > KL_ALL_GRANTEES) {
        kl_buf_puts(out, ";\nREVOKE EXECUTE ON ");
        put_target(cat, ns, f, write_name, out);
        kl_buf_puts(out, " FROM ");
        kl_grantees_text(f->granted >> KL_GRANTEES, out);
    }
    if (f->is_allowed) {
        kl_buf_puts(out, ";\n");
        kl_allowed_call_text(cat, ns, f, f->allowed_arguments, out);
    }
}

void kl_trigger_text(const struct kl_cat *cat, const struct kl_table *t, const struct kl_trigger *trigger,
    kl_write_name *write_name, struct kl_buf *out) {
    static const char *const events[] = {"INSERT", "DELETE", "UPDATE", "TRUNCATE"};
    const char *separator = trigger->type & KL_TRIGGER_BEFORE ? " BEFORE " : " AFTER ";
    kl_buf_puts(out, "CREATE TRIGGER ");
    write_name(trigger->name, out);
    for (size_t i = 0; i < KL_LEN(events); i++) {
        if (trigger->type & (unsigned)KL_TRIGGER_INSERT << i) {
            kl_buf_printf(out, "%s%s", separator, events[i]);
            separator = " OR ";
        }
    }
    separator = " OF ";
    for (size_t i = 0; i < t->n_cols; i++) {
        if (kl_trigger_lists_column(trigger, t->cols[i].id)) {
            kl_buf_puts(out, separator);
            write_name(t->cols[i].name, out);
            separator = ", ";
        }
    }
    kl_buf_puts(out, " ON ");
    put_qualified(cat, (struct kl_qualified){t->ns, t->name}, write_name, out);
    kl_buf_puts(out, kl_trigger_has_transition(trigger) ? " REFERENCING" : "");
    if (trigger->old_table[0] != '\0') {
        kl_buf_puts(out, " OLD TABLE AS ");
        write_name(trigger->old_table, out);
    }
    if (trigger->new_table[0] != '\0') {
        kl_buf_puts(out, " NEW TABLE AS ");
        write_name(trigger->new_table, out);
    }
    kl_buf_puts(out, trigger->type & KL_TRIGGER_ROW ? " FOR EACH ROW" : " FOR EACH STATEMENT");
    if (trigger->when[0] != '\0') {
        kl_buf_printf(out, " WHEN (%s%s)", trigger->when, strstr(trigger->when, "--") != NULL ? "\n" : "");
    }
    kl_buf_puts(out, " EXECUTE FUNCTION ");
    put_qualified(cat, trigger->function, write_name, out);
    kl_buf_putc(out, '(');
    for (size_t i = 0; i < trigger->n_arguments; i++) {
        kl_buf_puts(out, i > 0 ? ", " : "");
        kl_text_to_sql(kl_slice_str(trigger->arguments[i]), out);
    }
    kl_buf_putc(out, ')');
}
