/* Prints expressions as SQL, for EXPLAIN and messages. Operators are parenthesized, casts appear as ::type, and
 * parameters without a value as $1. Columns appear by name if names are supplied, and otherwise by slot number, as in
 * #0. */
#include "sql/expr/node.h"
#include "sql/expr/print.h"

#define PARAM_BYTES 256

static void print(const struct kl_expr *e, const struct kl_expr_names *s, struct kl_buf *out);

static void print_list(const struct kl_expr *e, const struct kl_expr_names *s, uint32_t first, uint32_t end,
    const char *between, struct kl_buf *out) {
    for (uint32_t i = first; i < end; i++) {
        if (i > first) {
            kl_buf_puts(out, between);
        }
        print(e->args[i], s, out);
    }
}

static void print_op(const struct kl_expr *e, const struct kl_expr_names *s, struct kl_buf *out) {
    if (e->n_args == 1) {
        kl_buf_puts(out, kl_expr__op_text(e->op));
        print_list(e, s, 0, 1, "", out);
        return;
    }
    print(e->args[0], s, out);
    kl_buf_printf(out, " %s ", kl_expr__op_text(e->op));
    print(e->args[1], s, out);
    if (e->n_args > 2) {
        kl_buf_puts(out, " ESCAPE ");
        print(e->args[2], s, out);
    }
}

static void print_logic(const struct kl_expr *e, const struct kl_expr_names *s, struct kl_buf *out) {
    if (e->op == KL_EXPR_NOT) {
        kl_buf_puts(out, "NOT ");
    }
    print_list(e, s, 0, e->n_args, e->op == KL_EXPR_OR ? " OR " : " AND ", out);
}

static void print_is(const struct kl_expr *e, const struct kl_expr_names *s, struct kl_buf *out) {
    static const char *const names[] = {
        "NULL", "NOT NULL", "TRUE", "NOT TRUE", "FALSE", "NOT FALSE", "UNKNOWN", "NOT UNKNOWN"};
    print(e->args[0], s, out);
    kl_buf_printf(out, " IS %s", names[e->op]);
}

/* Prints a CASE expression with its optional operand and ELSE branch. */
static void print_case(const struct kl_expr *e, const struct kl_expr_names *s, struct kl_buf *out) {
    kl_buf_puts(out, "CASE");
    uint32_t first = e->has_operand, end = e->n_args - e->has_else;
    if (first) {
        kl_buf_putc(out, ' ');
        print(e->args[0], s, out);
    }
    for (uint32_t i = first; i < end; i += 2) {
        kl_buf_puts(out, " WHEN ");
        print(e->args[i], s, out);
        kl_buf_puts(out, " THEN ");
        print(e->args[i + 1], s, out);
    }
    if (e->has_else) {
        kl_buf_puts(out, " ELSE ");
        print(e->args[end], s, out);
    }
    kl_buf_puts(out, " END");
}

static void print_in(const struct kl_expr *e, const struct kl_expr_names *s, struct kl_buf *out) {
    print(e->args[0], s, out);
    kl_buf_puts(out, e->negate ? " NOT IN (" : " IN (");
    print_list(e, s, 1, e->n_args, ", ", out);
    kl_buf_putc(out, ')');
}

static void print_rows(const struct kl_expr *e, const struct kl_expr_names *s, struct kl_buf *out) {
    for (uint32_t side = 0; side < 2; side++) {
        if (side == 1) {
            kl_buf_printf(out, " %s ", kl_expr__op_text(e->op));
        }
        for (uint32_t i = side; i < e->n_args; i += 2) {
            kl_buf_puts(out, i == side ? "(" : ", ");
            print(e->args[i], s, out);
        }
        kl_buf_putc(out, ')');
    }
}

/* Prints a function call. Functions that implement operators starting with -, ? or < are printed in infix form. */
static void print_call(const struct kl_expr *e, const struct kl_expr_names *s, struct kl_buf *out) {
    char first = e->func->name[0];
    if (first == '-' || first == '?' || first == '<') {
        kl_buf_putc(out, '(');
        print(e->args[0], s, out);
        kl_buf_printf(out, " %s ", e->func->name);
        print(e->args[1], s, out);
        kl_buf_putc(out, ')');
        return;
    }
    kl_buf_printf(out, "%s(", e->func->name);
    print_list(e, s, 0, e->n_args, ", ", out);
    kl_buf_putc(out, ')');
}

