/* Each side of a comparison is reduced to its leaves, the expressions that supply its values. For example, the leaves
 * of ANY (ARRAY['anon'::name, x]) are 'anon' and x. */
#include "sql/bind/policy/role_tests.h"

#include <stdlib.h>

/* ---- leaves ---- */

struct side {
    struct kl_map *compared; /* receives the reads of the claims, unless it is NULL */
    PgQuery__Node **leaves;  /* owned */
    size_t n, capacity;
    unsigned roles; /* the roles that its literals name */
    bool has_caller;
    bool has_claimed_role; /* it calls auth.role(), or reads that claim */
    bool has_claims;       /* it reads the object with all claims */
    bool has_role_field;   /* it reads the key "role" of another object, which may be a copy of the claims */
    bool has_other_string, has_role_pattern;
    bool has_variable;   /* a leaf could have received current_user or a role name elsewhere */
    bool is_transformed; /* a function or cast can change a leaf's value */
};

static struct kl_slice string_of(const PgQuery__AConst *c) {
    return c->val_case == PG_QUERY__A__CONST__VAL_SVAL ? kl_pg__slice(c->sval->sval) : KL_SLICE_NONE;
}

static const char *last_name(PgQuery__Node *const *names, size_t n) {
    return n > 0 ? kl_pg__string(names[n - 1]) : "=";
}

static bool is_one_of(const char *name, const char *const *list) {
    while (*list != NULL && strcmp(name, *list) != 0) {
        list++;
    }
    return *list != NULL;
}
#define IS_ONE_OF(name, ...) is_one_of(name, (const char *const[]){__VA_ARGS__, NULL})

static bool is_caller(const ProtobufCMessage *m) {
    if (m->descriptor == &pg_query__func_call__descriptor) {
        const PgQuery__FuncCall *f = (const PgQuery__FuncCall *)m;
        const char *name = last_name(f->funcname, f->n_funcname);
        if (f->n_args == 0) { /* older versions of pg_dump write "current_user"() */
            return IS_ONE_OF(name, "current_user", "session_user");
        }
        return strcmp(name, "current_setting") == 0 && f->args[0]->node_case == PG_QUERY__NODE__NODE_A_CONST &&
               kl_slice_ieq_str(string_of(f->args[0]->a_const), "role");
    }
    const PgQuery__SQLValueFunction *f = (const PgQuery__SQLValueFunction *)m;
    return m->descriptor == &pg_query__sqlvalue_function__descriptor &&
           f->op >= PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_ROLE &&
           f->op <= PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_SESSION_USER;
}

/* Returns the message in a node. All members of the node's union point to a struct that starts with one. */
static ProtobufCMessage *message_of(const PgQuery__Node *n) { return (ProtobufCMessage *)n->a_const; }

static void add_leaf(struct side *s, PgQuery__Node *n) {
    KL_GROW(s->leaves, s->capacity, s->n + 1);
    s->leaves[s->n++] = n;
    if (n->node_case == PG_QUERY__NODE__NODE_A_CONST) {
        struct kl_slice text = string_of(n->a_const);
        unsigned roles = kl_database_roles_in(text);
        s->roles |= roles;
        s->has_other_string |= roles == 0 && text.len > 0;
        s->has_role_pattern |= roles == 0 && kl_database_role_is_in_pattern(text);
    } else if (is_caller(message_of(n))) {
        s->has_caller = true;
    } else {
        s->has_variable = true;
    }
}

static void add_value(struct side *s, PgQuery__Node *n);

static void add_values(struct side *s, PgQuery__Node *const *nodes, size_t n) {
    for (size_t i = 0; i < n; i++) {
        add_value(s, nodes[i]);
    }
}

/* Adds the values of a query's only column. */
static void add_query(struct side *s, const PgQuery__SelectStmt *q) {
    if (q->larg != NULL) {
        add_query(s, q->larg);
        add_query(s, q->rarg);
    } else if (q->n_values_lists > 0 && q->values_lists[0]->list->n_items == 1) {
        add_values(s, q->values_lists, q->n_values_lists);
    } else if (q->n_target_list == 1) {
        PgQuery__Node *output = q->target_list[0]->res_target->val;
        add_value(s, output);
        if (output->node_case == PG_QUERY__NODE__NODE_COLUMN_REF && q->n_from_clause == 1) {
            add_value(s, q->from_clause[0]);
        }
    } else {
        s->has_variable = true;
    }
}

