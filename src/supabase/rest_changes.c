#include "supabase/rest_changes.h"

#include "base/json.h"
#include "catalog/sequence.h"
#include "supabase/rest_query.h"

/* Appends the select list. It ends with _seq, which is not sent, so that it is never empty. */
static enum kl_rc put_columns(struct kl_rest__translator *t, struct kl_slice names) {
    struct kl_json_walk walk;
    if (!kl_json_walk(&walk, names, false)) {
        kl_buf_putc(&t->sql, '*');
        return KL_OK;
    }
    bool *is_selected = KL_ARENA_ARRAY(t->arena, bool, t->root.n_cols + 1);
    KL_TRY_ALLOC(is_selected != NULL, t->err);
    for (struct kl_slice key, name; kl_json_next(&walk, &key, &name);) {
        const struct kl_column *c;
        if (kl_json_kind(name) != KL_JSON_STRING) {
            return kl_rest_fail(t->err, KL_REST_SYNTAX, "select must be an array of column names");
        }
        KL_TRY(kl_json_unquote(name, t->arena, &name, t->err));
        KL_TRY(kl_rest__need_column(&t->root, name, &c, t->err));
        is_selected[c - t->root.cols] = true;
    }

    for (size_t i = 0; i < t->root.n_cols; i++) {
        if (is_selected[i] || t->root.cols[i].pk_pos > 0) {
            kl_rest__put_name(t, NULL, t->root.cols[i].name);
            kl_buf_puts(&t->sql, ", ");
        }
    }
    kl_buf_puts(&t->sql, "_seq");
    return KL_OK;
}

/* Finds the table, and prints its query. */
static enum kl_rc translate(struct kl_rest__translator *t, const struct kl_rest_changes *r) {
    struct kl_table *table = kl_cat_table(t->cat, kl_cat_resolve_namespace(t->cat, r->schema), r->table);
    if (table == NULL || !kl_slice_eq_str(r->table, table->name) || kl_table_is_sequence(table)) {
        return kl_rest_fail(
            t->err, KL_REST_NO_TABLE, "table %.*s.%.*s does not exist", KL_FMT(r->schema), KL_FMT(r->table));
    }
    if (table->type == KL_TABLE_VIEW) {
        return kl_fail(t->err, KL_E_UNSUPPORTED, "changes of a view are not supported");
    }
    kl_rest__use_table(&t->root, table);
    KL_TRY(kl_rest__parse_change_filter(t, r->filter));

    kl_buf_puts(&t->sql, "SELECT ");
    KL_TRY(put_columns(t, r->columns));
    kl_buf_puts(&t->sql, " FROM ");
    kl_rest__put_name(t, table->ns, table->name);
    kl_buf_puts(&t->sql, " AS t0");
    KL_TRY(kl_rest__put_where(t, &t->root));
    return kl_rest__end_statement(t);
}

enum kl_rc kl_rest_translate_changes(const struct kl_rest_changes *request, const struct kl_cat *cat,
    struct kl_arena *arena, struct kl_rest_statement *ret, struct kl_err *err) {
    struct kl_rest_translation result = {0};
    struct kl_rest__translator t = {.cat = cat, .arena = arena, .err = err, .result = &result};
    enum kl_rc rc = translate(&t, request);
    kl_buf_deinit(&t.sql);
    kl_buf_deinit(&t.params);
    *ret = result.statements[0];
    return rc;
}
