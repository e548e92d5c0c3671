/* file_url(), which creates an expiring link that lets any holder download a file without logging in, and
 * kalam_document_bytes(), which request/read/document.c executes. */
#include "auth/agent.h"
#include "auth/api_key.h"
#include "file_column/file_column.h"
#include "sql/func/family.h"
#include "sql/func/host.h"

#define MAX_SECONDS (7 * 24 * 3600)

/* Returns the time in seconds from which a link's lifetime counts. In a live query, that time advances only once in
 * half a lifetime, so every evaluation, subscription and node returns the same link. Each user has a different phase,
 * which spreads the renewals. */
static int64_t link_start_s(const struct kl_eval *ev, int64_t lifetime_s) {
    const struct kl_session *s = ev->session;
    int64_t now_s = kl_eval_statement_us(ev) / KL_US_PER_SEC;
    if (s->links_due_us == NULL) {
        return now_s;
    }

    uint32_t phase_s = 0;
    for (size_t i = 0; i < s->user.len; i++) {
        phase_s = phase_s * 31 + (uint8_t)s->user.ptr[i];
    }
    int64_t period_s = KL_MAX(lifetime_s / 2, (int64_t)1), start_s = now_s - (now_s + phase_s) % period_s;
    *s->links_due_us = KL_MIN(*s->links_due_us, (start_s + period_s) * KL_US_PER_SEC);
    return start_s;
}

/* Implements file_url(reference, seconds). Returns NULL if the first argument is not a file reference. */
enum kl_rc kl_func__file_url(KL_FUNC_ARGS) {
    struct kl_slice json = kl_val_slice(&args[0]);
    struct kl_buf out = kl_func__buf(ev);
    struct kl_file_column_record f = {0};
    KL_ASSERT(ev->session != NULL);
    KL_TRY(kl_agent_reject(ev->session, "FILE_URL, which creates a public link to the file,", err));
    if (kl_user_is_api_key(ev->session->user)) {
        kl_fail(err, KL_E_PERMISSION_DENIED, "permission denied for FILE_URL: an API key cannot sign a link");
        kl_err_hint(err, "A link has the access of the account that created it. Send a user's token.");
        return KL_E_PERMISSION_DENIED;
    }
    if (args[1].i < 1 || args[1].i > MAX_SECONDS) {
        return kl_fail(err, KL_E_INVALID_INPUT, "FILE_URL lifetime must be between 1 and %d seconds", MAX_SECONDS);
    }
    if (!kl_file_column_reference_id(json, &f.id)) {
        *ret = kl_val_null(KL_T_TEXT);
        return KL_OK;
    }
    KL_TRY(kl_json_unquote(kl_json_member(json, KL_S("name")), ev->arena, &f.name, err));
    kl_file_column_put_link(ev->session->user, &f, link_start_s(ev, args[1].i) + args[1].i, &out);
    return kl_func__return_buf(ev, &out, KL_T_TEXT, ret, err);
}

enum kl_rc kl_func__document_bytes(KL_FUNC_ARGS) {
    const struct kl_func_host *host = (const struct kl_func_host *)ev->routines;
    if (host == NULL || host->read_document == NULL || ev->session == NULL) {
        return kl_fail(err, KL_E_PERMISSION_DENIED, KL_DOCUMENT_CALL_DENIED);
    }

    struct kl_buf out = {0};
    struct kl_document_call call = {.user = ev->session->user,
        .ns = kl_val_slice(&args[0]),
        .table = kl_val_slice(&args[1]),
        .id = args[2].i,
        .skip = args[3].i,
        .count = args[4].i,
        .out = &out};
    enum kl_rc rc = host->read_document(ev->routines, &call, err);
    if (rc != KL_OK) {
        kl_buf_deinit(&out);
        return rc;
    }
    return kl_func__return_buf(ev, &out, KL_T_BYTES, ret, err);
}
