/* Prints definitions, also for SHOW CREATE TABLE. The default settings of a table are omitted. */
#include "sql/command/show_create.h"
#include "catalog/account_table.h"
#include "catalog/allow_list.h"
#include "catalog/index.h"
#include "catalog/privilege.h"
#include "catalog/retain/retain.h"
#include "catalog/sequence_privilege.h"
#include "sql/bind/routine/routine.h"
#include "sql/command/parse.h"

static void put_name(struct kl_buf *out, const char *name) { kl_name_print(name, out); }

static void put_table(struct kl_buf *out, const struct kl_table *t) {
    put_name(out, t->ns);
    kl_buf_putc(out, '.');
    put_name(out, t->name);
}

static bool has_options(const struct kl_sequence *s) {
    return s->start != 1 || s->step != 1 || s->min != 1 || s->max != INT64_MAX;
}

static void put_identity(struct kl_buf *out, const struct kl_sequence *s) {
    kl_buf_printf(out, " GENERATED %s AS IDENTITY", s->kind == KL_SEQUENCE_ALWAYS ? "ALWAYS" : "BY DEFAULT");
    if (has_options(s)) {
        kl_buf_printf(out, " (START WITH %lld INCREMENT BY %lld MINVALUE %lld", (long long)s->start, (long long)s->step,
            (long long)s->min);
        kl_buf_printf(out, s->max != INT64_MAX ? " MAXVALUE %lld)" : ")", (long long)s->max);
    }
}

static bool has_inline_key(const struct kl_table *t) {
    return t->n_pk == 1 && !t->has_pk_name && t->n_pk_included == 0;
}

/* Prints a column definition: the name, the type, an inline PRIMARY KEY or NOT NULL, and the default or identity. */
static void put_column(struct kl_buf *out, const struct kl_table *t, const struct kl_column *c) {
    kl_buf_puts(out, "\n  ");
    put_name(out, c->name);
    kl_buf_putc(out, ' ');
    const struct kl_sequence *s = c->def.kind == KL_DEFAULT_SEQUENCE ? &c->def.sequence : NULL;
    bool serial = s && s->kind == KL_SEQUENCE_SERIAL;
    if (serial && c->type.id == KL_T_INT) {
        kl_buf_puts(out, "SERIAL");
    } else if (serial) {
        kl_buf_puts(out, c->type.id == KL_T_BIGINT ? "BIGSERIAL" : "SMALLSERIAL");
    } else if (c->domain != NULL) {
        put_name(out, c->domain->ns);
        kl_buf_putc(out, '.');
        put_name(out, c->domain->name);
    } else {
        kl_column_type_text(c->type, out);
    }
    if (c->pk_pos > 0 && has_inline_key(t)) {
        kl_buf_puts(out, " PRIMARY KEY");
    } else if (!c->nullable && c->pk_pos == 0) {
        kl_buf_puts(out, " NOT NULL");
    }
    if (s && !serial) {
        put_identity(out, s);
    } else if (!s && c->def.kind != KL_DEFAULT_NONE) {
        kl_buf_puts(out, c->def.kind == KL_DEFAULT_GENERATED ? " " : " DEFAULT ");
        kl_default_text(&c->def, out);
    }
}

static void put_alter_column(struct kl_buf *out, const struct kl_table *t, const struct kl_column *c) {
    kl_buf_puts(out, ";\nALTER TABLE ");
    put_table(out, t);
    kl_buf_puts(out, " ALTER COLUMN ");
    put_name(out, c->name);
}

/* Prints the statements for those properties of serial columns that CREATE TABLE cannot express. */
static void put_serial_changes(struct kl_buf *out, const struct kl_table *t) {
    for (const struct kl_column *c = t->cols; c < t->cols + t->n_cols; c++) {
        const struct kl_sequence *s = &c->def.sequence;
        if (c->def.kind == KL_DEFAULT_SEQUENCE && s->name != NULL) {
            put_alter_column(out, t, c);
            kl_buf_puts(out, " SET SEQUENCE NAME ");
            put_table(out, &(struct kl_table){.ns = t->ns, .name = s->name});
        }
        if (c->def.kind != KL_DEFAULT_SEQUENCE || s->kind != KL_SEQUENCE_SERIAL) {
            continue;
        }
        if (c->nullable) {
            put_alter_column(out, t, c);
            kl_buf_puts(out, " DROP NOT NULL");
        }
        if (has_options(s)) {
            put_alter_column(out, t, c);
            kl_buf_printf(out, " SET START WITH %lld SET INCREMENT BY %lld SET MINVALUE %lld SET MAXVALUE %lld RESTART",
                (long long)s->start, (long long)s->step, (long long)s->min, (long long)kl_sequence_max(s, c->type));
        }
    }
}

