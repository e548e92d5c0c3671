/* Prints a table or view for SHOW CREATE TABLE .. FOR POSTGRESQL, as statements for PostgreSQL 15. The output has four
 * parts, which `kalam dump --postgres` places before and after the rows. Features that PostgreSQL lacks are noted in
 * SQL comments.
 *
 * A USER table becomes a single table for all users. An additional last column, _user, holds the owner of each row and
 * is the first column of every key and index. The namespace `default` becomes the schema `public`. */
#include "sql/command/show_create.h"
#include "sql/command/parse.h"
#include "catalog/sequence.h"
#include "types/array.h"
#include "catalog/privilege.h"
#include "catalog/index.h"

/* name of the added owner column; it cannot collide, because the name is reserved */
#define OWNER "_user"

static bool has_owners(const struct kl_table *t) { return t->type != KL_TABLE_VIEW && !kl_table_is_shared(t); }

static void put_name(struct kl_buf *out, const char *name) { kl_name_to_sql(kl_slice_str(name), out); }

static void put_schema(struct kl_buf *out, const char *ns) {
    put_name(out, strcmp(ns, "default") == 0 ? "public" : ns);
}

static void put_table(struct kl_buf *out, const char *before, const struct kl_table *t) {
    kl_buf_puts(out, before);
    put_schema(out, t->ns);
    kl_buf_putc(out, '.');
    put_name(out, t->name);
}

static void put_constraint(struct kl_buf *out, const struct kl_table *t, const char *name, const char *kind) {
    put_table(out, "ALTER TABLE ", t);
    kl_buf_puts(out, " ADD CONSTRAINT ");
    put_name(out, name);
    kl_buf_printf(out, " %s", kind);
}

static void put_columns(struct kl_buf *out, const struct kl_table *t, const uint16_t *cols, size_t n, bool with_owner) {
    kl_buf_puts(out, with_owner && has_owners(t) ? " (" OWNER ", " : " (");
    for (size_t i = 0; i < n; i++) {
        kl_buf_puts(out, i ? ", " : "");
        put_name(out, t->cols[cols[i]].name);
    }
    kl_buf_putc(out, ')');
}

/* Copies SQL text, replacing the qualifier `default.` with `public.` and calls of current_user() or current_user_id()
 * with current_user. Appends a newline if the text may end in a line comment. */
static void put_sql(struct kl_buf *out, struct kl_slice sql) {
    struct kl_parser p;
    const char *copied = sql.ptr;
    for (kl_sql__parser_init(&p, NULL, sql, NULL); p.tok.kind != KL_TOK_END && p.tok.kind != KL_TOK_BAD;) {
        struct kl_parser ahead = p;
        const char *replacement = NULL;
        bool is_default = p.tok.kind == KL_TOK_IDENT ? kl_slice_eq_str(kl_sql__tok_body(&p.tok), "default")
                                                     : kl_sql__at_word(&p, "default");
        bool is_user = kl_sql__at_word(&p, "current_user") || kl_sql__at_word(&p, "current_user_id");
        kl_sql__advance(&ahead);
        if (is_default && ahead.tok.punct == '.') {
            replacement = "public.";
        } else if (is_user && kl_sql__take_punct(&ahead, '(') && ahead.tok.punct == ')') {
            replacement = "current_user";
        }
        if (replacement) {
            kl_buf_printf(out, "%.*s%s", (int)(p.tok.text.ptr - copied), copied, replacement);
            copied = ahead.tok.text.ptr + 1;
            p = ahead;
        }
        kl_sql__advance(&p);
    }
    kl_buf_append(out, copied, (size_t)(sql.ptr + sql.len - copied));
    kl_buf_puts(out, memmem(sql.ptr, sql.len, "--", 2) ? "\n" : "");
}

static void put_condition(struct kl_buf *out, const char *before, const char *sql) {
    kl_buf_printf(out, "%s(", before);
    put_sql(out, kl_slice_str(sql));
    kl_buf_putc(out, ')');
}

/* ---- columns ---- */

