/* What a load reads, phase by phase, in the query pool.
 *
 *     PREPARE --> ROWS     full load: acknowledgement, then every matching row in batches
 *             --> MIXED    resume: rows since `from` in batches, and what else the client must learn as changes
 *             --> CHANGES  catch-up: everything since the cursor as changes; load_sets.c may come before it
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
 * no trace of expired rows. Policies have reasons of their own: load_sets.c.
 *
 * A STREAM partition has no snapshot. Its rows up to the boundary _seq are read, and a row that expires meanwhile is
 * told of by its deletion. */
#include "live/reader.h"

#define BATCH_ROWS_MAX 100000
#define PENDING_MAX 256    /* changes that wait for the batch before them */
#define FIRST_BATCH_MS 500 /* then the first batch goes out with what there is */

static struct kl_live__read rows_after_cursor(const struct kl_live__load *ld, bool tombstones) {
    return (struct kl_live__read){.after = ld->cursor, .upto = ld->upto, .tombstones = tombstones, .sets = ld->sets};
}

/* ---- writing messages ---- */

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
    return kl_live__load_add_message(ld, &ld->page, true);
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
    KL_TRY(kl_live__load_add_message(ld, &ld->page, false));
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
    struct kl_live__reader r;
    struct kl_live__read read = rows_after_cursor(ld, true);
    read.sees_all = kl_live__load_sets_differ(ld); /* either of them may show the row */
    *ret = false;
    enum kl_rc rc = kl_live__reader_open(ld, &r, read);
    while (rc == KL_OK && !*ret) {
        rc = kl_live__reader_next(ld, &r);
        *ret = rc == KL_OK && r.origin <= ld->maybe_from && r.row.prev_seq > ld->from;
    }
    kl_live__reader_close(&r);
    return rc == KL_E_END ? KL_OK : rc;
}

static enum kl_rc needs_resync(struct kl_live__load *ld, bool *ret) {
    struct kl_table *t = ld->group->query->plan->table;
    struct kl_slice user = kl_live__query_user(ld->group->query);
    *ret = true;
    /* A cursor above the boundary comes from another history of this data, such as a backup. The claims with which a
     * client got its rows on an earlier connection are not known. */
    if (t->type == KL_TABLE_STREAM || ld->from > ld->upto ||
        (ld->mode == KL_LIVE__LOAD_RESUME && ld->group->query->plan->uses & KL_USES_CLAIMS) ||
        (ld->mode == KL_LIVE__LOAD_RESUME && kl_live__altered_since(t, ld->from)) ||
        ld->from < kl_engine_gc_horizon(ld->live->engine, t, user)) {
        return KL_OK;
    }
    *ret = false;
    KL_TRY(ld->group->query->plan->guard != NULL ? kl_live__policies_need_resync(ld, ret) : KL_OK);
    return *ret || ld->group->query->plan->live->keyed ? KL_OK : has_open_chain(ld, ret);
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
        KL_TRY(kl_live__find_last_rows(ld, &ld->cursor));
    }
    bool catch_up = ld->mode == KL_LIVE__LOAD_CATCH_UP;
    if (catch_up && ld->new_columns) {
        KL_TRY(add_ack(ld, false, ld->from));
    }
    ld->acked = catch_up || (ld->continues && !ld->resync); /* else the first batch brings it */
    ld->first_due_ms = kl_clock_mono_ms() + FIRST_BATCH_MS;
    ld->snap_due_ms = ld->snap != NULL ? kl_clock_mono_ms() + ld->live->o.max_snapshot_ms : INT64_MAX;
    ld->phase = catch_up ? KL_LIVE__CHANGES : ld->mode == KL_LIVE__LOAD_RESUME ? KL_LIVE__MIXED : KL_LIVE__ROWS;
    if (catch_up && kl_live__load_sets_differ(ld)) {
        ld->phase = KL_LIVE__LEFT_CHANGED;
    }
    return KL_OK;
}

/* ---- ROWS ---- */

