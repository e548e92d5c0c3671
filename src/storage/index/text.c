/* Full-text indexes. For each word, the index stores the rows that contain it as a posting list of _seq values, split
 * into blocks. The entries in KL_CF_IDX are:
 *
 *   scope | index id | 1 | word | 0 | first _seq  -> ascending, delta-encoded _seq of the rows with the word
 *   scope | index id | 2 | written form | 0       -> the stem of that form, if it differs (settings -> set)
 *   scope | index id | 0                          -> version u8 (3), then varints: the last indexed _seq, the number
 *                                                    of rows added, and the number at which to count the live rows
 *
 * Indexed words are stems. A word with accents is indexed both with and without them (text/text.h). If the stored
 * version differs, all rows are added again, and the existing entries remain valid.
 *
 * Writes do not update the index. It covers a partition's rows up to some _seq, and a search scans the later rows
 * itself. If there are many of those, a task in the query pool reads them from a snapshot, collects their words, and
 * sends the blocks to the shard's writer thread. That thread interleaves them with other commands, and rejects them if
 * the index was dropped or the user was erased.
 *
 * A transaction searches through its batch. The batch hides the rows that it has replaced, and its new rows have a
 * greater _seq than any indexed row, so they are scanned like other unindexed rows.
 *
 * Row versions are immutable, so a posting never becomes wrong. An interrupted extension is simply repeated, and a _seq
 * may then appear in two blocks. Searches ignore the postings of deleted rows, and the index is rebuilt when most of
 * its rows have been deleted. */
#include "storage/index/text.h"
#include "storage/scan/path_stats.h"
#include "storage/scan/tiers.h"
#include "storage/shard/erased.h"
#include "storage/shard/peer_requests.h"
#include "storage/shard/ranges.h"
#include "storage/shard/writer.h"

#include <stdlib.h>

#define TARGET "index"
#define VERSION 3
/* WORD and WRITTEN are the key bytes that mark an index entry as a word's postings or as a written form's stem. */
#define WORD 1
#define WRITTEN 2
#define TAIL_ROWS 256      /* a search that finds this many unindexed rows starts a task that indexes them */
#define TASK_COST_ROWS 512 /* an indexing task costs about as much as scanning this many rows */
#define BLOCK_BYTES 4096
#define ROWS_MAX 50000 /* maximum rows that one step of an indexing task adds */
#define WORDS_MAX ((size_t)48 << 20)
#define WORD_BYTES 100 /* estimated memory for each distinct word in the maps */
/* Minimum number of rows added before live rows are counted to decide on a rebuild; a small index keeps its dead
 * rows. */
#define FIRST_COUNT 10000
#define PUTS_MAX 512 /* maximum entries written by one writer command */
#define PUTS_BYTES ((size_t)256 << 10)
#define MAX_EXTENSIONS 4 /* maximum number of partitions whose new rows are indexed concurrently */
/* minimum interval between a follower's requests that the leader index new rows; a later search repeats a dropped
 * request */
#define REQUEST_INTERVAL_MS 100
#define LOOP_BLOCKS 16               /* maximum blocks that a search may read on an event loop or a writer */
#define SORT_IDS ((size_t)256 << 10) /* number of row ids that a prefix search collects before it removes duplicates */

/* ---- keys ---- */

static void state_key(struct kl_key *k, const struct kl_scope *scope, uint32_t index) {
    kl_key_index(k, scope, index, kl_slice("\0", 1), 0);
}

/* Builds the key of a WORD or WRITTEN entry. If `whole` is false, the terminator is omitted, so the key is a prefix of
 * all words that start with `word`. */
static void word_key(struct kl_key *k, const struct kl_scope *scope, uint32_t index, char kind, struct kl_slice word,
    bool whole, int64_t seq) {
    char encoded[KL_TEXT_STEM_BYTES + 2] = {kind};
    KL_ASSERT(word.len + 2 <= sizeof(encoded));
    memcpy(encoded + 1, word.ptr, word.len);
    kl_key_index(k, scope, index, kl_slice(encoded, 1 + word.len + whole), seq);
}

/* ---- reading ---- */

struct state {
    int64_t upto; /* last indexed _seq; 0 if the index is empty or has a different format version */
    /* number of rows added, and the value of `added` at which live rows are next counted */
    uint64_t added, recount_at;
};

/* Reads the index's state record. Returns a zeroed state if the record is missing, malformed or has a different
 * version. */
