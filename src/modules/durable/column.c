/* Checks each append to a stream under into/ against its target column. An append cannot be undone, so content that the
 * column rejects would prevent the stream from ever being closed.
 *
 * The existing content is never read again. Instead, each append is checked as a continuation of progress.context,
 * which is an incomplete UTF-8 character for TEXT, the whole content for an enum, and a shortened prefix for JSON.
 *
 * If the stream has no usable progress state, only zero bytes are rejected, and the other checks happen when the stream
 * is closed. This is the case if the column's type has changed, or the JSON is nested too deeply for the context.
 *
 * Runs on the writer thread. */
#include "base/json.h"
#include "base/text.h"
#include "modules/durable/internal.h"

/* Counts the characters of an append. As in an INSERT, spaces may exceed the length of a VARCHAR(n). */
static enum kl_rc count_characters(
    const struct kl_column *c, struct kl_durable_progress *p, struct kl_slice append, struct kl_err *err) {
    for (size_t i = 0; i < append.len; i++) {
        p->characters += ((unsigned char)append.ptr[i] & 0xc0) != 0x80;
        if (c->type.modifier > 0 && p->characters > c->type.modifier && append.ptr[i] != ' ') {
            return kl_fail(err, KL_E_STREAM_REJECTED,
                "the stream's content would exceed the limit of %u characters of column \"%s\"", c->type.modifier,
                c->name);
        }
    }
    return KL_OK;
}

/* Completes the last character of `text` with arbitrary bytes, and returns true if the result is valid UTF-8. Some
 * first bytes allow only the lowest continuation bytes and others only the highest, so both are tried. */
static bool complete_utf8(struct kl_buf *text) {
    size_t len = text->len, missing = kl__durable_missing_bytes(kl_buf_view(text));
    kl_buf_append(text, "\x80\x80\x80", missing);
    if (kl_utf8_valid(kl_buf_view(text))) {
        return true;
    }
    text->len = len;
    kl_buf_append(text, "\xbf\xbf\xbf", missing);
    return kl_utf8_valid(kl_buf_view(text));
}

static bool begins_label(const struct kl_user_type *e, struct kl_slice text) {
    for (size_t i = 0; i < e->n_labels; i++) {
        if (kl_slice_starts_with(kl_slice_str(e->labels[i]), text)) {
            return true;
        }
    }
    return false;
}

/* Checks `text`, which is the previous progress.context followed by the append, against the target column, and stores
 * the new progress.context. */
static enum kl_rc check_text(
    const struct kl_column *c, struct kl_durable_progress *p, struct kl_buf *text, struct kl_err *err) {
    size_t len = text->len;
    bool is_utf8 = complete_utf8(text);
    KL_TRY_ALLOC(!text->failed, err);
    if (!is_utf8) {
        return kl_fail(err, KL_E_STREAM_REJECTED, "invalid UTF-8 for column \"%s\"", c->name);
    }
    const struct kl_slice completed = kl_buf_view(text), original = kl_slice_head(completed, len);
    const struct kl_slice whole = kl_utf8_cut(completed, len);
    struct kl_buf context = kl_buf_on(p->context, sizeof(p->context));
    if (c->type.id == KL_T_JSON) {
        if (!kl_json_valid_prefix(completed)) {
            KL_TRY(kl_json_check_depth(completed, KL_E_STREAM_REJECTED, err));
            return kl_fail(err, KL_E_STREAM_REJECTED, "invalid JSON for column \"%s\"", c->name);
        }
        kl_json_shorten_prefix(whole, &context);
    } else if (c->type.labels != NULL) {
        if (!begins_label(c->type.labels, original)) {
            return kl_fail(err, KL_E_STREAM_REJECTED,
                "the stream's content would not match any label of enum column \"%s\"", c->name);
        }
        kl_buf_slice(&context, whole);
    }
    kl_buf_slice(&context, kl_slice_from(original, whole.len));
    kl_buf_putc(&context, '\0');
    if (context.failed) {
        *p = (struct kl_durable_progress){.type = KL_T_NULL};
    }
    return KL_OK;
}

enum kl_rc kl__durable_check_append(
    const struct kl_column *c, struct kl_durable_stream *s, struct kl_slice append, struct kl_err *err) {
    struct kl_durable_progress *p = &s->progress;
    bool is_first = s->tail.bytes == 0;
    if (c->type.id != KL_T_BYTES && memchr(append.ptr, '\0', append.len) != NULL) {
        return kl_fail(err, KL_E_STREAM_REJECTED, "column \"%s\" cannot store a zero byte", c->name);
    }
    if (c->type.id == KL_T_BYTES || (!is_first && p->type != c->type.id)) {
        *p = (struct kl_durable_progress){.type = KL_T_NULL};
        return KL_OK;
    }
    p->type = c->type.id;
    if (kl_durable_is_json(s->content_type)) {
        /* The append is already known to be a valid JSON array, so only its characters are counted. Every append but
         * the first counts one character less, because joining it to the previous one replaces "][" with ",". */
        return count_characters(c, p, kl_slice_from(append, is_first ? 0 : 1), err);
    }
    KL_TRY(count_characters(c, p, append, err));
    struct kl_buf text = {0};
    kl_buf_puts(&text, p->context);
    kl_buf_slice(&text, append);
    enum kl_rc rc = check_text(c, p, &text, err);
    kl_buf_deinit(&text);
    return rc;
}