/* Prints the PostgreSQL type that corresponds to the column's type. */
static void put_type(struct kl_buf *out, const struct kl_column *c) {
    const struct kl_user_type *named = kl_column_user_type(c);
    if (c->type.id == KL_T_ARRAY && c->domain == NULL) {
        put_type(out, &(struct kl_column){.type = kl_type_scalar(c->type)});
        kl_buf_puts(out, "[]");
    } else if (named != NULL) {
        put_schema(out, named->ns);
        kl_buf_putc(out, '.');
        put_name(out, named->name);
    } else if (c->type.id == KL_T_EMBEDDING) {
        kl_buf_printf(out, "real[] /* EMBEDDING(%u); pgvector casts it to vector */", c->type.dim);
    } else if (c->type.id == KL_T_VECTOR) {
        kl_buf_puts(out, "real[] /* VECTOR; pgvector casts it to vector */");
    } else if (c->type.id == KL_T_FILE) {
        kl_buf_puts(out, "jsonb /* FILE: its reference, without its content */");
    } else if (c->type.id == KL_T_TEXT || c->type.id == KL_T_JSON || c->type.id == KL_T_DECIMAL ||
               c->type.id == KL_T_INTERVAL) {
        kl_column_type_text(c->type, out);
    } else {
        kl_buf_puts(out, kl_pg_types[kl_pg_type_id(c->type)].name);
        kl_buf_printf(out, c->type.modifier > 0 ? "(%u)" : "", kl_type_seconds_digits(c->type));
    }
}

void kl_sql_print_postgres_type(struct kl_type t, struct kl_buf *out) { put_type(out, &(struct kl_column){.type = t}); }

static bool is_identity(const struct kl_column *c) {
    return c->def.kind == KL_DEFAULT_SEQUENCE ||
           (c->def.kind == KL_DEFAULT_SNOWFLAKE && c->type.id == KL_T_BIGINT && !c->nullable);
}

static void put_sequence_options(struct kl_buf *out, const struct kl_column *c) {
    const struct kl_sequence *s = &c->def.sequence;
    kl_buf_printf(out, "START WITH %lld INCREMENT BY %lld MINVALUE %lld MAXVALUE %lld", (long long)s->start,
        (long long)s->step, (long long)s->min, (long long)kl_sequence_max(s, c->type));
}

static void put_identity(struct kl_buf *out, const struct kl_column *c) {
    const struct kl_sequence *s = &c->def.sequence;
    if (c->def.kind != KL_DEFAULT_SEQUENCE) {
        kl_buf_puts(out, " GENERATED BY DEFAULT AS IDENTITY /* was SNOWFLAKE_ID() */");
        return;
    }
    kl_buf_printf(out, " GENERATED %s AS IDENTITY (", s->kind == KL_SEQUENCE_ALWAYS ? "ALWAYS" : "BY DEFAULT");
    put_sequence_options(out, c);
    kl_buf_putc(out, ')');
}

/* Prints the sequence and the default of a nullable serial column, which cannot become an identity column. */
static void put_owned_sequence(struct kl_buf *out, const struct kl_table *t, const struct kl_column *c) {
    struct kl_buf name = {0};
    put_schema(&name, t->ns);
    kl_buf_putc(&name, '.');
    put_name(&name, c->def.value.s);

    kl_buf_printf(out, "CREATE SEQUENCE %.*s ", KL_FMT(kl_buf_view(&name)));
    put_sequence_options(out, c);
    put_table(out, " OWNED BY ", t);
    kl_buf_putc(out, '.');
    put_name(out, c->name);

    put_table(out, ";\nALTER TABLE ", t);
    kl_buf_puts(out, " ALTER COLUMN ");
    put_name(out, c->name);
    kl_buf_puts(out, " SET DEFAULT nextval(");
    kl_text_to_sql(kl_buf_view(&name), out);
    kl_buf_puts(out, ");\n");
    kl_buf_deinit(&name);
}

static void put_literal(struct kl_buf *out, const struct kl_val *v) {
    struct kl_buf text = {0};
    kl_val_to_text(v, &text);
    if (kl_type_is_vector(v->type) && text.len > 1) {
        text.data[0] = '{';
        text.data[text.len - 1] = '}';
    }
    kl_text_to_sql(kl_buf_view(&text), out);
    kl_buf_deinit(&text);
}

/* Prints the column's identity or DEFAULT clause. Defaults that are arbitrary expressions are printed by
 * put_expressions instead. */
