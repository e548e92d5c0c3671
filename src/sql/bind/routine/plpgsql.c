/* Compiles the blocks, conditionals and loops of PL/pgSQL. See parser.h. */
#include "sql/bind/routine/parser.h"

#define BODY_STATEMENTS 2000
#define WHEN_CONDITIONS 2000
#define BODY_BYTES 262144
#define DEPTH_MAX 64

static enum kl_rc compile_list(struct kl_pl *p);

static enum kl_rc count_statement(struct kl_pl *p) {
    if (++p->n_statements > BODY_STATEMENTS) {
        return kl_fail(p->c->err, KL_E_TOO_LARGE, "a PL/pgSQL body can have at most %d declarations and statements",
            BODY_STATEMENTS);
    }
    return KL_OK;
}

/* Emits a jump whose target is not known yet, and adds it to the list *pending, which is linked through `jump`. */
static enum kl_rc emit_pending(struct kl_compiler *c, enum kl_instruction_op op, struct kl_instruction **pending) {
    struct kl_instruction *previous = *pending;
    KL_TRY(kl_compiler__emit(c, op, pending));
    (*pending)->jump = previous;
    return KL_OK;
}

/* Makes the pending jumps lead to the next instruction. */
static void resolve_pending(struct kl_compiler *c, struct kl_instruction *pending) {
    while (pending != NULL) {
        struct kl_instruction *previous = (struct kl_instruction *)pending->jump;
        pending->jump = c->end;
        pending = previous;
    }
}

/* ---- conditionals ---- */

/* Compiles THEN and its statements. They are followed by a jump in *exits, and `skip` leads past them. */
static enum kl_rc compile_then(struct kl_pl *p, struct kl_instruction *skip, struct kl_instruction **exits) {
    KL_TRY(kl_pl__expect(p, "then"));
    KL_TRY(compile_list(p));
    KL_TRY(emit_pending(p->c, KL_DO_JUMP, exits));
    skip->jump = p->c->end;
    return KL_OK;
}

/* Compiles conditions with their statements. One of the keywords in `separators` precedes each further condition. */
static enum kl_rc compile_branches(struct kl_pl *p, const char *separators, struct kl_instruction **exits) {
    do {
        struct kl_instruction *test;
        KL_TRY(kl_pl__expression(p, "then", KL_DO_JUMP_UNLESS, &test));
        KL_TRY(compile_then(p, test, exits));
    } while (kl_pl__take(p, separators));
    return KL_OK;
}

static enum kl_rc compile_if(struct kl_pl *p) {
    struct kl_instruction *exits = NULL;
    KL_TRY(compile_branches(p, "elsif elseif", &exits));
    if (kl_pl__take(p, "else")) {
        KL_TRY(compile_list(p));
    }
    resolve_pending(p->c, exits);
    KL_TRY(kl_pl__expect(p, "end"));
    return kl_pl__expect(p, "if");
}

/* Compiles the operand and branches of CASE. One expression selects the branch, so the operand is evaluated once. */
static enum kl_rc compile_operand_branches(struct kl_pl *p, struct kl_instruction **exits) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf sql = {0};
    struct kl_compiler *c = p->c;
    struct kl_instruction *select, *match, *skip;
    const char *text;
    KL_TRY(kl_pl__text(p, "when", &text));
    KL_TRY(kl_pl__expect(p, "when"));
    KL_TRY(kl_compiler__emit(c, KL_DO_ASSIGN, &select));
    KL_TRY(kl_compiler__declare_value(c, "", kl_val_null(KL_T_TEXT), &select->variable));
    kl_buf_printf(&sql, "CASE (%s)", text);

    for (unsigned n = 0; n == 0 || kl_pl__take(p, "when"); n++) {
        KL_TRY(kl_compiler__emit(c, KL_DO_MATCH, &match));
        KL_TRY(kl_compiler__emit(c, KL_DO_JUMP, &skip));
        match->variable = select->variable;
        match->jump = c->end;
        match->text = kl_arena_printf(c->arena, "%u.", n);
        KL_TRY_ALLOC(match->text != NULL, c->err);
        do {
            KL_TRY(kl_pl__text(p, ", then", &text));
            kl_buf_printf(&sql, " WHEN (%s) THEN '%s'", text, match->text);
        } while (kl_pl__take(p, ","));
        KL_TRY(compile_then(p, skip, exits));
    }
    kl_buf_puts(&sql, " ELSE 'none' END");
    return kl_pl__select(p, select, &sql);
}

