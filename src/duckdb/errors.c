/* Translates DuckDB's error messages. The first line has the form "<Kind> Error: <message>". The following lines
 * (candidates, a caret under the printed SQL, advice about settings) concern internals and are dropped. The names of
 * internal functions are never exposed.
 *
 * Only errors of execution and of Parquet files need PostgreSQL's wording. If DuckDB cannot bind an accelerated query,
 * the query runs natively. */
#include "duckdb/internal.h"

struct kind {
    const char *prefix;
    enum kl_rc rc;
    const char *replacement; /* replaces DuckDB's message, unless it is NULL */
    enum kl_sqlstate state;  /* the condition of the replacement */
};
static const struct kind kinds[] = {
    {"Out of Range Error: ", .rc = KL_E_TYPE},
    {"Conversion Error: ", .rc = KL_E_TYPE},
    {"Invalid type Error: ", .rc = KL_E_TYPE},
    {"Mismatch Type Error: ", .rc = KL_E_TYPE},
    {"Divide by Zero Error: ", .rc = KL_E_EXEC, .replacement = "division by zero", .state = KL_STATE_DIVISION_BY_ZERO},
    {"Out of Memory Error: ", .rc = KL_E_TOO_LARGE, .replacement = KL_DUCKDB__TOO_LARGE},
    {"INTERRUPT Error: ", .rc = KL_E_CANCELLED, .replacement = "canceling statement due to user request"},
    {"Not implemented Error: ", .rc = KL_E_UNSUPPORTED},
    {"Permission Error: ", .rc = KL_E_UNSUPPORTED, .replacement = "the statement uses a feature that is not permitted"},
    {"IO Error: ", .rc = KL_E_EXEC, .replacement = "the query failed while spilling to disk"},
    {"FATAL Error: ", .rc = KL_E_INTERNAL, .replacement = "the analytical engine failed"},
    {"INTERNAL Error: ", .rc = KL_E_INTERNAL, .replacement = "the analytical engine failed"},
    {"Binder Error: ", .rc = KL_E_EXEC},
    {"Catalog Error: ", .rc = KL_E_EXEC},
    {"Parser Error: ", .rc = KL_E_EXEC},
    {"Invalid Input Error: ", .rc = KL_E_EXEC},
    {"Invalid Error: ", .rc = KL_E_EXEC},
};

bool kl_duckdb__error_is_fatal(const char *text) {
    return text && (strncmp(text, "FATAL", 5) == 0 || strncmp(text, "INTERNAL", 8) == 0);
}

/* Errors that need different wording, usually PostgreSQL's. Each pattern may occur anywhere in the first line of
 * DuckDB's message. */
static const struct {
    const char *contains, *replacement;
    enum kl_rc rc;
    enum kl_sqlstate state;
} phrases[] = {
    {"abs(-32768)", "smallint out of range", KL_E_TYPE, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE},
    {"abs(-2147483648)", "integer out of range", KL_E_TYPE, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE},
    {"abs(-9223372036854775808)", "bigint out of range", KL_E_TYPE, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE},
    {"in INT16 ", "smallint out of range", KL_E_TYPE, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE},
    {"of INT16 ", "smallint out of range", KL_E_TYPE, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE},
    {"of INT32 ", "integer out of range", KL_E_TYPE, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE},
    {"of INT64 ", "bigint out of range", KL_E_TYPE, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE},
    {"of INT128 ", "numeric field overflow", KL_E_TYPE, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE},
    {"of DECIMAL(", "numeric field overflow", KL_E_TYPE, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE},
    {"in HUGEINT", "numeric field overflow", KL_E_TYPE, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE},
    {"More than one row returned by a subquery", "more than one row returned by a subquery used as an expression",
        KL_E_EXEC, KL_STATE_CARDINALITY_VIOLATION},
    {"Maximum recursion level", "the statement is nested too deeply", KL_E_UNSUPPORTED, KL_STATE_DEFAULT},
    {"Max expression depth", "the statement is nested too deeply", KL_E_UNSUPPORTED, KL_STATE_DEFAULT},
};

/* The conditions of DuckDB's errors, which arrive only as text. The first entry whose phrases both occur in
 * DuckDB's own message, in that order, applies. */
static const struct {
    enum kl_sqlstate state;
    const char *phrase, *later_phrase;
} conditions[] = {
    {KL_STATE_DUPLICATE_COLUMN, "Duplicate column name", ""},
    {KL_STATE_DIVISION_BY_ZERO, "division by zero", ""},
    {KL_STATE_CHARACTER_NOT_IN_REPERTOIRE, "invalid byte sequence", ""},
    {KL_STATE_CHARACTER_NOT_IN_REPERTOIRE, "is not valid UTF-8", ""},
    {KL_STATE_INVALID_TEXT_REPRESENTATION, "invalid input syntax", ""},
    {KL_STATE_INVALID_TEXT_REPRESENTATION, "Could not convert", ""},
    {KL_STATE_DATETIME_FIELD_OVERFLOW, "time out of range", ""},
    {KL_STATE_DATETIME_FIELD_OVERFLOW, "interval out of range", ""},
    {KL_STATE_DATETIME_FIELD_OVERFLOW, "date", "out of range"},
    {KL_STATE_DATETIME_FIELD_OVERFLOW, "timestamp ", "out of range"},
    {KL_STATE_DATETIME_FIELD_OVERFLOW, "interval field", "out of range"},
    {KL_STATE_DATETIME_FIELD_OVERFLOW, "time field", "out of range"},
    {KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE, "out of range", ""},
    {KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE, "overflow", ""},
};

