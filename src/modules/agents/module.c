/* The module descriptor of agents' tokens and calls. */
#include "storage/writer/module.h"
#include "auth/agent.h"
#include "catalog/system_ids.h"
#include "modules/agents/call_log.h"

extern const struct kl__due_task kl__calls_task;

static enum kl_rc erase_tokens(struct kl__writer *w, struct kl__shard *s, struct kl_slice user, struct kl_err *err) {
    return kl_agent_tokens_erase(s->batch, user, err);
}

/* Adds a call to the existing ones, because a restore must not erase what agents have done since the backup. */
static enum kl_rc restore_call(const struct kl__restored_user *to, const struct kl_op *record, struct kl_err *err) {
    return kl__call_restore(to->user, record, to->writer, to->shard, err);
}

static enum kl__verified verify_call(const struct kl_op *record, struct kl_arena *scratch) {
    struct kl__logged_call call;
    if (!kl__is_call_key(record->key)) {
        return KL__RECORD_VALID;
    }
    bool is_valid = kl__call_decode(record->value, kl_key_row_seq(record->key), &call, NULL) == KL_OK;
    return is_valid ? KL__RECORD_COUNTED : KL__RECORD_CORRUPT;
}

static enum kl_rc export_calls(struct kl__user_export *to, struct kl_err *err) {
    return kl__calls_each(to->engine, (struct kl__call_filter){.user = to->user}, to->snap, to->add_row, to, err);
}

const struct kl__module kl__agents_module = {
    .name = "agents",
    .records =
        {
            {.id = KL_META_AGENT_TOKEN, .erase = erase_tokens},
            {.id = KL_CALLS_ID,
                .backup = KL__WITH_USERS,
                .restore = restore_call,
                .verify = verify_call,
                .counted_as = "call(s)",
                .export_user = export_calls,
                .export_table = KL_SYS_CALLS},
        },
    .due = {[KL__DUE_CALLS] = &kl__calls_task},
    .services = {&kl__call_peer_source},
};