/* Prints a constant. A long embedding is abbreviated to its first three numbers. */
static void print_value(const struct kl_val *v, struct kl_buf *out) {
    float first[3];
    if (v->null || !kl_type_is_vector(v->type) || v->len <= 2 * sizeof(first)) {
        kl_val_to_sql(v, out);
        return;
    }
    memcpy(first, v->s, sizeof(first));
    kl_buf_printf(out, "'[%g,%g,%g,...]'::EMBEDDING(%zu)", (double)first[0], (double)first[1], (double)first[2],
        v->len / sizeof(float));
}

/* Prints a parameter's value if it is known. A long value is omitted, because a statement can repeat it many times. */
static void print_param(const struct kl_expr *e, const struct kl_expr_names *s, struct kl_buf *out) {
    const struct kl_val *v = e->index < s->n_params ? &s->params[e->index] : NULL;
    if (v == NULL) {
        kl_buf_printf(out, "$%u", e->index + 1);
    } else if (kl_val_borrowed(v) > PARAM_BYTES && !kl_type_is_vector(v->type)) {
        kl_buf_printf(out, "(value of %u bytes)", v->len);
    } else {
        print_value(v, out);
    }
}

/* Prints any expression node, with parentheses around operators. */
static void print(const struct kl_expr *e, const struct kl_expr_names *s, struct kl_buf *out) {
    switch ((enum kl_expr_kind)e->kind) {
    case KL_EXPR_KIND_CONST:
        print_value(&e->value, out);
        return;
    case KL_EXPR_KIND_RESULT:
        kl_buf_printf(out, "result %u", e->index + 1);
        return;
    case KL_EXPR_KIND_PARAM:
        print_param(e, s, out);
        return;
    case KL_EXPR_KIND_SLOT:
        if (e->index < s->n) {
            kl_buf_slice(out, s->slots[e->index]);
        } else {
            kl_buf_printf(out, "#%u", e->index);
        }
        return;
    case KL_EXPR_KIND_CALL:
        print_call(e, s, out);
        return;
    case KL_EXPR_KIND_OUTER_PARAM:
    case KL_EXPR_KIND_QUERY:
        if (s->print != NULL) {
            s->print(s->ctx, e, out);
        } else {
            kl_buf_puts(out, "(value from another query)");
        }
        return;
    case KL_EXPR_KIND_SUBQUERY:
        kl_buf_puts(out, "(subquery)");
        return;
    case KL_EXPR_KIND_CAST:
        print(e->args[0], s, out);
        if (e->args[0]->type.id != KL_T_INT || e->type.id != KL_T_BIGINT) { /* such as the implicit one of LIMIT 10 */
            kl_buf_puts(out, "::");
            kl_column_type_text(e->type, out);
        }
        return;
    default:
        break;
    }
    kl_buf_putc(out, '(');
    switch ((enum kl_expr_kind)e->kind) {
    case KL_EXPR_KIND_LOGIC:
        print_logic(e, s, out);
        break;
    case KL_EXPR_KIND_IS:
        print_is(e, s, out);
        break;
    case KL_EXPR_KIND_IN:
        print_in(e, s, out);
        break;
    case KL_EXPR_KIND_ROWS:
        print_rows(e, s, out);
        break;
    case KL_EXPR_KIND_CASE:
        print_case(e, s, out);
        break;
    case KL_EXPR_KIND_DISTINCT:
        print_list(e, s, 0, 2, e->negate ? " IS NOT DISTINCT FROM " : " IS DISTINCT FROM ", out);
        break;
    case KL_EXPR_KIND_BETWEEN:
        print(e->args[0], s, out);
        kl_buf_puts(out, e->negate ? " NOT BETWEEN " : " BETWEEN ");
        print_list(e, s, 1, 3, " AND ", out);
        break;
    default:
        print_op(e, s, out);
        break;
    }
    kl_buf_putc(out, ')');
}

void kl_expr_print(const struct kl_expr *e, struct kl_buf *out) {
    static const struct kl_expr_names none;
    print(e, &none, out);
}

void kl_expr_print_with(const struct kl_expr *e, const struct kl_expr_names *names, struct kl_buf *out) {
    print(e, names, out);
}
