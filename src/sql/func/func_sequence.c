/* Sequence functions such as nextval(). They parse the name in their first argument, and delegate the operation to the
 * session's sequence callback. pg_notify() reaches the request through the same interface. */
#include "sql/func/family.h"
#include "sql/settings/database.h"

/* Splits [[database.]namespace.]name into c->ns and c->name. Each part may be in double quotes. */
static enum kl_rc split_name(struct kl_slice text, struct kl_sequence_call *c, struct kl_err *err) {
    bool in_quotes = false;
    for (size_t from = 0, to = 0; to <= text.len; to++) {
        in_quotes ^= to < text.len && text.ptr[to] == '"';
        if (to == text.len || (text.ptr[to] == '.' && !in_quotes)) {
            struct kl_slice part = kl_slice_trim(kl_slice(text.ptr + from, to - from));
            bool quoted = part.len >= 2 && part.ptr[0] == '"' && part.ptr[part.len - 1] == '"';
            if (c->ns.len > 0) {
                KL_TRY(kl_database_check_qualifier(c->session, c->ns, err));
            }
            c->ns = c->name;
            c->name = quoted ? kl_slice(part.ptr + 1, part.len - 2) : part;
            from = to + 1;
        }
    }
    return KL_OK;
}

/* Runs a sequence operation and stores its value in *ret. `name` is NULL for lastval(). */
static enum kl_rc call(
    struct kl_eval *ev, const struct kl_val *name, struct kl_sequence_call c, struct kl_val *ret, struct kl_err *err) {
    if (ev->session == NULL || ev->session->sequences == NULL) {
        return kl_fail(err, KL_E_EXEC, "sequence functions cannot be called here");
    }
    c.session = ev->session;
    if (name != NULL && name->len > 0) {
        KL_TRY(split_name(kl_val_slice(name), &c, err));
    }
    KL_TRY(ev->session->sequences->call(ev->session->sequences, &c, err));
    if (c.op == KL_SEQUENCE_STATE) {
        struct kl_buf json = {0};
        kl_buf_printf(
            &json, "{\"is_called\": %s, \"last_value\": %lld}", c.is_called ? "true" : "false", (long long)c.value);
        return kl_func__return_buf(ev, &json, KL_T_JSON, ret, err);
    }
    *ret = kl_val_i64(c.value);
    return KL_OK;
}

enum kl_rc kl_func__nextval(KL_FUNC_ARGS) {
    return call(ev, &args[0], (struct kl_sequence_call){.op = KL_NEXTVAL}, ret, err);
}

enum kl_rc kl_func__setval(KL_FUNC_ARGS) {
    const struct kl_sequence_call c = {.op = KL_SETVAL, .value = args[1].i, .is_called = e->n_args < 3 || args[2].b};
    return call(ev, &args[0], c, ret, err);
}

enum kl_rc kl_func__currval(KL_FUNC_ARGS) {
    return call(ev, &args[0], (struct kl_sequence_call){.op = KL_CURRVAL}, ret, err);
}

enum kl_rc kl_func__lastval(KL_FUNC_ARGS) {
    return call(ev, NULL, (struct kl_sequence_call){.op = KL_LASTVAL}, ret, err);
}

enum kl_rc kl_func__sequence_state(KL_FUNC_ARGS) {
    return call(ev, &args[0], (struct kl_sequence_call){.op = KL_SEQUENCE_STATE}, ret, err);
}

enum kl_rc kl_func__serial_sequence(KL_FUNC_ARGS) {
    struct kl_buf text = {0};
    const struct kl_sequence_call c = {.op = KL_SEQUENCE_OF, .column = kl_val_slice(&args[1]), .text = &text};
    enum kl_rc rc = call(ev, &args[0], c, ret, err);
    *ret = kl_val_null(KL_T_TEXT);
    return text.len > 0 ? kl_func__return_buf(ev, &text, KL_T_TEXT, ret, err) : rc;
}

enum kl_rc kl_func__pg_notify(KL_FUNC_ARGS) {
    struct kl_sequence_calls *request = ev->session != NULL ? ev->session->sequences : NULL;
    if (request == NULL || request->notify == NULL) {
        return kl_fail(err, KL_E_UNSUPPORTED, "pg_notify() cannot be called in this statement");
    }
    struct kl_slice channel = args[0].null ? KL_S("") : kl_val_slice(&args[0]);
    struct kl_slice payload = args[1].null ? KL_S("") : kl_val_slice(&args[1]);
    *ret = kl_val_text(KL_S(""));
    return request->notify(request, ev->session, channel, payload, err);
}
