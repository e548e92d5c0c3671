/* Stores the progress of an import in a record under its Idempotency-Key, which is updated in the same commit as the
 * rows. If the import is sent again, even after a crash of the client or the server, the rows up to the recorded
 * position are skipped, so no row is lost or duplicated.
 *
 * The record has the format of idempotency.c. It is stored in the scope of the imported rows, with the table's ID
 * appended to its key. It is therefore erased together with the user's rows, and an import into a recreated table
 * starts from the beginning.
 *
 * Layout of the record's response field:
 *   number of the last processed row, varint | number of inserted rows, varint | then for each skipped row:
 *   row number, varint | line number, varint | reason, varint length and text | SQLSTATE, likewise */
#include "request/copy.h"
#include "request/idempotency.h"

#define REASON_BYTES 200 /* reasons are truncated to this length to keep the record small */
/* Replaces a reason that may quote stored values, because an erasure does not search these records. */
#define REJECTED "the row was rejected in an earlier attempt"

/* Decodes a stored record into *p, ignoring one that has expired. Returns KL_E_KEY_REUSED if it belongs to a different
 * request. */
static enum kl_rc decode_position(struct kl__import_position *p, struct kl_slice rec, struct kl_err *err) {
    struct kl_slice digest, payload;
    struct kl_reader v;
    if (!kl__idempotency_decode(rec, &digest, &payload)) {
        return KL_OK;
    }
    if (!kl_slice_eq(digest, kl_slice((const char *)p->request_digest, KL__DIGEST_BYTES))) {
        return kl_fail(err, KL_E_KEY_REUSED, "this Idempotency-Key was already used for a different request");
    }
    kl_reader_init(&v, payload);
    p->end = kl_read_varint(&v);
    p->rows = kl_read_varint(&v);
    while (!v.failed && v.ptr < v.end) {
        uint64_t row = kl_read_varint(&v), line = kl_read_varint(&v);
        struct kl_slice text = kl_read_lstr(&v);
        kl_autofree char *reason = kl_xprintf("%.*s", KL_FMT(text));
        text = kl_read_lstr(&v);
        kl_autofree char *sqlstate = kl_xprintf("%.*s", KL_FMT(text));
        kl__skipped_rows_add(&p->skipped, row, line, sqlstate, reason);
    }
    return v.failed ? kl_fail(err, KL_E_CORRUPT, "the progress record of the import is corrupt") : KL_OK;
}

enum kl_rc kl__import_position_read(struct kl__import_position *p, struct kl__run *r, struct kl_err *err) {
    const struct kl__stmt *s = &r->stmts[r->current];
    const struct kl_table *t = s->bound.plan->table;
    char name[KL__DIGEST_BYTES];
    struct kl_pinned rec;
    if (r->request->idempotency_key.len == 0) {
        return KL_OK;
    }
    if (t->type == KL_TABLE_STREAM) {
        kl_fail(err, KL_E_UNSUPPORTED,
            "COPY into a STREAM table cannot use an Idempotency-Key, because its rows are stored only in memory");
        kl_err_set_mark(err, KL_MARK_KEY_UNSUPPORTED);
        return KL_E_UNSUPPORTED;
    }
    kl__idempotency_request_digest(r->request, p->request_digest);
    kl__idempotency_key_digest(r->request, (uint8_t *)name);
    const struct kl_scope scope = kl_table_scope(t, s->session.user, r->engine->user_shards);
    memcpy(name + KL__KEY_DIGEST_BYTES, &t->id, sizeof(t->id));
    kl_key_pk(&p->key, &scope, KL_IDEMPOTENCY_ID, kl_slice(name, KL__KEY_DIGEST_BYTES + sizeof(t->id)));
    p->is_stored = true;
    p->run = r;
    enum kl_rc rc = kl_kv_get(r->engine->options.store, NULL, KL_CF_DEAD, kl_key_view(&p->key), &rec, err);
    if (rc == KL_E_NOT_FOUND) {
        return kl__idempotency_check_limit(r, err);
    }
    KL_TRY(rc);
    rc = decode_position(p, rec.value, err);
    kl_pinned_release(&rec);
    return rc;
}

/* Checks that the stored position is still was_end, and adds the record to the read set. Returns KL_E_OVERLOADED if
 * another request has advanced it. */
static enum kl_rc check_position(const struct kl__import_position *p, uint64_t was_end, struct kl__writer *w,
    struct kl__shard *s, struct kl_err *err) {
    struct kl__import_position now = {0};
    struct kl_slice key = kl_key_view(&p->key);
    enum kl_rc rc = kl_batch_get(s->batch, KL_CF_DEAD, key, &w->value, err);
    KL_TRY(kl_ignore_missing(rc));
    struct kl_slice stored = rc == KL_OK ? kl_buf_view(&w->value) : KL_SLICE_NONE;
    KL_TRY(kl__writer_track_read(w, s, KL_CF_DEAD, key, stored, err));
    memcpy(now.request_digest, p->request_digest, sizeof(now.request_digest));
    rc = rc == KL_OK ? decode_position(&now, stored, err) : KL_OK;
    uint64_t end = now.end;
    kl__import_position_deinit(&now);
    KL_TRY(rc);
    if (end != was_end) {
        return kl_fail(err, KL_E_OVERLOADED,
            "another request with this Idempotency-Key is running the same import; try again later");
    }
    return KL_OK;
}

enum kl_rc kl__import_position_advance(const struct kl__import_position *p, uint64_t was_end, struct kl__writer *w,
    struct kl__shard *s, struct kl_err *err) {
    struct kl_buf rec = {0};
    if (!p->is_stored) {
        return KL_OK;
    }
    KL_TRY(check_position(p, was_end, w, s, err));
    struct kl_buf payload = {0};
    kl_buf_varint(&payload, p->end);
    kl_buf_varint(&payload, p->rows);
    for (size_t i = 0; i < p->skipped.n; i++) {
        const struct kl__skipped_row *l = &p->skipped.all[i];
        kl_buf_varint(&payload, l->row);
        kl_buf_varint(&payload, l->line);
        kl_buf_lstr(&payload, kl_utf8_cut(kl_slice_str(l->is_rejected ? REJECTED : l->reason), REASON_BYTES));
        kl_buf_lstr(&payload, kl_slice_str(l->sqlstate));
    }
    kl__idempotency_encode(p->request_digest, kl_buf_view(&payload), &rec);
    kl_buf_deinit(&payload);
    kl_batch_put(s->batch, KL_CF_DEAD, kl_key_view(&p->key), kl_buf_view(&rec));

    /* Only the growth counts, because the record replaces the one that check_position has read. */
    size_t bytes = p->key.len + rec.len, replaced = was_end > 0 ? p->key.len + w->value.len : 0;
    kl__idempotency_count(p->run, bytes - KL_MIN(bytes, replaced));
    kl_buf_deinit(&rec);
    return KL_OK;
}

void kl__import_position_deinit(struct kl__import_position *p) { kl__skipped_rows_clear(&p->skipped); }
