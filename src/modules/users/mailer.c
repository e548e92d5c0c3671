/* Sends account emails by SMTP, if mail.smtp_url is set.
 *
 * The mailer thread is a consumer of auth.mails on the leader, so requests never wait for the relay. A message
 * is acknowledged after the relay has accepted it, and may be sent twice after a crash. A failure is recorded as the
 * reason of a nack, which system.problems shows if it persists. */
#include "auth/mail_code.h"
#include "auth/supabase.h"
#include "base/json.h"
#include "http/curl/mail.h"
#include "modules/state.h"
#include "modules/topics/topics.h"
#include "storage/writer/module.h"
#include "storage/writer/shard_map.h"

#include <semaphore.h>
#include <stdlib.h>
#include <time.h>

#define GROUP "mailer"
#define CONSUMER_ID 1
#define SEND_TIMEOUT_MS 20000 /* less than the lease of a message */
#define RETRY_DOUBLINGS_MAX 6 /* the delay between attempts grows from 1 to 64 seconds */
#define TOKEN_MAX 128

struct kl__mailer {
    struct kl_engine *engine;
    pthread_t thread;
    sem_t wakeup;
    _Atomic bool stopping;
    /* Mailer thread only. */
    struct kl_topic_waiter waiter;
    struct kl_curl *smtp;
    struct kl_arena arena;     /* holds the current message */
    struct kl_message message; /* only its position, time, delivery count and payload are valid */
    struct kl_err logged;      /* the failure that was logged last */
};

/* The token is in the fragment of the link, which browsers do not send, so it stays out of server logs. */
static const struct mail_type {
    const char *name, *fragment, *subject, *text; /* without a fragment, the message must have a link */
    const char *link_text;                        /* if not NULL, replaces `text` for a link to /auth/v1/verify */
} types[] = {
    {"confirm", "confirm", "Confirm your address",
        "To finish signing up and choose your password, open this link:", "To finish signing up, open this link:"},
    {"reset", "reset", "Choose a new password", "To choose a new password, open this link:", NULL},
    {"exists", "reset", "You already have an account",
        "You tried to sign up, but have an account. Log in, or choose a new password:", NULL},
    {"change", "change", "Confirm your new address", "To use this address for your account, log in and open this link:",
        "To use this address for your account, open this link:"},
    {"login", NULL, "Your login link", NULL, "To log in, open this link:"},
};

static const char reset_warning[] = "Your address has not been verified yet. To protect you, logging in with this\r\n"
                                    "email removes the account's password and linked logins, and logs out its other\r\n"
                                    "devices. Your data is kept, and you can set a new password afterward.\r\n\r\n";

static const char *member(struct kl__mailer *m, const char *name) {
    const char *text = kl_arena_dup(&m->arena, kl_json_text(m->message.payload, name, &m->arena)).ptr;
    return text != NULL ? text : "";
}

/* Returns true if the link leads to this server's /auth/v1/verify, and can add no other text to an email. */
static bool is_own_link(const struct kl__mailer *m, const char *link) {
    const char *base = kl_tokens_supabase_url(m->engine->options.tokens);
    for (const char *c = link; *c != '\0'; c++) {
        if (*c <= ' ' || *c > '~') {
            return false;
        }
    }
    return base != NULL && strncmp(link, base, strlen(base)) == 0 &&
           kl_slice_starts_with(kl_slice_str(link + strlen(base)), KL_S("/verify?"));
}

/* Builds the recipient and the text of the current message. Returns KL_E_DECLINED if it has expired or is malformed,
 * which is possible because service accounts can publish to the topic. */