static enum kl_rc compile_case(struct kl_pl *p) {
    struct kl_instruction *exits = NULL, *in;
    KL_TRY(kl_pl__take(p, "when") ? compile_branches(p, "when", &exits) : compile_operand_branches(p, &exits));
    if (kl_pl__take(p, "else")) {
        KL_TRY(compile_list(p));
    } else {
        KL_TRY(kl_compiler__emit(p->c, KL_DO_NO_CASE, &in));
    }
    resolve_pending(p->c, exits);
    KL_TRY(kl_pl__expect(p, "end"));
    return kl_pl__expect(p, "case");
}

/* ---- loops ---- */

/* Declares the hidden variables of FOR or FOREACH, and emits the instruction that fetches each item. `open` is the
 * preceding instruction, which computes the items. */
static enum kl_rc begin_iteration(
    struct kl_pl *p, struct kl_instruction *open, enum kl_instruction_op next, const struct kl_pl_target *targets) {
    struct kl_pl_scope *loop = p->scope;
    loop->state = open->variable = p->c->routine->n_variables;
    for (size_t i = 0, unused; i < KL_LOOP_VARIABLES; i++) {
        KL_TRY(kl_compiler__declare_value(p->c, "", kl_val_null(KL_T_INT), &unused));
    }
    KL_TRY(emit_pending(p->c, next, &loop->exits));
    loop->start = loop->exits;
    loop->exits->variable = loop->state;
    return kl_pl__set_targets(p, loop->exits, targets);
}

/* Compiles the rest of the header of an integer FOR loop, after the two dots. */
static enum kl_rc compile_range(struct kl_pl *p, const struct kl_pl_target *target, const char *from, bool is_reverse) {
    struct kl_compiler *c = p->c;
    const char *to, *step = "1";
    if (target->next != NULL || target->qualifier != NULL) {
        return kl_fail(c->err, KL_E_INVALID_SQL, "an integer FOR loop must have exactly one variable");
    }
    KL_TRY(kl_pl__text(p, "by loop", &to));
    if (kl_pl__take(p, "by")) {
        KL_TRY(kl_pl__text(p, "loop", &step));
    }

    struct kl_instruction *open;
    size_t counter;
    KL_TRY(kl_compiler__emit(c, KL_DO_OPEN_RANGE, &open));
    open->is_reverse = is_reverse;
    KL_TRY(kl_compiler__sql(c, open, "SELECT ", kl_arena_printf(c->arena, "(%s), (%s), (%s)", from, to, step)));
    KL_TRY(kl_compiler__declare_value(c, target->name, kl_val_null(KL_T_INT), &counter));
    c->visible->label = p->scope->label;
    return begin_iteration(p, open, KL_DO_NEXT_INTEGER, target);
}

/* Compiles the header of a FOR loop over integers, a query or EXECUTE. */
static enum kl_rc compile_for(struct kl_pl *p) {
    struct kl_pl_target *targets;
    struct kl_instruction *open;
    KL_TRY(kl_pl__targets(p, &targets));
    KL_TRY(kl_pl__expect(p, "in"));
    if (kl_pl__take(p, "execute")) {
        KL_TRY(kl_pl__execute(p, KL_DO_OPEN_QUERY, &open));
        return begin_iteration(p, open, KL_DO_NEXT_ROW, targets);
    }

    const char *text;
    bool is_reverse = kl_pl__take(p, "reverse");
    KL_TRY(kl_pl__text(p, ".. loop", &text));
    if (is_reverse || kl_pl__is_at(p, "..")) {
        KL_TRY(kl_pl__expect(p, ".."));
        return compile_range(p, targets, text, is_reverse);
    }
    KL_TRY(kl_compiler__emit(p->c, KL_DO_OPEN_QUERY, &open));
    KL_TRY(kl_compiler__sql(p->c, open, "", text));
    return begin_iteration(p, open, KL_DO_NEXT_ROW, targets);
}

