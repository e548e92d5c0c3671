#include "supabase/rest_error.h"
#include "base/text.h"

#include <stdio.h>

kl_failure kl_rest_fail(struct kl_err *err, enum kl_rest_code code, const char *fmt, ...) {
    char message[2 * sizeof(err->msg)]; /* kl_fail truncates at a character boundary */
    va_list ap;
    va_start(ap, fmt);
    vsnprintf(message, sizeof(message), fmt, ap);
    va_end(ap);
    kl_fail(err, KL_E_INVALID_INPUT, "%s", message);
    err->argument = code;
    return KL_E_INVALID_INPUT;
}

/* Returns the error's enum kl_rest_code, or 0 if it is reported by its SQLSTATE. */
static unsigned code_of(const struct kl_err *err) {
    switch (err->rc) {
    case KL_E_INVALID_INPUT:
        return err->argument;
    case KL_E_INVALID_CREDENTIALS:
        return KL_REST_INVALID_TOKEN;
    case KL_E_MISSING_AUTHORIZATION:
        return KL_REST_NO_CREDENTIALS;
    case KL_E_TOKEN_EXPIRED:
        return KL_REST_EXPIRED_TOKEN;
    default:
        return 0;
    }
}

/* Returns the status for the code that the client receives. */
static int status_of(const char *code, bool is_anon) {
    static const struct {
        const char *prefix; /* the first match applies */
        int status;
    } statuses[] = {{"PGRST101", 405}, {"PGRST103", 416}, {"PGRST106", 406}, {"PGRST107", 406}, {"PGRST116", 406},
        {"PGRST125", 404}, {"PGRST201", 300}, {"PGRST202", 404}, {"PGRST203", 300}, {"PGRST205", 404}, {"08", 503},
        {"09", 500}, {"0L", 403}, {"0P", 403}, {"23503", 409}, {"23505", 409}, {"25006", 405}, {"25", 500}, {"28", 403},
        {"2D", 500}, {"38", 500}, {"39", 500}, {"3B", 500}, {"40", 500}, {"42883", 404}, {"42P01", 404}, {"42P17", 500},
        {"53400", 500}, {"53", 503}, {"54", 500}, {"55", 500}, {"57", 500}, {"58", 500}, {"F0", 500}, {"HV", 500},
        {"P0001", 400}, {"P0", 500}, {"XX", 500}};
    if (strcmp(code, "42501") == 0) {
        return is_anon ? 401 : 403;
    }

    uint64_t chosen; /* a function selects a status by raising an SQLSTATE such as PT402 */
    if (strncmp(code, "PT", 2) == 0) {
        return kl_parse_u64(kl_slice_str(code + 2), &chosen) && chosen >= 400 && chosen < 600 ? (int)chosen : 500;
    }
    for (size_t i = 0; i < KL_LEN(statuses); i++) {
        if (strncmp(code, statuses[i].prefix, strlen(statuses[i].prefix)) == 0) {
            return statuses[i].status;
        }
    }
    return 400;
}

static void put_member(const char *name, struct kl_slice text, struct kl_buf *out) {
    kl_buf_printf(out, ",\"%s\":", name);
    if (text.len > 0) {
        kl_json_str(out, text);
    } else {
        kl_buf_puts(out, "null");
    }
}

int kl_rest_put_error(const struct kl_err *err, int status, bool is_anon, struct kl_buf *out) {
    char code[16];
    if (code_of(err) != 0) {
        snprintf(code, sizeof(code), "PGRST%u", code_of(err));
    } else {
        snprintf(code, sizeof(code), "%s", kl_err_sqlstate(err, err->rc));
    }

    kl_buf_printf(out, "{\"code\":\"%s\"", code);
    put_member("details", kl_err_field(err, KL_ERR_DETAIL), out);
    put_member("hint", kl_slice_str(err->hint), out);
    put_member("message", kl_err_primary_message(err), out);
    kl_buf_putc(out, '}');

    /* The other statuses do not come from a statement, but from authentication, a limit or the cluster. */
    return status == 400 || err->rc == KL_E_PERMISSION_DENIED ? status_of(code, is_anon) : status;
}
