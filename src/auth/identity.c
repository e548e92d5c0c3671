#include "auth/identity.h"
#include "auth/internal.h"
#include "base/json.h"
#include "crypto/sha256.h"

/* ---- in the record ---- */

struct kl_slice kl_user_identities_json(const struct kl_user *u) {
    return u != NULL && u->auth_data.len > 0 ? kl_json_member(u->auth_data, KL_S(KL_IDENTITIES_MEMBER)) : KL_SLICE_NONE;
}

void kl_auth__identity_encode(struct kl_buf *out, struct kl_identity identity) {
    kl_buf_puts(out, "{\"issuer\":");
    kl_json_str(out, identity.issuer);
    kl_buf_puts(out, ",\"subject\":");
    kl_json_str(out, identity.subject);
    kl_buf_putc(out, '}');
}

static bool walk_elements(struct kl_json_walk *w, const struct kl_user *u) {
    const struct kl_slice array = kl_user_identities_json(u);
    return array.len > 0 && kl_json_walk(w, array, false);
}

bool kl_auth__has_identity(const struct kl_user *u, struct kl_slice wanted) {
    struct kl_json_walk w;
    struct kl_slice name, element;
    for (bool has_links = walk_elements(&w, u); has_links && kl_json_next(&w, &name, &element);) {
        if (kl_slice_eq(element, wanted)) {
            return true;
        }
    }
    return false;
}

enum kl_rc kl_user_identities(
    const struct kl_user *u, struct kl_arena *arena, struct kl_identities *ret, struct kl_err *err) {
    struct kl_json_walk w;
    struct kl_slice name, element;
    ret->n = 0;
    for (bool has_links = walk_elements(&w, u); has_links && kl_json_next(&w, &name, &element);) {
        const struct kl_identity identity = {
            kl_json_text(element, "issuer", arena), kl_json_text(element, "subject", arena)};
        if (ret->n == KL_IDENTITIES_MAX || identity.issuer.len == 0 || identity.subject.len == 0) {
            return kl_fail(err, KL_E_CORRUPT, "could not read the identities of user \"%.*s\"", KL_FMT(u->id));
        }
        ret->items[ret->n++] = identity;
    }
    return KL_OK;
}

enum kl_rc kl_user_set_identities(
    struct kl_user *u, const struct kl_identities *list, struct kl_arena *arena, struct kl_err *err) {
    kl_auto_buf members = {0}; /* each begins with a comma */
    struct kl_json_walk w;
    struct kl_slice name, value;
    for (bool has_data = u->auth_data.len > 0 && kl_json_walk(&w, u->auth_data, true);
         has_data && kl_json_next(&w, &name, &value);) {
        if (!kl_json_string_is(name, KL_S(KL_IDENTITIES_MEMBER))) {
            kl_buf_printf(&members, ",%.*s:%.*s", KL_FMT(name), KL_FMT(value));
        }
    }
    for (size_t i = 0; i < list->n; i++) {
        kl_buf_puts(&members, i == 0 ? ",\"" KL_IDENTITIES_MEMBER "\":[" : ",");
        kl_auth__identity_encode(&members, list->items[i]);
        kl_buf_puts(&members, i + 1 == list->n ? "]" : "");
    }

    const char *json =
        members.len > 0 ? kl_arena_printf(arena, "{%.*s}", KL_FMT(kl_slice_from(kl_buf_view(&members), 1))) : "";
    KL_TRY_ALLOC(json != NULL && !members.failed, err);
    u->auth_data = kl_slice_str(json);
    return KL_OK;
}

enum kl_rc kl_user_unlink(struct kl_user *u, struct kl_identity identity, struct kl_arena *arena, struct kl_err *err) {
    struct kl_identities list;
    KL_TRY(kl_user_identities(u, arena, &list, err));
    for (struct kl_identity *link = list.items; link < list.items + list.n; link++) {
        if (kl_slice_eq(link->issuer, identity.issuer) && kl_slice_eq(link->subject, identity.subject)) {
            *link = list.items[--list.n];
            return kl_user_set_identities(u, &list, arena, err);
        }
    }
    return kl_fail(err, KL_E_NOT_FOUND, "user \"%.*s\" does not have this identity", KL_FMT(u->id));
}

/* ---- the index ---- */

struct kl_slice kl_auth__identity_key(struct kl_slice element, struct kl_auth__key *k) {
    *k = (struct kl_auth__key){.data = {KL_META_EMAIL, 'i'}, .len = 2 + SHA256_DIGEST_LENGTH};
    kl_sha256(element, (unsigned char *)k->data + 2);
    return kl_auth__key_view(k);
}

void kl_auth__identities_update(struct kl_batch *b, const struct kl_user *old, const struct kl_user *user) {
    struct kl_json_walk w;
    struct kl_slice name, element;
    struct kl_auth__key key;
    for (bool had_links = walk_elements(&w, old); had_links && kl_json_next(&w, &name, &element);) {
        if (!kl_auth__has_identity(user, element)) {
            kl_batch_del(b, KL_CF_META, kl_auth__identity_key(element, &key));
        }
    }
    for (bool has_links = walk_elements(&w, user); has_links && kl_json_next(&w, &name, &element);) {
        if (!kl_auth__has_identity(old, element)) {
            kl_batch_put(b, KL_CF_META, kl_auth__identity_key(element, &key), user->id);
        }
    }
}
