/* Fills the pg_catalog relations that describe schemas, tables and the objects that belong to tables. */
#include "catalog/routine.h"
#include "sql/bind/table_expressions.h"
#include "system/pg_catalog/internal.h"

#define PAGE_BYTES 8192

/* Returns nspacl for a dump. Without it, users could not use the loaded schema. */
static struct kl_val schema_acl(struct kl__pg_rows *r, const char *name) {
    const struct kl_cat *cat = r->catalog->cat;
    const struct kl_namespace *ns = kl_cat_namespace(cat, kl_cat_resolve_namespace(cat, kl_slice_str(name)));
    if (r->catalog->for_dump && ns != NULL && !kl_namespace_is_system(kl_slice_str(name))) {
        kl_buf_puts(&r->text, "[\"dba=UC/dba\"");
        /* An ACL cannot exclude a role from PUBLIC, so it then lists the other roles. */
        bool is_public = ns->usage & KL_GRANTED_TO_PUBLIC && !(ns->usage & KL_DENIED_TO_SERVICE);
        unsigned roles = is_public ? ns->usage & KL_POLICY_TO_PUBLIC : kl_grantee_roles(ns->usage);
        kl_buf_puts(&r->text, is_public ? ",\"=U/dba\"" : "");
        KL__PG_EACH(o, r->catalog, KL__PG_ROLE) {
            if (o->letter == 'g' && roles & 1u << o->account.role) {
                kl_buf_printf(&r->text, ",\"%s=U/dba\"", o->name);
            }
        }
        kl_buf_putc(&r->text, ']');
    }
    return kl__pg_take_text(r);
}

static enum kl_rc fill_namespace(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_SCHEMA) {
        ROW(r, COL(oid, o->oid), COL(nspname, o->name), COL(nspowner, KL__OID_OWNER));
        SET(r, COL(nspacl, schema_acl(r, o->name)));
    }
    return KL_OK;
}

/* ---- pg_class, pg_attribute ---- */

static bool has_index(const struct kl_table *t) { return t->type != KL_TABLE_SYSTEM && t->n_pk + t->n_indexes > 0; }

/* Returns true if the table has triggers or is on either side of a foreign key. PostgreSQL enforces foreign keys
 * with triggers, so psql queries the foreign keys only of tables that report triggers. */
static bool has_triggers(const struct kl_table *t) { return t->n_foreign_keys + t->n_children + t->n_triggers > 0; }

/* Sets the columns of the last row of pg_class that describe a table or view. */
static enum kl_rc set_table(struct kl__pg_rows *r, const struct kl__pg_object *o, struct kl_err *err) {
    struct kl_table *t = o->table;
    struct kl__pg_size size = {-1, -1};
    bool table = o->letter == 'r';
    if (kl__pg_is_read(r, "reltuples") || kl__pg_is_read(r, "relpages")) {
        KL_TRY(kl__pg_measure(r->catalog, t, &size, err));
    }
    SET(r, COL(reltype, kl__pg_oid(o->partner)), COL(relam, table ? KL__OID_HEAP : 0),
        COL(relpages, KL_MIN((size.bytes + PAGE_BYTES - 1) / PAGE_BYTES, INT32_MAX)), COL(reltuples, size.rows),
        COL(relhasindex, has_index(t)), COL(relnatts, t->n_cols > 0 ? kl_pg_attnum(t, &t->cols[t->n_cols - 1]) : 0),
        COL(relchecks, t->n_checks), COL(relhasrules, !table), COL(relhastriggers, has_triggers(t)),
        COL(relrowsecurity, kl_table_has_row_security(t)), COL(relforcerowsecurity, t->options.force_row_security),
        COL(relreplident, table ? 'd' : 'n'));
    /* A dump always has the option, because the view would otherwise bypass policies in PostgreSQL. */
    if (t->type == KL_TABLE_VIEW && (r->catalog->for_dump || !t->options.lacks_invoker)) {
        SET(r, COL(reloptions, "[\"security_invoker=true\"]"));
    }
    return KL_OK;
}

