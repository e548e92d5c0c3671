/* Wraps PostgreSQL's parser and adds TRY_CAST(x AS type), which returns NULL if the cast would fail.
 *
 * The parser reads a copy of the text in which TRY_CAST is replaced with CAST, padded with spaces to preserve all
 * positions. The casts at those positions are then marked in the tree by setting the %TYPE flag of their type name,
 * which is otherwise never set in a cast.
 *
 * The grammar is that of PostgreSQL 15, even if the library is newer. See dialect.h. */
#include "sql/bind/policy/role_tests.h"
#include "sql/bind/routine/compiler.h"
#include "sql/bind/scope.h"
#include "sql/bind/tree/dialect.h"
#include "types/pg_type.h"

#include <ctype.h>
#include <protobuf-c/protobuf-c.h>
#include <stdlib.h>

#define WORD "TRY_CAST"

/* Returns a copy of the text with CAST in place of every TRY_CAST, or NULL if there is no TRY_CAST. The caller frees
 * the copy. */
static char *replace_try_cast(const char *text) {
    char *copy = NULL;
    struct kl_lexer s;
    struct kl_tok t;
    bool after_dot = false;
    if (!strcasestr(text, WORD)) {
        return NULL;
    }
    kl_sql__scan_init(&s, kl_slice_str(text));
    for (kl_sql__scan(&s, &t); t.kind != KL_TOK_END; kl_sql__scan(&s, &t)) {
        if (t.kind == KL_TOK_WORD && !after_dot && kl_slice_ieq_str(t.text, WORD)) {
            copy = copy ? copy : kl_xstrdup(text);
            memcpy(copy + (t.text.ptr - text), "    ", 4);
        }
        after_dot = t.punct == '.';
    }
    return copy;
}

/* Replaces the text between the parts of the continued string t, which is in a writable copy, with white space. */
static void blank_continuations(const struct kl_tok *t) {
    const struct kl_slice body = kl_sql__tok_body(t);
    for (char *p = (char *)body.ptr; p < body.ptr + body.len; p++) {
        if ((*p == '\\' && t->flags & KL_TOK_ESCAPES) || (*p == '\'' && p[1] == '\'')) {
            p++;
        } else if (*p == '\'') {
            size_t gap = (size_t)(kl_sql__find_continuation(p + 1, body.ptr + body.len) - (p + 1));
            memset(p + 1, '\n', gap);
            p += gap + 1;
        }
    }
}

/* Overwrites the comments that libpg_query, unlike PostgreSQL, does not skip: those after a keyword for which its
 * parser looks ahead, as in NOT IN, and those in a continued string. *copy is NULL or an allocated variant of the text
 * with the same length. It is created if necessary, and the caller frees it. */
static void blank_comments(const char *text, char **copy) {
    static const char *const keywords[] = {"not", "nulls", "with", "without"};
    if (strstr(text, "--") == NULL && strstr(text, "/*") == NULL) {
        return;
    }
    *copy = *copy != NULL ? *copy : kl_xstrdup(text);
    struct kl_lexer s;
    struct kl_tok t;
    char *gap = NULL;
    kl_sql__scan_init(&s, kl_slice_str(*copy));
    for (kl_sql__scan(&s, &t); t.kind != KL_TOK_END && t.kind != KL_TOK_BAD; kl_sql__scan(&s, &t)) {
        if (gap != NULL) {
            memset(gap, ' ', (size_t)(t.text.ptr - gap));
            gap = NULL;
        }
        for (size_t i = 0; t.kind == KL_TOK_WORD && i < KL_LEN(keywords); i++) {
            gap = kl_slice_ieq_str(t.text, keywords[i]) ? (char *)s.cur : gap;
        }
        if (t.flags & KL_TOK_CONTINUED) {
            blank_continuations(&t);
        }
    }
}

/* Returns true if the CAST keyword at byte offset `cast` was written as TRY_CAST in the original text. */
static bool was_try_cast(const char *text, size_t len, int cast) {
    return cast >= 4 && (size_t)cast + 4 <= len && strncasecmp(text + cast - 4, WORD, 8) == 0;
}

/* A traversal that calls `visit` for every protobuf message of one type in a parse tree. The depth of the
 * recursion is bounded by kl_sql__check_depth. */
struct walk {
    const ProtobufCMessageDescriptor *kind; /* NULL selects all types */
    void (*visit)(void *ctx, ProtobufCMessage *m);
    void *ctx;
};

static void walk_message(ProtobufCMessage *m, const struct walk *w);

