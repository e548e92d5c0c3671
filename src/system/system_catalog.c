/* Generates the system tables that describe the catalog: namespaces, tables, schema versions, columns, indexes,
 * policies, storages and types. Listings such as SHOW TABLES read these tables too and are open to every role, so each
 * function omits whatever the session's role may not see. */
#include "catalog/index.h"
#include "catalog/privilege.h"
#include "catalog/sequence.h"
#include "catalog/system_ids.h"
#include "sql/bind/routine/routine.h"
#include "sql/bind/table_expressions.h"
#include "sql/command/show_create.h"
#include "storage/archive/archive.h"
#include "storage/files/storages.h"
#include "storage/index/text.h"
#include "system/system_internal.h"

/* Counts the tables of a namespace that the session may query. */
static int64_t count_tables(const struct kl__sys *r, const struct kl_namespace *n) {
    const struct kl_table *t;
    int64_t count = 0;
    if (kl_role_is_admin(r->session->role)) {
        return n->n_tables;
    }
    for (size_t i = 0; (t = kl__sys_next_table(r, &i)) != NULL;) {
        count += strcmp(t->ns, n->name) == 0;
    }
    return count;
}

static void put_namespaces(struct kl__sys *r) {
    for (size_t i = 0; i < kl_cat_n_namespaces(r->cat); i++) {
        const struct kl_namespace *n = kl_cat_namespace_at(r->cat, i);
        if (!kl_auth_sees_namespace(r->session, n->name)) {
            continue;
        }
        kl__sys_copy(r, KL_T_TEXT, kl_slice_str(n->name));
        kl__sys_copy(r, KL_T_TEXT, kl_slice_str(n->name));
        kl__sys_put(r, kl_val_int(KL_T_TIMESTAMP, n->created_us));
        kl__sys_optional(r, KL_T_JSON, kl_slice_str(n->options_json));
        kl__sys_i32(r, count_tables(r, n));
    }
}

/* Fills system.enums. */
static void put_enums(struct kl__sys *r) {
    struct kl_buf labels = {0};
    for (size_t i = 0; i < kl_cat_n_namespaces(r->cat); i++) {
        const struct kl_user_types *list = kl_cat_namespace_at(r->cat, i)->types;
        for (size_t k = 0; list != NULL && k < list->n; k++) {
            if (list->all[k].domain != NULL) {
                continue;
            }
            kl__sys_copy(r, KL_T_TEXT, kl_slice_str(list->all[k].ns));
            kl__sys_copy(r, KL_T_TEXT, kl_slice_str(list->all[k].name));
            kl_enum_labels_json(&list->all[k], &labels);
            kl__sys_buf(r, KL_T_JSON, &labels);
        }
    }
    kl_buf_deinit(&labels);
}

/* ---- sequences ---- */

/* Fills system.sequences. */
static void put_sequences(struct kl__sys *r) {
    for (size_t i = 0; i < kl_cat_n_tables(r->cat); i++) {
        struct kl_table *t = kl_cat_table_at(r->cat, i), *owner;
        if (!kl_table_is_sequence(t)) {
            continue;
        }
        const struct kl_column *column = kl_cat_sequence_owner(r->cat, t, &owner);
        struct kl_buf options = {0};
        kl_sql_print_sequence_options(t, &options);

        kl__sys_copy(r, KL_T_TEXT, kl_slice_str(t->ns));
        kl__sys_copy(r, KL_T_TEXT, kl_slice_str(t->name));
        kl__sys_bool(r, t->type == KL_TABLE_USER);
        kl__sys_buf(r, KL_T_TEXT, &options);
        kl__sys_optional(r, KL_T_TEXT, column != NULL ? kl_slice_str(owner->name) : KL_SLICE_NONE);
        kl__sys_optional(r, KL_T_TEXT, column != NULL ? kl_slice_str(column->name) : KL_SLICE_NONE);
        kl_buf_deinit(&options);
    }
}

