/* Orders the actions of one ALTER TABLE. PostgreSQL runs them in phases, whatever their order in the statement, and
 * evaluates all USING expressions over the old row.
 *
 * Here, each action completes before the next one is bound. A USING expression still reads old values, because it runs
 * before the actions that convert or drop the columns that it names. Expressions that read each other's columns have no
 * such order, and are rejected.
 *
 * The analysis uses tokens alone. A word that is mistaken for a column only restricts the order further. */
#include "sql/command/alter_order.h"

/* limit on the length of all USING expressions, multiplied by the number of columns that they are searched for */
#define SEARCH_BYTES_MAX ((size_t)4 << 20)

enum phase {
    PHASE_DROP, /* columns, constraints, defaults, identities and NOT NULL */
    PHASE_TYPE,
    PHASE_LATE_DROP, /* columns that a USING expression reads */
    PHASE_ADD_COLUMN,
    PHASE_NOT_NULL,
    PHASE_KEY,
    PHASE_DEFAULT,
    PHASE_CONSTRAINT, /* CHECK constraints and foreign keys */
    PHASE_OTHER,
};

struct action {
    const struct kl_sql_piece *piece;
    enum phase phase;
    struct kl_slice column; /* column that the action converts or drops; otherwise empty */
    struct kl_slice using;  /* for a type change, the text from USING to the next action; may be empty */
    enum { WAITING, VISITING, ORDERED } state;
};

struct order {
    const struct kl_parser *parser;
    struct kl_slice table;
    struct action *actions, *end;
    struct kl_sql_piece *next; /* receives the next action to run */
};

struct kl_slice kl_sql__skip_token_as_name(struct kl_parser *p) {
    struct kl_slice name = KL_S("");
    if (p->tok.kind == KL_TOK_WORD) {
        name = p->tok.text;
    } else if (p->tok.kind == KL_TOK_IDENT) {
        name = kl_slice(p->tok.text.ptr + 1, p->tok.text.len - 2); /* a valid name contains no quotes */
    }
    kl_sql__advance(p);
    return kl_slice_head(name, 63); /* the PostgreSQL protocol truncates longer names */
}

static bool at_end(const struct kl_parser *p) { return p->tok.kind == KL_TOK_END || p->tok.kind == KL_TOK_BAD; }

/* ---- phases ---- */

static enum phase constraint_phase(struct kl_parser *p) {
    if (kl_sql__take(p, "constraint")) {
        kl_sql__advance(p);
    }
    return kl_sql__at_word(p, "unique") || kl_sql__at_word(p, "primary") ? PHASE_KEY : PHASE_CONSTRAINT;
}

/* Returns the phase of ALTER COLUMN or MODIFY COLUMN. Sets a->column and a->using for a type change. */
static enum phase column_phase(struct kl_parser *p, bool is_modify, struct action *a) {
    kl_sql__take(p, "column");
    struct kl_slice column = kl_sql__skip_token_as_name(p);
    if (is_modify || kl_sql__take(p, "type") || kl_sql__take(p, "set data type")) {
        while (!at_end(p) && !kl_sql__at_word(p, "using")) {
            kl_sql__advance(p);
        }
        a->column = column;
        a->using = at_end(p) ? KL_S("") : kl_slice_from(p->stmt, (size_t)(p->tok.text.ptr - p->stmt.ptr));
        return PHASE_TYPE;
    }

    if (kl_sql__take(p, "drop")) {
        return PHASE_DROP;
    }
    if (kl_sql__take(p, "set not null")) {
        return PHASE_NOT_NULL;
    }
    return kl_sql__take(p, "set default") || kl_sql__take(p, "add") ? PHASE_DEFAULT : PHASE_OTHER;
}

/* Determines the phase and the column of an action, whose text ends at `end`. */
static enum kl_rc classify(struct action *a, const char *end, struct kl_err *err) {
    const char *start = a->piece->constraint != NULL ? a->piece->constraint : a->piece->action;
    struct kl_parser p;
    kl_sql__parser_init(&p, NULL, kl_slice(start, (size_t)(end - start)), err);

    if (a->piece->constraint != NULL) {
        a->phase = constraint_phase(&p);
    } else if (kl_sql__take(&p, "add")) {
        a->phase = kl_sql__at_table_constraint(&p) ? constraint_phase(&p) : PHASE_ADD_COLUMN;
    } else if (kl_sql__take(&p, "drop constraint")) {
        a->phase = PHASE_DROP;
    } else if (kl_sql__take(&p, "drop")) {
        kl_sql__take(&p, "column");
        kl_sql__take(&p, "if exists");
        a->phase = PHASE_DROP;
        a->column = kl_sql__skip_token_as_name(&p);
    } else if (kl_sql__take(&p, "alter constraint")) {
        a->phase = PHASE_OTHER;
    } else if (kl_sql__take(&p, "alter")) {
        a->phase = column_phase(&p, false, a);
    } else if (kl_sql__take(&p, "modify")) {
        a->phase = column_phase(&p, true, a);
    } else if (kl_sql__take(&p, "rename")) {
        kl_fail_state(err, KL_E_INVALID_SQL, KL_STATE_SYNTAX_ERROR, "RENAME must be the only action of ALTER TABLE");
        kl_err_hint(err, "Use a separate statement for each RENAME.");
        return KL_E_INVALID_SQL;
    } else {
        a->phase = PHASE_OTHER;
    }
    return KL_OK;
}

