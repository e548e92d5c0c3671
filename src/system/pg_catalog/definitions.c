/* Formats defaults, indexes, constraints and views as SQL. The layout follows PostgreSQL's, because tools parse it with
 * regular expressions. Except for pg_dump, expressions are shown as the user wrote them, whereas PostgreSQL
 * deparses its parse tree. */
#include "catalog/sequence.h"
#include "system/pg_catalog/internal.h"

/* Writes a constant default, with a cast unless its spelling determines the type. */
static void write_literal(const struct kl__pg_catalog *c, const struct kl_column *col, struct kl_buf *out) {
    const struct kl_val *v = &col->def.value;
    if (v->null) { /* it overrides the default of a domain */
        kl_buf_puts(out, "NULL");
        return;
    }
    struct kl_buf text = {0};
    kl_val_to_text(v, &text);
    bool bare = v->type == KL_T_BOOLEAN || (kl_type_is_number(v->type) && text.data[0] >= '0' && text.data[0] <= '9');
    if (bare) {
        kl_buf_slice(out, kl_buf_view(&text));
    } else {
        kl_text_to_sql(kl_buf_view(&text), out);
        kl_buf_puts(out, "::");
        kl__pg_write_type(c, kl__pg_type_of(c, col).type, -1, out);
    }
    out->failed |= text.failed;
    kl_buf_deinit(&text);
}

struct kl_definition kl__pg_definition(
    const struct kl__pg_object *o, enum kl_definition_kind kind, size_t part, const char *text) {
    const struct kl_table *t = o->relation->table;
    bool has_column = kind == KL_DEFINITION_DEFAULT || kind == KL_DEFINITION_GENERATED;
    return (struct kl_definition){.kind = kind,
        .table = t,
        .column = has_column ? o->column : NULL,
        .ns = t->ns,
        .name = o->name,
        .part = part,
        .text = kl_slice_str(text != NULL ? text : "")};
}

void kl__pg_write_regclass(const struct kl__pg_catalog *c, const struct kl__pg_object *o, struct kl_buf *out) {
    struct kl_buf name = {0};
    kl__pg_write_name(c, o, false, &name);
    kl_text_to_sql(kl_buf_view(&name), out);
    kl_buf_puts(out, "::regclass");
    kl_buf_deinit(&name);
}

static void write_nextval(const struct kl__pg_catalog *c, const struct kl__pg_object *sequence, struct kl_buf *out) {
    kl_buf_puts(out, "nextval(");
    kl__pg_write_regclass(c, sequence, out);
    kl_buf_putc(out, ')');
}

void kl__pg_write_default(const struct kl__pg_catalog *c, const struct kl__pg_object *o, struct kl_buf *out) {
    const struct kl_default *d = &o->column->def;
    if (d->kind == KL_DEFAULT_LITERAL) {
        write_literal(c, o->column, out);
    } else if (d->kind == KL_DEFAULT_SEQUENCE) {
        write_nextval(c, kl__pg_by_name(c, KL__PG_CLASS, o->relation->schema, kl_val_slice(&d->value)), out);
    } else if (d->kind == KL_DEFAULT_NEXTVAL) {
        const struct kl__pg_object *visible = kl__pg_by_name(c, KL__PG_CLASS, o->schema, kl_default_sequence_name(d));
        if (visible != NULL) {
            write_nextval(c, visible, out);
        } else {
            kl_default_text(d, out);
        }
    } else if (d->kind == KL_DEFAULT_GENERATED) {
        kl_buf_putc(out, '(');
        kl__pg_write_sql(c, kl__pg_definition(o, KL_DEFINITION_GENERATED, 0, d->value.s), out);
        kl_buf_putc(out, ')');
    } else if (d->kind == KL_DEFAULT_CURRENT_USER) {
        kl_buf_puts(out, "CURRENT_USER");
    } else if (d->kind == KL_DEFAULT_EXPR && c->for_dump) {
        kl_buf_putc(out, '(');
        kl__pg_write_sql(c, kl__pg_definition(o, KL_DEFINITION_DEFAULT, 0, d->value.s), out);
        kl_buf_putc(out, ')');
    } else {
        struct kl_definition call = kl__pg_definition(o, KL_DEFINITION_DEFAULT, 0, NULL);
        struct kl_buf text = {0};
        kl_default_text(d, &text);
        for (size_t i = 0; d->kind != KL_DEFAULT_EXPR && i < text.len; i++) {
            text.data[i] = (char)kl_utf8_lower((unsigned char)text.data[i]);
        }
        call.text = kl_buf_view(&text);
        kl__pg_write_sql(c, call, out);
        out->failed |= text.failed;
        kl_buf_deinit(&text);
    }
}

