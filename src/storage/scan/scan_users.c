/* The scan reads one key range after another: each user shard or, if the query lists values of _user, each of those
 * partitions. A range has three iterators, for hot rows, segment records and delete markers. All three are ordered by
 * scope | table | _seq and only move forward, so the scan is a merge, and needs only eight bytes for each user
 * (account_survey.h). A partition's segments are read first, because the last one determines which hot rows are
 * leftover copies.
 *
 * The scan adds nothing to the caches, where it would evict the data of active users.
 *
 * A range of another Raft group is fetched from its leader in pages. A page normally ends between two partitions, and
 * the leader keeps no state, so a scan continues at the new owner if the shard moves. Each partition must be read at
 * one snapshot, so the leader keeps a *cursor* if a page ends inside a large one. `s` is a length-prefixed string.
 *
 *     user-rows   cursor u64; if it is 0: feed position u64 | table u32 | schema version u32 | s account | role u8 |
 *                 s FOR pattern | shard u16 | s user, or empty for the whole shard | s first key | s bitmap of columns
 *     response    for each row: s user | _seq u64 | s row; then an empty s | s first key of the next page, or empty |
 *                 cursor u64 | group u16 */
#include "storage/scan/scan_users.h"

#include "kv/advance.h"
#include "kv/key.h"
#include "kv/partitions.h"
#include "sql/exec/exec.h"
#include "storage/rpc/peer_requests.h"
#include "storage/rpc/routing.h"
#include "storage/scan/account_survey.h"
#include "storage/scan/scan_internal.h"
#include "storage/writer/replicate.h"

#include <stdlib.h>

#define RECORD_BYTES ((size_t)4 << 20)
#define PAGE_BYTES ((size_t)2 << 20)
#define PAGE_BYTES_MAX ((size_t)8 << 20) /* size at which a page ends even inside a partition */
#define CURSORS_MAX 256
#define CURSOR_MS 30000 /* how long a cursor waits for the next request */
#define SHARD_BYTES 2
#define SCOPE_HEAD_BYTES 4 /* shard, kind, and length of the user id */
#define STEPS_PER_CHECK 256

enum phase { BETWEEN_PARTITIONS, ARCHIVED_ROWS, HOT_ROWS, REMOTE_ROWS };

struct users_scan {
    struct kl__row_source base;
    struct kl__users_reader reader;
    struct kl_slice id_prefix;    /* the part of the reader's FOR pattern before the first % */
    struct kl_range_values users; /* the query's condition on _user */
    struct kl__account_survey accounts;
    size_t next_range;
    struct kl_partitions rows, segments; /* they own the iterators of the current range, or have none */
    struct kl_iter *marks;
    uint64_t steps;

    /* the current partition */
    enum phase phase;
    struct kl_key prefix;
    struct kl__partition partition; /* its scope points into `prefix` */
    bool is_on_returned_row;        /* `rows` must move before the next hot row is read */
    struct kl_arena record;         /* holds `segment` */
    struct kl_segment segment;      /* the segment that was read last, or zero */
    size_t next_group, next_row;
    struct kl_block *block;

    bool has_one_range;     /* the scan reads a page for another node */
    struct kl_scope remote; /* the range that is being fetched; its user is empty for a whole shard */
    struct kl_buf page;
    struct kl_reader unread; /* the rest of the page */

    /* The slots for the row decoder, in which KL_COL_SEQ replaces _user, followed by the requested slots. */
    int16_t slots[];
};

/* ---- iterators ---- */

static enum kl_rc count_step(struct users_scan *s, struct kl_err *err) {
    return s->steps++ % STEPS_PER_CHECK == 0 ? kl_deadline_check(s->partition.until, err) : KL_OK;
}

/* Returns KL_OK if the iterator's key starts with `prefix`, and otherwise KL_E_END or the iterator's error. */
static enum kl_rc check_prefix(struct kl_iter *it, const struct kl_key *prefix, struct kl_err *err) {
    if (!kl_iter_valid(it)) {
        KL_TRY(kl_iter_status(it, err));
        return KL_E_END;
    }
    return kl_slice_starts_with(kl_iter_key(it), kl_key_view(prefix)) ? KL_OK : KL_E_END;
}

