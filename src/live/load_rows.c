/* What a load reads, phase by phase, in the query pool.
 *
 *     PREPARE --> ROWS     full load: acknowledgement, then every matching row in batches
 *             --> MIXED    resume: rows since `from` in batches, and what else the client must learn as changes
 *             --> CHANGES  catch-up: everything since the cursor as changes
 *                     --> DONE
 *
 * Order. A client resumes from the highest _seq that it has seen, and it may break off anywhere. So whatever has a
 * lower _seq than a message is sent before that message. In a resume, changes wait until the batch with the rows before
 * them is out, and go out before the next row does. Mostly all changes are newer than every row and follow the last
 * batch.
 *
 * What a client can know. At `from` it knows versions with _seq <= from. When the newest version of a row is later:
 *
 *   - If origin_seq > from, the row is new to the client. If its key was used before, the tombstone of the earlier row
 *     has a lower _seq and comes first.
 *   - If the query's rows do not hold the whole primary key, the client finds the row by the version that it has. That
 *     is prev_seq, if prev_seq <= from. With more versions in between it is not known, so the client gets all rows.
 *
 * Resync. The client gets an acknowledgement with "resync": true and all rows when its changes cannot be told:
 * tombstones that old are gone, the table was altered while it was away, the case above, or a STREAM table, which keeps
 * no trace of expired rows.
 *
 * A STREAM partition has no snapshot. Its rows up to the boundary _seq are read, and a row that expires meanwhile is
 * told of by its deletion. */
#include "live/internal.h"

#define BATCH_ROWS_MAX 100000
#define PENDING_MAX 256    /* changes that wait for the batch before them */
#define FIRST_BATCH_MS 500 /* then the first batch goes out with what there is */

/* ---- reading rows ---- */

/* A scan that decodes only what the query needs, into a value for each column of the table. */
struct reader {
    struct kl_source *source;
    struct kl_val *slots, *vals;
    int16_t *cols; /* of each slot; the first four are system columns */
    size_t n;
    struct kl_arena_mark mark;
    struct kl_live__row row;
    int64_t origin;
    struct kl_range_values range;
};

static void add_column(struct reader *r, bool *added, int col) {
    if (col >= 0 && !added[col]) {
        added[col] = true;
        r->cols[r->n++] = (int16_t)col;
    }
}

static enum kl_rc open_reader(struct kl_live__load *ld, struct reader *r, bool tombstones, bool newest_first) {
    const struct kl_live__query *q = ld->group->query;
    const struct kl_plan_live *p = q->plan->live;
    struct kl_table *t = q->plan->table;
    kl_arena_reset(&ld->arena);
    *r = (struct reader){.cols = KL_ARENA_ARRAY(&ld->arena, int16_t, t->n_cols + 4),
        .slots = KL_ARENA_ARRAY(&ld->arena, struct kl_val, t->n_cols + 4),
        .vals = KL_ARENA_ARRAY(&ld->arena, struct kl_val, t->n_cols + 1)};
    bool *added = KL_ARENA_ARRAY(&ld->arena, bool, t->n_cols + 1);
    KL_ASSERT(r->cols != NULL && r->slots != NULL && r->vals != NULL && added != NULL); /* a few KB of 256 MB */
    r->cols[0] = KL_COL_SEQ;
    r->cols[1] = KL_COL_DELETED;
    r->cols[2] = KL_COL_ORIGIN;
    r->cols[3] = KL_COL_PREV;
    r->n = 4;
    for (size_t i = 0; i < p->n_slots; i++) {
        add_column(r, added, p->slots[i]);
    }
    for (size_t i = 0; i < p->n_cols; i++) {
        add_column(r, added, p->cols[i]);
    }
    for (size_t i = 0; i < t->n_pk; i++) {
        add_column(r, added, t->pk[i]);
    }
    struct kl_scan scan = {.table = t,
        .sees_all = true,
        .user = kl_live__query_user(q),
        .snap = ld->snap,
        .slots = r->cols,
        .n_slots = r->n,
        .after_seq = ld->cursor,
        .upto_seq = ld->upto,
        .newest_first = newest_first,
        .tombstones = tombstones,
        .arena = &ld->arena};
    if (!tombstones) { /* only matching rows are wanted */
        kl_live__query_scan_range(q, &ld->arena, &r->range);
        scan.filter_ranges = &r->range;
    }
    KL_TRY(kl_engine_scan(ld->live->engine, &scan, &r->source, &ld->err));
    r->mark = kl_arena_mark(&ld->arena);
    return KL_OK;
}

