/* Loads rows into a table with a sequence of COPY requests, each of which carries a few megabytes of raw rows. The
 * calling thread fills the next batch while a sender thread waits for the server to process the previous one.
 *
 * All requests of an import share one Idempotency-Key, under which the server records how many rows it has processed. A
 * request whose response was lost can therefore be retried, and the whole import can be resumed with the same id,
 * without duplicating rows. STREAM tables do not support idempotency keys, so for them a lost response aborts the
 * import.
 *
 * The server lists the rows that it rejects in its response. */
#include "cli/copy/internal.h"

#include <pthread.h>
#include <stdlib.h>

/* Size of the first batch of rows. It is small so that the server can start early, and later batches double in size. */
#define FIRST_PART ((size_t)2 << 20)
#define PART_MAX ((size_t)32 << 20)
#define PART_ROWS ((size_t)1 << 20)
/* Replaces a malformed row. The server rejects it in every format, and the row keeps its number if it is corrected. */
#define PLACEHOLDER "{\xff}"
#define RETRY_TIMEOUT_MS 60000 /* how long to retry while the server is unreachable or overloaded */

/* A batch of rows that is sent in one request. */
struct part {
    uint64_t first; /* number of rows in earlier batches */
    size_t n, cap;
    int percent;        /* percentage of the file read, including this batch */
    struct kl_buf text; /* the rows, each followed by a newline */
    struct sent_row {
        size_t end; /* offset in `text` just past the row's newline */
        uint64_t line;
        size_t
            fault; /* for a malformed row, 1 + the offset in `faults` of its reason, which its text follows; else 0 */
        size_t raw_len;
    } * rows;
    struct kl_buf faults;
};

struct kl_load {
    struct kl_load_options options;
    struct kl_client *client;
    pthread_t thread;
    struct part parts[2], *filling; /* `filling` is the batch that the calling thread is filling */
    size_t part_bytes;              /* size at which the current batch is sent; used only by the calling thread */
    pthread_mutex_t lock;
    pthread_cond_t changed;
    /* The next five fields are protected by lock. */
    struct part *sent; /* batch that the sender thread is sending; NULL if it is idle */
    bool closed;
    uint64_t done, n_rejected;
    enum kl_rc rc; /* first error, which aborts the import; KL_OK if there is none */
    struct kl_err err;
    /* serializes use of the CLI session's connection; the sender thread's own connection is separate */
    pthread_mutex_t main_lock;
};

/* ---- sender thread ---- */

/* Renews the access token of the sender thread's connection. Runs a trivial query on the CLI session's connection,
 * which can obtain a new token, and then copies that token. Returns true on success. */
static bool renew(struct kl_client *client, void *ctx) {
    struct kl_load *l = ctx;
    struct kl_reply reply = {0};
    pthread_mutex_lock(&l->main_lock);
    bool ok = kl_cli__query(l->options.cli, KL_S("SELECT 1"), &reply, NULL) == KL_OK && !reply.failed;
    kl_reply_deinit(&reply);
    kl_client_share_token(l->options.cli->client, client);
    pthread_mutex_unlock(&l->main_lock);
    return ok;
}

static bool has_failed(struct kl_load *l) {
    pthread_mutex_lock(&l->lock);
    bool over = l->rc != KL_OK;
    pthread_mutex_unlock(&l->lock);
    return over;
}

/* Records an error unless one is already recorded, and wakes both threads. */
static void fail_import(struct kl_load *l, enum kl_rc rc, const struct kl_err *err) {
    pthread_mutex_lock(&l->lock);
    if (l->rc == KL_OK) {
        l->rc = rc;
        l->err = *err;
    }
    pthread_cond_broadcast(&l->changed);
    pthread_mutex_unlock(&l->lock);
}

/* Returns true if the outcome of the request is unknown, because the cluster lost its leader during the request. Some
 * of the rows may have been committed. */
static bool is_unknown(const struct kl_reply *reply) {
    return reply->failed && (reply->http_status == 502 || strcmp(reply->code, "COMMIT_UNKNOWN") == 0);
}

static bool is_busy(const struct kl_reply *reply) {
    return reply->failed && (reply->http_status == 429 || reply->http_status == 503);
}

/* Sends a COPY request. Retries with exponential backoff while the server is overloaded, and also after a lost response
 * if the import has an idempotency key. */
static enum kl_rc send_with_retry(
    struct kl_load *l, const struct part *p, struct kl_slice rows, struct kl_reply *ret, struct kl_err *err) {
    const struct kl_copy_request request = {.sql = kl_slice_str(l->options.sql),
        .namespace_id = l->options.cli->namespace_id,
        .key = l->options.id,
        .rows_before = p->first,
        .percent = p->percent,
        .rows = rows};
    int64_t deadline = kl_clock_mono_ms() + RETRY_TIMEOUT_MS;
    for (int wait = 50;; wait = KL_MIN(wait * 2, 1000)) {
        enum kl_rc rc = kl_client_copy(l->client, &request, ret, err);
        bool lost = rc == KL_E_IO || (rc == KL_OK && is_unknown(ret));
        bool again = lost ? l->options.id != NULL : rc == KL_OK && is_busy(ret);
        if (!again || kl_clock_mono_ms() >= deadline || has_failed(l) || !kl_cli__sleep(wait)) {
            return rc;
        }
        kl_reply_deinit(ret);
    }
}

