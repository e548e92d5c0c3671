/* Reads the tokens, expressions, targets and declarations of PL/pgSQL. See parser.h. */
#include "sql/bind/routine/parser.h"
#include "types/composite.h"

/* ---- tokens ---- */

void kl_pl__advance(struct kl_pl *p) {
    p->consumed = p->lexer.cur;
    kl_sql__scan(&p->lexer, &p->token);
    if (p->token.punct == '.' && p->lexer.cur < p->lexer.end && *p->lexer.cur == '.') {
        p->token = (struct kl_tok){.kind = KL_TOK_OP, .text = kl_slice(p->token.text.ptr, 2)};
        p->lexer.cur++;
    }
}

bool kl_pl__is_at(const struct kl_pl *p, const char *words) {
    while (*words != '\0') {
        size_t len = strcspn(words, " ");
        if (kl_slice_ieq(p->token.text, kl_slice(words, len))) {
            return true;
        }
        words += len + (words[len] == ' ');
    }
    return false;
}

bool kl_pl__take(struct kl_pl *p, const char *words) {
    bool matches = kl_pl__is_at(p, words);
    if (matches) {
        kl_pl__advance(p);
    }
    return matches;
}

enum kl_rc kl_pl__syntax_error(struct kl_pl *p) {
    if (p->token.kind == KL_TOK_END) {
        kl_fail(p->c->err, KL_E_INVALID_SQL, "syntax error at end of input");
    } else {
        kl_fail(p->c->err, KL_E_INVALID_SQL, "syntax error at or near \"%.*s\"", KL_FMT(p->token.text));
    }
    return KL_E_INVALID_SQL;
}

enum kl_rc kl_pl__expect(struct kl_pl *p, const char *words) {
    return kl_pl__take(p, words) ? KL_OK : kl_pl__syntax_error(p);
}

enum kl_rc kl_pl__reject(struct kl_pl *p, const char *construct) {
    return kl_fail(p->c->err, KL_E_UNSUPPORTED, "%s is not supported in PL/pgSQL", construct);
}

enum kl_rc kl_pl__name(struct kl_pl *p, const char **ret) {
    if (p->token.kind != KL_TOK_WORD && p->token.kind != KL_TOK_IDENT) {
        return kl_pl__syntax_error(p);
    }
    *ret = kl_sql__spelled_name(&p->token, p->c->arena).ptr;
    KL_TRY_ALLOC(*ret != NULL, p->c->err);
    if (**ret == '\0') { /* hidden variables have the empty name */
        return kl_pl__syntax_error(p);
    }
    kl_pl__advance(p);
    return KL_OK;
}

/* ---- expressions ---- */

enum kl_rc kl_pl__text(struct kl_pl *p, const char *ends, const char **ret) {
    const char *from = p->token.text.ptr;
    bool follows_dot = false;
    for (int depth = 0; depth > 0 || !(p->token.punct == ';' || (!follows_dot && kl_pl__is_at(p, ends)));) {
        char punct = p->token.punct;
        depth += (punct == '(' || punct == '[') - (punct == ')' || punct == ']');
        if (depth < 0 || punct == ';' || p->token.kind == KL_TOK_END) {
            return kl_pl__syntax_error(p);
        }
        follows_dot = punct == '.';
        kl_pl__advance(p);
    }
    if (p->token.text.ptr == from) {
        return kl_pl__syntax_error(p);
    }
    *ret = kl_arena_dup(p->c->arena, kl_slice(from, (size_t)(p->consumed - from))).ptr;
    return *ret != NULL ? KL_OK : kl_fail_memory(p->c->err);
}

enum kl_rc kl_pl__expression(
    struct kl_pl *p, const char *ends, enum kl_instruction_op op, struct kl_instruction **ret) {
    const char *text;
    KL_TRY(kl_pl__text(p, ends, &text));
    KL_TRY(kl_compiler__emit(p->c, op, ret));
    return kl_compiler__sql(p->c, *ret, "SELECT ", text);
}

enum kl_rc kl_pl__select(struct kl_pl *p, struct kl_instruction *in, struct kl_buf *list) {
    kl_buf_putc(list, '\0');
    return kl_compiler__sql(p->c, in, "SELECT ", list->failed ? NULL : list->data);
}

/* ---- targets ---- */

