/* Classifies the statements of a script. See classify.h. */
#include "sql/classify.h"
#include "sql/bind/routine/compiler.h"
#include "sql/command/parse.h"
#include "sql/statement/calls.h"
#include "sql/stmt.h"

#define WRAPPERS_MAX 4 /* EXECUTE AS, EXPLAIN and CREATE TABLE AS cannot be nested more deeply */

struct classifier {
    const struct kl_cat *cat;
    const struct kl_session *user; /* NULL for an administrator */
    struct kl_arena *arena;
    struct kl_sql_class *out;
    bool has_new_code;     /* an earlier statement has defined code that the catalog does not show */
    bool has_writing_view; /* one of those was a view that may destroy data */
    struct kl_buf count;   /* the query that counts the affected rows, or empty */
};

static struct kl_slice between(const char *from, const char *to) { return kl_slice(from, (size_t)(to - from)); }

static const char *here(const struct kl_parser *p) {
    return p->tok.kind == KL_TOK_END ? p->stmt.ptr + p->stmt.len : p->tok.text.ptr;
}

/* Advances to the next occurrence of a keyword outside parentheses, or to the end. Returns true if it was found. */
static bool seek(struct kl_parser *p, const char *word) {
    bool is_name = false;
    for (int depth = 0; p->tok.kind != KL_TOK_END; kl_sql__advance(p)) {
        if (depth == 0 && !is_name && kl_sql__at_word(p, word)) {
            return true;
        }
        depth += (p->tok.punct == '(') - (p->tok.punct == ')');
        is_name = p->tok.punct == '.' || kl_sql__at_word(p, "as");
    }
    return false;
}

/* ---- queries that count the affected rows ---- */

/* Appends the text from the current token to the RETURNING clause or the end. */
static void put_until_returning(struct kl_parser *p, struct kl_buf *out) {
    const char *from = here(p);
    seek(p, "returning");
    kl_buf_slice(out, between(from, here(p)));
}

/* Builds the count of an UPDATE or DELETE of one table, or of a TRUNCATE. Other statements have no reliable count. */
static void count_written(const PgQuery__Node *node, struct kl_parser *p, struct kl_buf *out) {
    if (node->node_case == PG_QUERY__NODE__NODE_DELETE_STMT && node->delete_stmt->n_using_clause == 0 &&
        kl_sql__take(p, "delete from")) {
        kl_buf_puts(out, "SELECT count(*) FROM ");
        put_until_returning(p, out);
    } else if (node->node_case == PG_QUERY__NODE__NODE_UPDATE_STMT && node->update_stmt->n_from_clause == 0 &&
               kl_sql__take(p, "update")) {
        const char *table = here(p);
        seek(p, "set");
        kl_buf_printf(out, "SELECT count(*) FROM %.*s", KL_FMT(between(table, here(p))));
        seek(p, "where");
        put_until_returning(p, out);
    } else if (node->node_case == PG_QUERY__NODE__NODE_TRUNCATE_STMT &&
               node->truncate_stmt->behavior != PG_QUERY__DROP_BEHAVIOR__DROP_CASCADE) {
        kl_sql__take(p, "truncate");
        kl_sql__take(p, "table");
        kl_buf_puts(out, "SELECT 0");
        do {
            kl_sql__take(p, "only");
            const char *table = here(p);
            do {
                kl_sql__advance(p);
            } while (kl_sql__take_punct(p, '.'));
            kl_buf_printf(out, " + (SELECT count(*) FROM %.*s)", KL_FMT(between(table, here(p))));
        } while (kl_sql__take_punct(p, ','));
    }
}

/* Appends a condition on system.table_stats for the next name of DROP. Returns false if that is not a name. */
static bool put_dropped(struct classifier *c, struct kl_parser *p, bool is_table) {
    struct kl_slice ns = KL_SLICE_NONE, name;
    if (kl_sql__take_name(p, &name) != KL_OK) {
        return false;
    }
    if (!is_table) {
        ns = name;
    } else if (kl_sql__take_punct(p, '.')) {
        ns = name;
        if (kl_sql__take_name(p, &name) != KL_OK || p->tok.punct == '.') {
            return false;
        }
    }

    kl_buf_puts(&c->count, " OR lower(namespace_id) IN (");
    if (ns.ptr == NULL) {
        kl_buf_puts(&c->count, "lower(current_schema()), CASE current_schema() WHEN 'public' THEN 'default' END");
    } else {
        kl_text_to_sql(ns, &c->count);
        kl_buf_puts(&c->count, kl_slice_eq_str(ns, "public") ? ", 'default'" : "");
    }
    kl_buf_putc(&c->count, ')');
    if (is_table) {
        kl_buf_puts(&c->count, " AND lower(table_name) = ");
        kl_text_to_sql(name, &c->count);
    }
    return true;
}

