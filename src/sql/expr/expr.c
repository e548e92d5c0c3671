/* The expression tree: leaf nodes, code shared by all nodes, constant folding, and accessors.
 *
 * A node consists of an evaluation function, a type and its arguments. The builders (expr_*.c, func.c, like.c) work
 * bottom-up. Each one resolves types, inserts casts, creates a node with kl_expr__node, and returns it through
 * kl_expr__finish, which replaces an immutable node over constants by its value.
 *
 * Invariants:
 * - An evaluated value has the type ID of its node, even if it is NULL.
 * - Only constants and parameters can be untyped (KL_T_NULL); every other builder gives them a type.
 * - A decimal value has its own scale; the node's type gives the maximum.
 * - A built node never changes, so any number of threads may evaluate it. */
#include "sql/expr/node.h"
#include "sql/expr/seq.h"
#include "sql/expr/wrapper.h"
#include "types/array.h"
#include "types/cost.h"

/* maximum number of nodes in an expression, counting a shared node at each use; sharing, as of the row operand of IN,
 * multiplies the count at each nesting level */
#define MAX_SIZE 1000000
/* expressions up to this many nodes are not charged to the CPU budget, because row limits bound their cost */
#define LARGE_SIZE 256
/* a node with this many levels below it charges each of its evaluations, however often its parents request one */
#define CHARGED_DEPTH 8
#define LONG_VALUE_BYTES 64
#define NODE_STEPS 8 /* CPU steps charged for evaluating one node */

struct kl_type kl_expr_type(const struct kl_expr *e) {
    return e->type;
}

bool kl_expr_nullable(const struct kl_expr *e) { return e->flags & KL_EXPR_NULLABLE; }

bool kl_expr_volatile(const struct kl_expr *e) { return e->flags & KL_EXPR_VOLATILE; }

/* ---- nodes ---- */

enum kl_rc kl_expr__node(struct kl_expr_builder *b, enum kl_expr_kind kind, struct kl_type type,
    struct kl_expr *const *args, size_t n, struct kl_expr **ret, struct kl_err *err) {
    KL_TRY(kl_sql__work(KL_SQL_NODE_STEPS + n, err));
    struct kl_expr *e = KL_ARENA_NEW(b->arena, struct kl_expr);
    KL_TRY_ALLOC(e, err);
    e->kind = (uint8_t)kind;
    e->in_policy = b->in_policy;
    e->time = b->time;
    e->type = kind == KL_EXPR_KIND_OP ? kl_type_unmodified(type) : type;
    if (n > 0) {
        e->args = KL_ARENA_ARRAY(b->arena, struct kl_expr *, n);
        KL_TRY_ALLOC(e->args, err);
        e->n_args = (uint32_t)n;
    }
    unsigned deepest = 0;
    uint64_t size = 1;
    bool computes = kind == KL_EXPR_KIND_OP || kind == KL_EXPR_KIND_CAST || kind == KL_EXPR_KIND_CALL;
    for (size_t i = 0; i < n; i++) {
        e->args[i] = args[i];
        if (computes && !kl_type_is_seq(e->type)) {
            KL_TRY(kl_expr_committed_seq(b, &e->args[i], err));
        }
        e->flags |= e->args[i]->flags;
        deepest = KL_MAX(deepest, e->args[i]->depth);
        size += e->args[i]->size;
    }
    if (size > MAX_SIZE) {
        return kl_fail(err, KL_E_TOO_LARGE, "expression is too large: it expands to more than %d nodes", MAX_SIZE);
    }
    e->size = (uint32_t)size;
    /* Casts do not count toward the nesting limit, because the builder inserts them implicitly. */
    e->depth = (uint16_t)(deepest + (kind != KL_EXPR_KIND_CAST));
    if (e->depth > KL_EXPR_MAX_DEPTH || b->depth > KL_EXPR_MAX_DEPTH) {
        return kl_fail(
            err, KL_E_INVALID_SQL, "the expression is nested too deeply (at most %d levels)", KL_EXPR_MAX_DEPTH);
    }
    *ret = e;
    return KL_OK;
}