/* ---- columns that USING reads ---- */

/* Returns true if the USING expression of `a` may read the column, by its name or as part of the whole row. */
static bool reads_column(const struct order *o, const struct action *a, struct kl_slice column) {
    if (a->using.len == 0) {
        return false;
    }
    if (memmem(a->using.ptr, a->using.len, "&\"", 2) != NULL) {
        return true; /* U&"..." can spell any name */
    }
    struct kl_parser p;
    kl_sql__parser_init(&p, NULL, a->using, o->parser->err);
    while (!at_end(&p)) {
        bool is_type = kl_sql__take_op(&p, "::");
        struct kl_slice name = kl_sql__skip_token_as_name(&p);
        bool is_qualifier = kl_sql__take_punct(&p, '.') && !kl_sql__take_op(&p, "*");
        bool is_value = name.len > 0 && !is_type && !is_qualifier && p.tok.punct != '(';
        if (is_value && (kl_slice_ieq(name, column) || kl_slice_ieq(name, o->table))) {
            return true;
        }
    }
    return false;
}

/* Returns true if a dropped column must exist until the type changes have run. */
static bool must_drop_late(const struct order *o, struct kl_slice column) {
    bool is_read = false;
    for (const struct action *a = o->actions; a < o->end; a++) {
        if (a->phase == PHASE_TYPE && kl_slice_ieq(a->column, column)) {
            return false; /* the type change must fail, because its column has been dropped */
        }
        is_read = is_read || reads_column(o, a, column);
    }
    return is_read;
}

/* Appends an action to the result. A type change is preceded by the others that read its column. The recursion visits
 * each action once. */
static enum kl_rc append(struct order *o, struct action *a) {
    struct kl_err *err = o->parser->err;
    a->state = VISITING;
    for (struct action *other = o->actions; a->phase == PHASE_TYPE && other < o->end; other++) {
        if (other == a || other->phase != PHASE_TYPE || other->state == ORDERED) {
            continue;
        }
        if (kl_slice_ieq(other->column, a->column)) {
            return kl_fail(err, KL_E_UNSUPPORTED, "cannot alter type of column \"%.*s\" twice", KL_FMT(a->column));
        }
        if (!reads_column(o, other, a->column)) {
            continue;
        }
        if (other->state == VISITING) {
            kl_fail(err, KL_E_UNSUPPORTED,
                "the USING expressions of columns \"%.*s\" and \"%.*s\" cannot depend on each other's columns",
                KL_FMT(other->column), KL_FMT(a->column));
            kl_err_hint(err, "Copy one of the columns into a new column first, and read the copy in USING.");
            return KL_E_UNSUPPORTED;
        }
        KL_TRY(append(o, other));
    }

    a->state = ORDERED;
    *o->next++ = *a->piece;
    return KL_OK;
}

enum kl_rc kl_sql__order_actions(const struct kl_parser *p, struct kl_slice table, const struct kl_sql_piece *pieces,
    size_t n, struct kl_sql_piece *ret) {
    struct action *actions = KL_ARENA_ARRAY(p->arena, struct action, n);
    KL_TRY_ALLOC(actions != NULL, p->err);

    /* An action ends where the next one starts. Inline constraints belong to the action that adds their column. */
    const char *end = p->stmt.ptr + p->stmt.len;
    size_t using_bytes = 0, n_columns = 0;
    for (size_t i = n; i-- > 0;) {
        actions[i] = (struct action){.piece = &pieces[i]};
        KL_TRY(classify(&actions[i], end, p->err));
        end = pieces[i].constraint == NULL ? pieces[i].action : end;
        using_bytes += actions[i].using.len;
        n_columns += actions[i].column.len > 0 || actions[i].phase == PHASE_TYPE;
    }
    if (using_bytes * n_columns > SEARCH_BYTES_MAX) {
        kl_fail(p->err, KL_E_TOO_LARGE, "USING expressions exceed the limit of %zu bytes for changes to %zu columns",
            SEARCH_BYTES_MAX / n_columns, n_columns);
        kl_err_hint(p->err, "Change fewer columns in each ALTER TABLE.");
        return KL_E_TOO_LARGE;
    }

    struct order o = {.parser = p, .table = table, .actions = actions, .end = actions + n, .next = ret};
    for (struct action *a = actions; a < o.end; a++) {
        if (a->phase == PHASE_DROP && a->column.len > 0 && must_drop_late(&o, a->column)) {
            a->phase = PHASE_LATE_DROP;
        }
    }

    for (enum phase phase = PHASE_DROP; phase <= PHASE_OTHER; phase++) {
        for (struct action *a = actions; a < o.end; a++) {
            if (a->phase == phase && a->state == WAITING) {
                KL_TRY(append(&o, a));
            }
        }
    }
    KL_ASSERT(o.next == ret + n);
    return KL_OK;
}