/* Builds the count of DROP TABLE or DROP NAMESPACE, which delete the rows of all users. The count is NULL if one of
 * the tables has no statistics, because a partial sum would understate the loss. */
static void count_dropped(struct classifier *c, struct kl_parser *p) {
    (void)(kl_sql__take(p, "user") || kl_sql__take(p, "shared"));
    bool is_table = kl_sql__take(p, "table");
    if (!is_table && !kl_sql__take(p, "namespace") && !kl_sql__take(p, "schema")) {
        return;
    }
    kl_sql__take(p, "if exists");

    size_t n = 0;
    kl_buf_puts(&c->count, "WITH dropped AS (SELECT * FROM system.table_stats WHERE false");
    do {
        if (!put_dropped(c, p, is_table)) {
            c->count.len = 0;
            return;
        }
        n++;
    } while (kl_sql__take_punct(p, ','));
    kl_buf_printf(&c->count,
        ") SELECT CASE WHEN count(*) >= %zu THEN coalesce(sum(rows), 0) END, bool_or(is_estimate) FROM dropped",
        is_table ? n : 0);
}

/* ---- queries and writes ---- */

/* Returns the kind of a parsed statement. A write that returns rows is neither a query nor a plain write. */
static const char *kind_of(const PgQuery__Node *node) {
    switch (node->node_case) {
    case PG_QUERY__NODE__NODE_SELECT_STMT:
        return node->select_stmt->into_clause == NULL ? "query" : "other";
    case PG_QUERY__NODE__NODE_INSERT_STMT:
        return node->insert_stmt->n_returning_list == 0 ? "write" : "other";
    case PG_QUERY__NODE__NODE_UPDATE_STMT:
        return node->update_stmt->n_returning_list == 0 ? "write" : "other";
    case PG_QUERY__NODE__NODE_DELETE_STMT:
        return node->delete_stmt->n_returning_list == 0 ? "write" : "other";
    case PG_QUERY__NODE__NODE_MERGE_STMT:
    case PG_QUERY__NODE__NODE_TRUNCATE_STMT:
        return "write";
    default:
        return "other";
    }
}

/* Classifies a statement that the parser rejects. It will probably fail, but its keywords are enough for a warning. */
static void classify_unparsed(struct classifier *c, struct kl_parser *p) {
    c->out->kind = kl_sql__at_word(p, "select") ? "query" : "other";
    for (; p->tok.kind != KL_TOK_END; kl_sql__advance(p)) {
        if (kl_sql__at_word(p, "update") || kl_sql__at_word(p, "delete") || kl_sql__at_word(p, "truncate")) {
            c->out->destroys = "unknown";
        }
    }
}

/* Works like kl_statement_losses, but includes the functions and views that the script has defined. */
static struct kl_losses losses_of(const struct classifier *c, const char *text) {
    struct kl_losses losses = kl_statement_losses(c->cat, c->user, text);
    losses.by_calls =
        losses.by_calls || c->has_writing_view || (c->has_new_code && kl_statement_losses(NULL, NULL, text).by_calls);
    return losses;
}

/* Classifies a statement in PostgreSQL's grammar by its parse tree. */
static void classify_parsed(struct classifier *c, struct kl_parser *p) {
    const char *as_of = kl_sql__find_as_of(p->stmt);
    const struct kl_slice stmt = as_of != NULL ? between(p->stmt.ptr, as_of) : p->stmt;
    PgQuery__ParseResult *tree;
    char *text;
    if (kl_sql__plain_text(stmt, c->arena, &text, p->err) != KL_OK ||
        kl_pg__parse(text, false, &tree, p->err) != KL_OK) {
        classify_unparsed(c, p);
        return;
    }

    if (tree->n_stmts == 1) {
        const PgQuery__Node *node = tree->stmts[0]->stmt;
        c->out->kind = kind_of(node);
        const struct kl_losses losses = losses_of(c, text);
        if (losses.by_calls) {
            c->out->destroys = "unknown";
        } else if (losses.by_itself) {
            c->out->destroys = node->node_case == PG_QUERY__NODE__NODE_TRUNCATE_STMT ? "objects" : "rows";
            count_written(node, p, &c->count);
        } else if (strcmp(c->out->kind, "query") == 0 && node->select_stmt->limit_count == NULL) {
            c->out->limit_at = stmt.ptr + stmt.len;
        }
    }
    pg_query__parse_result__free_unpacked(tree, NULL);
}

