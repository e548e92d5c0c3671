/* Implements the functions in pg_functions.def that read the catalog, except for the privilege functions
 * (privileges.c). As in PostgreSQL, an unknown name is an error and an unknown OID yields NULL. */
#include "auth/agent.h"
#include "catalog/routine.h"
#include "sql/bind/search_path.h"
#include "sql/settings/created_database.h"
#include "storage/jobs/connections.h"
#include "storage/rpc/routing.h"
#include "storage/writer/locks/locks.h"
#include "system/pg_catalog/internal.h"

static struct kl_slice text_at(const struct kl__pg_call *f, size_t i) { return kl_val_slice(&f->args[i]); }

static enum kl_rc number_at(struct kl__pg_call *f, size_t i, int64_t *ret) {
    if (!kl_parse_i64(text_at(f, i), ret)) {
        return kl_fail_state(f->err, KL_E_TYPE, KL_STATE_INVALID_TEXT_REPRESENTATION,
            "invalid input syntax for type integer: \"%.*s\"", KL_FMT(kl_utf8_cut(text_at(f, i), 200)));
    }
    return KL_OK;
}

static bool is_true_at(const struct kl__pg_call *f, size_t i) {
    return i < f->n && f->args[i].len > 0 && (f->args[i].s[0] | 32) == 't';
}

static bool read_oid(struct kl_slice text, uint32_t *ret) {
    uint64_t n;
    bool ok = kl_parse_u64(text, &n) && n <= UINT32_MAX;
    *ret = ok ? (uint32_t)n : 0;
    return ok || kl_slice_eq_str(text, "-");
}

enum kl_rc kl__pg_argument(struct kl__pg_call *f, size_t i, enum kl__pg_kind kind, const struct kl__pg_object **ret) {
    uint32_t oid;
    if (!read_oid(text_at(f, i), &oid) && kind <= KL__PG_ROLE) {
        return kl__pg_find(f->catalog, kind, text_at(f, i), f->arena, ret, f->err);
    }
    if (kind == KL__PG_ROLE && oid != 0 && kl__pg_by_oid(f->catalog, kind, oid) == NULL) {
        KL_TRY(kl__pg_list_accounts(f->catalog, f->err));
    }
    *ret = kl__pg_by_oid(f->catalog, kind, oid);
    f->is_null |= *ret == NULL;
    return KL_OK;
}

/* ---- casts ---- */

/* Converts the argument to an OID, for a cast to regclass or a similar type. With missing_ok, as in to_regclass(), the
 * argument is always treated as a name, and an unknown name yields NULL. */
static enum kl_rc oid_of_name(struct kl__pg_call *f, enum kl__pg_kind kind, bool missing_ok) {
    const struct kl__pg_object *o;
    uint32_t oid;
    if (missing_ok || !read_oid(text_at(f, 0), &oid)) {
        enum kl_rc rc = kl__pg_find(f->catalog, kind, text_at(f, 0), f->arena, &o, f->err);
        if (rc == KL_E_NOT_FOUND && missing_ok) {
            kl_err_clear(f->err);
            f->is_null = true;
            return KL_OK;
        }
        KL_TRY(rc);
        oid = o->oid;
    }
    kl_buf_u64(&f->out, oid);
    return KL_OK;
}

/* Converts the argument from an OID to the object's name, for the output of regclass and similar types. */
static enum kl_rc name_of_oid(struct kl__pg_call *f, enum kl__pg_kind kind) {
    int64_t oid;
    KL_TRY(number_at(f, 0, &oid));
    return kl__pg_write_oid(f->catalog, kind, oid, &f->out, f->err);
}

#define CASTS(type, kind)                                                                                              \
    enum kl_rc kl__pg_call_##type(struct kl__pg_call *f) { return oid_of_name(f, kind, false); }                       \
    enum kl_rc kl__pg_call_to_##type(struct kl__pg_call *f) { return oid_of_name(f, kind, true); }                     \
    enum kl_rc kl__pg_call_##type##out(struct kl__pg_call *f) { return name_of_oid(f, kind); }
