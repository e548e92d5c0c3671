/* The list of built-in settings, and validation of their values.
 *
 * A value that would change query results is either honored or rejected. Settings that only tune PostgreSQL are
 * accepted, because tools send them automatically. Their descriptions state that they have no effect. */
#include "sql/settings/settings.h"
#include "types/zone.h"

#include <stdlib.h>

#define REPORTED KL_SETTING_REPORTED
#define FIXED KL_SETTING_FIXED
#define HTTP KL_SETTING_HTTP
#define TEXT KL_SETTING_TEXT
#define BOOL KL_SETTING_BOOL
#define ENUM KL_SETTING_ENUM
#define INTEGER KL_SETTING_INTEGER
#define DURATION KL_SETTING_DURATION
#define FRACTION KL_SETTING_FRACTION
#define UTC_NAMES "UTC|Etc/UTC|GMT|Etc/GMT"
#define LEVELS "read committed|serializable|repeatable read|read uncommitted"
#define NO_EFFECT "Accepted for compatibility with PostgreSQL; has no effect."

/* Sorted by lowercase name, for kl_setting_find. */
const struct kl_setting_def kl_setting_list[] = {
    {"application_name", "", TEXT, REPORTED, NULL, "The name of the client application, shown in pg_stat_activity."},
    {"bytea_output", "hex", ENUM, 0, "hex|escape", "The output format for binary strings."},
    {"check_function_bodies", "on", BOOL, 0, NULL, "Whether CREATE FUNCTION resolves the names in an SQL body."},
    {"client_encoding", "UTF8", TEXT, REPORTED | HTTP, "UTF8|SQL_ASCII", "The client's character set."},
    {"client_min_messages", "notice", ENUM, 0, "debug5|debug4|debug3|debug2|debug1|debug|log|info|notice|warning|error",
        "The lowest message severity that is sent to the client."},
    {"cpu_index_tuple_cost", "0.005", TEXT, 0, NULL, NO_EFFECT},
    {"cpu_operator_cost", "0.0025", TEXT, 0, NULL, NO_EFFECT},
    {"cpu_tuple_cost", "0.01", TEXT, 0, NULL, NO_EFFECT},
    {"DateStyle", "ISO, MDY", TEXT, REPORTED | HTTP, "ISO, MDY|ISO, YMD", "The display format for dates and times."},
    {"default_table_access_method", "heap", TEXT, 0, "heap", NO_EFFECT},
    {"default_tablespace", "", TEXT, 0, NULL, NO_EFFECT},
    {"default_transaction_deferrable", "off", BOOL, 0, NULL, NO_EFFECT},
    {"default_transaction_isolation", "read committed", ENUM, HTTP, LEVELS, "The isolation level of new transactions."},
    {"default_transaction_read_only", "off", BOOL, REPORTED, NULL,
        "Whether new transactions are read-only by default."},
    {"default_with_oids", "off", BOOL, 0, "off", NO_EFFECT},
    {"effective_cache_size", "4GB", TEXT, 0, NULL, NO_EFFECT},
    {"enable_async_append", "on", BOOL, 0, NULL, NO_EFFECT},
    {"enable_bitmapscan", "on", BOOL, 0, NULL, NO_EFFECT},
    {"enable_gathermerge", "on", BOOL, 0, NULL, NO_EFFECT},
    {"enable_hashagg", "on", BOOL, 0, NULL, NO_EFFECT},
    {"enable_hashjoin", "on", BOOL, 0, NULL, NO_EFFECT},
    {"enable_incremental_sort", "on", BOOL, 0, NULL, NO_EFFECT},
    {"enable_indexonlyscan", "on", BOOL, 0, NULL, NO_EFFECT},
    {"enable_indexscan", "on", BOOL, 0, NULL, NO_EFFECT},
    {"enable_material", "on", BOOL, 0, NULL, NO_EFFECT},
    {"enable_memoize", "on", BOOL, 0, NULL, NO_EFFECT},
    {"enable_mergejoin", "on", BOOL, 0, NULL, NO_EFFECT},
    {"enable_nestloop", "on", BOOL, 0, NULL, NO_EFFECT},
    {"enable_parallel_append", "on", BOOL, 0, NULL, NO_EFFECT},
    {"enable_parallel_hash", "on", BOOL, 0, NULL, NO_EFFECT},
    {"enable_partition_pruning", "on", BOOL, 0, NULL, NO_EFFECT},
    {"enable_partitionwise_aggregate", "off", BOOL, 0, NULL, NO_EFFECT},
    {"enable_partitionwise_join", "off", BOOL, 0, NULL, NO_EFFECT},
    {"enable_seqscan", "on", BOOL, 0, NULL, NO_EFFECT},
    {"enable_sort", "on", BOOL, 0, NULL, NO_EFFECT},
    {"enable_tidscan", "on", BOOL, 0, NULL, NO_EFFECT},
    {"escape_string_warning", "on", BOOL, 0, NULL, NO_EFFECT},
    {"extra_float_digits", "1", INTEGER, 0, "1|2|3",
        "Floating-point values are displayed in the shortest form that preserves their precision."},
    {"idle_in_transaction_session_timeout", "0", DURATION, 0, NULL,
        "Closes a connection that is idle in a transaction for this long. 0 disables the timeout."},
    {"idle_session_timeout", "0", DURATION, 0, NULL,
        "Closes a connection that is idle outside a transaction for this long. 0 disables the timeout."},
    {"in_hot_standby", "off", BOOL, REPORTED | FIXED, NULL,
        "Always off, because every node of a cluster accepts writes."},
    {"integer_datetimes", "on", BOOL, REPORTED | FIXED | HTTP, NULL,
        "Always on, because times are stored as integer microseconds."},
    {"IntervalStyle", "postgres", ENUM, REPORTED, "postgres|iso_8601", "The display format for intervals."},
    {"is_superuser", "off", BOOL, REPORTED | FIXED, NULL, "Whether the user has the role dba or system."},
    {"jit", "off", BOOL, 0, NULL, NO_EFFECT},
    {"jit_above_cost", "100000", TEXT, 0, NULL, NO_EFFECT},
    {"jit_inline_above_cost", "500000", TEXT, 0, NULL, NO_EFFECT},
    {"jit_optimize_above_cost", "500000", TEXT, 0, NULL, NO_EFFECT},
    {"kalam.after_ddl", "off", BOOL, 0, NULL, "Whether a service account has run DDL in this session."},
    {"kalam.as_user", "", TEXT, 0, NULL, "The user that statements run as, as with EXECUTE AS USER."},
    {"kalam.create_users", "off", BOOL, 0, NULL,
        "Whether choosing a missing user creates it, and USER tables require a chosen user."},
    {"kalam.discard_history", "off", BOOL, 0, NULL, "Whether every type change has the clause DISCARD HISTORY."},
    {"kalam.initial_privileges", "on", BOOL, 0, NULL, "Whether users start with all privileges on a new table."},
    {"kalam.migration", "off", BOOL, FIXED, NULL, "Whether the session applies a file for kalam migrate."},
    {"kalam.users", "default", ENUM, 0, "default|own|all",
        "If all, statements use USER tables as in EXECUTE AS ALL USERS."},
    {"lc_collate", "C", TEXT, FIXED, NULL, "The collation. Strings are sorted by their bytes."},
    {"lc_ctype", "C.UTF-8", TEXT, FIXED, NULL, "The locale for character classification and case conversion."},
    {"lc_messages", "C", TEXT, 0, NULL, NO_EFFECT},
    {"lock_timeout", "0", DURATION, HTTP, NULL,
        "The maximum time to wait for a row that another transaction has changed."},
    {"maintenance_work_mem", "64MB", TEXT, 0, NULL, NO_EFFECT},
    {"max_identifier_length", "63", INTEGER, FIXED, NULL, "The maximum length of an identifier, in bytes."},
    {"max_index_keys", "32", INTEGER, FIXED, NULL, "Reported for compatibility with PostgreSQL drivers."},
    {"parallel_setup_cost", "1000", TEXT, 0, NULL, NO_EFFECT},
    {"parallel_tuple_cost", "0.1", TEXT, 0, NULL, NO_EFFECT},
    {"password_encryption", "scram-sha-256", ENUM, 0, "scram-sha-256",
        "The algorithm that is used to verify passwords."},
    {"pg_trgm.similarity_threshold", "0.3", FRACTION, 0, NULL, "The similarity that the operator % requires."},
    {"pg_trgm.strict_word_similarity_threshold", "0.5", FRACTION, 0, NULL,
        "The strict word similarity that the operators <<% and %>> require."},
    {"pg_trgm.word_similarity_threshold", "0.6", FRACTION, 0, NULL,
        "The word similarity that the operators <% and %> require."},
    {"random_page_cost", "4", TEXT, 0, NULL, NO_EFFECT},
    {"role", "none", TEXT, 0, NULL, "The user that statements run as, with that user's privileges."},
    {"row_security", "on", BOOL, 0, NULL, "If off, a statement fails if row-level security policies apply to it."},
    {"search_path", "\"$user\", public", TEXT, KL_SETTING_NAMES, NULL,
        "Unqualified names refer to the first of these namespaces that exists."},
    {"seq_page_cost", "1", TEXT, 0, NULL, NO_EFFECT},
    {"server_encoding", "UTF8", TEXT, REPORTED | FIXED, NULL, "The server's character set."},
    {"server_version", "15.0", TEXT, REPORTED | FIXED, NULL,
        "The PostgreSQL version that the server is compatible with."},
    {"server_version_num", "150000", INTEGER, FIXED, NULL, "The value of server_version as an integer."},
    {"session_authorization", "", TEXT, REPORTED | FIXED, NULL, "The user that the connection is authenticated as."},
    {"standard_conforming_strings", "on", BOOL, REPORTED | HTTP, "on",
        "Backslashes in '...' strings are ordinary characters."},
    {"statement_timeout", "0", DURATION, HTTP, NULL,
        "The maximum duration of a statement. 0 disables the timeout. Only dba and system can exceed the server's "
        "limit."},
    {"synchronize_seqscans", "on", BOOL, 0, NULL,
        "If off while search_path is empty, the connection is treated as that of pg_dump."},
    {"synchronous_commit", "on", ENUM, 0, "on|off|local|remote_write|remote_apply", NO_EFFECT},
    {"TimeZone", "UTC", TEXT, REPORTED | HTTP, NULL, "The time zone for parsing and displaying timestamps."},
    {"transaction_deferrable", "off", BOOL, KL_SETTING_TRANSACTION, NULL, NO_EFFECT},
    {"transaction_isolation", "read committed", ENUM, KL_SETTING_TRANSACTION, LEVELS,
        "The isolation level of the current transaction."},
    {"transaction_read_only", "off", BOOL, KL_SETTING_TRANSACTION, NULL,
        "Whether the current transaction is read-only."},
    {"work_mem", "4MB", TEXT, 0, NULL, NO_EFFECT},
    {"xmloption", "content", ENUM, 0, "content|document", NO_EFFECT},
};
const size_t kl_setting_count = KL_LEN(kl_setting_list);

