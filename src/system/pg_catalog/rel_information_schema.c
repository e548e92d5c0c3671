/* Fills information_schema with the columns and values that PostgreSQL uses. */
#include "system/pg_catalog/internal.h"

/* the octet length that PostgreSQL reports for a string type without a declared length */
#define TEXT_BYTES_MAX 1073741824

static const char *yes_or_no(bool yes) { return yes ? "YES" : "NO"; }

static void set_table(struct kl__pg_rows *r, const struct kl__pg_object *table) {
    SET(r, COL(table_catalog, r->catalog->database), COL(table_schema, table->schema->name),
        COL(table_name, table->name));
}

static void table_row(struct kl__pg_rows *r, const struct kl__pg_object *table) {
    kl__pg_new_row(r);
    set_table(r, table);
}

static void constraint_row(struct kl__pg_rows *r, const struct kl__pg_object *o) {
    ROW(r, COL(constraint_catalog, r->catalog->database), COL(constraint_schema, o->schema->name),
        COL(constraint_name, o->name));
}

static enum kl_rc fill_catalog_name(struct kl__pg_rows *r, struct kl_err *err) {
    ROW(r, COL(catalog_name, r->catalog->database));
    return KL_OK;
}

static enum kl_rc fill_schemata(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_SCHEMA) {
        ROW(r, COL(catalog_name, r->catalog->database), COL(schema_name, o->name), COL(schema_owner, KL__PG_OWNER));
    }
    return KL_OK;
}

/* Fills information_schema.tables. */
static enum kl_rc fill_tables(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_CLASS) {
        if (kl__pg_is_table(o)) {
            const char *type = "BASE TABLE";
            if (o->letter == 'v') {
                type = "VIEW";
            } else if (o->schema == r->catalog->temporary) {
                type = "LOCAL TEMPORARY";
            }
            table_row(r, o);
            SET(r, COL(table_type, type),
                COL(is_insertable_into, yes_or_no(o->letter == 'r' && kl__pg_is_user_defined(o))), COL(is_typed, "NO"));
        }
    }
    return KL_OK;
}

static enum kl_rc fill_views(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_CLASS) {
        if (o->letter != 'v') {
            continue;
        }
        if (o->table->type == KL_TABLE_VIEW && kl__pg_sees_views(r->catalog)) {
            kl__pg_write_view(r->catalog, o->table, &r->text);
        }
        table_row(r, o);
        SET(r, COL(view_definition, kl__pg_take_text(r)), COL(check_option, "NONE"), COL(is_updatable, "NO"),
            COL(is_insertable_into, "NO"), COL(is_trigger_updatable, "NO"), COL(is_trigger_deletable, "NO"),
            COL(is_trigger_insertable_into, "NO"));
    }
    return KL_OK;
}

/* ---- columns ---- */

/* Sets the precision and the fields of an interval column that has a modifier. */
static void set_interval_type(struct kl__pg_rows *r, int32_t pg_modifier) {
    struct kl_type type = KL_TYPE(INTERVAL);
    KL_MUST(kl_interval_modifier_from_pg(pg_modifier, &type.modifier));
    SET(r, COL(datetime_precision, (int32_t)kl_type_seconds_digits(type)));
    if (type.modifier > KL_SECONDS_MODIFIER_MASK) {
        struct kl_buf text = kl_buf_on((char[32]){0}, 32);
        kl_interval_modifier_text(type.modifier, true, &text);
        kl_buf_slice(&r->text, kl_slice_trim(kl_buf_view(&text)));
        SET(r, COL(interval_type, kl__pg_take_text(r)));
    }
}