static void put_index_columns(struct kl_buf *out, const struct kl_table *t, const uint16_t *cols, size_t n) {
    kl_buf_puts(out, " (");
    for (size_t i = 0; i < n; i++) {
        kl_buf_puts(out, i ? ", " : "");
        put_name(out, t->cols[cols[i]].name);
    }
    kl_buf_putc(out, ')');
}

static void put_key(struct kl_buf *out, const struct kl_table *t, const struct kl_index *x) {
    const struct kl_index_declaration d = kl_index_declaration(t, x);
    kl_index_print_constraint(&d, kl_name_print, out);
}

/* Prints the table constraints: a composite or named primary key, and UNIQUE constraints. */
static void put_constraints(struct kl_buf *out, const struct kl_table *t) {
    if (t->n_pk > 0 && !has_inline_key(t)) {
        kl_buf_puts(out, ",\n  ");
        if (t->has_pk_name) {
            kl_buf_puts(out, "CONSTRAINT ");
            put_name(out, t->pk_name);
            kl_buf_putc(out, ' ');
        }
        kl_buf_puts(out, "PRIMARY KEY");
        put_key(out, t, NULL);
    }
    for (size_t i = 0; i < t->n_indexes; i++) {
        const struct kl_index *x = &t->indexes[i];
        if (x->constraint) {
            kl_buf_puts(out, ",\n  CONSTRAINT ");
            put_name(out, x->name);
            kl_buf_puts(out, " UNIQUE");
            put_key(out, t, x);
        }
    }
}

static void put_checks(struct kl_buf *out, const struct kl_table *t) {
    for (size_t i = 0; i < t->n_checks; i++) {
        kl_buf_puts(out, ",\n  CONSTRAINT ");
        put_name(out, t->checks[i].name);
        kl_buf_printf(out, " CHECK (%s)%s", t->checks[i].expr, t->checks[i].not_valid ? " NOT VALID" : "");
    }
}

/* Closes the column list and prints the WITH (...) clause with the table's options. */
static void put_options(struct kl_buf *out, const struct kl_table *t) {
    static const char *const types[] = {
        [KL_TABLE_USER] = "USER", [KL_TABLE_SHARED] = "SHARED", [KL_TABLE_STREAM] = "STREAM"};
    static const char *const levels[] = {[KL_ACCESS_PUBLIC] = "PUBLIC",
        [KL_ACCESS_PRIVATE] = "PRIVATE",
        [KL_ACCESS_RESTRICTED] = "RESTRICTED",
        [KL_ACCESS_DBA] = "DBA"};
    const struct kl_table_options *o = &t->options;
    kl_buf_printf(out, "\n) WITH (TYPE = '%s'", types[t->type]);
    if (t->type == KL_TABLE_SHARED) {
        kl_buf_printf(out, ", ACCESS_LEVEL = '%s'", levels[o->access]);
    }
    if (o->owner_column != 0) {
        kl_buf_puts(out, ", OWNER_COLUMN = ");
        kl_text_to_sql(kl_slice_str(t->cols[kl_table_owner_col(t)].name), out);
        kl_buf_printf(out, ", ON_ERASE = '%s'", kl_on_erase_name(o->on_erase));
    }
    if (t->type == KL_TABLE_STREAM) {
        kl_buf_printf(out, "%s, TTL_SECONDS = %u", o->shared_scope ? ", SCOPE = 'SHARED'" : "", o->ttl_seconds);
        if (o->max_buffer > 0) {
            kl_buf_printf(out, ", MAX_BUFFER = %u", o->max_buffer);
        }
    } else if (o->deleted_retention_hours > 0) {
        kl_buf_printf(out, ", DELETED_RETENTION_HOURS = %u", o->deleted_retention_hours);
    }
    if (o->purge_days > 0) {
        kl_buf_puts(out, ", PURGE_WITHIN = ");
        kl_history_text(o->purge_days * 86400, out);
    }
    if (o->history_seconds > 0) {
        kl_buf_puts(out, ", HISTORY = ");
        kl_history_text(o->history_seconds, out);
    }
    if (o->ignores_history) {
        kl_buf_puts(out, ", HISTORY = 'ignore'");
    }
    if (o->shares_history) {
        kl_buf_puts(out, ", SHARE_HISTORY = TRUE");
    }
    if ((o->flush_rows > 0 && o->flush_rows != KL_FLUSH_NEVER) || o->flush_interval_s > 0) {
        kl_buf_puts(out, ", FLUSH_POLICY = '");
        if (o->flush_rows > 0) {
            kl_buf_printf(out, "rows:%u", o->flush_rows);
        }
        if (o->flush_interval_s > 0) {
            kl_buf_printf(out, "%sinterval:%u", o->flush_rows > 0 ? "," : "", o->flush_interval_s);
        }
        kl_buf_putc(out, '\'');
    }
    if (o->storage_id && strcmp(o->storage_id, "local") != 0) {
        kl_buf_puts(out, ", STORAGE_ID = ");
        kl_text_to_sql(kl_slice_str(o->storage_id), out);
    }
    kl_buf_puts(out, o->use_user_storage ? ", USE_USER_STORAGE = TRUE)" : ")");
}