static void set_index(struct kl__pg_rows *r, const struct kl__pg_object *o) {
    const struct kl_index_declaration d = kl_index_declaration(o->table, o->index);
    for (const char *option = d.with, *end; option != NULL; option = *end != 0 ? end + 1 : NULL) {
        end = strchrnul(option, ',');
        kl_buf_puts(&r->text, option == d.with ? "[" : "");
        kl_json_str(&r->text, kl_slice(option, (size_t)(end - option)));
        kl_buf_putc(&r->text, *end != 0 ? ',' : ']');
    }
    SET(r, COL(relam, kl__pg_method_of(o)), COL(relnatts, d.n_parts), COL(reloptions, kl__pg_take_text(r)));
}

/* Describes a part of an index as a column. An expression is shown as TEXT unless a B-tree stores its values. */
static struct kl_column column_of_part(const struct kl__pg_object *o, const struct kl_index_declaration *d, size_t i) {
    const struct kl_table_expressions *bound;
    struct kl_err ignored = {0};
    if (d->parts[i].expr == NULL) {
        return o->table->cols[kl_table_col(o->table, kl_slice_str(d->parts[i].name))];
    }
    bool is_stored =
        o->index->method == KL_INDEX_BTREE && kl_sql_table_expressions(o->table, &bound, &ignored) == KL_OK;
    return (struct kl_column){
        .name = d->parts[i].name, .type = is_stored ? kl_sql_index_type(o->table, o->index, i) : KL_TYPE(TEXT)};
}

/* Fills pg_class with one row per table, view, index and sequence. */
static enum kl_rc fill_class(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_CLASS) {
        ROW(r, COL(oid, o->oid), COL(relname, o->name), COL(relnamespace, o->schema->oid), COL(relowner, KL__OID_OWNER),
            COL(relfilenode, o->letter == 'v' ? 0 : o->oid),
            COL(relpersistence, o->schema == r->catalog->temporary ? 't' : 'p'), COL(relkind, o->letter),
            COL(relispopulated, true), COL(relreplident, 'n'));
        if (kl__pg_is_table(o)) {
            KL_TRY(set_table(r, o, err));
        } else if (o->letter == 'i') {
            set_index(r, o);
        } else {
            /* last_value, log_cnt and is_called */
            SET(r, COL(relnatts, 3));
        }
    }
    return KL_OK;
}

/* Appends the row of pg_attribute for one column of a table, view or index. */
static void attribute_row(
    struct kl__pg_rows *r, const struct kl__pg_object *o, const struct kl_column *col, int64_t attnum) {
    struct kl__pg_column_type t = kl__pg_declared_type_of(r->catalog, col);
    struct kl__pg_storage s = kl__pg_storage_of(kl__pg_type_of(r->catalog, col).type);
    ROW(r, COL(attrelid, o->oid), COL(attname, col->name), COL(atttypid, t.type->oid), COL(attstattarget, -1),
        COL(attlen, s.length), COL(attnum, attnum), COL(attndims, t.type->element != NULL), COL(attcacheoff, -1),
        COL(atttypmod, t.modifier), COL(attbyval, s.by_value), COL(attalign, s.align), COL(attstorage, s.storage),
        COL(attislocal, true), COL(attcollation, s.collation));
    if (o->letter == 'r') {
        char identity = 0;
        if (kl__pg_is_identity(col)) {
            identity = col->def.sequence.kind == KL_SEQUENCE_ALWAYS ? 'a' : 'd';
        }
        SET(r, COL(attnotnull, !col->nullable || col->pk_pos > 0), COL(atthasdef, kl__pg_has_default(col)),
            COL(attidentity, identity), COL(attgenerated, col->def.kind == KL_DEFAULT_GENERATED ? 's' : 0));
    }
}

/* Appends rows for the dropped columns that directly precede column i, because pg_dump rejects gaps in attnum. */
static void add_dropped_before(struct kl__pg_rows *r, const struct kl__pg_object *o, size_t i) {
    const struct kl_table *t = o->table;
    for (int n = i > 0 ? kl_pg_attnum(t, &t->cols[i - 1]) + 1 : 1; n < kl_pg_attnum(t, &t->cols[i]); n++) {
        kl_buf_printf(&r->text, "........pg.dropped.%d........", n);
        ROW(r, COL(attrelid, o->oid), COL(attname, kl__pg_take_text(r)), COL(attnum, n), COL(attisdropped, true));
    }
}