/* Traverses the messages in one field of message m. Scalar fields and inactive members of a oneof are skipped. */
static void walk_field(ProtobufCMessage *m, const ProtobufCFieldDescriptor *f, const struct walk *w) {
    char *base = (char *)m + f->offset;
    if (f->type != PROTOBUF_C_TYPE_MESSAGE) {
        return;
    }
    if (f->label == PROTOBUF_C_LABEL_REPEATED) {
        size_t n = *(size_t *)((char *)m + f->quantifier_offset);
        ProtobufCMessage **items = *(ProtobufCMessage ***)base;
        for (size_t i = 0; i < n; i++) {
            walk_message(items[i], w);
        }
        return;
    }
    bool one_of = f->flags & PROTOBUF_C_FIELD_FLAG_ONEOF;
    if (!one_of || *(uint32_t *)((char *)m + f->quantifier_offset) == f->id) {
        walk_message(*(ProtobufCMessage **)base, w);
    }
}

/* Visits m, which can be NULL, and its descendants. */
static void walk_message(ProtobufCMessage *m, const struct walk *w) {
    if (!m) {
        return;
    }
    if (!w->kind || m->descriptor == w->kind) {
        w->visit(w->ctx, m);
    }
    if (m->descriptor == &pg_query__node__descriptor) { /* only one of its hundreds of fields is set */
        const ProtobufCFieldDescriptor *field =
            protobuf_c_message_descriptor_get_field(m->descriptor, ((PgQuery__Node *)m)->node_case);
        if (field) {
            walk_field(m, field, w);
        }
        return;
    }
    for (unsigned i = 0; i < m->descriptor->n_fields; i++) {
        walk_field(m, &m->descriptor->fields[i], w);
    }
}

void kl_pg__each(PgQuery__ParseResult *tree, const ProtobufCMessageDescriptor *kind,
    void (*visit)(void *ctx, ProtobufCMessage *m), void *ctx) {
    walk_message(&tree->base, &(struct walk){kind, visit, ctx});
}

bool kl_pg__is_bare_select(const PgQuery__Node *n) {
    const PgQuery__SelectStmt *s = n->node_case == PG_QUERY__NODE__NODE_SELECT_STMT ? n->select_stmt : NULL;
    return s != NULL && s->op == PG_QUERY__SET_OPERATION__SETOP_NONE && s->n_target_list > 0 && s->n_from_clause == 0 &&
           !s->where_clause && !s->having_clause && !s->with_clause && !s->into_clause && s->n_group_clause == 0 &&
           s->n_distinct_clause == 0 && s->n_sort_clause == 0 && s->n_window_clause == 0 && s->n_locking_clause == 0 &&
           !s->limit_count && !s->limit_offset;
}

static void mark_cast(void *ctx, ProtobufCMessage *m) {
    const struct kl_slice *text = ctx;
    PgQuery__TypeCast *c = (PgQuery__TypeCast *)m;
    if (c->type_name && was_try_cast(text->ptr, text->len, c->location)) {
        c->type_name->pct_type = true;
    }
}

/* Returns true if a word of the text may start with an underscore. */
static bool has_leading_underscore(const char *text) {
    for (const char *at = text; (at = strchr(at, '_')) != NULL; at++) {
        if (at > text && !isalnum((unsigned char)at[-1])) {
            return true;
        }
    }
    return false;
}

/* Replaces the name that pg_type has for an array of a built-in type, such as _text, with text[]. */
static void expand_array_name(void *ctx, ProtobufCMessage *m) {
    PgQuery__TypeName *t = (PgQuery__TypeName *)m;
    bool is_built_in = t->n_names == 1 || (t->n_names == 2 && strcmp(kl_pg__string(t->names[0]), "pg_catalog") == 0);
    if (!is_built_in || t->n_array_bounds > 0 || t->pct_type) {
        return;
    }
    char *name = t->names[t->n_names - 1]->string->sval;
    if (name[0] != '_' || kl_pg_type_named(kl_slice_str(name + 1)) == KL_PG_DEFAULT) {
        return;
    }

    memmove(name, name + 1, strlen(name));
    t->array_bounds = kl_xmalloc(sizeof *t->array_bounds); /* freed with the tree */
    PgQuery__Node *bound = t->array_bounds[t->n_array_bounds++] = kl_xmalloc(sizeof *bound);
    pg_query__node__init(bound);
    bound->node_case = PG_QUERY__NODE__NODE_INTEGER;
    bound->integer = kl_xmalloc(sizeof *bound->integer);
    pg_query__integer__init(bound->integer);
    bound->integer->ival = -1;
}