/* Returns a positioned iterator over s->prefix, which includes the transaction's changes to the shard. */
static struct kl_iter *open_iterator(const struct users_scan *s, uint16_t shard, enum kl_cf cf) {
    const struct kl__writer *writer = s->reader.writer;
    struct kl_batch *batch = NULL;
    for (size_t i = 0; writer != NULL && i < writer->n_own; i++) {
        if (writer->own[i].id == shard) {
            batch = writer->reads_before ? writer->own[i].before : writer->own[i].batch;
        }
    }
    const struct kl_iter_options options = {.cf = cf,
        .prefix = kl_key_view(&s->prefix),
        .snap = batch == NULL ? s->partition.snap : NULL,
        .reads_once = true};
    struct kl_iter *it =
        batch != NULL ? kl_batch_iter(batch, &options) : kl_iter_new(s->partition.engine->options.store, &options);
    kl_iter_seek_first(it);
    return it;
}

static void close_range(struct users_scan *s) {
    kl_iter_free(s->rows.it);
    kl_iter_free(s->segments.it);
    kl_iter_free(s->marks);
    s->rows.it = s->segments.it = s->marks = NULL;
}

/* ---- ranges ---- */

static void put_columns(const struct users_scan *s, struct kl_buf *out) {
    uint8_t bitmap[KL_ROW_MAX_COLS / 8] = {0};
    for (size_t i = 0; i < s->base.n_slots; i++) {
        if (s->slots[i] >= 0) {
            bitmap[s->slots[i] / 8] |= (uint8_t)(1u << s->slots[i] % 8);
        }
    }
    kl_buf_lstr(out, kl_slice(bitmap, (s->base.table->n_cols + 7u) / 8));
}

/* Fetches the page of s->remote that starts at `from`, which may point into the previous page. */
static enum kl_rc fetch_page(struct users_scan *s, struct kl_slice from, struct kl_err *err) {
    struct kl_engine *e = s->partition.engine;
    struct kl_buf body = {0};
    KL_TRY(kl_deadline_check(s->partition.until, err));
    kl_buf_le64(&body, 0);
    kl_buf_le64(&body, e->sharding->feed_position);
    kl_buf_le32(&body, s->base.table->id);
    kl_buf_le32(&body, s->base.table->version);
    kl_buf_lstr(&body, s->reader.account);
    kl_buf_u8(&body, (uint8_t)s->reader.role);
    kl_buf_lstr(&body, s->reader.acts_for);
    kl_buf_le16(&body, s->remote.shard);
    kl_buf_lstr(&body, s->remote.user);
    kl_buf_lstr(&body, from);
    put_columns(s, &body);

    enum kl_rc rc =
        kl__request_from_owner(e, s->remote.shard, &kl__user_rows_service, kl_buf_view(&body), &s->page, err);
    kl_buf_deinit(&body);
    kl_reader_init(&s->unread, kl_buf_view(&s->page));
    return rc;
}

/* Fetches the next page of a cursor from the group that has it, even if the shard has moved since. */
static enum kl_rc fetch_from_cursor(struct users_scan *s, uint64_t cursor, uint16_t group, struct kl_err *err) {
    struct kl_engine *e = s->partition.engine;
    char bytes[2 * sizeof(cursor)];
    struct kl_buf body = kl_buf_on(bytes, sizeof(bytes));
    KL_TRY(kl_deadline_check(s->partition.until, err));
    kl_buf_le64(&body, cursor);

    const struct kl__group_request q = {.group = group, .name = "user-rows/", .body = kl_buf_view(&body)};
    enum kl_rc rc = group == kl__own_group(e)
                        ? kl__request_from_leader(e, &kl__user_rows_service, q.body, &s->page, err)
                        : kl__request_from_group(e, &q, &s->page, err);
    kl_reader_init(&s->unread, kl_buf_view(&s->page));
    return rc;
}