CASTS(regclass, KL__PG_CLASS)
CASTS(regtype, KL__PG_TYPE)
CASTS(regnamespace, KL__PG_SCHEMA)
CASTS(regrole, KL__PG_ROLE)
CASTS(regproc, KL__PG_FUNCTION)

/* ---- definitions ---- */

enum kl_rc kl__pg_call_format_type(struct kl__pg_call *f) {
    const struct kl__pg_object *type;
    int64_t modifier = -1;
    KL_TRY(kl__pg_argument(f, 0, KL__PG_TYPE, &type));
    if (!f->args[1].null) {
        KL_TRY(number_at(f, 1, &modifier));
    }
    f->is_null = false;
    if (type == NULL) {
        kl_buf_puts(&f->out, kl_slice_eq_str(text_at(f, 0), "0") ? "-" : "???");
    } else if (type->oid == kl_pg_types[KL_PG_BPCHAR].oid && !f->args[1].null && modifier < 0) {
        kl_buf_puts(&f->out, type->name); /* write "bpchar", because "character" would imply a length of 1 */
    } else {
        kl__pg_write_type(f->catalog, type, modifier >= 0 && modifier <= INT32_MAX ? (int32_t)modifier : -1, &f->out);
    }
    return KL_OK;
}

#define OID_VECTOR_BYTES 4096 /* enough for the argument types of any function */

/* Implements oidvectortypes(). The argument arrives as text, either as '23 25' or as the array '[0:1]={23,25}'. */
enum kl_rc kl__pg_call_oidvectortypes(struct kl__pg_call *f) {
    struct kl_slice rest = text_at(f, 0);
    if (rest.len > OID_VECTOR_BYTES) {
        return kl_fail(f->err, KL_E_TOO_LARGE, "an oidvector can have at most %d bytes", OID_VECTOR_BYTES);
    }
    const char *elements = rest.len > 0 ? memchr(rest.ptr, '{', rest.len) : NULL;
    if (elements != NULL) {
        rest = kl_slice_from(rest, (size_t)(elements - rest.ptr));
    }
    for (const char *separator = ""; rest.len > 0;) {
        size_t n = 0;
        while (n < rest.len && rest.ptr[n] >= '0' && rest.ptr[n] <= '9') {
            n++;
        }
        uint32_t oid;
        if (n > 0 && read_oid(kl_slice_head(rest, n), &oid)) {
            kl_buf_puts(&f->out, separator);
            KL_TRY(kl__pg_write_oid(f->catalog, KL__PG_TYPE, oid, &f->out, f->err));
            separator = ", ";
        }
        rest = kl_slice_from(rest, KL_MAX(n, (size_t)1));
    }
    return KL_OK;
}

/* Returns true if a single pair of parentheses encloses the whole expression. */
static bool is_enclosed(struct kl_slice sql) {
    int depth = 0;
    char quote = 0;
    for (size_t i = 0; i < sql.len; i++) {
        char ch = sql.ptr[i];
        if (quote != 0) {
            quote = ch == quote ? 0 : quote;
        } else if (ch == '\'' || ch == '"') {
            quote = ch;
        } else {
            depth += (ch == '(') - (ch == ')');
        }
        if (depth == 0) {
            return i > 0 && i + 1 == sql.len;
        }
    }
    return false;
}

enum kl_rc kl__pg_call_expr(struct kl__pg_call *f) {
    struct kl_slice sql = text_at(f, 0);
    kl_buf_slice(&f->out, is_true_at(f, 2) && is_enclosed(sql) ? kl_slice(sql.ptr + 1, sql.len - 2) : sql);
    return KL_OK;
}

