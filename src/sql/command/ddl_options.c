/* Parses the clauses after the column list of CREATE TABLE, in any order: WITH (...), OPTIONS (...), and the
 * keywords FLUSH POLICY, RETENTION, EPHEMERAL and MAX_BUFFER. An unknown option is rejected with a list of the known
 * ones. A known option that does not apply to the table's type is rejected by ddl_table.c. */
#include "catalog/account_table.h"
#include "sql/command/parse_time.h"

#define MAX_TTL_S 31536000     /* maximum time to live: one year */
#define MAX_RETENTION_H 876000 /* same limit as the setting retention.default_deleted_retention_hours */
#define MAX_FLUSH_ROWS 999999
#define MAX_FLUSH_S 86399
#define MAX_BUFFER_ROWS 10000000
#define MAX_USER_WRITES 1000000000
#define KNOWN_OPTIONS                                                                                                  \
    "TYPE, STORAGE_ID, USE_USER_STORAGE, FLUSH_POLICY, DELETED_RETENTION_HOURS, PURGE_WITHIN, TTL_SECONDS, "           \
    "ACCESS_LEVEL, MAX_BUFFER, SCOPE, OWNER_COLUMN, ON_ERASE, HISTORY, SHARE_HISTORY, USER_WRITES, USER_BYTES, "       \
    "RETAIN, RETAIN_BY"

static enum kl_rc duplicate_option(struct kl_parser *p, int at, const char *label) {
    return kl_sql__bad_table(p, at, "%s is specified more than once", label);
}

/* Consumes an integer option value between 1 and `max`. */
static enum kl_rc take_positive(struct kl_parser *p, const char *label, int64_t max, uint32_t *ret) {
    int64_t v;
    enum kl_rc rc = kl_sql__take_count(p, label, 1, max, &v);
    if (rc != KL_OK) {
        kl_err_prefix(p->err, "%s", kl_sql__bad_table_prefix(p));
        return rc;
    }
    *ret = (uint32_t)v;
    return KL_OK;
}

static enum kl_rc set_ttl(struct kl_parser *p, struct kl_table_clauses *c) {
    if (c->has_ttl) {
        return duplicate_option(p, kl_sql__here(p), "TTL_SECONDS");
    }
    c->has_ttl = true;
    return take_positive(p, "TTL_SECONDS", MAX_TTL_S, &c->options.ttl_seconds);
}

static enum kl_rc set_buffer(struct kl_parser *p, struct kl_table_clauses *c) {
    if (c->has_max_buffer) {
        return duplicate_option(p, kl_sql__here(p), "MAX_BUFFER");
    }
    c->has_max_buffer = true;
    return take_positive(p, "MAX_BUFFER", MAX_BUFFER_ROWS, &c->options.max_buffer);
}

/* ---- flush policies ---- */

/* Validates n and stores it as the flush policy's row limit if `rows` is true, or else as its interval in seconds. */
static enum kl_rc set_flush(struct kl_parser *p, struct kl_table_clauses *c, bool rows, int64_t n, int at) {
    uint32_t *to = rows ? &c->options.flush_rows : &c->options.flush_interval_s;
    if (n < 1) {
        return kl_sql__bad_table(p, at, "FLUSH_POLICY must specify 'rows' or 'interval' > 0");
    }
    if (n > (rows ? MAX_FLUSH_ROWS : MAX_FLUSH_S)) {
        return kl_sql__bad_table(p, at,
            rows ? "Row limit must be less than 1,000,000" : "Interval must be less than 86400 seconds (24 hours)");
    }
    if (*to > 0) {
        return duplicate_option(p, at, rows ? "the row limit of FLUSH_POLICY" : "the interval of FLUSH_POLICY");
    }
    *to = (uint32_t)n;
    c->has_flush = true;
    return KL_OK;
}