/* Prints a COMMENT ON statement for the relation and for each of its columns and indexes that has a comment. */
static void put_comments(struct kl_buf *out, const struct kl_table *t) {
    if (t->comment) {
        kl_buf_puts(out, t->type == KL_TABLE_VIEW ? ";\nCOMMENT ON VIEW " : ";\nCOMMENT ON TABLE ");
        put_table(out, t);
        kl_buf_puts(out, " IS ");
        kl_text_to_sql(kl_slice_str(t->comment), out);
    }
    for (size_t i = 0; i < t->n_cols; i++) {
        if (t->cols[i].comment) {
            kl_buf_puts(out, ";\nCOMMENT ON COLUMN ");
            put_table(out, t);
            kl_buf_putc(out, '.');
            put_name(out, t->cols[i].name);
            kl_buf_puts(out, " IS ");
            kl_text_to_sql(kl_slice_str(t->cols[i].comment), out);
        }
    }
    for (size_t i = 0; i < t->n_indexes; i++) {
        if (t->indexes[i].comment) {
            kl_buf_puts(out, ";\nCOMMENT ON INDEX ");
            put_name(out, t->ns);
            kl_buf_putc(out, '.');
            put_name(out, t->indexes[i].name);
            kl_buf_puts(out, " IS ");
            kl_text_to_sql(kl_slice_str(t->indexes[i].comment), out);
        }
    }
}

/* Prints a CREATE INDEX statement for each index that does not belong to a constraint. */
static void put_indexes(struct kl_buf *out, const struct kl_table *t) {
    for (size_t i = 0; i < t->n_indexes; i++) {
        const struct kl_index *x = &t->indexes[i];
        if (!x->constraint) {
            kl_buf_printf(out, ";\nCREATE %sINDEX ", x->unique ? "UNIQUE " : "");
            put_name(out, x->name);
            kl_buf_puts(out, " ON ");
            put_table(out, t);
            if (x->declared) {
                kl_index_print(x->declared, true, "", kl_name_print, out);
                continue;
            }
            if (x->method == KL_INDEX_HNSW) {
                struct kl_buf column = {0};
                put_name(&column, t->cols[x->cols[0]].name);
                kl_sql__print_hnsw(x, kl_buf_view(&column), out);
                kl_buf_deinit(&column);
                continue;
            }
            kl_buf_puts(out, x->method == KL_INDEX_TEXT ? " USING text" : "");
            put_index_columns(out, t, x->cols, x->n_cols);
            if (x->method == KL_INDEX_TEXT) {
                kl_buf_printf(out, " WITH (language = '%s')", x->options);
            }
        }
    }
}

static void put_action(struct kl_buf *out, const char *on, enum kl_key_action a) {
    if (a != KL_KEY_NO_ACTION) {
        kl_buf_printf(out, " ON %s %s", on, kl_key_action_name(a));
    }
}

static void put_disabled(struct kl_buf *out, const struct kl_table *t, bool is_disabled) {
    if (is_disabled) {
        kl_buf_puts(out, ";\nALTER TABLE ");
        put_table(out, t);
        kl_buf_puts(out, " DISABLE TRIGGER ALL");
    }
}