/* Sets the precision, scale and length columns of the last row for a built-in type. */
static void set_precision(struct kl__pg_rows *r, struct kl__pg_column_type t) {
    const struct kl_pg_type *info = &kl_pg_types[t.type->builtin];
    uint8_t id = t.type->builtin;
    if (id == KL_PG_INT2 || id == KL_PG_INT4 || id == KL_PG_INT8) {
        SET(r, COL(numeric_precision, info->len * 8), COL(numeric_precision_radix, 2), COL(numeric_scale, 0));
    } else if (id == KL_PG_FLOAT4 || id == KL_PG_FLOAT8) {
        SET(r, COL(numeric_precision, id == KL_PG_FLOAT4 ? 24 : 53), COL(numeric_precision_radix, 2));
    } else if (id == KL_PG_NUMERIC && t.modifier >= 0) {
        SET(r, COL(numeric_precision, (t.modifier - KL__PG_HEADER) >> 16), COL(numeric_precision_radix, 10),
            COL(numeric_scale, (t.modifier - KL__PG_HEADER) & 0xffff));
    } else if (id == KL_PG_NUMERIC) {
        SET(r, COL(numeric_precision_radix, 10));
    } else if (id == KL_PG_INTERVAL && t.modifier >= 0) {
        set_interval_type(r, t.modifier);
    } else if (info->category == 'D' || info->category == 'T') {
        int32_t digits = t.modifier >= 0 ? t.modifier : 6;
        SET(r, COL(datetime_precision, id == KL_PG_DATE ? 0 : digits));
    } else if (info->category == 'S' && t.modifier >= 0) {
        SET(r, COL(character_maximum_length, t.modifier - KL__PG_HEADER),
            COL(character_octet_length, (t.modifier - KL__PG_HEADER) * 4));
    } else if (info->category == 'S' && id != KL_PG_NAME) {
        SET(r, COL(character_octet_length, TEXT_BYTES_MAX));
    }
}

static void set_type(struct kl__pg_rows *r, struct kl__pg_column_type t) {
    if (t.type->element != NULL || kl__pg_is_user_defined(t.type) || t.type->builtin == KL_PG_VECTOR) {
        kl_buf_puts(&r->text, t.type->element != NULL ? "ARRAY" : "USER-DEFINED");
    } else {
        set_precision(r, t);
        kl__pg_write_type(r->catalog, t.type, -1, &r->text);
    }
    SET(r, COL(data_type, kl__pg_take_text(r)), COL(udt_catalog, r->catalog->database),
        COL(udt_schema, t.type->schema->name), COL(udt_name, t.type->name));
}

static struct kl_val digits_of(struct kl__pg_rows *r, int64_t i) {
    kl_buf_i64(&r->text, i);
    return kl__pg_take_text(r);
}

/* Appends the row of information_schema.columns for one column. */
static void column_row(struct kl__pg_rows *r, const struct kl__pg_object *table, const struct kl_column *col) {
    int attnum = kl_pg_attnum(table->table, col);
    table_row(r, table);
    if (kl__pg_has_default(col)) {
        kl__pg_write_default(r->catalog, &(struct kl__pg_object){.relation = table, .column = col}, &r->text);
    }
    bool is_generated = col->def.kind == KL_DEFAULT_GENERATED;
    if (is_generated) {
        SET(r, COL(generation_expression, kl__pg_take_text(r)));
    }
    SET(r, COL(column_name, col->name), COL(ordinal_position, attnum), COL(column_default, kl__pg_take_text(r)),
        COL(is_nullable,
            yes_or_no(table->letter == 'v' ||
                      (col->nullable && col->pk_pos == 0 && (col->domain == NULL || !col->domain->domain->not_null)))));
    set_type(r, kl__pg_type_of(r->catalog, col));
    if (col->domain != NULL) {
        SET(r, COL(domain_catalog, r->catalog->database),
            COL(domain_schema, kl_cat_schema_name(r->catalog->cat, col->domain->ns)),
            COL(domain_name, col->domain->name));
    }
    SET(r, COL(dtd_identifier, digits_of(r, attnum)), COL(is_self_referencing, "NO"), COL(is_identity, "NO"),
        COL(identity_cycle, "NO"), COL(is_generated, is_generated ? "ALWAYS" : "NEVER"),
        COL(is_updatable, yes_or_no(table->letter == 'r' && kl__pg_is_user_defined(table))));
    if (kl__pg_is_identity(col)) {
        const struct kl_sequence *s = &col->def.sequence;
        SET(r, COL(is_identity, "YES"),
            COL(identity_generation, s->kind == KL_SEQUENCE_ALWAYS ? "ALWAYS" : "BY DEFAULT"),
            COL(identity_start, digits_of(r, s->start)), COL(identity_increment, digits_of(r, s->step)),
            COL(identity_maximum, digits_of(r, kl_sequence_max(s, col->type))),
            COL(identity_minimum, digits_of(r, s->min)));
    }
}

