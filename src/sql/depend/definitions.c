/* Lists the definitions of a catalog snapshot, and binds them to find their uses. See depend.h. */
#include "catalog/index.h"
#include "catalog/routine.h"
#include "catalog/sequence.h"
#include "sql/bind/routine/moddatetime.h"
#include "sql/bind/routine/routine.h"
#include "sql/bind/stored_text.h"
#include "sql/bind/table_expressions.h"
#include "sql/depend/depend.h"
#include "sql/depend/function_body.h"

#include <stdio.h>
#include <stdlib.h>

/* ---- listing ---- */

static void add(struct kl_definitions *list, struct kl_definition d) {
    if (d.text.len > 0) {
        KL_GROW(list->items, list->cap, list->n + 1);
        list->items[list->n++] = d;
    }
}

/* Returns a definition of table t. `text` is NULL or empty if that part is absent. */
static struct kl_definition of_table(
    const struct kl_table *t, enum kl_definition_kind kind, const char *name, size_t part, const char *text) {
    return (struct kl_definition){
        .kind = kind, .table = t, .ns = t->ns, .name = name, .part = part, .text = kl_pg__slice(text)};
}

static struct kl_definition of_function(const char *ns, const struct kl_function *f, size_t part) {
    return (struct kl_definition){.kind = KL_DEFINITION_FUNCTION,
        .ns = ns,
        .name = f->name,
        .signature = f->signature,
        .part = part,
        .text = kl_slice_str(f->definition)};
}

struct kl_definition kl_definition_of_view(const struct kl_table *view) {
    return of_table(view, KL_DEFINITION_VIEW, view->name, 0, view->view_sql);
}

static void list_column(struct kl_definitions *list, const struct kl_table *t, const struct kl_column *c) {
    struct kl_definition d = {.table = t, .column = c, .ns = t->ns, .name = c->name};
    if (kl_column_user_type(c) != NULL) {
        d.kind = KL_DEFINITION_COLUMN;
        d.text = kl_slice_str(kl_column_user_type(c)->name);
        add(list, d);
    }
    if (c->def.kind == KL_DEFAULT_EXPR || c->def.kind == KL_DEFAULT_NEXTVAL || c->def.kind == KL_DEFAULT_GENERATED) {
        d.kind = c->def.kind == KL_DEFAULT_GENERATED ? KL_DEFINITION_GENERATED : KL_DEFINITION_DEFAULT;
        d.text = kl_val_slice(&c->def.value);
        add(list, d);
    }
}

/* Appends the definitions in the record of a table or view. */
static void list_table(struct kl_definitions *list, const struct kl_table *t) {
    if (t->type == KL_TABLE_VIEW) {
        add(list, kl_definition_of_view(t));
    }
    if (t->type == KL_TABLE_VIEW || t->type == KL_TABLE_SYSTEM) {
        return;
    }

    for (size_t i = 0; i < t->n_cols; i++) {
        list_column(list, t, &t->cols[i]);
    }
    for (size_t i = 0; i < t->n_checks; i++) {
        add(list, of_table(t, KL_DEFINITION_CHECK, t->checks[i].name, 0, t->checks[i].expr));
    }
    for (size_t i = 0; i < t->n_foreign_keys; i++) {
        const struct kl_foreign_key *key = &t->foreign_keys[i];
        add(list, of_table(t, KL_DEFINITION_FOREIGN_KEY, key->name, 0, key->parent.name));
    }

    for (size_t i = 0; i < t->n_indexes; i++) {
        const struct kl_index *x = &t->indexes[i];
        if (x->declared == NULL) {
            continue;
        }
        for (size_t k = 0; k < x->declared->n_keys; k++) {
            add(list, of_table(t, KL_DEFINITION_INDEX, x->name, k, x->declared->parts[k].expr));
        }
        add(list, of_table(t, KL_DEFINITION_INDEX, x->name, KL_PART_PREDICATE, x->declared->predicate));
    }

    for (size_t i = 0; i < t->n_policies; i++) {
        const struct kl_policy *p = &t->policies[i];
        add(list, of_table(t, KL_DEFINITION_POLICY, p->name, KL_PART_USING, p->using));
        add(list, of_table(t, KL_DEFINITION_POLICY, p->name, KL_PART_CHECK, p->check));
    }
    for (size_t i = 0; i < t->n_triggers; i++) {
        const struct kl_trigger *trigger = &t->triggers[i];
        add(list, of_table(t, KL_DEFINITION_TRIGGER, trigger->name, KL_PART_FUNCTION, trigger->function.name));
        add(list, of_table(t, KL_DEFINITION_TRIGGER, trigger->name, KL_PART_WHEN, trigger->when));
    }
}