/* Parses a FLUSH_POLICY string: 'rows:N', 'interval:S', or both separated by a comma. */
static enum kl_rc flush_text(struct kl_parser *p, struct kl_table_clauses *c, struct kl_slice text, int at) {
    while (true) {
        const char *comma = text.len > 0 ? memchr(text.ptr, ',', text.len) : NULL;
        struct kl_slice part = kl_slice_trim(comma ? kl_slice(text.ptr, (size_t)(comma - text.ptr)) : text);
        const char *colon = part.len > 0 ? memchr(part.ptr, ':', part.len) : NULL;
        struct kl_slice key = colon ? kl_slice_trim(kl_slice(part.ptr, (size_t)(colon - part.ptr))) : part;
        struct kl_slice value = colon ? kl_slice_trim(kl_slice_from(part, (size_t)(colon - part.ptr) + 1)) : KL_S("");
        int64_t n;
        bool rows = kl_slice_ieq_str(key, "rows"), interval = kl_slice_ieq_str(key, "interval");
        if ((!rows && !interval) || !kl_parse_i64(value, &n)) {
            return kl_sql__bad_table(p, at,
                "invalid FLUSH_POLICY \"%.*s\"; expected 'rows:N', 'interval:SECONDS' or 'rows:N,interval:SECONDS'",
                KL_FMT(kl_slice_head(part, 60)));
        }
        KL_TRY(set_flush(p, c, rows, n, at));
        if (!comma) {
            return KL_OK;
        }
        text = kl_slice_from(text, (size_t)(comma - text.ptr) + 1);
    }
}

/* Consumes the words after FLUSH POLICY: ROW_LIMIT n, TIME_INTERVAL s, or both. */
static enum kl_rc flush_words(struct kl_parser *p, struct kl_table_clauses *c) {
    bool any = false;
    for (;;) {
        bool rows = kl_sql__take(p, "row_limit");
        if (!rows && !kl_sql__take(p, "time_interval")) {
            return any ? KL_OK : kl_sql__syntax_error(p);
        }
        int at = kl_sql__here(p);
        int64_t n;
        kl_sql__take_op(p, "=");
        KL_TRY(kl_sql__take_count(p, rows ? "ROW_LIMIT" : "TIME_INTERVAL", 0, INT64_MAX, &n));
        KL_TRY(set_flush(p, c, rows, n, at));
        any = true;
    }
}

/* ---- quotas ---- */

struct kl_slice kl_sql__next_item(struct kl_slice *list, char separator) {
    struct kl_slice text = kl_slice_trim(*list);
    const char *end = text.len > 0 ? memchr(text.ptr, separator, text.len) : NULL;
    if (end == NULL) {
        *list = KL_SLICE_NONE;
        return text;
    }
    *list = kl_slice_from(text, (size_t)(end - text.ptr) + 1);
    return kl_slice_trim(kl_slice_head(text, (size_t)(end - text.ptr)));
}

/* Parses a list such as '20 per minute, 500 per day'. Returns false if it is invalid or repeats a period. */
static bool parse_write_limits(struct kl_slice list, struct kl_table_quotas *q) {
    do {
        struct kl_slice words = kl_sql__next_item(&list, ',');
        int64_t n;
        if (!kl_parse_i64(kl_sql__next_item(&words, ' '), &n) || n < 1 || n > MAX_USER_WRITES ||
            !kl_slice_ieq_str(kl_sql__next_item(&words, ' '), "per")) {
            return false;
        }

        enum kl_period period = 0;
        while (period < KL_PERIODS && !kl_slice_ieq_str(kl_slice_trim(words), kl_period_name(period))) {
            period++;
        }
        if (period == KL_PERIODS || q->writes[period] > 0) {
            return false;
        }
        q->writes[period] = (uint32_t)n;
    } while (list.ptr != NULL);
    return true;
}

bool kl_sql__at_quota_option(struct kl_parser *p) {
    return kl_sql__at_identifier(p, "user_writes") || kl_sql__at_identifier(p, "user_bytes");
}

enum kl_rc kl_sql__take_quota_option(struct kl_parser *p, struct kl_table_clauses *c) {
    int at = kl_sql__here(p);
    bool is_writes = kl_sql__take_identifier(p, "user_writes");
    if (!is_writes && !kl_sql__take_identifier(p, "user_bytes")) {
        return kl_sql__unsupported_here(p, "combining a quota with another option", "Use a separate SET (...).");
    }
    const char *name = is_writes ? "USER_WRITES" : "USER_BYTES";
    bool *is_set = is_writes ? &c->has_user_writes : &c->has_user_bytes;
    if (*is_set) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "%s is specified more than once", name);
    }
    *is_set = true;

    struct kl_slice text;
    int64_t bytes;
    KL_TRY(kl_sql__need_op(p, "="));
    KL_TRY(kl_sql__take_string(p, &text));
    if (kl_slice_ieq_str(text, "off") || (is_writes && parse_write_limits(text, &c->options.quotas))) {
        return KL_OK;
    }
    if (!is_writes && kl_sql__parse_size(text, &bytes)) {
        c->options.quotas.bytes = (uint64_t)bytes;
        return KL_OK;
    }

    kl_fail_at(p->err, KL_E_INVALID_SQL, at, "invalid %s \"%.*s\"", name, KL_FMT(kl_utf8_cut(text, 60)));
    kl_err_hint(p->err, is_writes
                            ? "Use 'off', or a list such as '20 per minute, 500 per day'. Each of second, minute, "
                              "hour and day can have one limit, from 1 to 1000000000."
                            : "Use 'off', or a size such as '200 MB', up to 1024 TB.");
    return KL_E_INVALID_SQL;
}