/* Returns true if n, which may be NULL, is this literal with any casts. */
static bool is_string(const PgQuery__Node *n, const char *text) {
    while (n != NULL && n->node_case == PG_QUERY__NODE__NODE_TYPE_CAST) {
        n = n->type_cast->arg;
    }
    return n != NULL && n->node_case == PG_QUERY__NODE__NODE_A_CONST && kl_slice_eq_str(string_of(n->a_const), text);
}

static bool reads_role_field(const PgQuery__AExpr *e) {
    return IS_ONE_OF(last_name(e->name, e->n_name), "->>", "#>>") &&
           (is_string(e->rexpr, "role") || is_string(e->rexpr, "{role}"));
}

static bool reads_setting(const PgQuery__FuncCall *f, const char *name) {
    return strcmp(last_name(f->funcname, f->n_funcname), "current_setting") == 0 && f->n_args > 0 &&
           is_string(f->args[0], name);
}

/* Returns true if m reads the object with all claims. */
static bool is_claims(const ProtobufCMessage *m) {
    const PgQuery__FuncCall *f = (const PgQuery__FuncCall *)m;
    return m->descriptor == &pg_query__func_call__descriptor &&
           (kl_slice_eq_str(kl_sql__func_name(f), "auth.jwt") || reads_setting(f, "request.jwt.claims"));
}

/* Returns true if m calls auth.role(), or reads the role from the caller's claims. */
static bool is_claimed_role(const ProtobufCMessage *m) {
    if (m->descriptor == &pg_query__func_call__descriptor) {
        const PgQuery__FuncCall *f = (const PgQuery__FuncCall *)m;
        return kl_slice_eq_str(kl_sql__func_name(f), "auth.role") || reads_setting(f, "request.jwt.claim.role");
    }
    if (m->descriptor != &pg_query__a__expr__descriptor || !reads_role_field((const PgQuery__AExpr *)m)) {
        return false;
    }
    struct side object = {0};
    add_value(&object, ((const PgQuery__AExpr *)m)->lexpr);
    free(object.leaves);
    return object.has_claims;
}

static void classify_claim(struct side *s, ProtobufCMessage *m) {
    if (s->compared != NULL) {
        kl_map_put(s->compared, kl_slice(&m, sizeof(m)), m);
    }
}

/* Adds m and returns true if it is the claimed role. */
static bool add_claimed_role(struct side *s, ProtobufCMessage *m) {
    if (!is_claimed_role(m)) {
        return false;
    }
    s->has_claimed_role = true;
    classify_claim(s, m);
    return true;
}

/* Adds a call as a leaf, unless it reads a claim or only transforms its argument. */
static void add_call(struct side *s, PgQuery__Node *n) {
    const PgQuery__FuncCall *f = n->func_call;
    const char *name = last_name(f->funcname, f->n_funcname);
    if (is_claims(&f->base)) {
        s->has_claims = true;
        classify_claim(s, message_of(n));
    }
    bool is_claim = add_claimed_role(s, message_of(n)) || strcmp(name, "current_setting") == 0;
    if (IS_ONE_OF(name, "lower", "upper", "btrim", "ltrim", "rtrim", "like_escape", "similar_to_escape", "unnest")) {
        s->is_transformed |= strcmp(name, "unnest") != 0;
        add_values(s, f->args, f->n_args > 0);
    } else if (!is_claim || is_caller(&f->base)) {
        add_leaf(s, n);
    }
}