/* Lists the columns of tables and views, and the parts of indexes. */
static enum kl_rc fill_attribute(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_CLASS) {
        const struct kl_table *t = o->table;
        for (size_t i = 0; kl__pg_is_table(o) && i < t->n_cols; i++) {
            if (r->catalog->for_dump) {
                add_dropped_before(r, o, i);
            }
            attribute_row(r, o, &t->cols[i], kl_pg_attnum(t, &t->cols[i]));
        }
        if (o->letter != 'i') {
            continue;
        }
        const struct kl_index_declaration d = kl_index_declaration(t, o->index);
        for (size_t i = 0; i < d.n_parts; i++) {
            const struct kl_column col = column_of_part(o, &d, i);
            attribute_row(r, o, &col, (int64_t)i + 1);
        }
    }
    return KL_OK;
}

static enum kl_rc fill_attrdef(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_DEFAULT) {
        kl__pg_write_default(r->catalog, o, &r->text);
        ROW(r, COL(oid, o->oid), COL(adrelid, o->relation->oid), COL(adnum, kl_pg_attnum(o->table, o->column)),
            COL(adbin, kl__pg_take_text(r)));
    }
    return KL_OK;
}

/* ---- sequences ---- */

static enum kl_rc fill_sequence(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_CLASS) {
        if (o->letter == 'S') {
            const struct kl_sequence *s = &o->column->def.sequence;
            ROW(r, COL(seqrelid, o->oid), COL(seqtypid, kl__pg_type_of(r->catalog, o->column).type->oid),
                COL(seqstart, s->start), COL(seqincrement, s->step), COL(seqmax, kl_sequence_max(s, o->column->type)),
                COL(seqmin, s->min), COL(seqcache, 1));
        }
    }
    return KL_OK;
}

static enum kl_rc fill_sequences(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_CLASS) {
        if (o->letter == 'S') {
            const struct kl_sequence *s = &o->column->def.sequence;
            ROW(r, COL(schemaname, o->schema->name), COL(sequencename, o->name), COL(sequenceowner, KL__PG_OWNER),
                COL(data_type, kl__pg_type_of(r->catalog, o->column).type->oid), COL(start_value, s->start),
                COL(min_value, s->min), COL(max_value, kl_sequence_max(s, o->column->type)), COL(increment_by, s->step),
                COL(cycle, false), COL(cache_size, 1));
        }
    }
    return KL_OK;
}

/* ---- indexes and constraints ---- */

/* Appends the row of pg_index for one index. */
static void index_row(struct kl__pg_rows *r, const struct kl__pg_object *o) {
    const struct kl_index_declaration d = kl_index_declaration(o->table, o->index);
    int64_t attnums[KL_INDEX_PARTS_MAX], collations[KL_INDEX_PARTS_MAX], classes[KL_INDEX_PARTS_MAX],
        options[KL_INDEX_PARTS_MAX];
    for (size_t i = 0; i < d.n_parts; i++) {
        const struct kl_index_part *p = &d.parts[i];
        const struct kl_column col = column_of_part(o, &d, i);
        const struct kl__pg_object *type = kl__pg_type_of(r->catalog, &col).type;
        attnums[i] = p->expr != NULL ? 0 : kl_pg_attnum(o->table, &col);
        collations[i] = p->collation != KL_COLLATE_DEFAULT ? KL__OID_C_COLLATION + p->collation - 1u
                                                           : kl__pg_storage_of(type).collation;
        classes[i] =
            p->operator_class != 0 ? KL__OID_OPERATOR_CLASSES + (uint32_t)p->operator_class : kl__pg_opclass_of(type);
        options[i] = p->order;
        if (p->expr != NULL) {
            kl_buf_printf(&r->text, "%s%s", r->text.len > 0 ? ", " : "", p->expr);
        }
    }
    struct kl_val expressions = kl__pg_take_text(r);
    kl__pg_write_condition(d.predicate != NULL ? d.predicate : "", &r->text);
    struct kl_val predicate = kl__pg_take_text(r);
    ROW(r, COL(indexrelid, o->oid), COL(indrelid, o->relation->oid), COL(indnatts, d.n_parts),
        COL(indnkeyatts, d.n_keys), COL(indisunique, o->index == NULL || o->index->unique),
        COL(indnullsnotdistinct, d.nulls_not_distinct), COL(indisprimary, o->index == NULL), COL(indimmediate, true),
        COL(indisvalid, o->index == NULL || o->index->state == KL_INDEX_READY), COL(indisready, true),
        COL(indislive, true), COL(indexprs, expressions), COL(indpred, predicate));
    SET(r, COL(indkey, kl__pg_numbers(r, attnums, d.n_parts)),
        COL(indcollation, kl__pg_numbers(r, collations, d.n_keys)), COL(indclass, kl__pg_numbers(r, classes, d.n_keys)),
        COL(indoption, kl__pg_numbers(r, options, d.n_keys)));
}