/* ---- Individual options ---- */
enum kl_rc kl_sql__access_level(struct kl_parser *p, struct kl_slice text, int position, enum kl_access *ret) {
    for (int a = KL_ACCESS_PUBLIC; a <= KL_ACCESS_DBA; a++) {
        if (kl_slice_ieq_str(text, kl_access_name((enum kl_access)a))) {
            *ret = (enum kl_access)a;
            return KL_OK;
        }
    }
    return kl_fail_at(p->err, KL_E_INVALID_SQL, position,
        "invalid access level \"%.*s\"; expected PUBLIC, PRIVATE, RESTRICTED or DBA", KL_FMT(kl_slice_head(text, 60)));
}

static enum kl_rc set_type(struct kl_parser *p, struct kl_table_clauses *c, struct kl_slice text, int at) {
    for (int t = KL_TABLE_USER; t <= KL_TABLE_STREAM; t++) {
        if (kl_slice_ieq_str(text, kl_table_type_name((enum kl_table_type)t))) {
            if (c->type != 0 && c->type != (enum kl_table_type)t) {
                return kl_sql__bad_table(p, at,
                    "Conflicting table type definitions: CREATE %s TABLE vs TYPE option %.*s",
                    kl_table_type_name(c->type), KL_FMT(text));
            }
            c->type = (enum kl_table_type)t;
            return KL_OK;
        }
    }
    return kl_sql__bad_table(
        p, at, "Invalid TYPE option '%.*s'. Supported: USER, SHARED, STREAM", KL_FMT(kl_slice_head(text, 60)));
}

static enum kl_rc set_storage(struct kl_parser *p, struct kl_table_clauses *c, struct kl_slice text, int at) {
    for (size_t i = 0; i < text.len; i++) {
        char ch = text.ptr[i];
        bool ok =
            (ch >= 'a' && ch <= 'z') || (ch >= 'A' && ch <= 'Z') || (ch >= '0' && ch <= '9') || ch == '_' || ch == '-';
        if (!ok) {
            return kl_sql__bad_table(p, at, "invalid storage id \"%.*s\"", KL_FMT(kl_slice_head(text, 60)));
        }
    }
    if (!kl_cat_storage(p->ctx->cat, text)) {
        return kl_fail_at(p->err, KL_E_NOT_FOUND, at, "Storage '%.*s' does not exist", KL_FMT(kl_slice_head(text, 60)));
    }
    c->options.storage_id = text.ptr; /* NUL-terminated, like every string that is copied into an arena */
    return KL_OK;
}

enum kl_rc kl_sql__take_flag(struct kl_parser *p, bool *ret) {
    struct kl_slice text;
    int at = kl_sql__here(p);
    KL_TRY(kl_sql__take_text(p, &text));
    if (!kl_slice_ieq_str(text, "true") && !kl_slice_ieq_str(text, "false")) {
        return kl_sql__bad_table(p, at, "expected TRUE or FALSE, got \"%.*s\"", KL_FMT(kl_slice_head(text, 60)));
    }
    *ret = kl_slice_ieq_str(text, "true");
    return KL_OK;
}

static enum kl_rc set_scope(struct kl_parser *p, struct kl_table_clauses *c) {
    struct kl_slice text;
    int at = kl_sql__here(p);
    if (c->has_scope) {
        return duplicate_option(p, at, "SCOPE");
    }
    KL_TRY(kl_sql__take_text(p, &text));
    c->has_scope = true;
    c->options.shared_scope = kl_slice_ieq_str(text, "shared");
    if (c->options.shared_scope || kl_slice_ieq_str(text, "user")) {
        return KL_OK;
    }
    return kl_sql__bad_table(p, at, "invalid SCOPE \"%.*s\"; expected USER or SHARED", KL_FMT(kl_slice_head(text, 60)));
}

