/* The ground of the printer: refusals, nesting, names and strings in quotes. An expression and a query may have any
 * other one inside, so the families of printers get at both through p->print_node and p->print_select. */
#include "sql/duckdb/duck_print_internal.h"

#include <stdarg.h>

enum kl_rc kl_dp__refuse(struct kl_dp *p, int32_t location, const char *what) {
    return kl_fail_at(p->err, KL_E_UNSUPPORTED, kl_dp__pos(location), "%s is not supported", what);
}

enum kl_rc kl_dp__nomem(struct kl_dp *p) { return kl_fail(p->err, KL_E_TOO_LARGE, "the statement is too large"); }

enum kl_rc kl_dp__enter(struct kl_dp *p, int32_t location) {
    p->depth++;
    p->deepest = KL_MAX(p->deepest, p->depth);
    if (p->depth > KL_DP_MAX_DEPTH) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, kl_dp__pos(location),
            "the statement is nested too deeply (at most %d levels)", KL_DP_MAX_DEPTH);
    }
    p->count.weight++;
    KL_TRY(kl_sql__work(KL_SQL_NODE_STEPS, p->err));
    return kl_dp__grow(p, 1, 1);
}

enum kl_rc kl_dp__expr(struct kl_dp *p, PgQuery__Node *n) {
    if (!n) {
        return kl_dp__refuse(p, -1, "an empty expression");
    }
    KL_TRY(kl_dp__enter(p, kl_pg__location(n)));
    if (p->out->failed) {
        return kl_dp__nomem(p);
    }
    KL_TRY(p->print_node(p, n));
    p->depth--;
    return KL_OK;
}

enum kl_rc kl_dp__repeated(struct kl_dp *p, PgQuery__Node *n, size_t times) {
    struct kl_dp_count before = p->count;
    KL_TRY(kl_dp__expr(p, n));
    return kl_dp__count_copies(p, kl_dp__count_since(p, before), times - 1);
}

enum kl_rc kl_dp__select(struct kl_dp *p, PgQuery__SelectStmt *s) {
    KL_TRY(kl_dp__enter(p, -1));
    KL_TRY(kl_dp__grow(p, 1, KL_DP_OPERATOR_SIZE));
    struct kl_dp_cte *ctes = p->ctes;
    uint64_t weight = p->count.weight, visits = p->visits;
    struct kl_dp_scope scope = {.outer = p->scope, .level = p->scope ? p->scope->level + 1 : 1, .exists = p->exists};
    p->exists = false;
    p->scope = &scope;
    enum kl_rc rc = p->print_select(p, s);
    /* Also after a failure: printing that only tried to learn a type continues from here. */
    p->scope = scope.outer;
    p->ctes = ctes;
    p->extent = scope.extent;
    p->count.weight = weight;
    p->depth--;
    KL_TRY(rc);
    KL_TRY(kl_dp__count_visits(p, visits, scope.aggregates + scope.windows + scope.unnests));
    return p->out->failed ? kl_dp__nomem(p) : KL_OK;
}

enum kl_rc kl_dp__operand(struct kl_dp *p, PgQuery__SelectStmt *s) {
    kl_dp__puts(p, "(");
    KL_TRY(kl_dp__select(p, s));
    kl_dp__puts(p, ")");
    return KL_OK;
}

enum kl_rc kl_dp__subquery(struct kl_dp *p, PgQuery__Node *n) {
    if (!n || n->node_case != PG_QUERY__NODE__NODE_SELECT_STMT) {
        return kl_dp__refuse(p, n ? kl_pg__location(n) : -1, "a data-modifying statement inside a query");
    }
    return kl_dp__operand(p, n->select_stmt);
}

enum kl_rc kl_dp__described(struct kl_dp *p, PgQuery__Node *query, const struct kl_dp_cols **ret) {
    p->want_cols = true;
    p->told = NULL;
    KL_TRY(kl_dp__subquery(p, query));
    *ret = p->told;
    return KL_OK;
}

bool kl_dp__open_param(const struct kl_dp *p, const PgQuery__Node *n) {
    return n && n->node_case == PG_QUERY__NODE__NODE_PARAM_REF && n->param_ref->number >= 1 &&
           (size_t)n->param_ref->number <= p->n_params && p->param_types[n->param_ref->number - 1].id == KL_T_NULL;
}

enum kl_rc kl_dp__arg(struct kl_dp *p, PgQuery__Node *n) {
    bool open = kl_dp__open_param(p, n);
    return kl_dp__print(p, "%s%e%s", open ? "CAST(" : "", n, open ? " AS VARCHAR)" : "");
}

