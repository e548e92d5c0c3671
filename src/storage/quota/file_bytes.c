/* Maintains the total size of the files in each partition, and of each uploader's files in it. The totals are updated
 * in the same commit that adds or deletes a file record. Runs on the shard's writer.
 *
 * A file counts with its full size from its reservation until its record is deleted, even if it shares its content with
 * another file. If a partition has no total, for example after a restore, its uploaders have none either. All of them
 * are computed when one is first needed. */
#include "storage/quota/file_records.h"
#include "storage/quota/quota.h"

/* Reads a stored total of file sizes. If it does not exist, returns KL_E_NOT_FOUND and sets *ret to 0. */
static enum kl_rc read_sum(struct kl__shard *s, const struct kl_key *k, uint64_t *ret, struct kl_err *err) {
    struct kl_buf value = {0};
    struct kl_reader r;
    enum kl_rc rc = kl_batch_get(s->batch, KL_CF_IDX, kl_key_view(k), &value, err);
    kl_reader_init(&r, kl_buf_view(&value));
    *ret = rc == KL_OK ? kl_read_le64(&r) : 0;
    kl_buf_deinit(&value);
    return rc;
}

static void put_sum(struct kl__shard *s, const struct kl_key *k, uint64_t sum) {
    char storage[9];
    struct kl_buf value = kl_buf_on(storage, sizeof(storage));
    kl_buf_le64(&value, sum);
    kl_batch_put(s->batch, KL_CF_IDX, kl_key_view(k), kl_buf_view(&value));
}

static uint64_t adjust_sum(uint64_t sum, uint64_t size, int sign) {
    return sign > 0 ? sum + size : sum - KL_MIN(sum, size);
}

/* Updates the total size of an uploader's files. The entry, whose key contains the user name, is deleted when the total
 * reaches 0. */
static enum kl_rc count_uploaded(
    struct kl__shard *s, const struct kl_key *k, uint64_t size, int sign, struct kl_err *err) {
    uint64_t sum;
    enum kl_rc rc = read_sum(s, k, &sum, err);
    KL_TRY(kl_ignore_missing(rc));
    sum = adjust_sum(sum, size, sign);
    if (sum > 0) {
        put_sum(s, k, sum);
    } else {
        kl_batch_del(s->batch, KL_CF_IDX, kl_key_view(k));
    }
    return KL_OK;
}

/* Updates the totals of the partition and the uploader, unless they have yet to be computed. */
static enum kl_rc update_totals(struct kl__shard *s, const struct kl_scope *scope, uint32_t table,
    const struct kl_file_column_record *f, int sign, struct kl_err *err) {
    struct kl_key k;
    uint64_t sum;
    kl_file_column_key_bytes(&k, scope, table);
    enum kl_rc rc = read_sum(s, &k, &sum, err);
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }
    put_sum(s, &k, adjust_sum(sum, f->size, sign));
    if (f->uploader.len == 0) {
        return KL_OK;
    }
    kl_file_column_key_uploaded(&k, scope, table, f->uploader);
    return count_uploaded(s, &k, f->size, sign, err);
}

enum kl_rc kl__files_count(struct kl__shard *s, const struct kl_scope *scope, uint32_t table,
    const struct kl_file_column_record *f, int sign, struct kl_err *err) {
    KL_TRY(kl__quota_count_file(kl__writer_current(), scope, table, f, sign, err));
    return update_totals(s, scope, table, f, sign, err);
}

/* Adds up the file sizes in a partition's file records, in total and for each uploader. The sums are written after the
 * scan, because the batch must not change while it is being iterated. */
