/* Parses AS IDENTITY with its options, the identity operations of ALTER COLUMN, and the statements about sequences.
 *
 * A sequence is stored as the DEFAULT of a column, even a standalone one (catalog/sequence.h). A change to its options
 * is therefore planned as SET DEFAULT. */
#include "catalog/sequence.h"
#include "sql/command/parse.h"

struct kl_default kl_sql__new_sequence(enum kl_sequence_kind kind) {
    return (struct kl_default){.kind = KL_DEFAULT_SEQUENCE,
        .sequence = {.kind = kind,
            .start = 1,
            .step = 1,
            .min = 1,
            .max = INT64_MAX,
            .first = 1,
            .since_us = kl_clock_wall_us()}};
}

void kl_sql__replace_sequence(struct kl_parser *p, struct kl_column_def *c) {
    if (c->def.kind == KL_DEFAULT_SEQUENCE) {
        c->def = (struct kl_default){.kind = KL_DEFAULT_SNOWFLAKE};
        c->type = KL_TYPE(BIGINT);
        p->plan->notice =
            "a STREAM table does not generate consecutive IDs; its IDs are BIGINTs that increase with time";
    }
}

/* ---- options ---- */

struct options {
    struct kl_sequence *sequence;
    struct kl_type type;
    bool has_start, restarts, has_first;
    /* for a standalone sequence */
    struct kl_slice ns;
    bool is_new, is_per_user;
};

static enum kl_rc take_number(struct kl_parser *p, const char *label, int64_t *ret) {
    return kl_sql__take_count(p, label, -INT64_MAX, INT64_MAX, ret);
}

/* Consumes NONE or [namespace.]table.column after OWNED BY. */
static enum kl_rc take_owner(struct kl_parser *p, struct options *o) {
    struct kl_table_name name = {.position = kl_sql__here(p)};
    struct kl_slice column;
    struct kl_table *t;
    o->sequence->owner_column = 0;
    if (kl_sql__take(p, "none")) {
        return KL_OK;
    }
    KL_TRY(kl_sql__take_spelled_name(p, &name.name));
    KL_TRY(kl_sql__need_punct(p, '.'));
    KL_TRY(kl_sql__take_spelled_name(p, &column));
    if (kl_sql__take_punct(p, '.')) {
        name.ns = name.name;
        name.name = column;
        KL_TRY(kl_sql__take_spelled_name(p, &column));
    }

    KL_TRY(kl_sql__lookup_table(p, &name, &t));
    KL_TRY(kl_sql__may_alter(p, t));
    if (!kl_slice_ieq_str(o->ns, t->ns)) {
        return kl_fail_state(p->err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE,
            "sequence must be in the same namespace as the table that owns it");
    }
    int col = kl_table_col(t, column);
    if (col < 0) {
        return kl_fail_state(
            p->err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_COLUMN, "column \"%.*s\" does not exist", KL_FMT(column));
    }
    o->sequence->owner_column = t->cols[col].id;
    o->sequence->owner = kl_arena_printf(p->arena, "%s", t->name);
    return o->sequence->owner != NULL ? KL_OK : kl_fail_memory(p->err);
}

/* Consumes the type after AS. It is ignored for the sequence of a column, which always has the column's type. */
static enum kl_rc take_type(struct kl_parser *p, struct options *o) {
    struct kl_type type;
    bool serial;
    KL_TRY(kl_sql__take_type(p, &type, &serial));
    if (!kl_type_is_integer(type.id)) {
        return kl_fail(p->err, KL_E_INVALID_INPUT, "sequence type must be smallint, integer or bigint");
    }
    if (o->is_new) {
        o->type = type;
    } else if (o->sequence->kind == KL_SEQUENCE_STANDALONE && type.id != o->type.id) {
        return kl_sql__unsupported_here(p, "changing the type of a sequence", "Create a new sequence.");
    }
    return KL_OK;
}

/* Returns true if the statement may be parsing the definition of a column that exists already, with its sequence. That
 * happens with IF NOT EXISTS, and for each inline constraint of ADD COLUMN. */
static bool may_repeat_column(const struct kl_parser *p) {
    if (p->plan->kind == KL_PLAN_CREATE_TABLE) {
        return kl_cat_table(p->ctx->cat, p->plan->create->ns, p->plan->create->name) != NULL;
    }
    return p->plan->if_not_exists || (p->ctx->action != NULL && p->ctx->action->constraint != NULL);
}