static void put_default(struct kl_buf *out, const struct kl_table *t, const struct kl_column *c) {
    enum kl_default_kind kind = c->def.kind;
    if (is_identity(c) && !c->nullable) {
        put_identity(out, c);
    } else if (kind == KL_DEFAULT_LITERAL && !c->def.value.null) {
        kl_buf_puts(out, " DEFAULT ");
        put_literal(out, &c->def.value);
    } else if (kind == KL_DEFAULT_GENERATED) {
        kl_buf_putc(out, ' ');
        kl_default_text(&c->def, out);
    } else if (kind == KL_DEFAULT_NEXTVAL) {
        struct kl_buf name = {0};
        put_table(&name, "", &(struct kl_table){.ns = t->ns, .name = kl_default_sequence_name(&c->def).ptr});
        kl_buf_puts(out, " DEFAULT nextval(");
        kl_text_to_sql(kl_buf_view(&name), out);
        kl_buf_putc(out, ')');
        kl_buf_deinit(&name);
    } else if (kind == KL_DEFAULT_NOW) {
        kl_buf_puts(out, c->type.id == KL_T_DATETIME ? " DEFAULT now()" : " DEFAULT (now() AT TIME ZONE 'UTC')");
    } else if (kind == KL_DEFAULT_CURRENT_USER) {
        kl_buf_puts(out, " DEFAULT current_user");
    } else if (kind == KL_DEFAULT_UUID_V7 || kind == KL_DEFAULT_ULID || kind == KL_DEFAULT_SNOWFLAKE) {
        kl_buf_puts(out, c->type.id == KL_T_BIGINT ? " /* was " : " DEFAULT gen_random_uuid() /* was ");
        kl_default_text(&c->def, out);
        kl_buf_puts(out, " */");
    }
}

/* ---- the table ---- */

/* Appends SQL comments about the table's properties that PostgreSQL cannot represent. */
static void put_remarks(struct kl_buf *out, const struct kl_table *t) {
    if (t->type == KL_TABLE_STREAM) {
        kl_buf_printf(out,
            "-- This was a STREAM table, and its rows are omitted. Rows expired after %u seconds; here they do not "
            "expire.\n",
            t->options.ttl_seconds);
    }
    if (has_owners(t)) {
        kl_buf_puts(out, "-- Each user had private rows: " OWNER " holds the owner of each row.\n");
    }
    if (t->type == KL_TABLE_SHARED && t->options.access != KL_ACCESS_PRIVATE) {
        kl_buf_printf(out, "-- Its access level was %s: see GRANT.\n", kl_access_name(t->options.access));
    }
    if (t->options.owner_column != 0) {
        kl_buf_puts(out, "-- It had an OWNER_COLUMN: PostgreSQL does not erase a user's rows automatically.\n");
    }
}

/* Prints the statements that must precede the table's rows. */
static void put_definition(struct kl_buf *out, const struct kl_table *t) {
    put_remarks(out, t);
    put_table(out, "CREATE TABLE ", t);
    for (size_t i = 0; i < t->n_cols; i++) {
        kl_buf_puts(out, i ? ",\n  " : " (\n  ");
        put_name(out, t->cols[i].name);
        kl_buf_putc(out, ' ');
        put_type(out, &t->cols[i]);
        kl_buf_puts(out, t->cols[i].nullable ? "" : " NOT NULL");
        put_default(out, t, &t->cols[i]);
    }
    kl_buf_puts(out, has_owners(t) ? ",\n  " OWNER " text NOT NULL DEFAULT current_user\n);\n" : "\n);\n");

    for (const struct kl_column *c = t->cols; c < t->cols + t->n_cols; c++) {
        if (c->def.kind == KL_DEFAULT_SEQUENCE && c->nullable) {
            put_owned_sequence(out, t, c);
        }
    }
}

/* Prints a setval() call that makes the column's sequence, which all users now share, continue after the highest
 * existing ID. */
