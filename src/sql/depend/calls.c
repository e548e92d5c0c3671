/* Implements calls.h.
 *
 * The search reads parse trees instead of plans, because a statement that uses a record cannot be bound in advance. A
 * name therefore stands for all of its overloads, and for the objects of all namespaces unless it is qualified.
 * Policies are skipped, because their functions cannot write (storage/scan/policy_host.c). */
#include "sql/depend/calls.h"
#include "catalog/pg_relations.h"
#include "sql/bind/bind_group.h"
#include "sql/bind/bind_list.h"
#include "sql/bind/routine/compiler.h"

#define OBJECTS_MAX 256
#define ARENA_BYTES ((size_t)64 << 20)

/* A function or a view, which the snapshot owns. */
struct object {
    const char *ns;
    const struct kl_function *function;
    const struct kl_table *view;
};

struct search {
    const struct kl_cat *cat;
    struct object objects[OBJECTS_MAX];
    size_t n_objects;
    bool may_write; /* also set for any code that cannot be examined */
    kl_missing_call_fn *visit;
    void *ctx;
    enum kl_rc rc; /* the first error of `visit` */
};

static void add_object(struct search *x, struct object o) {
    for (size_t i = 0; i < x->n_objects; i++) {
        if (x->objects[i].function == o.function && x->objects[i].view == o.view) {
            return;
        }
    }
    if (x->n_objects < OBJECTS_MAX) {
        x->objects[x->n_objects++] = o;
    } else {
        x->may_write = true;
    }
}

/* Returns true if a name with this qualifier, which may be empty, can refer to an object of the namespace. */
static bool can_name(const struct kl_cat *cat, struct kl_slice qualifier, const struct kl_namespace *ns) {
    return qualifier.len == 0 || kl_slice_ieq_str(kl_cat_resolve_namespace(cat, qualifier), ns->name);
}

/* Returns true if the binder knows the function without the catalog. */
static bool is_built_in(const PgQuery__FuncCall *f, struct kl_slice qualifier, struct kl_slice last) {
    static const char *const own_syntax[] = {"current_schema", "highlight", "hybrid", "like_escape", "pg_trigger_depth",
        "pg_typeof", "rank", "row_to_json", "similar_to_escape"};
    bool is_extension = kl_slice_eq_str(qualifier, "public") || kl_slice_eq_str(qualifier, "extensions");
    const struct kl_slice name = is_extension ? last : kl_sql__func_name(f);
    for (size_t i = 0; i < KL_LEN(own_syntax); i++) {
        if (kl_slice_eq_str(name, own_syntax[i])) {
            return true;
        }
    }
    enum kl_agg_kind kind;
    return f->over != NULL || f->funcformat == PG_QUERY__COERCION_FORM__COERCE_SQL_SYNTAX ||
           kl_expr_has_function(name) || kl_sql__list_function_named(name) != NULL ||
           kl_sql__aggregate_kind(f, &kind) || kl_sql__pg_function(f) != NULL ||
           kl_pg_relation_of_function(name) != NULL;
}

/* Adds the stored functions that a call can name, or reports that it names no function. */
static void examine_call(struct search *x, const PgQuery__FuncCall *f) {
    const struct kl_slice name = kl_pg__slice(kl_pg__string(f->funcname[f->n_funcname - 1]));
    const struct kl_slice qualifier =
        kl_pg__slice(f->n_funcname > 1 ? kl_pg__string(f->funcname[f->n_funcname - 2]) : "");
    x->may_write |=
        (kl_sql__func_uses(name, f->n_args) & (KL_USES_SEQUENCE | KL_USES_NOTIFY | KL_USES_STATEMENTS)) != 0;

    bool exists = is_built_in(f, qualifier, name);
    for (size_t i = 0; i < kl_cat_n_namespaces(x->cat); i++) {
        const struct kl_namespace *ns = kl_cat_namespace_at(x->cat, i);
        size_t n = ns->functions != NULL && can_name(x->cat, qualifier, ns) ? ns->functions->n : 0;
        for (size_t k = 0; k < n; k++) {
            if (kl_slice_ieq_str(name, ns->functions->all[k].name)) {
                add_object(x, (struct object){.ns = ns->name, .function = &ns->functions->all[k]});
                exists = true;
            }
        }
    }

    x->may_write |= !exists;
    if (!exists && x->visit != NULL && x->rc == KL_OK) {
        x->rc = x->visit(x->ctx, qualifier, name);
    }
}

