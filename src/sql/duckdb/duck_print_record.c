/* json_to_record and json_to_recordset in FROM, whose alias says what the members are: AS t(a INT, b TEXT). Each
 * becomes (value ->> 'a')::INT over the object, or over the elements of the array. */
#include "sql/duckdb/duck_print_internal.h"

#define RECORD_ALIAS "kl_record"
#define RECORD_VALUE "kl_value"

/* (value ->> 'name')::type; -> where the type is JSON. */
static enum kl_rc member(struct kl_dp *p, PgQuery__ColumnDef *def, struct kl_type *ret) {
    bool array;
    PgQuery__TypeCast cast;
    PgQuery__Node node;
    KL_TRY(kl_dp__type(p, def->type_name, ret, &array));
    PgQuery__Node *value = kl_pg__column_node(p->arena, RECORD_ALIAS, RECORD_VALUE, -1);
    PgQuery__Node *name = kl_pg__text_node(p->arena, def->colname);
    bool json = ret->id == KL_T_JSON && !array;
    pg_query__type_cast__init(&cast);
    pg_query__node__init(&node);
    cast.arg = kl_pg__operator_node(p->arena, json ? "->" : "->>", value, name);
    cast.type_name = def->type_name;
    cast.location = def->location;
    node.node_case = PG_QUERY__NODE__NODE_TYPE_CAST;
    node.type_cast = &cast;
    *ret = array ? KL_TYPE(NULL) : *ret;
    return cast.arg ? kl_dp__expr(p, &node) : kl_dp__nomem(p);
}

static enum kl_rc members(struct kl_dp *p, PgQuery__Node **defs, size_t n, const char **names, struct kl_type *types) {
    for (size_t i = 0; i < n; i++) {
        if (defs[i]->node_case != PG_QUERY__NODE__NODE_COLUMN_DEF) {
            return kl_dp__refuse(p, -1, "this column definition");
        }
        names[i] = defs[i]->column_def->colname;
        kl_dp__puts(p, i ? ", " : "");
        KL_TRY(member(p, defs[i]->column_def, &types[i]));
        kl_dp__puts(p, " AS ");
        kl_dp__ident(p, names[i]);
    }
    return KL_OK;
}

static enum kl_rc objects(struct kl_dp *p, PgQuery__Node *json, bool set) {
    kl_dp__puts(p, set ? "(SELECT unnest(json_extract(" : "(SELECT ");
    KL_TRY(kl_dp__json(p, json));
    kl_dp__puts(p, set ? ", '$[*]')) AS " RECORD_VALUE ")" : " AS " RECORD_VALUE ")");
    return KL_OK;
}

enum kl_rc kl_dp__record(
    struct kl_dp *p, PgQuery__FuncCall *f, PgQuery__Node **defs, size_t n, const struct kl_dp_cols **ret_cols) {
    static const PgQuery__SelectStmt no_outputs = PG_QUERY__SELECT_STMT__INIT;
    const char *called = kl_pg__string(f->funcname[f->n_funcname - 1]), *value = RECORD_VALUE;
    kl_dp__expect_args(p, f);
    bool set = strstr(called, "_recordset") != NULL;
    bool known = strcmp(called, "json_to_record") == 0 || strcmp(called, "jsonb_to_record") == 0 ||
                 strcmp(called, "json_to_recordset") == 0 || strcmp(called, "jsonb_to_recordset") == 0;
    const char **names = KL_ARENA_ARRAY(p->arena, const char *, n);
    struct kl_type *types = KL_ARENA_ARRAY(p->arena, struct kl_type, n), json = KL_TYPE(JSON);
    if (!known || f->n_args != 1 || f->n_funcname != 1) {
        return kl_dp__refuse(p, f->location, "a column definition list after this function");
    }
    struct kl_dp_rel rel = {.alias = RECORD_ALIAS, .number = p->n_rels++, .aliased = true};
    struct kl_dp_scope scope = {.outer = p->scope, .rels = &rel, .level = p->scope->level, .select = &no_outputs};
    rel.cols = kl_dp__cols_of(p, &value, &json, 1);
    if (!names || !types || !rel.cols) {
        return kl_dp__nomem(p);
    }
    kl_dp__puts(p, "LATERAL (SELECT ");
    p->scope = &scope;
    enum kl_rc rc = members(p, defs, n, names, types);
    p->scope = scope.outer;
    KL_TRY(rc);
    kl_dp__puts(p, " FROM ");
    KL_TRY(objects(p, f->args[0], set));
    kl_dp__puts(p, " AS ");
    kl_dp__rel_name(p, &rel);
    kl_dp__puts(p, ")");
    *ret_cols = kl_dp__cols_of(p, names, types, n);
    return KL_OK;
}
