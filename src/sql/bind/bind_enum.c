/* Rewrites expressions that involve enums. Enum values are stored as strings, so for both executors, every operation
 * that depends on the enum type is rewritten as a function call:
 *
 *   x::mood, m = 'x'    _enum_value(x, T), m = _enum_value('x', T)      fails if the string is not a label
 *   m < x, ORDER BY m   _enum_position(m, T) < _enum_position(x, T)     compares in declaration order
 *   min(m)              _enum_label(min(_enum_position(m, T)), T)
 *
 * T is a constant that encodes the type (func/func_enum.c). A rewritten expression does not have an enum type, so a
 * second pass leaves it unchanged. New nodes are allocated in the arena and share subtrees with the original nodes. */
#include "sql/bind/bind_enum.h"
#include "sql/bind/scope.h"
#include "sql/bind/search_path.h"

/* maximum nesting of COALESCE, CASE and similar expressions through which an enum type is inferred */
#define DEPTH_MAX 16

/* ---- finding the enum type ---- */

const struct kl_enum *kl_sql__enum_named(const struct kl_enum_scope *s, struct kl_slice ns, struct kl_slice name) {
    const struct kl_enum *e = NULL;
    if (s->ctx && s->ctx->cat) {
        e = kl_cat_enum(
            s->ctx->cat, kl_cat_resolve_namespace(s->ctx->cat, ns.len > 0 ? ns : s->ctx->session->ns), name);
    }
    if (!e && s->ctx && s->ctx->cat && ns.len == 0) {
        struct kl_search_path path;
        kl_sql_search_path(s->ctx->cat, s->ctx->session, &path);
        for (size_t i = 0; !e && i < path.n; i++) {
            e = kl_cat_enum(s->ctx->cat, kl_slice_str(path.names[i]), name);
        }
    }
    for (size_t i = 0; !e && (ns.len == 0 || !s->ctx) && s->table && i < s->table->n_cols; i++) {
        const struct kl_enum *own = s->table->cols[i].declared.enum_type;
        e = own && kl_slice_ieq_str(name, own->name) ? own : NULL;
    }
    return e;
}

