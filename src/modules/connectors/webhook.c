/* Sends messages as HTTP requests that follow Standard Webhooks (https://www.standardwebhooks.com). Connector thread
 * only.
 *
 * If the receiver is unreachable or overloaded, the webhook sends one request at a time, a probe, with exponential
 * backoff. Only a probe ends that state, because other responses belong to requests from before the outage.
 *
 * A gateway error or a closed connection can also be caused by one message, for example if it crashes the receiver. It
 * therefore delays only that message, until the first attempts of several users have failed in a row. It counts as an
 * attempt only if the receiver has accepted another message since the previous one. Probes prefer untried messages.
 * One writer of SHARED rows can imitate such an outage, so its probes are frequent, and prefer the newest message. */
#include "modules/connectors/webhook.h"
#include "crypto/hmac.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define WEIGHT_MAX (4 * KL_CONNECTOR__WEIGHT_MAX) /* limits the memory of the requests; one user cannot reach it */
#define ALL_REQUESTS_MAX 512 /* above this total, each webhook is limited to one request, to save file descriptors */
#define BACKOFF_MIN_NS (KL_CONNECTOR__SECOND_NS / 4)
#define BACKOFF_MAX_NS (60 * KL_CONNECTOR__SECOND_NS)
#define SUSPECTED_BACKOFF_MAX_NS (2 * KL_CONNECTOR__SECOND_NS)
#define RETRY_AFTER_MAX_S INT64_C(3600)
#define OWN_HEADERS 4
#define OUTAGE_ORIGINS 5

struct request {
    struct kl_connector__run *run;
    struct kl_connector__delivery *delivery; /* NULL if the slot is free */
    struct kl_curl_transfer *transfer;
    struct kl_buf signed_text; /* id.timestamp.body */
    bool is_probe;
};

struct webhook {
    struct kl_webhook_settings settings;
    int64_t backoff_ns;      /* delay before the latest probe, or 0 if the receiver is available */
    int64_t resume_ns;       /* no request starts before this time */
    int64_t timeouts_end_ns; /* when run->has_timeouts ends, unless another first attempt times out */
    uint64_t successes;
    uint64_t failing[OUTAGE_ORIGINS]; /* distinct origins whose first attempts have failed in a row */
    size_t n_failing;
    int64_t n_requests;
    size_t weight;             /* total weight of the requests in progress, in bytes */
    struct request requests[]; /* settings.concurrency slots */
};

/* ---- responses ---- */

static bool is_unavailable(const struct kl_curl_result *result) {
    int status = result->status;
    return (status == 0 && !result->timed_out) || status == 429 || (status >= 502 && status <= 504);
}

/* Returns true if the result cannot have been caused by the message. */
static bool proves_outage(const struct kl_curl_result *result) {
    return result->status == 429 || (result->status == 0 && !result->connected);
}

/* Records a result for which is_unavailable is true. Returns true if the whole connector must back off. */
static bool detect_outage(
    struct webhook *hook, const struct kl_connector__delivery *d, const struct kl_curl_result *result) {
    bool is_new = d->failures == 0 && d->backoff_ns == 0;
    for (size_t i = 0; i < hook->n_failing; i++) {
        is_new &= hook->failing[i] != d->origin;
    }
    if (is_new && hook->n_failing < OUTAGE_ORIGINS) {
        hook->failing[hook->n_failing++] = d->origin;
    }
    return hook->n_failing == OUTAGE_ORIGINS || proves_outage(result);
}

static void slow_down(struct webhook *hook, bool is_probe, bool is_proven, int64_t requested_ns) {
    if (hook->backoff_ns == 0) {
        hook->backoff_ns = BACKOFF_MIN_NS;
    } else if (is_probe) {
        hook->backoff_ns = KL_MIN(2 * hook->backoff_ns, is_proven ? BACKOFF_MAX_NS : SUSPECTED_BACKOFF_MAX_NS);
    }
    int64_t resume_ns = kl_clock_mono_ns() + KL_MAX(hook->backoff_ns, requested_ns);
    hook->resume_ns = KL_MAX(hook->resume_ns, resume_ns);
}

/* Returns a random delay within one fifth of `seconds`. */
static int64_t with_jitter_ns(int64_t seconds) {
    int64_t fifth_ns = seconds * KL_CONNECTOR__SECOND_NS / 5;
    return 4 * fifth_ns + (int64_t)kl_random_below(2 * (uint64_t)fifth_ns + 1);
}