static enum kl_rc compute_sums(struct kl__shard *s, const struct kl_scope *scope, uint32_t table, struct kl_err *err) {
    struct kl_map uploaded = {0}; /* uploader -> total bytes */
    struct kl_key k;
    uint64_t all = 0;
    enum kl_rc rc = KL_OK;
    kl_file_column_key(&k, scope, table, -1);
    struct kl_iter *it = kl_batch_iter(s->batch, &(struct kl_iter_options){.cf = KL_CF_IDX, .prefix = kl_key_view(&k)});
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_file_column_record f = {0};
        rc = kl_file_column_decode(kl_iter_value(it), kl_file_column_key_last(kl_iter_key(it)), &f, err);
        all += f.size;
        if (f.uploader.len > 0 && f.size > 0) {
            kl_map_put(&uploaded, f.uploader, (void *)((uintptr_t)kl_map_get(&uploaded, f.uploader) + f.size));
        }
    }
    rc = kl_iter_end(it, rc, err);
    const struct kl_map_entry *en;
    for (size_t at = 0; rc == KL_OK && (en = kl_map_next(&uploaded, &at)) != NULL;) {
        kl_file_column_key_uploaded(&k, scope, table, kl_slice(en->key, en->key_len));
        put_sum(s, &k, (uintptr_t)en->value);
    }
    kl_map_deinit(&uploaded);
    KL_TRY(rc);
    kl_file_column_key_bytes(&k, scope, table);
    put_sum(s, &k, all);
    return KL_OK;
}

static enum kl_rc bytes_in(struct kl__shard *s, const struct kl_scope *scope, uint32_t table, struct kl_slice user,
    uint64_t *ret, struct kl_err *err) {
    struct kl_key k;
    kl_file_column_key_bytes(&k, scope, table);
    enum kl_rc rc = read_sum(s, &k, ret, err);
    if (rc == KL_E_NOT_FOUND) {
        rc = compute_sums(s, scope, table, err);
    }
    KL_TRY(rc);
    if (scope->kind == KL_SCOPE_SHARED) {
        kl_file_column_key_uploaded(&k, scope, table, user);
    }
    rc = read_sum(s, &k, ret, err);
    return kl_ignore_missing(rc);
}

enum kl_rc kl__files_bytes(
    struct kl__writer *w, struct kl__shard *s, struct kl_slice user, uint64_t *ret, struct kl_err *err) {
    *ret = 0;
    for (size_t i = 0; i < kl_cat_n_tables(w->cat); i++) {
        const struct kl_table *t = kl_cat_table_at(w->cat, i);
        if (kl__files_may_count(t)) {
            const struct kl_scope scope = kl_table_scope(t, user, w->engine->user_shards);
            uint64_t bytes = 0;
            if (scope.shard == s->id) {
                KL_TRY(bytes_in(s, &scope, t->id, user, &bytes, err));
            }
            *ret += bytes;
        }
    }
    return KL_OK;
}

enum kl_rc kl__files_add_to_totals(struct kl__shard *s, const struct kl_scope *scope, uint32_t table,
    const struct kl_file_column_record *f, struct kl_err *err) {
    /* Compute missing totals now, because a later computation in this command would not find the record. */
    KL_TRY(bytes_in(s, scope, table, KL_S(""), &(uint64_t){0}, err));
    return update_totals(s, scope, table, f, 1, err);
}

enum kl_rc kl__files_check_limit(struct kl__writer *w, struct kl__shard *s, struct kl_slice user,
    uint64_t used_elsewhere, uint64_t new_bytes, struct kl_err *err) {
    uint64_t max_bytes = w->engine->options.files.user_bytes, used;
    if (max_bytes == 0 || user.len == 0) {
        return KL_OK;
    }
    KL_TRY(kl__files_bytes(w, s, user, &used, err));
    used += used_elsewhere;
    if (new_bytes <= max_bytes && used <= max_bytes - new_bytes) {
        return KL_OK;
    }
    kl_fail(err, KL_E_FILE_QUOTA,
        "the files of user \"%.*s\" are limited to %llu bytes in total (files.user_bytes): %llu bytes are in use, and "
        "%llu more do not fit",
        KL_FMT(user), (unsigned long long)max_bytes, (unsigned long long)used, (unsigned long long)new_bytes);
    kl_err_hint(
        err, "Deleted files count toward the limit until the DELETED_RETENTION_HOURS of their table have passed.");
    return KL_E_FILE_QUOTA;
}
