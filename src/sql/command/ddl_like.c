/* Parses the LIKE clause of CREATE TABLE, and copies the definitions that it selects from another relation.
 *
 * The plan does not retain that relation, so everything is copied into the plan's arena. Expressions are stored as
 * text, and their names are resolved in the namespace of their table. */
#include "auth/agent.h"
#include "auth/privilege.h"
#include "catalog/sequence.h"
#include "sql/command/parse.h"
#include "sql/depend/depend.h"

enum option { COMMENTS = 1, CONSTRAINTS = 2, DEFAULTS = 4, GENERATED = 8, IDENTITY = 16, INDEXES = 32, ALL = 63 };

struct copy {
    struct kl_parser *parser;
    const struct kl_table *source;
    unsigned options; /* bit mask of enum option */
    bool is_full;     /* an allocation has failed */
};

/* Consumes the INCLUDING and EXCLUDING clauses, of which the last one for each option applies. */
static enum kl_rc take_options(struct kl_parser *p, unsigned *ret) {
    static const struct {
        const char *word;
        unsigned options;
    } known[] = {{"all", ALL}, {"comments", COMMENTS}, {"constraints", CONSTRAINTS}, {"defaults", DEFAULTS},
        {"generated", GENERATED}, {"identity", IDENTITY}, {"indexes", INDEXES}, {"compression", 0}, {"statistics", 0},
        {"storage", 0}}; /* no table has these settings */
    for (bool includes; (includes = kl_sql__take(p, "including")) || kl_sql__take(p, "excluding");) {
        size_t i = 0;
        while (i < KL_LEN(known) && !kl_sql__take(p, known[i].word)) {
            i++;
        }
        if (i == KL_LEN(known)) {
            return kl_sql__syntax_error(p);
        }
        *ret = includes ? *ret | known[i].options : *ret & ~known[i].options;
    }
    return KL_OK;
}

/* Returns a copy of the string, which may be NULL. */
static const char *copy_text(struct copy *x, const char *text) {
    const char *copy = text != NULL ? kl_arena_dup(x->parser->arena, kl_slice_str(text)).ptr : NULL;
    x->is_full |= text != NULL && copy == NULL;
    return copy;
}

static struct kl_slice copy_slice(struct copy *x, struct kl_slice text) {
    struct kl_slice copy = text.len > 0 ? kl_arena_dup(x->parser->arena, text) : text;
    x->is_full |= text.len > 0 && copy.ptr == NULL;
    return copy;
}

/* Fails if a copy of the definition could mean something else, because its table is in another namespace. */
static enum kl_rc check_namespace(const struct copy *x, struct kl_definition d) {
    struct kl_parser *p = x->parser;
    if (kl_slice_ieq_str(p->table_ns, x->source->ns)) {
        return KL_OK;
    }

    __attribute__((cleanup(kl_uses_deinit))) struct kl_uses uses = {0};
    d.table = x->source;
    d.ns = x->source->ns;
    KL_TRY(kl_definition_uses(&d, p->ctx->cat, &uses, p->err));
    for (size_t i = 0; i < uses.n; i++) {
        if (uses.items[i].kind == KL_USE_FUNCTION || uses.items[i].kind == KL_USE_SEQUENCE) {
            kl_fail(p->err, KL_E_UNSUPPORTED, "LIKE cannot copy \"%s\" to another namespace, because it uses %s",
                d.name, uses.items[i].name);
            kl_err_hint(p->err, "Exclude defaults or constraints from LIKE, and add them with ALTER TABLE.");
            return KL_E_UNSUPPORTED;
        }
    }
    return KL_OK;
}

/* ---- columns ---- */

static enum option option_of(const struct kl_default *d) {
    if (d->kind == KL_DEFAULT_SEQUENCE && d->sequence.kind != KL_SEQUENCE_SERIAL) {
        return IDENTITY;
    }
    return d->kind == KL_DEFAULT_GENERATED ? GENERATED : DEFAULTS;
}