/* Prints foreign keys as separate ALTER TABLE statements, because tables may reference each other. */
static void put_foreign_keys(struct kl_buf *out, const struct kl_cat *cat, const struct kl_table *t) {
    for (size_t i = 0; i < t->n_foreign_keys; i++) {
        const struct kl_foreign_key *key = &t->foreign_keys[i];
        struct kl_reference r;
        if (kl_cat_reference(cat, (struct kl_table *)t, key, &r, NULL) != KL_OK) {
            continue;
        }
        kl_buf_puts(out, ";\nALTER TABLE ");
        put_table(out, t);
        kl_buf_puts(out, " ADD CONSTRAINT ");
        put_name(out, key->name);
        kl_buf_puts(out, " FOREIGN KEY");
        put_index_columns(out, t, r.cols, key->n_cols);
        kl_buf_puts(out, " REFERENCES ");
        put_table(out, r.parent);
        put_index_columns(out, r.parent, r.parent_cols, key->n_cols);
        kl_buf_puts(out, key->rules.match_full ? " MATCH FULL" : "");
        put_action(out, "UPDATE", key->rules.on_update);
        put_action(out, "DELETE", key->rules.on_delete);
        if (key->rules.n_set > 0) {
            put_index_columns(out, t, r.set_cols, key->rules.n_set);
        }
        kl_buf_printf(out, "%s%s%s", key->rules.deferrable ? " DEFERRABLE" : "",
            key->rules.initially_deferred ? " INITIALLY DEFERRED" : "", key->rules.not_valid ? " NOT VALID" : "");
        put_disabled(out, t, key->rules.child_disabled);
        put_disabled(out, r.parent, key->rules.parent_disabled);
    }
}

/* Prints the quotas as a separate statement, so that a dump can load the rows first. */
static void put_quotas(struct kl_buf *out, const struct kl_table *t) {
    const struct kl_table_quotas *q = &t->options.quotas;
    if (kl_quotas_any(q)) {
        kl_buf_puts(out, ";\nALTER TABLE ");
        put_table(out, t);
        kl_buf_putc(out, ' ');
        kl_quotas_text(q, kl_quotas_limit_writes(q), q->bytes > 0, out);
    }
}

/* Prints a statement of its own, because the option needs the table's indexes, privileges and policies. */
static void put_retain(struct kl_buf *out, const struct kl_table *t) {
    if (t->options.retain.seconds > 0) {
        kl_buf_puts(out, ";\nALTER TABLE ");
        put_table(out, t);
        kl_buf_putc(out, ' ');
        kl_retain_text(t->options.retain.seconds, kl_slice_str(t->cols[kl_table_retain_col(t)].name), out);
    }
}

/* Prints the CREATE POLICY statement for one policy. */
static void put_policy(struct kl_buf *out, const struct kl_table *t, const struct kl_policy *p) {
    kl_buf_puts(out, ";\nCREATE POLICY ");
    put_name(out, p->name);
    kl_buf_puts(out, " ON ");
    put_table(out, t);
    kl_buf_printf(out, "%s FOR %s", p->restrictive ? " AS RESTRICTIVE" : "", kl_policy_command_name(p->commands));
    if (p->roles != KL_POLICY_TO_PUBLIC) {
        kl_buf_puts(out, " TO ");
        kl_policy_roles_text(p->roles, ", ", out);
    }
    if (p->using[0] != '\0') {
        kl_buf_printf(out, " USING (%s)", p->using);
    }
    if (p->check[0] != '\0') {
        kl_buf_printf(out, " WITH CHECK (%s)", p->check);
    }
}

/* Prints the row-level security settings and the policies. Restrictive policies come first, so that running only some
 * of the statements never grants more access than running all of them. */
static void put_row_security(struct kl_buf *out, const struct kl_table *t) {
    if (t->options.row_security != KL_ROW_SECURITY_UNSET) {
        kl_buf_puts(out, ";\nALTER TABLE ");
        put_table(out, t);
        kl_buf_printf(
            out, " %s ROW LEVEL SECURITY", t->options.row_security == KL_ROW_SECURITY_ENABLED ? "ENABLE" : "DISABLE");
    }
    for (int restrictive = 1; restrictive >= 0; restrictive--) {
        for (size_t i = 0; i < t->n_policies; i++) {
            if (t->policies[i].restrictive == restrictive) {
                put_policy(out, t, &t->policies[i]);
            }
        }
    }
    if (t->options.force_row_security || t->options.declines_force) {
        /* FORCE ROW LEVEL SECURITY is printed last, because a service account cannot create policies once it is set */
        kl_buf_puts(out, ";\nALTER TABLE ");
        put_table(out, t);
        kl_buf_printf(out, " %s ROW LEVEL SECURITY", t->options.force_row_security ? "FORCE" : "NO FORCE");
    }
}