static enum kl_rc read_state(const struct kl__partition *p, uint32_t index, struct state *ret, struct kl_err *err) {
    struct kl_key k;
    struct kl_pinned value = {0};
    struct kl_buf copy = {0};
    struct kl_reader r;
    state_key(&k, &p->scope, index);
    enum kl_rc rc = p->batch != NULL
                        ? kl_batch_get(p->batch, KL_CF_IDX, kl_key_view(&k), &copy, err)
                        : kl_store_get(p->engine->options.store, p->snap, KL_CF_IDX, kl_key_view(&k), &value, err);
    *ret = (struct state){0};
    if (rc != KL_OK) {
        kl_buf_deinit(&copy);
        return rc == KL_E_NOT_FOUND ? KL_OK : rc;
    }

    kl_reader_init(&r, p->batch != NULL ? kl_buf_view(&copy) : value.value);
    uint8_t version = kl_read_u8(&r);
    struct state s = {.upto = (int64_t)kl_read_varint(&r)};
    s.added = kl_read_varint(&r);
    s.recount_at = kl_read_varint(&r);
    *ret = !r.failed && version == VERSION ? s : *ret;
    kl_pinned_release(&value);
    kl_buf_deinit(&copy);
    return KL_OK;
}

struct lookup {
    struct kl__partition partition;
    uint32_t index;
    int64_t upto;
    size_t blocks_left;
    struct kl_steps *steps;
};

static struct kl_iter *open_entries(const struct kl__partition *p, const struct kl_key *prefix) {
    struct kl_iter_options o = {.cf = KL_CF_IDX, .prefix = kl_key_view(prefix), .snap = p->snap};
    return p->batch != NULL ? kl_batch_iter(p->batch, &o) : kl_iter_new(p->engine->options.store, &o);
}

static int compare_ids(const void *a, const void *b) {
    int64_t x = *(const int64_t *)a, y = *(const int64_t *)b;
    return (x > y) - (x < y);
}

struct ids {
    int64_t *list;
    size_t n, cap;
    bool sorted;
};

static void sort_ids(struct ids *s) {
    size_t n_unique = 0;
    if (s->sorted) {
        return;
    }
    qsort(s->list, s->n, sizeof(*s->list), compare_ids);
    for (size_t i = 0; i < s->n; i++) {
        if (n_unique == 0 || s->list[i] != s->list[n_unique - 1]) {
            s->list[n_unique++] = s->list[i];
        }
    }
    s->n = n_unique;
    s->sorted = true;
}

static bool add_block(struct ids *ids, struct kl_slice block, int64_t upto) {
    struct kl_reader r;
    int64_t seq = 0;
    for (kl_reader_init(&r, block); kl_text_read_id(&r, &seq);) {
        if (seq <= upto) {
            KL_GROW(ids->list, ids->cap, ids->n + 1);
            ids->sorted = ids->sorted && (ids->n == 0 || ids->list[ids->n - 1] < seq);
            ids->list[ids->n++] = seq;
        }
    }
    return !r.failed;
}

/* Adds the row ids from all blocks of the iterator to `ids`, sorted and deduplicated. A prefix search finds a row once
 * for each matching word, so duplicates are also removed periodically to limit memory use. */
static enum kl_rc read_blocks(struct lookup *l, struct kl_iter *it, struct ids *ids, struct kl_err *err) {
    size_t dedup_at = SORT_IDS;
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        if (l->blocks_left == 0) {
            return KL_E_COSTLY;
        }
        l->blocks_left--;
        KL_TRY(kl_steps_charge(l->steps, kl_iter_value(it).len, err));
        if (!add_block(ids, kl_iter_value(it), l->upto)) {
            return kl_fail(err, KL_E_CORRUPT, "a block of a text index is corrupt");
        }
        if (ids->n > dedup_at) {
            sort_ids(ids);
            dedup_at = KL_MAX(2 * ids->n, SORT_IDS);
        }
    }
    sort_ids(ids);
    return kl_iter_status(it, err);
}

static enum kl_rc add_rows_of(struct lookup *l, struct kl_slice stem, bool whole, struct ids *ids, struct kl_err *err) {
    struct kl_key k;
    word_key(&k, &l->partition.scope, l->index, WORD, stem, whole, 0);
    struct kl_iter *it = open_entries(&l->partition, &k);
    enum kl_rc rc = read_blocks(l, it, ids, err);
    kl_iter_free(it);
    return rc;
}

/* Adds the rows of words whose written form starts with the prefix although their stem does not. For example, the
 * prefix "sett" matches "settings", whose stem is "set". */