static enum kl_rc fill_index(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_CLASS) {
        if (o->letter == 'i') {
            index_row(r, o);
        }
    }
    return KL_OK;
}

/* Sets the columns of pg_constraint that describe a foreign key. */
static void set_reference(struct kl__pg_rows *r, const struct kl__pg_object *o) {
    static const char letters[] = {[KL_KEY_NO_ACTION] = 'a',
        [KL_KEY_RESTRICT] = 'r',
        [KL_KEY_CASCADE] = 'c',
        [KL_KEY_SET_NULL] = 'n',
        [KL_KEY_SET_DEFAULT] = 'd'};
    const struct kl_reference *to = o->reference;
    const struct kl_key_rules *rules = &to->key->rules;
    SET(r, COL(condeferrable, rules->deferrable), COL(condeferred, rules->initially_deferred),
        COL(convalidated, !rules->not_valid), COL(confrelid, o->partner->relation->oid),
        COL(confupdtype, letters[rules->on_update]), COL(confdeltype, letters[rules->on_delete]),
        COL(confmatchtype, rules->match_full ? 'f' : 's'),
        COL(confkey, kl__pg_attnums(r, to->parent, to->parent_cols, o->n_cols)));
    if (rules->n_set > 0) {
        SET(r, COL(confdelsetcols, kl__pg_attnums(r, to->child, to->set_cols, rules->n_set)));
    }
}

/* Fills pg_constraint with the constraints of tables, and then with those of domains. */
static enum kl_rc fill_constraint(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_CONSTRAINT) {
        ROW(r, COL(oid, o->oid), COL(conname, o->name), COL(connamespace, o->schema->oid), COL(contype, o->letter),
            COL(convalidated, true), COL(conrelid, o->relation->oid), COL(conindid, kl__pg_oid(o->partner)),
            COL(confupdtype, ' '), COL(confdeltype, ' '), COL(confmatchtype, ' '), COL(conislocal, true),
            COL(connoinherit, o->letter != 'c'), COL(conkey, kl__pg_attnums(r, o->table, o->cols, o->n_cols)));
        if (o->letter == 'c') {
            kl__pg_write_condition(o->check->expr, &r->text);
            SET(r, COL(conbin, kl__pg_take_text(r)), COL(convalidated, !o->check->not_valid));
        } else if (o->letter == 'f') {
            set_reference(r, o);
        }
    }
    KL__PG_EACH(o, r->catalog, KL__PG_DOMAIN_CHECK) {
        kl__pg_write_condition(o->check->expr, &r->text);
        ROW(r, COL(oid, o->oid), COL(conname, o->name), COL(connamespace, o->schema->oid), COL(contype, o->letter),
            COL(convalidated, true), COL(contypid, o->partner->oid), COL(confupdtype, ' '), COL(confdeltype, ' '),
            COL(confmatchtype, ' '), COL(conislocal, true), COL(conbin, kl__pg_take_text(r)));
    }
    return KL_OK;
}

/* ---- policies and views ---- */

static struct kl_val condition_of(struct kl__pg_rows *r, const struct kl__pg_object *o, size_t part) {
    const char *sql = part == KL_PART_USING ? o->policy->using : o->policy->check;
    if (sql[0] != '\0' && kl_auth_bypasses_policies(r->catalog->session)) {
        kl_buf_putc(&r->text, '(');
        kl__pg_write_sql(r->catalog, kl__pg_definition(o, KL_DEFINITION_POLICY, part, sql), &r->text);
        kl_buf_putc(&r->text, ')');
    }
    return kl__pg_take_text(r);
}