static enum kl_rc next_row(struct kl_live__load *ld, struct reader *r) {
    kl_arena_rewind(&ld->arena, r->mark);
    KL_TRY(r->source->next(r->source, r->slots, &ld->err));
    for (size_t i = 4; i < r->n; i++) {
        r->vals[r->cols[i]] = r->slots[i];
    }
    r->row = (struct kl_live__row){
        .vals = r->vals, .seq = r->slots[0].i, .deleted = r->slots[1].b, .prev_seq = r->slots[3].i};
    r->origin = r->slots[2].i;
    KL_ASSERT(r->row.seq > ld->cursor && r->row.seq <= ld->upto);
    return KL_OK;
}

static void close_reader(struct reader *r) {
    if (r->source != NULL) {
        r->source->close(r->source);
        r->source = NULL;
    }
}

static enum kl_rc test_row(struct kl_live__load *ld, const struct reader *r, bool *ret) {
    return kl_live__query_test(ld->group->query, &r->row, &ld->arena, ret, &ld->err);
}

/* ---- writing messages ---- */

/* Adds the message in ld->text to a list of frames. */
static enum kl_rc add_message(struct kl_live__load *ld, struct kl_live__frames *to, bool answer) {
    struct kl_frame *f = ld->rows.failed || ld->event.failed ? NULL : kl_live__frame_of(&ld->text);
    if (f == NULL) {
        return kl_fail(&ld->err, KL_E_TOO_LARGE, "a row is too large for one message");
    }
    kl_live__frames_add(to, f, answer);
    return KL_OK;
}

static enum kl_rc add_ack(struct kl_live__load *ld, bool has_more, int64_t last_seq) {
    const struct kl_plan_live *p = ld->group->query->plan->live;
    struct kl_live__ack ack = {.cols = p->desc,
        .n_cols = p->n_cols,
        .plan = ld->group->query->plan,
        .loading = has_more,
        .resync = ld->resync,
        .last_seq = last_seq};
    kl_buf_clear(&ld->text);
    kl_live__encode_ack(&ld->text, kl_live__sub_id(ld->sub), &ack);
    ld->acked = true;
    return add_message(ld, &ld->page, true);
}

/* The acknowledgement says what the first batch says, and goes out before it. Only its last_seq_id differs when rows
 * follow: a client may resume from that, and knows no more yet than it did before. */
static enum kl_rc add_batch(struct kl_live__load *ld, bool has_more, int64_t last_seq) {
    if (!ld->acked) {
        KL_TRY(add_ack(ld, has_more, ld->rows.len > 0 ? ld->from : last_seq));
    }
    struct kl_live__batch b = {ld->batch_num++, has_more, last_seq};
    kl_buf_clear(&ld->text);
    kl_live__encode_batch(&ld->text, kl_live__sub_id(ld->sub), kl_buf_view(&ld->rows), &b);
    KL_TRY(add_message(ld, &ld->page, false));
    kl_buf_clear(&ld->rows);
    return KL_OK;
}

/* n: rows that the batch has already. */
static void add_row(struct kl_live__load *ld, const struct kl_live__row *row, size_t n) {
    kl_buf_puts(&ld->rows, n > 0 ? "," : "");
    kl_live__encode_row(&ld->rows, ld->group->query->plan, row);
    ld->n_rows++;
}

/* The batch goes out now, although it is not full: a client does not wait for its acknowledgement until rows that are
 * hard to find are found, nor is a snapshot kept for them. At least one row after `began` has been read. */
static bool is_due(const struct kl_live__load *ld, int64_t began) {
    return ld->cursor > began && kl_clock_mono_ms() >= (ld->acked ? ld->snap_due_ms : ld->first_due_ms);
}

/* ---- PREPARE ---- */

/* Whether there is a row of which the newest version does not tell which one the client has. */
static enum kl_rc has_open_chain(struct kl_live__load *ld, bool *ret) {
    struct reader r;
    *ret = false;
    enum kl_rc rc = open_reader(ld, &r, true, false);
    while (rc == KL_OK && !*ret) {
        rc = next_row(ld, &r);
        *ret = rc == KL_OK && r.origin <= ld->maybe_from && r.row.prev_seq > ld->from;
    }
    close_reader(&r);
    return rc == KL_E_END ? KL_OK : rc;
}

/* ALTER TABLE changes values of rows and leaves their _seq as it is. A table with a new name may be another table. */
static bool altered_since(const struct kl_table *t, int64_t from) {
    int64_t newest_us = t->created_us;
    for (size_t i = 1; i < t->n_versions; i++) {
        newest_us = KL_MAX(newest_us, t->versions[i].created_us);
    }
    return newest_us / 1000 >= kl_snowflake_ms(from);
}

