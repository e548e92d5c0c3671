/* Runs SELECT statements that call the advisory lock functions.
 *
 * The engine may evaluate an expression twice or on another node, and cannot wait in the middle of one. It therefore
 * computes only the arguments, as the select list of a generated query, and the session then makes each call exactly
 * once, in order. This is why each call must be a complete item of the select list. The statement's WITH and FROM
 * clauses are copied into the generated query, which must return exactly one row. */
#include "pgwire/internal.h"

#define CALLS_MAX 100

enum action { LOCK, TRY, UNLOCK, UNLOCK_ALL };
static const struct function {
    const char *name;
    enum action action;
    bool shared, for_transaction;
} functions[] = {
    {"pg_advisory_lock", LOCK, false, false},
    {"pg_advisory_lock_shared", LOCK, true, false},
    {"pg_advisory_xact_lock", LOCK, false, true},
    {"pg_advisory_xact_lock_shared", LOCK, true, true},
    {"pg_try_advisory_lock", TRY, false, false},
    {"pg_try_advisory_lock_shared", TRY, true, false},
    {"pg_try_advisory_xact_lock", TRY, false, true},
    {"pg_try_advisory_xact_lock_shared", TRY, true, true},
    {"pg_advisory_unlock", UNLOCK, false, false},
    {"pg_advisory_unlock_shared", UNLOCK, true, false},
    {"pg_advisory_unlock_all", UNLOCK_ALL, false, false},
};

struct call {
    const struct function *f;
    struct kl_slice args[2]; /* the argument expressions as written, later replaced by their values */
    size_t n_args;
};
struct calls {
    struct call *all;
    struct kl_sink_col *cols;
    struct kl_val *results;
    size_t n, n_made;
    struct kl_slice with, from; /* the statement's WITH and FROM clauses as written */
    struct kl_slice query;      /* the generated query that computes all arguments; empty if none is needed */
};

static bool returns_boolean(const struct function *f) { return f->action == TRY || f->action == UNLOCK; }

/* ---- parsing ---- */

/* Consumes the name of an advisory lock function, and its opening parenthesis. Returns NULL, and consumes
 * nothing, if the next tokens are not such a call. */
static const struct function *accept_function(struct kl_pgwire__parser *w) {
    if (w->tok.text.len < 3 || w->tok.text.ptr[2] != '_' || w->tok.kind != KL_TOK_WORD) {
        return NULL;
    }
    struct kl_pgwire__parser ahead = *w;
    if (kl_pgwire__accept_words(&ahead, "pg_catalog")) {
        kl_pgwire__accept_char(&ahead, '.');
    }
    for (const struct function *f = functions; f < functions + KL_LEN(functions); f++) {
        if (kl_pgwire__accept_words(&ahead, f->name) && kl_pgwire__accept_char(&ahead, '(')) {
            *w = ahead;
            return f;
        }
    }
    return NULL;
}

static bool contains(struct kl_slice text, const char *part) {
    return memmem(text.ptr, text.len, part, strlen(part)) != NULL;
}

static bool is_word(const struct kl_pgwire__parser *w, const char *word) {
    return w->tok.kind == KL_TOK_WORD && kl_slice_ieq_str(w->tok.text, word);
}

/* Returns the statement's leading WITH clause, or an empty slice if it has none. The parser must be positioned after
 * the first keyword, and is left after the main SELECT keyword. */
static struct kl_slice parse_with(struct kl_pgwire__parser *w) {
    struct kl_pgwire__parser first;
    kl_pgwire__parser_init(&first, w->session, kl_slice(w->scan.start, (size_t)(w->scan.end - w->scan.start)));
    if (!is_word(&first, "with")) {
        return KL_S("");
    }
    for (long depth = 0; w->tok.kind != KL_TOK_END && (depth > 0 || !is_word(w, "select")); kl_pgwire__advance(w)) {
        depth += (w->tok.punct == '(') - (w->tok.punct == ')');
    }
    struct kl_slice all = kl_pgwire__rest(&first), with = kl_slice(all.ptr, all.len - kl_pgwire__rest(w).len);
    kl_pgwire__advance(w);
    return with;
}

static size_t count_calls(struct kl_pgwire__parser w) {
    size_t n = 0;
    for (; w.tok.kind != KL_TOK_END; kl_pgwire__advance(&w)) {
        n += accept_function(&w) != NULL;
    }
    return n;
}

/* This check runs for every SELECT, so a substring search avoids tokenizing most statements. */
bool kl_pgwire__is_call(struct kl_pgwire__parser *w) {
    struct kl_slice rest = kl_pgwire__rest(w);
    return (contains(rest, "pg_") || contains(rest, "PG_")) && count_calls(*w) > 0;
}

static kl_failure fail_unsupported_form(struct kl_pgwire *s) {
    kl_pgwire__fail(s, "0A000", "advisory lock functions must be top-level items of a select list");
    kl_err_hint(kl_pgwire__err(s), "Write SELECT pg_try_advisory_lock($1). An argument may be any expression or a "
                                   "subquery, and a FROM clause must return exactly one row.");
    return s->rc;
}

