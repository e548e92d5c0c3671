/* Functions that return the current user or role, or generate identifiers. Identifiers in text form are untyped, so
 * they can be assigned to a UUID column. */
#include "kv/kv.h"
#include "sql/func/family.h"

static enum kl_rc require(const void *p, const char *resource, struct kl_err *err) {
    return p ? KL_OK : kl_fail(err, KL_E_EXEC, "no %s is available to evaluate this expression", resource);
}

enum kl_rc kl_func__current_user(KL_FUNC_ARGS) {
    KL_TRY(require(ev->session, "session", err));
    *ret = kl_val_text(ev->session->user);
    return KL_OK;
}

enum kl_rc kl_func__current_role(KL_FUNC_ARGS) {
    KL_TRY(require(ev->session, "session", err));
    *ret = kl_val_text(kl_slice_str(kl_role_name(ev->session->role)));
    return KL_OK;
}

enum kl_rc kl_func__snowflake_id(KL_FUNC_ARGS) {
    KL_TRY(require(ev->ids, "id generator", err));
    *ret = kl_val_i64(kl_snowflake_next(ev->ids));
    return KL_OK;
}

static enum kl_rc return_untyped_text(
    struct kl_eval *ev, const char *text, size_t len, struct kl_val *ret, struct kl_err *err) {
    char *p;
    KL_TRY(kl_expr__alloc_text(ev, len, &p, err));
    memcpy(p, text, len);
    kl_expr__set_text(ret, p, len);
    ret->flags = KL_VAL_UNKNOWN;
    return KL_OK;
}

enum kl_rc kl_func__uuid_v7(KL_FUNC_ARGS) {
    uint8_t id[16];
    char text[37];
    KL_TRY(require(ev->ids, "id generator", err));
    kl_uuid_v7(ev->ids, id);
    kl_uuid_format(id, text);
    return return_untyped_text(ev, text, 36, ret, err);
}

enum kl_rc kl_func__gen_random_uuid(KL_FUNC_ARGS) {
    char *p;
    KL_TRY(kl_expr__alloc_text(ev, 16, &p, err));
    kl_random_bytes(p, 16);
    p[6] = (char)((p[6] & 0x0F) | 0x40); /* mark the UUID as version 4 */
    p[8] = (char)((p[8] & 0x3F) | 0x80);
    *ret = kl_val_str(KL_T_UUID, kl_slice(p, 16));
    return KL_OK;
}

enum kl_rc kl_func__uuid_in(KL_FUNC_ARGS) {
    return kl_val_parse(KL_TYPE(UUID), kl_val_slice(&args[0]), ev->arena, ret, err);
}

enum kl_rc kl_func__ulid(KL_FUNC_ARGS) {
    char text[27];
    KL_TRY(require(ev->ids, "id generator", err));
    kl_ulid(ev->ids, text);
    return return_untyped_text(ev, text, 26, ret, err);
}
