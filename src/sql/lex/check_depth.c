/* Checks a statement before it is passed to PostgreSQL's parser. See kl_sql__check_depth in lex.h.
 *
 * The parser itself keeps its stack on the heap, but its tree is then packed, unpacked and freed recursively, using one
 * to three kilobytes of stack for each level. The depth of the tree is therefore bounded from the tokens, before the
 * tree is built.
 *
 * Each bracket or CASE expression holds a list of independent operands. The height of an operand is at most its number
 * of operators plus the height of its tallest bracket, because operators on either side can be its ancestors.
 * A bracket is one level taller than its tallest operand. The estimate is never below the real depth, apart from a
 * small factor for the nodes of a single construct. Chains of AND and OR are flat in the tree and add no depth. */
#include "sql/lex/lex.h"

/* number of bytes that PostgreSQL's scanner may reread, in addition to the length of the text */
#define MAX_REREAD_BYTES 1000000
/* Packing the tree moves each node once for each of its ancestors, and cannot be interrupted. The product of the depth
 * and the number of tokens is about the time in nanoseconds. */
#define MAX_PACKING_STEPS 250000000

static bool one_of(struct kl_slice w, const char *const *list, size_t n) {
    for (size_t i = 0; i < n; i++) {
        if (kl_slice_ieq_str(w, list[i])) {
            return true;
        }
    }
    return false;
}

/* Reserved words that start a new operand as a sibling of the preceding one, so that the depth does not grow. */
static const char *const resets[] = {"and", "or", "when", "then", "else", "from", "where", "limit", "offset", "having"};
/* Words that become the parent node of the preceding or the following operand, and so add a level. */
static const char *const chains[] = {"not", "is", "like", "ilike", "similar", "between", "in", "collate", "at",
    "isnull", "notnull", "operator", "overlaps", "select", "escape"};
/* Set operations and joins. Each has all preceding input as its left child, and starts a new operand on its right. */
static const char *const joins[] = {"union", "intersect", "except", "join"};

struct nesting {
    struct nesting_level {
        uint32_t betweens; /* number of BETWEENs whose AND is still to come */
        uint16_t chain;    /* number of operators in the current operand */
        uint16_t inner;    /* height of the tallest closed bracket in the current operand */
        uint16_t tallest;  /* height of the tallest completed operand */
        bool is_case;
    } levels[KL_SQL_MAX_DEPTH + 1]; /* one entry for each open bracket or CASE expression */
    /* `level` is the current index in `levels`. `sum` is the total of the operator counts (`chain`) of all levels.
     * `joined` counts set operations and joins, and is never reset. */
    size_t level, sum, joined;
    bool after_dot, after_distinct;
};

static void nesting_reset(struct nesting *g) {
    struct nesting_level *at = &g->levels[g->level];
    at->tallest = KL_MAX(at->tallest, (uint16_t)(at->chain + at->inner));
    g->sum -= at->chain;
    at->chain = at->inner = 0;
}

static void nesting_chain(struct nesting *g) {
    g->levels[g->level].chain++;
    g->sum++;
}

static void nesting_open(struct nesting *g, bool is_case) {
    if (g->level < KL_SQL_MAX_DEPTH) {
        g->levels[++g->level] = (struct nesting_level){.is_case = is_case};
    } else {
        nesting_chain(g);
    }
}

static void nesting_close(struct nesting *g) {
    if (g->level > 0) {
        nesting_reset(g);
        uint16_t height = (uint16_t)(g->levels[g->level].tallest + 1);
        struct nesting_level *parent = &g->levels[--g->level];
        parent->inner = KL_MAX(parent->inner, height);
    }
}

/* Updates the depth estimate for a keyword or an unquoted name. */
static void nesting_word(struct nesting *g, struct kl_slice w) {
    struct nesting_level *at = &g->levels[g->level];
    if (g->after_dot) {
        return; /* a word after a dot is part of a name, even if it spells a keyword */
    }
    if (kl_slice_ieq_str(w, "case")) {
        nesting_open(g, true);
    } else if (kl_slice_ieq_str(w, "end")) {
        if (at->is_case) {
            nesting_close(g);
        }
    } else if (one_of(w, joins, KL_LEN(joins))) {
        g->joined++;
        nesting_reset(g);
    } else if (one_of(w, chains, KL_LEN(chains))) {
        at->betweens += kl_slice_ieq_str(w, "between");
        nesting_chain(g);
    } else if (one_of(w, resets, KL_LEN(resets))) {
        if (at->betweens > 0 && kl_slice_ieq_str(w, "and")) {
            /* This AND belongs to BETWEEN, so it does not reset the operator count: its right operand may contain all
             * that follows. */
            at->betweens--;
        } else if (!(g->after_distinct && kl_slice_ieq_str(w, "from"))) {
            nesting_reset(g);
        }
    }
}

/* Rejects a token at which PostgreSQL's scanner could disagree about where quoted text begins, because the depth of
 * the rest would not be counted. These are backticks, and dollar quotes with a very long tag or after a number.
 * Also rejects 1_000, 0x1F and $1_0, which newer versions of that scanner accept, but the lexer does not. */
