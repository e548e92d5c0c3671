/* Removes deleted rows from a text or GIN index (text.c), whose keys and postings would reveal their words. Searches
 * ignore such postings anyway, so the blocks can be replaced in any number of commits. A block keeps its key, which is
 * only a lower bound of its postings.
 *
 * The index does not record which rows have a written form. If its stem is rare, the form is therefore replaced with
 * the prefix that it shares with the stem, which adds only a few candidates to prefix searches. The forms of a frequent
 * stem remain as long as the stem does. */
#include "base/format.h"
#include "os/pacing.h"
#include "storage/index/text_internal.h"
#include "storage/writer/erased.h"

#define RARE_BYTES 512 /* maximum size of a rare stem's postings, which is enough for about 100 rows */
#define OPS_PER_COMMIT 256

struct pruning {
    struct kl__awaited awaited;
    const struct kl__partition *partition;
    uint32_t index;
    int64_t since_ns;
    struct kl_batch *batch;
    const struct kl__live_rows *live;
};

/* Writes nothing to a dropped index or for an erased user, whose keys may already have been removed. */
static enum kl_rc apply_batch(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct pruning *x = KL_CONTAINER_OF(c, struct pruning, awaited.cmd);
    const struct kl_table *t = kl_cat_table_by_id(w->cat, x->partition->table->id);
    const struct kl_slice user = x->partition->scope.user;
    const bool is_erased = user.len > 0 && kl__is_erased_since(w->engine, user, x->since_ns);
    if (t != NULL && kl_table_index(t, x->index) != NULL && !is_erased) {
        kl_batch_append(s->batch, x->batch, NULL);
    }
    return KL_OK;
}

static enum kl_rc commit_at_least(struct pruning *x, size_t n_ops, struct kl_err *err) {
    if (kl_batch_count(x->batch) >= n_ops) {
        kl__awaited_init(&x->awaited, x->partition->engine, x->partition->scope.shard, apply_batch);
        KL_TRY(kl__awaited_end(&x->awaited, kl__cmd_post(&x->awaited.cmd), err));
        kl_batch_clear(x->batch);
    }
    return kl_deadline_check(x->partition->until, err);
}

/* Replaces or deletes the iterator's block if it has postings of deleted rows. */
static enum kl_rc prune_block(struct pruning *x, struct kl_iter *it, struct kl_err *err) {
    if (kl_key_row_seq(kl_iter_key(it)) > x->live->upto) {
        return KL_OK;
    }

    kl_auto_buf block = {0};
    struct kl_reader r;
    kl_reader_init(&r, kl_iter_value(it));
    for (int64_t seq = 0, last = 0; kl_text_read_id(&r, &seq);) {
        if (!kl__live_rows_lack(x->live, seq)) {
            kl_text_put_id(&block, last, seq);
            last = seq;
        }
    }
    if (r.failed) {
        return kl_fail(err, KL_E_CORRUPT, "a block of a text index is corrupt");
    }

    if (block.len == 0) {
        kl_batch_del(x->batch, KL_CF_IDX, kl_iter_key(it));
    } else if (!kl_slice_eq(kl_buf_view(&block), kl_iter_value(it))) {
        kl_batch_put(x->batch, KL_CF_IDX, kl_iter_key(it), kl_buf_view(&block));
    }
    return KL_OK;
}

/* Sets *ret to the current size of a stem's postings, but stops counting above RARE_BYTES. */
static enum kl_rc measure_stem(const struct pruning *x, struct kl_slice stem, size_t *ret, struct kl_err *err) {
    struct kl_key prefix;
    kl__text_word_key(&prefix, &x->partition->scope, x->index, KL__TEXT_WORD, stem, true, 0);
    kl_auto_iter *it = kl_iter_new(x->partition->engine->options.store,
        &(struct kl_iter_options){.cf = KL_CF_IDX, .prefix = kl_key_view(&prefix), .reads_once = true});
    *ret = 0;
    for (kl_iter_seek_first(it); kl_iter_valid(it) && *ret <= RARE_BYTES; kl_iter_next(it)) {
        *ret += kl_iter_value(it).len;
    }
    return kl_iter_status(it, err);
}

/* Adds the entry that stands for a written form without containing it. Returns false if the form must remain. */
static bool put_shared_prefix(struct pruning *x, struct kl_slice written, struct kl_slice stem) {
    size_t n = 0;
    while (n < written.len && n < stem.len && written.ptr[n] == stem.ptr[n]) {
        n++;
    }
    if (n < KL__TEXT_SHARED_MIN || stem.len == KL_TEXT_STEM_BYTES || !KL_WRITES(KL_FORMAT_0_4)) {
        return false;
    }
    struct kl_key key;
    kl__text_shared_key(&key, &x->partition->scope, x->index, stem, n);
    kl_batch_put(x->batch, KL_CF_IDX, kl_key_view(&key), stem);
    return true;
}

/* Deletes an entry that leads to a stem if the stem has no block left. Replaces the written form of a rare stem.
 * `written` is empty if the entry is a shared prefix. */
static enum kl_rc prune_form(struct pruning *x, struct kl_iter *it, struct kl_slice written, struct kl_err *err) {
    const struct kl_slice stem = kl_slice_head(kl_iter_value(it), KL_TEXT_STEM_BYTES);
    size_t bytes;
    KL_TRY(measure_stem(x, stem, &bytes, err));
    if (bytes == 0 || (bytes <= RARE_BYTES && put_shared_prefix(x, written, stem))) {
        kl_batch_del(x->batch, KL_CF_IDX, kl_iter_key(it));
    }
    return KL_OK;
}

/* Prunes all entries of one kind, and commits the changes. */
static enum kl_rc prune_entries(struct pruning *x, char kind, struct kl_err *err) {
    const struct kl__partition *p = x->partition;
    struct kl_key prefix;
    kl__text_word_key(&prefix, &p->scope, x->index, kind, KL_S(""), false, 0);
    kl_auto_iter *it = kl_iter_new(p->engine->options.store,
        &(struct kl_iter_options){
            .cf = KL_CF_IDX, .prefix = kl_key_view(&prefix), .snap = p->snap, .reads_once = true});
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        const struct kl_slice written =
            kind == KL__TEXT_WRITTEN ? kl_slice_from(kl_iter_key(it), prefix.len) : KL_SLICE_NONE;
        kl_pace_row();
        KL_TRY(kind == KL__TEXT_WORD ? prune_block(x, it, err) : prune_form(x, it, written, err));
        KL_TRY(commit_at_least(x, OPS_PER_COMMIT, err));
    }
    KL_TRY(kl_iter_status(it, err));
    return commit_at_least(x, 1, err);
}

enum kl_rc kl__text_prune_range(
    const struct kl__partition *p, uint32_t index, struct kl__live_rows *live, struct kl_err *err) {
    kl_auto_batch *batch = kl_batch_new(p->engine->options.store);
    struct pruning x = {.partition = p, .index = index, .since_ns = kl_clock_mono_ns(), .batch = batch, .live = live};
    KL_TRY(kl__live_rows_next(live, p, err));
    KL_TRY(prune_entries(&x, KL__TEXT_WORD, err));
    if (live->upto != INT64_MAX) {
        return KL_OK;
    }
    KL_TRY(prune_entries(&x, KL__TEXT_WRITTEN, err));
    return prune_entries(&x, KL__TEXT_SHARED, err);
}
