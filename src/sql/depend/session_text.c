/* Makes the text of a new definition independent of the session that creates it. See session_text.h.
 *
 * A timestamp literal whose value depends on the time zone or on its type is replaced with its value. That value is in
 * the text, so that a dump keeps it, whichever session loads it. */
#include "sql/depend/session_text.h"
#include "sql/bind/stored_text.h"
#include "sql/depend/function_body.h"

struct rewrite {
    struct kl_uses uses;
    struct kl_plan *plan;
    struct kl_err *err;
};

/* ---- timestamp literals ---- */

/* Reads a literal in a time zone, and prints its value in UTC. Returns an empty slice if it is invalid. */
static struct kl_slice print_value(const struct kl_use *use, struct kl_time_settings time, struct kl_arena *arena) {
    struct kl_val text = kl_val_text(kl_slice_str(use->name)), value;
    struct kl_err ignored = {0};
    text.flags = KL_VAL_UNKNOWN | KL_VAL_IGNORE_ZONE;
    if (kl_val_cast_in(time, &text, use->timestamp_type, KL_CAST_EXPLICIT, arena, &value, &ignored) != KL_OK ||
        kl_val_cast_in(KL_TIME_DEFAULTS, &value, KL_TYPE(TEXT), KL_CAST_EXPLICIT, arena, &text, &ignored) != KL_OK) {
        return KL_S("");
    }
    return kl_val_slice(&text);
}

/* Returns true if the use is a timestamp that sessions, or the two types, can read differently. */
static bool is_ambiguous(const struct kl_use *use) {
    if (use->timestamp_type.id == KL_T_NULL || kl_sql__is_clock_word(kl_slice_str(use->name))) {
        return false;
    }
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    const struct kl_time_settings other_zone = {.offset_minutes = 60};
    const struct kl_slice value = print_value(use, KL_TIME_DEFAULTS, &arena);
    if (!kl_slice_eq(value, print_value(use, other_zone, &arena))) {
        return true;
    }

    /* Only one of the two types ignores an offset, and ALTER TABLE can change a column from one to the other. */
    const uint8_t id = use->timestamp_type.id;
    if (id != KL_T_TIMESTAMP && id != KL_T_DATETIME) {
        return false;
    }
    struct kl_use other = *use;
    other.timestamp_type = id == KL_T_TIMESTAMP ? KL_TYPE(DATETIME) : KL_TYPE(TIMESTAMP);
    const struct kl_slice as_written = print_value(&other, KL_TIME_DEFAULTS, &arena);
    other.name = kl_arena_dup(&arena, value).ptr;
    return other.name != NULL && !kl_slice_eq(as_written, print_value(&other, KL_TIME_DEFAULTS, &arena));
}

static enum kl_rc fail_literal(const struct kl_use *use, struct kl_err *err) {
    kl_fail(
        err, KL_E_UNSUPPORTED, "cannot store the timestamp \"%.60s\", whose value depends on the session", use->name);
    kl_err_hint(err, "Write a TIMESTAMPTZ with an offset, and a TIMESTAMP without one.");
    return KL_E_UNSUPPORTED;
}

/* Returns the first use at or after `from` of the same string as `like`, or NULL. */
static struct kl_use *next_occurrence(const struct kl_uses *uses, struct kl_use *from, const struct kl_use *like) {
    for (; from < uses->items + uses->n; from++) {
        if ((from->kind == KL_USE_STRING || from->kind == KL_USE_LABEL) && strcmp(from->name, like->name) == 0) {
            return from;
        }
    }
    return NULL;
}

/* Appends `text` with the ambiguous occurrences of one string replaced, and clears their types. Tokens are matched by
 * their order, because the binder's locations can refer to a derived text. If the binder has skipped an occurrence, all
 * the others must have one type. */
static enum kl_rc replace_string(struct rewrite *x, struct kl_use literal, struct kl_slice text, struct kl_buf *out) {
    struct kl_use *next = next_occurrence(&x->uses, x->uses.items, &literal);
    bool has_one_type = true;
    const char *copied = text.ptr;
    struct kl_lexer lexer;
    struct kl_tok token;
    kl_sql__scan_init(&lexer, text);
    for (kl_sql__scan(&lexer, &token); token.kind != KL_TOK_END; kl_sql__scan(&lexer, &token)) {
        if (token.kind != KL_TOK_STRING || !kl_slice_eq_str(kl_sql__tok_body(&token), literal.name)) {
            continue;
        }
        const struct kl_use use = next != NULL ? *next : literal;
        if (next != NULL) {
            has_one_type &= kl_type_same(use.timestamp_type, literal.timestamp_type);
            next->timestamp_type = (struct kl_type){0};
            next = next_occurrence(&x->uses, next + 1, &literal);
        } else if (!has_one_type) {
            return fail_literal(&literal, x->err);
        }

        if (is_ambiguous(&use)) {
            struct kl_slice value = print_value(&use, x->plan->time, &x->plan->arena);
            if (value.len == 0) {
                return fail_literal(&literal, x->err);
            }
            kl_buf_append(out, copied, (size_t)(token.text.ptr - copied));
            kl_text_to_sql(value, out);
            copied = lexer.cur;
        }
    }
    kl_buf_append(out, copied, (size_t)(lexer.end - copied));
    return next == NULL ? KL_OK : fail_literal(&literal, x->err);
}