static void put_setval(struct kl_buf *out, const struct kl_table *t, const struct kl_column *c) {
    struct kl_buf name = {0};
    put_table(&name, "", t);
    kl_buf_puts(out, "SELECT setval(pg_get_serial_sequence(");
    kl_text_to_sql(kl_buf_view(&name), out);
    kl_buf_puts(out, ", ");
    kl_text_to_sql(kl_slice_str(c->name), out);
    kl_buf_puts(out, "), max(");
    put_name(out, c->name);
    put_table(out, ")) FROM ", t);
    kl_buf_puts(out, " WHERE ");
    put_name(out, c->name);
    bool is_sequence = c->def.kind == KL_DEFAULT_SEQUENCE;
    kl_buf_printf(out, " BETWEEN %lld AND %lld;\n", is_sequence ? (long long)c->def.sequence.min : 1,
        (long long)(is_sequence ? kl_sequence_max(&c->def.sequence, c->type) : INT64_MAX));
    kl_buf_deinit(&name);
}

static void put_quoted(const char *name, struct kl_buf *out) {
    if (strcmp(name, OWNER) == 0) {
        kl_buf_puts(out, OWNER);
    } else {
        put_name(out, name);
    }
}

/* Prints the clauses of a declared index or of a constraint, which is the primary key if x is NULL. The key of a B-tree
 * starts with the owner of the row, if rows have one. */
static void put_declaration(struct kl_buf *out, const struct kl_table *t, const struct kl_index *x) {
    struct kl_index_declaration d = kl_index_declaration(t, x);
    if (has_owners(t) && d.method == KL_USING_BTREE) {
        d.n_parts = KL_MIN(d.n_parts + 1, (size_t)KL_INDEX_PARTS_MAX);
        d.n_keys++;
        memmove(d.parts + 1, d.parts, (d.n_parts - 1) * sizeof(*d.parts));
        d.parts[0] = (struct kl_index_part){.name = OWNER};
    }
    if (x == NULL || x->constraint) {
        kl_index_print_constraint(&d, put_quoted, out);
    } else {
        kl_index_print(&d, true, "", put_quoted, out);
    }
}

/* Returns true if PostgreSQL may lack a function or operator class that the index needs. */
static bool may_be_unportable(const struct kl_index *x) {
    return x->method == KL_INDEX_TEXT || x->method == KL_INDEX_NONE || kl_index_is_computed(x);
}

/* Prints the statement that creates an index or UNIQUE constraint. A text index becomes a GIN index, and a vector index
 * only an SQL comment. */
static void put_index(struct kl_buf *out, const struct kl_table *t, const struct kl_index *x) {
    if (x->method == KL_INDEX_HNSW) {
        kl_buf_printf(out, "-- Vector index %s (%s) needs pgvector.\n", x->name, x->options);
        return;
    }
    if (x->constraint) {
        put_constraint(out, t, x->name, "UNIQUE");
    } else {
        kl_buf_puts(out, x->unique ? "CREATE UNIQUE INDEX " : "CREATE INDEX ");
        put_name(out, x->name);
        put_table(out, " ON ", t);
    }
    if (x->declared) {
        put_declaration(out, t, x);
    } else if (x->method == KL_INDEX_TEXT) {
        kl_buf_printf(out, " USING gin (to_tsvector('%s', ", x->options);
        put_name(out, t->cols[x->cols[0]].name);
        kl_buf_puts(out, "))");
    } else {
        put_columns(out, t, x->cols, x->n_cols, true);
    }
    if (x->comment) {
        put_table(out, ";\nCOMMENT ON INDEX ", &(struct kl_table){.ns = t->ns, .name = x->name});
        kl_buf_puts(out, " IS ");
        kl_text_to_sql(kl_slice_str(x->comment), out);
    }
    kl_buf_puts(out, ";\n");
}

/* Prints a COMMENT ON statement for the relation and for each of its columns that has a comment. */
static void put_comments(struct kl_buf *out, const struct kl_table *t) {
    for (size_t i = 0; i <= t->n_cols; i++) {
        const char *comment = i == 0 ? t->comment : t->cols[i - 1].comment;
        if (!comment) {
            continue;
        }
        if (i == 0) {
            put_table(out, t->type == KL_TABLE_VIEW ? "COMMENT ON VIEW " : "COMMENT ON TABLE ", t);
        } else {
            put_table(out, "COMMENT ON COLUMN ", t);
            kl_buf_putc(out, '.');
            put_name(out, t->cols[i - 1].name);
        }
        kl_buf_puts(out, " IS ");
        kl_text_to_sql(kl_slice_str(comment), out);
        kl_buf_puts(out, ";\n");
    }
}