/* Adds the leaves of n, which may be NULL. */
static void add_value(struct side *s, PgQuery__Node *n) {
    switch (n != NULL ? n->node_case : PG_QUERY__NODE__NODE__NOT_SET) {
    case PG_QUERY__NODE__NODE__NOT_SET:
        break;
    case PG_QUERY__NODE__NODE_TYPE_CAST: {
        const PgQuery__TypeName *to = n->type_cast->type_name;
        s->is_transformed |=
            to->n_typmods > 0 || !IS_ONE_OF(last_name(to->names, to->n_names), "text", "name", "varchar");
        add_value(s, n->type_cast->arg);
        break;
    }
    case PG_QUERY__NODE__NODE_COLLATE_CLAUSE:
        add_value(s, n->collate_clause->arg);
        break;
    case PG_QUERY__NODE__NODE_LIST:
        add_values(s, n->list->items, n->list->n_items);
        break;
    case PG_QUERY__NODE__NODE_A_ARRAY_EXPR:
        add_values(s, n->a_array_expr->elements, n->a_array_expr->n_elements);
        break;
    case PG_QUERY__NODE__NODE_COALESCE_EXPR:
        add_values(s, n->coalesce_expr->args, n->coalesce_expr->n_args);
        break;
    case PG_QUERY__NODE__NODE_CASE_WHEN:
        add_value(s, n->case_when->expr);
        break;
    case PG_QUERY__NODE__NODE_RANGE_FUNCTION:
        add_values(s, n->range_function->functions, n->range_function->n_functions);
        break;
    case PG_QUERY__NODE__NODE_RANGE_SUBSELECT:
        add_value(s, n->range_subselect->subquery);
        break;
    case PG_QUERY__NODE__NODE_SUB_LINK:
        add_value(s, n->sub_link->testexpr == NULL ? n->sub_link->subselect : NULL);
        break;
    case PG_QUERY__NODE__NODE_SELECT_STMT:
        add_query(s, n->select_stmt);
        break;
    case PG_QUERY__NODE__NODE_FUNC_CALL:
        add_call(s, n);
        break;
    case PG_QUERY__NODE__NODE_A_EXPR:
        if (n->a_expr->kind == PG_QUERY__A__EXPR__KIND__AEXPR_NULLIF) {
            add_value(s, n->a_expr->lexpr);
        } else if (!IS_ONE_OF(last_name(n->a_expr->name, n->a_expr->n_name), "->>", "#>>")) { /* these read claims */
            add_leaf(s, n);
        } else if (!add_claimed_role(s, message_of(n))) {
            s->has_role_field |= reads_role_field(n->a_expr);
        }
        break;
    default:
        add_leaf(s, n);
    }
}

/* ---- comparisons ---- */

enum comparison {
    EQUALITY,
    PATTERN,
    NULLIF, /* an equality that also returns its left side */
};

static void mark(PgQuery__Node *caller, unsigned roles) {
    if (caller->node_case == PG_QUERY__NODE__NODE_FUNC_CALL) {
        PgQuery__SQLValueFunction *f = kl_xmalloc(sizeof(*f)); /* freed with the tree */
        *f = (PgQuery__SQLValueFunction)PG_QUERY__SQLVALUE_FUNCTION__INIT;
        const char *name = last_name(caller->func_call->funcname, caller->func_call->n_funcname);
        f->op = strcmp(name, "session_user") == 0 ? PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_SESSION_USER
                                                  : PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_USER;
        roles |= strcmp(name, "current_setting") == 0 ? KL_ROLE_TEST_SETTING : 0;
        f->location = caller->func_call->location;
        protobuf_c_message_free_unpacked(message_of(caller), NULL);
        caller->node_case = PG_QUERY__NODE__NODE_SQLVALUE_FUNCTION;
        caller->sqlvalue_function = f;
    }
    caller->sqlvalue_function->typmod = (int32_t) ~(roles | kl_role_test_of(caller->sqlvalue_function));
}

/* Returns true for auth.uid() or a field of OLD, to which code does not assign the caller's role. */
static bool is_fixed(const struct side *s) {
    const PgQuery__Node *n = s->n == 1 ? s->leaves[0] : NULL;
    if (n != NULL && n->node_case == PG_QUERY__NODE__NODE_COLUMN_REF) {
        return n->column_ref->n_fields == 2 && strcmp(last_name(n->column_ref->fields, 1), "old") == 0;
    }
    return n != NULL && n->node_case == PG_QUERY__NODE__NODE_FUNC_CALL &&
           kl_slice_eq_str(kl_sql__func_name(n->func_call), "auth.uid");
}

/* Marks the leaves of `own` that are tested against role names in `other`, and records the uses of the others. */
static void resolve_side(struct kl_role_tests *t, const struct side *own, const struct side *other, enum comparison c) {
    /* In an equality, an id can remain for the other items of a list, because it differs from every role name. That is
     * not true of a transformed id, such as a trimmed one. */
    bool keeps_id = c != PATTERN && !own->is_transformed;
    if (own->has_caller && !keeps_id) {
        t->is_ambiguous |= (c == PATTERN && other->has_role_pattern) || (other->roles != 0 && other->has_other_string);
    }

    /* current_user = session_user and current_user = auth.role() compare roles, although they name none. */
    bool is_role = own->n == 1 && !own->has_variable && !other->has_variable &&
                   (other->has_claimed_role ? other->n == 0 : other->has_caller && other->n == 1);
    t->is_ambiguous |= own->has_caller && (other->has_role_field || (other->has_claimed_role && !is_role));
    for (size_t i = 0; i < own->n; i++) {
        if ((other->roles != 0 || is_role) && is_caller(message_of(own->leaves[i]))) {
            mark(own->leaves[i], keeps_id && !is_role ? other->roles : KL_ROLE_TEST_SETTING - 1);
        }
        ProtobufCMessage *m = message_of(own->leaves[i]);
        if (t->uses != NULL && (c != NULLIF || other->has_caller)) {
            kl_map_put(&t->compared, kl_slice(&m, sizeof(m)), m);
        }
    }

    if (t->uses != NULL && other->has_variable) {
        t->uses->of_caller |= own->has_caller ? KL_ROLE_USE_COMPARED : 0;
        t->uses->of_claim |= own->has_claimed_role ? KL_ROLE_USE_COMPARED : 0;
        t->uses->compares_variables |= own->has_variable && !is_fixed(own) && !is_fixed(other);
        t->uses->of_names |= own->roles != 0 ? KL_ROLE_USE_COMPARED : 0;
    }
}