/* Returns the next row of s->remote, or KL_E_END. */
static enum kl_rc next_remote(struct users_scan *s, struct kl_slice *ret, int64_t *ret_seq, struct kl_err *err) {
    while ((s->partition.scope.user = kl_read_lstr(&s->unread)).len == 0) {
        const struct kl_slice from = kl_read_lstr(&s->unread);
        uint64_t cursor = kl_read_le64(&s->unread);
        uint16_t group = kl_read_le16(&s->unread);
        s->unread.failed |= group >= KL_RAFT_GROUPS_MAX;
        KL_TRY(kl__check_read(&s->unread, err));
        if (from.len == 0) {
            return KL_E_END;
        }
        KL_TRY(cursor != 0 ? fetch_from_cursor(s, cursor, group, err) : fetch_page(s, from, err));
    }
    *ret_seq = (int64_t)kl_read_le64(&s->unread);
    *ret = kl_read_lstr(&s->unread);
    return kl__check_read(&s->unread, err);
}

static enum kl_rc open_local_range(struct users_scan *s, const struct kl_scope *scope, struct kl_err *err) {
    if (kl__is_sharded(s->partition.engine)) {
        KL_TRY(kl__fence_shard(s->partition.engine, scope->shard, s->partition.snap, NULL, err));
    }
    kl_key_partition(&s->prefix, scope, s->base.table->id);
    if (scope->user.len == 0) {
        s->prefix.len = SHARD_BYTES;
    }
    s->rows.it = open_iterator(s, scope->shard, KL_CF_ROW);
    s->segments.it = open_iterator(s, scope->shard, KL_CF_SEG);
    s->marks = open_iterator(s, scope->shard, KL_CF_DEAD);
    return KL_OK;
}

/* Opens the next shard, or the partition of the next listed user. Returns KL_E_END after the last one. */
static enum kl_rc open_range(struct users_scan *s, struct kl_err *err) {
    const struct kl_range_values *users = &s->users;
    unsigned user_shards = s->partition.engine->user_shards;
    while (s->next_range < users->n_in &&
           (users->in[s->next_range].len == 0 || users->in[s->next_range].len > KL_USER_ID_MAX)) {
        s->next_range++;
    }
    if (s->has_one_range || users->none || s->next_range == (users->n_in > 0 ? users->n_in : user_shards)) {
        return KL_E_END;
    }

    struct kl_scope scope = {.shard = (uint16_t)(KL_SHARD_USER0 + s->next_range), .kind = KL_SCOPE_USER};
    if (users->n_in > 0) {
        scope = kl_table_scope(s->base.table, kl_val_slice(&users->in[s->next_range]), user_shards);
    }
    s->next_range++;
    enum kl_rc rc = open_local_range(s, &scope, err);
    if (rc != KL_E_WRONG_GROUP || s->reader.is_local) {
        return rc;
    }
    kl_err_clear(err);
    s->phase = REMOTE_ROWS;
    s->remote = scope;
    return fetch_page(s, KL_S(""), err);
}

/* ---- finding partitions ---- */

/* Moves past the users whose ids do not start with s->id_prefix. Returns false if the current user's id does. */
static bool skip_other_users(const struct users_scan *s, struct kl_iter *it) {
    struct kl_scope scope;
    struct kl_slice rest;
    uint32_t table;
    if (s->id_prefix.len == 0 || !kl_iter_valid(it) || kl_key_parse(kl_iter_key(it), &scope, &table, &rest) != KL_OK ||
        kl_slice_starts_with(scope.user, s->id_prefix)) {
        return false;
    }
    /* Ids are ordered by length first, so there is one run of matching ids for each length. */
    struct kl_key next;
    kl_key_scope(&next, &scope);
    next.len = SCOPE_HEAD_BYTES;
    if (scope.user.len >= s->id_prefix.len && kl_slice_cmp(scope.user, s->id_prefix) < 0) {
        kl_key_append(&next, s->id_prefix);
    } else {
        kl_key_next_prefix(&next);
    }
    kl_iter_advance(it, kl_key_view(&next));
    return true;
}

