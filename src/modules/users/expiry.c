/* The tasks of the due list (writer/due/due.h) that remove expired sessions and tokens. They run on the metadata writer
 * thread, so that many of them share a commit. */
#include "auth/expiry.h"
#include "storage/writer/due/due.h"

#define STEP_S 600 /* records that expire within this time are removed together */

static int64_t round_up(int64_t at_s) {
    return at_s > 0 && at_s < INT64_MAX / 1000 ? kl__due_round(at_s * 1000, STEP_S) : 0;
}

static void schedule_session(const struct kl__due_record *record, struct kl__due_key *key) {
    key->at_s = round_up(kl_login_expiry(record->key, record->value, &key->subject));
}

static enum kl_rc expire_session(struct kl__due_work *work, struct kl_batch *batch, struct kl_err *err) {
    return kl_login_expire(work->engine->options.tokens, batch, work->key.subject, &work->next_s, err);
}

const struct kl__due_task kl__session_task = {
    .action = "remove an expired session", .cf = KL_CF_META, .schedule = schedule_session, .apply = expire_session};

static void schedule_agent_tokens(const struct kl__due_record *record, struct kl__due_key *key) {
    key->at_s = round_up(kl_agent_tokens_expiry(record->key, record->value, &key->subject));
}

static enum kl_rc expire_agent_tokens(struct kl__due_work *work, struct kl_batch *batch, struct kl_err *err) {
    return kl_agent_tokens_expire(work->engine->options.tokens, batch, work->key.subject, &work->next_s, err);
}

const struct kl__due_task kl__agent_tokens_task = {.action = "remove expired agent tokens",
    .cf = KL_CF_META,
    .schedule = schedule_agent_tokens,
    .apply = expire_agent_tokens};

static void schedule_used_token(const struct kl__due_record *record, struct kl__due_key *key) {
    key->at_s = round_up(kl_used_token_expiry(record->key, record->value, &key->subject));
}

static enum kl_rc expire_used_token(struct kl__due_work *work, struct kl_batch *batch, struct kl_err *err) {
    return kl_used_token_expire(batch, work->key.subject, &work->next_s, err);
}

const struct kl__due_task kl__used_token_task = {
    .action = "remove a used token", .cf = KL_CF_META, .schedule = schedule_used_token, .apply = expire_used_token};