/* Copies the default, the identity or the generation expression of a column. An identity gets a new sequence. */
static enum kl_rc copy_default(struct copy *x, const struct kl_column *c, struct kl_default *ret) {
    struct kl_parser *p = x->parser;
    ret->kind = c->def.kind;
    if (c->def.kind == KL_DEFAULT_SEQUENCE && c->def.sequence.kind == KL_SEQUENCE_SERIAL) {
        kl_fail(p->err, KL_E_UNSUPPORTED,
            "LIKE cannot copy the default of serial column \"%s\", because two tables would share its sequence",
            c->name);
        kl_err_hint(p->err, "Specify EXCLUDING DEFAULTS, or use an identity column or CREATE SEQUENCE.");
        return KL_E_UNSUPPORTED;
    }
    if (c->def.kind == KL_DEFAULT_SEQUENCE) {
        ret->sequence = c->def.sequence;
        ret->sequence.first = c->def.sequence.start;
        ret->sequence.since_us = kl_clock_wall_us();
        ret->sequence.name = NULL;
        return KL_OK;
    }

    if (c->def.kind == KL_DEFAULT_NEXTVAL) {
        KL_TRY(kl_sql__may_alter(p, x->source));
        KL_TRY(kl_agent_reject(
            p->ctx->session, "DEFAULT nextval(), which affects the other users of a sequence,", p->err));
    }
    if (c->def.kind == KL_DEFAULT_NEXTVAL || c->def.kind == KL_DEFAULT_EXPR) {
        KL_TRY(check_namespace(
            x, (struct kl_definition){
                   .kind = KL_DEFINITION_DEFAULT, .column = c, .name = c->name, .text = kl_val_slice(&c->def.value)}));
    }
    x->is_full |= !kl_val_dup(p->arena, &c->def.value, &ret->value);
    return KL_OK;
}

/* Copies the columns. Their types and NOT NULL are always copied, and the rest depends on the options. */
static enum kl_rc copy_columns(struct copy *x, struct kl_table_def *ret) {
    const struct kl_table *t = x->source;
    struct kl_parser *p = x->parser;
    struct kl_column_def *cols = KL_ARENA_ARRAY(p->arena, struct kl_column_def, t->n_cols);
    KL_TRY_ALLOC(cols != NULL, p->err);
    ret->cols = cols;

    for (const struct kl_column *c = t->cols; c < t->cols + t->n_cols; c++) {
        if (kl_slice_eq_str(KL_S("_seq"), c->name) || kl_slice_eq_str(KL_S("_deleted"), c->name)) {
            continue; /* a view can list the system columns, of which the new table has its own */
        }
        struct kl_column_def *def = &cols[ret->n_cols++];
        *def = (struct kl_column_def){.name = copy_slice(x, kl_slice_str(c->name)),
            .type = c->type,
            .nullable = c->nullable,
            .pk_pos = x->options & INDEXES ? c->pk_pos : 0,
            .comment = x->options & COMMENTS ? copy_text(x, c->comment) : NULL};
        if (t->type == KL_TABLE_VIEW) {
            KL_TRY(kl_table_fit_type(&def->type, true, def->name, p->err));
        }
        if (def->type.labels != NULL) {
            def->type.labels = kl_user_type_dup(def->type.labels, p->arena);
            x->is_full |= def->type.labels == NULL;
        }
        if (c->domain != NULL) {
            def->domain = kl_user_type_dup(c->domain, p->arena);
            x->is_full |= def->domain == NULL;
        }
        if (c->def.kind != KL_DEFAULT_NONE && x->options & option_of(&c->def)) {
            KL_TRY(copy_default(x, c, &def->def));
        }
    }
    return KL_OK;
}

/* ---- constraints and indexes ---- */

/* Copies the CHECK constraints with their names. The copies are valid, because the new table is empty. */
static enum kl_rc copy_checks(struct copy *x, struct kl_table_def *ret) {
    const struct kl_table *t = x->source;
    struct kl_check_def *checks = KL_ARENA_ARRAY(x->parser->arena, struct kl_check_def, t->n_checks + 1);
    KL_TRY_ALLOC(checks != NULL, x->parser->err);
    for (size_t i = 0; i < t->n_checks; i++) {
        const struct kl_check *k = &t->checks[i];
        KL_TRY(check_namespace(
            x, (struct kl_definition){.kind = KL_DEFINITION_CHECK, .name = k->name, .text = kl_slice_str(k->expr)}));
        checks[i] = (struct kl_check_def){copy_slice(x, kl_slice_str(k->name)), copy_slice(x, kl_slice_str(k->expr))};
    }
    ret->checks = checks;
    ret->n_checks = t->n_checks;
    return KL_OK;
}