/* Reports a rejected row through the callback, and aborts the import at max_rejected rejected rows. */
static void reject(struct kl_load *l, uint64_t line, struct kl_slice raw, const char *sqlstate, const char *reason) {
    struct kl_err err;
    pthread_mutex_lock(&l->lock);
    l->options.on_reject(l->options.ctx, line, raw, sqlstate, reason);
    bool enough = ++l->n_rejected == l->options.max_rejected;
    pthread_mutex_unlock(&l->lock);
    if (enough) {
        fail_import(
            l, kl_fail(&err, KL_E_TYPE, "import aborted after %u rejected rows", l->options.max_rejected), &err);
    }
}

/* Updates the row count from a COPY response, and reports the rows of this batch that the server rejected. */
static void apply_response(struct kl_load *l, const struct part *p, const struct kl_reply *reply) {
    uint64_t done = (uint64_t)json_integer_value(json_object_get(json_array_get(reply->results, 0), "row_count"));
    size_t i;
    json_t *rejected;
    pthread_mutex_lock(&l->lock);
    /* If the import has an idempotency key, the server reports the total number of rows so far instead of the number in
     * this batch. */
    l->done = l->options.id != NULL ? done : l->done + done;
    pthread_mutex_unlock(&l->lock);
    json_array_foreach(json_object_get(json_array_get(reply->results, 1), "rows"), i, rejected) {
        uint64_t row = 0;
        const char *number = json_string_value(json_array_get(rejected, 0));
        const char *reason = json_string_value(json_array_get(rejected, 2));
        const char *sqlstate = json_string_value(json_array_get(rejected, 3));
        if (number != NULL && kl_parse_u64(kl_slice_str(number), &row) && row > p->first && row <= p->first + p->n) {
            size_t at = (size_t)(row - p->first) - 1, start = at > 0 ? p->rows[at - 1].end : 0;
            struct kl_slice raw = kl_slice(p->text.data + start, p->rows[at].end - start - 1);
            if (p->rows[at].fault > 0) {
                reason = p->faults.data + p->rows[at].fault - 1;
                raw = kl_slice(reason + strlen(reason) + 1, p->rows[at].raw_len);
            }
            reject(l, p->rows[at].line, raw, sqlstate, reason != NULL ? reason : "the server rejected the row");
        }
    }
}

/* Handles a failed COPY request and returns its error. The server may have imported part of the batch, so an empty
 * request is sent to fetch the final row count. */
static enum kl_rc handle_failed_request(
    struct kl_load *l, const struct part *p, const struct kl_reply *failure, struct kl_err *err) {
    struct kl_reply reply = {0};
    struct kl_err ignored;
    kl_fail(err, KL_E_EXEC, "%s", failure->message);
    if (strcmp(failure->code, "IDEMPOTENCY_KEY_REUSED") == 0) {
        kl_fail(err, KL_E_KEY_REUSED, "cannot resume the import, because its file or its options have changed");
        kl_err_hint(
            err, "Run the command with --skip-existing instead of --continue, or delete the imported rows first.");
        return KL_E_KEY_REUSED;
    }

    if (l->options.id != NULL && failure->http_status == 400 &&
        send_with_retry(l, p, KL_S(""), &reply, &ignored) == KL_OK && !reply.failed) {
        /* The server does not store the reasons of rows that violate a constraint, so the error names the last one. It
         * follows a line number, which is relative to the request. */
        size_t n_rejected = l->n_rejected + json_array_size(json_object_get(json_array_get(reply.results, 1), "rows"));
        const char *reason = strchr(failure->message, ':');
        bool is_placeholder = p->faults.len > 0 && failure->sqlstate != NULL && strcmp(failure->sqlstate, "22021") == 0;
        if (n_rejected >= l->options.max_rejected && reason != NULL && !is_placeholder) {
            fail_import(l,
                kl_fail(err, KL_E_EXEC, "import aborted after %u rejected rows%s", l->options.max_rejected, reason),
                err);
        }
        apply_response(l, p, &reply);
    }
    kl_reply_deinit(&reply);
    return KL_E_EXEC;
}

static enum kl_rc send_part(struct kl_load *l, const struct part *p, struct kl_err *err) {
    struct kl_reply reply = {0};
    KL_TRY(send_with_retry(l, p, kl_buf_view(&p->text), &reply, err));
    enum kl_rc rc = reply.failed ? handle_failed_request(l, p, &reply, err) : KL_OK;
    if (rc == KL_OK) {
        apply_response(l, p, &reply);
    }
    kl_reply_deinit(&reply);
    return rc;
}

