/* Validates and compares the names of namespaces, tables and columns. Clients depend on the wording of the error
 * messages. Any thread. */
#include "catalog/internal.h"

static const char *const reserved_namespaces[] = {"system", "default", "information_schema", "pg_catalog", "pg_temp"};
static const char *const system_namespaces[] = {"system", "information_schema", "pg_catalog"};
/* The system columns, and the fields that accompany a row in segments, live queries and topic messages. In
 * JavaScript, a member named __proto__ would set the prototype of a row. */
static const char *const reserved_columns[] = {
    "_seq", "_deleted", "_user", "_origin_seq", "_prev_seq", "_table", "_old", "_change", "_changes", "__proto__"};
/* PostgreSQL's reserved keywords, which must be quoted to be used as names. */
static const char *const keywords[] = {"all", "analyse", "analyze", "and", "any", "array", "as", "asc", "asymmetric",
    "authorization", "binary", "both", "case", "cast", "check", "collate", "collation", "column", "concurrently",
    "constraint", "create", "cross", "current_catalog", "current_date", "current_role", "current_schema",
    "current_time", "current_timestamp", "current_user", "default", "deferrable", "desc", "distinct", "do", "else",
    "end", "except", "false", "fetch", "for", "foreign", "freeze", "from", "full", "grant", "group", "having", "ilike",
    "in", "initially", "inner", "intersect", "into", "is", "isnull", "join", "lateral", "leading", "left", "like",
    "limit", "localtime", "localtimestamp", "natural", "not", "notnull", "null", "offset", "on", "only", "or", "order",
    "outer", "overlaps", "placing", "primary", "references", "returning", "right", "select", "session_user", "similar",
    "some", "symmetric", "table", "tablesample", "then", "to", "trailing", "true", "union", "unique", "user", "using",
    "variadic", "verbose", "when", "where", "window", "with"};

static bool listed(const char *const *list, size_t n, struct kl_slice name) {
    for (size_t i = 0; i < n; i++) {
        if (kl_slice_ieq_str(name, list[i])) {
            return true;
        }
    }
    return false;
}

static bool is_digit(char c) { return c >= '0' && c <= '9'; }
static bool is_word(char c) { return is_digit(c) || (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || c == '_'; }

/* Checks the characters of a name that may be any valid UTF-8 without double quotes or control characters. */
static enum kl_rc check_quoted_characters(const char *what, struct kl_slice name, struct kl_err *err) {
    bool ok = kl_utf8_valid(name);
    for (size_t i = 0; ok && i < name.len; i++) {
        ok = (unsigned char)name.ptr[i] >= ' ' && name.ptr[i] != '"' && name.ptr[i] != 0x7f;
    }
    if (!ok) {
        return kl_fail(err, KL_E_INVALID_SQL, "%s names cannot contain double quotes or control characters", what);
    }
    return KL_OK;
}

bool kl_name_is_word(struct kl_slice name) {
    size_t n = 0;
    while (n < name.len && is_word(name.ptr[n])) {
        n++;
    }
    return n == name.len;
}

static enum kl_rc check_characters(struct kl_slice name, struct kl_err *err) {
    if (memchr(name.ptr, ' ', name.len)) {
        return kl_fail(err, KL_E_INVALID_SQL, "Name cannot contain spaces");
    }
    if (!kl_name_is_word(name)) {
        return kl_fail(err, KL_E_INVALID_SQL,
            "Name '%.*s' contains invalid characters (only alphanumeric and underscore allowed)", KL_FMT(name));
    }
    return KL_OK;
}

bool kl_name_same(struct kl_slice a, struct kl_slice b) {
    return kl_slice_ieq(kl_slice_head(a, KL_NAME_PARSED_BYTES), kl_slice_head(b, KL_NAME_PARSED_BYTES));
}

static int fold(char c) { return (unsigned char)(c >= 'A' && c <= 'Z' ? c + 32 : c); }

int kl_catalog__name_cmp(const char *a, struct kl_slice b) {
    size_t i = 0;
    while (i < b.len && a[i] != '\0' && fold(a[i]) == fold(b.ptr[i])) {
        i++;
    }
    if (i == b.len) {
        return a[i] != '\0';
    }
    return a[i] == '\0' ? -1 : fold(a[i]) - fold(b.ptr[i]);
}

enum kl_rc kl_name_check(const char *what, struct kl_slice name, struct kl_err *err) {
    if (name.len == 0) {
        return kl_fail(err, KL_E_INVALID_SQL, "Name cannot be empty");
    }
    if (name.len > 64) {
        return kl_fail(err, KL_E_INVALID_SQL, "Name is too long (%zu characters, max 64)", kl_utf8_len(name));
    }
    if (strcmp(what, "column") == 0 && kl_column_is_reserved(name)) {
        return kl_fail(err, KL_E_INVALID_SQL, "Column name '%.*s' is reserved and cannot be used", KL_FMT(name));
    }
    if (strcmp(what, "column") == 0 || strcmp(what, "constraint") == 0 || strcmp(what, "index") == 0) {
        return check_quoted_characters(what, name, err);
    }
    if (strcmp(what, "table") == 0 || strcmp(what, "view") == 0) {
        /* With these restrictions, a relation's name needs no escapes in a quoted identifier or a JSON string. */
        if (memchr(name.ptr, '\\', name.len) != NULL) {
            return kl_fail(err, KL_E_INVALID_SQL, "%s names cannot contain backslashes", what);
        }
        return check_quoted_characters(what, name, err);
    }
    if (is_digit(name.ptr[0])) {
        return kl_fail(err, KL_E_INVALID_SQL, "Name cannot start with a number");
    }
    KL_TRY(check_characters(name, err));
    if (strcmp(what, "namespace") == 0 && listed(reserved_namespaces, KL_LEN(reserved_namespaces), name)) {
        return kl_fail(err, KL_E_INVALID_SQL, "Namespace '%.*s' is reserved and cannot be used", KL_FMT(name));
    }
    return KL_OK;
}

void kl_name_to_path(const char *name, struct kl_buf *out) {
    for (; *name != '\0'; name++) {
        kl_buf_printf(out, is_word(*name) ? "%c" : "%%%02X", (unsigned char)*name);
    }
}

bool kl_column_is_reserved(struct kl_slice name) { return listed(reserved_columns, KL_LEN(reserved_columns), name); }

bool kl_name_is_keyword(struct kl_slice word) { return listed(keywords, KL_LEN(keywords), word); }

bool kl_namespace_is_system(struct kl_slice ns) { return listed(system_namespaces, KL_LEN(system_namespaces), ns); }