static enum kl_rc eval_const(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    *ret = e->value;
    return KL_OK;
}

static enum kl_rc eval_slot(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    *ret = ev->row[e->index];
    if (ret->null) {
        ret->type = e->type.id;
    } else if (ret->type != e->type.id) {
        return kl_fail(err, KL_E_INTERNAL, "column %u has type %s, but the plan expects %s", e->index,
            kl_type_ops(ret->type)->name, kl_type_ops(e->type.id)->name);
    }
    return KL_OK;
}

/* Evaluates a parameter node, and verifies that the value has the type that the plan expects. */
static enum kl_rc eval_param(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    if (e->index >= ev->n_params) {
        return kl_fail(err, KL_E_INVALID_PARAMETER, "there is no value for parameter $%u", e->index + 1);
    }
    *ret = ev->params[e->index];
    if (ret->null) {
        *ret = kl_val_null(e->type.id);
        return KL_OK;
    }
    /* An untyped parameter (a cell of VALUES) is returned unchanged, because the assignment casts it. */
    if (e->type.id != KL_T_NULL && ret->type != e->type.id) {
        return kl_fail(err, KL_E_INTERNAL, "parameter $%u has type %s, but the plan expects %s", e->index + 1,
            kl_type_ops(ret->type)->name, kl_type_ops(e->type.id)->name);
    }
    return KL_OK;
}

static struct kl_type type_of(const struct kl_val *v) {
    struct kl_type t = {.id = v->flags & KL_VAL_UNKNOWN ? KL_T_NULL : v->type};
    if (v->type == KL_T_DECIMAL) { /* Use the same precision that a parameter with this value would get. */
        __int128 dec = v->null ? 0 : kl_val_dec(v), limit = 1000000000000000000;
        t.scale = v->scale;
        t.precision = !v->null && v->scale <= 18 && dec < limit && dec > -limit ? 18 : 38;
    } else if (v->type == KL_T_ARRAY) {
        t = kl_array_type((struct kl_type){.id = kl_array_read(v).element});
    } else if (v->type == KL_T_EMBEDDING && !v->null) {
        t.dim = (uint16_t)(v->len / sizeof(float));
    }
    return t;
}

enum kl_rc kl_expr_const(struct kl_expr_builder *b, struct kl_val v, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr *e;
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_CONST, type_of(&v), NULL, 0, &e, err));
    e->eval = eval_const;
    if (v.null) {
        e->value = kl_val_null(e->type.id);
        e->flags |= KL_EXPR_NULLABLE;
    } else if (!kl_val_dup(b->arena, &v, &e->value)) {
        return kl_fail_memory(err);
    }
    *ret = e;
    return KL_OK;
}

enum kl_rc kl_expr_param(
    struct kl_expr_builder *b, unsigned index, struct kl_type type, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr *e;
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_PARAM, type, NULL, 0, &e, err));
    e->eval = eval_param;
    e->index = index;
    /* A typed parameter that replaces a literal is never NULL. Parameters that the client supplies can be NULL. */
    bool nullable = b->client_params || type.id == KL_T_NULL;
    e->flags = KL_EXPR_STATEMENT | (nullable ? KL_EXPR_NULLABLE : 0);
    *ret = e;
    return KL_OK;
}

enum kl_rc kl_expr_slot(struct kl_expr_builder *b, unsigned slot, struct kl_type type, bool nullable,
    struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr *e;
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_SLOT, type, NULL, 0, &e, err));
    e->eval = eval_slot;
    e->index = slot;
    e->flags = KL_EXPR_ROW | (nullable ? KL_EXPR_NULLABLE : 0);
    *ret = e;
    return KL_OK;
}

static enum kl_rc eval_result(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    *ret = ev->results[e->index];
    return KL_OK;
}

enum kl_rc kl_expr_result(struct kl_expr_builder *b, unsigned index, struct kl_type type, bool nullable,
    struct kl_expr **ret, struct kl_err *err) {
    KL_TRY(kl_expr_slot(b, index, type, nullable, ret, err));
    (*ret)->kind = KL_EXPR_KIND_RESULT;
    (*ret)->eval = eval_result;
    return KL_OK;
}