static enum kl_rc fill_columns(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_CLASS) {
        for (size_t i = 0; kl__pg_is_table(o) && i < o->table->n_cols; i++) {
            column_row(r, o, &o->table->cols[i]);
        }
    }
    return KL_OK;
}

static enum kl_rc fill_domains(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_TYPE) {
        if (o->letter == 'd') {
            ROW(r, COL(domain_catalog, r->catalog->database), COL(domain_schema, o->schema->name),
                COL(domain_name, o->name), COL(dtd_identifier, "1"),
                COL(domain_default, o->domain->default_sql[0] != '\0' ? o->domain->default_sql : NULL));
            set_type(r, kl__pg_base_of(r->catalog, o));
        }
    }
    return KL_OK;
}

static enum kl_rc fill_domain_constraints(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_DOMAIN_CHECK) {
        constraint_row(r, o);
        SET(r, COL(domain_catalog, r->catalog->database), COL(domain_schema, o->schema->name),
            COL(domain_name, o->partner->name), COL(is_deferrable, "NO"), COL(initially_deferred, "NO"));
    }
    return KL_OK;
}

/* Fills information_schema.sequences. The sequences of identity columns are not listed. */
static enum kl_rc fill_sequences(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_CLASS) {
        if (o->letter != 'S' || kl__pg_is_identity(o->column)) {
            continue;
        }
        const struct kl_sequence *s = &o->column->def.sequence;
        struct kl__pg_column_type t = kl__pg_type_of(r->catalog, o->column);
        kl__pg_write_type(r->catalog, t.type, -1, &r->text);
        ROW(r, COL(sequence_catalog, r->catalog->database), COL(sequence_schema, o->schema->name),
            COL(sequence_name, o->name), COL(data_type, kl__pg_take_text(r)));
        set_precision(r, t);
        SET(r, COL(start_value, digits_of(r, s->start)), COL(minimum_value, digits_of(r, s->min)),
            COL(maximum_value, digits_of(r, kl_sequence_max(s, o->column->type))),
            COL(increment, digits_of(r, s->step)), COL(cycle_option, "NO"));
    }
    return KL_OK;
}

/* ---- constraints ---- */

/* Fills information_schema.table_constraints. */
static enum kl_rc fill_constraints(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_CONSTRAINT) {
        const char *type = "CHECK";
        if (o->letter == 'p') {
            type = "PRIMARY KEY";
        } else if (o->letter == 'u') {
            type = "UNIQUE";
        } else if (o->letter == 'f') {
            type = "FOREIGN KEY";
        }
        constraint_row(r, o);
        set_table(r, o->relation);
        struct kl_key_rules rules = o->letter == 'f' ? o->reference->key->rules : (struct kl_key_rules){0};
        SET(r, COL(constraint_type, type), COL(is_deferrable, yes_or_no(rules.deferrable)),
            COL(initially_deferred, yes_or_no(rules.initially_deferred)), COL(enforced, "YES"));
        if (o->letter == 'u') {
            SET(r, COL(nulls_distinct, yes_or_no(!kl_index_equates_nulls(o->index))));
        }
    }
    return KL_OK;
}