static void put_privileges(struct kl_buf *out, const struct kl_table *t) {
    struct kl_buf name = {0};
    put_table(&name, t);
    kl_table_privileges_text(t, kl_buf_view(&name), false, out);
    kl_sequence_privileges_text(t, out);
    for (unsigned operation = KL_PRIVILEGE_SELECT; operation <= KL_PRIVILEGE_DELETE; operation <<= 1) {
        if (kl_table_operations(t) & operation) {
            kl_buf_puts(out, ";\n");
            kl_operation_text(t, operation, NULL, t->privileges.returning & operation, out);
        }
    }
    out->failed |= name.failed;
    kl_buf_deinit(&name);
}

static void put_view(struct kl_buf *out, const struct kl_table *t) {
    kl_buf_puts(out, "CREATE VIEW ");
    put_table(out, t);
    kl_buf_puts(out, " (");
    for (size_t i = 0; i < t->n_cols; i++) {
        kl_buf_puts(out, i ? ", " : "");
        put_name(out, t->cols[i].name);
    }
    kl_buf_printf(out, ")%s AS %s", t->options.lacks_invoker ? "" : " WITH (security_invoker = true)", t->view_sql);
}

/* Prints a table with its indexes and comments, or a view with its comments and privileges. */
static void put_relation(struct kl_buf *out, const struct kl_table *t, bool with_checks) {
    if (t->type == KL_TABLE_VIEW) {
        put_view(out, t);
        put_comments(out, t);
        put_privileges(out, t);
        return;
    }
    kl_buf_puts(out, "CREATE TABLE ");
    put_table(out, t);
    kl_buf_puts(out, " (");
    for (size_t i = 0; i < t->n_cols; i++) {
        kl_buf_puts(out, i ? "," : "");
        put_column(out, t, &t->cols[i]);
    }
    put_constraints(out, t);
    if (with_checks) {
        put_checks(out, t);
    }
    put_options(out, t);
    put_serial_changes(out, t);
    put_indexes(out, t);
    put_comments(out, t);
}

void kl_sql_print_relation(const struct kl_table *t, struct kl_buf *out) { put_relation(out, t, false); }

void kl_sql_print_rules(const struct kl_cat *cat, const struct kl_table *t, struct kl_buf *out) {
    put_privileges(out, t);
    put_row_security(out, t);
    put_foreign_keys(out, cat, t);
    put_quotas(out, t);
    put_retain(out, t);
}

void kl_sql__print_create(const struct kl_cat *cat, const struct kl_table *t, struct kl_buf *out) {
    put_relation(out, t, true);
    if (t->type != KL_TABLE_VIEW) {
        kl_sql_print_rules(cat, t, out);
    }
}

/* ---- sequences, functions and triggers ---- */

void kl_sql_print_sequence_options(const struct kl_table *t, struct kl_buf *out) {
    const struct kl_sequence *s = &t->cols[0].def.sequence;
    kl_buf_puts(out, "AS ");
    kl_type_sql_name(t->cols[0].type, out);
    kl_buf_printf(out, " INCREMENT BY %lld MINVALUE %lld MAXVALUE %lld START WITH %lld", (long long)s->step,
        (long long)s->min, (long long)kl_sequence_max(s, t->cols[0].type), (long long)s->start);
}

static void write_name(const char *name, struct kl_buf *out) { kl_name_to_sql(kl_slice_str(name), out); }

void kl_sql_print_function(const struct kl_cat *cat, const char *ns, const struct kl_function *f, struct kl_buf *out) {
    kl_function_text(cat, ns, f, write_name, out);
    kl_function_properties_text(cat, ns, f, write_name, out);
}

void kl_sql_print_trigger(
    const struct kl_cat *cat, const struct kl_table *t, const struct kl_trigger *trigger, struct kl_buf *out) {
    kl_trigger_text(cat, t, trigger, write_name, out);
    if (trigger->is_disabled) {
        kl_buf_puts(out, ";\nALTER TABLE ");
        write_name(kl_cat_schema_name(cat, t->ns), out);
        kl_buf_putc(out, '.');
        write_name(t->name, out);
        kl_buf_puts(out, " DISABLE TRIGGER ");
        write_name(trigger->name, out);
    }
}