static enum kl_rc read_rows(struct kl_live__load *ld, struct kl_live__reader *r) {
    int64_t most = KL_MIN(ld->batch_size, BATCH_ROWS_MAX), n = 0, last = ld->cursor, began = last;
    kl_buf_clear(&ld->rows);
    for (;;) {
        bool match;
        enum kl_rc rc = kl_live__reader_next(ld, r);
        if (rc == KL_E_END) {
            break;
        }
        KL_TRY(rc);
        KL_TRY(kl_live__reader_test(ld, r, &match));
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

/* Of a row that was deleted while nobody listened, and that compaction has dropped since, only the key is left. Whom
 * policies bind is never told more: a cursor can be made up, to read what others have deleted. */
static enum kl_live__change deletion(const struct kl_live__load *ld, const struct kl_live__reader *r) {
    return r->origin > 0 && ld->group->query->plan->guard == NULL ? KL_LIVE__DELETE_ROW : KL_LIVE__DELETE_KEY;
}

/* What a version means to a client that resumes, unless it comes as a row of a batch. */
static enum kl_live__change resumed_change(
    const struct kl_live__load *ld, const struct kl_live__reader *r, bool match) {
    if (r->origin > ld->maybe_from) {
        return KL_LIVE__NOTHING;
    }
    return r->row.deleted ? deletion(ld, r) : match ? KL_LIVE__UPDATE : KL_LIVE__DELETE_KEY;
}

/* known: the client may have an earlier version of the row. */
static enum kl_live__change caught_up_change(
    const struct kl_live__load *ld, const struct kl_live__reader *r, bool match, bool known) {
    if (r->row.deleted) {
        return known ? deletion(ld, r) : KL_LIVE__NOTHING;
    }
    return match ? (known ? KL_LIVE__UPDATE : KL_LIVE__INSERT) : known ? KL_LIVE__DELETE_KEY : KL_LIVE__NOTHING;
}

static enum kl_rc read_changes(struct kl_live__load *ld, struct kl_live__reader *r) {
    for (;;) {
        bool match = false;
        enum kl_rc rc = kl_live__reader_next(ld, r);
        if (rc == KL_E_END) {
            ld->phase = KL_LIVE__DONE;
            return KL_OK;
        }
        KL_TRY(rc);
        if (!r->row.deleted) {
            KL_TRY(kl_live__reader_test(ld, r, &match));
        }
        bool known = r->origin <= ld->from;
        if (known) {
            KL_TRY(kl_live__load_was_shown(ld, &r->row, &known));
        }
        KL_TRY(kl_live__load_add_change(ld, &ld->page, &r->row, caught_up_change(ld, r, match, known)));
        ld->cursor = r->row.seq;
        if (kl_live__load_page_full(ld)) {
            return KL_OK;
        }
    }
}

/* ---- MIXED ---- */

/* The row replaces one that the client may have, in a query without the whole key: it has to come as an update. */
static bool replaces_known(const struct kl_live__load *ld, const struct kl_live__reader *r) {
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

static enum kl_rc read_mixed(struct kl_live__load *ld, struct kl_live__reader *r) {
    size_t most = (size_t)KL_MIN(ld->batch_size, BATCH_ROWS_MAX), n = 0;
    int64_t last_row = ld->cursor, began = last_row;
    kl_buf_clear(&ld->rows);
    for (;;) {
        bool match = false;
        enum kl_rc rc = kl_live__reader_next(ld, r);
        if (rc == KL_E_END) {
            return finish_mixed(ld, last_row);
        }
        KL_TRY(rc);
        if (!r->row.deleted) {
            KL_TRY(kl_live__reader_test(ld, r, &match));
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
            KL_TRY(kl_live__load_add_change(ld, &ld->pending, &r->row, resumed_change(ld, r, match)));
        }
        ld->cursor = r->row.seq;
    }
}

enum kl_rc kl_live__load_read(struct kl_live__load *ld) {
    struct kl_live__reader r;
    if (ld->phase == KL_LIVE__PREPARE) {
        return prepare_load(ld);
    }
    if (kl_live__load_tells_sets(ld)) {
        return kl_live__load_sets(ld);
    }
    enum kl_rc rc = kl_live__reader_open(ld, &r, rows_after_cursor(ld, ld->phase != KL_LIVE__ROWS));
    if (rc == KL_OK) {
        rc = ld->phase == KL_LIVE__ROWS    ? read_rows(ld, &r)
             : ld->phase == KL_LIVE__MIXED ? read_mixed(ld, &r)
                                           : read_changes(ld, &r);
    }
    kl_live__reader_close(&r);
    return rc;
}