static enum kl_rc add_rows_written(struct lookup *l, struct kl_slice written, struct ids *ids, struct kl_err *err) {
    struct kl_map seen;
    struct kl_key k;
    enum kl_rc rc = KL_OK;
    word_key(&k, &l->partition.scope, l->index, WRITTEN, written, false, 0);
    struct kl_iter *it = open_entries(&l->partition, &k);
    kl_map_init(&seen);
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_slice stem = kl_iter_value(it);
        if (l->blocks_left == 0) {
            rc = KL_E_COSTLY;
        } else if (stem.len > KL_TEXT_STEM_BYTES) {
            rc = kl_fail(err, KL_E_CORRUPT, "a word entry of a text index is corrupt");
        } else if (!kl_slice_starts_with(stem, written) && kl_map_put(&seen, stem, &seen) == NULL) {
            l->blocks_left--;
            rc = add_rows_of(l, stem, true, ids, err);
        }
    }
    kl_map_deinit(&seen);
    return kl_iter_end(it, rc, err);
}

/* Callback for kl_text_candidates that returns the sorted ids of the rows that contain a word or prefix. The result is
 * allocated in the arena. */
static enum kl_rc find_word(void *ctx, struct kl_slice word, enum kl_text_part part, struct kl_arena *arena,
    struct kl_text_set *ret, struct kl_err *err) {
    struct lookup *l = ctx;
    struct ids ids = {.sorted = true};
    enum kl_rc rc = add_rows_of(l, word, part == KL_TEXT_WHOLE, &ids, err);
    rc = rc == KL_OK && part == KL_TEXT_WRITTEN ? add_rows_written(l, word, &ids, err) : rc;
    *ret = (struct kl_text_set){kl_arena_alloc(arena, (ids.n + 1) * sizeof(int64_t)), ids.n};
    if (rc == KL_OK && !ret->ids) {
        rc = kl_fail(err, KL_E_TOO_LARGE, "the text search matches too many rows for the query's memory limit");
    }
    if (rc == KL_OK && ids.n > 0) {
        memcpy(ret->ids, ids.list, ids.n * sizeof(int64_t));
    }
    free(ids.list);
    return rc;
}

/* ---- adding rows ---- */

struct kl__text_indexing {
    pthread_mutex_t lock;
    const struct extension *running[MAX_EXTENSIONS]; /* the running indexing tasks; protected by lock */
    _Atomic int64_t requested_ms; /* time at which this node last requested the leader to index new rows */
};

struct kl__text_indexing *kl__text_indexing_new(void) {
    struct kl__text_indexing *x = kl_xcalloc(1, sizeof(*x));
    pthread_mutex_init(&x->lock, NULL);
    return x;
}

void kl__text_indexing_free(struct kl__text_indexing *x) {
    if (x) {
        pthread_mutex_destroy(&x->lock);
        free(x);
    }
}

struct posting {
    uint32_t row, next; /* index into `rows`, and index of the word's next posting (0 if there is none) */
};
struct word {
    struct kl_slice stem; /* set after all words are collected; points into the by_stem map */
    uint32_t first, last; /* indexes of the word's first and last postings */
};
struct put {
    struct kl_slice key, value;
};

/* A task that adds the unindexed rows of one partition to its text index. */
struct extension {
    struct kl_fair_task fair_task;
    struct kl_engine *engine;
    struct kl_table *table; /* the table definition; holds a reference */
    uint32_t index;
    struct kl_scope scope;
    char user[KL_USER_ID_MAX];
    int64_t since_ns;
    struct state state;
    struct kl_snapshot *snap;
    /* state of the task's current step, which indexes one batch of rows */
    int64_t upto; /* last _seq that the index will cover after this step */
    struct kl_arena arena;
    struct kl_map by_stem; /* maps a stem to its 1-based index in `words` */
    /* maps a written form that differs from its stem to the stem's 1-based index in `words` */
    struct kl_map by_written;
    struct word *words;
    size_t n_words, cap_words;
    struct posting *postings; /* all postings; element 0 is unused, so that 0 can end a list */
    size_t n_postings, cap_postings;
    int64_t *rows;
    size_t n_rows, cap_rows;
    struct put puts[PUTS_MAX];
    size_t n_puts, put_bytes;
    struct kl__awaited command;
    struct kl_err err;
};

static size_t intern_word(struct extension *x, struct kl_slice stem) {
    size_t at = (size_t)(uintptr_t)kl_map_get(&x->by_stem, stem);
    if (at == 0) {
        KL_GROW(x->words, x->cap_words, x->n_words + 1);
        x->words[x->n_words++] = (struct word){0};
        at = x->n_words;
        kl_map_put(&x->by_stem, stem, (void *)(uintptr_t)at);
    }
    return at;
}