static bool over_constants(const struct kl_expr *e) {
    if (e->flags & (KL_EXPR_VOLATILE | KL_EXPR_ROW | KL_EXPR_STATEMENT)) {
        return false;
    }
    for (uint32_t i = 0; i < e->n_args; i++) {
        if (!kl_expr__is_const(e->args[i])) {
            return false;
        }
    }
    return true;
}

/* Returns true if the expression may have a different value for each row. */
static bool varies(const struct kl_expr *e) { return e->flags & (KL_EXPR_VOLATILE | KL_EXPR_ROW); }

bool kl_expr__is_strict(const struct kl_expr *e, uint32_t i) {
    switch ((enum kl_expr_kind)e->kind) {
    case KL_EXPR_KIND_OP:
    case KL_EXPR_KIND_CMP:
    case KL_EXPR_KIND_LIKE:
    case KL_EXPR_KIND_REGEX:
        return true;
    case KL_EXPR_KIND_BETWEEN:
        return i == 0;
    case KL_EXPR_KIND_CALL:
        return e->func->fn && !(e->func->flags & KL_FUNC_CALLED_ON_NULL);
    default:
        return false;
    }
}

/* Stands in for an argument that has already been evaluated. */
struct evaluated {
    struct kl_expr node;
    struct kl_val value;
};

static enum kl_rc eval_evaluated(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    *ret = ((const struct evaluated *)e)->value;
    return KL_OK;
}

/* Replaces argument i of *node with its value. Copies the node to ev->arena first, if it still is `original`. */
static enum kl_rc replace_arg(const struct kl_expr *original, uint32_t i, const struct kl_val *value,
    struct kl_eval *ev, const struct kl_expr **node, struct kl_err *err) {
    if (*node == original) {
        size_t args_bytes = original->n_args * sizeof(*original->args);
        struct kl_expr *copy = kl_arena_alloc(ev->arena, sizeof(*copy) + args_bytes);
        KL_TRY_ALLOC(copy != NULL, err);
        *copy = *original;
        copy->args = memcpy(copy + 1, original->args, args_bytes);
        *node = copy;
    }

    struct evaluated *arg = kl_arena_alloc(ev->arena, sizeof(*arg));
    KL_TRY_ALLOC(arg != NULL, err);
    *arg = (struct evaluated){*original->args[i], *value};
    arg->node.eval = eval_evaluated;
    (*node)->args[i] = &arg->node;
    return KL_OK;
}

/* Evaluates the row-independent arguments of a strict node first. If one is NULL, returns NULL without evaluating the
 * others. Otherwise passes their values to e->rest, because computing them again would double the work at each level of
 * nested operators. The planner can make any argument row-independent after the node has been built. */
static enum kl_rc eval_fixed_first(
    const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    const struct kl_expr *node = e;
    if (e->depth >= CHARGED_DEPTH) {
        KL_TRY(kl_eval_charge(ev, NODE_STEPS, err));
    }
    for (uint32_t i = 0; i < e->n_args; i++) {
        const struct kl_expr *arg = e->args[i];
        if (varies(arg) || arg->flags & KL_EXPR_OUTER_PARAM || !kl_expr__is_strict(e, i)) {
            continue;
        }
        KL_TRY(arg->eval(arg, ev, ret, err));
        if (ret->null) {
            *ret = kl_val_null(e->type.id);
            return KL_OK;
        }
        if (arg->kind != KL_EXPR_KIND_CONST && arg->kind != KL_EXPR_KIND_PARAM) { /* those are only read */
            KL_TRY(replace_arg(e, i, ret, ev, &node, err));
        }
    }
    return e->rest(node, ev, ret, err);
}

static enum kl_rc eval_charged(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    KL_TRY(kl_eval_charge(ev, NODE_STEPS, err));
    return e->rest(e, ev, ret, err);
}

static bool has_wrapper(const struct kl_expr *e) { return e->eval == eval_fixed_first || e->eval == eval_charged; }

kl_expr_eval_fn *kl_expr__function(const struct kl_expr *e) { return has_wrapper(e) ? e->rest : e->eval; }