/* Names the sequence of a column, after checking that no relation has the name. */
static enum kl_rc set_name(struct kl_parser *p, const struct kl_table_name *name, struct kl_sequence *s) {
    struct kl_table *t;
    KL_TRY(kl_name_check("table", name->name, p->err));
    bool is_taken = kl_cat_table(p->ctx->cat, name->ns, name->name) != NULL ||
                    kl_sql__index_exists(p->ctx->cat, name) ||
                    kl_cat_sequence(p->ctx->cat, name->ns, name->name, &t) != NULL;
    bool is_own = s->name != NULL && kl_slice_eq_str(name->name, s->name); /* a dump can repeat a numbered name */
    if (is_taken && !is_own && !may_repeat_column(p)) {
        return kl_fail_state_at(p->err, KL_E_EXISTS, KL_STATE_DUPLICATE_TABLE, name->position,
            "relation \"%.*s\" already exists", KL_FMT(name->name));
    }
    s->name = name->name.ptr;
    return KL_OK;
}

/* Consumes one sequence option. Returns KL_E_DECLINED if none is next. */
static enum kl_rc take_option(struct kl_parser *p, struct options *o) {
    struct kl_sequence *s = o->sequence;
    int64_t cache;
    if (kl_sql__take(p, "start with") || kl_sql__take(p, "start")) {
        o->has_start = true;
        return take_number(p, "START", &s->start);
    }
    if (kl_sql__take(p, "restart")) {
        o->restarts = true;
        o->has_first = kl_sql__take(p, "with") || p->tok.kind == KL_TOK_INT;
        return o->has_first ? take_number(p, "RESTART", &s->first) : KL_OK;
    }
    if (kl_sql__take(p, "increment by") || kl_sql__take(p, "increment")) {
        return kl_sql__take_count(p, "INCREMENT", 1, INT64_MAX, &s->step);
    }
    if (kl_sql__take(p, "minvalue")) {
        return take_number(p, "MINVALUE", &s->min);
    }
    if (kl_sql__take(p, "maxvalue")) {
        return take_number(p, "MAXVALUE", &s->max);
    }
    if (kl_sql__take(p, "no minvalue")) {
        s->min = 1;
    } else if (kl_sql__take(p, "no maxvalue")) {
        s->max = INT64_MAX;
    } else if (kl_sql__take(p, "cache")) {
        /* CACHE is ignored, because the counter of every sequence is already kept in memory */
        return kl_sql__take_count(p, "CACHE", 1, INT64_MAX, &cache);
    } else if (kl_sql__take(p, "as")) {
        return take_type(p, o);
    } else if (s->kind == KL_SEQUENCE_STANDALONE && kl_sql__take(p, "owned by")) {
        return take_owner(p, o);
    } else if (o->is_new && kl_sql__take(p, "per user")) {
        o->is_per_user = true;
    } else if (s->kind != KL_SEQUENCE_STANDALONE && kl_sql__take(p, "sequence name")) {
        struct kl_table_name name;
        KL_TRY(kl_sql__take_table(p, &name));
        name.ns = p->table_ns.len > 0 ? p->table_ns : o->ns;
        return set_name(p, &name, s);
    } else if (kl_sql__at_word(p, "cycle")) {
        return kl_sql__unsupported_here(p, "CYCLE", "A sequence never reuses its values.");
    } else if (!kl_sql__take(p, "no cycle")) {
        return KL_E_DECLINED;
    }
    return KL_OK;
}

/* Completes a sequence after its options have been parsed: normalizes MAXVALUE, applies RESTART and checks the
 * bounds. */
static enum kl_rc end_options(struct kl_parser *p, const struct options *o) {
    struct kl_sequence *s = o->sequence;
    int64_t type_max = kl_sequence_max(&(struct kl_sequence){.max = INT64_MAX}, o->type);
    int64_t max = kl_sequence_max(s, o->type);
    s->max = max == type_max ? INT64_MAX : max;
    if (o->restarts) {
        s->first = o->has_first ? s->first : s->start;
        s->since_us = KL_MAX(kl_clock_wall_us(), s->since_us + 1);
    }
    if (s->min < -type_max - 1 || KL_MIN(s->start, s->first) < s->min || KL_MAX(s->start, s->first) > max) {
        return kl_fail_state(p->err, KL_E_INVALID_SQL, KL_STATE_INVALID_PARAMETER_VALUE,
            "START and RESTART of a sequence must be between its MINVALUE (%lld) and MAXVALUE (%lld), which must fit "
            "the column's type",
            (long long)s->min, (long long)max);
    }
    return KL_OK;
}

/* Consumes one or more sequence options. */
static enum kl_rc take_options(struct kl_parser *p, struct options *o) {
    enum kl_rc rc = take_option(p, o);
    if (rc == KL_E_DECLINED) {
        return kl_sql__syntax_error(p);
    }
    KL_TRY(rc);
    while ((rc = take_option(p, o)) == KL_OK) {
    }
    return rc == KL_E_DECLINED ? KL_OK : rc;
}