/* Moves forward to a key of the table whose user id starts with s->id_prefix. Sets *ret_found to whether one exists. */
static enum kl_rc seek_table(struct users_scan *s, struct kl_partitions *p, bool *ret_found, struct kl_err *err) {
    enum kl_rc rc;
    do {
        KL_TRY(count_step(s, err));
        rc = skip_other_users(s, p->it) ? KL_E_NOT_FOUND : kl_partitions_step(p, err);
    } while (rc == KL_E_NOT_FOUND);
    *ret_found = rc == KL_OK;
    return rc == KL_E_END ? KL_OK : rc;
}

/* Sets *ret to whether the query may need the user's rows, and the reader may act as that user. */
static enum kl_rc includes_user(struct users_scan *s, struct kl_slice id, bool *ret, struct kl_err *err) {
    const struct kl__users_reader *reader = &s->reader;
    const struct kl_range_values *users = &s->users;
    bool is_outside = users->n_in == 0 && ((!users->lo.null && kl_slice_cmp(id, kl_val_slice(&users->lo)) < 0) ||
                                              (!users->hi.null && kl_slice_cmp(id, kl_val_slice(&users->hi)) > 0));
    *ret = !is_outside && kl_acts_for_user(reader->acts_for, id);
    return *ret ? kl__account_is_included(&s->accounts, id, ret, err) : KL_OK;
}

/* Moves to the next partition that has hot or archived rows and is included. Returns KL_E_END if there is none. */
static enum kl_rc next_partition(struct users_scan *s, struct kl_err *err) {
    for (;;) {
        KL_TRY(count_step(s, err));
        if (s->rows.it == NULL) {
            KL_TRY(open_range(s, err));
        }
        if (s->phase == REMOTE_ROWS) {
            return KL_OK;
        }
        bool has_rows, has_segments, is_included;
        KL_TRY(seek_table(s, &s->rows, &has_rows, err));
        KL_TRY(seek_table(s, &s->segments, &has_segments, err));
        if (!has_rows && !has_segments) {
            close_range(s);
            continue;
        }

        const struct kl_slice hot = kl_key_view(&s->rows.prefix), archived = kl_key_view(&s->segments.prefix);
        const bool is_hot_first = has_rows && (!has_segments || kl_slice_cmp(hot, archived) <= 0);
        struct kl_scope *scope = &s->partition.scope;
        *scope = is_hot_first ? s->rows.scope : s->segments.scope;
        kl_key_partition(&s->prefix, scope, s->base.table->id);
        scope->user.ptr = s->prefix.data + SCOPE_HEAD_BYTES;
        KL_TRY(includes_user(s, scope->user, &is_included, err));
        if (is_included) {
            s->segment = (struct kl_segment){0};
            s->next_group = 0;
            s->phase = ARCHIVED_ROWS;
            return KL_OK;
        }
        kl_key_next_prefix(&s->prefix);
        kl_iter_advance(s->rows.it, kl_key_view(&s->prefix));
        kl_iter_advance(s->segments.it, kl_key_view(&s->prefix));
    }
}

/* ---- the rows of one partition ---- */

/* Reads the partition's next row group that may have matching rows. Returns KL_E_END after the last segment. */
static enum kl_rc next_block(struct users_scan *s, struct kl_err *err) {
    kl_block_release(s->block);
    s->block = NULL;
    while (s->next_group == s->segment.n_groups) {
        KL_TRY(check_prefix(s->segments.it, &s->prefix, err));
        kl_arena_reset(&s->record);
        KL_TRY(kl__segment_of(&s->partition, s->segments.it, &s->record, &s->segment, err));
        kl_iter_next(s->segments.it);
        s->next_group = kl__segment_may_match(&s->partition, &s->segment) ? 0 : s->segment.n_groups;
    }
    s->next_row = 0;
    return kl__segment_block(&s->partition, &s->segment, s->next_group++, &s->block, err);
}