static void add_posting(struct extension *x, struct word *word) {
    uint32_t row = (uint32_t)x->n_rows - 1;
    if (word->last && x->postings[word->last].row == row) {
        return;
    }
    KL_GROW(x->postings, x->cap_postings, x->n_postings + 1);
    uint32_t at = (uint32_t)x->n_postings++;
    x->postings[at] = (struct posting){.row = row};
    *(word->last ? &x->postings[word->last].next : &word->first) = at;
    word->last = at;
}

static void add_text(struct extension *x, int language, struct kl_slice text) {
    struct kl_text_reader r;
    struct kl_text_word w;
    for (kl_text_read(&r, language, text); kl_text_next(&r, &w);) {
        if (w.stop) {
            continue;
        }
        size_t plain = intern_word(x, w.plain), stem = w.accents ? intern_word(x, w.stem) : plain;
        add_posting(x, &x->words[plain - 1]);
        add_posting(x, &x->words[stem - 1]);
        if (!kl_slice_eq(w.written, w.plain)) {
            kl_map_put(&x->by_written, w.written, (void *)(uintptr_t)plain);
        }
    }
}

static void add_row(struct extension *x, int language, const struct kl_val *row, size_t n_texts) {
    KL_GROW(x->rows, x->cap_rows, x->n_rows + 1);
    x->rows[x->n_rows++] = row[0].i;
    for (size_t i = 1; i <= n_texts; i++) {
        if (!row[i].null) {
            add_text(x, language, kl_val_slice(&row[i]));
        }
    }
}

static bool is_full(const struct extension *x) {
    return x->n_rows == ROWS_MAX ||
           x->n_postings * sizeof(*x->postings) + (x->n_words + x->by_written.count) * WORD_BYTES > WORDS_MAX;
}

/* Reads the rows after x->state.upto and collects their words, up to the limits of one indexing step. */
static enum kl_rc collect(struct extension *x, const struct kl_index *ix) {
    int16_t slots[1 + KL_INDEX_COLS_MAX] = {KL_COL_SEQ};
    struct kl_val row[KL_LEN(slots)];
    struct kl_source *source;
    struct kl_scan scan = {.table = x->table,
        .bypass_policies = true,
        .user = x->scope.user,
        .snap = x->snap,
        .slots = slots,
        .n_slots = 1 + ix->n_cols,
        .after_seq = x->state.upto,
        .arena = &x->arena};
    int language = KL_TEXT_SIMPLE;
    KL_TRY(kl_text_language(kl_slice_str(ix->options), &language, &x->err));
    for (size_t i = 0; i < ix->n_cols; i++) {
        slots[i + 1] = (int16_t)ix->cols[i];
    }
    KL_TRY(kl_engine_scan(x->engine, &scan, &source, &x->err));
    struct kl_arena_mark mark = kl_arena_mark(&x->arena);
    enum kl_rc rc = KL_OK;
    while (!is_full(x) && !x->engine->stopping && (rc = source->next(source, row, &x->err)) == KL_OK) {
        add_row(x, language, row, ix->n_cols);
        x->upto = row[0].i;
        kl_arena_rewind(&x->arena, mark);
    }
    source->close(source);
    if (x->engine->stopping) {
        return KL_E_SHUTTING_DOWN;
    }
    const struct kl__partition p = {.engine = x->engine, .table = x->table, .scope = x->scope, .snap = x->snap};
    return rc == KL_E_END ? kl__newest_seq(&p, &x->upto, &x->err) : rc;
}

/* ---- sending blocks to the writer thread ---- */

static enum kl_rc apply_puts(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct extension *x = KL_CONTAINER_OF(KL_CONTAINER_OF(c, struct kl__awaited, cmd), struct extension, command);
    const struct kl_table *t = kl_cat_table_by_id(w->cat, x->table->id);
    bool erased = x->scope.user.len > 0 && kl__is_erased_since(x->engine, x->scope.user, x->since_ns);
    if (!t || !kl_table_index(t, x->index) || erased) {
        return kl_fail(&c->err, KL_E_NOT_FOUND, "the index no longer exists");
    }
    for (size_t i = 0; i < x->n_puts; i++) {
        kl_batch_put(s->batch, KL_CF_IDX, x->puts[i].key, x->puts[i].value);
    }
    return KL_OK;
}