/* Compiles the header of a FOREACH loop. */
static enum kl_rc compile_foreach(struct kl_pl *p) {
    struct kl_pl_target *targets;
    struct kl_instruction *open;
    int64_t slice = 0;
    KL_TRY(kl_pl__targets(p, &targets));
    if (kl_pl__take(p, "slice")) {
        if (p->token.kind != KL_TOK_INT || !kl_parse_i64(p->token.text, &slice) || slice > INT32_MAX) {
            return kl_pl__syntax_error(p);
        }
        kl_pl__advance(p);
    }
    KL_TRY(kl_pl__expect(p, "in"));
    KL_TRY(kl_pl__expect(p, "array"));
    KL_TRY(kl_pl__expression(p, "loop", KL_DO_OPEN_ARRAY, &open));
    open->slice = (unsigned)slice;
    return begin_iteration(p, open, KL_DO_NEXT_ELEMENT, targets);
}

/* Emits the instruction that ends a FOR or FOREACH loop. Other scopes need none. */
static enum kl_rc close_loop(struct kl_compiler *c, const struct kl_pl_scope *scope) {
    struct kl_instruction *in;
    if (scope->state != 0) {
        KL_TRY(kl_compiler__emit(c, KL_DO_CLOSE, &in));
        in->variable = scope->state;
    }
    return KL_OK;
}

/* Compiles any kind of loop in p->scope, up to END LOOP. */
static enum kl_rc compile_loop(struct kl_pl *p) {
    struct kl_instruction *in;
    p->c->routine->has_loops = true;
    p->scope->start = p->c->end;
    if (kl_pl__take(p, "while")) {
        KL_TRY(kl_pl__expression(p, "loop", KL_DO_JUMP_UNLESS, &p->scope->exits));
    } else if (kl_pl__take(p, "for")) {
        KL_TRY(compile_for(p));
    } else if (kl_pl__take(p, "foreach")) {
        KL_TRY(compile_foreach(p));
    }

    KL_TRY(kl_pl__expect(p, "loop"));
    KL_TRY(compile_list(p));
    KL_TRY(kl_compiler__emit(p->c, KL_DO_REPEAT, &in));
    in->jump = p->scope->start;
    KL_TRY(kl_pl__expect(p, "end"));
    return kl_pl__expect(p, "loop");
}

static bool has_label(const struct kl_pl_scope *scope, const char *label) {
    return scope->label != NULL && strcmp(scope->label, label) == 0;
}

/* Compiles EXIT or CONTINUE, which first ends the loops and the blocks with handlers that it leaves. */
static enum kl_rc compile_exit(struct kl_pl *p) {
    struct kl_compiler *c = p->c;
    bool is_exit = kl_pl__is_at(p, "exit");
    const char *label = NULL;
    kl_pl__advance(p);
    if (!kl_pl__is_at(p, "; when")) {
        KL_TRY(kl_pl__name(p, &label));
    }
    struct kl_instruction *test = NULL, *in;
    if (kl_pl__take(p, "when")) {
        KL_TRY(kl_pl__expression(p, "", KL_DO_JUMP_UNLESS, &test));
    }

    struct kl_pl_scope *target = p->scope;
    for (; target != NULL && !(label != NULL ? has_label(target, label) : target->start != NULL);
         target = target->outer) {
        KL_TRY(close_loop(c, target));
    }
    if (target == NULL || (!is_exit && target->start == NULL)) {
        return kl_fail(c->err, KL_E_INVALID_SQL, "%s is not inside a loop%s%s", is_exit ? "EXIT" : "CONTINUE",
            label != NULL ? " with the label " : "", label != NULL ? label : "");
    }
    for (const struct kl_instruction *h = c->handler; h != target->handler; h = h->handler) {
        KL_TRY(kl_compiler__emit(c, KL_DO_END_TRY, &in));
        in->jump = c->end;
    }

    if (is_exit) {
        KL_TRY(emit_pending(c, KL_DO_JUMP, &target->exits));
    } else {
        KL_TRY(kl_compiler__emit(c, KL_DO_REPEAT, &in));
        in->jump = target->start;
    }
    resolve_pending(c, test);
    return KL_OK;
}

/* ---- blocks ---- */