/* ---- KalamDB's own statements ---- */

/* Returns true if the rest of an ALTER statement drops, discards or replaces something, or recomputes a column. */
static bool may_alter_destroy(const struct kl_parser rest) {
    struct kl_parser drop = rest, discard = rest, replace = rest, type = rest;
    return seek(&drop, "drop") || seek(&discard, "discard") || seek(&replace, "replace") ||
           (seek(&type, "type") && seek(&type, "using"));
}

/* Classifies a statement by its leading keywords. Returns false, and consumes nothing, if it needs the parser. */
static bool classify_command(struct classifier *c, struct kl_parser *p) {
    static const struct {
        const char *words, *kind;
    } known[] = {{"begin", "begin"}, {"start transaction", "begin"}, {"commit", "commit"}, {"end", "commit"},
        {"rollback to", "other"}, {"rollback work to", "other"}, {"rollback transaction to", "other"},
        {"rollback", "rollback"}, {"abort", "rollback"}, {"use", "use"}, {"set namespace", "use"},
        {"set local", "other"}, {"set transaction", "other"}, {"set constraints", "other"}, {"set", "set"},
        {"reset", "set"}, {"subscribe", "subscribe"}};
    for (size_t i = 0; i < KL_LEN(known); i++) {
        if (kl_sql__take(p, known[i].words)) {
            c->out->kind = known[i].kind;
            return true;
        }
    }
    if (kl_sql__take(p, "do") || kl_sql__take(p, "undo")) {
        c->out->destroys = "unknown";
        return true;
    }
    if (kl_sql__take(p, "clear topic") || kl_sql__take(p, "restore")) {
        c->out->destroys = "objects";
        return true;
    }
    if (kl_sql__take(p, "drop")) {
        c->out->destroys = "objects";
        count_dropped(c, p);
        return true;
    }
    if (kl_sql__take(p, "alter")) {
        c->out->destroys = may_alter_destroy(*p) ? "objects" : NULL;
        return true;
    }
    return kl_sql_is_command(p->stmt) && !kl_sql__at_word(p, "copy");
}

/* Returns the query of CREATE TABLE AS, or an absent slice for any other statement. */
static struct kl_slice query_of_create(struct kl_parser p) {
    if (!kl_sql__take(&p, "create")) {
        return KL_SLICE_NONE;
    }
    for (int n_modifiers = 0; n_modifiers < 2 && !kl_sql__at_word(&p, "table"); n_modifiers++) {
        kl_sql__advance(&p);
    }
    if (!kl_sql__take(&p, "table") || !seek(&p, "as")) {
        return KL_SLICE_NONE;
    }
    kl_sql__advance(&p);

    struct kl_parser end = p;
    while (seek(&end, "with")) {
        const char *with = here(&end);
        if (kl_sql__take(&end, "with data") || kl_sql__take(&end, "with no data")) {
            return end.tok.kind == KL_TOK_END ? between(here(&p), with) : between(here(&p), p.stmt.ptr + p.stmt.len);
        }
        kl_sql__advance(&end);
    }
    return between(here(&p), here(&end));
}

/* Classifies one statement. If it wraps another one that it runs, that one determines what is destroyed. */
static enum kl_rc classify(struct classifier *c, struct kl_slice stmt, struct kl_err *err) {
    const struct kl_slice whole = stmt;
    bool returns_other_rows = false; /* the wrapper does not return the rows of its statement */
    struct kl_err ignored = {0};
    struct kl_parser p;
    c->out->kind = "other";
    for (int depth = 0; depth < WRAPPERS_MAX; depth++) {
        struct kl_slice inner = KL_SLICE_NONE;
        enum kl_explain explain;
        kl_sql__parser_init(&p, NULL, stmt, &ignored);
        p.arena = c->arena;
        if (kl_sql__at_word(&p, "execute")) {
            c->out->is_for_all_users |= kl_sql__unwrap(stmt, &inner);
        } else if (kl_sql__at_word(&p, "explain")) {
            if (kl_sql__explain_options(stmt, &explain, &inner, &ignored) != KL_OK || explain == KL_EXPLAIN_PLAN) {
                return KL_OK;
            }
            returns_other_rows = true;
        } else {
            inner = query_of_create(p);
            returns_other_rows |= inner.ptr != NULL;
        }
        if (inner.ptr == NULL) {
            if (!classify_command(c, &p)) {
                classify_parsed(c, &p);
            }
            break;
        }
        stmt = inner;
    }

