/* Adds rows to text and GIN indexes (text.c). An extension reads the unindexed rows of one partition from a snapshot,
 * collects their words, and sends the blocks to the shard's writer thread. That thread interleaves them with other
 * commands, and rejects them if the index was dropped or the user was erased.
 *
 * An extension runs in the query pool, or on the thread that builds the index. A partition has at most one extension
 * for each index, because an extension rewrites the last block of a word.
 *
 * Its memory is charged to the partition's owner, and all SHARED tables together count as one more user. If the words
 * reach their limit, they are written at once, even within a row, and the step ends after that row. */
#include "base/budget.h"
#include "sql/bind/stored_columns.h"
#include "sql/bind/table_expressions.h"
#include "sql/plan/gin.h"
#include "storage/index/text_internal.h"
#include "storage/rpc/peer_requests.h"
#include "storage/rpc/routing.h"
#include "storage/scan/user_records.h"
#include "storage/writer/erased.h"
#include "storage/writer/ranges.h"
#include "storage/writer/replicate.h"
#include "storage/writer/writer.h"

#include <stdlib.h>
#include <unistd.h>

#define TARGET "index"
#define ROWS_MAX 50000 /* maximum rows that one step of an indexing task adds */
/* A step with this many rows starts a new block for each word. Searching for the last blocks of its many words would
 * take longer than the rest of the step, and few steps are so large. */
#define BULK_ROWS 10000
#define WORDS_MAX ((size_t)48 << 20)
#define WORDS_SHARE 4  /* the words may also use at most this fraction of a user's memory */
#define WORD_BYTES 160 /* memory for each distinct word in the maps, in addition to its text */
/* Minimum number of rows added before live rows are counted to decide on a rebuild; a small index keeps its dead
 * rows. */
#define FIRST_COUNT 10000
#define PUTS_MAX 512 /* maximum entries written by one writer command */
#define PUTS_BYTES ((size_t)256 << 10)
#define MAX_EXTENSIONS 4 /* maximum number of partitions whose new rows are indexed concurrently */
/* minimum interval between a follower's requests that the leader index new rows; a later search repeats a dropped
 * request */
#define REQUEST_INTERVAL_MS 100
#define GROUP0_TIMEOUT_MS 1000
#define REGISTER_INTERVAL_MS 10       /* interval at which a build checks whether its extension may start */
#define ROW_BYTES ((size_t)256 << 20) /* memory for the expressions and terms of one row */

/* ---- adding rows ---- */