enum kl_rc kl_dp__arg_or_array(struct kl_dp *p, PgQuery__Node *n) {
    struct kl_type t = kl_dp__open_param(p, n) ? p->param_types[n->param_ref->number - 1] : KL_TYPE(NULL);
    if (!kl_pg_is_array(t)) {
        return kl_dp__arg(p, n);
    }
    PgQuery__Node *cast = kl_pg__cast_node(p->arena, n, kl_pg_types[kl_pg_element_of(t).pg].name);
    if (!cast) {
        return kl_dp__nomem(p);
    }
    cast->type_cast->type_name->n_array_bounds = 1; /* the bound itself is never read */
    return kl_dp__expr(p, cast);
}

enum kl_rc kl_dp__print(struct kl_dp *p, const char *text, ...) {
    va_list all;
    enum kl_rc rc = KL_OK;
    va_start(all, text);
    for (; rc == KL_OK && *text; text++) {
        if (*text != '%') {
            kl_buf_putc(p->out, *text);
        } else if (*++text == 's') {
            kl_dp__puts(p, va_arg(all, const char *));
        } else {
            rc = (*text == 'a' ? kl_dp__arg : kl_dp__expr)(p, va_arg(all, PgQuery__Node *));
        }
    }
    va_end(all);
    return rc;
}

enum kl_rc kl_dp__as(struct kl_dp *p, PgQuery__Node *n, struct kl_type t) {
    kl_dp__puts(p, "CAST(");
    KL_TRY(kl_dp__expr(p, n));
    kl_dp__close_cast(p, t);
    return KL_OK;
}

enum kl_rc kl_dp__list(struct kl_dp *p, PgQuery__Node **items, size_t n) {
    for (size_t i = 0; i < n; i++) {
        kl_dp__puts(p, i ? ", " : "");
        KL_TRY(kl_dp__expr(p, items[i]));
    }
    return KL_OK;
}

static void quoted(struct kl_dp *p, struct kl_slice s, char quote) {
    kl_buf_putc(p->out, quote);
    for (size_t i = 0; i < s.len; i++) {
        if (s.ptr[i] == quote) {
            kl_buf_putc(p->out, quote);
        }
        kl_buf_putc(p->out, s.ptr[i]);
    }
    kl_buf_putc(p->out, quote);
}

void kl_dp__ident(struct kl_dp *p, const char *name) {
    quoted(p, kl_slice_str(name && *name ? name : "?column?"), '"');
}

void kl_dp__string(struct kl_dp *p, struct kl_slice s) { quoted(p, s, '\''); }

void kl_dp__numbered_name(struct kl_dp *p, const char *alias, unsigned number) {
    const char *name = kl_arena_printf(p->arena, "%s#%u", alias, number);
    p->out->failed |= !name;
    kl_dp__ident(p, name ? name : "");
}

void kl_dp__rel_name(struct kl_dp *p, const struct kl_dp_rel *r) { kl_dp__numbered_name(p, r->alias, r->number); }

void kl_dp__close_cast(struct kl_dp *p, struct kl_type t) {
    kl_dp__puts(p, " AS ");
    kl_duck_type_name(t, p->out);
    kl_dp__puts(p, ")");
}

/* ---- looking through a tree ---- */

#define MAX_WALK 4096 /* levels of messages; PostgreSQL's own limit is below */

struct sought {
    bool (*is)(const ProtobufCMessage *m, void *arg);
    void *arg;
};

static bool has(const ProtobufCMessage *m, struct sought what, unsigned depth);

static bool field_has(
    const ProtobufCMessage *m, const ProtobufCFieldDescriptor *f, struct sought what, unsigned depth) {
    const char *base = (const char *)m + f->offset;
    if (f->type != PROTOBUF_C_TYPE_MESSAGE) {
        return false;
    }
    if (f->label == PROTOBUF_C_LABEL_REPEATED) {
        size_t n = *(const size_t *)((const char *)m + f->quantifier_offset);
        ProtobufCMessage *const *items = *(ProtobufCMessage *const *const *)base;
        for (size_t i = 0; i < n; i++) {
            if (has(items[i], what, depth + 1)) {
                return true;
            }
        }
        return false;
    }
    bool one_of = f->flags & PROTOBUF_C_FIELD_FLAG_ONEOF;
    bool there = !one_of || *(const uint32_t *)((const char *)m + f->quantifier_offset) == f->id;
    return there && has(*(const ProtobufCMessage *const *)base, what, depth + 1);
}

static bool has(const ProtobufCMessage *m, struct sought what, unsigned depth) {
    if (!m) {
        return false;
    }
    if (depth > MAX_WALK || kl_sql__work(KL_SQL_NODE_STEPS, NULL) != KL_OK || what.is(m, what.arg)) {
        return true;
    }
    for (unsigned i = 0; i < m->descriptor->n_fields; i++) {
        if (field_has(m, &m->descriptor->fields[i], what, depth)) {
            return true;
        }
    }
    return false;
}

bool kl_dp__has(const ProtobufCMessage *m, bool (*is)(const ProtobufCMessage *m, void *arg), void *arg) {
    return has(m, (struct sought){is, arg}, 0);
}