static int lowercase(char c) { return c >= 'A' && c <= 'Z' ? c | 32 : (unsigned char)c; }

static int compare_name(const void *key, const void *element) {
    const struct kl_slice *name = key;
    const char *known = ((const struct kl_setting_def *)element)->name;
    for (size_t i = 0; i < name->len; i++) {
        int order = known[i] != '\0' ? lowercase(name->ptr[i]) - lowercase(known[i]) : 1;
        if (order != 0) {
            return order;
        }
    }
    return known[name->len] != '\0' ? -1 : 0;
}

const struct kl_setting_def *kl_setting_find(struct kl_slice name) {
    return bsearch(&name, kl_setting_list, kl_setting_count, sizeof(*kl_setting_list), compare_name);
}

bool kl_setting_is_tuning(struct kl_slice name) {
    const struct kl_setting_def *d = kl_setting_find(name);
    if (d != NULL) {
        return strcmp(d->description, NO_EFFECT) == 0;
    }
    return kl_slice_starts_with(name, KL_S("hnsw.")) || kl_slice_starts_with(name, KL_S("ivfflat."));
}

bool kl_setting_is_allowed_in_routine(struct kl_slice name) {
    return kl_setting_is_tuning(name) || kl_slice_ieq_str(name, "statement_timeout");
}