static enum kl_rc needs_resync(struct kl_live__load *ld, bool *ret) {
    struct kl_table *t = ld->group->query->plan->table;
    struct kl_slice user = kl_live__query_user(ld->group->query);
    *ret = true;
    /* A cursor above the boundary comes from another history of this data, such as a backup. */
    if (t->type == KL_TABLE_STREAM || ld->from > ld->upto ||
        (ld->mode == KL_LIVE__LOAD_RESUME && altered_since(t, ld->from)) ||
        ld->from < kl_engine_gc_horizon(ld->live->engine, t, user)) {
        return KL_OK;
    }
    *ret = false;
    return ld->group->query->plan->live->keyed ? KL_OK : has_open_chain(ld, ret);
}

/* Moves the cursor so that `last_rows` matching rows follow it. */
static enum kl_rc find_last_rows(struct kl_live__load *ld) {
    struct reader r;
    int64_t left = ld->last_rows;
    enum kl_rc rc = KL_OK;
    if (left == 0) {
        ld->cursor = ld->upto;
        return KL_OK;
    }
    rc = open_reader(ld, &r, false, true);
    while (rc == KL_OK && left > 0) {
        bool match = false;
        rc = next_row(ld, &r);
        if (rc == KL_OK) {
            rc = test_row(ld, &r, &match);
        }
        if (rc == KL_OK && match && --left == 0) {
            ld->cursor = r.row.seq - 1;
        }
    }
    close_reader(&r);
    return rc == KL_E_END ? KL_OK : rc;
}

static enum kl_rc prepare_load(struct kl_live__load *ld) {
    ld->cursor = ld->from;
    if (!ld->resync && ld->mode != KL_LIVE__LOAD_FULL) {
        KL_TRY(needs_resync(ld, &ld->resync));
    }
    if (ld->resync) {
        ld->mode = KL_LIVE__LOAD_FULL;
        ld->cursor = ld->from = ld->maybe_from = 0;
        ld->batch_num = 0;
    }
    if (ld->mode == KL_LIVE__LOAD_FULL && !ld->resync && !ld->continues && ld->last_rows >= 0) {
        KL_TRY(find_last_rows(ld));
    }
    bool catch_up = ld->mode == KL_LIVE__LOAD_CATCH_UP;
    if (catch_up && ld->new_columns) {
        KL_TRY(add_ack(ld, false, ld->from));
    }
    ld->acked = catch_up || (ld->continues && !ld->resync); /* else the first batch brings it */
    ld->first_due_ms = kl_clock_mono_ms() + FIRST_BATCH_MS;
    ld->snap_due_ms = ld->snap != NULL ? kl_clock_mono_ms() + ld->live->o.max_snapshot_ms : INT64_MAX;
    ld->phase = catch_up ? KL_LIVE__CHANGES : ld->mode == KL_LIVE__LOAD_RESUME ? KL_LIVE__MIXED : KL_LIVE__ROWS;
    return KL_OK;
}

/* ---- ROWS ---- */

static enum kl_rc read_rows(struct kl_live__load *ld, struct reader *r) {
    int64_t most = KL_MIN(ld->batch_size, BATCH_ROWS_MAX), n = 0, last = ld->cursor, began = last;
    kl_buf_clear(&ld->rows);
    for (;;) {
        bool match;
        enum kl_rc rc = next_row(ld, r);
        if (rc == KL_E_END) {
            break;
        }
        KL_TRY(rc);
        KL_TRY(test_row(ld, r, &match));
        bool full = match && (n >= most || ld->rows.len >= KL_LIVE__BATCH_BYTES);
        if (full || is_due(ld, began)) {
            KL_TRY(n > 0 || !ld->acked ? add_batch(ld, true, last) : KL_OK);
            n = 0;
            if (kl_live__load_page_full(ld)) {
                return KL_OK; /* the next step begins after the cursor and reads this row again */
            }
        }
        if (match) {
            add_row(ld, &r->row, n++);
            last = r->row.seq;
        }
        ld->cursor = r->row.seq;
    }
    KL_TRY(add_batch(ld, false, ld->upto));
    ld->phase = KL_LIVE__DONE;
    return KL_OK;
}

/* ---- CHANGES ---- */

enum change { NOTHING, INSERT, UPDATE, DELETE_ROW, DELETE_KEY };

/* Of a row that was deleted while nobody listened, and that compaction has dropped since, only the key is left. */
static enum change deletion(const struct reader *r) { return r->origin > 0 ? DELETE_ROW : DELETE_KEY; }

/* What a version means to a client that resumes, unless it comes as a row of a batch. */
static enum change resumed_change(const struct kl_live__load *ld, const struct reader *r, bool match) {
    if (r->origin > ld->maybe_from) {
        return NOTHING;
    }
    return r->row.deleted ? deletion(r) : match ? UPDATE : DELETE_KEY;
}

static enum change caught_up_change(const struct kl_live__load *ld, const struct reader *r, bool match) {
    bool known = r->origin <= ld->from;
    if (r->row.deleted) {
        return known ? deletion(r) : NOTHING;
    }
    return match ? (known ? UPDATE : INSERT) : known ? DELETE_KEY : NOTHING;
}

