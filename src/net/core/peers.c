/* The other nodes as targets and senders of forwarded requests: their addresses, and the X-Kalam-Forwarded header. That
 * header identifies the client. It is signed with a key that only cluster nodes have, so other senders cannot claim
 * another address. */
#include "crypto/hmac.h"
#include "net/core/internal.h"
#include "net/core/routing.h"
#include "raft/members.h"
#include "request/groups/home.h"

#include <openssl/crypto.h>
#include <stdlib.h>

#define CLOCK_SKEW_S 60
#define CUT_OFF_MS 4500 /* group 0 reports every second, and needs less time than this to replace its leader */
#define CUT_OFF_TRIAL_MS 2000

/* ---- nodes ---- */

uint16_t kl_net__own_node(const struct kl_net *n) { return (uint16_t)(kl_engine_ids(n->options.engine)->node >> 12); }

static bool is_in_other_group(struct kl_engine *e, uint16_t node, struct kl__group_node *ret) {
    return kl__has_other_groups(e) && kl__group_of_node(e, node, ret) != kl__own_group(e);
}

enum kl_rc kl_net__node_url(const struct kl_net *n, uint16_t node, struct kl_url *ret, struct kl_err *err) {
    struct kl__group_node other = {0};
    if (is_in_other_group(n->options.engine, node, &other)) {
        return kl_url_parse(kl_slice_str(other.api_addr), ret, err);
    }
    struct kl_raft_state s;
    kl_raft_state(kl_engine_cluster(n->options.engine), &s);
    const struct kl_raft_member *m = kl_raft_find(&s, node);
    if (m == NULL) {
        return kl_fail(err, KL_E_NOT_FOUND, "node %u is not in the cluster", node);
    }
    return kl_url_parse(kl_slice_str(m->api_addr), ret, err);
}

bool kl_net__is_node_gone(const struct kl_net *n, uint16_t node) {
    struct kl__group_node other = {0};
    if (is_in_other_group(n->options.engine, node, &other)) {
        return !other.is_online;
    }
    struct kl_raft_state s;
    kl_raft_state(kl_engine_cluster(n->options.engine), &s);
    const struct kl_raft_member *m = kl_raft_find(&s, node);
    return m == NULL || (!m->is_leader && m->silent_ms >= KL_RAFT_SILENT_MS);
}

bool kl_net__has_lost_group0(struct kl_engine *e, uint16_t group, int64_t since_ms) {
    /* The silence of another group proves nothing, because its status arrives through group 0. */
    return group == 0 && kl__group_silence_ms(e, group) >= CUT_OFF_MS &&
           kl_clock_mono_ms() - since_ms >= CUT_OFF_TRIAL_MS;
}

/* ---- client identity ---- */

/* If no previous secret is configured, both keys are derived from the current one. */
void kl_net__forward_init(struct kl_net *n) {
    if (!kl_engine_cluster(n->options.engine)) {
        return;
    }
    static const char purpose[] = "kalamdb requests between members";
    for (size_t i = 0; i < KL_LEN(n->member_keys); i++) {
        struct kl_slice secret = n->options.cluster_secrets[n->options.cluster_secrets[i].len > 0 ? i : 0];
        kl_hmac_sha256(secret, kl_slice(purpose, sizeof purpose), n->member_keys[i]);
    }
}

bool kl_net__uses_root_token(const struct kl_net__request *r) {
    return r->local && !r->forwarded &&
           kl_net__is_root_token(r->loop->net, kl_auth_scheme(r->headers.authorization, "Bearer"));
}

struct kl_slice kl_net__forwarded_method(const struct kl_net__request *r) {
    return kl_net__wants_body(r) ? r->head.method : KL_S("GET");
}

/* Computes the signature of a forwarded request. It covers the method, path and credentials, and `claim`: the
 * timestamp, flags and client address in X-Kalam-Forwarded, which expire after a minute. */