const struct kl_enum *kl_sql__enum_of_type(const struct kl_enum_scope *s, const PgQuery__TypeName *t) {
    const char *name = t && t->n_names > 0 && t->n_typmods == 0 ? kl_pg__string(t->names[t->n_names - 1]) : NULL;
    const char *ns = name && t->n_names > 1 ? kl_pg__string(t->names[t->n_names - 2]) : NULL;
    if (!name || (ns && strcmp(ns, "pg_catalog") == 0)) {
        return NULL;
    }
    const struct kl_enum *e = kl_sql__enum_named(s, kl_pg__slice(ns), kl_slice_str(name));
    struct kl_type built_in;
    /* a quoted name such as "File" may be an enum, but lowercase file is the built-in type */
    bool is_lower = !strpbrk(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZ");
    return e && !ns && is_lower && kl_type_parse(kl_slice_str(name), &built_in, NULL) == KL_OK ? NULL : e;
}

static bool is_min_or_max(const PgQuery__FuncCall *f) {
    struct kl_slice name = kl_sql__func_name(f);
    return f->n_args == 1 && (kl_slice_eq_str(name, "min") || kl_slice_eq_str(name, "max"));
}

/* Returns the enum type of the first item that has one, or NULL. The type propagates through COALESCE, GREATEST, LEAST,
 * min, max, CASE, and unnest of a cast or constructor. */
static const struct kl_enum *enum_of_any(
    const struct kl_enum_scope *s, PgQuery__Node *const *items, size_t n, int depth) {
    const struct kl_enum *e = NULL;
    for (size_t i = 0; !e && i < n && depth < DEPTH_MAX; i++) {
        const PgQuery__Node *x = items[i];
        switch (x ? x->node_case : PG_QUERY__NODE__NODE__NOT_SET) {
        case PG_QUERY__NODE__NODE_COLUMN_REF:
            e = s->column(s->column_ctx, x->column_ref);
            break;
        case PG_QUERY__NODE__NODE_TYPE_CAST:
            e = x->type_cast->type_name->n_array_bounds == 0 ? kl_sql__enum_of_type(s, x->type_cast->type_name) : NULL;
            break;
        case PG_QUERY__NODE__NODE_COALESCE_EXPR:
            e = enum_of_any(s, x->coalesce_expr->args, x->coalesce_expr->n_args, depth + 1);
            break;
        case PG_QUERY__NODE__NODE_MIN_MAX_EXPR:
            e = enum_of_any(s, x->min_max_expr->args, x->min_max_expr->n_args, depth + 1);
            break;
        case PG_QUERY__NODE__NODE_FUNC_CALL:
            if (is_min_or_max(x->func_call)) {
                e = enum_of_any(s, x->func_call->args, 1, depth + 1);
            } else if (x->func_call->n_args == 1 && kl_slice_eq_str(kl_sql__func_name(x->func_call), "unnest")) {
                const PgQuery__Node *array = x->func_call->args[0];
                if (array->node_case == PG_QUERY__NODE__NODE_TYPE_CAST) {
                    e = kl_sql__enum_of_type(s, array->type_cast->type_name);
                } else if (array->node_case == PG_QUERY__NODE__NODE_A_ARRAY_EXPR) {
                    e = enum_of_any(s, array->a_array_expr->elements, array->a_array_expr->n_elements, depth + 1);
                }
            }
            break;
        case PG_QUERY__NODE__NODE_CASE_EXPR:
            e = enum_of_any(s, x->case_expr->args, x->case_expr->n_args, depth + 1);
            e = e ? e : enum_of_any(s, &x->case_expr->defresult, 1, depth + 1);
            break;
        case PG_QUERY__NODE__NODE_CASE_WHEN:
            e = enum_of_any(s, &x->case_when->result, 1, depth + 1);
            break;
        default:
            break;
        }
    }
    return e;
}

const struct kl_enum *kl_sql__enum_of(const struct kl_enum_scope *s, const PgQuery__Node *n) {
    return enum_of_any(s, (PgQuery__Node *const *)&n, 1, 0);
}

/* ---- new nodes ---- */

struct rewriting {
    const struct kl_enum_scope *scope;
    bool failed; /* true if an allocation has failed */
};

static void *copy_of(struct rewriting *w, const void *from, size_t bytes) {
    void *to = kl_arena_alloc(w->scope->arena, bytes);
    w->failed |= !to;
    return to ? memcpy(to, from, bytes) : NULL;
}
#define COPY(w, from) ((__typeof__(from))copy_of(w, from, sizeof(*(from))))

/* Creates a node that wraps a copy of the message. Any member of the node's union can be assigned, because all of them
 * are pointers. */
static PgQuery__Node *wrap_message(struct rewriting *w, PgQuery__Node__NodeCase kind, const ProtobufCMessage *m) {
    PgQuery__Node n = PG_QUERY__NODE__INIT;
    n.node_case = kind;
    n.alias = copy_of(w, m, m->descriptor->sizeof_message);
    return COPY(w, &n);
}

static PgQuery__Node *string_node(struct rewriting *w, const char *text) {
    PgQuery__String s = PG_QUERY__STRING__INIT;
    s.sval = (char *)text;
    return wrap_message(w, PG_QUERY__NODE__NODE_STRING, &s.base);
}

static void put_word(struct kl_buf *out, const char *word) {
    kl_buf_putc(out, (char)(KL_ENUM_LENGTH_BASE + strlen(word)));
    kl_buf_puts(out, word);
}

/* Creates the string constant that encodes an enum type: its name and then its labels, each prefixed with its
 * length. */
static PgQuery__Node *type_constant(struct rewriting *w, const struct kl_enum *e) {
    PgQuery__AConst c = PG_QUERY__A__CONST__INIT;
    PgQuery__String s = PG_QUERY__STRING__INIT;
    struct kl_buf text = {0};
    put_word(&text, e->name);
    for (size_t i = 0; i < e->n_labels; i++) {
        put_word(&text, e->labels[i]);
    }
    s.sval = (char *)kl_arena_dup(w->scope->arena, kl_buf_view(&text)).ptr;
    w->failed |= !s.sval || text.failed;
    kl_buf_deinit(&text);
    c.val_case = PG_QUERY__A__CONST__VAL_SVAL;
    c.sval = COPY(w, &s);
    c.location = -1;
    return wrap_message(w, PG_QUERY__NODE__NODE_A_CONST, &c.base);
}

const PgQuery__Node *kl_sql__enum_constant(const struct kl_enum_scope *s, const struct kl_enum *e) {
    struct rewriting w = {.scope = s};
    const PgQuery__Node *n = type_constant(&w, e);
    return w.failed ? NULL : n;
}

static PgQuery__Node *call(struct rewriting *w, const char *name, const PgQuery__Node *arg, const struct kl_enum *e) {
    PgQuery__FuncCall f = PG_QUERY__FUNC_CALL__INIT;
    PgQuery__Node *names[] = {string_node(w, name)}, *args[] = {(PgQuery__Node *)arg, type_constant(w, e)};
    f.funcname = copy_of(w, names, sizeof(names));
    f.n_funcname = KL_LEN(names);
    f.args = copy_of(w, args, sizeof(args));
    f.n_args = KL_LEN(args);
    f.location = -1;
    return wrap_message(w, PG_QUERY__NODE__NODE_FUNC_CALL, &f.base);
}

static PgQuery__Node **call_each(
    struct rewriting *w, const char *name, PgQuery__Node *const *items, size_t n, const struct kl_enum *e) {
    PgQuery__Node **list = copy_of(w, items, n * sizeof(*items));
    for (size_t i = 0; list && i < n; i++) {
        list[i] = call(w, name, items[i], e);
    }
    return list;
}

/* ---- expressions ---- */

static bool is_param_or_string(const PgQuery__Node *n) {
    return n->node_case == PG_QUERY__NODE__NODE_PARAM_REF || kl_pg__text_const(n) != NULL;
}

/* Rewrites one side of an enum comparison, or each item if that side is a list. Only ordered comparisons are converted
 * to label positions, so an equality can still use an index. */
static PgQuery__Node *rewrite_operand(struct rewriting *w, PgQuery__Node *n, const struct kl_enum *e, bool ordered) {
    if (n->node_case != PG_QUERY__NODE__NODE_LIST) {
        if (ordered) {
            return call(w, "_enum_position", n, e);
        }
        return is_param_or_string(n) ? call(w, "_enum_value", n, e) : n;
    }
    PgQuery__List list = *n->list;
    bool changed = false;
    list.items = copy_of(w, list.items, list.n_items * sizeof(*list.items));
    for (size_t i = 0; list.items && i < list.n_items; i++) {
        list.items[i] = rewrite_operand(w, list.items[i], e, ordered);
        changed |= list.items[i] != n->list->items[i];
    }
    return changed ? wrap_message(w, n->node_case, &list.base) : n;
}

/* Rewrites the enum fields of an ordered row comparison such as (m, id) > (x, y). */
static void compare_rows(struct rewriting *w, PgQuery__AExpr *x) {
    PgQuery__RowExpr l = *x->lexpr->row_expr, r = *x->rexpr->row_expr;
    if (l.n_args != r.n_args ||
        (!enum_of_any(w->scope, l.args, l.n_args, 0) && !enum_of_any(w->scope, r.args, r.n_args, 0))) {
        return;
    }
    l.args = copy_of(w, l.args, l.n_args * sizeof(*l.args));
    r.args = copy_of(w, r.args, r.n_args * sizeof(*r.args));
    for (size_t i = 0; !w->failed && i < l.n_args; i++) {
        const struct kl_enum *e = enum_of_any(w->scope, (PgQuery__Node *[]){l.args[i], r.args[i]}, 2, 0);
        l.args[i] = e ? rewrite_operand(w, l.args[i], e, true) : l.args[i];
        r.args[i] = e ? rewrite_operand(w, r.args[i], e, true) : r.args[i];
    }
    x->lexpr = wrap_message(w, PG_QUERY__NODE__NODE_ROW_EXPR, &l.base);
    x->rexpr = wrap_message(w, PG_QUERY__NODE__NODE_ROW_EXPR, &r.base);
}

/* Rewrites an equality, IN, BETWEEN or ordered comparison that has an enum operand. Returns n itself if nothing
 * changes. */
static const PgQuery__Node *rewrite_comparison(struct rewriting *w, const PgQuery__Node *n) {
    PgQuery__AExpr x = *n->a_expr;
    const char *op =
        x.kind == PG_QUERY__A__EXPR__KIND__AEXPR_OP && x.n_name > 0 ? kl_pg__string(x.name[x.n_name - 1]) : "";
    bool equal = x.kind == PG_QUERY__A__EXPR__KIND__AEXPR_IN || strcmp(op, "=") == 0 || strcmp(op, "<>") == 0;
    bool ordered = (x.kind >= PG_QUERY__A__EXPR__KIND__AEXPR_BETWEEN &&
                       x.kind <= PG_QUERY__A__EXPR__KIND__AEXPR_NOT_BETWEEN_SYM) ||
                   ((op[0] == '<' || op[0] == '>') && (op[1] == '\0' || strcmp(op + 1, "=") == 0));
    if ((!equal && !ordered) || !x.lexpr || !x.rexpr) {
        return n;
    }
    const struct kl_enum *e = enum_of_any(w->scope, (PgQuery__Node *[]){x.lexpr, x.rexpr}, 2, 0);
    if (e) {
        x.lexpr = rewrite_operand(w, x.lexpr, e, ordered);
        x.rexpr = rewrite_operand(w, x.rexpr, e, ordered);
    } else if (ordered && x.lexpr != NULL && x.lexpr->node_case == PG_QUERY__NODE__NODE_ROW_EXPR &&
               x.rexpr->node_case == PG_QUERY__NODE__NODE_ROW_EXPR) {
        compare_rows(w, &x);
    }
    return x.lexpr == n->a_expr->lexpr && x.rexpr == n->a_expr->rexpr ? n : wrap_message(w, n->node_case, &x.base);
}

static const PgQuery__Node *rewrite_cast(struct rewriting *w, const PgQuery__TypeCast *c, const struct kl_enum *e) {
    PgQuery__TypeCast to_text = *c;
    PgQuery__TypeName text = PG_QUERY__TYPE_NAME__INIT;
    PgQuery__Node *name = string_node(w, "text");
    text.names = COPY(w, &name);
    text.n_names = 1;
    text.location = -1;
    to_text.type_name = COPY(w, &text);
    return call(w, "_enum_value", wrap_message(w, PG_QUERY__NODE__NODE_TYPE_CAST, &to_text.base), e);
}

/* Applies the enum rewrite rules to one node, without descending into its children. Returns n itself if no rule
 * applies. */
static const PgQuery__Node *rewrite(struct rewriting *w, const PgQuery__Node *n) {
    PgQuery__Node__NodeCase kind = n->node_case;
    bool picks = (kind == PG_QUERY__NODE__NODE_FUNC_CALL && is_min_or_max(n->func_call)) ||
                 kind == PG_QUERY__NODE__NODE_MIN_MAX_EXPR;
    const struct kl_enum *e = picks || kind == PG_QUERY__NODE__NODE_TYPE_CAST ? kl_sql__enum_of(w->scope, n) : NULL;
    if (!e) {
        return kind == PG_QUERY__NODE__NODE_A_EXPR ? rewrite_comparison(w, n) : n;
    }
    if (kind == PG_QUERY__NODE__NODE_FUNC_CALL) {
        PgQuery__FuncCall f = *n->func_call;
        f.args = call_each(w, "_enum_position", f.args, f.n_args, e);
        return call(w, "_enum_label", wrap_message(w, kind, &f.base), e);
    }
    if (kind == PG_QUERY__NODE__NODE_MIN_MAX_EXPR) {
        PgQuery__MinMaxExpr m = *n->min_max_expr;
        m.args = call_each(w, "_enum_position", m.args, m.n_args, e);
        return call(w, "_enum_label", wrap_message(w, kind, &m.base), e);
    }
    return rewrite_cast(w, n->type_cast, e);
}

enum kl_rc kl_sql__rewrite_enums(const struct kl_enum_scope *s, const PgQuery__Node **n, struct kl_err *err) {
    struct rewriting w = {.scope = s};
    *n = rewrite(&w, *n);
    return w.failed ? kl_sql__no_memory(err) : KL_OK;
}

/* ---- ORDER BY ---- */

/* Returns the expression of the output column that a sort key refers to by position or name, or the key itself if it
 * refers to none. */
static const PgQuery__Node *sorted_expression(const PgQuery__SelectStmt *select, const PgQuery__Node *key) {
    bool bare = key->node_case == PG_QUERY__NODE__NODE_COLUMN_REF && key->column_ref->n_fields == 1;
    const char *name = bare ? kl_pg__string(key->column_ref->fields[0]) : NULL;
    size_t position = kl_pg__is_integer(key) && key->a_const->ival ? (size_t)key->a_const->ival->ival : 0;
    for (size_t i = 0; select && i < select->n_target_list; i++) {
        const PgQuery__ResTarget *t = select->target_list[i]->res_target;
        if (kl_pg__is_star(t->val, NULL)) {
            position = 0;
        } else if (position == i + 1 ||
                   (name && kl_pg__same_name(t->name && *t->name ? t->name : kl_sql__output_name(t->val), name))) {
            return t->val;
        }
    }
    return key;
}

enum kl_rc kl_sql__enum_sort_key(
    const struct kl_enum_scope *s, const PgQuery__SelectStmt *select, const PgQuery__Node **key, struct kl_err *err) {
    struct rewriting w = {.scope = s};
    const PgQuery__Node *n = sorted_expression(select, *key);
    const struct kl_enum *e = kl_sql__enum_of(s, n);
    *key = e ? call(&w, "_enum_position", n, e) : *key;
    return w.failed ? kl_sql__no_memory(err) : KL_OK;
}

/* ---- column lookup for the native binder ---- */

static const struct kl_enum *native_column(const void *ctx, const PgQuery__ColumnRef *ref) {
    const struct kl_binder *b = ctx;
    if (b->scope) {
        const struct kl_scope_column *c = kl_scope__column(b->scope, ref);
        return c ? c->enum_type : NULL;
    }
    const char *name = ref->n_fields > 0 ? kl_pg__string(ref->fields[ref->n_fields - 1]) : NULL;
    const char *rel = ref->n_fields > 1 ? kl_pg__string(ref->fields[ref->n_fields - 2]) : NULL;
    int col = name && b->table ? kl_table_col(b->table, kl_slice_str(name)) : -1;
    bool is_own = col >= 0 && (!rel || (b->excluded && strcmp(rel, "excluded") == 0) ||
                                  kl_slice_ieq_str(b->has_alias ? b->alias : kl_slice_str(b->table->name), rel));
    return is_own && b->table->cols[col].type.id != KL_T_ARRAY ? b->table->cols[col].declared.enum_type : NULL;
}

struct kl_enum_scope kl_sql__enum_scope(const struct kl_binder *b) {
    return (struct kl_enum_scope){b->ctx, b->table, b->eb.arena, native_column, b};
}