/* Compiles one WHEN clause of the handlers that start at c->caught. */
static enum kl_rc compile_handler(struct kl_pl *p, struct kl_instruction **exits) {
    struct kl_compiler *c = p->c;
    struct kl_instruction *matches = NULL, *skip;
    for (size_t n = 0; n == 0 || kl_pl__take(p, "or"); n++) {
        const char *code = "";
        if (n == WHEN_CONDITIONS) {
            return kl_fail(
                c->err, KL_E_TOO_LARGE, "a WHEN clause in PL/pgSQL can have at most %d conditions", WHEN_CONDITIONS);
        }
        if (!kl_pl__take(p, "others")) {
            KL_TRY(kl_pl__condition(p, &code));
        }
        KL_TRY(emit_pending(c, KL_DO_MATCH, &matches));
        bool is_class = code[0] != '\0' && strcmp(code + 2, "000") == 0;
        matches->variable = c->caught->variable;
        matches->text = is_class ? kl_arena_dup(c->arena, kl_slice(code, 2)).ptr : code;
        KL_TRY_ALLOC(matches->text != NULL, c->err);
    }
    KL_TRY(kl_compiler__emit(c, KL_DO_JUMP, &skip));
    resolve_pending(c, matches);
    return compile_then(p, skip, exits);
}

/* Compiles the body of a block together with its exception handlers. */
static enum kl_rc compile_protected(struct kl_pl *p) {
    struct kl_compiler *c = p->c;
    const struct kl_instruction *outer_caught = c->caught;
    struct kl_instruction *entry = KL_ARENA_NEW(c->arena, struct kl_instruction), *in, *exits = NULL;
    KL_TRY_ALLOC(entry != NULL, c->err);
    *entry = (struct kl_instruction){.op = KL_DO_CATCH, .handler = c->handler};
    KL_TRY(kl_compiler__emit(c, KL_DO_TRY, &in));
    c->handler = entry;
    KL_TRY(compile_list(p));
    c->handler = entry->handler;
    KL_TRY(emit_pending(c, KL_DO_END_TRY, &exits));

    size_t error;
    entry->next = c->end;
    KL_TRY(kl_compiler__declare_value(c, "sqlstate", kl_val_null(KL_T_TEXT), &entry->variable));
    KL_TRY(kl_compiler__declare_value(c, "sqlerrm", kl_val_null(KL_T_TEXT), &error));
    KL_TRY(kl_compiler__declare_value(c, "", kl_val_null(KL_T_TEXT), &error));
    c->routine->variables[error].holds_error = true;
    for (size_t i = entry->variable; i <= error; i++) {
        c->routine->variables[i].is_constant = true;
    }

    c->caught = entry;
    KL_TRY(kl_pl__expect(p, "exception"));
    KL_TRY(kl_pl__expect(p, "when"));
    do {
        KL_TRY(compile_handler(p, &exits));
    } while (kl_pl__take(p, "when"));
    c->caught = outer_caught;
    KL_TRY(kl_compiler__emit(c, KL_DO_RERAISE, &in));
    in->variable = entry->variable;
    resolve_pending(c, exits);
    return KL_OK;
}

/* Returns true if the block whose BEGIN was just consumed has an EXCEPTION clause. Only the keywords that begin a
 * statement count, because an expression can contain END too. */
static bool has_handlers(const struct kl_pl *p) {
    struct kl_pl ahead = *p;
    bool is_start = true;
    for (unsigned depth = 1; depth > 0 && ahead.token.kind != KL_TOK_END;) {
        if (is_start && kl_pl__take(&ahead, "end")) {
            depth -= !kl_pl__take(&ahead, "if loop case");
        } else if (is_start && depth == 1 && kl_pl__take(&ahead, "exception")) {
            if (kl_pl__is_at(&ahead, "when")) {
                return true;
            }
            is_start = false;
        } else if (is_start && kl_pl__take(&ahead, "begin")) {
            depth++;
        } else {
            is_start = kl_pl__is_at(&ahead, "; then else loop >> declare");
            kl_pl__advance(&ahead);
        }
    }
    return false;
}

