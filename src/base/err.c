/* Error messages, and the tables that are generated from api/errors.def and api/sqlstates.def.
 *
 * Every message is first formatted into a scratch buffer, so it may include the error's previous message, as in
 * kl_fail(err, rc, "open: %s", err->msg). A message that does not fit is truncated at a character boundary, because it
 * is sent to clients as JSON and must remain valid UTF-8. There is no shared state. Any thread. */
#include "base/err.h"
#include "base/err_custom.h"
#include "base/internal.h"
#include "base/text.h"
#include "base/timeout_cause.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#define CUSTOM_SQLSTATE ((enum kl_err_field)'C')
#define RAISED ((enum kl_err_field)'!')  /* tag of the field that kl_err_mark_raised adds */
#define DELAYED ((enum kl_err_field)'~') /* tag of the field that kl_err_mark_delayed adds */

struct rc_info {
    const char *name, *wire;
    int status;
    bool retryable;
    const char *state;
};

static const struct rc_info rc_table[] = {
#define KL_ERROR(name, wire, status, retry, state) {#name, wire, status, retry, state},
#include "../../api/errors.def"
#undef KL_ERROR
};

static const struct rc_info *rc_info(enum kl_rc rc) {
    KL_ASSERT((unsigned)rc < KL_LEN(rc_table));
    return &rc_table[rc];
}

const char *kl_rc_wire(enum kl_rc rc) { return rc_info(rc)->wire; }

const char *kl_rc_name(enum kl_rc rc) { return rc_info(rc)->name; }

int kl_rc_http_status(enum kl_rc rc) { return rc_info(rc)->status; }

bool kl_rc_retryable(enum kl_rc rc) { return rc_info(rc)->retryable; }

static const char *const sqlstates[] = {
#define KL_SQLSTATE(name, code) [KL_STATE_##name] = (code),
#include "../../api/sqlstates.def"
#undef KL_SQLSTATE
};

const char *kl_err_sqlstate(const struct kl_err *err, enum kl_rc rc) {
    if (err->state == KL_STATE_DEFAULT || kl_rc_http_status(rc) != 400) {
        return rc_info(rc)->state;
    }
    KL_ASSERT((unsigned)err->state < KL_LEN(sqlstates));
    struct kl_slice custom = kl_err_field(err, CUSTOM_SQLSTATE);
    return custom.len > 0 ? custom.ptr : sqlstates[err->state];
}

enum kl_sqlstate kl_sqlstate_parse(struct kl_slice code) {
    for (int state = KL_STATE_DEFAULT + 1; state < KL_STATE_COUNT_; state++) {
        if (kl_slice_eq_str(code, sqlstates[state])) {
            return (enum kl_sqlstate)state;
        }
    }
    return KL_STATE_DEFAULT;
}

static void trim_partial_char(char *text) { text[kl_base__whole_chars(kl_slice_str(text))] = '\0'; }

static void format_text(char *out, size_t size, const char *fmt, va_list ap) {
    char scratch[sizeof((struct kl_err *)0)->msg];
    KL_ASSERT(size <= sizeof scratch);
    int n = vsnprintf(scratch, size, fmt, ap);
    if (n < 0) {
        scratch[0] = '\0';
    } else if ((size_t)n >= size) {
        trim_partial_char(scratch);
    }
    memcpy(out, scratch, strlen(scratch) + 1);
}

/* Resets everything except the result code and the message. */
static void clear_fields(struct kl_err *err) {
    err->state = KL_STATE_DEFAULT;
    err->mark = KL_MARK_NONE;
    err->position = 0;
    err->argument = 0;
    err->statement = 0;
    err->label_len = err->suffix_at = err->fields_len = 0;
    err->is_syntax = false;
    err->hint[0] = '\0';
}

static void fail_text(
    struct kl_err *err, enum kl_rc rc, enum kl_sqlstate state, int position, const char *fmt, va_list ap) {
    format_text(err->msg, sizeof err->msg, fmt, ap);
    clear_fields(err);
    err->rc = rc;
    err->state = state;
    err->position = position;
}

