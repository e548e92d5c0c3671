/* The functions for transaction-level advisory locks. pgwire/command_call.c executes the calls that a PostgreSQL client
 * sends directly, and those for session-level locks. */
#include "sql/func/family.h"
#include "sql/func/host.h"

/* Takes the lock. The variants that return a Boolean do not wait. */
static enum kl_rc take_lock(bool is_shared, KL_FUNC_ARGS) {
    const struct kl_func_host *host = (const struct kl_func_host *)ev->routines;
    if (host == NULL || host->lock == NULL) {
        return kl_fail(err, KL_E_UNSUPPORTED, "%s() cannot be called in this statement", e->func->name);
    }
    if (e->n_args == 2 && (args[0].i != (int32_t)args[0].i || args[1].i != (int32_t)args[1].i)) {
        return kl_fail_state(err, KL_E_TYPE, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE, "integer out of range");
    }

    uint64_t key = e->n_args == 1 ? (uint64_t)args[0].i : (uint64_t)args[0].i << 32 | (uint32_t)args[1].i;
    struct kl_advisory_call call = {.session = ev->session,
        .key = {(uint8_t)e->n_args},
        .is_shared = is_shared,
        .waits = e->type.id != KL_T_BOOLEAN};
    for (size_t i = 0; i < sizeof(key); i++) {
        call.key[1 + i] = (uint8_t)(key >> 8 * i);
    }
    KL_TRY(host->lock(ev->routines, &call, err));
    *ret = call.waits ? kl_val_text(KL_S("")) : kl_val_bool(call.is_granted);
    return KL_OK;
}

enum kl_rc kl_func__advisory_lock(KL_FUNC_ARGS) { return take_lock(false, e, ev, args, ret, err); }

enum kl_rc kl_func__advisory_lock_shared(KL_FUNC_ARGS) { return take_lock(true, e, ev, args, ret, err); }

bool kl_func_takes_lock(const struct kl_func *f) {
    return f->fn == kl_func__advisory_lock || f->fn == kl_func__advisory_lock_shared;
}