static enum kl_rc set_on_erase(struct kl_parser *p, struct kl_table_clauses *c) {
    struct kl_slice text;
    int at = kl_sql__here(p);
    KL_TRY(kl_sql__take_text(p, &text));
    c->has_on_erase = true;
    for (int e = KL_ON_ERASE_DELETE; e <= KL_ON_ERASE_KEEP; e++) {
        if (kl_slice_ieq_str(text, kl_on_erase_name((enum kl_on_erase)e))) {
            c->options.on_erase = (enum kl_on_erase)e;
            return KL_OK;
        }
    }
    return kl_fail_at(p->err, KL_E_INVALID_SQL, at,
        "invalid ON_ERASE \"%.*s\"; expected 'DELETE', 'SET NULL' or 'KEEP'", KL_FMT(kl_slice_head(text, 60)));
}

enum kl_rc kl_sql__take_owner_option(struct kl_parser *p, struct kl_slice name, struct kl_table_clauses *c) {
    bool column = kl_slice_ieq_str(name, "owner_column");
    if (!column && !kl_slice_ieq_str(name, "on_erase")) {
        return KL_E_DECLINED;
    }
    if (column ? c->owner_column.ptr != NULL : c->has_on_erase) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, kl_sql__here(p), "%s is specified more than once",
            column ? "OWNER_COLUMN" : "ON_ERASE");
    }
    if (!column) {
        return set_on_erase(p, c);
    }
    c->owner_column = KL_S("");
    return kl_sql__take(p, "null") ? KL_OK : kl_sql__take_text(p, &c->owner_column);
}

bool kl_sql__at_retain_option(struct kl_parser *p) {
    return kl_sql__at_identifier(p, "retain") || kl_sql__at_identifier(p, "retain_by");
}

static enum kl_rc take_retain_option(struct kl_parser *p, struct kl_table_clauses *c) {
    const int at = kl_sql__here(p);
    const bool is_column = kl_sql__at_identifier(p, "retain_by");
    if (is_column ? c->retain_by.ptr != NULL : c->has_retain) {
        return duplicate_option(p, at, is_column ? "RETAIN_BY" : "RETAIN");
    }
    kl_sql__advance(p);
    KL_TRY(kl_sql__need_op(p, "="));
    if (!is_column) {
        c->has_retain = true;
        return kl_sql__take_retain(p, &c->options.retain.seconds);
    }
    KL_TRY(kl_sql__take_text(p, &c->retain_by));
    return c->retain_by.len > 0 ? KL_OK : kl_sql__bad_table(p, at, "RETAIN_BY must name a column");
}

enum kl_rc kl_sql__may_set_retain(struct kl_parser *p, enum kl_table_type type, const struct kl_table *t) {
    const struct kl_session *s = p->ctx->session;
    const bool may_delete_all =
        type != KL_TABLE_USER && kl_auth_bypasses_policies(s) && (t == NULL || kl_auth_may_truncate(s, t));
    if (s->agent == NULL && (kl_role_is_admin(s->role) || may_delete_all)) {
        return KL_OK;
    }
    kl_fail(p->err, KL_E_PERMISSION_DENIED, "permission denied to set RETAIN, which deletes the rows of all users");
    kl_err_hint(p->err, "Use a dba account. For a SHARED table, a service account that may truncate it suffices.");
    return KL_E_PERMISSION_DENIED;
}

enum kl_rc kl_sql__set_retain(struct kl_parser *p, const struct kl_table *t, struct kl_alter *a) {
    struct kl_table_clauses c = {.options.retain = t->options.retain};
    KL_TRY(kl_sql__may_set_retain(p, t->type, t));
    do {
        if (!kl_sql__at_retain_option(p)) {
            return kl_sql__unsupported_here(
                p, "this combination of table options", "Set RETAIN and RETAIN_BY in a statement of their own.");
        }
        KL_TRY(take_retain_option(p, &c));
    } while (kl_sql__take_punct(p, ','));