/* Returns a policy's roles as a JSON array of names if `names` is set, or otherwise of OIDs. The OID of PUBLIC is 0. */
static struct kl_val roles_of(struct kl__pg_rows *r, const struct kl_policy *p, bool names) {
    if (p->roles == KL_POLICY_TO_PUBLIC) {
        return kl__pg_string(names ? "[\"public\"]" : "[0]");
    }
    KL__PG_EACH(o, r->catalog, KL__PG_ROLE) {
        if (o->letter != 'g' || !(p->roles & 1u << o->account.role)) {
            continue;
        }
        kl_buf_putc(&r->text, r->text.len > 0 ? ',' : '[');
        if (names) {
            kl_json_str(&r->text, kl_slice_str(o->name));
        } else {
            kl_buf_u64(&r->text, o->oid);
        }
    }
    kl_buf_putc(&r->text, ']');
    return kl__pg_take_text(r);
}

static enum kl_rc fill_policy(struct kl__pg_rows *r, struct kl_err *err) {
    static const char letters[] = {[KL_POLICY_SELECT] = 'r',
        [KL_POLICY_INSERT] = 'a',
        [KL_POLICY_UPDATE] = 'w',
        [KL_POLICY_DELETE] = 'd',
        [KL_POLICY_ALL] = '*'};
    KL__PG_EACH(o, r->catalog, KL__PG_POLICY) {
        const struct kl_policy *p = o->policy;
        ROW(r, COL(oid, o->oid), COL(polname, o->name), COL(polrelid, o->relation->oid),
            COL(polcmd, letters[p->commands]), COL(polpermissive, !p->restrictive),
            COL(polroles, roles_of(r, p, false)), COL(polqual, condition_of(r, o, KL_PART_USING)),
            COL(polwithcheck, condition_of(r, o, KL_PART_CHECK)));
    }
    return KL_OK;
}

static enum kl_rc fill_policies(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_POLICY) {
        const struct kl_policy *p = o->policy;
        ROW(r, COL(schemaname, o->schema->name), COL(tablename, o->relation->name), COL(policyname, o->name),
            COL(permissive, p->restrictive ? "RESTRICTIVE" : "PERMISSIVE"), COL(roles, roles_of(r, p, true)),
            COL(cmd, kl_policy_command_name(p->commands)), COL(qual, condition_of(r, o, KL_PART_USING)),
            COL(with_check, condition_of(r, o, KL_PART_CHECK)));
    }
    return KL_OK;
}

static struct kl_val query_of(struct kl__pg_rows *r, const struct kl_table *t) {
    if (t->type == KL_TABLE_VIEW && kl__pg_sees_views(r->catalog)) {
        kl__pg_write_view(r->catalog, t, &r->text);
    }
    return kl__pg_take_text(r);
}

static enum kl_rc fill_rewrite(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_RULE) {
        ROW(r, COL(oid, o->oid), COL(rulename, o->name), COL(ev_class, o->relation->oid), COL(ev_type, '1'),
            COL(ev_enabled, 'O'), COL(is_instead, true), COL(ev_qual, "<>"), COL(ev_action, query_of(r, o->table)));
    }
    return KL_OK;
}

/* ---- comments ---- */

/* Lists the comments on tables, columns and indexes, and the description of PL/pgSQL. */
static enum kl_rc fill_description(struct kl__pg_rows *r, struct kl_err *err) {
    ROW(r, COL(objoid, KL__OID_PLPGSQL), COL(classoid, kl__pg_oid_of_relation("pg_language")),
        COL(description, "PL/pgSQL procedural language"));
    if (r->catalog->for_dump) { /* otherwise the script erases PostgreSQL's comment */
        ROW(r, COL(objoid, kl__pg_oid(kl__pg_by_name(r->catalog, KL__PG_SCHEMA, NULL, KL_S("public")))),
            COL(classoid, kl__pg_oid_of_relation("pg_namespace")), COL(description, "standard public schema"));
    }
    KL__PG_EACH(o, r->catalog, KL__PG_FUNCTION) {
        if (o->function != NULL && o->function->comment != NULL) {
            ROW(r, COL(objoid, o->oid), COL(classoid, kl__pg_oid_of_relation("pg_proc")),
                COL(description, o->function->comment));
        }
    }