static enum kl_rc fill_key_columns(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_CONSTRAINT) {
        for (size_t i = 0; o->letter != 'c' && i < o->n_cols; i++) {
            constraint_row(r, o);
            set_table(r, o->relation);
            SET(r, COL(column_name, o->table->cols[o->cols[i]].name), COL(ordinal_position, i + 1));
            for (size_t k = 0; o->letter == 'f' && k < o->n_cols; k++) {
                if (o->reference->order[k] == i) {
                    SET(r, COL(position_in_unique_constraint, k + 1));
                }
            }
        }
    }
    return KL_OK;
}

/* Returns the table that a constraint uses: the referenced table for a foreign key, and otherwise the constraint's own
 * table. */
static const struct kl__pg_object *table_used_by(const struct kl__pg_object *o) {
    return o->letter == 'f' ? o->partner->relation : o->relation;
}

static enum kl_rc fill_used_columns(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_CONSTRAINT) {
        for (size_t i = 0; i < o->n_cols; i++) {
            constraint_row(r, o);
            set_table(r, table_used_by(o));
            uint16_t col = o->letter == 'f' ? o->reference->parent_cols[i] : o->cols[i];
            SET(r, COL(column_name, table_used_by(o)->table->cols[col].name));
        }
    }
    return KL_OK;
}

static enum kl_rc fill_used_tables(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_CONSTRAINT) {
        if (o->letter != 'c') {
            constraint_row(r, o);
            set_table(r, table_used_by(o));
        }
    }
    return KL_OK;
}

/* Fills information_schema.referential_constraints with one row per foreign key. */
static enum kl_rc fill_references(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_CONSTRAINT) {
        if (o->letter != 'f') {
            continue;
        }
        const struct kl_key_rules *rules = &o->reference->key->rules;
        /* The referenced unique constraint is NULL if the foreign key references a unique index that has no
         * constraint. */
        const struct kl__pg_object *unique = o->partner->partner;
        constraint_row(r, o);
        if (unique != NULL) {
            SET(r, COL(unique_constraint_catalog, r->catalog->database),
                COL(unique_constraint_schema, unique->schema->name), COL(unique_constraint_name, unique->name));
        }
        SET(r, COL(match_option, rules->match_full ? "FULL" : "NONE"),
            COL(update_rule, kl_key_action_name(rules->on_update)),
            COL(delete_rule, kl_key_action_name(rules->on_delete)));
    }
    return KL_OK;
}

static enum kl_rc fill_checks(struct kl__pg_rows *r, struct kl_err *err) {
    static const enum kl__pg_kind kinds[] = {KL__PG_CONSTRAINT, KL__PG_DOMAIN_CHECK};
    for (size_t i = 0; i < KL_LEN(kinds); i++) {
        KL__PG_EACH(o, r->catalog, kinds[i]) {
            if (o->letter == 'c') {
                kl_buf_printf(&r->text, "((%s))", o->check->expr);
                constraint_row(r, o);
                SET(r, COL(check_clause, kl__pg_take_text(r)));
            }
        }
    }
    return KL_OK;
}

/* ---- triggers and functions ---- */

/* Fills `triggers` with one row for each event of each trigger. */
static enum kl_rc fill_triggers(struct kl__pg_rows *r, struct kl_err *err) {
    static const char *const events[] = {"INSERT", "DELETE", "UPDATE"}; /* in the order of enum kl_trigger_type */
    KL__PG_EACH(o, r->catalog, KL__PG_TRIGGER) {
        const char *schema = o->relation->schema->name;
        const char *orientation = o->trigger->type & KL_TRIGGER_ROW ? "ROW" : "STATEMENT";
        const char *timing = o->trigger->type & KL_TRIGGER_BEFORE ? "BEFORE" : "AFTER";
        for (size_t i = 0; i < KL_LEN(events); i++) {
            if (o->trigger->type & KL_TRIGGER_INSERT << i) {
                ROW(r, COL(trigger_catalog, r->catalog->database), COL(trigger_schema, schema),
                    COL(trigger_name, o->name), COL(event_manipulation, events[i]),
                    COL(event_object_catalog, r->catalog->database), COL(event_object_schema, schema),
                    COL(event_object_table, o->relation->name), COL(action_orientation, orientation),
                    COL(action_timing, timing));
            }
        }
    }
    return KL_OK;
}