    if (returns_other_rows) {
        c->out->kind = "other";
        c->out->limit_at = NULL;
    } else if (c->count.len > 0 && !c->out->is_for_all_users) { /* such a write runs once for each user */
        const char *sql = kl_arena_printf(c->arena, "%.*s%.*s%.*s", KL_FMT(between(whole.ptr, stmt.ptr)),
            KL_FMT(kl_buf_view(&c->count)), KL_FMT(between(stmt.ptr + stmt.len, whole.ptr + whole.len)));
        KL_TRY_ALLOC(sql != NULL && !c->count.failed, err);
        c->out->count_sql = kl_slice_str(sql);
    }
    return kl_sql__work(0, err);
}

/* Notes whether the statement changes what the name of a function or a view refers to. */
static void note_definition(struct classifier *c, struct kl_slice stmt) {
    struct kl_parser p;
    kl_sql__parser_init(&p, NULL, stmt, NULL);
    if (!kl_sql__take(&p, "create or replace") && !kl_sql__take(&p, "create") && !kl_sql__take(&p, "alter")) {
        return;
    }
    if (kl_sql__at_word(&p, "function") || kl_sql__at_word(&p, "procedure") || kl_sql__at_word(&p, "routine")) {
        c->has_new_code = true;
    } else if (kl_sql__at_word(&p, "view")) {
        const char *text = kl_arena_dup(c->arena, stmt).ptr;
        c->has_writing_view |= text == NULL || losses_of(c, text).by_calls;
    }
}

enum kl_rc kl_sql_classify(const struct kl_sql_ctx *ctx, struct kl_sql_class *all, size_t n,
    struct kl_sql_budget *budget, struct kl_arena *arena, struct kl_err *err) {
    struct classifier c = {
        .cat = ctx->cat, .user = ctx->session->role >= KL_ROLE_DBA ? NULL : ctx->session, .arena = arena};
    struct kl_sql_budget *previous = kl_sql__budget_enter(budget);
    enum kl_rc rc = KL_OK;
    for (c.out = all; rc == KL_OK && c.out < all + n; c.out++) {
        c.count.len = 0;
        rc = classify(&c, c.out->source.text, err);
        note_definition(&c, c.out->source.text);
    }
    kl_buf_deinit(&c.count);
    return kl_sql__budget_leave(previous, rc, err);
}

enum kl_rc kl_sql_split_draft(
    struct kl_slice script, struct kl_arena *arena, struct kl_sql_class **ret, size_t *ret_n, struct kl_err *err) {
    struct kl_stmt_text *texts = NULL;
    size_t n = 0;
    enum kl_rc rc = kl_sql_split(script, arena, &texts, &n, err);
    bool is_unterminated = rc == KL_E_BATCH_PARSE && err->position > 0;
    if (is_unterminated) { /* one token takes the place of the rest */
        const char *closed = kl_arena_printf(arena, "%.*s,", err->position - 1, script.ptr);
        rc = closed != NULL ? kl_sql_split(kl_slice_str(closed), arena, &texts, &n, err) : kl_fail_memory(err);
    }
    if (rc != KL_OK && rc != KL_E_EMPTY_SQL) {
        return rc;
    }
    kl_err_clear(err);

    struct kl_sql_class *all = KL_ARENA_ARRAY(arena, struct kl_sql_class, n + 1);
    KL_TRY_ALLOC(all != NULL, err);
    for (size_t i = 0; i < n; i++) {
        size_t offset = texts[i].offset;
        size_t len = is_unterminated && i == n - 1 ? script.len - offset : texts[i].text.len;
        all[i] = (struct kl_sql_class){.source = {.text = kl_slice(script.ptr + offset, len), .offset = offset}};
    }
    *ret = all;
    *ret_n = n;
    return KL_OK;
}