enum kl_rc kl_sql__take_identity(struct kl_parser *p, struct kl_type type, struct kl_default *ret) {
    bool always = kl_sql__take(p, "generated always as identity");
    if (!always && !kl_sql__take(p, "generated by default as identity")) {
        return KL_E_DECLINED;
    }
    *ret = kl_sql__new_sequence(always ? KL_SEQUENCE_ALWAYS : KL_SEQUENCE_BY_DEFAULT);
    struct options o = {.sequence = &ret->sequence, .type = type, .restarts = true};
    if (kl_sql__take_punct(p, '(')) {
        KL_TRY(take_options(p, &o));
        KL_TRY(kl_sql__need_punct(p, ')'));
    }
    o.sequence->start = o.has_start ? o.sequence->start : o.sequence->min;
    return end_options(p, &o);
}

/* ---- ALTER COLUMN and ALTER SEQUENCE ---- */

static enum kl_rc add_identity(
    struct kl_parser *p, const struct kl_table *t, const struct kl_column *c, struct kl_alter *a) {
    if (c->nullable || c->def.kind != KL_DEFAULT_NONE || !kl_type_is_integer(c->type.id) || !kl_table_is_stored(t)) {
        return kl_fail(p->err, KL_E_EXEC,
            "column \"%s\" cannot become an identity column: it must be a NOT NULL integer column without a DEFAULT in "
            "a USER or SHARED table",
            c->name);
    }
    enum kl_rc rc = kl_sql__take_identity(p, c->type, &a->def);
    return rc == KL_E_DECLINED ? kl_sql__syntax_error(p) : rc;
}

static enum kl_rc not_identity(struct kl_parser *p, const struct kl_column *c) {
    return kl_fail(p->err, KL_E_EXEC, "column \"%s\" is not an identity column", c->name);
}

enum kl_rc kl_sql__alter_identity(
    struct kl_parser *p, const struct kl_table *t, const struct kl_column *c, struct kl_alter *a) {
    bool has_sequence = c->def.kind == KL_DEFAULT_SEQUENCE;
    struct options o = {.sequence = &a->def.sequence, .type = c->type};
    size_t n = 0;
    a->op = KL_ALTER_SET_DEFAULT;
    a->def = c->def;
    if (kl_sql__take(p, "add")) {
        return add_identity(p, t, c, a);
    }
    if (kl_sql__take(p, "drop identity")) {
        bool is_identity = has_sequence && o.sequence->kind != KL_SEQUENCE_SERIAL,
             if_exists = kl_sql__take(p, "if exists");
        a->op = is_identity ? KL_ALTER_DROP_DEFAULT : KL_ALTER_SET_DEFAULT;
        return is_identity || if_exists ? KL_OK : not_identity(p, c);
    }
    for (; kl_sql__take(p, "set") || kl_sql__at_word(p, "restart"); n++) {
        bool always = kl_sql__take(p, "generated always");
        if (always || kl_sql__take(p, "generated by default")) {
            o.sequence->kind = always ? KL_SEQUENCE_ALWAYS : KL_SEQUENCE_BY_DEFAULT;
        } else {
            KL_TRY(take_option(p, &o));
        }
    }
    if (n == 0) {
        return KL_E_DECLINED;
    }
    return has_sequence ? end_options(p, &o) : not_identity(p, c);
}

enum kl_rc kl_sql__parse_alter_sequence(struct kl_parser *p) {
    struct kl_table_name name;
    struct kl_table *t;
    struct kl_alter *a = KL_ARENA_NEW(p->arena, struct kl_alter);
    KL_TRY_ALLOC(a, p->err);
    if (p->ctx->session->role < KL_ROLE_SERVICE) {
        return kl_fail(p->err, KL_E_PERMISSION_DENIED, "Insufficient privileges to alter a sequence");
    }
    kl_sql__start_plan(p, KL_PLAN_ALTER_TABLE);
    bool if_exists = kl_sql__take(p, "if exists");
    KL_TRY(kl_sql__take_table(p, &name));
    KL_TRY(kl_sql__table_label(p, &name, &p->plan->name));
    const struct kl_column *c = kl_cat_sequence(p->ctx->cat, name.ns, name.name, &t);
    if (!c) {
        return if_exists ? KL_OK : kl_sql__fail_no_sequence(p, &name);
    }
    KL_TRY(kl_sql__may_alter(p, t));
    struct kl_table *owner;
    if (kl_table_is_sequence(t) && kl_cat_sequence_owner(p->ctx->cat, t, &owner) != NULL) {
        KL_TRY(kl_sql__may_alter(p, owner));
    }
    if (kl_sql__take_owner(p, "ALTER SEQUENCE") == KL_OK) {
        return kl_sql__need_end(p);
    }
    kl_sql__plan_set_table(p->plan, t);
    p->plan->alter = a;
    if (kl_table_is_sequence(t) && kl_sql__take(p, "rename to")) {
        a->op = KL_ALTER_RENAME_TABLE;
        KL_TRY(kl_sql__take_spelled_name(p, &a->new_name));
        return kl_sql__need_end(p);
    }
    *a = (struct kl_alter){.op = KL_ALTER_SET_DEFAULT, .column = kl_slice_str(c->name), .def = c->def};
    if (kl_sql__take(p, "rename to")) {
        name.position = kl_sql__here(p);
        KL_TRY(kl_sql__take_spelled_name(p, &name.name));
        KL_TRY(kl_sql__need_end(p));
        return set_name(p, &name, &a->def.sequence);
    }
    struct options o = {.sequence = &a->def.sequence, .type = c->type, .ns = name.ns};
    KL_TRY(take_options(p, &o));
    KL_TRY(kl_sql__need_end(p));
    return end_options(p, &o);
}