enum kl_rc kl__pg_call_indexdef(struct kl__pg_call *f) {
    const struct kl__pg_object *o;
    int64_t column = 0;
    KL_TRY(kl__pg_argument(f, 0, KL__PG_CLASS, &o));
    if (f->n > 1) {
        KL_TRY(number_at(f, 1, &column));
    }
    f->is_null = o == NULL || o->letter != 'i';
    if (!f->is_null && column == 0) {
        kl__pg_write_index(f->catalog, o, is_true_at(f, 2), &f->out);
    } else if (!f->is_null) {
        const struct kl_index_declaration d = kl_index_declaration(o->table, o->index);
        const struct kl_index_part *p = column > 0 && (size_t)column <= d.n_parts ? &d.parts[column - 1] : NULL;
        if (p != NULL && p->expr != NULL) {
            kl_buf_printf(&f->out, p->expr[0] == '(' && !is_true_at(f, 2) ? "(%s)" : "%s", p->expr);
        } else if (p != NULL) {
            kl__pg_write_ident(p->name, &f->out);
        }
    }
    return KL_OK;
}

enum kl_rc kl__pg_call_constraintdef(struct kl__pg_call *f) {
    const struct kl__pg_object *o;
    KL_TRY(kl__pg_argument(f, 0, KL__PG_CONSTRAINT, &o));
    if (o != NULL) {
        kl__pg_write_constraint(f->catalog, o, is_true_at(f, 1), &f->out);
        return KL_OK;
    }
    f->is_null = false; /* the next lookup decides */
    KL_TRY(kl__pg_argument(f, 0, KL__PG_DOMAIN_CHECK, &o));
    if (o != NULL) {
        kl_buf_puts(&f->out, is_true_at(f, 1) ? "CHECK (" : "CHECK ((");
        kl__pg_write_body(f->catalog, o->partner, kl_slice_str(o->check->expr), false, &f->out);
        kl_buf_puts(&f->out, is_true_at(f, 1) ? ")" : "))");
    }
    return KL_OK;
}

enum kl_rc kl__pg_call_viewdef(struct kl__pg_call *f) {
    const struct kl__pg_object *o;
    KL_TRY(kl__pg_argument(f, 0, KL__PG_CLASS, &o));
    f->is_null = o == NULL || o->table->type != KL_TABLE_VIEW || !kl__pg_sees_views(f->catalog);
    if (!f->is_null) {
        kl__pg_write_view(f->catalog, o->table, &f->out);
    }
    return KL_OK;
}

enum kl_rc kl__pg_call_ruledef(struct kl__pg_call *f) {
    const struct kl__pg_object *o;
    KL_TRY(kl__pg_argument(f, 0, KL__PG_RULE, &o));
    f->is_null = o == NULL || !kl__pg_sees_views(f->catalog);
    if (!f->is_null) {
        kl_buf_puts(&f->out, "CREATE RULE \"_RETURN\" AS\n    ON SELECT TO ");
        kl__pg_write_name(f->catalog, o->relation, !is_true_at(f, 1), &f->out);
        kl_buf_puts(&f->out, " DO INSTEAD ");
        kl__pg_write_view(f->catalog, o->table, &f->out);
    }
    return KL_OK;
}

enum kl_rc kl__pg_call_userbyid(struct kl__pg_call *f) {
    const struct kl__pg_object *role;
    KL_TRY(kl__pg_argument(f, 0, KL__PG_ROLE, &role));
    f->is_null = false;
    if (role != NULL) {
        kl_buf_puts(&f->out, role->name);
    } else {
        kl_buf_printf(&f->out, "unknown (OID=%.*s)", KL_FMT(text_at(f, 0)));
    }
    return KL_OK;
}

static enum kl_rc return_text(struct kl__pg_call *f, const char *text) {
    f->is_null = text == NULL;
    kl_buf_puts(&f->out, text != NULL ? text : "");
    return KL_OK;
}