static void write_columns(const struct kl_table *t, const uint16_t *cols, size_t n, struct kl_buf *out) {
    for (size_t i = 0; i < n; i++) {
        kl_buf_puts(out, i > 0 ? ", " : "");
        kl__pg_write_ident(t->cols[cols[i]].name, out);
    }
}

/* Makes the key of a B-tree start with the owner of the row, if the table gets that column. */
static void add_owner(const struct kl__pg_catalog *c, const struct kl_table *t, struct kl_index_declaration *d) {
    if (kl__pg_adds_owner(c, t) && d->method == KL_USING_BTREE) {
        d->n_parts = KL_MIN(d->n_parts + 1, (size_t)KL_INDEX_PARTS_MAX);
        d->n_keys++;
        memmove(d->parts + 1, d->parts, (d->n_parts - 1) * sizeof(*d->parts));
        d->parts[0] = (struct kl_index_part){.name = "_user"};
    }
}

/* Writes the clauses of a declared index. */
static void write_declaration(
    const struct kl__pg_catalog *c, const struct kl__pg_object *o, bool pretty, struct kl_buf *out) {
    struct kl_index_declaration d = kl_index_declaration(o->table, o->index);
    struct kl_buf texts[KL_INDEX_PARTS_MAX + 1] = {0};
    for (size_t i = 0; i <= d.n_keys; i++) {
        const char **sql = i < d.n_keys ? &d.parts[i].expr : &d.predicate;
        if (*sql != NULL) {
            kl__pg_write_sql(
                c, kl__pg_definition(o, KL_DEFINITION_INDEX, i < d.n_keys ? i : KL_PART_PREDICATE, *sql), &texts[i]);
            kl_buf_putc(&texts[i], '\0');
            out->failed |= texts[i].failed;
            *sql = texts[i].failed ? "" : texts[i].data;
        }
    }

    add_owner(c, o->table, &d);
    kl_index_print(&d, pretty, c->for_dump ? "public." : "", kl__pg_write_ident, out);
    for (size_t i = 0; i < KL_LEN(texts); i++) {
        kl_buf_deinit(&texts[i]);
    }
}

void kl__pg_write_index(
    const struct kl__pg_catalog *c, const struct kl__pg_object *o, bool pretty, struct kl_buf *out) {
    static const char *const metrics[] = {[KL_METRIC_COSINE] = "cosine", [KL_METRIC_L2] = "l2", [KL_METRIC_DOT] = "ip"};
    enum kl_index_method method = o->index != NULL ? o->index->method : KL_INDEX_BTREE;
    kl_buf_puts(out, o->index == NULL || o->index->unique ? "CREATE UNIQUE INDEX " : "CREATE INDEX ");
    kl__pg_write_ident(o->name, out);
    kl_buf_puts(out, " ON ");
    kl__pg_write_name(c, o->relation, !pretty, out);
    if (c->for_dump && method == KL_INDEX_TEXT && kl_index_declaration(o->table, o->index).method == KL_USING_TEXT) {
        kl_buf_printf(out, " USING gin (to_tsvector('%s', ", o->index->options);
        write_columns(o->table, o->cols, o->n_cols, out);
        kl_buf_puts(out, "))");
        return;
    }
    if (o->index == NULL || o->index->declared != NULL) {
        write_declaration(c, o, pretty, out);
        return;
    }
    kl_buf_printf(out, " USING %s (", kl_index_method_name(method));
    kl_buf_puts(out, method == KL_INDEX_BTREE && kl__pg_adds_owner(c, o->table) ? "_user, " : "");
    write_columns(o->table, o->cols, o->n_cols, out);
    if (method == KL_INDEX_HNSW) {
        struct kl_hnsw h = kl_index_hnsw(o->index);
        kl_buf_printf(out, " %svector_%s_ops) WITH (m=%u, ef_construction=%u", c->for_dump ? "public." : "",
            metrics[h.metric], h.m, h.ef);
    } else if (method == KL_INDEX_TEXT) {
        kl_buf_printf(out, ") WITH (language='%s'", o->index->options);
    }
    kl_buf_putc(out, ')');
}