enum kl_rc kl_pl__targets(struct kl_pl *p, struct kl_pl_target **ret) {
    do {
        struct kl_pl_target *t = *ret = KL_ARENA_NEW(p->c->arena, struct kl_pl_target);
        KL_TRY_ALLOC(t != NULL, p->c->err);
        if (p->token.kind == KL_TOK_PARAM) {
            return kl_pl__reject(p, "assignment to a numbered parameter");
        }
        KL_TRY(kl_pl__name(p, &t->name));
        if (kl_pl__take(p, ".")) {
            t->qualifier = t->name;
            KL_TRY(kl_pl__name(p, &t->name));
        }
        if (kl_pl__is_at(p, ". [")) {
            return kl_pl__reject(p, "assignment to a part of a value");
        }
        ret = &t->next;
    } while (kl_pl__take(p, ","));
    return KL_OK;
}

/* Resolves the target of an assignment. */
static enum kl_rc find_target(struct kl_pl *p, const struct kl_pl_target *t, size_t *ret) {
    struct kl_compiler *c = p->c;
    KL_TRY(kl_compiler__lookup(c, t->qualifier, t->name, ret));
    if (*ret == SIZE_MAX && t->qualifier != NULL) {
        size_t record;
        KL_TRY(kl_compiler__lookup(c, NULL, t->qualifier, &record));
        KL_TRY(kl_compiler__field(c, record, t->name, ret));
    }
    if (*ret == SIZE_MAX) {
        bool is_special = strcmp(t->name, "new") == 0 || strcmp(t->name, "old") == 0 || strncmp(t->name, "tg_", 3) == 0;
        return c->is_trigger && is_special
                   ? kl_pl__reject(p, "NEW or OLD as one of several targets, or assignment to a TG_ variable,")
                   : kl_fail(c->err, KL_E_INVALID_SQL, "\"%s\" is not a known variable", t->name);
    }

    const struct kl_variable *v = &c->routine->variables[*ret];
    return v->is_constant ? kl_fail(c->err, KL_E_INVALID_SQL, "variable \"%s\" is declared CONSTANT", t->name) : KL_OK;
}

bool kl_pl__is_trigger_row(const struct kl_pl *p, const struct kl_pl_target *t) {
    size_t variable;
    return p->c->is_trigger && t != NULL && t->next == NULL && t->qualifier == NULL &&
           (strcmp(t->name, "new") == 0 || strcmp(t->name, "old") == 0) &&
           kl_compiler__lookup(p->c, NULL, t->name, &variable) == KL_OK && variable == SIZE_MAX;
}

/* Replaces *list, which names NEW or OLD, with the fields of that row. There are none without a table. */
static enum kl_rc expand_trigger_row(struct kl_compiler *c, const struct kl_pl_target **list) {
    const char *record = (*list)->name;
    struct kl_pl_target *first = NULL;
    for (size_t i = c->table != NULL ? c->table->n_cols : 0; i-- > 0;) {
        struct kl_pl_target *field = KL_ARENA_NEW(c->arena, struct kl_pl_target);
        KL_TRY_ALLOC(field != NULL, c->err);
        *field = (struct kl_pl_target){.next = first, .qualifier = record, .name = c->table->cols[i].name};
        first = field;
    }
    *list = first;
    return KL_OK;
}

enum kl_rc kl_pl__set_targets(struct kl_pl *p, struct kl_instruction *in, const struct kl_pl_target *list) {
    struct kl_compiler *c = p->c;
    size_t n = 0;
    if (kl_pl__is_trigger_row(p, list)) {
        KL_TRY(expand_trigger_row(c, &list));
    }
    for (const struct kl_pl_target *t = list; t != NULL; t = t->next) {
        n++;
    }
    in->targets = KL_ARENA_ARRAY(c->arena, size_t, n + 1);
    KL_TRY_ALLOC(in->targets != NULL, c->err);

    for (const struct kl_pl_target *t = list; t != NULL; t = t->next) {
        size_t variable;
        enum kl_rc rc = find_target(p, t, &variable);
        if (rc != KL_OK) {
            return rc == KL_E_INVALID_SQL ? rc : kl_compiler__defer(c, in, rc);
        }
        if (n > 1 && c->routine->variables[variable].column.type.id == KL_T_RECORD) {
            return kl_fail(c->err, KL_E_INVALID_SQL, "the record \"%s\" cannot be one of several targets", t->name);
        }
        in->targets[in->n_targets++] = variable;
    }
    return KL_OK;
}

/* ---- declarations ---- */