/* ---- values ---- */

static const struct {
    const char *name;
    int64_t ms;
} units[] = {{"d", 86400000}, {"h", 3600000}, {"min", 60000}, {"s", 1000}, {"ms", 1}};

/* Microseconds are rounded up to a whole millisecond, because 0 would disable the timeout. */
int64_t kl_setting_ms(struct kl_slice value) {
    size_t digits = 0;
    int64_t n;
    while (digits < value.len && value.ptr[digits] >= '0' && value.ptr[digits] <= '9') {
        digits++;
    }
    if (digits > 10 || !kl_parse_i64(kl_slice_head(value, digits), &n)) {
        return -1;
    }
    struct kl_slice unit = kl_slice_trim(kl_slice_from(value, digits));
    int64_t ms = -1;
    if (unit.len == 0) {
        ms = n;
    } else if (kl_slice_eq_str(unit, "us")) {
        ms = (n + 999) / 1000;
    }
    for (size_t i = 0; i < KL_LEN(units); i++) {
        ms = kl_slice_eq_str(unit, units[i].name) ? n * units[i].ms : ms;
    }
    return ms <= INT32_MAX ? ms : -1;
}

void kl_setting__put_duration(int64_t ms, struct kl_buf *out) {
    size_t i = 0;
    while (ms % units[i].ms != 0) {
        i++;
    }
    kl_buf_printf(out, "%lld%s", (long long)(ms / units[i].ms), ms > 0 ? units[i].name : "");
}