static enum kl_rc check_token(const struct kl_lexer *s, const struct kl_tok *t, struct kl_err *err) {
    const char first = t->text.ptr[0], *problem = NULL;
    if (first == '`') {
        problem = "syntax error";
    } else if (t->kind == KL_TOK_BAD && t->flags == 0) {
        if (kl_slice_eq_str(t->text, "$") || memchr(t->text.ptr + 1, '$', t->text.len - 1) != NULL) {
            problem = "syntax error";
        } else if (first == '$') {
            problem = "trailing junk after parameter";
        } else if (first == '.' || (first >= '0' && first <= '9')) {
            problem = "trailing junk after numeric literal";
        }
    }
    if (problem == NULL) {
        return KL_OK;
    }
    kl_fail_at(err, KL_E_INVALID_SQL, kl_sql__tok_pos(s, t), "%s at or near \"%.*s\"", problem,
        KL_FMT(kl_utf8_cut(t->text, 60)));
    return kl_err_mark_syntax(err);
}

/* Counts the bytes that PostgreSQL's scanner reads repeatedly. At each operator and each start of a comment, the
 * scanner reads all adjacent operator characters and then pushes back those that it does not need. */
struct rereading {
    const char *run_end; /* end of the most recently read run of operator characters */
    uint64_t bytes;
};

static void reread_from(struct rereading *r, const char *p, const char *end) {
    static const char operator_chars[] = "~!@#^&|`?+-*/%<>=";
    r->run_end = KL_MAX(r->run_end, p);
    while (r->run_end < end && memchr(operator_chars, *r->run_end, sizeof(operator_chars) - 1) != NULL) {
        r->run_end++;
    }
    r->bytes += (uint64_t)(r->run_end - p);
}

/* Counts the bytes that PostgreSQL's scanner rereads for the token t and for the comments between `from` and t. */
static void count_rereading(struct rereading *r, const struct kl_lexer *s, const char *from, const struct kl_tok *t) {
    for (const char *p = from; t->text.ptr - p >= 2; p++) {
        if (p[0] == '/' && p[1] == '*') {
            reread_from(r, p, s->end);
        }
    }
    if (t->kind == KL_TOK_OP) {
        reread_from(r, t->text.ptr, s->end);
    }
}

enum kl_rc kl_sql__check_depth(struct kl_slice text, struct kl_err *err) {
    struct kl_lexer s;
    struct kl_tok t;
    struct nesting g = {0};
    struct rereading reread = {.run_end = text.ptr};
    const char *last_end = text.ptr;
    size_t tokens = 0, depth = 0;
    kl_sql__scan_init(&s, text);
    for (kl_sql__scan(&s, &t); t.kind != KL_TOK_END; kl_sql__scan(&s, &t)) {
        KL_TRY(kl_sql__work(t.text.len, err));
        KL_TRY(check_token(&s, &t, err));
        count_rereading(&reread, &s, last_end, &t);
        last_end = t.kind == KL_TOK_BAD && t.flags & KL_TOK_OPEN_COMMENT ? t.text.ptr : s.cur;
        tokens++;
        if (t.kind == KL_TOK_WORD) {
            nesting_word(&g, t.text);
        } else if (t.punct == '(' || t.punct == '[') {
            nesting_open(&g, false);
        } else if (t.punct == ')' || t.punct == ']') {
            while (g.level > 0 && g.levels[g.level].is_case) {
                nesting_close(&g);
            }
            nesting_close(&g);
        } else if (t.punct == ',' || t.punct == ';') {
            nesting_reset(&g);
        } else if (t.kind == KL_TOK_OP) {
            nesting_chain(&g);
        }
        g.after_dot = t.punct == '.';
        g.after_distinct = t.kind == KL_TOK_WORD && kl_slice_ieq_str(t.text, "distinct");

        depth = KL_MAX(depth, g.level + g.sum + g.levels[g.level].inner);
        if (depth + g.joined > KL_SQL_MAX_DEPTH) {
            return kl_fail_at(err, KL_E_INVALID_SQL, kl_sql__tok_pos(&s, &t),
                "statement is nested too deeply (at most %d levels)", KL_SQL_MAX_DEPTH);
        }
    }
    count_rereading(&reread, &s, last_end, &t);
    if (reread.bytes > text.len + MAX_REREAD_BYTES) {
        kl_fail(err, KL_E_INVALID_SQL, "statement has too many adjacent operators or comments");
        kl_err_hint(err, "Separate them with spaces.");
        return KL_E_INVALID_SQL;
    }

    depth += g.joined;
    if (depth * tokens > MAX_PACKING_STEPS) {
        kl_fail(err, KL_E_INVALID_SQL, "statement is nested too deeply for its length (at most %zu levels)",
            MAX_PACKING_STEPS / tokens);
        kl_err_hint(err, "Split the statement, or pass long lists as array parameters.");
        return KL_E_INVALID_SQL;
    }
    KL_TRY(kl_sql__work(depth * tokens, err));
    return kl_sql__work_of_parser(tokens, err);
}