/* Prints the statements to run after the rows are loaded: the primary key, indexes on plain columns, sequence
 * positions, row-level security and comments. */
static void put_keys(struct kl_buf *out, const struct kl_table *t) {
    if (t->n_pk > 0) {
        put_constraint(out, t, t->pk_name, "PRIMARY KEY");
        put_declaration(out, t, NULL);
        kl_buf_puts(out, ";\n");
    }
    for (size_t i = 0; i < t->n_indexes; i++) {
        if (!may_be_unportable(&t->indexes[i])) {
            put_index(out, t, &t->indexes[i]);
        }
    }
    for (size_t i = 0; i < t->n_cols; i++) {
        if (is_identity(&t->cols[i])) {
            put_setval(out, t, &t->cols[i]);
        }
    }
    if (has_owners(t) || kl_table_has_row_security(t) || t->options.row_security == KL_ROW_SECURITY_DISABLED) {
        put_table(out, "ALTER TABLE ", t);
        kl_buf_puts(out, " ENABLE ROW LEVEL SECURITY;\n");
    }
    if (t->options.force_row_security) {
        put_table(out, "ALTER TABLE ", t);
        kl_buf_puts(out, " FORCE ROW LEVEL SECURITY;\n");
    }
    if (has_owners(t)) {
        put_table(out, "CREATE POLICY own_rows ON ", t);
        kl_buf_puts(out, " USING (" OWNER " = current_user);\n");
    }
    put_comments(out, t);
}

/* ---- foreign keys ---- */

static bool sets_columns(enum kl_key_action a) { return a == KL_KEY_SET_NULL || a == KL_KEY_SET_DEFAULT; }

/* Prints a foreign key. For a USER table, the added _user column is part of the key and must not be changed by SET NULL
 * or SET DEFAULT. PostgreSQL can restrict those actions to certain columns only for ON DELETE, so such an ON UPDATE
 * action is printed as an SQL comment. */
static void put_foreign_key(struct kl_buf *out, const struct kl_reference *r) {
    const struct kl_key_rules *rules = &r->key->rules;
    bool owned = has_owners(r->child), keeps_update = !owned || !sets_columns(rules->on_update);
    put_constraint(out, r->child, r->key->name, "FOREIGN KEY");
    put_columns(out, r->child, r->cols, r->key->n_cols, true);
    put_table(out, " REFERENCES ", r->parent);
    put_columns(out, r->parent, r->parent_cols, r->key->n_cols, true);
    if (rules->match_full) {
        kl_buf_puts(out, owned ? " /* was MATCH FULL */" : " MATCH FULL");
    }
    kl_buf_printf(
        out, keeps_update ? " ON UPDATE %s" : " /* was ON UPDATE %s */", kl_key_action_name(rules->on_update));
    kl_buf_printf(out, " ON DELETE %s", kl_key_action_name(rules->on_delete));
    if (rules->n_set > 0) {
        put_columns(out, r->child, r->set_cols, rules->n_set, false);
    } else if (owned && sets_columns(rules->on_delete)) {
        put_columns(out, r->child, r->cols, r->key->n_cols, false);
    }
    kl_buf_printf(out, "%s%s%s;\n", rules->deferrable ? " DEFERRABLE" : "",
        rules->initially_deferred ? " INITIALLY DEFERRED" : "", rules->not_valid ? " NOT VALID" : "");
}

/* ---- Definitions that contain expressions ---- */

static void put_policy(struct kl_buf *out, const struct kl_table *t, const struct kl_policy *p) {
    kl_buf_puts(out, "CREATE POLICY ");
    put_name(out, p->name);
    put_table(out, " ON ", t);
    kl_buf_printf(out, "%s FOR %s TO ", p->restrictive ? " AS RESTRICTIVE" : "", kl_policy_command_name(p->commands));
    kl_policy_roles_text(p->roles, ", ", out);
    if (p->using[0] != '\0') {
        put_condition(out, " USING ", p->using);
    }
    if (p->check[0] != '\0') {
        put_condition(out, " WITH CHECK ", p->check);
    }
    kl_buf_puts(out, ";\n");
}

/* Returns true if a select list in the query contains *. In PostgreSQL the * expands to more columns, so an explicit
 * list of the view's column names would be misaligned. If the view was created with such a list, its stars have already
 * been expanded. */