kl_failure kl_fail(struct kl_err *err, enum kl_rc rc, const char *fmt, ...) {
    if (err) {
        va_list ap;
        va_start(ap, fmt);
        fail_text(err, rc, KL_STATE_DEFAULT, 0, fmt, ap);
        va_end(ap);
    }
    return rc;
}

kl_failure kl_fail_at(struct kl_err *err, enum kl_rc rc, int position, const char *fmt, ...) {
    if (err) {
        va_list ap;
        va_start(ap, fmt);
        fail_text(err, rc, KL_STATE_DEFAULT, position, fmt, ap);
        va_end(ap);
    }
    return rc;
}

kl_failure kl_fail_state(struct kl_err *err, enum kl_rc rc, enum kl_sqlstate state, const char *fmt, ...) {
    if (err) {
        va_list ap;
        va_start(ap, fmt);
        fail_text(err, rc, state, 0, fmt, ap);
        va_end(ap);
    }
    return rc;
}

kl_failure kl_fail_state_at(
    struct kl_err *err, enum kl_rc rc, enum kl_sqlstate state, int position, const char *fmt, ...) {
    if (err) {
        va_list ap;
        va_start(ap, fmt);
        fail_text(err, rc, state, position, fmt, ap);
        va_end(ap);
    }
    return rc;
}

void kl_err_set_mark(struct kl_err *err, enum kl_err_mark mark) {
    if (err) {
        err->mark = mark;
    }
}

enum kl_rc kl_err_mark_syntax(struct kl_err *err) {
    if (err) {
        err->is_syntax = true;
    }
    return KL_E_INVALID_SQL;
}

void kl_err_hint(struct kl_err *err, const char *fmt, ...) {
    if (err) {
        va_list ap;
        va_start(ap, fmt);
        format_text(err->hint, sizeof err->hint, fmt, ap);
        va_end(ap);
    }
}

void kl_err_prefix(struct kl_err *err, const char *fmt, ...) {
    if (!err) {
        return;
    }
    char prefix[sizeof err->msg];
    va_list ap;
    va_start(ap, fmt);
    format_text(prefix, sizeof prefix, fmt, ap);
    va_end(ap);
    size_t len = strlen(prefix);
    const char *separator = len == 0 || prefix[len - 1] == ' ' ? "" : ": ";
    err->label_len = 0;
    if (err->suffix_at > 0) {
        err->suffix_at = (uint16_t)KL_MIN(err->suffix_at + len + strlen(separator), sizeof err->msg);
    }

    char whole[2 * sizeof err->msg + 2];
    snprintf(whole, sizeof whole, "%s%s%s", prefix, separator, err->msg);
    if (strlen(whole) < sizeof err->msg) {
        memcpy(err->msg, whole, strlen(whole) + 1);
        return;
    }
    memcpy(err->msg, whole, sizeof err->msg - 1);
    err->msg[sizeof err->msg - 1] = '\0';
    trim_partial_char(err->msg);
}

void kl_err_clear(struct kl_err *err) {
    if (err) {
        err->rc = KL_OK;
        err->msg[0] = '\0';
        clear_fields(err);
    }
}

/* ---- optional fields ---- */

static void add_field(struct kl_err *err, enum kl_err_field field, const char *text) {
    const size_t overhead = 2; /* the tag and the NUL byte */
    if (err == NULL || text == NULL || err->fields_len + overhead >= sizeof err->fields) {
        return;
    }
    char *at = err->fields + err->fields_len;
    size_t len = kl_utf8_cut(kl_slice_str(text), sizeof err->fields - err->fields_len - overhead).len;
    at[0] = (char)field;
    memcpy(at + 1, text, len);
    at[len + 1] = '\0';
    err->fields_len = (uint16_t)(err->fields_len + len + overhead);
}

