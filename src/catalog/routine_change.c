/* Creates, replaces and drops functions, and updates the triggers that call them. Runs between kl_catalog_begin and
 * publish or abort. records/routine.c describes the records. */
#include "catalog/internal.h"

#define FUNCTIONS_BYTES (KL_CATALOG_RECORD_MAX / 4)

/* Makes the triggers of the function `from` call `to`. If to.name is NULL, drops them. A NULL
 * from.name matches every function of the namespace. */
static enum kl_rc redirect_triggers(
    struct kl_catalog *c, struct kl_qualified from, struct kl_qualified to, int64_t now_us, struct kl_err *err) {
    enum kl_rc rc = KL_OK;
    for (size_t i = 0; rc == KL_OK && i < kl_catalog__base(c)->n_tables; i++) {
        struct kl_table *t = kl_catalog__base(c)->tables[i];
        kl_table_ref(t); /* altering the table releases the snapshot's reference */
        for (size_t k = 0; rc == KL_OK && k < t->n_triggers; k++) {
            struct kl_trigger trigger = t->triggers[k];
            if (strcmp(trigger.function.ns, from.ns) != 0 ||
                (from.name != NULL && strcmp(trigger.function.name, from.name) != 0)) {
                continue;
            }
            trigger.function = to;
            const struct kl_alter alter = {.op = KL_ALTER_TRIGGER,
                .column = kl_slice_str(trigger.name),
                .trigger = to.name != NULL ? &trigger : NULL};
            uint32_t version;
            rc = kl_cat_alter_table(c, kl_slice_str(t->ns), kl_slice_str(t->name), &alter, now_us, &version, err);
        }
        kl_table_unref(t);
    }
    return rc;
}

enum kl_rc kl_cat_drop_triggers_using(struct kl_catalog *c, const char *ns, int64_t now_us, struct kl_err *err) {
    return redirect_triggers(c, (struct kl_qualified){.ns = ns}, (struct kl_qualified){0}, now_us, err);
}

/* Appends a function to `out`, and its optional parts to the other buffers. Returns true if it has such a part. */
static bool encode_function(struct kl_buf *out, struct kl_buf *privileges, struct kl_buf *comments,
    struct kl_buf *allowed, const struct kl_function *f) {
    kl_buf_lstr(out, kl_slice_str(f->name));
    kl_buf_lstr(out, kl_slice_str(f->signature));
    kl_buf_lstr(out, kl_slice_str(f->result));
    kl_buf_lstr(out, kl_slice_str(f->definition));
    kl_buf_u8(privileges, f->granted);
    kl_buf_u8(privileges, f->revoked);
    kl_buf_lstr(comments, kl_slice_str(f->comment));
    kl_buf_u8(allowed, f->is_allowed);
    if (f->is_allowed) {
        kl_buf_lstr(allowed, f->allowed_arguments);
    }
    return f->is_allowed || f->granted != 0 || f->revoked != 0 || f->comment != NULL;
}

void kl_catalog__store_functions(struct kl_catalog *c, struct kl_slice ns, struct kl_functions *list) {
    const struct kl_namespace *old = kl_cat_namespace(kl_catalog__base(c), ns);
    if (old->functions == list) {
        return;
    }
    struct kl_catalog__ns *next =
        kl_catalog__ns_new(kl_slice_str(old->name), kl_slice_str(old->options_json), old->created_us, old->n_tables);
    struct kl_namespace others = *old;
    others.functions = NULL;
    kl_catalog__ns_with_objects(next, &others)->pub.functions = list;
    kl_catalog__store_namespace(c, next);
}

enum kl_rc kl_cat_change_function(struct kl_catalog *c, const char *ns_name, const struct kl_function *old,
    const struct kl_function *function, int64_t now_us, struct kl_err *err) {
    KL_ASSERT(old != NULL || function != NULL);
    if (function != NULL && kl_slice_str(function->comment).len > KL_CATALOG_COMMENT_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "a comment can have at most %u bytes", KL_CATALOG_COMMENT_MAX);
    }
    bool loses_name = old != NULL && (function == NULL || strcmp(function->name, old->name) != 0);
    if (loses_name && old->signature[0] == '\0') { /* only a function without arguments can have triggers */
        const struct kl_qualified from = {ns_name, old->name}, to = {ns_name, function != NULL ? function->name : NULL};
        KL_TRY(redirect_triggers(c, from, to, now_us, err));
    }

    const struct kl_namespace *ns;
    KL_TRY(kl_catalog__find_namespace(c, kl_slice_str(ns_name), &ns, err));
    if (old != NULL) { /* the draft has its own copy if the change has already modified the namespace */
        old = kl_cat_function(kl_catalog__base(c), (struct kl_qualified){ns_name, old->name}, old->signature);
    }
    size_t n_old = ns->functions != NULL ? ns->functions->n : 0, n = n_old - (old != NULL) + (function != NULL);
    struct kl_buf record, privileges = {0};
    kl_auto_buf comments = {0};
    kl_auto_buf allowed = {0};
    bool has_options = false;
    kl_buf_init(&record, FUNCTIONS_BYTES);
    kl_buf_varint(&record, n);
    for (size_t i = 0; i < n_old; i++) {
        if (&ns->functions->all[i] != old) {
            has_options |= encode_function(&record, &privileges, &comments, &allowed, &ns->functions->all[i]);
        }
    }
    if (function != NULL) {
        has_options |= encode_function(&record, &privileges, &comments, &allowed, function);
    }
    if (has_options) {
        kl_buf_slice(&record, kl_buf_view(&privileges));
        record.failed |= privileges.failed;
    }
    kl_buf_deinit(&privileges);
    if (comments.len > n || allowed.len > n) { /* an absent part takes one byte */
        kl_buf_slice(&record, kl_buf_view(&comments));
    }
    if (allowed.len > n) {
        kl_buf_slice(&record, kl_buf_view(&allowed));
    }
    record.failed |= comments.failed || allowed.failed;

    struct kl_functions *list = NULL;
    bool fits = !record.failed && (n == 0 || kl_catalog__functions_decode(kl_buf_view(&record), &list) == KL_OK);
    kl_buf_deinit(&record);
    if (!fits) {
        return kl_fail(err, KL_E_TOO_LARGE, "a namespace can have at most %d functions, with a total size of %u MiB",
            KL_FUNCTIONS_MAX, FUNCTIONS_BYTES >> 20);
    }
    kl_catalog__store_functions(c, kl_slice_str(ns_name), list);
    return KL_OK;
}

enum kl_rc kl_cat_move_function(struct kl_catalog *c, const char *from, const char *to,
    const struct kl_function *function, int64_t now_us, struct kl_err *err) {
    KL_TRY(kl_cat_change_function(c, to, NULL, function, now_us, err));
    if (function->signature[0] == '\0') {
        KL_TRY(redirect_triggers(
            c, (struct kl_qualified){from, function->name}, (struct kl_qualified){to, function->name}, now_us, err));
    }
    return kl_cat_change_function(c, from, function, NULL, now_us, err);
}