struct naming {
    const PgQuery__WithClause *with;
    unsigned *counts;
};

static void count_name(void *ctx, ProtobufCMessage *m) {
    const struct naming *n = ctx;
    const PgQuery__RangeVar *v = (const PgQuery__RangeVar *)m;
    for (size_t i = 0; kl_pg__slice(v->schemaname).len == 0 && i < n->with->n_ctes; i++) {
        n->counts[i] += strcmp(n->with->ctes[i]->common_table_expr->ctename, v->relname) == 0;
    }
}

void kl_pg__count_with_names(const ProtobufCMessage *tree, const PgQuery__WithClause *with, unsigned *counts) {
    struct naming n = {with, counts};
    walk_message((ProtobufCMessage *)tree, &(struct walk){&pg_query__range_var__descriptor, count_name, &n});
}

/* Converts a 1-based character position, as the parser reports it, to a 1-based byte position. */
static int byte_position(const char *text, int chars) {
    const struct kl_slice all = kl_slice_str(text);
    size_t at = 0;
    for (int i = 1; i < chars && at < all.len; i++) {
        size_t n = kl_utf8_char(kl_slice_from(all, at), NULL);
        at += n > 0 ? n : 1;
    }
    return (int)at + 1;
}

/* Suggests quotes if the token at `offset` is a reserved word where a list or an assignment expects a name. */
static void hint_reserved_word(const char *text, size_t offset, struct kl_err *err) {
    struct kl_lexer lexer;
    struct kl_tok token;
    kl_sql__scan_init(&lexer, kl_slice_str(text + offset));
    kl_sql__scan(&lexer, &token);
    struct kl_slice before = kl_slice_trim(kl_slice(text, offset));
    bool is_in_list = before.len > 0 && strchr("(,", before.ptr[before.len - 1]) != NULL;
    if (token.kind != KL_TOK_WORD || !kl_name_is_keyword(token.text)) {
        return;
    }

    struct kl_slice word = token.text;
    kl_sql__scan(&lexer, &token);
    if (is_in_list || token.punct == ',' || kl_slice_eq_str(token.text, "=")) {
        kl_err_hint(err, "%.*s is a reserved word. If it is meant as a name, put it in double quotes.", KL_FMT(word));
    }
}

/* Converts the parser's error. Its position and the token that it cites are those of the original text. */
static enum kl_rc syntax_error(
    const PgQueryError *error, const char *text, const struct kl_pg_quoted *quoted, bool plain, struct kl_err *err) {
    int offset = byte_position(quoted->text ? quoted->text : text, error->cursorpos) - 1;
    offset = kl_pg__original_offset(quoted, offset);
    int position = plain && error->cursorpos > 0 ? offset + 1 : 0;

    const char *cited = strstr(error->message, " at or near \"\"");
    if (quoted->text && cited) {
        struct kl_lexer lexer;
        struct kl_tok token;
        kl_sql__scan_init(&lexer, kl_slice_str(text + offset));
        kl_sql__scan(&lexer, &token);
        kl_fail_at(err, KL_E_INVALID_SQL, position, "%.*s at or near \"%.*s\"", (int)(cited - error->message),
            error->message, KL_FMT(token.text));
        return kl_err_mark_syntax(err);
    }

    /* libpg_query does not return the SQLSTATE, only the name of the function that raised the error. */
    bool is_encoding = error->funcname && strcmp(error->funcname, "report_invalid_encoding") == 0;
    enum kl_sqlstate state = is_encoding ? KL_STATE_CHARACTER_NOT_IN_REPERTOIRE : KL_STATE_DEFAULT;
    kl_fail_state_at(err, KL_E_INVALID_SQL, state, position, "%s", error->message);
    if (error->cursorpos > 0 && kl_slice_starts_with(kl_slice_str(error->message), KL_S("syntax error at or near"))) {
        hint_reserved_word(text, (size_t)offset, err);
    }
    return kl_err_mark_syntax(err);
}

static void restore_location(void *ctx, ProtobufCMessage *m) {
    const ProtobufCFieldDescriptor *field = protobuf_c_message_descriptor_get_field_by_name(m->descriptor, "location");
    if (field && field->type == PROTOBUF_C_TYPE_INT32) {
        int32_t *location = (int32_t *)((char *)m + field->offset);
        *location = kl_pg__original_offset(ctx, *location);
    }
}