struct kl_expr *kl_expr__charge_if_deep(struct kl_expr *e) {
    if (e->depth >= CHARGED_DEPTH && !has_wrapper(e)) {
        e->rest = e->eval;
        e->eval = eval_charged;
    }
    return e;
}

static struct kl_expr *const_of(struct kl_expr_builder *b, struct kl_expr *e, const struct kl_val *v) {
    struct kl_expr *folded;
    if (kl_expr__node(b, KL_EXPR_KIND_CONST, e->type, NULL, 0, &folded, NULL) != KL_OK) {
        return e;
    }
    folded->eval = eval_const;
    folded->value = *v;
    folded->flags = v->null ? KL_EXPR_NULLABLE : 0;
    return folded;
}

/* Short-circuits a strict node that has a row-independent NULL argument. PostgreSQL does this by constant folding at
 * plan time. Here the argument may depend on the statement's values, which are not known yet, so in that case the node
 * evaluates it first at run time. */
static struct kl_expr *finish_strict(struct kl_expr_builder *b, struct kl_expr *e) {
    bool null = false, maybe_null = false, fixed_work = false, row_work = false;
    for (uint32_t i = 0; i < e->n_args; i++) {
        const struct kl_expr *arg = e->args[i];
        bool strict = kl_expr__is_strict(e, i);
        null |= strict && kl_expr__is_const(arg) && arg->value.null;
        maybe_null |= strict && !varies(arg) && kl_expr_nullable(arg);
        fixed_work |= !varies(arg) && arg->n_args > 0;
        row_work |= varies(arg) && arg->n_args > 0;
    }
    /* Do not fold a condition on a plain column, so that `id = NULL` still uses the key to find no rows. */
    if (null && !fixed_work && (row_work || e->type.id != KL_T_BOOLEAN)) {
        struct kl_val v = kl_val_null(e->type.id);
        return const_of(b, e, &v);
    }
    if (maybe_null && row_work) {
        e->rest = kl_expr__function(e);
        e->eval = eval_fixed_first;
    }
    return e;
}

struct kl_steps *kl_expr__folding(struct kl_expr_builder *b) {
    b->folding = b->folding.brief ? b->folding : kl_steps_brief();
    return &b->folding;
}

struct kl_expr *kl_expr__finish(struct kl_expr_builder *b, struct kl_expr *e) {
    if (e->kind == KL_EXPR_KIND_CONST) {
        return e;
    }
    if (!over_constants(e)) {
        return kl_expr__charge_if_deep(finish_strict(b, e));
    }
    struct kl_eval ev = {.arena = b->arena, .steps = kl_expr__folding(b)};
    struct kl_val v;
    return e->eval(e, &ev, &v, NULL) == KL_OK ? const_of(b, e, &v) : e;
}

enum kl_rc kl_expr__wrap(struct kl_expr_builder *b, const struct kl_func *f, kl_expr_eval_fn *eval, struct kl_type type,
    struct kl_expr **e, struct kl_err *err) {
    struct kl_expr *call;
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_CALL, type, e, 1, &call, err));
    call->func = f;
    call->eval = eval;
    *e = kl_expr__finish(b, call);
    return KL_OK;
}

/* ---- operator spellings ---- */

static const struct {
    const char *text;
    enum kl_expr_opcode op;
} spellings[] = {
    {"+", KL_OP_ADD},
    {"-", KL_OP_SUB},
    {"*", KL_OP_MUL},
    {"/", KL_OP_DIV},
    {"%", KL_OP_MOD},
    {"^", KL_OP_POW},
    {"||", KL_OP_CONCAT},
    {"=", KL_OP_EQ},
    {"<>", KL_OP_NE},
    {"!=", KL_OP_NE},
    {"<", KL_OP_LT},
    {"<=", KL_OP_LE},
    {">", KL_OP_GT},
    {">=", KL_OP_GE},
    {"~~", KL_OP_LIKE},
    {"!~~", KL_OP_NOT_LIKE},
    {"~~*", KL_OP_ILIKE},
    {"!~~*", KL_OP_NOT_ILIKE},
    {"~", KL_OP_REGEX},
    {"!~", KL_OP_NOT_REGEX},
    {"~*", KL_OP_IREGEX},
    {"!~*", KL_OP_NOT_IREGEX},
    {"->", KL_OP_JSON_GET},
    {"->>", KL_OP_JSON_TEXT},
    {"?", KL_OP_JSON_HAS},
    {"#>", KL_OP_JSON_PATH},
    {"#>>", KL_OP_JSON_PATH_TEXT},
    {"@>", KL_OP_JSON_CONTAINS},
    {"<@", KL_OP_JSON_CONTAINED},
    {"?|", KL_OP_JSON_HAS_ANY},
    {"?&", KL_OP_JSON_HAS_ALL},
    {"#-", KL_OP_JSON_DELETE_PATH},
    {"-", KL_OP_NEG},
    {"+", KL_OP_PLUS},
};