/* Frees a request's slot, and reports the outcome to the feed. The error omits the response's body, which may quote
 * user data or secrets. */
static void on_response(void *ctx, const struct kl_curl_result *result) {
    struct request *request = ctx;
    struct kl_connector__run *run = request->run;
    struct kl_connector__delivery *d = request->delivery;
    struct webhook *hook = run->peer;
    hook->n_requests--;
    hook->weight -= d->weight;
    kl_buf_deinit(&request->signed_text);
    request->delivery = NULL;

    bool is_outage = is_unavailable(result) && detect_outage(hook, d, result);
    if (!is_unavailable(result)) {
        hook->n_failing = 0;
    }
    if (request->is_probe && !is_outage) {
        hook->backoff_ns = 0;
    }
    if (result->status >= 200 && result->status < 300) {
        hook->successes++;
        kl_connector__delivered(run->feed, d);
        return;
    }

    char status[64];
    snprintf(status, sizeof(status), "the receiver responded with status %d", result->status);
    const char *reason = result->status != 0 ? status : result->error;
    kl_connector__set_error(run, reason);

    if (result->timed_out && d->failures == 0) {
        hook->timeouts_end_ns = kl_clock_mono_ns() + 2 * hook->settings.timeout_s * KL_CONNECTOR__SECOND_NS;
    }

    bool others_succeed = (d->failures > 0 || d->backoff_ns > 0) && d->successes != hook->successes;
    int64_t requested_ns = KL_MIN(result->retry_after_s, RETRY_AFTER_MAX_S) * KL_CONNECTOR__SECOND_NS;
    d->successes = hook->successes;
    if (result->status == 410) {
        kl_autofree char *error =
            kl_xprintf("%s (Gone); drop the connector, or run ALTER CONNECTOR %s RESUME", reason, run->connector.name);
        kl_connector__halt(run, KL_CONNECTOR_PAUSED, error);
    } else if (is_outage || (is_unavailable(result) && !others_succeed)) {
        if (is_outage) {
            run->probes_newest = !proves_outage(result);
            slow_down(hook, request->is_probe, proves_outage(result), requested_ns);
        }
        d->backoff_ns = d->backoff_ns == 0 ? BACKOFF_MIN_NS : KL_MIN(2 * d->backoff_ns, BACKOFF_MAX_NS);
        kl_connector__retry(run->feed, d, KL_MAX(d->backoff_ns, requested_ns));
    } else if (++d->failures <= hook->settings.n_retries) {
        int64_t delay_ns = with_jitter_ns(hook->settings.retry_s[d->failures - 1]);
        kl_connector__retry(run->feed, d, KL_MAX(delay_ns, requested_ns));
    } else {
        kl_connector__give_up(run->feed, d,
            &(struct kl_connector__failure){.reason = reason, .status = result->status, .response = result->body});
    }
}

/* ---- requests ---- */

static void put_signature(const struct kl_webhook_key *key, struct kl_slice text, struct kl_buf *out) {
    uint8_t mac[KL_HMAC_SHA256_BYTES];
    kl_hmac_sha256(kl_slice(key->bytes, key->len), text, mac);
    kl_buf_puts(out, out->len > 0 ? " v1," : "v1,");
    kl_base64_encode(out, kl_slice(mac, sizeof(mac)), false);
}