/* Compares two values, ignoring case, spaces, single quotes, '-' and '_'. Quotes are ignored because asyncpg sends
 * 'utf-8' with its quotes. */
static bool values_match(struct kl_slice a, struct kl_slice b) {
    for (size_t i = 0, k = 0;; i++, k++) {
        while (i < a.len && strchr(" '-_", a.ptr[i]) != NULL) {
            i++;
        }
        while (k < b.len && strchr(" '-_", b.ptr[k]) != NULL) {
            k++;
        }
        if (i == a.len || k == b.len || !kl_slice_ieq(kl_slice(a.ptr + i, 1), kl_slice(b.ptr + k, 1))) {
            return i == a.len && k == b.len;
        }
    }
}

/* Looks up a value in a |-separated list, and returns the list's spelling of it. The result has a NULL ptr if the value
 * is not listed. */
static struct kl_slice find_in(const char *list, struct kl_slice value) {
    for (size_t n; *list != '\0'; list += n + (list[n] == '|')) {
        n = strcspn(list, "|");
        if (values_match(kl_slice(list, n), value)) {
            return kl_slice(list, n);
        }
    }
    return KL_SLICE_NONE;
}

/* Maps an alternative spelling such as "true" to the canonical one, "on". Returns any other value unchanged. */
static struct kl_slice canonical_spelling(const struct kl_setting_def *d, struct kl_slice value) {
    static const struct {
        const char *setting; /* name of the setting, or NULL for all BOOL settings */
        const char *others, *usual;
    } spellings[] = {
        {NULL, "on|true|yes|1|t|y", "on"},
        {NULL, "off|false|no|0|f|n", "off"},
        {"client_encoding", "unicode", "UTF8"},
        {"DateStyle", "ISO|MDY|ISO, US|MDY, ISO", "ISO, MDY"},
        {"TimeZone", "Z|Zulu|UCT|Universal|Etc/Universal|0|+0|00:00|+00|+00:00|UTC0|GMT0|GMT+0|GMT+00:00", "UTC"},
    };
    for (size_t i = 0; i < KL_LEN(spellings); i++) {
        bool applies = spellings[i].setting ? strcmp(spellings[i].setting, d->name) == 0 : d->type == BOOL;
        if (applies && find_in(spellings[i].others, value).ptr != NULL) {
            return kl_slice_str(spellings[i].usual);
        }
    }
    return value;
}

static enum kl_rc reject_value(const struct kl_setting_def *d, struct kl_slice value, struct kl_err *err) {
    enum kl_rc rc = kl_fail(err, KL_E_INVALID_INPUT, "invalid value for parameter \"%s\": \"%.*s\"", d->name,
        KL_FMT(kl_utf8_cut(value, 80)));
    if (strcmp(d->name, "TimeZone") == 0) {
        kl_err_hint(
            err, "Use a name from pg_timezone_names, such as 'Europe/Paris', or hours east of UTC, such as -8.");
    } else if (d->type == DURATION) {
        kl_err_hint(err, "Specify a number of milliseconds, or a string such as '5s' or '2min'.");
    } else if (d->type == FRACTION) {
        kl_err_hint(err, "Specify a number from 0 to 1.");
    } else {
        kl_err_hint(err, "Available values: %s.", d->values != NULL ? d->values : "on|off");
    }
    return rc;
}