struct kl__text_indexing {
    pthread_mutex_t lock;
    const struct extension *running[MAX_EXTENSIONS]; /* the running indexing tasks; protected by lock */
    _Atomic int64_t requested_ms; /* time at which this node last requested the leader to index new rows */
    _Atomic bool is_requesting;   /* a request to group 0 is pending */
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
    const struct kl_deadline *until; /* may be NULL */
    struct kl__text_state state;
    struct kl_snapshot *snap;
    /* state of the task's current step, which indexes one batch of rows */
    int64_t upto;          /* last _seq that the index will cover after this step */
    struct kl_arena arena; /* holds the keys and values of `puts` */
    struct kl_charge charge;
    size_t word_bytes;     /* memory of the words and postings, which is included in `charge` */
    bool has_spilled;      /* some words of this step have already been written */
    bool is_cleared;       /* this step has removed the entries that its snapshot still has */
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

static enum kl_rc put_words(struct extension *x);

/* Counts memory of the words. It is never rejected, because spill_if_needed bounds it. */
static void charge_words(struct extension *x, size_t bytes) {
    x->word_bytes += bytes;
    x->charge.forced = true;
    (void)kl_charge_add(&x->charge, bytes);
    x->charge.forced = false;
}

static void clear_words(struct extension *x) {
    kl_charge_sub(&x->charge, x->word_bytes);
    x->word_bytes = x->n_words = 0;
    x->n_postings = 1;
    kl_map_clear(&x->by_stem);
    kl_map_clear(&x->by_written);
}

/* Writes and frees the collected words if they have reached their limit. Searches ignore these postings until the
 * state record covers their rows. */
static enum kl_rc spill_if_needed(struct extension *x) {
    if (x->word_bytes < KL_MIN(WORDS_MAX, kl_charge_limit(&x->charge) / WORDS_SHARE)) {
        return KL_OK;
    }
    KL_TRY(x->engine->stopping ? KL_E_SHUTTING_DOWN : kl_deadline_check(x->until, &x->err));
    KL_TRY(put_words(x));
    clear_words(x);
    x->has_spilled = true;
    return KL_OK;
}

static size_t intern_word(struct extension *x, struct kl_slice stem) {
    size_t at = (size_t)(uintptr_t)kl_map_get(&x->by_stem, stem);
    if (at == 0) {
        KL_GROW(x->words, x->cap_words, x->n_words + 1);
        x->words[x->n_words++] = (struct word){0};
        at = x->n_words;
        kl_map_put(&x->by_stem, stem, (void *)(uintptr_t)at);
        charge_words(x, WORD_BYTES + stem.len);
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
    charge_words(x, sizeof(struct posting));
}

/* Collects the stems and written forms of the words in a string. */
static enum kl_rc add_text(struct extension *x, int language, struct kl_slice text) {
    struct kl_text_reader r;
    struct kl_text_word w;
    for (kl_text_read(&r, language, KL_TEXT_BOTH, text); kl_text_next(&r, &w);) {
        if (w.is_skipped) {
            continue;
        }
        size_t plain = intern_word(x, w.plain), stem = w.accents ? intern_word(x, w.stem) : plain;
        add_posting(x, &x->words[plain - 1]);
        add_posting(x, &x->words[stem - 1]);
        if (!kl_slice_eq(w.written, w.plain) &&
            kl_map_put(&x->by_written, w.written, (void *)(uintptr_t)plain) == NULL) {
            charge_words(x, WORD_BYTES + w.written.len);
        }
        KL_TRY(spill_if_needed(x));
    }
    return KL_OK;
}

static bool is_full(const struct extension *x) { return x->n_rows == ROWS_MAX || x->has_spilled; }

/* Extracts the words of rows. */
struct reader {
    struct kl_gin_sink sink;
    struct extension *extension;
    const struct kl_index *index;
    int language;        /* language of a text index */
    uint8_t column;      /* 1-based position of the part of a GIN index that is being read */
    enum kl_rc spill_rc; /* distinguishes a failed write from an error that the row has caused */
    struct kl_eval ev;   /* its row has all columns of the table, but only those that the index uses are set */
};

static void add_word(struct extension *x, struct kl_slice word) {
    size_t at = intern_word(x, word);
    add_posting(x, &x->words[at - 1]);
}

static enum kl_rc add_term(struct kl_gin_sink *sink, struct kl_slice term) {
    struct reader *r = KL_CONTAINER_OF(sink, struct reader, sink);
    char storage[KL_TEXT_STEM_BYTES];
    add_word(r->extension, kl__text_gin_word(r->column, term, storage));
    r->spill_rc = spill_if_needed(r->extension);
    return r->spill_rc;
}

/* Collects the words of the row r->ev.row. */
static enum kl_rc add_words(struct reader *r) {
    struct extension *x = r->extension;
    struct kl_val key[KL_INDEX_COLS_MAX];
    bool is_indexed;
    KL_TRY(kl_sql_index_values(x->table, r->index, &r->ev, key, &is_indexed, &x->err));
    for (size_t i = 0; i < r->index->n_cols; i++) {
        if (key[i].null) {
            continue;
        }
        if (kl_index_has_words(r->index)) {
            r->spill_rc = add_text(x, r->language, kl_val_slice(&key[i]));
            KL_TRY(r->spill_rc);
            continue;
        }
        const struct kl_gin_extractor *extractor = kl_gin_extractor_of(&r->index->declared->parts[i]);
        if (extractor == NULL) {
            return kl_fail(&x->err, KL_E_CORRUPT, "index \"%s\" has an invalid operator class", r->index->name);
        }
        r->column = (uint8_t)(i + 1);
        r->sink.type = kl_sql_index_type(x->table, r->index, i);
        KL_TRY(extractor->extract(&r->sink, &key[i]));
    }
    return KL_OK;
}

/* Collects the words of a row, or lists it as a candidate of every search if they cannot be computed. */
static enum kl_rc add_row(struct reader *r, int64_t seq) {
    struct extension *x = r->extension;
    KL_GROW(x->rows, x->cap_rows, x->n_rows + 1);
    x->rows[x->n_rows++] = x->upto = seq;
    x->charge.refused = 0;
    enum kl_rc rc = add_words(r);
    kl_arena_reset(r->ev.arena);
    if (rc == KL_OK || rc == KL_E_CORRUPT || r->spill_rc != KL_OK || kl_index_has_words(r->index)) {
        return rc;
    }
    if (x->charge.refused > 0 && kl_charge_error(&x->charge, &x->err) == KL_E_OVERLOADED) {
        return KL_E_OVERLOADED; /* the shortage is temporary, and a later search starts another extension */
    }

    /* The row is already committed. A search rechecks it, and reports an error as a scan would. */
    kl_err_clear(&x->err);
    add_word(x, KL__TEXT_FAILED_ROWS);
    return x->engine->stopping ? KL_E_SHUTTING_DOWN : kl_deadline_check(x->until, &x->err);
}

/* Collects the words of the rows after x->state.upto, up to the limits of one indexing step. Returns KL_E_END if it has
 * read all of them. */
static enum kl_rc read_rows(struct reader *r) {
    struct extension *x = r->extension;
    const struct kl_table *t = x->table;
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    int16_t *slots = KL_ARENA_ARRAY(&arena, int16_t, t->n_cols + 1);
    struct kl_val *scanned = KL_ARENA_ARRAY(&arena, struct kl_val, t->n_cols + 1);
    struct kl_val *row = KL_ARENA_ARRAY(&arena, struct kl_val, t->n_cols);
    KL_TRY_ALLOC(slots != NULL && scanned != NULL && row != NULL, &x->err);
    struct kl_scan scan = {.thread = KL_THREAD_BACKGROUND,
        .table = x->table,
        .bypass_policies = true,
        .user = x->scope.user,
        .snap = x->snap,
        .slots = slots,
        .after_seq = x->state.upto,
        .until = x->until,
        .arena = &arena};
    slots[scan.n_slots++] = KL_COL_SEQ;
    kl_autofree bool *is_read = kl_sql_index_read_columns(t, r->index);
    for (size_t i = 0; i < t->n_cols; i++) {
        if (is_read[i]) {
            slots[scan.n_slots++] = (int16_t)i;
        }
    }
    r->ev.row = row;

    struct kl_source *source;
    KL_TRY(kl_engine_scan(x->engine, &scan, &source, &x->err));
    struct kl_arena_mark mark = kl_arena_mark(&arena);
    enum kl_rc rc = KL_OK;
    while (rc == KL_OK && !is_full(x) && !x->engine->stopping) {
        kl_arena_rewind(&arena, mark);
        rc = source->next(source, scanned, &x->err);
        if (rc == KL_OK) {
            for (size_t i = 1; i < scan.n_slots; i++) {
                row[slots[i]] = scanned[i];
            }
            rc = add_row(r, scanned[0].i);
        }
    }
    source->close(source);
    return x->engine->stopping ? KL_E_SHUTTING_DOWN : rc;
}

/* Collects the words of one indexing step, and advances x->upto to its end. */
static enum kl_rc collect(struct extension *x, const struct kl_index *ix) {
    struct kl_arena arena;
    struct kl_steps steps =
        kl_steps_with_deadline(x->until != NULL ? *x->until : (struct kl_deadline){.cancelled = &x->engine->stopping});
    struct reader r = {.extension = x, .index = ix, .ev = {.arena = &arena, .steps = &steps}};
    r.sink = (struct kl_gin_sink){.add = add_term, .ev = &r.ev, .err = &x->err};
    if (kl_index_has_words(ix)) {
        KL_TRY(kl_text_language(kl_slice_str(ix->options), &r.language, &x->err));
    }

    kl_arena_init(&arena, ROW_BYTES);
    arena.charge = &x->charge;
    enum kl_rc rc = read_rows(&r);
    kl_arena_deinit(&arena);
    const struct kl__partition p = {
        .engine = x->engine, .thread = KL_THREAD_BACKGROUND, .table = x->table, .scope = x->scope, .snap = x->snap};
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
    KL_TRY(kl_fault_check("index.postings", &x->err));
    kl__awaited_init(&x->command, x->engine, x->scope.shard, apply_puts);
    enum kl_rc rc = kl__awaited_end(&x->command, kl__cmd_post(&x->command.cmd), &x->err);
    x->n_puts = x->put_bytes = 0;
    kl_arena_reset(&x->arena);
    return rc;
}

static enum kl_rc put(struct extension *x, const struct kl_key *key, struct kl_slice value) {
    struct put p = {kl_arena_dup(&x->arena, kl_key_view(key)), kl_arena_dup(&x->arena, value)};
    KL_TRY_ALLOC(p.key.ptr && p.value.ptr, &x->err);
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
    /* After a spill, the snapshot's block may be out of date. The remaining postings all belong to the step's last row,
     * so a new block can only replace one that begins with that row, and that has no earlier one. */
    if (x->state.upto == 0 || x->has_spilled || x->n_rows >= BULK_ROWS) {
        return KL_OK;
    }
    kl__text_word_key(&all, &x->scope, x->index, KL__TEXT_WORD, word, true, 0);
    kl__text_word_key(&after, &x->scope, x->index, KL__TEXT_WORD, word, true, x->state.upto + 1);

    /* Without bounds, each seek would step over the blocks of other words that were written after the snapshot. */
    kl_iter_narrow(it, kl_key_view(&all), kl_key_view(&after));
    kl_iter_seek_last(it);
    if (!kl_iter_valid(it)) {
        return kl_iter_status(it, &x->err);
    }
    if (kl_iter_value(it).len >= KL__TEXT_BLOCK_BYTES) {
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
        if (block->len >= KL__TEXT_BLOCK_BYTES) {
            kl__text_word_key(&key, &x->scope, x->index, KL__TEXT_WORD, word, true, first);
            KL_TRY(put(x, &key, kl_buf_view(block)));
            kl_buf_clear(block);
            first = last = 0;
        }
        kl_text_put_id(block, last, seq);
        first = first ? first : seq;
        last = seq;
    }
    kl__text_word_key(&key, &x->scope, x->index, KL__TEXT_WORD, word, true, first);
    return put(x, &key, kl_buf_view(block));
}

/* Queues the entry that maps a written form to its stem, unless it already exists, which is the common case. */
static enum kl_rc put_written(struct extension *x, struct kl_slice written, struct kl_slice stem) {
    struct kl_key key;
    struct kl_pinned known;
    kl__text_word_key(&key, &x->scope, x->index, KL__TEXT_WRITTEN, written, true, 0);
    if (x->is_cleared) {
        return put(x, &key, stem);
    }
    enum kl_rc rc = kl_kv_get(x->engine->options.store, x->snap, KL_CF_IDX, kl_key_view(&key), &known, &x->err);
    if (rc == KL_OK) {
        kl_pinned_release(&known);
    }
    return rc == KL_E_NOT_FOUND ? put(x, &key, stem) : rc;
}

static enum kl_rc put_state(struct extension *x, const struct kl_index *ix) {
    struct kl_key key;
    kl_auto_buf record = {0};
    kl_buf_u8(&record, KL__TEXT_VERSION);
    struct kl__text_state s = {.upto = x->upto, .added = x->state.added + x->n_rows, .recount_at = x->state.recount_at};
    kl_buf_varint(&record, (uint64_t)s.upto);
    kl_buf_varint(&record, s.added);
    kl_buf_varint(&record, s.recount_at ? s.recount_at : 2 * s.added + FIRST_COUNT);
    if (kl_index_has_words(ix)) {
        kl_buf_u8(&record, KL__TEXT_HAS_FOLDED);
    }
    kl__text_state_key(&key, &x->scope, x->index);
    KL_TRY(put(x, &key, kl_buf_view(&record)));
    return x->n_puts ? send_puts(x) : KL_OK;
}

static int compare_words(const void *a, const void *b) {
    return kl_slice_cmp((*(const struct word *const *)a)->stem, (*(const struct word *const *)b)->stem);
}

/* Queues the collected postings, and the mappings from word forms to stems, for the writer thread. */
static enum kl_rc put_words(struct extension *x) {
    struct kl_key prefix;
    kl_auto_buf block = {0};
    const struct kl_map_entry *e;

    /* The store reads and inserts keys much faster in their order. */
    kl_autofree struct word **sorted = kl_xcalloc(x->n_words + 1, sizeof(*sorted));
    for (size_t at = 0, n = 0; (e = kl_map_next(&x->by_stem, &at)) != NULL; n++) {
        sorted[n] = &x->words[(uintptr_t)e->value - 1];
        sorted[n]->stem = kl_slice(e->key, e->key_len);
    }
    qsort(sorted, x->n_words, sizeof(*sorted), compare_words);

    enum kl_rc rc = KL_OK;
    kl_key_index(&prefix, &x->scope, x->index, kl_slice("\1", 1), 0);
    struct kl_iter_options o = {.cf = KL_CF_IDX, .prefix = kl_key_view(&prefix), .snap = x->snap};
    struct kl_iter *it = kl_iter_new(x->engine->options.store, &o);
    for (size_t i = 0; rc == KL_OK && i < x->n_words; i++) {
        rc = put_word(x, it, sorted[i]->stem, sorted[i]->first, &block);
    }
    kl_iter_free(it);
    KL_TRY(rc);

    for (size_t at = 0; (e = kl_map_next(&x->by_written, &at)) != NULL;) {
        KL_TRY(put_written(x, kl_slice(e->key, e->key_len), x->words[(uintptr_t)e->value - 1].stem));
    }
    return KL_OK;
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

/* Clears the index so that it is rebuilt. The entries are removed atomically, so a search sees either the complete old
 * index or an empty one. */
static enum kl_rc clear(struct extension *x, const char *reason) {
    kl_log_info(
        TARGET, "rebuilding text index %u of table \"%s\" because %s", x->index, x->table->qualified.ptr, reason);
    x->state = (struct kl__text_state){0};
    x->is_cleared = true;
    return kl__remove_partition(x->engine, KL_CF_IDX, &x->scope, x->index, &x->err);
}

/* Clears the index if most of the indexed rows have been deleted. */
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
    return clear(x, "most of its rows were deleted");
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
    kl_charge_end(&x->charge);
    free(x);
}

/* Indexes one batch of the unindexed rows in x->snap. Returns KL_E_NOT_FOUND if the index was dropped or the user was
 * erased. */
static enum kl_rc index_batch(struct extension *x) {
    const struct kl_index *ix = refresh_table(x);
    const struct kl__partition p = {.engine = x->engine, .scope = x->scope, .snap = x->snap};
    if (ix == NULL) {
        return KL_E_NOT_FOUND;
    }
    KL_TRY(kl__text_read_state(&p, x->index, kl_index_has_words(ix), &x->state, &x->err));
    x->is_cleared = false;
    KL_TRY(x->state.is_outdated ? clear(x, "an earlier version has written it") : clear_if_mostly_dead(x));

    x->upto = x->state.upto;
    x->n_rows = 0;
    x->has_spilled = false;
    clear_words(x);
    KL_TRY(collect(x, ix));
    if (x->upto <= x->state.upto) {
        return KL_OK;
    }

    /* The state record is written last, because it marks the rows as indexed. */
    KL_TRY(put_words(x));
    return put_state(x, ix);
}

static enum kl_rc step(struct extension *x) {
    x->snap = kl_snapshot_take(x->engine->options.store);
    enum kl_rc rc = index_batch(x);
    kl_snapshot_release(x->engine->options.store, x->snap);
    return rc;
}

/* Runs one step in the query pool. Posts the task again if more rows may remain, and otherwise frees it. */
static void run(struct kl_task *t) {
    struct extension *x = KL_CONTAINER_OF(KL_CONTAINER_OF(t, struct kl_fair_task, task), struct extension, fair_task);
    enum kl_rc rc = step(x);
    if (rc == KL_OK && (is_full(x) || x->n_rows >= KL__TEXT_TAIL_ROWS) &&
        kl_pool_post_fair(x->engine->pool, &x->fair_task) == KL_OK) {
        /* The task has been reposted, which lets queries run between indexing steps. */
        return;
    }
    if (rc != KL_OK && rc != KL_E_NOT_FOUND && rc != KL_E_SHUTTING_DOWN && rc != KL_E_OVERLOADED) {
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

/* Creates an extension that is not registered yet. Free it with extension_free. */
static struct extension *extension_new(
    struct kl_engine *e, struct kl_table *t, const struct kl_scope *scope, uint32_t index) {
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
    kl_charge_begin(&x->charge, e->options.budget, x->scope.user);
    kl_map_init(&x->by_stem);
    kl_map_init(&x->by_written);
    return x;
}

/* Posts a task that extends the partition's index. Does nothing if the task cannot be registered or the pool rejects
 * it. */
static void extend(struct kl_engine *e, struct kl_table *t, const struct kl_scope *scope, uint32_t index) {
    struct extension *x = extension_new(e, t, scope, index);
    if (!register_extension(e->indexes.text, x) || kl_pool_post_fair(e->pool, &x->fair_task) != KL_OK) {
        extension_free(x);
    }
}

/* ---- CREATE INDEX and erasures ---- */

static enum kl_rc wait_for_registration(struct extension *x) {
    while (!register_extension(x->engine->indexes.text, x)) {
        if (x->engine->stopping) {
            return KL_E_SHUTTING_DOWN;
        }
        KL_TRY(kl_deadline_check(x->until, &x->err));
        usleep(REGISTER_INTERVAL_MS * 1000);
    }
    return KL_OK;
}

/* Prunes the next range of rows. This is registered as an extension, because another one would write its blocks back.
 * Returns KL_E_END after the last range, or if the index has been dropped. */
static enum kl_rc prune_range(struct extension *x, struct kl__live_rows *live) {
    struct kl_engine *e = x->engine;
    KL_TRY(wait_for_registration(x));
    /* Sorting needs as much memory again. */
    live->max = KL_MIN(KL__LIVE_ROWS_MAX, kl_charge_limit(&x->charge) / 2 / sizeof(*live->seqs));
    live->max = KL_MAX(live->max, (size_t)KL__TEXT_TAIL_ROWS);

    struct kl_snapshot *snap = kl_snapshot_take(e->options.store);
    enum kl_rc rc = KL_E_END;
    if (refresh_table(x) != NULL) {
        const struct kl__partition p = {
            .engine = e, .table = x->table, .scope = x->scope, .snap = snap, .until = x->until};
        rc = kl__text_prune_range(&p, x->index, live, &x->err);
    }
    kl_snapshot_release(e->options.store, snap);
    return rc == KL_OK && live->upto == INT64_MAX ? KL_E_END : rc;
}

enum kl_rc kl__text_prune(struct kl_engine *e, struct kl_table *t, const struct kl_scope *scope, uint32_t index,
    const struct kl_deadline *until, struct kl_err *err) {
    struct kl__live_rows live = {0};
    enum kl_rc rc = KL_OK;
    while (rc == KL_OK) {
        struct extension *x = extension_new(e, t, scope, index);
        x->until = until;
        rc = prune_range(x, &live);
        *err = x->err;
        extension_free(x);
        if (rc == KL_OK) { /* a large partition takes long, so its new rows are indexed between two ranges */
            extend(e, t, scope, index);
        }
    }
    free(live.seqs);
    return rc == KL_E_END ? KL_OK : rc;
}

/* Runs an extension on this thread, until a step has reached the end of its snapshot. */
static enum kl_rc run_to_end(struct extension *x) {
    KL_TRY(wait_for_registration(x));
    do {
        KL_TRY(kl_deadline_check(x->until, &x->err));
        KL_TRY(step(x));
    } while (is_full(x));
    return KL_OK;
}

enum kl_rc kl__text_build(struct kl_engine *e, struct kl_table *t, const struct kl_index *ix,
    const struct kl_scope *scope, const struct kl_deadline *until, struct kl_err *err) {
    const struct kl__partition p = {.engine = e, .table = t, .scope = *scope};
    if (!kl__is_tail_long(&p, 0, KL__TEXT_TAIL_ROWS)) {
        return kl_deadline_check(until, err);
    }
    struct extension *x = extension_new(e, t, scope, ix->id);
    x->until = until;
    enum kl_rc rc = run_to_end(x);

    /* The rows of an erased user need no entries, and those of a shard that has moved are indexed by a search.
     * So are those of a user who has no memory left, who must not be able to fail the build. */
    if (rc == KL_E_NOT_FOUND || rc == KL_E_WRONG_GROUP || (rc == KL_E_OVERLOADED && x->charge.refused > 0)) {
        rc = KL_OK;
    } else if (rc != KL_OK) {
        *err = x->err;
    }
    extension_free(x);
    return rc;
}

/* ---- extension requests to the leader, or to group 0: table u32 | index u32 | length-prefixed user ---- */

struct group0_request {
    struct kl_task task;
    struct kl_engine *engine;
    size_t len;
    char body[];
};

static void send_to_group0(struct kl_task *t) {
    struct group0_request *x = KL_CONTAINER_OF(t, struct group0_request, task);
    const struct kl__group_request q = {0, "text/", kl_slice(x->body, x->len), GROUP0_TIMEOUT_MS};
    struct kl_buf response = {0};
    (void)kl__request_from_group(x->engine, &q, &response, &(struct kl_err){0}); /* a later search repeats it */
    x->engine->indexes.text->is_requesting = false;
    kl_buf_deinit(&response);
    free(x);
}

/* Sends a request in the background, unless the previous one is still pending. */
static void notify_group0(struct kl_engine *e, struct kl_slice body) {
    if (atomic_exchange(&e->indexes.text->is_requesting, true)) {
        return;
    }
    struct group0_request *x = kl_xmalloc(sizeof(*x) + body.len);
    *x = (struct group0_request){.task.run = send_to_group0, .engine = e, .len = body.len};
    memcpy(x->body, body.ptr, body.len);
    if (kl_pool_post(e->replication.peer_pools->calls, &x->task) != KL_OK) {
        e->indexes.text->is_requesting = false;
        free(x);
    }
}

/* Returns true if group 0 writes the table's index entries, which this group receives through the feed. */
static bool is_indexed_elsewhere(const struct kl_engine *e, const struct kl_table *t) {
    return t->type == KL_TABLE_SHARED && !kl__owns_global_data(e);
}

/* Requests an extension from the node that writes the index, unless this node has sent a request recently. */
static void request_extension(struct kl_engine *e, const struct kl_table *t, struct kl_slice user, uint32_t index) {
    char request_buf[KL_USER_ID_MAX + 16];
    struct kl_buf b = kl_buf_on(request_buf, sizeof(request_buf));
    int64_t now_ms = kl_clock_mono_ms();
    if (now_ms - e->indexes.text->requested_ms >= REQUEST_INTERVAL_MS) {
        e->indexes.text->requested_ms = now_ms;
        kl_buf_le32(&b, t->id);
        kl_buf_le32(&b, index);
        kl_buf_lstr(&b, user);
        if (is_indexed_elsewhere(e, t)) {
            notify_group0(e, kl_buf_view(&b));
        } else {
            kl__notify_leader(e, &kl__text_extend_requests, kl_buf_view(&b), NULL);
        }
    }
}

/* Handles a request on the leader by starting a task that indexes new rows, if it names a valid text index. */
static enum kl_rc handle_extension_request(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    struct kl_engine *e = ctx;
    struct kl_reader r;
    kl_reader_init(&r, request);
    uint32_t table = kl_read_le32(&r), index = kl_read_le32(&r);
    struct kl_slice user = kl_read_lstr(&r);
    r.failed = r.failed || user.len > KL_USER_ID_MAX;
    KL_TRY(kl__check_read(&r, err));
    if (e->follows) {
        return kl__fail_not_leader(e, err);
    }

    struct kl_table *t = kl_catalog_table(e->options.catalog, table);
    const struct kl_index *ix = t ? kl_table_index(t, index) : NULL;
    if (ix && ix->method == KL_INDEX_TEXT && (t->type == KL_TABLE_SHARED) == (user.len == 0)) {
        const struct kl_scope scope = kl_table_scope(t, user, e->user_shards);
        extend(e, t, &scope, index);
    }
    kl_table_unref(t);
    return KL_OK;
}

void kl__text_extend(struct kl_engine *e, struct kl_table *t, const struct kl_scope *scope, uint32_t index) {
    if (e->follows || is_indexed_elsewhere(e, t)) {
        request_extension(e, t, scope->user, index);
    } else {
        extend(e, t, scope, index);
    }
}

const struct kl_peer_source kl__text_extend_requests = {.kind = "text", .handle = handle_extension_request};
