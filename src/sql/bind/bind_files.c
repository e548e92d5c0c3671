/* Binds read_parquet, read_csv and read_json in FROM, with which administrators read files in a storage.
 *
 *     read_csv(STORAGE 'id', 'path' [, header => true, delimiter => ';', all_text => true])
 *     read_json(STORAGE 'id', 'path' [, all_text => true])
 *
 * The engine opens the files during binding to find their columns, and presents them as a transient table. */
#include "sql/bind/bind_item.h"

/* PostgreSQL's parser treats STORAGE 'id' as a literal of the type "storage". */
static const char *storage_id(const PgQuery__Node *n) {
    const PgQuery__TypeCast *c = n->node_case == PG_QUERY__NODE__NODE_TYPE_CAST ? n->type_cast : NULL;
    const PgQuery__TypeName *t = c ? c->type_name : NULL;
    const char *type = t && t->n_names > 0 ? kl_pg__string(t->names[t->n_names - 1]) : NULL;
    return type && strcmp(type, "storage") == 0 && c->arg ? kl_pg__text_const(c->arg) : NULL;
}

static enum kl_rc take_path(struct kl_planner *p, const PgQuery__Node *n, struct kl_plan_file *file) {
    const char *text = kl_pg__text_const(n);
    if (text) {
        file->path = kl_slice_str(text);
        return KL_OK;
    }
    int number = n->node_case == PG_QUERY__NODE__NODE_PARAM_REF ? n->param_ref->number : 0;
    if (number < 1 || (size_t)number > p->top->n_types) {
        return kl_fail_at(p->err, KL_E_UNSUPPORTED, kl_sql__at(p->top, kl_pg__location(n)),
            "the file path must be a string literal or a parameter");
    }
    file->path_value = (unsigned)number;
    return KL_OK;
}

static enum kl_rc bad_option(struct kl_planner *p, const PgQuery__NamedArgExpr *a, const char *wants) {
    return kl_fail_at(p->err, KL_E_UNSUPPORTED, kl_sql__at(p->top, a->location), "argument %s %s", a->name, wants);
}

/* Parses one named argument into *file. */
static enum kl_rc take_option(struct kl_planner *p, const PgQuery__Node *n, struct kl_plan_file *file) {
    const PgQuery__NamedArgExpr *a = n->node_case == PG_QUERY__NODE__NODE_NAMED_ARG_EXPR ? n->named_arg_expr : NULL;
    const char *name = a ? a->name : "";
    bool header = strcmp(name, "header") == 0, all_text = strcmp(name, "all_text") == 0;
    bool known = file->format == KL_DATA_CSV ? header || all_text || strcmp(name, "delimiter") == 0
                                             : file->format == KL_DATA_JSON && all_text;
    if (!known) {
        static const char *const accepted[] = {[KL_DATA_PARQUET] = "read_parquet accepts no arguments",
            [KL_DATA_CSV] = "read_csv accepts only the named arguments header, delimiter and all_text",
            [KL_DATA_JSON] = "read_json accepts only the named argument all_text"};
        return kl_fail_at(p->err, KL_E_UNSUPPORTED, kl_sql__at(p->top, a ? a->location : kl_pg__location(n)),
            "%s after the path", accepted[file->format]);
    }
    if (header || all_text) {
        const PgQuery__AConst *c = a->arg->node_case == PG_QUERY__NODE__NODE_A_CONST ? a->arg->a_const : NULL;
        if (!c || c->val_case != PG_QUERY__A__CONST__VAL_BOOLVAL) {
            return bad_option(p, a, "must be true or false");
        }
        bool yes = c->boolval && c->boolval->boolval;
        if (header) {
            file->header = yes ? KL_HEADER_YES : KL_HEADER_NO;
        } else {
            file->all_text = yes;
        }
        return KL_OK;
    }
    const char *text = kl_pg__text_const(a->arg);
    file->delimiter = text ? kl_data_delimiter(kl_slice_str(text)) : '\0';
    return file->delimiter != '\0' ? KL_OK : bad_option(p, a, KL_DATA_DELIMITER);
}

/* Checks that the statement may read files, and parses the arguments of the call. */
static enum kl_rc take_call(struct kl_select_scope *s, const PgQuery__FuncCall *f, struct kl_plan_file *file) {
    const struct kl_sql_ctx *ctx = s->binder.ctx;
    struct kl_planner *p = s->planner;
    const char *name = kl_pg__string(f->funcname[0]), *id = f->n_args >= 2 ? storage_id(f->args[0]) : NULL;
    int at = kl_sql__at(&s->binder, f->location);
    KL_TRY(kl_auth_may(ctx->session->role, KL_MAY_STORAGE_FILES, p->err));
    if (ctx->live) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, at,
            "%s is not allowed in a subscription, because changes to files cannot be detected", name);
    }
    if (id == NULL && s->binder.plain) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "%s requires the arguments (STORAGE 'id', 'path')", name);
    }
    /* The plan of a fingerprint is rejected too, because the path determines the columns. */
    if (ctx->files == NULL || ctx->session->in_view || !s->binder.plain) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "%s is not allowed here", name);
    }

    file->storage = kl_slice_str(id);
    KL_TRY(take_path(p, f->args[1], file));
    for (size_t i = 2; i < f->n_args; i++) {
        KL_TRY(take_option(p, f->args[i], file));
    }
    return KL_OK;
}

enum kl_rc kl_from__add_files(const struct kl_from_side *to, const PgQuery__FuncCall *f, const PgQuery__Alias *alias) {
    const struct kl_sql_ctx *ctx = to->scope->binder.ctx;
    struct kl_from_naming naming = {.name = kl_pg__string(f->funcname[0]), .alias = alias};
    struct kl_plan_file file = {0};
    struct kl_table *t;
    kl_pg__reads_files(f, &file.format);
    KL_TRY(take_call(to->scope, f, &file));
    enum kl_rc rc = ctx->files->describe(ctx->files, &file, &t, &naming.columns, to->scope->planner->err);
    if (rc == KL_E_NEEDS_POOL) {
        ctx->budget->rc = rc; /* makes the request bind the statement again in the query pool */
    }
    KL_TRY(rc);
    to->scope->planner->uses |= KL_USES_FILES;
    return kl_from__add_table(to, t, &naming);
}
