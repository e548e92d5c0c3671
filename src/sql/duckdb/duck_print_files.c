/* read_parquet, read_csv and read_json in FROM: files in a storage, for administrators.
 *
 *     read_csv(STORAGE 'id', 'path' [, header => true, delimiter => ';', all_text => true])
 *     read_json(STORAGE 'id', 'path' [, all_text => true])
 *
 * The text gets kl_file_n(), whose place the engine gives to what reads the files, once they are at hand. So their
 * columns are not known here. No other function of DuckDB that reads files has a name in this dialect. */
#include "sql/bind/binder.h"
#include "sql/duckdb/duck_print_internal.h"

/* PostgreSQL's parser takes STORAGE 'id' for a literal of a type of that name. */
static const char *storage_id(const PgQuery__Node *n) {
    const PgQuery__TypeCast *c = n->node_case == PG_QUERY__NODE__NODE_TYPE_CAST ? n->type_cast : NULL;
    const PgQuery__TypeName *t = c ? c->type_name : NULL;
    const char *type = t && t->n_names > 0 ? kl_pg__string(t->names[t->n_names - 1]) : NULL;
    return type && strcmp(type, "storage") == 0 && c->arg ? kl_pg__text_const(c->arg) : NULL;
}

static enum kl_rc dup_text(struct kl_dp *p, const char *text, struct kl_slice *ret) {
    *ret = kl_arena_dup(&p->plan->arena, kl_slice_str(text));
    return ret->ptr ? KL_OK : kl_dp__nomem(p);
}

static enum kl_rc take_path(struct kl_dp *p, const PgQuery__Node *n, struct kl_plan_file *file) {
    const char *text = kl_pg__text_const(n);
    if (text) {
        return dup_text(p, text, &file->path);
    }
    int number = n->node_case == PG_QUERY__NODE__NODE_PARAM_REF ? n->param_ref->number : 0;
    if (number < 1 || (size_t)number > p->n_params) {
        return kl_fail_at(p->err, KL_E_UNSUPPORTED, kl_dp__pos(kl_pg__location(n)),
            "the file path must be a string literal or a parameter");
    }
    file->path_value = (unsigned)number;
    return KL_OK;
}

static enum kl_rc bad_option(struct kl_dp *p, const PgQuery__NamedArgExpr *a, const char *wants) {
    return kl_fail_at(p->err, KL_E_UNSUPPORTED, kl_dp__pos(a->location), "argument %s %s", a->name, wants);
}

static enum kl_rc take_option(struct kl_dp *p, const PgQuery__Node *n, struct kl_plan_file *file) {
    const PgQuery__NamedArgExpr *a = n->node_case == PG_QUERY__NODE__NODE_NAMED_ARG_EXPR ? n->named_arg_expr : NULL;
    const char *name = a ? a->name : "";
    bool header = strcmp(name, "header") == 0, all_text = strcmp(name, "all_text") == 0;
    bool known = file->format == KL_DATA_CSV ? header || all_text || strcmp(name, "delimiter") == 0
                                             : file->format == KL_DATA_JSON && all_text;
    if (!known) {
        return kl_fail_at(p->err, KL_E_UNSUPPORTED, kl_dp__pos(a ? a->location : kl_pg__location(n)),
            file->format == KL_DATA_CSV
                ? "read_csv accepts only the named arguments header, delimiter and all_text after the path"
            : file->format == KL_DATA_JSON ? "read_json accepts only the named argument all_text after the path"
                                           : "read_parquet accepts no arguments after the path");
    }
    if (header || all_text) {
        const PgQuery__AConst *c = a->arg->node_case == PG_QUERY__NODE__NODE_A_CONST ? a->arg->a_const : NULL;
        if (!c || c->val_case != PG_QUERY__A__CONST__VAL_BOOLVAL) {
            return bad_option(p, a, "must be true or false");
        }
        bool yes = c->boolval && c->boolval->boolval;
        file->all_text = all_text ? yes : file->all_text;
        file->header = !header ? file->header : yes ? KL_HEADER_YES : KL_HEADER_NO;
        return KL_OK;
    }
    const char *text = kl_pg__text_const(a->arg);
    file->delimiter = text ? kl_data_delimiter(kl_slice_str(text)) : '\0';
    return file->delimiter != '\0' ? KL_OK : bad_option(p, a, KL_DATA_DELIMITER);
}

static enum kl_rc check_place(struct kl_dp *p, const PgQuery__FuncCall *f, const char *name) {
    int at = kl_dp__pos(f->location);
    KL_TRY(kl_auth_may(p->ctx->session->role, KL_MAY_STORAGE_FILES, p->err));
    if (p->ctx->live) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, at,
            "%s is not allowed in a subscription, because changes to files cannot be detected", name);
    }
    if (p->views > 0) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "%s is not allowed in a view", name);
    }
    return p->n_files < KL_PLAN_FILES_MAX ? KL_OK
                                          : kl_fail_at(p->err, KL_E_INVALID_SQL, at,
                                                "a statement can read files at most %d times", KL_PLAN_FILES_MAX);
}

enum kl_rc kl_dp__files(struct kl_dp *p, const PgQuery__FuncCall *f, const char **ret_name) {
    enum kl_data_format format;
    KL_ASSERT(kl_pg__reads_files(f, &format));
    *ret_name = kl_pg__string(f->funcname[0]);
    KL_TRY(check_place(p, f, *ret_name));
    struct kl_plan_file *file = &p->files[p->n_files];
    *file = (struct kl_plan_file){.format = format};
    const char *id = f->n_args >= 2 ? storage_id(f->args[0]) : NULL;
    if (!id) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, kl_dp__pos(f->location),
            "%s requires the arguments (STORAGE 'id', 'path')", *ret_name);
    }
    KL_TRY(dup_text(p, id, &file->storage));
    KL_TRY(take_path(p, f->args[1], file));
    for (size_t i = 2; i < f->n_args; i++) {
        KL_TRY(take_option(p, f->args[i], file));
    }
    kl_buf_printf(p->out, "kl_file_%zu()", p->n_files++);
    return KL_OK;
}