/* Resolves `source`%TYPE, where `source` names a variable or a column. */
static enum kl_rc copy_type(struct kl_pl *p, const char *source, struct kl_variable *ret) {
    struct kl_compiler *c = p->c;
    struct kl_pl names = {.c = c};
    const char *qualifier = NULL, *name = NULL, *table_end = source;
    kl_sql__scan_init(&names.lexer, kl_slice_str(source));
    kl_pl__advance(&names);
    KL_TRY(kl_pl__name(&names, &name));
    while (names.token.kind != KL_TOK_END) {
        qualifier = name;
        table_end = names.consumed;
        KL_TRY(kl_pl__expect(&names, "."));
        KL_TRY(kl_pl__name(&names, &name));
    }

    size_t variable = SIZE_MAX;
    if (qualifier == NULL) {
        KL_TRY(kl_compiler__lookup(c, NULL, name, &variable));
    }
    if (variable != SIZE_MAX) {
        *ret = c->routine->variables[variable];
        return KL_OK;
    }

    kl_autofree char *table = kl_xprintf("%.*s", (int)(table_end - source), source);
    struct kl_variable row = {0};
    if (qualifier != NULL) {
        KL_TRY(kl_compiler__typed(c, "", table, &row));
    }
    const struct kl_fields *fields = kl_type_fields(row.column.type);
    for (size_t i = 0; fields != NULL && i < fields->n; i++) {
        if (kl_slice_ieq_str(fields->items[i].name, name)) {
            *ret = (struct kl_variable){.column.type = fields->items[i].type};
            return kl_sql__parameter_cast(ret->column.type, c->arena, &ret->cast, c->err);
        }
    }
    return kl_fail(c->err, KL_E_INVALID_SQL, "invalid type name \"%s%%TYPE\"", source);
}

/* Consumes the type of a declaration. */
static enum kl_rc read_type(struct kl_pl *p, struct kl_variable *ret) {
    const char *type;
    KL_TRY(kl_pl__text(p, "% not := = default collate", &type));
    if (kl_slice_ieq_str(kl_slice_str(type), "record")) {
        *ret = (struct kl_variable){.column.type = KL_TYPE(RECORD)};
        return KL_OK;
    }
    if (!kl_pl__take(p, "%")) {
        return kl_compiler__typed(p->c, "", type, ret);
    }
    if (kl_pl__take(p, "type")) {
        return copy_type(p, type, ret);
    }
    KL_TRY(kl_pl__expect(p, "rowtype"));
    KL_TRY(kl_compiler__typed(p->c, "", type, ret));
    return ret->column.type.id == KL_T_RECORD ? KL_OK : kl_pl__reject(p, "%ROWTYPE after the name of a built-in type");
}

enum kl_rc kl_pl__declaration(struct kl_pl *p, const struct kl_visible_variable *outer) {
    struct kl_compiler *c = p->c;
    const char *name;
    KL_TRY(kl_pl__name(p, &name));
    KL_TRY(kl_sql__work(10 * c->routine->n_variables, c->err));
    for (const struct kl_visible_variable *v = c->visible; v != outer; v = v->next) {
        if (strcmp(c->routine->variables[v->variable].column.name, name) == 0) {
            return kl_fail(c->err, KL_E_INVALID_SQL, "duplicate declaration of \"%s\"", name);
        }
    }
    if (kl_pl__is_at(p, "alias cursor scroll no refcursor")) {
        return kl_pl__reject(p, kl_pl__is_at(p, "alias") ? "ALIAS" : "CURSOR");
    }

    struct kl_variable variable = {0};
    bool is_constant = kl_pl__take(p, "constant");
    KL_TRY(read_type(p, &variable));
    if (kl_pl__is_at(p, "collate")) {
        return kl_pl__reject(p, "COLLATE");
    }
    variable.is_constant = is_constant;
    variable.initial = kl_val_null(variable.column.type.id);
    variable.column.name = name;
    variable.column.nullable = !kl_pl__take(p, "not");
    if (!variable.column.nullable) {
        KL_TRY(kl_pl__expect(p, "null"));
    }

    struct kl_instruction *in;
    if (kl_pl__take(p, ":= = default")) {
        KL_TRY(kl_pl__expression(p, "", KL_DO_ASSIGN, &in));
    } else if (variable.column.nullable) {
        KL_TRY(kl_compiler__emit(c, KL_DO_ASSIGN, &in));
    } else {
        return kl_fail_state(c->err, KL_E_INVALID_SQL, KL_STATE_NULL_VALUE_NOT_ALLOWED,
            "variable \"%s\" is declared NOT NULL, so it needs a default", name);
    }
    KL_TRY(kl_compiler__declare(c, variable, &in->variable));
    c->visible->label = p->scope->label;
    return kl_pl__expect(p, ";");
}