enum kl_expr_opcode kl_expr__opcode(struct kl_slice op) {
    for (size_t i = 0; i < KL_LEN(spellings); i++) {
        if (kl_slice_eq_str(op, spellings[i].text)) {
            return spellings[i].op;
        }
    }
    return KL_OP_NONE;
}

const char *kl_expr__op_text(unsigned op) {
    for (size_t i = 0; i < KL_LEN(spellings); i++) {
        if (spellings[i].op == op) {
            return spellings[i].text;
        }
    }
    return "?";
}

enum kl_rc kl_expr__no_operator(
    unsigned op, const struct kl_expr *l, const struct kl_expr *r, int position, struct kl_err *err) {
    const struct kl_expr *open = kl_expr__is_unknown(r) ? r : l, *other = open == r ? l : r;
    uint8_t id = other ? other->type.id : KL_T_NULL;
    bool ambiguous = open && kl_expr__is_unknown(open) && (id == KL_T_NULL || id == KL_T_DATE || id == KL_T_TIME);
    enum kl_sqlstate state = ambiguous ? KL_STATE_DEFAULT : KL_STATE_UNDEFINED_FUNCTION;
    enum kl_rc rc = kl_fail_state_at(err, KL_E_TYPE, state, position, "%s: %s%s%s %s",
        ambiguous ? "operator is not unique" : "operator does not exist", l ? kl_type_ops(l->type.id)->name : "",
        l ? " " : "", kl_expr__op_text(op), kl_type_ops(r->type.id)->name);
    kl_err_set_mark(err, ambiguous ? KL_MARK_NONE : KL_MARK_NO_OPERATOR);
    kl_err_hint(err, "You might need to add explicit type casts.");
    return rc;
}

/* ---- evaluating ---- */

/* Charges steps on the rare paths of kl_expr_eval. If it were inlined, every call would look up the thread's meter. */
[[gnu::noinline]] static enum kl_rc charge_rarely(struct kl_eval *ev, uint64_t n, struct kl_err *err) {
    return kl_eval_charge(ev, n, err);
}

enum kl_rc kl_expr_eval(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    if (e->size > LARGE_SIZE) {
        KL_TRY(charge_rarely(ev, (uint64_t)e->size * NODE_STEPS, err));
    }
    KL_TRY(e->eval(e, ev, ret, err));

    /* The executor obtains every key and argument here, and then compares, hashes or copies it. */
    return ret->len < LONG_VALUE_BYTES ? KL_OK : charge_rarely(ev, kl_val_read_steps(ret), err);
}

enum kl_rc kl_expr_test_row(const struct kl_expr *e, struct kl_eval *ev, bool *ret, struct kl_err *err) {
    if (!e) {
        *ret = true;
        return KL_OK;
    }
    struct kl_val v;
    KL_TRY(kl_expr_eval(e, ev, &v, err));
    *ret = !v.null && v.b;
    return KL_OK;
}

enum kl_rc kl_expr__alloc_text(struct kl_eval *ev, size_t len, char **ret, struct kl_err *err) {
    if (len > UINT32_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "requested length too large");
    }
    KL_TRY(kl_eval_charge(ev, len, err));
    *ret = kl_arena_alloc(ev->arena, len);
    return *ret ? KL_OK : kl_fail_memory(err);
}