static enum kl_sqlstate condition_of(struct kl_slice line) {
    for (size_t i = 0; i < KL_LEN(conditions); i++) {
        const char *at = memmem(line.ptr, line.len, conditions[i].phrase, strlen(conditions[i].phrase));
        const char *later = conditions[i].later_phrase;
        if (at && memmem(at, line.len - (size_t)(at - line.ptr), later, strlen(later))) {
            return conditions[i].state;
        }
    }
    return KL_STATE_DEFAULT;
}

/* Appends a message, replacing kl_scan_n() with "table" and removing the kl_ prefix from function names. */
static void append_without_internals(struct kl_buf *out, struct kl_slice line) {
    static const struct kl_slice scan = {"kl_scan_", 8}, hidden = {"kl_", 3};
    for (size_t i = 0; i < line.len;) {
        struct kl_slice rest = kl_slice_from(line, i);
        if (kl_slice_starts_with(rest, scan)) {
            kl_buf_puts(out, "table");
            for (i += scan.len; i < line.len && line.ptr[i] >= '0' && line.ptr[i] <= '9'; i++) {
            }
            if (kl_slice_starts_with(kl_slice_from(line, i), KL_S("()"))) {
                i += 2;
            }
        } else if (kl_slice_starts_with(rest, hidden) && (i == 0 || line.ptr[i - 1] == '"' || line.ptr[i - 1] == ' ')) {
            i += hidden.len;
        } else {
            kl_buf_putc(out, line.ptr[i++]);
        }
    }
}

/* Translates "Could not convert string 'x' to INT32", in which DuckDB names the storage type, into PostgreSQL's
 * message. Returns false for any other message. */
static bool bad_text(struct kl_slice line, struct kl_err *err) {
    static const struct kl_slice intro = {"Could not convert string '", 26};
    static const char *const types[][2] = {{"' to INT16", "smallint"}, {"' to INT32", "integer"},
        {"' to INT64", "bigint"}, {"' to INT128", "uuid"}, {"' to BOOL", "boolean"}};
    for (size_t i = 0; i < KL_LEN(types) && kl_slice_starts_with(line, intro); i++) {
        struct kl_slice text = kl_slice_from(line, intro.len);
        const char *end = memmem(text.ptr, text.len, types[i][0], strlen(types[i][0]));
        if (end && end - text.ptr <= 100) {
            kl_fail_state(err, KL_E_TYPE, KL_STATE_INVALID_TEXT_REPRESENTATION,
                "invalid input syntax for type %s: \"%.*s\"", types[i][1], (int)(end - text.ptr), text.ptr);
            return true;
        }
    }
    return false;
}

/* Sets *err from the first line of a DuckDB error and returns its code. Known messages are translated; any other keeps
 * `rc` and has its internal names removed. */
static enum kl_rc translate(enum kl_rc rc, struct kl_slice line, struct kl_err *err) {
    for (size_t i = 0; i < KL_LEN(phrases); i++) {
        if (memmem(line.ptr, line.len, phrases[i].contains, strlen(phrases[i].contains))) {
            return kl_fail_state(err, phrases[i].rc, phrases[i].state, "%s", phrases[i].replacement);
        }
    }
    if (bad_text(line, err)) {
        return KL_E_TYPE;
    }
    struct kl_buf buf;
    kl_buf_init(&buf, 4096);
    append_without_internals(&buf, kl_slice_head(line, 1024));
    struct kl_slice message = kl_buf_view(&buf);
    while (message.len && (message.ptr[message.len - 1] == '!' || message.ptr[message.len - 1] == ' ')) {
        message.len--;
    }
    kl_fail_state(err, rc, condition_of(line), "%.*s", KL_FMT(message));
    kl_buf_deinit(&buf);
    return rc;
}

enum kl_rc kl_duckdb__error(const struct kl_duckdb *d, const char *text, struct kl_err *err) {
    static const struct kl_slice io = {"IO Error: ", 10};
    struct kl_slice line = kl_slice_str(text ? text : "");
    const char *newline = line.ptr ? memchr(line.ptr, '\n', line.len) : NULL;
    if (newline) {
        line.len = (size_t)(newline - line.ptr);
    }
    bool is_out_of_memory = line.len == 0 || kl_slice_starts_with(line, KL_S("Out of Memory Error: "));
    if (is_out_of_memory && !kl_process_may_grow(0)) {
        return kl_fail(err, KL_E_MEMORY_LOW, KL_DUCKDB__MEMORY_LOW);
    }
    if (d->temp_dir == NULL && !d->options.copy_only && kl_slice_starts_with(line, KL_S("Out of Memory Error: "))) {
        kl_fail(err, KL_E_TOO_LARGE, "%s", KL_DUCKDB__TOO_LARGE);
        kl_err_hint(err, "Raise execution.query_memory_bytes, or set encryption.spill_path to allow spilling to disk.");
        return KL_E_TOO_LARGE;
    }
    if (d->options.n_directories > 0 && kl_slice_starts_with(line, io)) {
        return translate(KL_E_IO, kl_slice_from(line, io.len), err);
    }
    for (size_t i = 0; i < KL_LEN(kinds); i++) {
        struct kl_slice prefix = kl_slice_str(kinds[i].prefix);
        if (kl_slice_starts_with(line, prefix)) {
            if (kinds[i].replacement) {
                return kl_fail_state(err, kinds[i].rc, kinds[i].state, "%s", kinds[i].replacement);
            }
            return translate(kinds[i].rc, kl_slice_from(line, prefix.len), err);
        }
    }
    if (line.len == 0) {
        return kl_fail(err, KL_E_INTERNAL, "the analytical engine failed without an error message");
    }
    return translate(KL_E_EXEC, line, err);
}

kl_failure kl_duckdb__fail(struct kl_duckdb *d, const struct kl_err *err) {
    if (d->failure.rc == KL_OK) {
        d->failure = *err;
    }
    return err->rc;
}