/* Parses a time zone that is given as a number of hours or as INTERVAL '...', both east of Greenwich. */
static bool parse_offset(struct kl_slice value, double *ret_seconds) {
    const struct kl_slice prefix = KL_S("interval '");
    struct kl_val v;
    if (kl_val_parse(KL_TYPE(DOUBLE), value, NULL, &v, NULL) == KL_OK) {
        *ret_seconds = v.d * 3600;
        return true;
    }
    if (value.len <= prefix.len || !kl_slice_ieq(kl_slice_head(value, prefix.len), prefix) ||
        value.ptr[value.len - 1] != '\'' ||
        kl_interval_parse(kl_slice(value.ptr + prefix.len, value.len - prefix.len - 1), &v.iv, NULL) != KL_OK) {
        return false;
    }
    *ret_seconds = (double)v.iv.us / 1e6;
    return v.iv.months == 0 && v.iv.days == 0;
}

/* Writes the name that SHOW displays for a time zone to the empty buffer `out`. Returns false if it is invalid. */
static bool put_zone(struct kl_slice value, struct kl_buf *out) {
    struct kl_slice utc = find_in(UTC_NAMES, value);
    struct kl_time_settings time;
    double seconds;
    if (!parse_offset(value, &seconds)) {
        kl_buf_slice(out, utc.ptr != NULL ? utc : value);
    } else if (seconds == 0) {
        kl_buf_puts(out, "UTC");
    } else if (seconds > -86400 && seconds < 86400) {
        kl_buf_putc(out, '<');
        kl_zone_format_offset((int32_t)seconds, out);
        kl_buf_putc(out, '>');
        kl_zone_format_offset(-(int32_t)seconds, out);
    }

    bool is_valid = kl_time_set_zone(&time, kl_buf_view(out));
    if (time.zone > 0) {
        kl_buf_clear(out);
        kl_buf_puts(out, kl_zone_name(time.zone));
    }
    return is_valid;
}

enum kl_rc kl_setting__check(
    const struct kl_setting_def *d, struct kl_slice value, struct kl_buf *out, struct kl_err *err) {
    if (strcmp(d->name, "TimeZone") == 0) {
        return put_zone(canonical_spelling(d, value), out) ? KL_OK : reject_value(d, value, err);
    }
    if (d->type == DURATION) {
        int64_t ms = kl_setting_ms(kl_slice_trim(value));
        if (ms < 0) {
            return reject_value(d, value, err);
        }
        kl_setting__put_duration(ms, out);
        return KL_OK;
    }
    if (d->type == FRACTION) {
        struct kl_val v;
        if (kl_val_parse(KL_TYPE(DOUBLE), value, NULL, &v, NULL) != KL_OK || !(v.d >= 0 && v.d <= 1)) {
            return reject_value(d, value, err);
        }
        kl_val_to_text(&v, out);
        return KL_OK;
    }
    const char *values = d->values;
    if (values == NULL && d->type == BOOL) {
        values = "on|off";
    }
    bool negative = d->type != TEXT && value.len > 0 && value.ptr[0] == '-';
    struct kl_slice known = values != NULL ? find_in(values, canonical_spelling(d, value)) : value;
    if (values != NULL && (known.ptr == NULL || negative)) {
        return reject_value(d, value, err);
    }
    kl_buf_slice(out, known);
    return KL_OK;
}

enum kl_rc kl_setting_check_http(
    const struct kl_setting_def *d, struct kl_slice value, struct kl_buf *out, struct kl_err *err) {
    KL_ASSERT(d->flags & HTTP);
    enum kl_rc rc = kl_setting__check(d, value, out, err);
    if (d->type == DURATION || d->type == ENUM) {
        return rc;
    }
    if (rc == KL_OK && find_in(strcmp(d->name, "TimeZone") == 0 ? UTC_NAMES : d->initial, kl_buf_view(out)).ptr) {
        return KL_OK;
    }
    kl_err_clear(err);
    return kl_fail(err, KL_E_UNSUPPORTED, "%s supports only the value %s over HTTP, not \"%.*s\"", d->name, d->initial,
        KL_FMT(kl_utf8_cut(value, 60)));
}
