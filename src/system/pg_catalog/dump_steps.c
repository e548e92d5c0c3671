/* Appends the rows of kalam_definitions(). Runs in the query pool. */
#include "system/pg_catalog/dump.h"

void kl__dump_add(struct kl__dump *d, const char *ns, const char *name) {
    struct kl__pg_rows *r = d->rows;
    d->n_rows++;
    ROW(r, COL(step, d->n_rows), COL(phase, d->phase), COL(kind, d->kind),
        COL(namespace_id, ns != NULL ? kl__pg_copy(r, kl_slice_str(ns)) : kl_val_null(KL_T_TEXT)),
        COL(name, kl__pg_copy(r, kl_slice_str(name))), COL(definition, kl__pg_take_text(r)));
}

void kl__dump_omit(struct kl__dump *d, const char *kind, const char *ns, const char *name) {
    kl__dump_add(d, ns, name);
    SET(d->rows, COL(phase, "omitted"), COL(kind, kind));
}

void kl__dump_reference(struct kl__dump *d, const char *ns, const char *other, const char *noun, const char *name) {
    KL_ASSERT(d->text->len == 0);
    if (other != NULL && strcasecmp(ns, other) != 0) {
        kl_buf_printf(d->text, "%s%s", noun, name);
        kl__dump_omit(d, "reference", ns, other);
    }
}

void kl__dump_name(struct kl__dump *d, const char *prefix, const char *ns, const char *name) {
    kl_buf_puts(d->text, prefix);
    kl_name_print(ns, d->text);
    kl_buf_putc(d->text, '.');
    kl_name_print(name, d->text);
}

void kl__dump_add_portable(struct kl__dump *d, const char *ns, const char *name) {
    struct kl_val sql = kl__pg_copy(d->rows, kl_buf_view(d->text));
    kl__dump_add(d, ns, name);
    SET(d->rows, COL(postgres_definition, sql));
}