    a->op = KL_ALTER_RETAIN;
    a->retain_seconds = c.options.retain.seconds;
    a->column = c.retain_by;
    if (a->retain_seconds > 0 && (t->options.retain.seconds == 0 || a->retain_seconds < t->options.retain.seconds)) {
        p->plan->notice = "deletions begin an hour after the job retention_count has counted the rows that are due";
    }
    return kl_sql__need_punct(p, ')');
}

/* Consumes one `name = value` table option into *c. */
static enum kl_rc take_option(struct kl_parser *p, struct kl_table_clauses *c) {
    struct kl_slice name, text;
    int name_at = kl_sql__here(p);
    if (kl_sql__at_quota_option(p)) {
        return kl_sql__take_quota_option(p, c);
    }
    if (kl_sql__at_retain_option(p)) {
        return take_retain_option(p, c);
    }
    enum kl_rc rc = kl_sql__take_storage_parameter(p);
    if (rc != KL_E_DECLINED) {
        return rc;
    }
    KL_TRY(kl_sql__take_text(p, &name));
    KL_TRY(kl_sql__need_op(p, "="));
    int at = kl_sql__here(p);
    if (kl_slice_ieq_str(name, "ttl_seconds")) {
        return set_ttl(p, c);
    }
    if (kl_slice_ieq_str(name, "max_buffer")) {
        return set_buffer(p, c);
    }
    rc = kl_sql__take_owner_option(p, name, c);
    if (rc != KL_E_DECLINED) {
        return rc;
    }
    if (kl_slice_ieq_str(name, "scope")) {
        return set_scope(p, c);
    }
    if (kl_slice_ieq_str(name, "history")) {
        return c->options.history_seconds > 0 || c->options.ignores_history
                   ? duplicate_option(p, at, "HISTORY")
                   : kl_sql__take_history(p, &c->options.history_seconds, &c->options.ignores_history);
    }
    if (kl_slice_ieq_str(name, "share_history")) {
        return kl_sql__take_flag(p, &c->options.shares_history);
    }
    if (kl_slice_ieq_str(name, "deleted_retention_hours")) {
        c->has_retention = true;
        return take_positive(p, "DELETED_RETENTION_HOURS", MAX_RETENTION_H, &c->options.deleted_retention_hours);
    }
    if (kl_slice_ieq_str(name, "purge_within")) {
        return c->options.purge_days > 0 ? duplicate_option(p, at, "PURGE_WITHIN")
                                         : kl_sql__take_purge_within(p, &c->options.purge_days);
    }
    if (kl_slice_ieq_str(name, "use_user_storage")) {
        c->has_user_storage = true;
        return kl_sql__take_flag(p, &c->options.use_user_storage);
    }
    bool type = kl_slice_ieq_str(name, "type"), storage = kl_slice_ieq_str(name, "storage_id");
    bool flush = kl_slice_ieq_str(name, "flush_policy"), access = kl_slice_ieq_str(name, "access_level");
    if (!type && !storage && !flush && !access) {
        return kl_sql__bad_table(
            p, name_at, "Unknown table option '%.*s'. Known options: " KNOWN_OPTIONS, KL_FMT(kl_slice_head(name, 60)));
    }
    KL_TRY(kl_sql__take_text(p, &text));
    if (access) {
        c->has_access = true;
        return kl_sql__access_level(p, text, at, &c->options.access);
    }
    if (type) {
        return set_type(p, c, text, at);
    }
    if (storage) {
        return set_storage(p, c, text, at);
    }
    return flush_text(p, c, text, at);
}

bool kl_sql__at_archiving_option(struct kl_parser *p) {
    return kl_sql__at_identifier(p, "flush_policy") || kl_sql__at_identifier(p, "storage_id") ||
           kl_sql__at_identifier(p, "deleted_retention_hours") || kl_sql__at_identifier(p, "purge_within");
}