/* ---- standalone sequences ---- */

enum kl_rc kl_sql__parse_create_sequence(struct kl_parser *p, bool is_temporary) {
    struct kl_table_name name;
    struct kl_table_def *def = KL_ARENA_NEW(p->arena, struct kl_table_def);
    struct kl_column_def *column = KL_ARENA_NEW(p->arena, struct kl_column_def);
    KL_TRY_ALLOC(def != NULL && column != NULL, p->err);
    if (p->ctx->session->role < KL_ROLE_SERVICE) {
        return kl_fail(p->err, KL_E_PERMISSION_DENIED, "insufficient privileges to create a sequence");
    }
    kl_sql__start_plan(p, KL_PLAN_CREATE_SEQUENCE);
    p->plan->if_not_exists = kl_sql__take(p, "if not exists");
    KL_TRY(kl_sql__take_new_relation(p, is_temporary, &name));
    KL_TRY(kl_auth_may_use_namespace(p->ctx->session->role, name.ns, p->err));
    KL_TRY(kl_sql__table_label(p, &name, &p->plan->name));

    *column = (struct kl_column_def){.name = KL_S("last_value"), .def = kl_sql__new_sequence(KL_SEQUENCE_STANDALONE)};
    struct options o = {
        .sequence = &column->def.sequence, .type = KL_TYPE(BIGINT), .restarts = true, .ns = name.ns, .is_new = true};
    if (p->tok.kind == KL_TOK_WORD) {
        KL_TRY(take_options(p, &o));
    }
    KL_TRY(kl_sql__need_end(p));
    o.sequence->start = o.has_start ? o.sequence->start : o.sequence->min;
    column->type = o.type;
    *def = (struct kl_table_def){.ns = name.ns,
        .name = name.name,
        .type = o.is_per_user || kl_temporary_number(name.ns) != 0 ? KL_TABLE_USER : KL_TABLE_SHARED,
        .cols = column,
        .n_cols = 1};
    p->plan->create = def;
    p->plan->force = o.is_per_user; /* a temporary sequence keeps its type with sharding */
    return end_options(p, &o);
}

enum kl_rc kl_sql__parse_drop_sequence(struct kl_parser *p) {
    struct kl_table_name name;
    struct kl_table *t;
    KL_TRY(kl_sql__take_drop_target(p, KL_PLAN_DROP_SEQUENCE, "DROP SEQUENCE of several sequences", &name));
    if (!kl_role_is_admin(p->ctx->session->role) && kl_temporary_number(name.ns) == 0) {
        return kl_fail(p->err, KL_E_PERMISSION_DENIED, "insufficient privileges to drop a sequence");
    }
    const struct kl_column *c = kl_cat_sequence(p->ctx->cat, name.ns, name.name, &t);
    if (c == NULL) {
        bool is_missing = kl_cat_table(p->ctx->cat, name.ns, name.name) == NULL;
        return p->plan->if_exists && is_missing ? KL_OK : kl_sql__fail_no_sequence(p, &name);
    }
    kl_sql__plan_set_table(p->plan, t);
    if (kl_table_is_sequence(t)) {
        return KL_OK;
    }

    if (!p->plan->cascade || c->def.sequence.kind != KL_SEQUENCE_SERIAL) {
        return kl_fail_state(p->err, KL_E_EXEC, KL_STATE_DEPENDENT_OBJECTS_STILL_EXIST,
            "cannot drop sequence %.*s because column %s of table %s requires it", KL_FMT(name.name), c->name, t->name);
    }
    /* The sequence of a SERIAL column exists only as its default. */
    kl_sql__start_plan(p, KL_PLAN_ALTER_TABLE);
    p->plan->alter = KL_ARENA_NEW(p->arena, struct kl_alter);
    KL_TRY_ALLOC(p->plan->alter != NULL, p->err);
    *p->plan->alter = (struct kl_alter){.op = KL_ALTER_DROP_DEFAULT, .column = kl_slice_str(c->name)};
    return KL_OK;
}