/* Returns the partition's next archived row that has no delete marker, or KL_E_END. */
static enum kl_rc next_archived(struct users_scan *s, struct kl_slice *ret, int64_t *ret_seq, struct kl_err *err) {
    for (;;) {
        while (s->block == NULL || s->next_row == kl_block_rows(s->block)) {
            KL_TRY(next_block(s, err));
        }
        *ret = kl_block_row(s->block, s->next_row++, ret_seq);

        struct kl_key mark;
        kl_key_row(&mark, &s->partition.scope, s->base.table->id, *ret_seq);
        kl_iter_advance(s->marks, kl_key_view(&mark));
        enum kl_rc rc = check_prefix(s->marks, &mark, err);
        if (rc != KL_OK) {
            return rc == KL_E_END ? KL_OK : rc;
        }
        kl_iter_next(s->marks);
        KL_TRY(count_step(s, err));
    }
}

static enum kl_rc next_hot(struct users_scan *s, struct kl_slice *ret, int64_t *ret_seq, struct kl_err *err) {
    if (s->is_on_returned_row) {
        kl_iter_next(s->rows.it);
        s->is_on_returned_row = false;
    }
    KL_TRY(check_prefix(s->rows.it, &s->prefix, err));
    s->is_on_returned_row = true;
    *ret = kl_iter_value(s->rows.it);
    *ret_seq = kl_key_row_seq(kl_iter_key(s->rows.it));
    return KL_OK;
}

/* Returns the next encoded row or tombstone of any included user, or KL_E_END. */
static enum kl_rc next_encoded(struct users_scan *s, struct kl_slice *ret, int64_t *ret_seq, struct kl_err *err) {
    for (;;) {
        if (s->phase == BETWEEN_PARTITIONS) {
            KL_TRY(next_partition(s, err));
        }
        if (s->phase == ARCHIVED_ROWS) {
            enum kl_rc rc = next_archived(s, ret, ret_seq, err);
            if (rc != KL_E_END) {
                return rc;
            }
            struct kl_key first_hot;
            kl_key_row(&first_hot, &s->partition.scope, s->base.table->id, s->segment.last_seq + 1);
            kl_iter_advance(s->rows.it, kl_key_view(&first_hot));
            s->phase = HOT_ROWS;
        }
        enum kl_rc rc = s->phase == REMOTE_ROWS ? next_remote(s, ret, ret_seq, err) : next_hot(s, ret, ret_seq, err);
        if (rc != KL_E_END) {
            return rc;
        }
        s->phase = BETWEEN_PARTITIONS;
    }
}

/* ---- the source ---- */

static void fill_user(const struct users_scan *s, size_t from, size_t to, struct kl_val *row) {
    const int16_t *requested = s->slots + s->base.n_slots;
    for (size_t i = from; i < to; i++) {
        if (requested[i] == (int16_t)s->base.table->n_cols) {
            row[i] = kl_val_text(s->partition.scope.user);
        }
    }
}

static enum kl_rc users_next(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct users_scan *s = KL_CONTAINER_OF(source, struct users_scan, base.source);
    enum kl_rc rc;
    do {
        struct kl_slice bytes = KL_SLICE_NONE;
        int64_t seq = 0;
        KL_TRY(count_step(s, err));
        KL_TRY(next_encoded(s, &bytes, &seq, err));
        rc = kl__row_source_decode(&s->base, bytes, seq, false, row, err);
    } while (rc == KL_E_NOT_FOUND || rc == KL_E_ROW_FILTERED);
    fill_user(s, 0, source->n_first, row);
    return rc;
}

static enum kl_rc users_fill(struct kl_source *source, size_t from, size_t to, struct kl_val *row, struct kl_err *err) {
    KL_TRY(kl__row_source_fill(source, from, to, row, err));
    fill_user(KL_CONTAINER_OF(source, struct users_scan, base.source), from, to, row);
    return KL_OK;
}

static void users_close(struct kl_source *source) {
    struct users_scan *s = KL_CONTAINER_OF(source, struct users_scan, base.source);
    close_range(s);
    kl_block_release(s->block);
    kl__account_survey_deinit(&s->accounts);
    kl_arena_deinit(&s->record);
    kl_buf_deinit(&s->page);
    free(s);
}

