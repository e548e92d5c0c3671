/* Paths, headers and errors that are shared by the reads and writes of durable streams. */
#include "net/routes/durable.h"

#include <stdio.h>

/* Percent-decodes a path. Unlike in a query string, '+' is not converted to a space. */
static bool decode_path(struct kl_slice rest, struct kl_buf *out) {
    for (const char *plus; (plus = memchr(rest.ptr, '+', rest.len)) != NULL;) {
        if (!kl_percent_decode(kl_slice(rest.ptr, (size_t)(plus - rest.ptr)), out)) {
            return false;
        }
        kl_buf_putc(out, '+');
        rest = kl_slice_from(rest, (size_t)(plus - rest.ptr) + 1);
    }
    return kl_percent_decode(rest, out) && !out->failed;
}

enum kl_rc kl_net__stream_path(struct kl_net__request *r, struct kl_slice text, const char **ret, struct kl_err *err) {
    char buffer[KL_DURABLE_PATH_MAX + 1];
    struct kl_buf path = kl_buf_on(buffer, sizeof buffer);
    size_t prefix =
        kl_slice_starts_with(text, KL_NET__STREAMS) ? KL_NET__STREAMS.len : kl_slice_starts_with(text, KL_S("/"));
    bool ok = decode_path(kl_slice_from(text, prefix), &path) && path.len > 0 && kl_utf8_valid(kl_buf_view(&path));
    for (size_t i = 0; ok && i < path.len; i++) {
        ok = (unsigned char)buffer[i] >= ' ' && buffer[i] != 0x7f;
    }
    if (!ok) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "a stream path must be /v1/streams/ followed by 1 to %d bytes of UTF-8 without control characters",
            KL_DURABLE_PATH_MAX);
    }
    *ret = kl_arena_dup(&r->arena, kl_buf_view(&path)).ptr;
    return *ret ? KL_OK : kl_fail_memory(err);
}

enum kl_rc kl_net__stream_flag(const struct kl_net__request *r, const char *name, bool *ret, struct kl_err *err) {
    const struct kl_slice text = kl_query_get(r->query, name);
    *ret = kl_slice_eq_str(text, "true");
    if (text.ptr != NULL && !*ret && !kl_slice_eq_str(text, "false")) {
        return kl_fail(err, KL_E_INVALID_INPUT, "parameter \"%s\" must be true or false", name);
    }
    return KL_OK;
}

static enum kl_rc ignore_columns(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    return KL_OK;
}

static void ignore_end(struct kl_sink *s, uint64_t rows) {}

static void ignore_message(struct kl_sink *s, uint64_t rows, struct kl_slice text) {}

struct kl_sink kl_net__stream_sink(
    enum kl_rc (*row)(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err)) {
    return (struct kl_sink){ignore_columns, row, ignore_end, ignore_message};
}

void kl_net__add_number(struct kl_net__request *r, const char *lower_name, uint64_t n) {
    char text[24];
    snprintf(text, sizeof text, "%llu", (unsigned long long)n);
    kl_net__add_header(r, lower_name, kl_slice_str(text));
}

void kl_net__stream_position(
    struct kl_net__request *r, const struct kl_durable_stream *s, struct kl_durable_offset at) {
    char text[KL_DURABLE_OFFSET_BYTES];
    kl_net__add_header(r, "stream-next-offset", kl_slice_str(kl_durable_offset_text(at, text)));
    if (s->closed && kl_durable_offset_eq(at, s->tail)) {
        kl_net__add_header(r, "stream-closed", KL_S("true"));
    }
}

void kl_net__stream_security_headers(struct kl_net__request *r, bool cacheable) {
    kl_net__add_header(r, "cache-control", cacheable ? KL_S("private, no-cache") : KL_S("no-store"));
    kl_net__add_header(r, "x-content-type-options", KL_S("nosniff"));
    kl_net__add_header(r, "content-security-policy", KL_S("sandbox; default-src 'none'"));
    kl_net__add_header(r, "cross-origin-resource-policy", KL_S("same-origin"));
}

void kl_net__stream_log(struct kl_net__request *r, const char *action, const char *source, struct kl_agent_call *call) {
    struct kl_buf arguments = {0};
    kl_buf_printf(&arguments, "{\"action\":\"%s\",\"path\":", action);
    kl_json_str(&arguments, kl_slice_str(kl_net__stream_of(r)->path));
    if (source) {
        kl_buf_puts(&arguments, ",\"source\":");
        kl_json_str(&arguments, kl_slice_str(source));
    }
    kl_buf_putc(&arguments, '}');
    call->session = &r->session;
    call->tool = KL_S("stream");
    call->arguments = kl_arena_dup(&r->arena, kl_buf_view(&arguments));
    kl_buf_deinit(&arguments);
    kl_engine_call_begin(r->loop->engine, call);
}

void kl_net__stream_fail(
    struct kl_net__request *r, enum kl_rc rc, enum kl_durable_refusal refusal, const struct kl_err *err) {
    static const struct {
        int status;
        const char *code;
    } responses[] = {
        [KL_DURABLE_INVALID] = {400, "invalid_input"},
        [KL_DURABLE_MISSING] = {404, "not_found"},
        [KL_DURABLE_GONE] = {410, "gone"},
        [KL_DURABLE_CONFLICT] = {409, "conflict"},
        [KL_DURABLE_CLOSED] = {409, "stream_closed"},
        [KL_DURABLE_RESTARTED] = {409, "stream_restarted"},
        [KL_DURABLE_STALE_EPOCH] = {403, "stale_epoch"},
        [KL_DURABLE_SEQ_GAP] = {409, "sequence_gap"},
        [KL_DURABLE_TOO_LARGE] = {413, "too_large"},
        [KL_DURABLE_QUOTA] = {413, "quota_exceeded"}, /* not 429, which clients retry forever */
        [KL_DURABLE_NEEDS_ROW] = {409, "conflict"},
    };
    kl_net__stream_security_headers(r, false);
    if (rc == KL_E_STREAM_REJECTED || rc == KL_E_INVALID_INPUT) {
        refusal = rc == KL_E_STREAM_REJECTED ? refusal : KL_DURABLE_INVALID;
        kl_net__respond_error(r, responses[refusal].status, responses[refusal].code, err->msg);
    } else {
        kl_net__respond_failure(r, rc, err);
    }
}