static enum kl_rc send_puts(struct extension *x) {
    kl__awaited_init(&x->command, x->engine, x->scope.shard, apply_puts);
    enum kl_rc rc = kl__awaited_end(&x->command, kl__cmd_post(&x->command.cmd), &x->err);
    x->n_puts = x->put_bytes = 0;
    kl_arena_reset(&x->arena);
    return rc;
}

static enum kl_rc put(struct extension *x, const struct kl_key *key, struct kl_slice value) {
    struct put p = {kl_arena_dup(&x->arena, kl_key_view(key)), kl_arena_dup(&x->arena, value)};
    if (!p.key.ptr || !p.value.ptr) {
        return kl_fail(&x->err, KL_E_NOMEM, "out of memory");
    }
    x->puts[x->n_puts++] = p;
    x->put_bytes += p.key.len + p.value.len;
    return x->n_puts == PUTS_MAX || x->put_bytes >= PUTS_BYTES ? send_puts(x) : KL_OK;
}

/* Copies the last block of the word's posting list into `ret`, so that new postings can be appended to it. Omits
 * postings that an interrupted indexing task left behind. Sets *ret_first to 0 if there is no block or the last one is
 * full. */
static enum kl_rc last_block(struct extension *x, struct kl_iter *it, struct kl_slice word, struct kl_buf *ret,
    int64_t *ret_first, int64_t *ret_last) {
    struct kl_key all, after;
    struct kl_reader r;
    *ret_first = *ret_last = 0;
    kl_buf_clear(ret);
    if (x->state.upto == 0) {
        return KL_OK;
    }
    word_key(&all, &x->scope, x->index, WORD, word, true, 0);
    word_key(&after, &x->scope, x->index, WORD, word, true, x->state.upto + 1);
    kl__iter_before(it, kl_key_view(&after));
    if (!kl_iter_valid(it) || !kl_slice_starts_with(kl_iter_key(it), kl_key_view(&all))) {
        return kl_iter_status(it, &x->err);
    }
    if (kl_iter_value(it).len >= BLOCK_BYTES) {
        return KL_OK;
    }
    int64_t seq = 0;
    kl_reader_init(&r, kl_iter_value(it));
    while (kl_text_read_id(&r, &seq) && seq <= x->state.upto) {
        kl_text_put_id(ret, *ret_last, seq);
        *ret_last = seq;
    }
    *ret_first = kl_key_row_seq(kl_iter_key(it));
    return r.failed ? kl_fail(&x->err, KL_E_CORRUPT, "a block of a text index is corrupt") : KL_OK;
}

/* Appends a word's new postings to its last block, starting a new block whenever one is full, and queues the blocks for
 * writing. */
static enum kl_rc put_word(
    struct extension *x, struct kl_iter *it, struct kl_slice word, uint32_t posting, struct kl_buf *block) {
    struct kl_key key;
    int64_t first, last;
    KL_TRY(last_block(x, it, word, block, &first, &last));
    for (; posting; posting = x->postings[posting].next) {
        int64_t seq = x->rows[x->postings[posting].row];
        if (block->len >= BLOCK_BYTES) {
            word_key(&key, &x->scope, x->index, WORD, word, true, first);
            KL_TRY(put(x, &key, kl_buf_view(block)));
            kl_buf_clear(block);
            first = last = 0;
        }
        kl_text_put_id(block, last, seq);
        first = first ? first : seq;
        last = seq;
    }
    word_key(&key, &x->scope, x->index, WORD, word, true, first);
    return put(x, &key, kl_buf_view(block));
}

/* Queues the entry that maps a written form to its stem, unless it already exists, which is the common case. */
static enum kl_rc put_written(struct extension *x, struct kl_slice written, struct kl_slice stem) {
    struct kl_key key;
    struct kl_pinned known;
    word_key(&key, &x->scope, x->index, WRITTEN, written, true, 0);
    enum kl_rc rc = kl_store_get(x->engine->options.store, x->snap, KL_CF_IDX, kl_key_view(&key), &known, &x->err);
    if (rc == KL_OK) {
        kl_pinned_release(&known);
    }
    return rc == KL_E_NOT_FOUND ? put(x, &key, stem) : rc;
}

static enum kl_rc put_state(struct extension *x, struct kl_buf *tmp) {
    struct kl_key key;
    kl_buf_clear(tmp);
    kl_buf_u8(tmp, VERSION);
    struct state s = {x->upto, x->state.added + x->n_rows, x->state.recount_at};
    kl_buf_varint(tmp, (uint64_t)s.upto);
    kl_buf_varint(tmp, s.added);
    kl_buf_varint(tmp, s.recount_at ? s.recount_at : 2 * s.added + FIRST_COUNT);
    state_key(&key, &x->scope, x->index);
    KL_TRY(put(x, &key, kl_buf_view(tmp)));
    return x->n_puts ? send_puts(x) : KL_OK;
}