/* Parses the arguments of a call, including the closing parenthesis, and checks their number. */
static enum kl_rc parse_arguments(struct kl_pgwire__parser *w, struct call *c) {
    for (bool more = w->tok.punct != ')'; more; more = kl_pgwire__accept_char(w, ',')) {
        struct kl_slice argument;
        KL_TRY(kl_pgwire__parse_until(w, ",)", &argument));
        c->args[KL_MIN(c->n_args, 1u)] = argument;
        c->n_args++;
    }
    kl_pgwire__advance(w);
    size_t min_args = 1;
    size_t max_args = 2;
    if (c->f->action == UNLOCK_ALL) {
        min_args = max_args = 0;
    }
    if (c->n_args < min_args || c->n_args > max_args) {
        return kl_pgwire__fail(
            w->session, "42883", "function %s with %zu arguments does not exist", c->f->name, c->n_args);
    }
    return KL_OK;
}

/* Parses the optional cast and alias after a call, and describes its result column. The cast ::text is accepted because
 * clients that cannot read the type void use it. */
static enum kl_rc parse_column(
    struct kl_pgwire__parser *w, const struct function *f, struct kl_arena *arena, struct kl_sink_col *ret) {
    ret->name = kl_slice_str(f->name);
    ret->type = kl_pg_type(returns_boolean(f) ? KL_PG_BOOL : KL_PG_VOID);
    if (kl_slice_eq_str(w->tok.text, "::")) {
        kl_pgwire__advance(w);
        if (!kl_pgwire__accept_words(w, "text")) {
            return fail_unsupported_form(w->session);
        }
        ret->type = KL_TYPE(TEXT);
    }
    bool has_name = kl_pgwire__accept_words(w, "as") || w->tok.kind == KL_TOK_IDENT ||
                    (w->tok.kind == KL_TOK_WORD && !is_word(w, "from"));
    return has_name ? kl_pgwire__parse_name(w, arena, &ret->name) : KL_OK;
}

/* Generates the query that computes the arguments of all calls, and stores it in k->query. */
static enum kl_rc write_query(struct kl_pgwire *s, struct calls *k, struct kl_arena *arena) {
    struct kl_buf text = {0};
    size_t n = 0;
    kl_buf_slice(&text, k->with);
    for (const struct call *c = k->all; c < k->all + k->n; c++) {
        const char *type = c->n_args == 1 ? "bigint" : "integer";
        for (size_t i = 0; i < c->n_args; i++) {
            kl_buf_printf(&text, "%sCAST(%.*s AS %s)", n++ == 0 ? "SELECT " : ", ", KL_FMT(c->args[i]), type);
        }
    }
    if (k->with.len + k->from.len > 0) {
        kl_buf_printf(&text, "%s %.*s", n == 0 ? "SELECT 1" : "", KL_FMT(k->from));
    }
    return text.len > 0 ? kl_pgwire__save_text(s, &text, arena, &k->query) : KL_OK;
}

/* Parses a SELECT that calls advisory lock functions, and generates the query that computes their
 * arguments. */
static enum kl_rc parse_calls(struct kl_pgwire__parser *w, struct kl_arena *arena, struct calls *ret) {
    size_t max_calls = KL_MIN(count_calls(*w), (size_t)CALLS_MAX);
    *ret = (struct calls){.all = KL_ARENA_ARRAY(arena, struct call, max_calls),
        .cols = KL_ARENA_ARRAY(arena, struct kl_sink_col, max_calls),
        .results = KL_ARENA_ARRAY(arena, struct kl_val, max_calls)};
    if (ret->all == NULL || ret->cols == NULL || ret->results == NULL) {
        return kl_pgwire__no_memory(w->session);
    }
    ret->with = parse_with(w);
    ret->from = KL_S("");
    if (kl_pgwire__accept_char(w, '*') && !kl_pgwire__accept_words(w, "from")) {
        return fail_unsupported_form(w->session);
    }
    do {
        if (ret->n == CALLS_MAX) {
            return kl_pgwire__fail(
                w->session, "54000", "a SELECT can contain at most %d calls of advisory lock functions", CALLS_MAX);
        }
        const struct function *f = ret->n < max_calls ? accept_function(w) : NULL;
        if (f == NULL) {
            return fail_unsupported_form(w->session);
        }
        ret->all[ret->n] = (struct call){.f = f};
        KL_TRY(parse_arguments(w, &ret->all[ret->n]));
        KL_TRY(parse_column(w, f, arena, &ret->cols[ret->n++]));
    } while (kl_pgwire__accept_char(w, ','));
    if (is_word(w, "from")) {
        ret->from = kl_pgwire__rest(w);
    }
    return w->tok.kind == KL_TOK_END || ret->from.len > 0 ? write_query(w->session, ret, arena)
                                                          : fail_unsupported_form(w->session);
}