/* Creates a scan of all users in the table `stored`. */
static struct users_scan *scan_new(
    struct kl_engine *e, const struct kl_scan *scan, struct kl_table *stored, const struct kl__users_reader *reader) {
    int16_t user_column = (int16_t)stored->n_cols;
    struct users_scan *s = kl_xcalloc(1, sizeof(*s) + 2 * scan->n_slots * sizeof(int16_t));
    kl__row_source_init(&s->base, scan, stored, s->slots);
    s->base.source.next = users_next;
    s->base.source.fill = users_fill;
    s->base.source.close = users_close;
    for (size_t i = 0; i < scan->n_slots; i++) {
        s->slots[scan->n_slots + i] = scan->slots[i];
        if (scan->slots[i] == user_column) {
            s->slots[i] = KL_COL_SEQ;
        }
    }

    s->rows.ids = s->segments.ids = &stored->id;
    s->rows.n_ids = s->segments.n_ids = 1;
    s->reader = *reader;
    s->id_prefix = kl_slice(reader->acts_for.ptr, 0);
    while (s->id_prefix.len < reader->acts_for.len && reader->acts_for.ptr[s->id_prefix.len] != '%') {
        s->id_prefix.len++;
    }
    s->accounts = (struct kl__account_survey){
        .store = e->options.store, .snap = scan->snap, .reader = &s->reader, .id_prefix = s->id_prefix};
    s->partition = (struct kl__partition){.engine = e,
        .thread = scan->thread,
        .table = stored,
        .snap = scan->snap,
        .until = scan->until,
        .scanned = scan->scanned,
        .reads_once = true};
    kl_arena_init(&s->record, RECORD_BYTES);
    s->users.lo = s->users.hi = kl_val_null(KL_T_TEXT);
    return s;
}

struct kl_source *kl__scan_users(struct kl_engine *e, const struct kl_scan *scan, const struct kl__users_reader *reader,
    const struct kl_access_path *path, struct kl_eval *ev) {
    struct kl_table *stored = scan->table->per_user;
    KL_ASSERT(stored != NULL && scan->snap != NULL && !scan->tombstones && kl_access_reads_all(path));
    struct users_scan *s = scan_new(e, scan, stored, reader);

    /* A range that cannot be evaluated is left out, because the statement applies its filter to every row anyway. */
    for (size_t i = 0; i < path->n_filter_ranges; i++) {
        struct kl_range_values *range = KL_ARENA_NEW(ev->arena, struct kl_range_values);
        if (range == NULL || kl_sql_eval_range(&path->filter_ranges[i], scan->table, ev, range, NULL) != KL_OK) {
            continue;
        }
        if (range->col == (int16_t)stored->n_cols) {
            s->users = *range;
        } else {
            range->next = s->partition.filter_ranges;
            s->partition.filter_ranges = range;
        }
    }
    return &s->base.source;
}

/* ---- pages for other nodes ---- */

/* A scan that produces pages. It outlives a request only if the page has ended inside a partition. */
struct cursor {
    struct cursor *next;
    struct kl_engine *engine;
    uint64_t id; /* changes with each page, so that a repeated request cannot skip one */
    int64_t parked_ms;
    struct kl_deadline until;
    struct kl_snapshot *snap;
    struct kl_cat *cat;
    struct users_scan *scan;
    struct kl_buf request;   /* the first request, from which the scan borrows its strings */
    struct kl_slice columns; /* bitmap of the requested columns */
    struct kl_val *vals;     /* one value for each column, or NULL if all columns are requested */
    struct kl_arena casts;
    struct kl_buf row;
};

/* The cursors of all engines that wait for their next request, newest first. The lock is a leaf lock. */
static pthread_mutex_t parked_lock = PTHREAD_MUTEX_INITIALIZER;
static struct cursor *parked;

static void cursor_free(struct cursor *c) {
    if (c->scan != NULL) {
        users_close(&c->scan->base.source);
    }
    kl_cat_release(c->cat);
    kl_snapshot_release(c->engine->options.store, c->snap);
    kl_buf_deinit(&c->request);
    kl_buf_deinit(&c->row);
    kl_arena_deinit(&c->casts);
    free(c->vals);
    free(c);
}