enum kl_rc kl_sql__set_archiving(struct kl_parser *p, const struct kl_table *t, struct kl_alter *a) {
    struct kl_table_clauses c = {0};
    do {
        struct kl_slice text;
        int at = kl_sql__here(p);
        if (!kl_sql__at_archiving_option(p)) {
            return kl_sql__unsupported_here(p, "this combination of table options",
                "Set FLUSH_POLICY, STORAGE_ID, DELETED_RETENTION_HOURS and PURGE_WITHIN in a statement of their own.");
        }
        if (!kl_sql__take_identifier(p, "flush_policy")) {
            struct kl_parser value = *p;
            kl_sql__advance(&value);
            if (kl_sql__take_op(&value, "=") && kl_sql__at_word(&value, "default")) {
                kl_fail_at(p->err, KL_E_INVALID_SQL, kl_sql__here(&value), "only FLUSH_POLICY can be set to DEFAULT");
                kl_err_hint(p->err,
                    "A new table has STORAGE_ID = 'local', DELETED_RETENTION_HOURS = 168 and PURGE_WITHIN = '7 days'.");
                return KL_E_INVALID_SQL;
            }
            KL_TRY(take_option(p, &c));
            continue;
        }
        if (c.has_flush) {
            return duplicate_option(p, at, "FLUSH_POLICY");
        }
        c.has_flush = true;
        KL_TRY(kl_sql__need_op(p, "="));
        if (!kl_sql__take(p, "default")) {
            at = kl_sql__here(p);
            KL_TRY(kl_sql__take_text(p, &text));
            KL_TRY(flush_text(p, &c, text, at));
        }
    } while (kl_sql__take_punct(p, ','));

    if (!kl_table_is_stored(t) || (c.has_flush && t->options.flush_rows == KL_FLUSH_NEVER)) {
        kl_fail(p->err, KL_E_INVALID_SQL, "the rows of %s are never archived", t->qualified.ptr);
        kl_err_hint(p->err, "These options apply to the USER and SHARED tables of an application.");
        return KL_E_INVALID_SQL;
    }
    a->op = KL_ALTER_ARCHIVING;
    a->archiving.sets_flush = c.has_flush;
    a->archiving.flush_rows = c.options.flush_rows;
    a->archiving.flush_interval_s = c.options.flush_interval_s;
    a->archiving.retention_hours = c.options.deleted_retention_hours;
    a->archiving.purge_days = c.options.purge_days;
    a->archiving.storage_id = c.options.storage_id;
    return kl_sql__need_punct(p, ')');
}

static enum kl_rc option_list(struct kl_parser *p, struct kl_table_clauses *c) {
    KL_TRY(kl_sql__need_punct(p, '('));
    if (kl_sql__take_punct(p, ')')) {
        return KL_OK;
    }
    do {
        KL_TRY(take_option(p, c));
    } while (kl_sql__take_punct(p, ','));
    return kl_sql__need_punct(p, ')');
}

enum kl_rc kl_sql__parse_table_clauses(struct kl_parser *p, struct kl_table_clauses *c) {
    while (p->tok.kind != KL_TOK_END && p->tok.punct != ';' && !kl_sql__at_word(p, "as")) {
        int at = kl_sql__here(p);
        if (kl_sql__take(p, "with") || kl_sql__take(p, "options")) {
            KL_TRY(option_list(p, c));
        } else if (kl_sql__take(p, "flush policy")) {
            KL_TRY(flush_words(p, c));
        } else if (kl_sql__take(p, "retention") || kl_sql__take(p, "ttl")) {
            KL_TRY(set_ttl(p, c));
        } else if (kl_sql__take(p, "on commit")) {
            c->has_on_commit = true;
            p->plan->drop_on_commit = kl_sql__take(p, "drop");
            c->options.empties_on_commit = !p->plan->drop_on_commit && kl_sql__take(p, "delete rows");
            if (!p->plan->drop_on_commit && !c->options.empties_on_commit) {
                KL_TRY(kl_sql__need(p, "preserve rows"));
            }
        } else if (kl_sql__take(p, "tablespace")) {
            struct kl_slice name;
            KL_TRY(kl_sql__take_name(p, &name));
            if (!kl_slice_eq_str(name, "pg_default")) {
                return kl_fail_state_at(p->err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_OBJECT, at,
                    "tablespace \"%.*s\" does not exist", KL_FMT(name));
            }
        } else if (kl_sql__take(p, "ephemeral")) {
            c->ephemeral = true;
        } else if (kl_sql__take(p, "max_buffer")) {
            KL_TRY(set_buffer(p, c));
        } else if (kl_sql__take(p, "using")) {
            struct kl_slice engine;
            KL_TRY(kl_sql__take_name(p, &engine));
            return kl_fail_at(p->err, KL_E_UNSUPPORTED, at,
                "USING %.*s is not available: there is only one storage engine", KL_FMT(engine));
        } else {
            return kl_sql__syntax_error(p);
        }
    }
    return KL_OK;
}