static enum kl_rc compile_block(struct kl_pl *p) {
    const struct kl_visible_variable *outer = p->c->visible;
    while (kl_pl__take(p, "declare")) {
        while (!kl_pl__is_at(p, "begin declare")) {
            KL_TRY(count_statement(p));
            KL_TRY(kl_pl__declaration(p, outer));
        }
    }
    KL_TRY(kl_pl__expect(p, "begin"));
    KL_TRY(kl_sql__work(20 * (size_t)(p->lexer.end - p->lexer.cur), p->c->err));
    KL_TRY(has_handlers(p) ? compile_protected(p) : compile_list(p));
    return kl_pl__expect(p, "end");
}

/* Compiles a block or a loop with its labels. The outermost scope must be a block. */
static enum kl_rc compile_scope(struct kl_pl *p) {
    struct kl_compiler *c = p->c;
    struct kl_visible_variable *visible = c->visible;
    struct kl_pl_scope scope = {.outer = p->scope, .handler = c->handler};
    if (kl_pl__take(p, "<<")) {
        KL_TRY(kl_pl__name(p, &scope.label));
        KL_TRY(kl_pl__expect(p, ">>"));
    }

    p->scope = &scope;
    enum kl_rc rc = scope.outer == NULL || kl_pl__is_at(p, "declare begin") ? compile_block(p) : compile_loop(p);
    p->scope = scope.outer;
    c->visible = visible;
    KL_TRY(rc);

    if (p->token.punct != ';' && p->token.kind != KL_TOK_END) {
        const char *label;
        KL_TRY(kl_pl__name(p, &label));
        if (!has_label(&scope, label)) {
            return kl_fail(c->err, KL_E_INVALID_SQL, "end label \"%s\" is not the label of its block or loop", label);
        }
    }
    resolve_pending(c, scope.exits);
    return close_loop(c, &scope);
}

/* Compiles statements up to the keyword that ends their list. */
static enum kl_rc compile_list(struct kl_pl *p) {
    if (++p->depth > DEPTH_MAX) {
        return kl_fail(
            p->c->err, KL_E_TOO_LARGE, "blocks and IF statements can be nested at most %d levels deep", DEPTH_MAX);
    }
    while (!kl_pl__is_at(p, "end else elsif elseif when exception") || kl_pl__is_assignment(p)) {
        KL_TRY(count_statement(p));
        if (kl_pl__is_at(p, "<< declare begin loop while for foreach")) {
            KL_TRY(compile_scope(p));
        } else if (kl_pl__take(p, "if")) {
            KL_TRY(compile_if(p));
        } else if (kl_pl__take(p, "case")) {
            KL_TRY(compile_case(p));
        } else if (kl_pl__is_at(p, "exit continue") && !kl_pl__is_assignment(p)) {
            KL_TRY(compile_exit(p));
        } else {
            KL_TRY(kl_pl__simple_statement(p));
        }
        KL_TRY(kl_pl__expect(p, ";"));
    }
    p->depth--;
    return KL_OK;
}

enum kl_rc kl_compiler__plpgsql(struct kl_compiler *c) {
    struct kl_slice body = kl_slice_str(c->header->body);
    if (body.len > BODY_BYTES) {
        return kl_fail(c->err, KL_E_TOO_LARGE, "a PL/pgSQL body can have at most %d bytes", BODY_BYTES);
    }
    KL_TRY(kl_sql__check_depth(body, c->err));

    char *plain; /* in PostgreSQL's syntax, which has no CURRENT_USER() */
    KL_TRY(kl_sql__plain_text(body, c->arena, &plain, c->err));

    struct kl_pl p = {.c = c};
    kl_sql__scan_init(&p.lexer, kl_slice_str(plain));
    kl_pl__advance(&p);
    while (kl_pl__take(&p, "#")) {
        if (!kl_pl__take(&p, "variable_conflict")) {
            return kl_pl__reject(&p, "an option other than #variable_conflict");
        }
        c->routine->prefers_variables = kl_pl__is_at(&p, "use_variable");
        c->routine->prefers_columns = kl_pl__is_at(&p, "use_column");
        KL_TRY(kl_pl__expect(&p, "use_variable use_column error"));
    }

    KL_TRY(compile_scope(&p));
    kl_pl__take(&p, ";");
    return p.token.kind == KL_TOK_END ? KL_OK : kl_pl__syntax_error(&p);
}