static enum kl_rc fill_routines(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_FUNCTION) {
        if (o->function != NULL) {
            const char *kind = kl_function_is_procedure(o->function) ? "PROCEDURE" : "FUNCTION";
            kl_buf_printf(&r->text, "%s_%u", o->name, o->oid);
            ROW(r, COL(specific_catalog, r->catalog->database), COL(specific_schema, o->schema->name),
                COL(specific_name, kl__pg_take_text(r)), COL(routine_catalog, r->catalog->database),
                COL(routine_schema, o->schema->name), COL(routine_name, o->name), COL(routine_type, kind));
        }
    }
    return KL_OK;
}

/* ---- privileges and character sets ---- */

/* Fills table_privileges and role_table_grants with the privileges that the caller has on each table. */
static enum kl_rc fill_privileges(struct kl__pg_rows *r, struct kl_err *err) {
    static const char *const names[] = {"SELECT", "INSERT", "UPDATE", "DELETE", "TRUNCATE"};
    const struct kl_session *s = r->catalog->session;
    struct kl_val caller = kl__pg_copy(r, s->user);
    KL__PG_EACH(o, r->catalog, KL__PG_CLASS) {
        for (unsigned privilege = 0; kl__pg_is_table(o) && privilege < KL_LEN(names); privilege++) {
            if (kl__pg_has_privilege(s, o->table, privilege)) {
                table_row(r, o);
                SET(r, COL(privilege_type, names[privilege]), COL(is_grantable, "NO"),
                    COL(with_hierarchy, yes_or_no(privilege == KL__PG_SELECT)), COL(grantor, KL__PG_OWNER),
                    COL(grantee, caller));
            }
        }
    }
    return KL_OK;
}

static enum kl_rc fill_enabled_roles(struct kl__pg_rows *r, struct kl_err *err) {
    const struct kl__pg_object *self = kl__pg_by_name(r->catalog, KL__PG_ROLE, NULL, r->catalog->session->user);
    if (self != NULL) {
        ROW(r, COL(role_name, self->name));
        ROW(r, COL(role_name, kl__pg_group_of(r->catalog, self)->name));
    }
    return KL_OK;
}

static enum kl_rc fill_character_sets(struct kl__pg_rows *r, struct kl_err *err) {
    ROW(r, COL(character_set_name, "UTF8"), COL(character_repertoire, "UCS"), COL(form_of_use, "UTF8"),
        COL(default_collate_catalog, r->catalog->database));
    return KL_OK;
}

static enum kl_rc fill_collations(struct kl__pg_rows *r, struct kl_err *err) {
    static const char *const names[] = {"default", "C", "POSIX"};
    for (size_t i = 0; i < KL_LEN(names); i++) {
        ROW(r, COL(collation_catalog, r->catalog->database), COL(collation_schema, "pg_catalog"),
            COL(collation_name, names[i]), COL(pad_attribute, "NO PAD"));
    }
    return KL_OK;
}

const struct kl__pg_filler kl__pg_information_schema_fillers[] = {
    {"information_schema_catalog_name", fill_catalog_name}, {"schemata", fill_schemata}, {"tables", fill_tables},
    {"views", fill_views}, {"columns", fill_columns}, {"domains", fill_domains},
    {"domain_constraints", fill_domain_constraints}, {"table_constraints", fill_constraints},
    {"key_column_usage", fill_key_columns}, {"constraint_column_usage", fill_used_columns},
    {"constraint_table_usage", fill_used_tables}, {"referential_constraints", fill_references},
    {"sequences", fill_sequences}, {"check_constraints", fill_checks}, {"table_privileges", fill_privileges},
    {"role_table_grants", fill_privileges}, {"enabled_roles", fill_enabled_roles}, {"triggers", fill_triggers},
    {"routines", fill_routines}, {"character_sets", fill_character_sets}, {"collations", fill_collations}, {NULL}};
