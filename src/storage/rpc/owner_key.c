#include "storage/rpc/owner_key.h"
#include "storage/rpc/routing.h"
#include "storage/writer/erased.h"

#include <inttypes.h>
#include <stdio.h>

struct assignment {
    struct kl__awaited awaited;
    struct kl_slice user;
};

static enum kl_rc apply_assignment(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct kl_slice user = KL_CONTAINER_OF(c, struct assignment, awaited.cmd)->user;
    if (kl__is_erased(w->engine, user)) {
        return kl_fail(&c->err, KL_E_NOT_FOUND, "user \"%.*s\" is being erased", KL_FMT(user));
    }
    return kl_user_key_assign(w->engine->options.user_keys, s->batch, user, &c->err);
}

enum kl_rc kl__keys_request(struct kl_engine *e, const char *name, struct kl_slice body, struct kl_err *err) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf response = {0};
    struct kl_reader r;
    KL_TRY(kl__request_from_group(e, &(struct kl__group_request){.name = name, .body = body}, &response, err));
    kl_reader_init(&r, kl_buf_view(&response));
    return kl__wait_for_feed(e, kl_read_le64(&r), err);
}

enum kl_rc kl__owner_key(struct kl_engine *e, struct kl_slice user, struct kl_crypto_key *ret, struct kl_err *err) {
    enum kl_rc rc = kl_user_key_get(e->options.user_keys, user, ret, err);
    if (rc != KL_E_NOT_FOUND) {
        return rc;
    }
    struct assignment a = {.user = user};
    kl_err_clear(err);
    if (kl__owns_global_data(e)) {
        kl__awaited_init(&a.awaited, e, KL_SHARD_META, apply_assignment);
        KL_TRY(kl__awaited_end(&a.awaited, kl__cmd_post(&a.awaited.cmd), err));
    } else {
        KL_TRY(kl__keys_request(e, "keys/assign", user, err));
    }
    return kl_user_key_get(e->options.user_keys, user, ret, err);
}

enum kl_rc kl__header_key(struct kl_engine *e, struct kl_slice header, struct kl_crypto_key *ret, struct kl_err *err) {
    struct kl_crypto_header decoded;
    if (e->options.user_keys == NULL) {
        return kl_fail(err, KL_E_CORRUPT, "the file is encrypted, but encryption.master_key is not set");
    }
    KL_TRY(kl_crypto_header_decode(header, &decoded, err));
    return kl_user_key_by_id(e->options.user_keys, decoded.key, ret, err);
}

static void format_alias(struct kl_crypto_key_id id, char ret[KL__OWNER_ALIAS_BYTES]) {
    snprintf(ret, KL__OWNER_ALIAS_BYTES, "%016" PRIx64 "..%u", id.page, id.slot);
}

enum kl_rc kl__owner_aliases(struct kl_engine *e, struct kl_slice user, struct kl_map *out, struct kl_err *err) {
    kl_auto_buf ids = {0};
    struct kl_user_keys *keys = e->options.user_keys;
    enum kl_rc rc = keys != NULL ? kl_user_key_ids(keys, NULL, user, &ids, err) : KL_E_NOT_FOUND;
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }
    struct kl_reader r;
    kl_reader_init(&r, kl_buf_view(&ids));
    for (size_t i = 0; i < ids.len / KL_KEY_ID_BYTES; i++) {
        char alias[KL__OWNER_ALIAS_BYTES];
        struct kl_crypto_key_id id = {.page = kl_read_be64(&r)};
        id.slot = kl_read_be16(&r);
        format_alias(id, alias);
        kl_map_put(out, kl_slice_str(alias), e);
    }
    return KL_OK;
}

enum kl_rc kl__owner_alias(
    struct kl_engine *e, struct kl_slice user, char ret[KL__OWNER_ALIAS_BYTES], struct kl_err *err) {
    struct kl_crypto_key_id id;
    ret[0] = '\0';
    if (e->options.user_keys == NULL) {
        return KL_OK;
    }
    enum kl_rc rc = kl_user_key_id(e->options.user_keys, user, &id, err);
    if (rc == KL_OK) {
        format_alias(id, ret);
    }
    return kl_ignore_missing(rc);
}