static void list_topics(struct kl_definitions *list, const struct kl_cat *cat) {
    for (size_t i = 0; i < kl_cat_n_topics(cat); i++) {
        const struct kl_topic *topic = kl_cat_topic_at(cat, i);
        for (size_t k = 0; k < topic->n_sources; k++) {
            const struct kl_topic_source *source = &topic->sources[k];
            const struct kl_table *t = kl_cat_table_by_id(cat, source->table_id);
            if (t != NULL) {
                add(list, of_table(t, KL_DEFINITION_TOPIC, topic->qualified.ptr, source->op, source->filter));
            }
        }
    }
}

void kl_definitions_list(struct kl_definitions *list, const struct kl_cat *cat) {
    for (size_t i = 0; i < kl_cat_n_namespaces(cat); i++) {
        const struct kl_namespace *ns = kl_cat_namespace_at(cat, i);
        for (size_t k = 0; ns->functions != NULL && k < ns->functions->n; k++) {
            const struct kl_function *f = &ns->functions->all[k];
            add(list, of_function(ns->name, f, KL_PART_SIGNATURE));
            if (kl_sql__find_comment(kl_slice_str(f->definition), KL_ATOMIC_COMMENT) != NULL) {
                add(list, of_function(ns->name, f, KL_PART_BODY));
            }
        }
    }
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        list_table(list, kl_cat_table_at(cat, i));
    }
    list_topics(list, cat);
}

void kl_definitions_deinit(struct kl_definitions *list) {
    for (size_t i = 0; i < list->n; i++) {
        kl_uses_deinit(&list->items[i].uses);
    }
    free(list->items);
    *list = (struct kl_definitions){0};
}

static bool corresponds(const struct kl_definition *a, const struct kl_definition *b) {
    if (a->kind != b->kind || a->part != b->part || a->table->id != b->table->id) {
        return false;
    }
    if (a->column != NULL && b->column != NULL) {
        return a->column->id == b->column->id;
    }
    return a->kind == KL_DEFINITION_VIEW || strcmp(a->name, b->name) == 0;
}

bool kl_definition_find(const struct kl_definition *d, const struct kl_cat *cat, struct kl_definition *ret) {
    if (d->kind == KL_DEFINITION_FUNCTION) {
        const struct kl_function *f = kl_cat_function(cat, (struct kl_qualified){d->ns, d->name}, d->signature);
        if (f != NULL) {
            *ret = of_function(d->ns, f, d->part);
        }
        return f != NULL;
    }

    struct kl_definitions list = {0};
    const struct kl_table *t = kl_cat_table_by_id(cat, d->table->id);
    if (d->kind == KL_DEFINITION_TOPIC) {
        list_topics(&list, cat);
    } else if (t != NULL) {
        list_table(&list, t);
    }

    bool is_found = false;
    for (size_t i = 0; !is_found && i < list.n; i++) {
        if (corresponds(d, &list.items[i])) {
            *ret = list.items[i];
            is_found = true;
        }
    }
    kl_definitions_deinit(&list);
    return is_found;
}

bool kl_definition_embeds_function(const struct kl_definition *d) {
    bool can = d->kind == KL_DEFINITION_POLICY || d->kind == KL_DEFINITION_CHECK || d->kind == KL_DEFINITION_DEFAULT;
    for (size_t i = 0; can && i < d->uses.n; i++) {
        if (d->uses.items[i].kind == KL_USE_FUNCTION) {
            return true;
        }
    }
    return false;
}

