#include "admin/backup/backup_topics.h"
#include "admin/backup/encrypt.h"
#include "modules/topics/topics.h"

#define scoped_buf __attribute__((cleanup(kl_buf_deinit))) struct kl_buf

struct writing {
    const struct kl__backup_run *run;
    struct kl_backup_out *out; /* NULL until the first record is written */
    uint32_t file;
};

bool kl__backup_has_messages(const struct kl_topic *t) {
    return !kl_slice_ieq_str(t->qualified, KL__MAILS_NAMESPACE "." KL__MAILS_TOPIC);
}

bool kl__backup_has_account(struct kl_engine *e, struct kl_slice user) {
    __attribute__((cleanup(kl_arena_deinit))) struct kl_arena arena;
    kl_arena_init(&arena, 0);
    return user.len <= KL_USER_ID_MAX &&
           kl_user_get(e->options.store, user, &arena, &(struct kl_user){0}, NULL) != KL_E_NOT_FOUND;
}

/* Writes the operation's key with this value, under the user's encryption key. */
static enum kl_rc put(
    struct writing *w, const struct kl_op *op, struct kl_slice user, struct kl_slice value, struct kl_err *err) {
    if (*w->run->stop) {
        return kl_fail(err, KL_E_CANCELLED, "the backup was stopped");
    }
    if (w->out == NULL) {
        KL_TRY(kl_backup_out_new(w->run->backup, &w->out, &w->file, err));
    }

    scoped_buf record = {.limit = KL_BACKUP_RECORD_MAX};
    kl_buf_u8(&record, (uint8_t)op->cf);
    kl_buf_lstr(&record, op->key);
    kl_buf_slice(&record, value);
    if (record.failed) {
        return kl_fail(err, KL_E_TOO_LARGE, "a message exceeds the maximum size of a backup record");
    }
    return kl__backup_put(w->run, w->out, user, kl_buf_view(&record), err);
}

static enum kl_rc put_placeholder(void *ctx, const struct kl_op *op, struct kl_err *err) {
    scoped_buf placeholder = {0};
    bool has_owner = kl_topic_record_owner(op, &placeholder).len > 0;
    return has_owner ? put(ctx, op, KL_S(""), kl_buf_view(&placeholder), err) : KL_OK;
}

static enum kl_rc put_record(void *ctx, const struct kl_op *op, struct kl_err *err) {
    scoped_buf unused = {0};
    struct writing *w = ctx;
    const struct kl_slice user = w->run->encryption != NULL ? kl_topic_record_owner(op, &unused) : KL_S("");
    if (user.len > 0 && !kl__backup_has_account(w->run->engine, user)) {
        return KL_OK;
    }
    return put(w, op, user, op->value, err);
}

/* Writes one topic. The placeholders have their own pass, because each change of the key starts a new block. */
static enum kl_rc put_topic(struct writing *w, uint32_t id, struct kl_err *err) {
    struct kl_topic_log *ts = w->run->engine->topics;
    if (w->run->encryption != NULL) {
        KL_TRY(kl_topic_each_record(ts, w->run->snap, id, put_placeholder, w, err));
    }
    return kl_topic_each_record(ts, w->run->snap, id, put_record, w, err);
}

enum kl_rc kl__backup_topics(const struct kl__backup_run *run, const struct kl_cat *cat, struct kl_slice ns,
    uint32_t *ret_file, struct kl_err *err) {
    struct writing w = {.run = run};
    enum kl_rc rc = KL_OK;
    for (size_t i = 0; rc == KL_OK && i < kl_cat_n_topics(cat); i++) {
        const struct kl_topic *t = kl_cat_topic_at(cat, i);
        if (kl__backup_has_namespace(ns, t->ns) && kl__backup_has_messages(t)) {
            rc = put_topic(&w, t->id, err);
        }
    }
    if (rc != KL_OK) {
        kl_backup_out_abort(w.out);
        return rc;
    }

    *ret_file = w.file;
    return w.out != NULL ? kl_backup_out_end(w.out, err) : KL_OK;
}

enum kl_rc kl__backup_each_topic_record(
    struct kl_backup *b, uint32_t file, kl_visit_topic_record *visit, void *ctx, struct kl_err *err) {
    struct kl_backup_in *in;
    struct kl_slice bytes;
    enum kl_rc rc = KL_OK;
    KL_TRY(kl_backup_in_new(b, file, &in, err));
    while (rc == KL_OK && (rc = kl_backup_next(in, &bytes, err)) == KL_OK) {
        struct kl_reader r;
        kl_reader_init(&r, bytes);
        struct kl_op op = {.kind = KL_OP_PUT, .cf = (enum kl_cf)kl_read_u8(&r)};
        op.key = kl_read_lstr(&r);
        op.value = kl_slice(r.ptr, (size_t)(r.end - r.ptr));

        if (r.failed || !kl_topic_record_parse(&op, &(struct kl_topic_record){0})) {
            rc = kl_fail(err, KL_E_CORRUPT, "the backup is corrupt: the messages of a topic cannot be read");
        } else if (visit != NULL) {
            rc = visit(ctx, &op, err);
        }
    }
    kl_backup_in_free(in);
    return rc == KL_E_END ? KL_OK : rc;
}