/* Writes the collected postings, the mappings from word forms to stems, and the index's new state record through the
 * writer thread. */
static enum kl_rc put_all(struct extension *x) {
    struct kl_key prefix;
    struct kl_buf block = {0};
    const struct kl_map_entry *e;
    enum kl_rc rc = KL_OK;
    kl_key_index(&prefix, &x->scope, x->index, kl_slice("\1", 1), 0);
    struct kl_iter_options o = {.cf = KL_CF_IDX, .prefix = kl_key_view(&prefix), .snap = x->snap};
    struct kl_iter *it = kl_iter_new(x->engine->options.store, &o);
    for (size_t at = 0; rc == KL_OK && (e = kl_map_next(&x->by_stem, &at)) != NULL;) {
        struct word *w = &x->words[(uintptr_t)e->value - 1];
        w->stem = kl_slice(e->key, e->key_len);
        rc = put_word(x, it, w->stem, w->first, &block);
    }
    kl_iter_free(it);
    for (size_t at = 0; rc == KL_OK && (e = kl_map_next(&x->by_written, &at)) != NULL;) {
        rc = put_written(x, kl_slice(e->key, e->key_len), x->words[(uintptr_t)e->value - 1].stem);
    }
    /* the state record is written last, because it marks the rows as indexed */
    rc = rc == KL_OK ? put_state(x, &block) : rc;
    kl_buf_deinit(&block);
    return rc;
}

/* ---- the extension task in the query pool ---- */

/* Switches to the newest table definition, which can decode every row in the snapshot. Returns the index, or NULL if it
 * has been dropped. */
static const struct kl_index *refresh_table(struct extension *x) {
    struct kl_table *t = kl_catalog_table(x->engine->options.catalog, x->table->id);
    if (t) {
        kl_table_unref(x->table);
        x->table = t;
    }
    return t ? kl_table_index(t, x->index) : NULL;
}

/* Clears the index so that it is rebuilt, if most of the indexed rows have been deleted. The entries are removed
 * atomically, so a search sees either the complete old index or an empty one. */
static enum kl_rc clear_if_mostly_dead(struct extension *x) {
    uint64_t live;
    if (x->state.upto == 0 || x->state.added < x->state.recount_at) {
        return KL_OK;
    }
    const struct kl__partition_at at = {.table = x->table, .scope = &x->scope, .snap = x->snap};
    const struct kl_deadline until = {.cancelled = &x->engine->stopping};
    enum kl_rc rc = kl__count_partition(x->engine, &at, UINT64_MAX, &until, &live, &x->err);
    if (x->engine->stopping) {
        return KL_E_SHUTTING_DOWN;
    }
    KL_TRY(rc);
    x->state.recount_at = 2 * x->state.added;
    if (x->state.added <= 2 * live + FIRST_COUNT / 2) {
        return KL_OK;
    }
    kl_log_info(TARGET, "rebuilding text index %u of table \"%s\" because most of its rows were deleted", x->index,
        x->table->qualified.ptr);
    x->state = (struct state){0};
    return kl__remove_partition(x->engine, KL_CF_IDX, &x->scope, x->index, &x->err);
}

/* Unregisters the indexing task and frees it. */
static void extension_free(struct extension *x) {
    struct kl__text_indexing *all = x->engine->indexes.text;
    pthread_mutex_lock(&all->lock);
    for (size_t i = 0; i < MAX_EXTENSIONS; i++) {
        all->running[i] = all->running[i] == x ? NULL : all->running[i];
    }
    pthread_mutex_unlock(&all->lock);
    kl_table_unref(x->table);
    kl_arena_deinit(&x->arena);
    kl_map_deinit(&x->by_stem);
    kl_map_deinit(&x->by_written);
    free(x->words);
    free(x->postings);
    free(x->rows);
    free(x);
}

/* Indexes one batch of unindexed rows in the query pool. Posts the task again if more rows may remain, and otherwise
 * frees it. */