static enum kl_rc add_change(
    struct kl_live__load *ld, struct kl_live__frames *to, const struct reader *r, enum change change) {
    struct kl_live__row old = {.seq = r->row.prev_seq};
    const struct kl_plan *p = ld->group->query->plan;
    kl_buf_clear(&ld->event);
    switch (change) {
    case NOTHING:
        return KL_OK;
    case INSERT:
        kl_live__encode_insert(&ld->event, p, &r->row);
        break;
    case UPDATE:
        kl_live__encode_update(&ld->event, p, &r->row, &old);
        break;
    case DELETE_ROW:
    case DELETE_KEY:
        kl_live__encode_delete(&ld->event, p, &r->row, change == DELETE_KEY);
        break;
    }
    kl_buf_clear(&ld->text);
    kl_live__encode_change(&ld->text, kl_live__sub_id(ld->sub), kl_buf_view(&ld->event), false);
    return add_message(ld, to, false);
}

static enum kl_rc read_changes(struct kl_live__load *ld, struct reader *r) {
    for (;;) {
        bool match = false;
        enum kl_rc rc = next_row(ld, r);
        if (rc == KL_E_END) {
            ld->phase = KL_LIVE__DONE;
            return KL_OK;
        }
        KL_TRY(rc);
        if (!r->row.deleted) {
            KL_TRY(test_row(ld, r, &match));
        }
        KL_TRY(add_change(ld, &ld->page, r, caught_up_change(ld, r, match)));
        ld->cursor = r->row.seq;
        if (kl_live__load_page_full(ld)) {
            return KL_OK;
        }
    }
}

/* ---- MIXED ---- */

/* The row replaces one that the client may have, in a query without the whole key: it has to come as an update. */
static bool replaces_known(const struct kl_live__load *ld, const struct reader *r) {
    return !ld->group->query->plan->live->keyed && r->origin <= ld->maybe_from;
}

/* Adds what has been read so far: the batch, if it has rows, then the changes that are newer. */
static enum kl_rc add_mixed(struct kl_live__load *ld, size_t n_rows, int64_t last_row) {
    if (n_rows > 0 || !ld->acked) {
        KL_TRY(add_batch(ld, true, last_row));
    }
    for (size_t i = 0; i < ld->pending.n; i++) {
        kl_live__frames_add(&ld->page, ld->pending.at[i].frame, false);
    }
    ld->pending.n = ld->pending.bytes = 0;
    return KL_OK;
}

static enum kl_rc finish_mixed(struct kl_live__load *ld, int64_t last_row) {
    KL_TRY(add_batch(ld, false, ld->pending.n == 0 ? ld->upto : last_row));
    ld->phase = KL_LIVE__DONE;
    return add_mixed(ld, 0, 0);
}

static enum kl_rc read_mixed(struct kl_live__load *ld, struct reader *r) {
    size_t most = (size_t)KL_MIN(ld->batch_size, BATCH_ROWS_MAX), n = 0;
    int64_t last_row = ld->cursor, began = last_row;
    kl_buf_clear(&ld->rows);
    for (;;) {
        bool match = false;
        enum kl_rc rc = next_row(ld, r);
        if (rc == KL_E_END) {
            return finish_mixed(ld, last_row);
        }
        KL_TRY(rc);
        if (!r->row.deleted) {
            KL_TRY(test_row(ld, r, &match));
        }
        bool row = match && !replaces_known(ld, r);
        bool full =
            row ? ld->pending.n > 0 || n >= most || ld->rows.len >= KL_LIVE__BATCH_BYTES : ld->pending.n == PENDING_MAX;
        if (full || is_due(ld, began)) {
            KL_TRY(add_mixed(ld, n, last_row));
            n = 0;
            if (kl_live__load_page_full(ld)) {
                return KL_OK; /* the next step begins after the cursor and reads this row again */
            }
        }
        if (row) {
            add_row(ld, &r->row, n++);
            last_row = r->row.seq;
        } else {
            KL_TRY(add_change(ld, &ld->pending, r, resumed_change(ld, r, match)));
        }
        ld->cursor = r->row.seq;
    }
}

enum kl_rc kl_live__load_read(struct kl_live__load *ld) {
    struct reader r;
    if (ld->phase == KL_LIVE__PREPARE) {
        return prepare_load(ld);
    }
    enum kl_rc rc = open_reader(ld, &r, ld->phase != KL_LIVE__ROWS, false);
    if (rc == KL_OK) {
        rc = ld->phase == KL_LIVE__ROWS    ? read_rows(ld, &r)
             : ld->phase == KL_LIVE__MIXED ? read_mixed(ld, &r)
                                           : read_changes(ld, &r);
    }
    close_reader(&r);
    return rc;
}