void kl_definition_describe(const struct kl_definition *d, char *out, size_t size) {
    static const char *const nouns[] = {[KL_DEFINITION_FUNCTION] = "function",
        [KL_DEFINITION_COLUMN] = "column",
        [KL_DEFINITION_DEFAULT] = "the default of column",
        [KL_DEFINITION_GENERATED] = "generated column",
        [KL_DEFINITION_CHECK] = "check constraint",
        [KL_DEFINITION_INDEX] = "index",
        [KL_DEFINITION_FOREIGN_KEY] = "constraint",
        [KL_DEFINITION_VIEW] = "view",
        [KL_DEFINITION_POLICY] = "policy",
        [KL_DEFINITION_TRIGGER] = "trigger",
        [KL_DEFINITION_TOPIC] = "a source of topic"};
    if (d->kind == KL_DEFINITION_FUNCTION || d->kind == KL_DEFINITION_VIEW) {
        snprintf(out, size, "%s %s.%s", nouns[d->kind], d->ns, d->name);
    } else {
        snprintf(out, size, "%s \"%s\" on table %s", nouns[d->kind], d->name, d->table->qualified.ptr);
    }
}

/* ---- binding ---- */

static enum kl_rc ignore_plan(struct kl_planner *p, const struct kl_query_block *q) {
    (void)p;
    (void)q;
    return KL_OK;
}

/* Binds the query of a view with the general planner, as a statement that reads the view does. */
static enum kl_rc bind_view(
    const struct kl_sql_ctx *ctx, const struct kl_table *view, const char *text, struct kl_err *err) {
    PgQuery__ParseResult *tree;
    KL_TRY(kl_pg__parse(text, false, &tree, err));

    const struct kl_query_input in = {.text = text, .declared = true, .unordered = true};
    struct kl_plan *plan = kl_sql__plan_new(KL_PLAN_SELECT, ctx);
    struct kl_binder b;
    kl_sql__binder_init(&b, ctx, &in, plan);
    bool is_select = tree->n_stmts == 1 && tree->stmts[0]->stmt->node_case == PG_QUERY__NODE__NODE_SELECT_STMT;
    enum kl_rc rc = is_select ? kl_sql__bind_joins(&b, tree->stmts[0]->stmt->select_stmt, ignore_plan, err)
                              : kl_fail(err, KL_E_CORRUPT, "the definition is not a SELECT statement");
    if (rc == KL_OK && plan->select->n_output != view->n_cols) {
        rc = kl_fail(err, KL_E_EXEC, "its query would return %zu columns", (size_t)plan->select->n_output);
    }

    kl_plan_unref(plan);
    pg_query__parse_result__free_unpacked(tree, NULL);
    return rc;
}

bool kl_view_names_its_columns(const struct kl_table *view) {
    PgQuery__ParseResult *tree;
    if (kl_pg__parse(view->view_sql, false, &tree, &(struct kl_err){0}) != KL_OK) {
        return false;
    }
    bool is_select = tree->n_stmts == 1 && tree->stmts[0]->stmt->node_case == PG_QUERY__NODE__NODE_SELECT_STMT;
    const PgQuery__SelectStmt *s = is_select ? tree->stmts[0]->stmt->select_stmt : NULL;
    while (s != NULL && s->larg != NULL) {
        s = s->larg;
    }

    bool does = s != NULL && s->n_target_list == view->n_cols;
    for (size_t i = 0; does && i < view->n_cols; i++) {
        const PgQuery__ResTarget *target = s->target_list[i]->res_target;
        const char *name = target->name;
        if (kl_pg__slice(name).len == 0 && target->val->node_case == PG_QUERY__NODE__NODE_COLUMN_REF) {
            name = kl_pg__string(target->val->column_ref->fields[target->val->column_ref->n_fields - 1]);
        }
        does = name != NULL && strcmp(name, view->cols[i].name) == 0;
    }
    pg_query__parse_result__free_unpacked(tree, NULL);
    return does;
}

static void add_row_type(const struct kl_table *t) {
    if (t != NULL) {
        kl_uses__add(&(struct kl_use){.kind = KL_USE_RELATION, .location = -1, .name = t->name, .table = t});
    }
}