enum kl_rc kl__pg_call_obj_description(struct kl__pg_call *f) {
    const struct kl__pg_object *o;
    KL_TRY(kl__pg_argument(f, 0, KL__PG_FUNCTION, &o));
    if (o != NULL && o->function != NULL && (f->n == 1 || kl_slice_eq_str(text_at(f, 1), "pg_proc"))) {
        return return_text(f, o->function->comment);
    }

    KL_TRY(kl__pg_argument(f, 0, KL__PG_CLASS, &o));
    if (o == NULL || (f->n > 1 && !kl_slice_eq_str(text_at(f, 1), "pg_class"))) {
        return return_text(f, NULL);
    }
    if (o->letter == 'i' && o->index != NULL) {
        return return_text(f, o->index->comment);
    }
    return return_text(f, kl__pg_is_table(o) ? o->table->comment : NULL);
}

enum kl_rc kl__pg_call_col_description(struct kl__pg_call *f) {
    const struct kl__pg_object *o;
    int64_t attnum;
    KL_TRY(kl__pg_argument(f, 0, KL__PG_CLASS, &o));
    KL_TRY(number_at(f, 1, &attnum));
    if (o == NULL || !kl__pg_is_table(o)) {
        return return_text(f, NULL);
    }
    const struct kl_column *col = kl__pg_column_at(o->table, attnum);
    if (col != NULL) {
        return return_text(f, col->comment);
    }
    return return_text(f, attnum == 0 ? o->table->comment : NULL);
}

enum kl_rc kl__pg_call_parse_ident(struct kl__pg_call *f) {
    const size_t max_bytes = 64 << 10;
    struct kl__pg_name name;
    if (text_at(f, 0).len > max_bytes) {
        return kl_fail(f->err, KL_E_TOO_LARGE, "qualified identifier is longer than %zu bytes", max_bytes);
    }
    KL_TRY(kl__pg_read_name(text_at(f, 0), f->arena, &name, f->err));
    for (size_t i = 0; i < name.n; i++) {
        kl_buf_putc(&f->out, i > 0 ? ',' : '[');
        kl_json_str(&f->out, name.parts[i]);
    }
    kl_buf_putc(&f->out, ']');
    return KL_OK;
}

/* ---- the search path ---- */

enum kl_rc kl__pg_call_current_schemas(struct kl__pg_call *f) {
    const char *current = kl__pg_current_schema(f->catalog);
    kl_buf_puts(&f->out, is_true_at(f, 0) ? "[\"pg_catalog\"" : "[");
    if (f->catalog->for_dump) { /* the result becomes the search path of the script */
        kl_buf_putc(&f->out, ']');
        return KL_OK;
    }

    if (current != NULL) {
        kl_buf_puts(&f->out, f->out.len > 1 ? "," : "");
        kl_json_str(&f->out, kl_slice_str(current));
    }
    struct kl_search_path path;
    kl_sql_search_path(f->catalog->cat, f->catalog->session, &path);
    for (size_t i = 0; i < path.n; i++) {
        kl_buf_puts(&f->out, f->out.len > 1 ? "," : "");
        kl_json_str(&f->out, kl_slice_str(kl_cat_schema_name(f->catalog->cat, path.names[i])));
    }
    kl_buf_putc(&f->out, ']');
    return KL_OK;
}

enum kl_rc kl__pg_call_temporary_schema(struct kl__pg_call *f) {
    KL_TRY(kl__pg_list_objects(f->catalog, f->err));
    kl_buf_u64(&f->out, kl__pg_oid(f->catalog->temporary));
    return KL_OK;
}

static enum kl_rc is_visible(struct kl__pg_call *f, enum kl__pg_kind kind) {
    const struct kl__pg_object *o;
    KL_TRY(kl__pg_argument(f, 0, kind, &o));
    return kl__pg_return_bool(f, o != NULL && kl__pg_is_visible(f->catalog, o));
}