/* ---- functions and triggers ---- */

/* Appends the column `arguments` of a function. The type of an optional argument is followed by DEFAULT. */
static void put_arguments(struct kl__sys *r, const struct kl_function_header *h) {
    struct kl_buf json = {0};
    bool has_names = !h->is_variadic; /* the values of a VARIADIC argument have no names */
    kl_buf_putc(&json, '{');
    for (size_t i = 0; has_names && i < h->n_arguments; i++) {
        struct kl_slice name = kl_slice_str(h->names[i]);
        has_names = name.len > 0;
        kl_buf_puts(&json, i > 0 ? "," : "");
        kl_json_str(&json, name);
        kl_buf_putc(&json, ':');
        kl_autofree char *type = kl_xprintf("%s%s", h->types[i], i + h->n_defaults >= h->n_arguments ? " DEFAULT" : "");
        kl_json_str(&json, kl_slice_str(type));
    }
    kl_buf_putc(&json, '}');
    if (has_names) {
        kl__sys_buf(r, KL_T_JSON, &json);
    } else {
        kl__sys_null(r, KL_T_JSON);
    }
    kl_buf_deinit(&json);
}

/* Appends the quoted name of the column at `position`, which follows either a parenthesis or a comma. */
static void put_result_column(size_t position, const char *name, struct kl_buf *out) {
    kl_buf_puts(out, position == 0 ? "(" : ", ");
    kl_name_to_sql(kl_slice_str(name), out);
    kl_buf_putc(out, ' ');
}

/* Appends a function's result type. A set is written as TABLE("name" type, ...), and a single row as ROW(...). */
static void put_result(
    const struct kl_cat *cat, struct kl_qualified name, const struct kl_function_header *h, struct kl_buf *out) {
    bool may_be_table = h->n_outputs <= 1 && strstr(h->result, "[]") == NULL;
    const struct kl_table *t = may_be_table ? kl_sql_signature_table(cat, name.ns, h->result) : NULL;
    if (t == NULL && !kl_function_returns_rows(h)) {
        kl_buf_puts(out, h->result);
        return;
    }

    size_t n = 0;
    kl_buf_puts(out, h->returns_set ? "TABLE" : "ROW");
    for (; t != NULL && n < t->n_cols; n++) {
        put_result_column(n, t->cols[n].name, out);
        const struct kl_type type = t->cols[n].type;
        const struct kl_user_type *e = kl_type_enum(kl_type_scalar(type));
        if (e != NULL) {
            kl_buf_printf(out, "%s.%s%s", e->ns, e->name, type.id == KL_T_ARRAY ? "[]" : "");
        } else {
            kl_type_sql_name(type, out);
        }
    }
    for (size_t i = 0; t == NULL && i < h->n_parameters; i++) {
        const struct kl_function_parameter *p = &h->parameters[i];
        if (kl_parameter_is_output(p)) {
            kl_autofree char *unnamed = h->n_outputs > 1 ? kl_xprintf("column%zu", n + 1) : kl_xstrdup(name.name);
            put_result_column(n++, p->name[0] != '\0' ? p->name : unnamed, out);
            kl_buf_puts(out, p->type);
        }
    }
    if (n == 0) {
        put_result_column(0, name.name, out);
        kl_buf_puts(out, h->result);
    }
    kl_buf_putc(out, ')');
}

/* Appends the columns `arguments` and `result_type` of a function. */
static void put_signature(struct kl__sys *r, const char *ns, const struct kl_function *f) {
    struct kl_function_header header;
    if (kl_function_is_procedure(f)) {
        kl__sys_null(r, KL_T_JSON);
        kl__sys_null(r, KL_T_TEXT);
        return;
    }
    if (kl_sql_function_header(f->definition, r->arena, &header, &(struct kl_err){0}) != KL_OK) {
        kl__sys_null(r, KL_T_JSON);
        kl__sys_copy(r, KL_T_TEXT, kl_slice_str(f->result));
        return;
    }
    struct kl_buf result = {0};
    put_arguments(r, &header);
    put_result(r->cat, (struct kl_qualified){ns, f->name}, &header, &result);
    kl__sys_buf(r, KL_T_TEXT, &result);
    kl_buf_deinit(&result);
}