static void sign(const struct kl_net__request *r, const uint8_t key[32], struct kl_slice claim, uint8_t ret[32]) {
    struct kl_slice credentials = kl_net__uses_root_token(r) ? KL_SLICE_NONE : r->headers.authorization;
    struct kl_buf text = {0};
    kl_buf_printf(&text, "%.*s\n%.*s %.*s\n%.*s\n%.*s", KL_FMT(claim), KL_FMT(kl_net__forwarded_method(r)),
        KL_FMT(r->head.target), KL_FMT(credentials), KL_FMT(kl_net__header(r, "cookie")));
    KL_ASSERT(!text.failed);
    kl_hmac_sha256(kl_slice(key, 32), kl_buf_view(&text), ret);
    kl_buf_deinit(&text);
}

/* The value has the form "1767225600 -lr 203.0.113.7 <signature>". Flag l means that the
 * client is local to the forwarding node, r that it used that node's root token, and s that it used HTTPS. The last
 * flag may be p, which r->credentials.password_digest follows in decimal. */
void kl_net__put_claim(const struct kl_net__request *r, bool signs, struct kl_buf *out) {
    uint8_t signature[32];
    size_t at = out->len;
    kl_buf_printf(out, "%lld -%s%s%s", (long long)(kl_clock_wall_us() / KL_US_PER_SEC), r->local ? "l" : "",
        kl_net__uses_root_token(r) ? "r" : "", r->https ? "s" : "");
    if (r->credentials.password_digest != 0) {
        kl_buf_printf(out, "p%llu", (unsigned long long)r->credentials.password_digest);
    }
    kl_buf_printf(out, " %s", r->ip_text);
    if (!signs) {
        kl_buf_puts(out, " -");
        return;
    }
    sign(r, r->loop->net->member_keys[0], kl_slice_from(kl_buf_view(out), at), signature);
    kl_buf_putc(out, ' ');
    kl_hex_encode(out, kl_slice(signature, sizeof signature));
}

static bool is_authentic(const struct kl_net__request *r, struct kl_slice claim, struct kl_slice hex) {
    if (r->conn->tunnel != NULL && r->conn->tunnel->is_from_node) {
        return true;
    }

    uint8_t wanted[32];
    struct kl_buf received = {0};
    bool is = false, readable = hex.len == 64 && kl_hex_decode(&received, hex);
    for (size_t i = 0; readable && i < KL_LEN(r->loop->net->member_keys); i++) {
        sign(r, r->loop->net->member_keys[i], claim, wanted);
        is = is || CRYPTO_memcmp(received.data, wanted, sizeof wanted) == 0;
    }
    kl_buf_deinit(&received);
    return is;
}

bool kl_net__verify_forwarded(struct kl_net__request *r) {
    struct kl_slice rest = r->headers.kalam_forwarded, words[4] = {0}, claim = rest;
    int64_t at_s = 0;
    for (size_t i = 0; i < KL_LEN(words); i++) {
        const char *space = rest.len > 0 ? memchr(rest.ptr, ' ', rest.len) : NULL;
        words[i] = kl_slice(rest.ptr, space ? (size_t)(space - rest.ptr) : rest.len);
        rest = kl_slice_from(rest, words[i].len + (space != NULL));
    }
    claim.len = claim.len > words[3].len ? claim.len - words[3].len - 1 : 0;
    if (!kl_engine_cluster(r->loop->net->options.engine) || !is_authentic(r, claim, words[3]) ||
        !kl_parse_i64(words[0], &at_s) || llabs(at_s - kl_clock_wall_us() / KL_US_PER_SEC) > CLOCK_SKEW_S ||
        !kl_ip_parse(words[2], &r->ip)) {
        return false;
    }
    kl_ip_format(&r->ip, r->ip_text);
    r->local = memchr(words[1].ptr, 'l', words[1].len) != NULL;
    r->https = memchr(words[1].ptr, 's', words[1].len) != NULL;
    r->forwarded = true;
    const char *flag = memchr(words[1].ptr, 'p', words[1].len);
    if (flag != NULL &&
        !kl_parse_u64(kl_slice_from(words[1], (size_t)(flag + 1 - words[1].ptr)), &r->credentials.password_digest)) {
        return false;
    }
    if (memchr(words[1].ptr, 'r', words[1].len)) {
        const struct kl_net *n = r->loop->net;
        r->headers.authorization =
            kl_slice_str(kl_arena_printf(&r->arena, "Bearer %.*s", (int)n->root_token_len, n->root_token));
    }
    return true;
}