struct kl_slice kl_err_field(const struct kl_err *err, enum kl_err_field field) {
    for (const char *at = err->fields; at < err->fields + err->fields_len; at += strlen(at) + 1) {
        if (at[0] == (char)field) {
            return kl_slice_str(at + 1);
        }
    }
    return KL_S("");
}

bool kl_err_set_sqlstate(struct kl_err *err, struct kl_slice code) {
    char text[6];
    snprintf(text, sizeof text, "%.*s", KL_FMT(code));
    if (code.len != 5 || strspn(text, "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ") != 5) {
        return false;
    }
    enum kl_sqlstate state = kl_sqlstate_parse(code);
    if (err != NULL) {
        err->state = state != KL_STATE_DEFAULT ? state : KL_STATE_RAISE_EXCEPTION;
    }
    if (state == KL_STATE_DEFAULT && strcmp(text, "00000") != 0) { /* an error cannot have the code for success */
        add_field(err, CUSTOM_SQLSTATE, text);
    }
    return true;
}

void kl_err_set_name(struct kl_err *err, enum kl_err_field field, struct kl_slice name) {
    char text[64];
    snprintf(text, sizeof text, "%.*s", KL_FMT(kl_utf8_cut(name, sizeof text - 1)));
    add_field(err, field, name.len > 0 ? text : NULL);
}

void kl_err_mark_raised(struct kl_err *err) { add_field(err, RAISED, "t"); }

bool kl_err_is_raised(const struct kl_err *err) {
    return err->state == KL_STATE_RAISE_EXCEPTION || kl_err_field(err, RAISED).len > 0;
}

void kl_err_mark_delayed(struct kl_err *err) { add_field(err, DELAYED, "t"); }

bool kl_err_is_delayed(const struct kl_err *err) { return kl_err_field(err, DELAYED).len > 0; }

void kl_err_set_constraint(struct kl_err *err, const char *ns, const char *table, const char *constraint) {
    add_field(err, KL_ERR_NAMESPACE, ns);
    add_field(err, KL_ERR_TABLE, table);
    add_field(err, KL_ERR_CONSTRAINT, constraint);
}

void kl_err_set_column(struct kl_err *err, const char *ns, const char *table, const char *column) {
    add_field(err, KL_ERR_NAMESPACE, ns);
    add_field(err, KL_ERR_TABLE, table);
    add_field(err, KL_ERR_COLUMN, column);
}

void kl_err_set_detail(struct kl_err *err, const char *fmt, ...) {
    char text[sizeof err->fields];
    va_list ap;
    va_start(ap, fmt);
    format_text(text, sizeof text, fmt, ap);
    va_end(ap);
    add_field(err, KL_ERR_DETAIL, text);
}

void kl_err_append_detail(struct kl_err *err) {
    if (err == NULL) {
        return;
    }
    struct kl_slice detail = kl_err_field(err, KL_ERR_DETAIL);
    if (detail.len > 0) {
        detail.len -= detail.ptr[detail.len - 1] == '.';
        err->suffix_at = (uint16_t)strlen(err->msg);
        snprintf(err->msg + err->suffix_at, sizeof err->msg - err->suffix_at, ": %.*s", KL_FMT(detail));
        trim_partial_char(err->msg);
    }
}

void kl_err_label(struct kl_err *err, const char *label) {
    if (err) {
        kl_err_prefix(err, "%s: ", label);
        err->label_len = (uint16_t)(strlen(label) + strlen(": "));
    }
}

void kl_err_name_statement(struct kl_err *err, size_t number) {
    if (err) {
        kl_err_prefix(err, "Statement %zu failed", number);
        err->statement = (uint32_t)number;
    }
}

struct kl_slice kl_err_primary_message(const struct kl_err *err) {
    size_t end =
        strnlen(err->msg, err->suffix_at > 0 ? KL_MIN((size_t)err->suffix_at, sizeof err->msg) : sizeof err->msg);
    size_t start = KL_MIN((size_t)err->label_len, end);
    return kl_slice(err->msg + start, end - start);
}