static void compare(
    struct kl_role_tests *t, PgQuery__Node *left, PgQuery__Node *const *right, size_t n_right, enum comparison c) {
    if (left == NULL) {
        return;
    }
    struct kl_map *compared = t->uses != NULL ? &t->compared : NULL;
    struct side l = {.compared = c != NULLIF ? compared : NULL}, r = {.compared = compared};
    add_value(&l, left);
    add_values(&r, right, n_right);
    resolve_side(t, &l, &r, c);
    resolve_side(t, &r, &l, c);
    free(l.leaves);
    free(r.leaves);
}

static void visit_operator(struct kl_role_tests *t, const PgQuery__AExpr *e) {
    const char *op = last_name(e->name, e->n_name);
    if (IS_ONE_OF(op, "=", "<>", "@>", "<@", "&&")) {
        compare(t, e->lexpr, &e->rexpr, 1, e->kind == PG_QUERY__A__EXPR__KIND__AEXPR_NULLIF ? NULLIF : EQUALITY);
    } else if (strchr(op, '~') != NULL) {
        compare(t, e->lexpr, &e->rexpr, 1, PATTERN);
    }
}

/* ---- computed names ---- */

/* Appends the constant start of a concatenation. Returns true if all of it is constant. */
static bool append_start(const ProtobufCMessage *m, struct kl_buf *out) {
    if (m->descriptor == &pg_query__a__const__descriptor) {
        kl_buf_slice(out, kl_slice_head(string_of((const PgQuery__AConst *)m), KL_USER_ID_MAX));
        return true;
    }
    if (m->descriptor == &pg_query__type_cast__descriptor) {
        return append_start(message_of(((const PgQuery__TypeCast *)m)->arg), out);
    }
    if (m->descriptor == &pg_query__a__expr__descriptor) {
        const PgQuery__AExpr *e = (const PgQuery__AExpr *)m;
        return strcmp(last_name(e->name, e->n_name), "||") == 0 && e->lexpr != NULL &&
               append_start(message_of(e->lexpr), out) && append_start(message_of(e->rexpr), out);
    }
    const PgQuery__FuncCall *f = (const PgQuery__FuncCall *)m;
    bool is_constant = m->descriptor == &pg_query__func_call__descriptor &&
                       IS_ONE_OF(last_name(f->funcname, f->n_funcname), "concat", "format");
    for (size_t i = 0; is_constant && i < f->n_args; i++) {
        is_constant = append_start(message_of(f->args[i]), out);
    }
    return is_constant;
}

/* Returns true for a concatenation that begins like a role name, such as 'supabase_' || x. */
static bool may_compute_name(const ProtobufCMessage *m) {
    if (m->descriptor != &pg_query__a__expr__descriptor && m->descriptor != &pg_query__func_call__descriptor) {
        return false;
    }
    kl_auto_buf start = {0};
    append_start(m, &start);
    kl_buf_putc(&start, '\0');
    return !start.failed && kl_database_role_has_prefix(kl_slice(start.data, strcspn(start.data, "%")));
}

/* ---- the traversal ---- */

bool kl_role_tests_begin(struct kl_role_tests *tests, const char *text, struct kl_role_uses *uses) {
    if (uses == NULL && !strcasestr(text, "user") && !strcasestr(text, "role")) {
        return false;
    }
    *tests = (struct kl_role_tests){.uses = uses};
    kl_map_init(&tests->compared);
    return true;
}