/* Lists the functions, and then the triggers. */
static void put_routines(struct kl__sys *r) {
    struct kl_buf text = {0};
    for (size_t i = 0; i < kl_cat_n_namespaces(r->cat); i++) {
        const struct kl_namespace *ns = kl_cat_namespace_at(r->cat, i);
        for (size_t k = 0; ns->functions != NULL && k < ns->functions->n; k++) {
            kl__sys_copy(r, KL_T_TEXT, kl_slice_str(ns->name));
            kl__sys_copy(r, KL_T_TEXT, kl_slice_str(ns->functions->all[k].name));
            kl__sys_null(r, KL_T_TEXT);
            kl_sql_print_function(r->cat, ns->name, &ns->functions->all[k], &text);
            kl__sys_buf(r, KL_T_TEXT, &text);
            put_signature(r, ns->name, &ns->functions->all[k]);
        }
    }
    for (size_t i = 0; i < kl_cat_n_tables(r->cat); i++) {
        const struct kl_table *t = kl_cat_table_at(r->cat, i);
        for (size_t k = 0; k < t->n_triggers; k++) {
            kl__sys_copy(r, KL_T_TEXT, kl_slice_str(t->ns));
            kl__sys_copy(r, KL_T_TEXT, kl_slice_str(t->triggers[k].name));
            kl__sys_copy(r, KL_T_TEXT, kl_slice_str(t->name));
            kl_sql_print_trigger(r->cat, t, &t->triggers[k], &text);
            kl__sys_buf(r, KL_T_TEXT, &text);
            kl__sys_null(r, KL_T_JSON);
            kl__sys_null(r, KL_T_TEXT);
        }
    }
    kl_buf_deinit(&text);
}

/* ---- tables ---- */

static void put_storage_id(struct kl__sys *r, const struct kl_table *t) {
    if (kl_table_is_stored(t)) {
        kl__sys_copy(r, KL_T_TEXT, kl_slice_str(t->options.storage_id != NULL ? t->options.storage_id : "local"));
    } else {
        kl__sys_null(r, KL_T_TEXT);
    }
}

/* Appends the table's options as JSON. A view's query is shown only to roles that may create views. */
static void put_options(struct kl__sys *r, uint8_t type, const struct kl_table *t) {
    struct kl_buf json = {0};
    if (t->type == KL_TABLE_VIEW && kl_auth_may(r->session->role, KL_MAY_CREATE_VIEW, NULL) != KL_OK) {
        kl_buf_puts(&json, "{\"table_type\":\"VIEW\"}");
    } else {
        kl__table_options_json(r->engine, t, &json);
    }
    kl__sys_buf(r, type, &json);
    kl_buf_deinit(&json);
}

static void put_tables(struct kl__sys *r) {
    const struct kl_table *t;
    for (size_t i = 0; (t = kl__sys_next_table(r, &i)) != NULL;) {
        kl__sys_copy(r, KL_T_TEXT, kl_slice_str(t->ns));
        kl__sys_copy(r, KL_T_TEXT, kl_slice_str(t->name));
        kl__sys_text(r, kl_table_type_name(t->type));
        put_storage_id(r, t);
        kl__sys_i64(r, t->version);
        put_options(r, KL_T_TEXT, t);
        kl__sys_optional(r, KL_T_TEXT, kl_slice_str(t->comment));
        kl__sys_put(r, kl_val_int(KL_T_TIMESTAMP, t->updated_us));
        kl__sys_put(r, kl_val_int(KL_T_TIMESTAMP, t->created_us));
    }
}