static enum kl_rc compose(struct kl__mailer *m, struct kl_curl_mail *mail, struct kl_err *err) {
    if (!kl_json_valid(m->message.payload)) {
        return kl_fail(err, KL_E_DECLINED, "the message is not JSON");
    }
    const char *name = member(m, "type"), *token = member(m, "token"), *link = member(m, "link");
    const char *code = member(m, "code");
    const struct mail_type *type = NULL;
    struct kl_val expires;
    for (size_t i = 0; i < KL_LEN(types); i++) {
        type = strcmp(types[i].name, name) == 0 ? &types[i] : type;
    }
    mail->to = member(m, "email");
    if (type == NULL || (link[0] != '\0' ? !is_own_link(m, link) : type->fragment == NULL) ||
        strlen(token) > TOKEN_MAX || token[strspn(token, "0123456789abcdef")] != '\0' ||
        strlen(code) > KL_MAIL_CODE_DIGITS_MAX || code[strspn(code, "0123456789")] != '\0' ||
        kl_email_check(kl_slice_str(mail->to), err) != KL_OK ||
        kl_val_parse(KL_TYPE(DATETIME), kl_slice_str(member(m, "expires_at")), &m->arena, &expires, err) != KL_OK) {
        return kl_fail(err, KL_E_DECLINED, "the message does not describe an account email");
    }
    if (expires.i <= kl_clock_wall_us()) {
        return kl_fail(err, KL_E_DECLINED, "the token has expired");
    }

    const char *text = link[0] != '\0' && type->link_text != NULL ? type->link_text : type->text;
    if (link[0] == '\0') {
        link = kl_arena_printf(&m->arena, "%s#%s=%s", m->engine->options.signup.app_url, type->fragment, token);
    }
    if (link != NULL && code[0] != '\0') {
        link = kl_arena_printf(&m->arena, "%s\r\n\r\nOr enter this code within %d minutes. Never share it:\r\n\r\n%s",
            link, KL_MAIL_CODE_MINUTES, code);
    }
    KL_TRY_ALLOC(link != NULL, err);

    bool resets = kl_json_kind(kl_json_member(m->message.payload, KL_S("resets_credentials"))) == KL_JSON_TRUE;
    char date[40];
    const time_t written_s = m->message.timestamp_ms / 1000;
    strftime(date, sizeof(date), "%a, %d %b %Y %H:%M:%S +0000", gmtime_r(&written_s, &(struct tm){0}));
    mail->message = kl_slice_str(kl_arena_printf(&m->arena,
        "From: %s\r\nTo: %s\r\nSubject: %s\r\nDate: %s\r\nMessage-ID: <%lld.%llu%s>\r\n"
        "Auto-Submitted: auto-generated\r\n\r\n"
        "%s%s\r\n\r\n%s\r\n\r\nIf you did not request this, you can ignore this email.\r\n",
        mail->from, mail->to, type->subject, date, (long long)m->message.timestamp_ms,
        (unsigned long long)m->message.offset, strchr(mail->from, '@'), resets ? reset_warning : "", text, link));
    return mail->message.ptr != NULL ? KL_OK : kl_fail_memory(err);
}

static enum kl_rc receive_message(void *ctx, const struct kl_message *message, struct kl_err *err) {
    struct kl__mailer *m = ctx;
    m->message = *message;
    m->message.payload = kl_arena_dup(&m->arena, message->payload);
    return m->message.payload.ptr != NULL ? KL_OK : kl_fail_memory(err);
}

/* Sends the next email that is due, and records the outcome. Returns KL_E_END if there is none. */
static enum kl_rc send_next(struct kl__mailer *m, struct kl_topic *topic, struct kl_err *err) {
    struct kl_engine *e = m->engine;
    struct kl_consume consume = {.topic = topic,
        .group = KL_S(GROUP),
        .consumer = CONSUMER_ID,
        .partition = -1,
        .start = KL_START_EARLIEST,
        .limit = 1};
    kl_arena_reset(&m->arena);
    m->message.payload = KL_SLICE_NONE;
    KL_TRY(kl__consume(e, &consume, (struct kl__consumer){.role = KL_ROLE_SYSTEM}, receive_message, m, err));
    if (m->message.payload.ptr == NULL) {
        return KL_E_END;
    }

    struct kl_curl_mail mail = {.url = e->options.signup.smtp_url,
        .user = e->options.signup.smtp_user,
        .password = e->options.signup.smtp_password,
        .ca_file = e->options.signup.smtp_ca_file,
        .from = e->options.signup.mail_from,
        .timeout_ms = SEND_TIMEOUT_MS,
        .cancelled = &m->stopping};
    struct kl_err failure = {0};
    enum kl_rc rc = compose(m, &mail, &failure);
    if (rc == KL_OK) {
        rc = kl_curl_send_mail(m->smtp, &mail, &failure);
    }
    if (rc == KL_E_DECLINED ||
        (rc != KL_OK && (m->message.deliveries == 1 || strcmp(failure.msg, m->logged.msg) != 0))) {
        m->logged = failure;
        kl_log_warn("mail", "%s message %llu of auth.mails: %s", rc == KL_E_DECLINED ? "dropped" : "will retry",
            (unsigned long long)m->message.offset, failure.msg);
    }

