/* Network address functions and operators. An IPv4 address never contains or overlaps an IPv6 address, nor the
 * reverse. */
#include "sql/func/family.h"

static bool same_bits(const struct kl_inet *a, const struct kl_inet *b, unsigned bits) {
    unsigned whole = bits / 8, rest = bits % 8;
    return a->size == b->size && memcmp(a->address, b->address, whole) == 0 &&
           (rest == 0 || (a->address[whole] ^ b->address[whole]) >> (8 - rest) == 0);
}

/* Returns true if the network `b` contains `a`. If `strictly` is set, `b` must also have a shorter mask. */
static bool is_within(const struct kl_val *a, const struct kl_val *b, bool strictly) {
    struct kl_inet x, y;
    kl_inet_of(a, &x);
    kl_inet_of(b, &y);
    return x.bits >= y.bits + strictly && same_bits(&x, &y, y.bits);
}

enum kl_rc kl_func__inet_within(KL_FUNC_ARGS) {
    *ret = kl_val_bool(is_within(&args[0], &args[1], true));
    return KL_OK;
}

enum kl_rc kl_func__inet_within_eq(KL_FUNC_ARGS) {
    *ret = kl_val_bool(is_within(&args[0], &args[1], false));
    return KL_OK;
}

enum kl_rc kl_func__inet_contains(KL_FUNC_ARGS) {
    *ret = kl_val_bool(is_within(&args[1], &args[0], true));
    return KL_OK;
}

enum kl_rc kl_func__inet_contains_eq(KL_FUNC_ARGS) {
    *ret = kl_val_bool(is_within(&args[1], &args[0], false));
    return KL_OK;
}

enum kl_rc kl_func__inet_overlaps(KL_FUNC_ARGS) {
    *ret = kl_val_bool(is_within(&args[0], &args[1], false) || is_within(&args[1], &args[0], false));
    return KL_OK;
}

enum kl_rc kl_func__inet_host(KL_FUNC_ARGS) {
    struct kl_buf out = kl_func__buf(ev);
    struct kl_inet a;
    kl_inet_of(&args[0], &a);
    kl_inet_host(&a, &out);
    return kl_func__return_buf(ev, &out, KL_T_TEXT, ret, err);
}

enum kl_rc kl_func__inet_family(KL_FUNC_ARGS) {
    struct kl_inet a;
    kl_inet_of(&args[0], &a);
    *ret = kl_val_int(KL_T_INT, a.size == 4 ? 4 : 6);
    return KL_OK;
}

enum kl_rc kl_func__inet_masklen(KL_FUNC_ARGS) {
    struct kl_inet a;
    kl_inet_of(&args[0], &a);
    *ret = kl_val_int(KL_T_INT, a.bits);
    return KL_OK;
}

enum kl_rc kl_func__inet_set_masklen(KL_FUNC_ARGS) {
    struct kl_inet a;
    kl_inet_of(&args[0], &a);
    int64_t bits = args[1].i == -1 ? a.size * 8 : args[1].i;
    if (bits < 0 || bits > a.size * 8) {
        return kl_fail_state(
            err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE, "invalid mask length: %lld", (long long)args[1].i);
    }
    a.bits = (uint8_t)bits;
    return kl_inet_val(&a, ev->arena, ret, err);
}

/* Returns the address with all host bits set to 1 if `ones` is true, or to 0 otherwise. */
static enum kl_rc set_host_bits(
    const struct kl_val *v, bool ones, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    struct kl_inet a;
    kl_inet_of(v, &a);
    for (unsigned bit = a.bits; bit < a.size * 8u; bit++) {
        uint8_t mask = (uint8_t)(0x80 >> bit % 8);
        a.address[bit / 8] = (uint8_t)(ones ? a.address[bit / 8] | mask : a.address[bit / 8] & ~mask);
    }
    return kl_inet_val(&a, ev->arena, ret, err);
}

enum kl_rc kl_func__inet_network(KL_FUNC_ARGS) { return set_host_bits(&args[0], false, ev, ret, err); }

enum kl_rc kl_func__inet_broadcast(KL_FUNC_ARGS) { return set_host_bits(&args[0], true, ev, ret, err); }

enum kl_rc kl_func__inet_netmask(KL_FUNC_ARGS) {
    struct kl_inet a;
    kl_inet_of(&args[0], &a);
    for (unsigned bit = 0; bit < a.size * 8u; bit++) {
        uint8_t mask = (uint8_t)(0x80 >> bit % 8);
        a.address[bit / 8] = (uint8_t)(bit < a.bits ? a.address[bit / 8] | mask : a.address[bit / 8] & ~mask);
    }
    a.bits = (uint8_t)(a.size * 8);
    return kl_inet_val(&a, ev->arena, ret, err);
}
