#include "storage/scan/account_survey.h"

#include "auth/auth.h"
#include "kv/key.h"

#include <stdlib.h>

constexpr size_t FEW_LOOKUPS = 256;
constexpr size_t ACCOUNTS_PER_LOOKUP = 16;
constexpr size_t HASHES_BYTES_MAX = 16 << 20;

static bool may_act_as(const struct kl__users_reader *reader, struct kl_slice id, enum kl_role role) {
    return kl_auth_may_act_as(reader->account, reader->role, reader->acts_for, id, role, nullptr) == KL_OK;
}

static uint64_t hash_of(struct kl_slice id, bool is_included) { return kl_slice_hash(id) << 1 | is_included; }

static int compare_hashes(const void *a, const void *b) {
    const uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;
    return (x > y) - (x < y);
}

static bool has_hash(const struct kl__account_survey *s, uint64_t hash) {
    return bsearch(&hash, s->hashes.data, s->hashes.len / sizeof(hash), sizeof(hash), compare_hashes) != nullptr;
}

/* Reads the next accounts, and sorts the hashes after the last one. */
static void read_ahead(struct kl__account_survey *s) {
    if (s->accounts == nullptr) {
        struct kl_key prefix = {.len = 1, .data = {KL_META_USER}};
        kl_key_append(&prefix, s->id_prefix);
        s->accounts = kl_iter_new(
            s->store, &(struct kl_iter_options){
                          .cf = KL_CF_META, .prefix = kl_key_view(&prefix), .snap = s->snap, .reads_once = true});
        kl_iter_seek_first(s->accounts);
        kl_buf_init(&s->hashes, HASHES_BYTES_MAX);
    }
    for (size_t n = 0; n < ACCOUNTS_PER_LOOKUP && kl_iter_valid(s->accounts); n++, kl_iter_next(s->accounts)) {
        const struct kl_slice id = kl_slice_from(kl_iter_key(s->accounts), 1);
        struct kl_user account;
        const bool is_included = kl_user_decode(id, kl_iter_value(s->accounts), &account, nullptr) == KL_OK &&
                                 account.deleted_us == 0 && may_act_as(s->reader, id, account.role);
        kl_buf_append(&s->hashes, &(uint64_t){hash_of(id, is_included)}, sizeof(uint64_t));
    }
    if (kl_iter_valid(s->accounts) && !s->hashes.failed) {
        return;
    }

    /* After an error, the lookups continue, and report it if it concerns them. */
    if (kl_iter_status(s->accounts, &(struct kl_err){0}) != KL_OK || s->hashes.failed || s->hashes.len == 0) {
        kl__account_survey_deinit(s);
        return;
    }
    qsort(s->hashes.data, s->hashes.len / sizeof(uint64_t), sizeof(uint64_t), compare_hashes);
    s->state = KL__SURVEY_SORTED;
}

enum kl_rc kl__account_is_included(struct kl__account_survey *s, struct kl_slice id, bool *ret, struct kl_err *err) {
    if (s->state == KL__SURVEY_READING && ++s->n_lookups > FEW_LOOKUPS) {
        read_ahead(s);
    }
    /* An excluded account is always looked up, so a collision of hashes cannot reveal its rows. */
    *ret = s->state == KL__SURVEY_SORTED && has_hash(s, hash_of(id, true)) && !has_hash(s, hash_of(id, false));
    if (*ret) {
        return KL_OK;
    }
    enum kl_role role;
    const enum kl_rc rc = kl_user_role_at(s->store, s->snap, id, &role, err);
    *ret = rc == KL_OK && may_act_as(s->reader, id, role);
    return kl_ignore_missing(rc);
}

void kl__account_survey_deinit(struct kl__account_survey *s) {
    kl_iter_free(s->accounts);
    kl_buf_deinit(&s->hashes);
    s->accounts = nullptr;
    s->state = KL__SURVEY_ABANDONED;
}