/* Resolves the enum and row types of a function's arguments and result. `text` follows the name in CREATE FUNCTION. */
static enum kl_rc bind_signature(
    const struct kl_sql_ctx *ctx, const char *text, struct kl_arena *arena, struct kl_err *err) {
    char *plain;
    KL_TRY(kl_sql__plain_text(kl_slice_str(text), arena, &plain, err));
    const char *statement = kl_arena_printf(arena, "CREATE FUNCTION f %s", plain);
    KL_TRY_ALLOC(statement != NULL, err);
    PgQuery__ParseResult *tree;
    KL_TRY(kl_pg__parse(statement, false, &tree, err));

    const PgQuery__CreateFunctionStmt *f = tree->stmts[0]->stmt->create_function_stmt;
    const struct kl_binder b = {.ctx = ctx};
    for (size_t i = 0; i < f->n_parameters; i++) {
        (void)kl_sql__use_user_type(&b, f->parameters[i]->function_parameter->arg_type);
    }
    (void)kl_sql__use_user_type(&b, f->return_type);
    pg_query__parse_result__free_unpacked(tree, NULL);

    struct kl_function_header header;
    KL_TRY(kl_sql_function_header(plain, arena, &header, err));
    const char *ns = ctx->session->ns.ptr;
    add_row_type(kl_sql_result_table(ctx->cat, ns, &header));
    if (!header.returns_set) {
        add_row_type(kl_sql_signature_table(ctx->cat, ns, header.result));
    }
    for (size_t i = 0; i < header.n_parameters; i++) {
        add_row_type(kl_sql_signature_table(ctx->cat, ns, header.parameters[i].type));
    }
    return kl_sql__bind_function_defaults(ctx, &header, arena);
}

/* Binds a definition in the same way as the statements that evaluate it, while a recorder is active. */
static enum kl_rc bind_definition(
    const struct kl_sql_ctx *ctx, const struct kl_definition *d, struct kl_arena *arena, struct kl_err *err) {
    const struct kl_table *t = d->table;
    const char *text = kl_arena_dup(arena, d->text).ptr;
    const struct kl_stored_ctx stored = {.time = KL_TIME_DEFAULTS, .cat = ctx->cat};
    struct kl_use use = {.location = -1, .name = text};
    struct kl_expr *e;
    KL_TRY_ALLOC(text != NULL, err);

    switch (d->kind) {
    case KL_DEFINITION_FUNCTION:
        if (d->part == KL_PART_BODY) {
            const struct kl_function *f =
                d->function != NULL ? d->function
                                    : kl_cat_function(ctx->cat, (struct kl_qualified){d->ns, d->name}, d->signature);
            return kl_sql__bind_function_body(ctx, f, arena, err);
        }
        return bind_signature(ctx, text, arena, err);
    case KL_DEFINITION_COLUMN:
        use.kind = KL_USE_TYPE;
        use.type_id = kl_column_user_type(d->column)->created_us;
        break;
    case KL_DEFINITION_DEFAULT:
        kl_uses__add_column(t, (int)(d->column - t->cols), -1);
        if (d->column->def.kind == KL_DEFAULT_NEXTVAL) {
            struct kl_slice name = kl_default_sequence_name(&d->column->def);
            const char *quoted =
                kl_arena_printf(arena, "%.*s\"%.*s\"", (int)(d->text.len - name.len), text, KL_FMT(name));
            KL_TRY_ALLOC(quoted != NULL, err);
            kl_uses__add_sequence(quoted);
            return KL_OK;
        }
        struct kl_column column = *d->column;
        column.def.value = kl_val_text(kl_slice_str(text));
        return kl_sql_bind_default(stored, t, &column, arena, &e, err);
    case KL_DEFINITION_GENERATED:
        return kl_sql_bind_generated(t, text, d->column->type, arena, &e, err);
    case KL_DEFINITION_CHECK:
    case KL_DEFINITION_TOPIC:
        return kl_sql_bind_check(stored, t, d->text, arena, &e, err);
    case KL_DEFINITION_INDEX:
        return kl_sql_bind_immutable(
            t, text, d->part == KL_PART_PREDICATE ? KL_STORED_PREDICATE : KL_STORED_KEY, arena, &e, err);
    case KL_DEFINITION_FOREIGN_KEY:
        use.kind = KL_USE_RELATION;
        use.table =
            kl_cat_table(ctx->cat, kl_slice_str(kl_table_foreign_key(t, kl_slice_str(d->name))->parent.ns), d->text);
        if (use.table == NULL) {
            return kl_fail(err, KL_E_NOT_FOUND, "table %s does not exist", text);
        }
        break;
    case KL_DEFINITION_VIEW:
        return bind_view(ctx, t, text, err);
    case KL_DEFINITION_POLICY: {
        struct kl_policy policy = d->name != NULL ? *kl_table_policy(t, d->name) : (struct kl_policy){0};
        policy.using = d->part == KL_PART_USING ? text : "";
        policy.check = d->part == KL_PART_CHECK ? text : "";
        return kl_sql_check_policy(ctx, t, &policy, &(uint16_t){0}, err);
    }
    case KL_DEFINITION_TRIGGER: {
        const struct kl_trigger unnamed = {.type = KL_TRIGGER_ROW | KL_TRIGGER_UPDATE, .when = text};
        const struct kl_trigger *trigger = d->name != NULL ? kl_table_trigger(t, d->name) : &unnamed;
        if (d->part == KL_PART_WHEN) {
            return kl_sql__check_trigger(ctx, t, trigger, arena, err);
        }
        if (kl_cat_function(ctx->cat, trigger->function, "") == NULL && !kl_trigger_is_moddatetime(trigger)) {
            return kl_fail(err, KL_E_NOT_FOUND, "function %s does not exist", text);
        }
        for (size_t i = 0; i < t->n_cols; i++) {
            if (kl_trigger_lists_column(trigger, t->cols[i].id)) {
                kl_uses__add_column(t, (int)i, -1);
            }
        }
        if (kl_trigger_is_moddatetime(trigger)) {
            return KL_OK;
        }
        use.kind = KL_USE_FUNCTION;
        use.qualifier = trigger->function.ns;
        break;
    }
    }
    kl_uses__add(&use);
    return KL_OK;
}