static void run(struct kl_task *t) {
    struct extension *x = KL_CONTAINER_OF(KL_CONTAINER_OF(t, struct kl_fair_task, task), struct extension, fair_task);
    struct kl_store *store = x->engine->options.store;
    bool more = false;
    x->snap = kl_snapshot_take(store);
    const struct kl_index *ix = refresh_table(x);
    const struct kl__partition p = {.engine = x->engine, .scope = x->scope, .snap = x->snap};
    enum kl_rc rc = ix ? read_state(&p, x->index, &x->state, &x->err) : KL_OK;
    rc = ix && rc == KL_OK ? clear_if_mostly_dead(x) : rc;
    x->upto = x->state.upto;
    x->n_words = x->n_rows = 0;
    x->n_postings = 1;
    KL_GROW(x->postings, x->cap_postings, 1);
    kl_map_clear(&x->by_stem);
    kl_map_clear(&x->by_written);
    if (ix && rc == KL_OK) {
        rc = collect(x, ix);
    }
    kl_arena_reset(&x->arena);
    if (rc == KL_OK && x->upto > x->state.upto) {
        rc = put_all(x);
        more = x->n_rows >= TAIL_ROWS;
    }
    kl_snapshot_release(store, x->snap);
    if (rc == KL_OK && more && kl_pool_post_fair(x->engine->pool, &x->fair_task) == KL_OK) {
        /* The task has been reposted, which lets queries run between indexing steps. */
        return;
    }
    if (rc != KL_OK && rc != KL_E_NOT_FOUND && rc != KL_E_SHUTTING_DOWN) {
        kl_log_warn(TARGET, "could not extend a text index of table \"%s\": %s", x->table->qualified.ptr, x->err.msg);
    }
    extension_free(x);
}

static bool is_same_partition(const struct extension *x, const struct extension *y) {
    return x->index == y->index && kl_slice_eq(x->scope.user, y->scope.user);
}

/* Registers an indexing task as running. Returns false if the same index partition already has one, or if the
 * concurrency limit is reached. */
static bool register_extension(struct kl__text_indexing *all, const struct extension *x) {
    size_t free_slot = MAX_EXTENSIONS;
    bool busy = false;
    pthread_mutex_lock(&all->lock);
    for (size_t i = 0; i < MAX_EXTENSIONS; i++) {
        free_slot = all->running[i] ? free_slot : i;
        busy |= all->running[i] && is_same_partition(all->running[i], x);
    }
    if (free_slot < MAX_EXTENSIONS && !busy) {
        all->running[free_slot] = x;
    }
    pthread_mutex_unlock(&all->lock);
    return free_slot < MAX_EXTENSIONS && !busy;
}

/* Posts a task that extends the partition's index. Does nothing if the task cannot be registered or the pool rejects
 * it. */
static void extend(struct kl_engine *e, struct kl_table *t, const struct kl_scope *scope, uint32_t index) {
    struct extension *x = kl_xcalloc(1, sizeof(*x));
    x->fair_task = (struct kl_fair_task){.task.run = run, .owner = kl_slice_hash(scope->user)};
    x->engine = e;
    x->index = index;
    x->scope = *scope;
    memcpy(x->user, scope->user.ptr ? scope->user.ptr : "", scope->user.len);
    x->scope.user.ptr = x->user;
    x->since_ns = kl_clock_mono_ns();
    x->table = t;
    kl_table_ref(t);
    kl_arena_init(&x->arena, 0);
    kl_map_init(&x->by_stem);
    kl_map_init(&x->by_written);
    if (!register_extension(e->indexes.text, x) || kl_pool_post_fair(e->pool, &x->fair_task) != KL_OK) {
        extension_free(x);
    }
}

/* ---- extension requests from followers to the leader: table u32 | index u32 | length-prefixed user ---- */

static void request_extension(struct kl_engine *e, const struct kl_table *t, struct kl_slice user, uint32_t index) {
    char request_buf[KL_USER_ID_MAX + 16];
    struct kl_buf b = kl_buf_on(request_buf, sizeof(request_buf));
    int64_t now_ms = kl_clock_mono_ms();
    if (now_ms - e->indexes.text->requested_ms >= REQUEST_INTERVAL_MS) {
        e->indexes.text->requested_ms = now_ms;
        kl_buf_le32(&b, t->id);
        kl_buf_le32(&b, index);
        kl_buf_lstr(&b, user);
        kl__notify_leader(e, &kl__text_extend_requests, kl_buf_view(&b), NULL);
    }
}

/* Handles a follower's request by starting a task that indexes new rows, if this node is the leader and the request
 * names a valid text index. */
