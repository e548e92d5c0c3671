/* The definition and the actions are both read as sequences of clauses. */
#include "sql/command/routine_clauses.h"

enum clause {
    NONE = 0,
    VOLATILITY = 1,
    STRICTNESS = 2,
    SECURITY = 4,
    LEAKPROOF = 8,
    COST = 16,
    ROWS = 32,
    PARALLEL = 64,
    SEARCH_PATH = 128,
};

/* Consumes `verb`, the name search_path and the keywords `rest`. If they are not next, consumes nothing. */
static bool take_search_path(struct kl_parser *p, const char *verb, const char *rest) {
    struct kl_parser ahead = *p;
    if (!kl_sql__take(&ahead, verb) || !kl_slice_ieq_str(kl_sql__tok_body(&ahead.tok), "search_path")) {
        return false;
    }
    kl_sql__advance(&ahead);
    if (!kl_sql__take(&ahead, rest)) {
        return false;
    }
    *p = ahead;
    return true;
}

/* Consumes one clause that ALTER FUNCTION can replace, and returns its kind. Returns NONE if something else is next. */
static enum clause take_clause(struct kl_parser *p) {
    static const struct {
        const char *words;
        enum clause kind;
    } known[] = {{"immutable", VOLATILITY}, {"stable", VOLATILITY}, {"volatile", VOLATILITY}, {"strict", STRICTNESS},
        {"called on null input", STRICTNESS}, {"returns null on null input", STRICTNESS},
        {"security definer", SECURITY}, {"security invoker", SECURITY}, {"external security definer", SECURITY},
        {"external security invoker", SECURITY}, {"leakproof", LEAKPROOF}, {"not leakproof", LEAKPROOF},
        {"parallel safe", PARALLEL}, {"parallel restricted", PARALLEL}, {"parallel unsafe", PARALLEL}, {"cost", COST},
        {"rows", ROWS}};
    for (size_t i = 0; i < KL_LEN(known); i++) {
        if (kl_sql__take(p, known[i].words)) {
            if (known[i].kind == COST || known[i].kind == ROWS) {
                kl_sql__advance(p);
            }
            return known[i].kind;
        }
    }

    if (take_search_path(p, "set", "from current")) {
        return SEARCH_PATH;
    }
    struct kl_parser ahead = *p;
    if (!take_search_path(&ahead, "set", "")) {
        return NONE;
    }
    if (!kl_sql__take(&ahead, "to") && !kl_sql__take_op(&ahead, "=")) {
        return NONE;
    }
    do {
        kl_sql__advance(&ahead);
    } while (kl_sql__take_punct(&ahead, ','));
    *p = ahead;
    return SEARCH_PATH;
}

static const char *here(const struct kl_parser *p) {
    return p->tok.kind == KL_TOK_END ? p->stmt.ptr + p->stmt.len : p->tok.text.ptr;
}

/* Appends `definition` without the clauses whose kind is in the mask `kinds`. */
static void put_other_clauses(const char *definition, unsigned kinds, struct kl_buf *out) {
    struct kl_parser p;
    const char *copied = definition;
    int depth = 0;
    bool is_name = false; /* the token names a type or a language, so it is not a keyword */
    for (kl_sql__parser_init(&p, NULL, kl_slice_str(definition), NULL);
         p.tok.kind != KL_TOK_END && p.tok.kind != KL_TOK_BAD;) {
        const char *start = here(&p);
        enum clause kind = depth == 0 && !is_name ? take_clause(&p) : NONE;
        if (kind & kinds) {
            kl_buf_append(out, copied, (size_t)(start - copied));
            copied = here(&p);
        } else if (kind == NONE) {
            depth += (p.tok.punct == '(') - (p.tok.punct == ')');
            is_name = p.tok.punct == '.' || kl_sql__at_word(&p, "returns") || kl_sql__at_word(&p, "setof") ||
                      kl_sql__at_word(&p, "language");
            kl_sql__advance(&p);
        }
    }
    kl_buf_puts(out, copied);
}

/* Consumes the actions, and appends those that are stored to `out`. Sets *ret_kinds to the mask of their kinds. */
static enum kl_rc take_actions(struct kl_parser *p, struct kl_buf *out, unsigned *ret_kinds) {
    do {
        if (take_search_path(p, "reset", "") || kl_sql__take(p, "reset all") ||
            take_search_path(p, "set", "to default")) {
            *ret_kinds |= SEARCH_PATH;
            continue;
        }
        struct kl_parser clause = *p;
        enum clause kind = take_clause(p);
        if (kind == NONE) {
            return kl_sql__syntax_error(p);
        }
        if (*ret_kinds & kind) {
            return kl_fail_state_at(p->err, KL_E_INVALID_SQL,
                kind == SEARCH_PATH ? KL_STATE_FEATURE_NOT_SUPPORTED : KL_STATE_SYNTAX_ERROR, kl_sql__here(&clause),
                "conflicting or redundant options");
        }
        *ret_kinds |= kind;

        /* Copy the tokens rather than the text, which may contain a line comment. */
        for (; here(&clause) < here(p); kl_sql__advance(&clause)) {
            kl_buf_printf(out, "%s%.*s", clause.tok.punct == ',' ? "" : " ", KL_FMT(clause.tok.text));
        }
    } while (p->tok.kind == KL_TOK_WORD && !kl_sql__take(p, "restrict"));
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__take_routine_actions(struct kl_parser *p, const char *definition, const char **ret) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf added = {0}, kept = {0};
    unsigned kinds = 0;
    KL_TRY(take_actions(p, &added, &kinds));
    put_other_clauses(definition, kinds, &kept);

    /* Keep a final newline, which may end a line comment. */
    while (kept.len > 0 && kept.data[kept.len - 1] == ' ') {
        kept.len--;
    }
    *ret = kl_arena_printf(p->arena, "%.*s%.*s", KL_FMT(kl_buf_view(&kept)), KL_FMT(kl_buf_view(&added)));
    return *ret != NULL && !added.failed && !kept.failed ? KL_OK : kl_fail_memory(p->err);
}