void kl__pg_write_condition(const char *sql, struct kl_buf *out) {
    if (sql[0] != '\0') {
        kl_buf_printf(out, "(%s)", sql);
    }
}

static bool sets_columns(enum kl_key_action a) { return a == KL_KEY_SET_NULL || a == KL_KEY_SET_DEFAULT; }

/* Writes a foreign key, with its actions and options. An added _user is never NULL, and no action may change it.
 * PostgreSQL can restrict only ON DELETE to some columns, so other conflicting clauses become comments. */
static void write_reference(const struct kl__pg_catalog *c, const struct kl__pg_object *o, struct kl_buf *out) {
    const struct kl_key_rules *rules = &o->reference->key->rules;
    bool has_owner = kl__pg_adds_owner(c, o->table) && kl__pg_adds_owner(c, o->reference->parent);
    kl_buf_puts(out, has_owner ? "FOREIGN KEY (_user, " : "FOREIGN KEY (");
    write_columns(o->table, o->cols, o->n_cols, out);
    kl_buf_puts(out, ") REFERENCES ");
    kl__pg_write_name(c, o->partner->relation, false, out);
    kl_buf_puts(out, has_owner ? "(_user, " : "(");
    write_columns(o->reference->parent, o->reference->parent_cols, o->n_cols, out);
    kl_buf_putc(out, ')');

    if (rules->match_full) {
        kl_buf_puts(out, has_owner ? " /* was MATCH FULL */" : " MATCH FULL");
    }
    if (rules->on_update != KL_KEY_NO_ACTION) {
        kl_buf_printf(out, has_owner && sets_columns(rules->on_update) ? " /* was ON UPDATE %s */" : " ON UPDATE %s",
            kl_key_action_name(rules->on_update));
    }
    if (rules->on_delete != KL_KEY_NO_ACTION) {
        kl_buf_printf(out, " ON DELETE %s", kl_key_action_name(rules->on_delete));
    }
    if (rules->n_set > 0 || (has_owner && sets_columns(rules->on_delete))) {
        kl_buf_puts(out, " (");
        write_columns(o->table, rules->n_set > 0 ? o->reference->set_cols : o->cols,
            rules->n_set > 0 ? rules->n_set : o->n_cols, out);
        kl_buf_putc(out, ')');
    }
    kl_buf_puts(out, rules->deferrable ? " DEFERRABLE" : "");
    kl_buf_puts(out, rules->initially_deferred ? " INITIALLY DEFERRED" : "");
    kl_buf_puts(out, rules->not_valid ? " NOT VALID" : "");
}

void kl__pg_write_constraint(
    const struct kl__pg_catalog *c, const struct kl__pg_object *o, bool pretty, struct kl_buf *out) {
    if (o->letter == 'c') {
        kl_buf_puts(out, pretty ? "CHECK (" : "CHECK ((");
        kl__pg_write_sql(c, kl__pg_definition(o, KL_DEFINITION_CHECK, 0, o->check->expr), out);
        kl_buf_puts(out, pretty ? ")" : "))");
        kl_buf_puts(out, o->check->not_valid ? " NOT VALID" : "");
        return;
    }
    if (o->letter != 'f') {
        struct kl_index_declaration d = kl_index_declaration(o->table, o->index);
        add_owner(c, o->table, &d);
        kl_buf_puts(out, o->letter == 'p' ? "PRIMARY KEY" : "UNIQUE");
        kl_index_print_constraint(&d, kl__pg_write_ident, out);
        return;
    }
    write_reference(c, o, out);
}

void kl__pg_write_view(const struct kl__pg_catalog *c, const struct kl_table *view, struct kl_buf *out) {
    kl_buf_putc(out, ' ');
    if (c->for_dump) {
        kl__pg_write_portable_view(c, view, out);
    } else {
        kl_buf_puts(out, view->view_sql);
    }
    kl_buf_putc(out, ';');
}