static void examine_relation(struct search *x, const PgQuery__RangeVar *r) {
    for (size_t i = 0; i < kl_cat_n_namespaces(x->cat); i++) {
        const struct kl_namespace *ns = kl_cat_namespace_at(x->cat, i);
        const struct kl_table *t = kl_cat_table(x->cat, kl_slice_str(ns->name), kl_pg__slice(r->relname));
        if (t != NULL && t->type == KL_TABLE_VIEW && can_name(x->cat, kl_pg__slice(r->schemaname), ns)) {
            add_object(x, (struct object){.view = t});
        }
    }
}

static void examine_node(void *search, ProtobufCMessage *m) {
    struct search *x = search;
    if (m->descriptor == &pg_query__func_call__descriptor) {
        examine_call(x, (const PgQuery__FuncCall *)m);
    } else if (m->descriptor == &pg_query__range_var__descriptor) {
        examine_relation(x, (const PgQuery__RangeVar *)m);
    } else if (m->descriptor == &pg_query__raw_stmt__descriptor) {
        x->may_write |= ((const PgQuery__RawStmt *)m)->stmt->node_case != PG_QUERY__NODE__NODE_SELECT_STMT;
    } else if (m->descriptor == &pg_query__common_table_expr__descriptor) {
        x->may_write |= ((const PgQuery__CommonTableExpr *)m)->ctequery->node_case != PG_QUERY__NODE__NODE_SELECT_STMT;
    } else if (m->descriptor == &pg_query__locking_clause__descriptor ||
               m->descriptor == &pg_query__into_clause__descriptor) {
        x->may_write = true;
    }
}

/* Examines a statement. NULL stands for one that did not fit into memory. */
static void examine_sql(struct search *x, const char *sql) {
    PgQuery__ParseResult *tree;
    struct kl_err ignored = {0};
    if (sql == NULL || kl_pg__parse(sql, false, &tree, &ignored) != KL_OK) {
        x->may_write = true;
        return;
    }
    kl_pg__each(tree, NULL, examine_node, x);
    pg_query__parse_result__free_unpacked(tree, NULL);
}

/* Examines the statements of a function, and the defaults of its arguments. */
static void examine_function(struct search *x, const struct object *o) {
    const struct kl_session session = {.role = KL_ROLE_SYSTEM, .actor_role = KL_ROLE_SYSTEM, .ns = kl_slice_str(o->ns)};
    const struct kl_sql_ctx ctx = {.cat = (struct kl_cat *)x->cat, .session = &session};
    struct kl_err ignored = {0};
    struct kl_function_header header;
    kl_auto_arena arena;
    kl_arena_init(&arena, ARENA_BYTES);
    struct kl_compiler c = {.ctx = &ctx,
        .arena = &arena,
        .err = &ignored,
        .ns = o->ns,
        .is_trigger = strcmp(o->function->result, "trigger") == 0,
        .runs_statements = true,
        .interprets_rows = true};
    if (kl_compiler__begin(&c) != KL_OK || kl_compiler__function(&c, o->function, &header) != KL_OK) {
        x->may_write = true;
        return;
    }

    for (const struct kl_instruction *in = c.routine->first; in != NULL; in = in->next) {
        x->may_write |= in->is_dynamic;
        if (in->sql != NULL && !in->is_dynamic) {
            examine_sql(x, in->sql);
        }
    }
    for (const struct kl_function_parameter *p = header.parameters; p < header.parameters + header.n_parameters; p++) {
        if (p->default_sql.len > 0) {
            examine_sql(x, kl_arena_printf(&arena, "SELECT (%.*s\n)", KL_FMT(p->default_sql)));
        }
    }
}

/* Examines a function and the objects that it reaches, until the result is known. */
static void run_search(struct search *x, const char *ns, const struct kl_function *f) {
    add_object(x, (struct object){.ns = ns, .function = f});
    for (size_t i = 0; i < x->n_objects && (x->visit != NULL ? x->rc == KL_OK : !x->may_write); i++) {
        if (x->objects[i].view != NULL) {
            examine_sql(x, x->objects[i].view->view_sql);
        } else {
            examine_function(x, &x->objects[i]);
        }
    }
}

bool kl_function_only_reads(const struct kl_cat *cat, const char *ns, const struct kl_function *f) {
    struct search x = {.cat = cat};
    run_search(&x, ns, f);
    return !x.may_write;
}

enum kl_rc kl_function_each_missing_call(
    const struct kl_cat *cat, const char *ns, const struct kl_function *f, kl_missing_call_fn *visit, void *ctx) {
    struct search x = {.cat = cat, .visit = visit, .ctx = ctx};
    run_search(&x, ns, f);
    return x.rc;
}