static struct kl_index_declaration copy_declaration(struct copy *x, const struct kl_index *index) {
    struct kl_index_declaration d = kl_index_declaration(x->source, index);
    d.predicate = copy_text(x, d.predicate);
    d.with = copy_text(x, d.with);
    for (size_t i = 0; i < d.n_parts; i++) {
        d.parts[i].name = copy_text(x, d.parts[i].name);
        d.parts[i].expr = copy_text(x, d.parts[i].expr);
    }
    return d;
}

/* Copies the indexes without their names, and the INCLUDE clause of the primary key. */
static enum kl_rc copy_indexes(struct copy *x, struct kl_table_def *ret) {
    const struct kl_table *t = x->source;
    struct kl_arena *arena = x->parser->arena;
    struct kl_index_def *defs = KL_ARENA_ARRAY(arena, struct kl_index_def, t->n_indexes + 1);
    struct kl_index_declaration *declared = KL_ARENA_ARRAY(arena, struct kl_index_declaration, t->n_indexes + 1);
    struct kl_slice *names =
        KL_ARENA_ARRAY(arena, struct kl_slice, t->n_indexes * KL_INDEX_COLS_MAX + KL_INDEX_PARTS_MAX);
    KL_TRY_ALLOC(defs != NULL && declared != NULL && names != NULL, x->parser->err);

    for (size_t i = 0; i < t->n_indexes; i++, names += KL_INDEX_COLS_MAX) {
        struct kl_index_def *def = &defs[i];
        *def = kl_index_definition(t, &t->indexes[i], names);
        def->name = KL_SLICE_NONE;
        def->options = copy_slice(x, def->options);
        def->comment = x->options & COMMENTS ? copy_text(x, def->comment) : NULL;
        for (size_t k = 0; k < def->n_cols; k++) {
            names[k] = copy_slice(x, names[k]);
        }
        if (def->declared != NULL) {
            declared[i] = copy_declaration(x, &t->indexes[i]);
            def->declared = &declared[i];
        }
    }
    ret->indexes = defs;
    ret->n_indexes = t->n_indexes;

    const struct kl_index_declaration key = copy_declaration(x, NULL);
    ret->pk_included = kl_index_included(&key, names);
    return KL_OK;
}

enum kl_rc kl_sql__take_like(struct kl_parser *p, struct kl_table_def *ret) {
    struct kl_table_name name;
    struct kl_table *t;
    struct copy x = {.parser = p};
    KL_TRY(kl_sql__take_table(p, &name));
    KL_TRY(take_options(p, &x.options));

    const struct kl_rel_name relation = {.ns = name.ns, .name = name.name, .position = name.position};
    struct kl_session reader = *p->ctx->session;
    struct kl_sql_ctx ctx = *p->ctx;
    ctx.session = &reader;
    if (reader.agent != NULL) { /* an agent has the role of its user only to define tables, not to read others */
        reader.role = KL_MIN(reader.role, KL_ROLE_USER);
    }
    KL_TRY(kl_sql__visible_table(&ctx, &relation, &t, p->err));
    KL_TRY(kl_auth_need_privilege(&reader, t, KL_PRIVILEGE_SELECT, KL_WHOLE_TABLE, p->err));
    if (kl_table_is_sequence(t)) {
        return kl_sql__need_table(p, t, name.position);
    }
    if (t->type == KL_TABLE_SYSTEM) {
        return kl_sql__unavailable(p->err, "LIKE with a system table");
    }

    x.source = t;
    *ret = (struct kl_table_def){0};
    KL_TRY(copy_columns(&x, ret));
    if (x.options & CONSTRAINTS) {
        KL_TRY(copy_checks(&x, ret));
    }
    if (x.options & INDEXES) {
        KL_TRY(copy_indexes(&x, ret));
    }
    return x.is_full ? kl_fail_memory(p->err) : KL_OK;
}