/* Appends the row of system.schemas for one schema version of a table. */
static void schema_row(struct kl__sys *r, const struct kl_table *t, const struct kl_table_version *v, bool latest) {
    struct kl_buf b = {0};
    kl_buf_printf(&b, "%s:%s", t->ns, t->name);
    kl__sys_buf(r, KL_T_TEXT, &b);
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(t->name));
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(t->ns));
    kl__sys_text(r, kl_table_type_name(t->type));
    kl__sys_put(r, kl_val_int(KL_T_TIMESTAMP, t->created_us));
    kl__sys_i32(r, v->version);
    kl_table_columns_json(t, v, &b);
    kl__sys_buf(r, KL_T_JSON, &b);
    kl__sys_optional(r, KL_T_TEXT, kl_slice_str(t->comment));
    kl__sys_put(r, kl_val_int(KL_T_TIMESTAMP, v->created_us));
    put_options(r, KL_T_JSON, t);
    kl__sys_text(r, t->type == KL_TABLE_SHARED ? kl_access_name(t->options.access) : NULL);
    kl__sys_bool(r, latest);
    put_storage_id(r, t);
    kl__sys_put(r, t->type == KL_TABLE_USER ? kl_val_bool(t->options.use_user_storage) : kl_val_null(KL_T_BOOLEAN));
    kl_buf_deinit(&b);
}

static void put_schemas(struct kl__sys *r) {
    const struct kl_table *t;
    for (size_t i = 0; (t = kl__sys_next_table(r, &i)) != NULL;) {
        for (size_t v = 0; v < t->n_versions; v++) {
            schema_row(r, t, &t->versions[v], v + 1 == t->n_versions);
        }
    }
}

static void column_row(struct kl__sys *r, const struct kl_table *t, const struct kl__sys_col *c) {
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(t->ns));
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(t->name));
    kl__sys_i64(r, t->version);
    kl__sys_i64(r, c->id);
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(c->name));
    kl__sys_optional(r, KL_T_TEXT, kl_slice_str(c->comment));
    kl__sys_type(r, c->type);
    kl__sys_default(r, c->def);
    kl__sys_i64(r, c->ordinal);
    kl__sys_bool(r, c->nullable);
    kl__sys_bool(r, c->pk_pos > 0);
    kl__sys_put(r, c->pk_pos > 0 ? kl_val_i64(c->pk_pos) : kl_val_null(KL_T_BIGINT));
}

/* ---- indexes ---- */

static void index_row(struct kl__sys *r, const struct kl_table *t, const char *name, const struct kl_index *ix) {
    const struct kl_index_declaration d = kl_index_declaration(t, ix);
    struct kl_buf b = {0};
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(name));
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(t->ns));
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(t->name));
    for (size_t i = 0; i < d.n_keys; i++) {
        kl_buf_printf(&b, "%s%s", i > 0 ? ", " : "", d.parts[i].expr != NULL ? d.parts[i].expr : d.parts[i].name);
    }
    kl__sys_buf(r, KL_T_TEXT, &b);
    kl_buf_deinit(&b);
}

static void index_state(struct kl__sys *r, bool unique, bool primary, struct kl_slice state, int64_t created_us) {
    kl__sys_bool(r, unique);
    kl__sys_bool(r, primary);
    kl__sys_copy(r, KL_T_TEXT, state);
    kl__sys_put(r, kl_val_int(KL_T_TIMESTAMP, created_us));
}

/* Appends the state of an index. Only administrators see the lag of a text index, which counts other users' rows. */
static enum kl_rc describe_state(const struct kl__sys *r, const struct kl_table *t, const struct kl_index *ix,
    struct kl_buf *out, struct kl_err *err) {
    struct kl__text_lag lag = {0};
    if (ix->method == KL_INDEX_TEXT && ix->state == KL_INDEX_READY && kl_role_is_admin(r->session->role)) {
        KL_TRY(kl__text_measure_lag(r->engine, (struct kl_table *)t, ix, r->until, &lag, err));
    }
    if (lag.rows > 0) {
        kl_buf_printf(out, "%s%llu rows behind", lag.is_partial ? "at least " : "", (unsigned long long)lag.rows);
    } else {
        kl_buf_puts(out, ix->state == KL_INDEX_READY ? "ready" : "building");
    }
    return KL_OK;
}

