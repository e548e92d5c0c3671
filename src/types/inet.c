/* The INET type: an IPv4 or IPv6 address with an optional netmask length.
 *
 * In the stored form, equal values have equal bytes, and memcmp yields PostgreSQL's order: IPv4 first, then by network,
 * then by mask length, then by address.
 *
 *   u8 4 or 6 | the network: 4 or 16 bytes, with the host bits zeroed | u8 mask length
 *   | the address: 4 or 16 bytes, omitted if it equals the network */
#include "types/internal.h"

#include <arpa/inet.h>

static void clear_host(uint8_t *address, unsigned size, unsigned bits) {
    for (unsigned i = bits / 8; i < size; i++) {
        address[i] &= i == bits / 8 ? (uint8_t)(0xff00 >> bits % 8) : 0;
    }
}

void kl_inet_of(const struct kl_val *v, struct kl_inet *ret) {
    unsigned size = v->len > 0 && v->s[0] == 4 ? 4 : 16;
    *ret = (struct kl_inet){.size = (uint8_t)size};
    if (v->len != size + 2 && v->len != 2 * size + 2) { /* any other length means that the stored value is corrupt */
        return;
    }
    ret->bits = (uint8_t)KL_MIN((uint8_t)v->s[size + 1], size * 8);
    memcpy(ret->address, v->len == size + 2 ? v->s + 1 : v->s + size + 2, size);
}

enum kl_rc kl_inet_val(const struct kl_inet *a, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    uint8_t bytes[2 + 2 * sizeof(a->address)] = {a->size == 4 ? 4 : 6};
    memcpy(bytes + 1, a->address, a->size);
    clear_host(bytes + 1, a->size, a->bits);
    bytes[a->size + 1] = a->bits;
    memcpy(bytes + a->size + 2, a->address, a->size);
    bool has_host_bits = memcmp(bytes + 1, a->address, a->size) != 0;
    size_t len = (size_t)a->size * (has_host_bits ? 2 : 1) + 2;
    return kl_types__bytes_of(KL_T_INET, kl_slice(bytes, len), arena, ret, err);
}

/* Parses one to four dot-separated numbers of at most 255, and stores their count in *ret_numbers. Omitted bytes are
 * left at 0. */
static bool read_v4(struct kl_slice s, uint8_t *address, unsigned *ret_numbers) {
    unsigned n = 0, digits = 0, number = 0;
    for (size_t i = 0; i <= s.len; i++) {
        if (i < s.len && kl_types__is_digit(s.ptr[i])) {
            number = number * 10 + (unsigned)(s.ptr[i] - '0');
            digits++;
        } else if (digits > 0 && n < 4 && (i == s.len || s.ptr[i] == '.')) {
            address[n++] = (uint8_t)number;
            number = digits = 0;
        } else {
            return false;
        }
        if (number > 255) {
            return false;
        }
    }
    *ret_numbers = n;
    return true;
}

static bool read_v6(struct kl_slice s, uint8_t *address) {
    char text[INET6_ADDRSTRLEN];
    if (s.len >= sizeof(text) || memchr(s.ptr, 0, s.len)) {
        return false;
    }
    memcpy(text, s.ptr, s.len);
    text[s.len] = '\0';
    return inet_pton(AF_INET6, text, address) == 1;
}

/* Parses an address with an optional netmask length. An IPv4 network may omit the bytes that its mask does not cover,
 * as in 10.1/16. */
static bool read_inet(struct kl_slice s, struct kl_inet *ret) {
    const char *slash = s.len > 0 ? memchr(s.ptr, '/', s.len) : NULL;
    struct kl_slice address = slash ? kl_slice(s.ptr, (size_t)(slash - s.ptr)) : s;
    struct kl_slice mask = slash ? kl_slice_from(s, address.len + 1) : KL_SLICE_NONE;
    bool v6 = address.len > 0 && memchr(address.ptr, ':', address.len) != NULL;
    unsigned numbers = 4;
    int64_t bits = v6 ? 128 : 32;
    *ret = (struct kl_inet){.size = v6 ? 16 : 4};
    if (slash && (mask.len == 0 || mask.len > 3 || !kl_types__is_digit(mask.ptr[0]) || !kl_parse_i64(mask, &bits))) {
        return false;
    }
    ret->bits = (uint8_t)bits;
    return bits <= ret->size * 8 && (v6 ? read_v6(address, ret->address) : read_v4(address, ret->address, &numbers)) &&
           (numbers == 4 || (slash && bits / 8 <= numbers));
}

static enum kl_rc parse(
    struct kl_type t, struct kl_slice text, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    struct kl_inet a;
    return read_inet(text, &a) ? kl_inet_val(&a, arena, ret, err) : kl_types__bad_syntax(t.id, text, err);
}

void kl_inet_host(const struct kl_inet *a, struct kl_buf *out) {
    char text[INET6_ADDRSTRLEN];
    KL_MUST(inet_ntop(a->size == 4 ? AF_INET : AF_INET6, a->address, text, sizeof(text)));
    kl_buf_puts(out, text);
}

static void to_text(const struct kl_val *v, struct kl_buf *out) {
    struct kl_inet a;
    kl_inet_of(v, &a);
    kl_inet_host(&a, out);
    if (a.bits < a.size * 8) {
        kl_buf_printf(out, "/%u", a.bits);
    }
}

/* Address families in PostgreSQL's binary format, which is: u8 family | u8 mask length | u8 is_cidr | u8 size |
 * address. */
enum { FAMILY_V4 = 2, FAMILY_V6 = 3 };

static void to_binary(const struct kl_val *v, struct kl_buf *out) {
    struct kl_inet a;
    kl_inet_of(v, &a);
    const uint8_t head[] = {a.size == 4 ? FAMILY_V4 : FAMILY_V6, a.bits, 0, a.size};
    kl_buf_append(out, head, sizeof(head));
    kl_buf_append(out, a.address, a.size);
}

static enum kl_rc from_binary(
    struct kl_type t, struct kl_reader *r, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    uint8_t family = kl_read_u8(r);
    struct kl_inet a = {.bits = kl_read_u8(r)};
    kl_read_u8(r);
    a.size = kl_read_u8(r);
    struct kl_slice address = kl_read_bytes(r, a.size);
    bool known = (family == FAMILY_V4 && a.size == 4) || (family == FAMILY_V6 && a.size == 16);
    if (r->failed || !known || a.bits > a.size * 8) {
        return kl_types__bad_binary(t.id, err);
    }
    memcpy(a.address, address.ptr, a.size);
    return kl_inet_val(&a, arena, ret, err);
}

const struct kl_type_ops kl_types__INET = {.name = "inet",
    .spellings = "inet",
    .is_key = true,
    .parse = parse,
    .to_binary = to_binary,
    .from_binary = from_binary,
    .to_text = to_text};