void kl__user_cursors_expire(struct kl_engine *e) {
    struct cursor *expired = NULL;
    size_t n = 0;
    pthread_mutex_lock(&parked_lock);
    for (struct cursor **link = &parked, *c; (c = *link) != NULL;) {
        if (c->engine == e && (++n > CURSORS_MAX || e->stopping || kl_clock_mono_ms() - c->parked_ms >= CURSOR_MS)) {
            *link = c->next;
            c->next = expired;
            expired = c;
        } else {
            link = &c->next;
        }
    }
    pthread_mutex_unlock(&parked_lock);
    for (struct cursor *next; expired != NULL; expired = next) {
        next = expired->next;
        cursor_free(expired);
    }
}

static void park(struct cursor *c) {
    struct kl_engine *e = c->engine;
    c->parked_ms = kl_clock_mono_ms();
    pthread_mutex_lock(&parked_lock);
    c->next = parked;
    parked = c;
    pthread_mutex_unlock(&parked_lock);
    kl__user_cursors_expire(e);
}

/* Removes a cursor from the list and returns it, or NULL. */
static struct cursor *unpark(const struct kl_engine *e, uint64_t id) {
    pthread_mutex_lock(&parked_lock);
    struct cursor **link = &parked, *c;
    while ((c = *link) != NULL && (c->engine != e || c->id != id)) {
        link = &c->next;
    }
    if (c != NULL) {
        *link = c->next;
    }
    pthread_mutex_unlock(&parked_lock);
    return c;
}

static bool is_requested(const struct cursor *c, size_t col) {
    return col / 8 < c->columns.len && (uint8_t)c->columns.ptr[col / 8] >> col % 8 & 1;
}

/* Returns a row in which the columns that were not requested are NULL. If that fails, returns the stored row, so that
 * the receiver reports the problem. The result is valid until the next call. */
static struct kl_slice project(struct cursor *c, struct kl_slice row, int64_t seq) {
    const struct kl_table *t = c->scan->base.table;
    struct kl_row_view view;
    if (c->vals == NULL || kl_table_open_row(t, row, seq, &view) != KL_OK) {
        return row;
    }

    kl_arena_reset(&c->casts);
    for (unsigned i = 0; i < t->n_cols; i++) {
        c->vals[i] = kl_val_null(t->cols[i].type.id);
        if (is_requested(c, i) && kl_table_get(t, &view, i, &c->casts, &c->vals[i]) != KL_OK) {
            return row;
        }
    }
    struct kl_row_head head = view.head;
    head.schema_version = t->layout->schema_version;
    kl_buf_clear(&c->row);
    return kl_row_encode(t->layout, &head, c->vals, &c->row, NULL) == KL_OK ? kl_buf_view(&c->row) : row;
}

/* Encodes rows until the page is full. Sets c->id to 0 unless the next page needs the cursor. */
static enum kl_rc put_page(struct cursor *c, struct kl_buf *out, struct kl_err *err) {
    struct users_scan *s = c->scan;
    struct kl_key partition = {.len = 0};
    struct kl_slice row = KL_SLICE_NONE;
    int64_t seq = 0;
    enum kl_rc rc = KL_OK;
    c->id = 0;
    while (c->id == 0 && (rc = next_encoded(s, &row, &seq, err)) == KL_OK) {
        KL_TRY(count_step(s, err));
        if (!kl_slice_eq(kl_key_view(&partition), kl_key_view(&s->prefix))) {
            if (out->len >= PAGE_BYTES) {
                break;
            }
            partition = s->prefix;
        }
        kl_buf_lstr(out, s->partition.scope.user);
        kl_buf_le64(out, (uint64_t)seq);
        kl_buf_lstr(out, project(c, row, seq));
        c->id = out->len >= PAGE_BYTES_MAX ? kl_random_u64() | 1 : 0;
    }

    kl_buf_lstr(out, KL_S(""));
    kl_buf_lstr(out, rc == KL_OK ? kl_key_view(&s->prefix) : KL_S(""));
    kl_buf_le64(out, c->id);
    kl_buf_le16(out, kl__own_group(c->engine));
    KL_TRY_ALLOC(!out->failed, err);
    return rc == KL_E_END ? KL_OK : rc;
}