static bool has_star(const char *sql) {
    struct kl_parser p;
    kl_sql__parser_init(&p, NULL, kl_slice_str(sql), NULL);
    while (p.tok.kind != KL_TOK_END && p.tok.kind != KL_TOK_BAD) {
        if (!kl_sql__take_op(&p, "*")) {
            kl_sql__advance(&p);
        } else if (p.tok.punct == ',' || kl_sql__at_word(&p, "from")) {
            return true;
        }
    }
    return false;
}

static void put_view(struct kl_buf *out, const struct kl_table *t) {
    bool named = !has_star(t->view_sql);
    put_table(out, "CREATE VIEW ", t);
    for (size_t i = 0; named && i < t->n_cols; i++) {
        kl_buf_puts(out, i ? ", " : " (");
        put_name(out, t->cols[i].name);
    }
    kl_buf_printf(out, "%s WITH (security_invoker = true) AS ", named ? ")" : "");
    put_sql(out, kl_slice_str(t->view_sql));
    kl_buf_puts(out, ";\n");
    put_comments(out, t);
}

/* Prints the parts of a table that contain expressions: expression defaults, CHECK constraints, other indexes and
 * policies. */
static void put_expressions(struct kl_buf *out, const struct kl_table *t) {
    for (size_t i = 0; i < t->n_cols; i++) {
        if (t->cols[i].def.kind == KL_DEFAULT_EXPR) {
            put_table(out, "ALTER TABLE ", t);
            kl_buf_puts(out, " ALTER ");
            put_name(out, t->cols[i].name);
            put_condition(out, " SET DEFAULT ", t->cols[i].def.value.s);
            kl_buf_puts(out, ";\n");
        }
    }
    for (size_t i = 0; i < t->n_checks; i++) {
        put_constraint(out, t, t->checks[i].name, "CHECK");
        put_condition(out, " ", t->checks[i].expr);
        kl_buf_puts(out, t->checks[i].not_valid ? " NOT VALID;\n" : ";\n");
    }
    for (size_t i = 0; i < t->n_indexes; i++) {
        if (may_be_unportable(&t->indexes[i])) {
            put_index(out, t, &t->indexes[i]);
        }
    }
    if (t->n_policies > 0 && !kl_table_has_row_security(t)) {
        kl_buf_printf(out, "-- Table %s was not accessible to users, so its %zu policies are omitted.\n",
            t->qualified.ptr, t->n_policies);
        return;
    }
    for (size_t i = 0; i < t->n_policies; i++) {
        put_policy(out, t, &t->policies[i]);
    }
}

/* Appends only restrictions, because in PostgreSQL a grant would expose a table without row-level security. */
static void put_privileges(struct kl_buf *out, const struct kl_table *t) {
    struct kl_buf name = {0};
    put_table(&name, "", t);
    kl_table_privileges_text(t, kl_buf_view(&name), true, out);
    out->failed |= name.failed;
    kl_buf_deinit(&name);
}

void kl_sql__print_for_postgres(const struct kl_cat *cat, struct kl_table *t, struct kl_buf parts[KL_POSTGRES_PARTS]) {
    struct kl_buf late = {0};
    struct kl_reference r;
    if (t->type != KL_TABLE_VIEW) {
        put_definition(&parts[0], t);
        put_keys(&parts[1], t);
    }
    for (size_t i = 0; i < t->n_foreign_keys; i++) {
        if (kl_cat_reference(cat, t, &t->foreign_keys[i], &r, NULL) == KL_OK) {
            put_foreign_key(&parts[2], &r);
        }
    }
    if (t->type == KL_TABLE_VIEW) {
        put_view(&late, t);
    } else {
        put_expressions(&late, t);
    }
    if (late.len > 0 || kl_table_has_revoked(t)) {
        kl_buf_puts(&parts[3], "SET search_path = ");
        put_schema(&parts[3], t->type == KL_TABLE_VIEW ? t->view_ns : t->ns);
        put_privileges(&parts[3], t);
        kl_buf_printf(&parts[3], ";\n%.*s", KL_FMT(kl_buf_view(&late)));
    }
    parts[3].failed |= late.failed;
    kl_buf_deinit(&late);
}