enum kl_rc kl_definition_uses(
    const struct kl_definition *d, const struct kl_cat *cat, struct kl_uses *ret, struct kl_err *err) {
    const char *ns = d->kind == KL_DEFINITION_VIEW ? d->table->view_ns : d->ns;
    const struct kl_session admin = {.role = KL_ROLE_SYSTEM,
        .actor_role = KL_ROLE_SYSTEM,
        .ns = kl_slice_str(ns),
        .in_view = true,
        .view_temporary = d->kind == KL_DEFINITION_VIEW ? kl_temporary_number(kl_slice_str(d->ns)) : 0};
    const struct kl_sql_ctx ctx = {.cat = (struct kl_cat *)cat, .session = &admin};
    struct kl_arena arena;
    kl_arena_init(&arena, 0);

    kl_uses__start(ret, cat, ns);
    ret->with_bodies = d->with_bodies;
    enum kl_rc rc = bind_definition(&ctx, d, &arena, err);
    bool is_complete = kl_uses__stop();

    kl_arena_deinit(&arena);
    return is_complete ? rc : kl_fail_memory(err);
}

/* Orders definitions by their dependencies, and then by name. A view nests deeper than any view that it reads. */
static int compare_definitions(const void *left, const void *right) {
    const struct kl_definition *a = left, *b = right;
    const int keys[] = {(int)a->kind - (int)b->kind, (int)a->uses.view_depth - (int)b->uses.view_depth,
        strcmp(a->ns, b->ns), a->table != NULL && b->table != NULL ? strcmp(a->table->name, b->table->name) : 0,
        strcmp(a->name, b->name), (int)a->part - (int)b->part};
    for (size_t i = 0; i < KL_LEN(keys); i++) {
        if (keys[i] != 0) {
            return keys[i];
        }
    }
    return 0;
}

void kl_definitions_resolve(struct kl_definitions *list, const struct kl_cat *cat) {
    for (size_t i = 0; i < list->n; i++) {
        struct kl_definition *d = &list->items[i];
        struct kl_err ignored = {0};
        d->is_valid = kl_definition_uses(d, cat, &d->uses, &ignored) == KL_OK;
    }
    if (list->n > 0) {
        qsort(list->items, list->n, sizeof(*list->items), compare_definitions);
    }
}