/* Fills system.indexes with the primary key and the indexes of each USER and SHARED table. */
static enum kl_rc put_indexes(struct kl__sys *r, struct kl_err *err) {
    const struct kl_table *t;
    for (size_t i = 0; (t = kl__sys_next_table(r, &i)) != NULL;) {
        if (!kl_table_is_stored(t)) {
            continue;
        }
        if (t->n_pk > 0) {
            index_row(r, t, t->pk_name, NULL);
            index_state(r, true, true, KL_S("ready"), t->created_us);
            kl__sys_text(r, kl_index_method_name(KL_INDEX_BTREE));
        }
        for (size_t k = 0; k < t->n_indexes; k++) {
            const struct kl_index *ix = &t->indexes[k];
            char storage[64];
            struct kl_buf state = kl_buf_on(storage, sizeof(storage));
            KL_TRY(describe_state(r, t, ix, &state, err));
            index_row(r, t, ix->name, ix);
            index_state(r, ix->unique, false, kl_buf_view(&state), ix->created_us);
            kl__sys_text(r, kl_index_is_gin(ix) ? KL_GIN_OPTION : kl_index_method_name(ix->method));
        }
    }
    return KL_OK;
}

/* ---- policies ---- */

/* Appends the row for one policy. Its conditions can name restricted tables and contain secrets, so only sessions that
 * bypass policies see them. */
static void policy_row(struct kl__sys *r, const struct kl_table *t, const struct kl_policy *p) {
    bool conditions = kl_auth_bypasses_policies(r->session);
    struct kl_buf roles = {0};
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(t->ns));
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(t->name));
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(p->name));
    kl__sys_text(r, p->restrictive ? "RESTRICTIVE" : "PERMISSIVE");
    kl_buf_putc(&roles, '{');
    kl_policy_roles_text(p->roles, ",", &roles);
    kl_buf_putc(&roles, '}');
    kl__sys_buf(r, KL_T_TEXT, &roles);
    kl_buf_deinit(&roles);
    kl__sys_text(r, kl_policy_command_name(p->commands));
    kl__sys_optional(r, KL_T_TEXT, conditions ? kl_slice_str(p->using) : KL_SLICE_NONE);
    kl__sys_optional(r, KL_T_TEXT, conditions ? kl_slice_str(p->check) : KL_SLICE_NONE);
}

static void put_policies(struct kl__sys *r) {
    const struct kl_table *t;
    for (size_t i = 0; (t = kl__sys_next_table(r, &i)) != NULL;) {
        for (size_t k = 0; k < t->n_policies; k++) {
            policy_row(r, t, &t->policies[k]);
        }
    }
}

/* ---- privileges ---- */

static void privilege_rows(
    struct kl__sys *r, const struct kl_table *t, struct kl_slice column, unsigned grantee, unsigned privileges) {
    for (unsigned privilege = 1; privilege < KL_PRIVILEGE_ALL; privilege <<= 1) {
        if (privileges & privilege) {
            kl__sys_copy(r, KL_T_TEXT, kl_slice_str(t->ns));
            kl__sys_copy(r, KL_T_TEXT, kl_slice_str(t->name));
            kl__sys_optional(r, KL_T_TEXT, column);
            kl__sys_text(r, (const char *[]){"anon", "authenticated", "service_role"}[grantee]);
            kl__sys_text(r, kl_privilege_name(privilege));
        }
    }
}