enum kl_rc kl__pg_call_table_is_visible(struct kl__pg_call *f) { return is_visible(f, KL__PG_CLASS); }
enum kl_rc kl__pg_call_type_is_visible(struct kl__pg_call *f) { return is_visible(f, KL__PG_TYPE); }

/* ---- sizes ---- */

/* Adds a table's size to *bytes. Any other relation, such as an index, adds nothing. */
static enum kl_rc add_size(struct kl__pg_call *f, const struct kl__pg_object *o, int64_t *bytes) {
    struct kl__pg_size size = {0};
    if (o->letter == 'r') {
        KL_TRY(kl__pg_measure(f->catalog, o->table, &size, f->err));
    }
    *bytes += KL_MAX(size.bytes, 0);
    return KL_OK;
}

enum kl_rc kl__pg_call_relation_size(struct kl__pg_call *f) {
    const struct kl__pg_object *o;
    int64_t bytes = 0;
    KL_TRY(kl__pg_argument(f, 0, KL__PG_CLASS, &o));
    if (o != NULL && (f->n == 1 || kl_slice_eq_str(text_at(f, 1), "main"))) {
        KL_TRY(add_size(f, o, &bytes));
    }
    kl_buf_i64(&f->out, bytes);
    return KL_OK;
}

enum kl_rc kl__pg_call_database_size(struct kl__pg_call *f) {
    int64_t bytes = 0;
    KL__PG_EACH(o, f->catalog, KL__PG_CLASS) { KL_TRY(add_size(f, o, &bytes)); }
    kl_buf_i64(&f->out, bytes);
    return KL_OK;
}

/* Implements pg_size_pretty(). It switches to the next larger unit when the rounded amount reaches 10240. */
enum kl_rc kl__pg_call_size_pretty(struct kl__pg_call *f) {
    static const char *const units[] = {"bytes", "kB", "MB", "GB", "TB", "PB"};
    double size;
    size_t unit = 0;
    if (!kl_parse_double(text_at(f, 0), &size) || !(size > -1e19 && size < 1e19)) {
        return kl_fail(f->err, KL_E_TYPE, "argument of pg_size_pretty must be a number of bytes");
    }
    double amount = size < 0 ? -size : size;
    for (; unit + 1 < KL_LEN(units) && amount >= 10239.5; unit++) {
        amount /= 1024;
    }
    kl_buf_printf(&f->out, "%s%llu %s", size < 0 ? "-" : "", (unsigned long long)(amount + 0.5), units[unit]);
    return KL_OK;
}

/* ---- server and connection ---- */

enum kl_rc kl__pg_call_current_database(struct kl__pg_call *f) { return return_text(f, f->catalog->database); }

/* Implements txid_current(). KalamDB has no transaction numbers, so the result is derived from the catalog version.
 * Tools compare it with xmin to detect changed definitions. */
enum kl_rc kl__pg_call_txid_current(struct kl__pg_call *f) {
    kl_buf_u64(&f->out, kl__pg_xid(f->catalog));
    return KL_OK;
}

enum kl_rc kl__pg_call_start_time(struct kl__pg_call *f) {
    const struct kl_server_info *facts = &f->catalog->engine->options.server_info;
    struct kl_engine_node node = {0};
    if (facts->node != NULL) {
        facts->node(facts->ctx, &node);
    }
    kl_rfc3339(&f->out, node.started_us);
    return KL_OK;
}

enum kl_rc kl__pg_call_backend_pid(struct kl__pg_call *f) {
    const struct kl_connection *connection = f->catalog->session->connection;
    f->is_null = connection == NULL;
    kl_buf_i64(&f->out, connection != NULL ? connection->id : 0);
    return KL_OK;
}

enum kl_rc kl__pg_call_client_address(struct kl__pg_call *f) {
    f->is_null = f->catalog->session->client_ip.len == 0;
    kl_buf_slice(&f->out, f->catalog->session->client_ip);
    return KL_OK;
}