/* Detects the syntax of PostgreSQL 16 and 17 that needs no new keyword, and stores the error message of PostgreSQL 15
 * in *ctx. The new forms of numbers have already been rejected by kl_sql__check_depth. */
static void find_new_syntax(void *ctx, ProtobufCMessage *m) {
    const char **message = ctx;
    if (m->descriptor == &pg_query__range_subselect__descriptor) {
        const PgQuery__RangeSubselect *item = (PgQuery__RangeSubselect *)m;
        if (!item->alias) {
            bool is_values = item->subquery->select_stmt->n_values_lists > 0;
            *message = is_values ? "VALUES in FROM must have an alias" : "subquery in FROM must have an alias";
        }
    } else if (m->descriptor == &pg_query__func_call__descriptor) {
        const PgQuery__FuncCall *call = (PgQuery__FuncCall *)m;
        if (call->funcformat == PG_QUERY__COERCION_FORM__COERCE_SQL_SYNTAX && call->n_args == 1 &&
            strcmp(kl_pg__string(call->funcname[call->n_funcname - 1]), "timezone") == 0) {
            *message = "syntax error at or near \"LOCAL\"";
        }
    }
}

/* Decodes the parser's output into the tree that PostgreSQL 15 would return for the original text. */
static enum kl_rc unpack_tree(
    PgQueryProtobuf packed, struct kl_pg_quoted *quoted, PgQuery__ParseResult **ret, struct kl_err *err) {
    PgQuery__ParseResult *tree = pg_query__parse_result__unpack(NULL, packed.len, (const uint8_t *)packed.data);
    if (!tree) {
        return kl_fail(err, KL_E_INTERNAL, "could not decode the parse tree of the statement");
    }

    const char *message = NULL;
    if (PG_VERSION_NUM >= 160000) {
        walk_message(&tree->base, &(struct walk){NULL, find_new_syntax, (void *)&message});
    }
    if (message) {
        pg_query__parse_result__free_unpacked(tree, NULL);
        kl_fail(err, KL_E_INVALID_SQL, "%s", message);
        return kl_err_mark_syntax(err);
    }

    if (quoted->text) {
        walk_message(&tree->base, &(struct walk){NULL, restore_location, quoted});
    }
    *ret = tree;
    return KL_OK;
}

/* Marks the comparisons with role names. Frees the tree if that fails. */
static enum kl_rc mark_role_tests(
    const char *text, struct kl_role_uses *uses, PgQuery__ParseResult **tree, struct kl_err *err) {
    struct kl_role_tests tests;
    if (!kl_role_tests_begin(&tests, text, uses)) {
        return KL_OK;
    }
    walk_message(&(*tree)->base, &(struct walk){NULL, kl_role_tests_visit, &tests});
    enum kl_rc rc = kl_role_tests_end(&tests, err);
    if (rc != KL_OK) {
        pg_query__parse_result__free_unpacked(*tree, NULL);
        *tree = NULL;
    }
    return rc;
}

enum kl_rc kl_pg__parse_collecting(
    const char *text, bool plain, struct kl_role_uses *uses, PgQuery__ParseResult **ret, struct kl_err *err) {
    struct kl_slice written = kl_slice_str(text);
    KL_TRY(kl_sql__check_depth(written, err));

    char *copy = replace_try_cast(text);
    bool has_try_cast = copy != NULL;
    blank_comments(text, &copy);
    const char *standard = copy ? copy : text;
    struct kl_pg_quoted quoted;
    kl_pg__quoted_init(&quoted, standard);

    PgQueryProtobufParseResult result = pg_query_parse_protobuf(quoted.text ? quoted.text : standard);
    enum kl_rc rc;
    if (result.error) {
        rc = syntax_error(result.error, standard, &quoted, plain, err);
    } else {
        rc = unpack_tree(result.parse_tree, &quoted, ret, err);
    }
    if (rc == KL_OK && has_leading_underscore(text)) {
        kl_pg__each(*ret, &pg_query__type_name__descriptor, expand_array_name, NULL);
    }
    if (rc == KL_OK && has_try_cast) {
        walk_message(&(*ret)->base, &(struct walk){&pg_query__type_cast__descriptor, mark_cast, &written});
    }

    pg_query_free_protobuf_parse_result(result);
    kl_pg__quoted_deinit(&quoted);
    free(copy);
    KL_TRY(rc);
    return mark_role_tests(text, uses, ret, err);
}

enum kl_rc kl_pg__parse(const char *text, bool plain, PgQuery__ParseResult **ret, struct kl_err *err) {
    return kl_pg__parse_collecting(text, plain, NULL, ret, err);
}