/* Replaces all ambiguous literals in *text. */
static enum kl_rc replace_literals(struct rewrite *x, const char **text) {
    kl_auto_buf result = {0};
    struct kl_slice current = kl_slice_str(*text);
    for (size_t i = 0; i < x->uses.n; i++) {
        if (!is_ambiguous(&x->uses.items[i])) {
            continue;
        }
        kl_auto_buf out = {0};
        KL_TRY(kl_sql__work(current.len, x->err));
        KL_TRY(replace_string(x, x->uses.items[i], current, &out));
        kl_buf_clear(&result);
        kl_buf_slice(&result, kl_buf_view(&out));
        KL_TRY_ALLOC(!out.failed && !result.failed, x->err);
        current = kl_buf_view(&result);
    }
    if (result.len > 0) {
        KL_TRY(kl_sql__plan_dup(x->plan, current, &current, x->err));
        *text = current.ptr;
    }
    return KL_OK;
}

/* ---- definitions ---- */

enum kl_rc kl_definition_keep_meaning(
    struct kl_definition d, const struct kl_cat *cat, struct kl_plan *plan, const char **text, struct kl_err *err) {
    struct rewrite x = {.plan = plan, .err = err};
    d.text = kl_slice_str(*text);
    d.ns = d.table->ns;
    (void)kl_definition_uses(&d, cat, &x.uses, &(struct kl_err){0});
    enum kl_rc rc = replace_literals(&x, text);
    kl_uses_deinit(&x.uses);
    return rc;
}

enum kl_rc kl_default_keep_meaning(const char *ns, struct kl_type type, const struct kl_cat *cat, struct kl_plan *plan,
    const char **text, struct kl_err *err) {
    struct kl_column column = {.name = "", .type = type, .def.kind = KL_DEFAULT_EXPR};
    const struct kl_table table = {.ns = ns, .cols = &column, .n_cols = 1};
    const struct kl_definition d = {.kind = KL_DEFINITION_DEFAULT, .table = &table, .column = &column};
    return kl_definition_keep_meaning(d, cat, plan, text, err);
}

/* Replaces the ambiguous literals of one part of a new function in *text. */
static enum kl_rc rewrite_function(
    const struct kl_cat *cat, struct kl_plan *plan, size_t part, const char **text, struct kl_err *err) {
    const struct kl_function *f = &plan->routine->function;
    const struct kl_definition d = {.kind = KL_DEFINITION_FUNCTION,
        .ns = plan->routine->name.ns,
        .function = f,
        .part = part,
        .text = kl_slice_str(f->definition)};
    struct rewrite x = {.plan = plan, .err = err};
    (void)kl_definition_uses(&d, cat, &x.uses, &(struct kl_err){0});
    enum kl_rc rc = replace_literals(&x, text);
    kl_uses_deinit(&x.uses);
    return rc;
}

enum kl_rc kl_function_keep_meaning(
    const struct kl_cat *cat, struct kl_plan *plan, const char *body, struct kl_err *err) {
    const char **definition = &plan->routine->function.definition, *new_body = body;
    KL_TRY(rewrite_function(cat, plan, KL_PART_SIGNATURE, definition, err));
    const char *marker = kl_sql__find_comment(kl_slice_str(*definition), KL_ATOMIC_COMMENT);
    if (marker != NULL) {
        KL_TRY(rewrite_function(cat, plan, KL_PART_BODY, &new_body, err));
    }
    if (new_body == body) {
        return KL_OK;
    }

    struct kl_lexer lexer;
    struct kl_tok quoted;
    kl_sql__scan_init(&lexer, kl_slice_str(marker));
    kl_sql__scan(&lexer, &quoted); /* AS */
    kl_sql__scan(&lexer, &quoted);
    kl_auto_buf out = {0};
    kl_buf_append(&out, *definition, (size_t)(quoted.text.ptr - *definition));
    kl_text_to_sql(kl_slice_str(new_body), &out);
    kl_buf_puts(&out, lexer.cur);
    *definition = out.failed ? NULL : kl_arena_dup(&plan->arena, kl_buf_view(&out)).ptr;
    return *definition != NULL ? KL_OK : kl_fail_memory(err);
}