/* Runs the sender thread, which sends each submitted batch until the loader is closed or an error occurs. */
static void *run_sender(void *arg) {
    struct kl_load *l = arg;
    pthread_mutex_lock(&l->lock);
    while (l->rc == KL_OK) {
        if (l->sent != NULL) {
            struct kl_err err = {0};
            pthread_mutex_unlock(&l->lock);
            enum kl_rc rc = send_part(l, l->sent, &err);
            if (rc != KL_OK) {
                fail_import(l, rc, &err);
            }
            pthread_mutex_lock(&l->lock);
            l->sent = NULL;
            pthread_cond_broadcast(&l->changed);
        } else if (l->closed) {
            break;
        } else {
            pthread_cond_wait(&l->changed, &l->lock);
        }
    }
    pthread_mutex_unlock(&l->lock);
    return NULL;
}

/* ---- calling thread ---- */

struct kl_load *kl_load_start(const struct kl_load_options *options) {
    struct kl_load *l = kl_xcalloc(1, sizeof(*l));
    l->options = *options;
    pthread_mutex_init(&l->lock, NULL);
    pthread_mutex_init(&l->main_lock, NULL);
    pthread_cond_init(&l->changed, NULL);
    for (size_t i = 0; i < KL_LEN(l->parts); i++) {
        kl_buf_init(&l->parts[i].text, PART_MAX + 2 * KL_COPY_ROW_MAX);
        kl_buf_init(&l->parts[i].faults, PART_MAX + 2 * KL_COPY_ROW_MAX);
    }
    l->filling = &l->parts[0];
    l->part_bytes = FIRST_PART;
    l->client = kl_client_clone(options->cli->client, renew, l);
    KL_MUST(pthread_create(&l->thread, NULL, run_sender, l) == 0);
    return l;
}

/* Waits until the sender thread is idle, passes it the current batch, and starts a new one. Returns the import's error
 * if it has failed. */
static enum kl_rc submit_batch(struct kl_load *l, struct kl_err *err) {
    struct part *full = l->filling, *next = full == &l->parts[0] ? &l->parts[1] : &l->parts[0];
    pthread_mutex_lock(&l->lock);
    while (l->sent != NULL && l->rc == KL_OK) {
        pthread_cond_wait(&l->changed, &l->lock);
    }
    enum kl_rc rc = l->rc;
    if (rc == KL_OK) {
        full->percent = kl_copy__percent(l->options.file);
        l->sent = full;
        l->filling = next;
        l->part_bytes = KL_MIN(l->part_bytes * 2, PART_MAX);
        next->first = full->first + full->n;
        next->n = 0;
        kl_buf_clear(&next->text);
        kl_buf_clear(&next->faults);
        pthread_cond_broadcast(&l->changed);
    } else {
        *err = l->err;
    }
    pthread_mutex_unlock(&l->lock);
    return rc;
}

enum kl_rc kl_load_row(struct kl_load *l, const struct kl_copy_row *row, struct kl_err *err) {
    struct part *p = l->filling;
    if (p->text.len + p->faults.len >= l->part_bytes || p->n == PART_ROWS) {
        KL_TRY(submit_batch(l, err));
        p = l->filling;
    }
    kl_buf_slice(&p->text, row->fault == NULL ? row->raw : KL_S(PLACEHOLDER));
    kl_buf_putc(&p->text, l->options.line_end);
    KL_GROW(p->rows, p->cap, p->n + 1);
    p->rows[p->n++] =
        (struct sent_row){p->text.len, row->line, row->fault != NULL ? p->faults.len + 1 : 0, row->raw.len};
    if (row->fault != NULL) {
        kl_buf_append(&p->faults, row->fault, strlen(row->fault) + 1);
        kl_buf_slice(&p->faults, row->raw);
    }
    return p->text.failed || p->faults.failed ? kl_fail_memory(err) : KL_OK;
}

enum kl_rc kl_load_flush(struct kl_load *l, struct kl_err *err) {
    return l->filling->n > 0 ? submit_batch(l, err) : KL_OK;
}

uint64_t kl_load_row_count(struct kl_load *l) {
    pthread_mutex_lock(&l->lock);
    uint64_t done = l->done;
    pthread_mutex_unlock(&l->lock);
    return done;
}

enum kl_rc kl_load_end(struct kl_load *l, bool stop, uint64_t *ret_rows, struct kl_err *err) {
    enum kl_rc rc = stop ? KL_OK : kl_load_flush(l, err);
    pthread_mutex_lock(&l->lock);
    l->closed = true;
    pthread_cond_broadcast(&l->changed);
    pthread_mutex_unlock(&l->lock);
    pthread_join(l->thread, NULL);
    kl_client_free(l->client);
    if (rc == KL_OK && l->rc != KL_OK) {
        rc = l->rc;
        *err = l->err;
    }
    *ret_rows = l->done;
    for (size_t i = 0; i < KL_LEN(l->parts); i++) {
        kl_buf_deinit(&l->parts[i].text);
        kl_buf_deinit(&l->parts[i].faults);
        free(l->parts[i].rows);
    }
    pthread_mutex_destroy(&l->lock);
    pthread_mutex_destroy(&l->main_lock);
    pthread_cond_destroy(&l->changed);
    free(l);
    return rc;
}