    uint32_t pg_class = kl__pg_oid_of_relation("pg_class");
    KL__PG_EACH(o, r->catalog, KL__PG_CLASS) {
        if (o->letter == 'i' && o->index != NULL && o->index->comment != NULL) {
            ROW(r, COL(objoid, o->oid), COL(classoid, pg_class), COL(description, o->index->comment));
        }
        for (size_t i = 0; kl__pg_is_table(o) && i <= o->table->n_cols; i++) {
            const struct kl_column *col = i > 0 ? &o->table->cols[i - 1] : NULL;
            const char *comment = col != NULL ? col->comment : o->table->comment;
            if (comment != NULL) {
                ROW(r, COL(objoid, o->oid), COL(classoid, pg_class),
                    COL(objsubid, col != NULL ? kl_pg_attnum(o->table, col) : 0), COL(description, comment));
            }
        }
    }
    return KL_OK;
}

/* ---- the views pg_tables, pg_views and pg_indexes, and statistics ---- */

static enum kl_rc fill_tables(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_CLASS) {
        if (o->letter == 'r') {
            ROW(r, COL(schemaname, o->schema->name), COL(tablename, o->name), COL(tableowner, KL__PG_OWNER),
                COL(hasindexes, has_index(o->table)), COL(hasrules, false), COL(hastriggers, has_triggers(o->table)),
                COL(rowsecurity, kl_table_has_row_security(o->table)));
        }
    }
    return KL_OK;
}

static enum kl_rc fill_views(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_CLASS) {
        if (o->letter == 'v') {
            ROW(r, COL(schemaname, o->schema->name), COL(viewname, o->name), COL(viewowner, KL__PG_OWNER),
                COL(definition, query_of(r, o->table)));
        }
    }
    return KL_OK;
}

static enum kl_rc fill_indexes(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_CLASS) {
        if (o->letter == 'i') {
            kl__pg_write_index(r->catalog, o, false, &r->text);
            ROW(r, COL(schemaname, o->schema->name), COL(tablename, o->relation->name), COL(indexname, o->name),
                COL(indexdef, kl__pg_take_text(r)));
        }
    }
    return KL_OK;
}

/* Fills the pg_stat_* and pg_statio_* views of tables. The only available statistic is the number of rows, and the
 * others are NULL. */
static enum kl_rc fill_table_stats(struct kl__pg_rows *r, struct kl_err *err) {
    bool counts = kl_table_col(r->relation, KL_S("n_live_tup")) >= 0 && kl__pg_is_read(r, "n_live_tup");
    KL__PG_EACH(o, r->catalog, KL__PG_CLASS) {
        struct kl__pg_size size = {-1, -1};
        if (o->letter == 'r' && kl__pg_is_user_defined(o)) {
            ROW(r, COL(relid, o->oid), COL(schemaname, o->schema->name), COL(relname, o->name));
            if (counts) {
                KL_TRY(kl__pg_measure(r->catalog, o->table, &size, err));
            }
        }
        if (size.rows >= 0) {
            SET(r, COL(n_live_tup, size.rows));
        }
    }
    return KL_OK;
}

static enum kl_rc fill_index_stats(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_CLASS) {
        if (o->letter == 'i') {
            ROW(r, COL(relid, o->relation->oid), COL(indexrelid, o->oid), COL(schemaname, o->schema->name),
                COL(relname, o->relation->name), COL(indexrelname, o->name));
        }
    }
    return KL_OK;
}

const struct kl__pg_filler kl__pg_table_fillers[] = {{"pg_namespace", fill_namespace}, {"pg_class", fill_class},
    {"pg_attribute", fill_attribute}, {"pg_attrdef", fill_attrdef}, {"pg_index", fill_index},
    {"pg_constraint", fill_constraint}, {"pg_sequence", fill_sequence}, {"pg_sequences", fill_sequences},
    {"pg_policy", fill_policy}, {"pg_policies", fill_policies}, {"pg_rewrite", fill_rewrite},
    {"pg_description", fill_description}, {"pg_depend", kl__pg_fill_depend}, {"pg_tables", fill_tables},
    {"pg_views", fill_views}, {"pg_indexes", fill_indexes}, {"pg_stat_all_tables", fill_table_stats},
    {"pg_stat_user_tables", fill_table_stats}, {"pg_statio_all_tables", fill_table_stats},
    {"pg_statio_user_tables", fill_table_stats}, {"pg_stat_all_indexes", fill_index_stats},
    {"pg_stat_user_indexes", fill_index_stats}, {NULL}};