enum kl_rc kl_pgwire__query_of_call(struct kl_pgwire__parser *w, struct kl_arena *arena, struct kl_slice *ret) {
    struct calls k;
    KL_TRY(parse_calls(w, arena, &k));
    *ret = k.query;
    return KL_OK;
}

enum kl_rc kl_pgwire__describe_call(struct kl_pgwire__parser *w, struct kl_arena *arena, struct kl_description *ret) {
    struct calls k;
    KL_TRY(parse_calls(w, arena, &k));
    ret->has_rows = true;
    ret->cols = k.cols;
    ret->n_cols = k.n;
    return KL_OK;
}

/* ---- execution ---- */

/* Builds the lock identifier from a call's argument values. Returns false if an argument is NULL. */
static bool read_lock(const struct call *c, struct kl_advisory_lock *ret) {
    uint64_t key = 0;
    for (size_t i = 0; i < c->n_args; i++) {
        int64_t part;
        if (c->args[i].ptr == NULL || !kl_parse_i64(c->args[i], &part)) {
            return false;
        }
        key = c->n_args == 1 ? (uint64_t)part : key << 32 | (uint32_t)part;
    }
    *ret = (struct kl_advisory_lock){.n_keys = (uint8_t)c->n_args, .shared = c->f->shared};
    for (size_t i = 0; i < sizeof ret->key; i++) {
        ret->key[i] = (uint8_t)(key >> 8 * i);
    }
    return true;
}

/* Starts one call. Sets *ret to NULL if a lock key is NULL, and to the void value otherwise; next_call fills in Boolean
 * results. */
static void make_call(struct kl_pgwire *s, const struct call *c, struct kl_val *ret) {
    struct kl_advisory_lock lock;
    *ret = kl_val_text(KL_S(""));
    if (c->f->action == UNLOCK_ALL) {
        kl_pgwire__unlock_session(s);
    } else if (!read_lock(c, &lock)) {
        *ret = kl_val_null(KL_T_TEXT);
    } else if (c->f->action != UNLOCK) {
        kl_pgwire__lock(s, lock, c->f->action == LOCK, c->f->for_transaction);
    } else if (!(s->is_granted = kl_pgwire__unlock(s, lock))) {
        kl_pgwire_warn(s, "01000",
            lock.shared ? "you don't own a lock of type ShareLock" : "you don't own a lock of type ExclusiveLock");
    }
}

/* Records the result of the previous call and starts the next one. After the last call, emits the result row. */
static void next_call(struct kl_pgwire *s) {
    struct calls *k = s->portal->state;
    struct kl_sink *sink = &s->portal->result.sink;
    if (s->rc != KL_OK) {
        return;
    }
    size_t i = k->n_made++;
    if (i > 0 && returns_boolean(k->all[i - 1].f) && !k->results[i - 1].null) {
        k->results[i - 1] = kl_val_bool(s->is_granted);
    }
    if (i < k->n) {
        kl_pgwire__push_step(s, next_call);
        make_call(s, &k->all[i], &k->results[i]);
    } else if ((s->rc = sink->begin(sink, k->cols, k->n, kl_pgwire__err(s))) == KL_OK) {
        s->rc = sink->row(sink, k->results, kl_pgwire__err(s));
    }
}

/* Reads the argument values from the single row of the query that computed them, and starts the first function call. */
static void on_arguments_evaluated(struct kl_pgwire *s) {
    struct calls *k = s->portal->state;
    struct kl_reader r;
    if (s->rc != KL_OK) {
        return;
    }
    struct kl_pgwire_rows *rows = &s->helper->result.rows;
    if (rows->n != 1) {
        /* Only a query that returns exactly one row is supported. */
        fail_unsupported_form(s);
        return;
    }
    struct kl_slice row = kl_arena_dup(&s->portal->arena, kl_pgwire__rows_get(rows, 0));
    if (row.ptr == NULL) {
        kl_pgwire__no_memory(s);
        return;
    }
    kl_pgwire__read_row(&r, row);
    for (struct call *c = k->all; c < k->all + k->n; c++) {
        for (size_t i = 0; i < c->n_args; i++) {
            c->args[i] = kl_pgwire__read_field(&r);
        }
    }
    next_call(s);
}

void kl_pgwire__run_call(struct kl_pgwire__parser *w, struct kl_pgwire__portal *p) {
    struct kl_pgwire *s = w->session;
    struct calls *k = p->state = KL_ARENA_NEW(&p->arena, struct calls);
    if ((k != NULL ? parse_calls(w, &p->arena, k) : kl_pgwire__no_memory(s)) != KL_OK) {
        return;
    }
    /* the query that computes the arguments may autocommit only if there is a single call and no WITH clause, because a
     * WITH clause could modify data */
    s->is_last = s->is_last && k->n == 1 && k->with.len == 0;
    kl_pgwire__push_step(s, k->query.len > 0 ? on_arguments_evaluated : next_call);
    if (k->query.len > 0) {
        kl_pgwire__exec_inner(s, kl_pgwire__inner_portal(s, k->query, p->params, p->n_params));
    }
}