static void put_privileges(struct kl__sys *r) {
    const struct kl_table *t;
    for (size_t i = 0; (t = kl__sys_next_table(r, &i)) != NULL;) {
        bool is_listed = t->type != KL_TABLE_SYSTEM && !kl_table_is_for_admins(t);
        unsigned n_roles = t->privileges.revoked[KL_GRANTEE_SERVICE] & KL_PRIVILEGE_ALL ? KL_ROLES : KL_USER_ROLES;
        for (unsigned g = 0; is_listed && g < n_roles; g++) {
            privilege_rows(r, t, KL_SLICE_NONE, g, ~(unsigned)t->privileges.revoked[g]);
            for (size_t col = 0; col < t->n_cols; col++) {
                privilege_rows(r, t, kl_slice_str(t->cols[col].name), g, kl_column_privileges(t, col, g));
            }
        }
    }
}

/* ---- storages ---- */

static void put_json_or_null(struct kl__sys *r, const char *json) {
    kl__sys_optional(r, KL_T_JSON, kl_slice_str(json));
}

/* Fills system.storages. Only administrators see a storage's configuration. */
static void put_storages(struct kl__sys *r) {
    for (size_t i = 0; i < kl_cat_n_storages(r->cat); i++) {
        const struct kl_storage *s = kl_cat_storage_at(r->cat, i);
        const struct kl_object_store_definition d = kl__storage_definition(r->engine, s);
        bool admin = r->session->role >= KL_ROLE_DBA;
        kl__sys_copy(r, KL_T_TEXT, kl_slice_str(s->id));
        kl__sys_copy(r, KL_T_TEXT, kl_slice_str(s->name));
        kl__sys_optional(r, KL_T_TEXT, kl_slice_str(s->description));
        kl__sys_copy(r, KL_T_TEXT, kl_slice_str(d.type));
        kl__sys_copy(r, KL_T_TEXT, kl_slice_str(kl__is_local_directory(r->engine, s->id) ? "storage" : d.base));
        put_json_or_null(r, s->credentials != NULL ? "\"***\"" : NULL); /* credentials are always masked */
        put_json_or_null(r, admin ? s->config : NULL);
        kl__sys_copy(r, KL_T_TEXT, kl_slice_str(s->shared_template));
        kl__sys_copy(r, KL_T_TEXT, kl_slice_str(s->user_template));
        kl__sys_put(r, kl_val_int(KL_T_TIMESTAMP, s->created_us));
        kl__sys_put(r, kl_val_int(KL_T_TIMESTAMP, s->updated_us));
    }
}

enum kl_rc kl__sys_catalog(struct kl__sys *r, uint32_t relation, struct kl_err *err) {
    switch (relation) {
    case KL_SYS_NAMESPACES:
        put_namespaces(r);
        return KL_OK;
    case KL_SYS_TABLES:
        put_tables(r);
        return KL_OK;
    case KL_SYS_SCHEMAS:
        put_schemas(r);
        return KL_OK;
    case KL_SYS_COLUMNS:
        kl__sys_each_column(r, column_row);
        return KL_OK;
    case KL_SYS_SEQUENCES:
        put_sequences(r);
        return KL_OK;
    case KL_SYS_INDEXES:
        return put_indexes(r, err);
    case KL_SYS_ENUMS:
        put_enums(r);
        return KL_OK;
    case KL_SYS_ROUTINES:
        put_routines(r);
        return KL_OK;
    case KL_SYS_PRIVILEGES:
        put_privileges(r);
        return KL_OK;
    case KL_SYS_POLICIES:
        put_policies(r);
        return KL_OK;
    case KL_SYS_STORAGES:
        put_storages(r);
        return KL_OK;
    case KL_SYS_MANIFEST:
        return kl__sys_manifest(r, err);
    case KL_SYS_DESCRIBE: /* always empty; it only defines the columns of DESCRIBE TABLE */
        return KL_OK;
    default:
        return KL_E_DECLINED;
    }
}