/* Records the uses of the claims through which the role can be read indirectly. */
static void collect_claims(struct kl_role_tests *t, ProtobufCMessage *m) {
    const PgQuery__AExpr *e = (PgQuery__AExpr *)m;
    if (m->descriptor == &pg_query__a__expr__descriptor &&
        IS_ONE_OF(last_name(e->name, e->n_name), "->", "->>", "#>", "#>>") &&
        (reads_role_field(e) || (!is_string(e->rexpr, "role") && !is_string(e->rexpr, "{role}")))) {
        struct side object = {.compared = &t->compared}; /* it reads another key, or is_claimed_role recognizes it */
        add_value(&object, e->lexpr);
        free(object.leaves);
    }

    if (kl_map_get(&t->compared, kl_slice(&m, sizeof(m))) == NULL) {
        t->uses->of_claim |= is_claimed_role(m) ? KL_ROLE_USE_PASSED : 0;
        t->uses->copies_claims |= is_claims(m);
    }
    if (m->descriptor == &pg_query__a__const__descriptor) {
        const char *key = string_of((PgQuery__AConst *)m).ptr;
        t->uses->names_role_key |= key != NULL && IS_ONE_OF(key, "role", "{role}", "$.role");
    }
}

/* Records a call, a relation, or a use of current_user or a role name that no enclosing comparison has classified. */
static void collect(struct kl_role_tests *t, ProtobufCMessage *m) {
    if (m->descriptor == &pg_query__insert_stmt__descriptor) { /* a claim that is only stored reaches no comparison */
        const PgQuery__InsertStmt *insert = (PgQuery__InsertStmt *)m;
        struct side row = {.compared = &t->compared};
        if (insert->select_stmt != NULL && insert->n_returning_list == 0) {
            const PgQuery__SelectStmt *q = insert->select_stmt->select_stmt;
            add_values(&row, q->values_lists, q->n_values_lists);
        }
        free(row.leaves);
    }
    collect_claims(t, m);
    t->uses->of_names |= may_compute_name(m) ? KL_ROLE_USE_PASSED : 0;

    if (m->descriptor == &pg_query__range_var__descriptor) {
        kl_map_put(&t->uses->relations, kl_slice_str(((PgQuery__RangeVar *)m)->relname), t->uses);
    }
    if (m->descriptor == &pg_query__func_call__descriptor) {
        const PgQuery__FuncCall *f = (PgQuery__FuncCall *)m;
        const char *name = last_name(f->funcname, f->n_funcname);
        kl_map_put(&t->uses->functions, kl_slice_str(name), t->uses);
        for (size_t i = 0; strcmp(name, "pg_has_role") == 0 && i < f->n_args; i++) {
            compare(t, f->args[i], NULL, 0, EQUALITY); /* the function finds the role of an account itself */
        }
    }

    if (m->descriptor == &pg_query__a__const__descriptor) { /* EXECUTE can compare it with a parameter */
        const char *sql = string_of((PgQuery__AConst *)m).ptr;
        if (sql != NULL && strpbrk(sql, "$%") != NULL &&
            (strcasestr(sql, "current_user") || strcasestr(sql, "session_user"))) {
            t->uses->of_caller |= KL_ROLE_USE_COMPARED;
        }
    }

    bool is_name =
        m->descriptor == &pg_query__a__const__descriptor && kl_database_roles_in(string_of((PgQuery__AConst *)m)) != 0;
    if ((is_name || is_caller(m)) && kl_map_get(&t->compared, kl_slice(&m, sizeof(m))) == NULL) {
        *(is_name ? &t->uses->of_names : &t->uses->of_caller) |= KL_ROLE_USE_PASSED;
    }
}

void kl_role_tests_visit(void *tests, ProtobufCMessage *m) {
    if (m->descriptor == &pg_query__a__expr__descriptor) {
        visit_operator(tests, (PgQuery__AExpr *)m);
    } else if (m->descriptor == &pg_query__case_expr__descriptor) {
        const PgQuery__CaseExpr *e = (PgQuery__CaseExpr *)m;
        compare(tests, e->arg, e->args, e->n_args, EQUALITY);
    } else if (m->descriptor == &pg_query__sub_link__descriptor) {
        const PgQuery__SubLink *e = (PgQuery__SubLink *)m;
        bool is_equality = IS_ONE_OF(last_name(e->oper_name, e->n_oper_name), "=", "<>");
        compare(tests, e->testexpr, &e->subselect, 1, is_equality ? EQUALITY : PATTERN);
    }
    if (((struct kl_role_tests *)tests)->uses != NULL) {
        collect(tests, m);
    }
}

enum kl_rc kl_role_tests_end(struct kl_role_tests *tests, struct kl_err *err) {
    kl_map_deinit(&tests->compared);
    if (!tests->is_ambiguous) {
        return KL_OK;
    }
    kl_fail(err, KL_E_UNSUPPORTED, "current_user could mean the account id or the database role in this comparison");
    kl_err_hint(
        err, "Use current_user_id() for the id, or list the roles, as in current_user IN ('anon', 'authenticated').");
    return KL_E_UNSUPPORTED;
}