struct blockers {
    struct kl__pg_call *call;
    int64_t pid;
    size_t n;
};

static enum kl_rc add_blocker(void *ctx, const struct kl__locker *waiter, const struct kl__locker *blocker,
    enum kl_lock_mode mode, int64_t waited_ms) {
    struct blockers *x = ctx;
    const struct kl_session *caller = x->call->catalog->session;
    if (waiter->connection != 0 && waiter->connection == x->pid && kl__pg_sees_connection(caller, waiter->user)) {
        kl_buf_printf(&x->call->out, x->n++ > 0 ? ",%d" : "%d", (int)blocker->connection);
    }
    return KL_OK;
}

/* Implements pg_blocking_pids(). A holder without a connection is reported as 0, like a prepared transaction. */
enum kl_rc kl__pg_call_blocking_pids(struct kl__pg_call *f) {
    struct kl_engine *e = f->catalog->engine;
    if (e->follows || kl__has_other_groups(e)) {
        kl_fail(f->err, KL_E_UNSUPPORTED, "pg_blocking_pids() cannot see the locks of other servers");
        kl_err_hint(f->err, "Query system.lock_waits.");
        return KL_E_UNSUPPORTED;
    }
    struct blockers x = {.call = f};
    KL_TRY(number_at(f, 0, &x.pid));
    kl_buf_putc(&f->out, '[');
    KL_TRY(kl__locks_each_wait(e->locks, add_blocker, &x));
    kl_buf_putc(&f->out, ']');
    return KL_OK;
}

struct cancel_request {
    const struct kl_session *by;
    int64_t id;
    bool terminates;
    bool found;
};

static enum kl_rc cancel_if_match(void *ctx, const struct kl_activity *a) {
    struct cancel_request *x = ctx;
    if (a->connection->id == x->id && kl__pg_sees_connection(x->by, a->user)) {
        x->found = true;
        if (a->connection->settings == NULL) { /* it is relayed to a created database */
            kl_database_manager()->interrupt(kl_database_manager(), a->connection->id, x->terminates);
        } else if (x->terminates) {
            *a->terminated = true;
        } else if (a->state == KL_ACTIVITY_ACTIVE) {
            *a->cancelled = true;
        }
    }
    return KL_OK;
}

/* Implements pg_cancel_backend(). Returns false both for a connection that does not exist and for one that the caller
 * may not see. */
enum kl_rc kl__pg_call_cancel_backend(struct kl__pg_call *f) {
    struct cancel_request x = {.by = f->catalog->session};
    KL_TRY(kl_agent_reject(x.by, "pg_cancel_backend()", f->err));
    KL_TRY(number_at(f, 0, &x.id));
    KL_TRY(kl_engine_each_connection(f->catalog->engine, cancel_if_match, &x));
    return kl__pg_return_bool(f, x.found);
}

/* Implements pg_terminate_backend(), with the same result as pg_cancel_backend(). */
enum kl_rc kl__pg_call_terminate_backend(struct kl__pg_call *f) {
    struct kl_engine *e = f->catalog->engine;
    struct cancel_request x = {.by = f->catalog->session, .terminates = true};
    KL_TRY(kl_agent_reject(x.by, "pg_terminate_backend()", f->err));
    KL_TRY(number_at(f, 0, &x.id));
    uint16_t node = kl_connection_node((int32_t)x.id);
    if (x.id > 0 && e->cluster != NULL && node != e->options.ids->node >> 12) {
        kl_fail(f->err, KL_E_UNSUPPORTED, "pg_terminate_backend() cannot end a connection to server %u", node);
        kl_err_hint(f->err, "Run it on that server.");
        return KL_E_UNSUPPORTED;
    }
    KL_TRY(kl_engine_each_connection(e, cancel_if_match, &x));
    return kl__pg_return_bool(f, x.found);
}