static enum kl_rc handle_extension_request(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    struct kl_engine *e = ctx;
    struct kl_reader r;
    kl_reader_init(&r, request);
    uint32_t table = kl_read_le32(&r), index = kl_read_le32(&r);
    struct kl_slice user = kl_read_lstr(&r);
    r.failed = r.failed || user.len > KL_USER_ID_MAX;
    KL_TRY(kl__check_read(&r, err));
    struct kl_table *t = e->follows ? NULL : kl_catalog_table(e->options.catalog, table);
    const struct kl_index *ix = t ? kl_table_index(t, index) : NULL;
    if (ix && ix->method == KL_INDEX_TEXT && (t->type == KL_TABLE_SHARED) == (user.len == 0)) {
        const struct kl_scope scope = kl_table_scope(t, user, e->user_shards);
        extend(e, t, &scope, index);
    }
    kl_table_unref(t);
    return KL_OK;
}

const struct kl_peer_source kl__text_extend_requests = {.kind = "text", .handle = handle_extension_request};

/* ---- searching ---- */

static enum kl_rc find_candidates(struct lookup *l, const struct kl_access_search *search, struct kl_eval *ev,
    struct kl_text_set *ret, bool *ret_any, struct kl_err *err) {
    struct kl_text_query *q;
    struct kl_val v;
    KL_TRY(kl_expr_eval(search->query, ev, &v, err));
    if (v.null || l->upto == 0) {
        return KL_OK;
    }
    if (search->is_tsquery) {
        KL_TRY(kl_text_query_stored(kl_val_slice(&v), &q, err));
    } else {
        KL_TRY(kl_text_query_get(search->language, KL_TEXT_SEARCH, kl_val_slice(&v), &q, err));
    }
    return kl_text_candidates(q, find_word, l, ev->arena, ret, ret_any, err);
}

/* Decides whether a search starts an indexing task. A short tail is also worth indexing if it is scanned often. The
 * probability is proportional to its length, so tasks cost about as much as these scans, without a counter for each
 * partition. A small partition gets no entries at all. */
static bool needs_extension(const struct kl__partition *p, int64_t upto) {
    size_t rows = upto > 0 ? 1 + kl_random_below(TASK_COST_ROWS) : TAIL_ROWS;
    return kl__is_tail_long(p, upto, KL_MIN(rows, (size_t)TAIL_ROWS));
}

enum kl_rc kl__text_find(struct kl_engine *e, const struct kl_scan *scan, const struct kl_access_search *search,
    struct kl_eval *ev, struct kl__found *ret, struct kl_err *err) {
    bool others_wait = scan->batch != NULL && !kl__writer_may_wait(kl__writer_current());
    struct lookup l = {.partition = kl__partition_of(e, scan),
        .index = search->index_id,
        .blocks_left = scan->limit_reads || others_wait ? LOOP_BLOCKS : SIZE_MAX,
        .steps = ev->steps};
    struct kl_text_set set = {0};
    struct state state;
    bool any = false;
    if (scan->view != NULL || !scan->plan_checked) {
        KL_TRY(kl__index_still_ready(e, scan->table->id, l.index));
    }
    KL_TRY(read_state(&l.partition, l.index, &state, err));
    l.upto = state.upto;
    KL_TRY(find_candidates(&l, search, ev, &set, &any, err));

    /* Only committed rows can be indexed, so the batch is left out. */
    const struct kl__partition p = {.engine = e, .table = scan->table, .scope = l.partition.scope, .snap = scan->snap};
    if (needs_extension(&p, l.upto)) {
        if (e->follows) {
            request_extension(e, scan->table, p.scope.user, l.index);
        } else {
            extend(e, scan->table, &p.scope, l.index);
        }
    }
    *ret = (struct kl__found){.seqs = set.ids, .n = set.n, .upto = l.upto};
    return any ? KL_E_NOT_FOUND : KL_OK;
}

enum kl_rc kl__text_open(struct kl_engine *e, const struct kl_scan *scan, const struct kl_access_path *path,
    struct kl_eval *ev, struct kl_source **ret, struct kl_err *err) {
    struct kl__found *found = KL_ARENA_NEW(scan->arena, struct kl__found);
    if (!found) {
        return kl_fail(err, KL_E_TOO_LARGE, "query exceeds its memory limit");
    }
    enum kl_rc rc = kl__text_find(e, scan, path->search, ev, found, err);
    kl__record_search(scan, path, rc == KL_OK);
    if (rc != KL_OK) {
        return rc == KL_E_NOT_FOUND ? kl__open_path(e, scan, path, ev, NULL, ret, err) : rc;
    }

    struct kl_scan rows = *scan;
    rows.newest_likely = path->newest_likely;
    return kl__scan_found(e, &rows, found, ret, err);
}