    struct kl_topic_op op = {.kind = KL_TOPIC_ACK,
        .topic = topic,
        .group = consume.group,
        .consumer = CONSUMER_ID,
        .partition = m->message.partition,
        .offset = m->message.offset};
    if (rc == KL_OK || rc == KL_E_DECLINED) {
        return kl__topic_commit_wait(e, &op, err);
    }
    op.value = kl_slice_str(failure.msg);
    int64_t delay_s = INT64_C(1) << KL_MIN(m->message.deliveries - 1, (uint32_t)RETRY_DOUBLINGS_MAX);
    return kl_topic_nack(e->topics, &op, delay_s * 1000000000, err);
}

static void on_published(struct kl_topic_waiter *w) {
    sem_post(&KL_CONTAINER_OF(w, struct kl__mailer, waiter)->wakeup);
}

/* Sends emails until the server stops. Wakes for each new message, and every second for retries and role changes. */
static void *run_mailer(void *arg) {
    struct kl__mailer *m = arg;
    struct kl_engine *e = m->engine;
    kl_thread_name("mailer");
    while (!m->stopping) {
        struct kl_topic *topic = NULL;
        struct kl_err err = {0};
        enum kl_rc rc = KL_E_END;
        if (!e->follows && kl__owns_global_data(e) &&
            kl__topic_find(e->options.catalog, KL_S(KL__MAILS_NAMESPACE), KL_S(KL__MAILS_TOPIC), &topic, &err) ==
                KL_OK) {
            kl_topic_wait(e->topics, topic, &m->waiter);
            rc = send_next(m, topic, &err);
        }
        if (rc != KL_OK && rc != KL_E_END && !e->follows) {
            kl_log_warn("mail", "could not consume auth.mails: %s", err.msg);
        }
        if (rc != KL_OK) {
            struct timespec until;
            clock_gettime(CLOCK_MONOTONIC, &until);
            until.tv_sec++;
            sem_clockwait(&m->wakeup, CLOCK_MONOTONIC, &until);
        }
        if (topic != NULL) {
            kl_topic_unwait(e->topics, &m->waiter);
            kl_topic_unref(topic);
        }
    }
    return NULL;
}

static void free_mailer(struct kl__mailer *m) {
    kl_curl_free(m->smtp);
    kl_arena_deinit(&m->arena);
    sem_destroy(&m->wakeup);
    free(m);
}

/* Starts the thread when the node first becomes able to write. */
static enum kl_rc start_mailer(struct kl_engine *e, struct kl_err *err) {
    if (e->modules->mailer != NULL || kl_slice_str(e->options.signup.smtp_url).len == 0) {
        return KL_OK;
    }
    struct kl__mailer *m = kl_xmalloc(sizeof(*m));
    *m = (struct kl__mailer){.engine = e, .smtp = kl_curl_new(), .waiter = {.wake = on_published, .partition = -1}};
    sem_init(&m->wakeup, 0, 0);
    kl_arena_init(&m->arena, 0);
    int error = kl_thread_start(&m->thread, run_mailer, m);
    if (error != 0) {
        free_mailer(m);
        return kl_fail(err, KL_E_INTERNAL, "could not start the mailer thread: %s", strerror(error));
    }
    e->modules->mailer = m;
    return KL_OK;
}

static void stop_mailer(struct kl_engine *e) {
    struct kl__mailer *m = e->modules->mailer;
    if (m != NULL) {
        m->stopping = true;
        sem_post(&m->wakeup);
        pthread_join(m->thread, NULL);
        free_mailer(m);
        e->modules->mailer = NULL;
    }
}

const struct kl__module kl__mailer_module = {.name = "mailer", .resume = start_mailer, .stop = stop_mailer};