/* Signs an event and starts its request, in a free slot. */
static void send_event(
    struct kl_connector__run *run, struct kl_connector__delivery *d, const struct kl_topic_event *event) {
    struct webhook *hook = run->peer;
    const struct kl_webhook_settings *settings = &hook->settings;
    char id[KL_CONNECTOR__ID_BYTES], timestamp[24], signatures[128] = "";
    int64_t now_s = kl_clock_wall_ms() / 1000;
    kl_connector__message_id(&run->connector, d, id);
    snprintf(timestamp, sizeof(timestamp), "%" PRId64, now_s);

    struct kl_buf text, signature = kl_buf_on(signatures, sizeof(signatures));
    kl_buf_init(&text, KL_CONNECTOR__JSON_MAX);
    kl_buf_printf(&text, "%s.%s.", id, timestamp);
    size_t body_at = text.len;
    kl_connector__event_json(event, &text);
    put_signature(&settings->key, kl_buf_view(&text), &signature);
    if (now_s < settings->previous_until_s) {
        put_signature(&settings->previous_key, kl_buf_view(&text), &signature);
    }
    if (text.failed || signature.failed) {
        kl_buf_deinit(&text);
        kl_connector__give_up(run->feed, d, &(struct kl_connector__failure){.reason = "the request is too large"});
        return;
    }

    struct request *request = hook->requests;
    while (request->delivery != NULL) {
        request++;
    }
    *request = (struct request){.run = run, .delivery = d, .signed_text = text, .is_probe = hook->backoff_ns != 0};
    hook->n_requests++;
    hook->weight += d->weight;

    struct kl_curl_header headers[OWN_HEADERS + KL_WEBHOOK_HEADERS_MAX] = {{"content-type", "application/json"},
        {"webhook-id", id}, {"webhook-timestamp", timestamp}, {"webhook-signature", signatures}};
    memcpy(headers + OWN_HEADERS, settings->headers, settings->n_headers * sizeof(*headers));
    const struct kl_curl_post post = {.url = run->connector.address,
        .proxy = run->host->proxy,
        .allow_private = settings->is_private,
        .headers = headers,
        .n_headers = OWN_HEADERS + settings->n_headers,
        .body = kl_slice_from(kl_buf_view(&text), body_at),
        .timeout_ms = settings->timeout_s * 1000,
        .done = on_response,
        .ctx = request};
    struct kl_err err;
    if (kl_curl_multi_post(run->web, &post, &request->transfer, &err) != KL_OK) {
        on_response(request, &(struct kl_curl_result){.error = err.msg});
    }
}

static bool has_capacity(const struct kl_connector__run *run) {
    const struct webhook *hook = run->peer;
    return hook->n_requests == 0 || (hook->backoff_ns == 0 && hook->n_requests < hook->settings.concurrency &&
                                        hook->weight < WEIGHT_MAX && kl_curl_multi_count(run->web) < ALL_REQUESTS_MAX);
}

static int64_t step_webhook(struct kl_connector__run *run, int64_t now_ns) {
    struct webhook *hook = run->peer;
    run->is_probing = hook->backoff_ns != 0;
    run->has_timeouts = now_ns < hook->timeouts_end_ns;
    while (now_ns >= hook->resume_ns && has_capacity(run)) {
        struct kl_topic_event event;
        struct kl_connector__delivery *d = kl_connector__next(run->feed, &event);
        if (d == NULL) {
            break;
        }
        send_event(run, d, &event);
    }
    run->is_unreachable = now_ns < hook->resume_ns;
    return run->is_unreachable ? hook->resume_ns : INT64_MAX;
}

static enum kl_rc open_webhook(struct kl_connector__run *run, struct kl_err *err) {
    struct kl_webhook_settings settings;
    KL_TRY(kl_connector__webhook_settings(run->host, &run->connector, &run->arena, &settings, err));
    struct webhook *hook = kl_xcalloc(1, sizeof(*hook) + (size_t)settings.concurrency * sizeof(struct request));
    hook->settings = settings;
    run->peer = hook;
    run->user_sends_max = (size_t)settings.concurrency - 1; /* leaves a slot for the others, unless there is only one */
    return KL_OK;
}

static void close_webhook(struct kl_connector__run *run) {
    struct webhook *hook = run->peer;
    for (struct request *request = hook->requests; request < hook->requests + hook->settings.concurrency; request++) {
        if (request->delivery != NULL) {
            kl_curl_multi_cancel(run->web, request->transfer);
            kl_buf_deinit(&request->signed_text);
        }
    }
    explicit_bzero(&hook->settings, sizeof(hook->settings));
    free(hook);
}

static const struct kl_connector__option_spec options[] = {{"secret", KL_OPTION_SECRET}, {"headers", KL_OPTION_SECRET},
    {"concurrency", KL_OPTION_PLAIN}, {"timeout_seconds", KL_OPTION_PLAIN}, {"retry_seconds", KL_OPTION_PLAIN},
    {"private", KL_OPTION_PLAIN}, {"url", KL_OPTION_ADDRESS}, {0}};

const struct kl_connector__kind kl_connector__webhook = {.name = "webhook",
    .options = options,
    .orders_by_key = true,
    .configure = kl_connector__webhook_configure,
    .open = open_webhook,
    .step = step_webhook,
    .close = close_webhook};