/* Opens the scan that c->request describes, at a new snapshot. */
static enum kl_rc open_cursor(struct cursor *c, struct kl_err *err) {
    struct kl_engine *e = c->engine;
    struct kl_reader in;
    kl_reader_init(&in, kl_buf_view(&c->request));
    uint64_t position = kl_read_le64(&in);
    uint32_t table = kl_read_le32(&in), version = kl_read_le32(&in);
    struct kl__users_reader reader = {.account = kl_read_lstr(&in)};
    reader.role = (enum kl_role)kl_read_u8(&in);
    reader.acts_for = kl_read_lstr(&in);
    struct kl_scope scope = {.shard = kl_read_le16(&in), .kind = KL_SCOPE_USER};
    scope.user = kl_read_lstr(&in);
    const struct kl_slice first = kl_read_lstr(&in);
    c->columns = kl_read_lstr(&in);
    struct kl_key from = {.len = 0};
    in.failed |= reader.role > KL_ROLE_SYSTEM || scope.user.len > KL_USER_ID_MAX || first.len > sizeof(from.data);
    KL_TRY(kl__check_read(&in, err));
    kl_key_append(&from, first);
    KL_TRY(kl__wait_until_current(e, true, err));
    KL_TRY(kl__wait_for_feed(e, position, err));

    c->snap = kl_snapshot_take(e->options.store);
    c->cat = kl_catalog_acquire(e->options.catalog);
    struct kl_table *t = kl_cat_table_by_id(c->cat, table);
    if (t == NULL || t->type != KL_TABLE_USER || t->version != version) {
        return kl_fail(err, KL_E_CONFLICT, "a table was altered during the query; try again");
    }
    for (size_t i = 0; i < t->n_cols && c->vals == NULL; i++) {
        c->vals = is_requested(c, i) ? NULL : kl_xcalloc(t->n_cols, sizeof(*c->vals));
    }

    c->scan = scan_new(e,
        &(struct kl_scan){.thread = KL_THREAD_BACKGROUND, .snap = c->snap, .until = &c->until, .bypass_policies = true},
        t, &reader);
    c->scan->has_one_range = true;
    kl__account_survey_deinit(&c->scan->accounts); /* a page would end before the survey */
    KL_TRY(open_local_range(c->scan, &scope, err));
    kl_iter_advance(c->scan->rows.it, kl_key_view(&from));
    kl_iter_advance(c->scan->segments.it, kl_key_view(&from));
    return KL_OK;
}

/* Handles the request "user-rows" on the leader. */
static enum kl_rc serve_page(
    void *ctx, uint16_t node, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    struct kl_engine *e = ctx;
    struct kl_reader in;
    kl_reader_init(&in, request);
    uint64_t id = kl_read_le64(&in);
    KL_TRY(kl__check_read(&in, err));

    struct cursor *c = id != 0 ? unpark(e, id) : kl_xcalloc(1, sizeof(*c));
    if (c == NULL && e->follows) {
        return kl__fail_not_leader(e, err);
    }
    if (c == NULL) {
        return kl_fail(err, KL_E_CONFLICT, "group %u has lost the snapshot of the query; try again", kl__own_group(e));
    }
    enum kl_rc rc = KL_OK;
    if (id == 0) {
        c->engine = e;
        kl_arena_init(&c->casts, 0);
        kl_buf_slice(&c->request, kl_slice_from(request, sizeof(id)));
        rc = open_cursor(c, err);
    }

    if (rc == KL_OK) {
        c->until =
            (struct kl_deadline){kl_clock_mono_ns() + e->replication.peer_pools->leader_ms * 1000000, &e->stopping};
        rc = put_page(c, response, err);
    }
    if (rc == KL_OK && c->id != 0) {
        park(c);
    } else {
        cursor_free(c);
    }
    return rc;
}

const struct kl_peer_source kl__user_rows_service = {.kind = "user-rows", .handle = serve_page};
