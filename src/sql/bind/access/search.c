/* Chooses a text index for a condition `x @@ query`.
 *
 * The index contains the words of its columns, so x may combine those columns in any form that creates no new words,
 * such as coalesce(title, '') || ' ' || body. The condition is rechecked on every row that the index returns. An index
 * that covers more columns than the condition, or that can evaluate only part of the query, returns extra rows but
 * never misses one. */
#include "sql/bind/binder.h"
#include "sql/bind/table_expressions.h"
#include "text/text.h"

static bool calls(const struct kl_expr *e, const char *name) {
    return e->kind == KL_EXPR_KIND_CALL && strcmp(e->func->name, name) == 0;
}

/* ---- checking that an index contains all words of an expression ---- */

struct cover {
    const struct kl_access_input *in;
    const struct kl_index *index;
    bool trusts_params; /* a parameter is assumed to have the value that the index needs */
};

static bool is_trusted(const struct cover *c, const struct kl_expr *e) {
    return c->trusts_params && (e->flags & KL_EXPR_STATEMENT) &&
           !(e->flags & (KL_EXPR_ROW | KL_EXPR_OUTER_PARAM | KL_EXPR_QUERY));
}

static bool has_column(const struct cover *c, const struct kl_expr *e) {
    const struct kl_access_input *in = c->in;
    int col =
        e->index >= in->first && e->index - in->first < in->n_slots ? in->slots[e->index - in->first] : KL_COL_NONE;
    for (size_t i = 0; i < c->index->n_cols; i++) {
        if (c->index->cols[i] == col) {
            return true;
        }
    }
    return false;
}

/* Returns true if e is a string constant without any words. If `separates` is set, it must also contain a space, so
 * that it separates the adjacent strings. */
static bool is_blank(const struct cover *c, const struct kl_expr *e, bool separates) {
    struct kl_text_reader r;
    struct kl_text_word w;
    if (!kl_expr__is_const(e) || e->value.null || e->value.type != KL_T_TEXT) {
        return is_trusted(c, e);
    }
    struct kl_slice text = kl_val_slice(&e->value);
    kl_text_read(&r, KL_TEXT_SIMPLE, KL_TEXT_BOTH, text);
    if (separates && (text.len == 0 || memchr(text.ptr, ' ', text.len) == NULL)) {
        return false;
    }
    const bool may_extend_word = separates && (unsigned char)text.ptr[0] >= 0x80; /* as a mark or a superscript does */
    return !may_extend_word && !kl_text_next(&r, &w);
}

static bool covers(const struct cover *c, const struct kl_expr *e);

/* Returns true if the index covers every operand of a concatenation, and blank constants separate the operands. *last
 * is the operand before e, or NULL, and is updated. */
static bool covers_joined(const struct cover *c, const struct kl_expr *e, const struct kl_expr **last) {
    if (e->kind == KL_EXPR_KIND_OP && e->op == KL_OP_CONCAT) {
        return covers_joined(c, e->args[0], last) && covers_joined(c, e->args[1], last);
    }
    bool separates = !*last || is_blank(c, *last, true) || is_blank(c, e, true);
    *last = e;
    return separates && covers(c, e);
}

/* Returns true if the index contains every word that e can produce. e may be an indexed column, a blank constant, or a
 * concatenation, coalesce or concat_ws of these. */
static bool covers(const struct cover *c, const struct kl_expr *e) {
    const struct kl_expr *last = NULL;
    if (e->kind == KL_EXPR_KIND_SLOT) {
        return has_column(c, e);
    }
    if (e->kind == KL_EXPR_KIND_OP && e->op == KL_OP_CONCAT) {
        return covers_joined(c, e, &last);
    }
    bool coalesce = calls(e, "coalesce"), listed = calls(e, "concat_ws") && is_blank(c, e->args[0], true);
    for (uint32_t i = listed; i < e->n_args; i++) {
        if ((!coalesce && !listed) || !covers(c, e->args[i])) {
            return false;
        }
    }
    return coalesce || listed || is_blank(c, e, false);
}

/* ---- finding the condition ---- */

/* Stores in *ret the language that the constant `named` specifies, or English if `named` is NULL. Returns false if it
 * is not a constant or not a known language. */
static bool language_of(const struct kl_expr *named, int *ret) {
    if (named && (!kl_expr__is_const(named) || named->value.null)) {
        return false;
    }
    return kl_text_language(named ? kl_val_slice(&named->value) : KL_S("english"), ret, NULL) == KL_OK;
}

/* Fills *ret for one @@ condition. Returns true if its query does not depend on the row and a text index covers its
 * document. */
static bool match(struct cover c, const struct kl_expr *e, struct kl_access_search *ret) {
    const struct kl_expr *text = e->args[0], *query = e->args[1], *named = e->n_args > 2 ? e->args[2] : NULL;
    if (calls(query, "to_tsvector")) {
        text = e->args[1];
        query = e->args[0];
    }
    if (calls(text, "to_tsvector")) {
        named = text->n_args > 1 ? text->args[0] : NULL;
        text = text->args[text->n_args - 1];
        ret->is_tsquery = true;
    } else {
        ret->is_tsquery = query->type.pg == KL_PG_TSQUERY;
    }
    bool any_language = named != NULL && is_trusted(&c, named);
    if ((query->flags & (KL_EXPR_ROW | KL_EXPR_VOLATILE)) || (!any_language && !language_of(named, &ret->language))) {
        return false;
    }

    const struct kl_table *t = c.in->table;
    for (size_t i = 0; i < t->n_indexes; i++) {
        c.index = &t->indexes[i];
        if (kl_index_has_words(c.index) && c.index->state == KL_INDEX_READY &&
            (any_language || strcmp(c.index->options, kl_text_language_name(ret->language)) == 0) && covers(&c, text)) {
            ret->index_id = c.index->id;
            ret->query = query;
            return true;
        }
    }
    return false;
}

/* Finds the first operand of the top-level AND that can use a text index. Returns false if there is none. */
static bool find(struct cover c, const struct kl_expr *e, struct kl_access_search *ret) {
    if (calls(e, "@@")) {
        return match(c, e, ret);
    }
    for (uint32_t i = 0; e->kind == KL_EXPR_KIND_LOGIC && e->op == KL_EXPR_AND && i < e->n_args; i++) {
        if (find(c, e->args[i], ret)) {
            return true;
        }
    }
    return false;
}

enum kl_rc kl_sql__find_search(
    const struct kl_access_input *in, const struct kl_access_search **ret, struct kl_err *err) {
    struct kl_access_search found = {0}, *copy;
    *ret = NULL;
    if (!find((struct cover){.in = in}, in->filter, &found)) {
        kl_sql__report(in->misses_constants, find((struct cover){.in = in, .trusts_params = true}, in->filter, &found));
        return KL_OK;
    }
    copy = KL_ARENA_NEW(in->arena, struct kl_access_search);
    KL_TRY_ALLOC(copy, err);
    *copy = found;
    *ret = copy;
    return KL_OK;
}
