/* Implements DECLARE, FETCH, MOVE and CLOSE. A cursor is a portal whose query is executed at DECLARE, so FETCH works on
 * any portal, and Describe and Execute work on any cursor.
 *
 * Rows are stored in the text format, and FETCH converts them to the format that the client requests. Positions are as
 * in PostgreSQL: 0 is before the first row, and n + 1 is after the last of n rows. */
#include "pgwire/internal.h"

#include <stdio.h>

#define STEP_ROWS 1024 /* number of rows that the event loop copies in one step */
#define POOL_STEPS 16  /* number of such steps that another thread performs at once */

/* ---- DECLARE ---- */

struct declaration {
    struct kl_slice name, query;
    bool binary, no_scroll, with_hold;
};

/* Returns true if the outermost query at the parser's position has a clause such as FOR UPDATE. */
static bool has_locking_clause(struct kl_pgwire__parser w) {
    int depth = 0;
    while (kl_pgwire__accept_char(&w, '(')) { /* the whole query may be in parentheses */
    }
    while (w.tok.kind != KL_TOK_END) {
        if (depth == 0 && (kl_pgwire__accept_words(&w, "for update") || kl_pgwire__accept_words(&w, "for share") ||
                              kl_pgwire__accept_words(&w, "for no key") || kl_pgwire__accept_words(&w, "for key"))) {
            return true;
        }
        depth += (w.tok.punct == '(') - (w.tok.punct == ')' && depth > 0);
        kl_pgwire__advance(&w);
    }
    return false;
}

/* Parses the name, options and query of a DECLARE statement. */
static enum kl_rc parse_declare(struct kl_pgwire__parser *w, struct kl_arena *arena, struct declaration *ret) {
    bool scroll = false, is_insensitive = false;
    *ret = (struct declaration){0};
    KL_TRY(kl_pgwire__parse_name(w, arena, &ret->name));
    while (!kl_pgwire__accept_words(w, "cursor")) {
        if (kl_pgwire__accept_words(w, "binary")) {
            ret->binary = true;
        } else if (kl_pgwire__accept_words(w, "no scroll")) {
            ret->no_scroll = true;
        } else if (kl_pgwire__accept_words(w, "scroll")) {
            scroll = true;
        } else if (kl_pgwire__accept_words(w, "insensitive")) {
            is_insensitive = true;
        } else if (!kl_pgwire__accept_words(w, "asensitive")) {
            return kl_pgwire__syntax_error(w);
        }
    }
    ret->with_hold = !kl_pgwire__accept_words(w, "without hold") && kl_pgwire__accept_words(w, "with hold");
    if (!kl_pgwire__accept_words(w, "for") || !kl_pgwire__is_query(w)) {
        return kl_pgwire__syntax_error(w);
    }
    if ((ret->with_hold || scroll || is_insensitive) && has_locking_clause(*w)) {
        return ret->with_hold || scroll
                   ? kl_pgwire__fail(w->session, "0A000", "a cursor with SCROLL or WITH HOLD cannot lock rows")
                   : kl_pgwire__fail(w->session, "42P11", "an INSENSITIVE cursor cannot lock rows");
    }
    ret->query = kl_pgwire__rest(w);
    return scroll && ret->no_scroll ? kl_pgwire__fail(w->session, "42P11", "cannot specify both SCROLL and NO SCROLL")
                                    : KL_OK;
}

enum kl_rc kl_pgwire__query_of_declare(struct kl_pgwire__parser *w, struct kl_arena *arena, struct kl_slice *ret) {
    struct declaration d;
    KL_TRY(parse_declare(w, arena, &d));
    *ret = d.query;
    return KL_OK;
}

/* Runs after the cursor's query has completed. Drops the cursor's references to the text and parameters of the DECLARE
 * portal, and closes the cursor if the query failed. */
static void on_declared(struct kl_pgwire *s) {
    struct kl_pgwire__portal *cursor = s->portal->state;
    cursor->text.sql = cursor->name;
    cursor->params = NULL;
    cursor->n_params = 0;
    if (s->rc == KL_OK && !cursor->result.has_rows) {
        kl_pgwire__fail(s, "0A000", "DECLARE CURSOR must not contain data-modifying statements");
    }
    if (s->rc != KL_OK) {
        kl_pgwire__portal_close(s, cursor->name);
    }
}

void kl_pgwire__run_declare(struct kl_pgwire__parser *w, struct kl_pgwire__portal *p) {
    struct kl_pgwire *s = w->session;
    struct declaration d;
    bool is_multi_statement = p->statement == NULL && s->query.n > 1;
    if (parse_declare(w, &p->arena, &d) != KL_OK) {
        return;
    }
    if (!d.with_hold && s->transaction.block == KL_PGWIRE__IDLE && !is_multi_statement) {
        kl_pgwire__fail(s, "25P01", "DECLARE CURSOR can only be used in transaction blocks");
        return;
    }
    struct kl_pgwire__portal *cursor = p->state = kl_pgwire__portal_open(s, d.name);
    if (cursor != NULL) {
        cursor->text.sql = d.query;
        cursor->params = p->params;
        cursor->n_params = p->n_params;
        cursor->has_run = true;
        cursor->cursor = (struct kl_pgwire__cursor){
            .is_declared = true, .binary = d.binary, .no_scroll = d.no_scroll, .with_hold = d.with_hold};
        s->is_last = false;
        kl_pgwire__push_step(s, on_declared);
        kl_pgwire__exec_inner(s, cursor);
    }
}

/* ---- FETCH and MOVE ---- */

#define ALL (INT64_MAX / 4) /* the count for ALL: larger than any result, but small enough not to overflow */

struct fetch {
    enum { BY_COUNT, ABSOLUTE, RELATIVE } mode;
    int64_t count; /* number of rows or target position; negative values count backward */
    struct kl_slice name;
    bool moves_only;
    bool is_in_pool; /* the current batch is copied on another thread */
    struct kl_pgwire__portal *cursor;
    struct kl_pgwire__timeout timeout;
    int64_t next, left, step; /* the next row to copy, the number of rows left, and the direction (1 or -1) */
};

/* Consumes an optionally signed integer. Returns false, and consumes nothing, if there is none. */
static bool accept_count(struct kl_pgwire__parser *w, int64_t *ret) {
    struct kl_pgwire__parser ahead = *w;
    bool negative = !kl_pgwire__accept_char(&ahead, '+') && kl_pgwire__accept_char(&ahead, '-');
    if (ahead.tok.kind != KL_TOK_INT || !kl_parse_i64(ahead.tok.text, ret)) {
        return false;
    }
    *ret = negative ? -KL_MIN(*ret, ALL) : KL_MIN(*ret, ALL);
    kl_pgwire__advance(&ahead);
    *w = ahead;
    return true;
}

/* Consumes a direction keyword unless it is the statement's last token, which is always the cursor name. */
static bool accept_direction(struct kl_pgwire__parser *w, const char *word) {
    struct kl_pgwire__parser ahead = *w;
    return kl_pgwire__accept_words(&ahead, word) && ahead.tok.kind != KL_TOK_END && kl_pgwire__accept_words(w, word);
}

/* Parses the direction, count and cursor name of a FETCH or MOVE statement. */
static enum kl_rc parse_fetch(struct kl_pgwire__parser *w, struct kl_arena *arena, struct fetch *f) {
    bool back = false;
    *f = (struct fetch){.count = 1};
    if (accept_direction(w, "first") || (back = accept_direction(w, "last"))) {
        f->mode = ABSOLUTE;
    } else if (accept_direction(w, "absolute")) {
        f->mode = ABSOLUTE;
        if (!accept_count(w, &f->count)) {
            return kl_pgwire__syntax_error(w);
        }
    } else if (accept_direction(w, "relative")) {
        f->mode = RELATIVE;
        if (!accept_count(w, &f->count)) {
            return kl_pgwire__syntax_error(w);
        }
    } else if (!accept_direction(w, "next") && !(back = accept_direction(w, "prior"))) {
        back = !accept_direction(w, "forward") && accept_direction(w, "backward");
        if (!accept_count(w, &f->count) && kl_pgwire__accept_words(w, "all")) {
            f->count = ALL;
        }
    }
    f->count = back ? -f->count : f->count;
    if (!kl_pgwire__accept_words(w, "from")) {
        kl_pgwire__accept_words(w, "in");
    }
    KL_TRY(kl_pgwire__parse_name(w, arena, &f->name));
    return kl_pgwire__expect_end(w);
}

enum kl_rc kl_pgwire__describe_fetch(struct kl_pgwire__parser *w, struct kl_arena *arena, struct kl_description *ret) {
    struct kl_pgwire_result columns = {0};
    struct fetch f;
    KL_TRY(parse_fetch(w, arena, &f));
    const struct kl_pgwire__portal *cursor = kl_map_get(&w->session->portals, f.name);
    if (cursor != NULL && cursor->result.has_rows) {
        kl_pgwire__result_init(&columns, arena);
        KL_TRY(
            columns.sink.begin(&columns.sink, cursor->result.cols, cursor->result.n_cols, kl_pgwire__err(w->session)));
        ret->has_rows = true;
        ret->cols = columns.cols;
        ret->n_cols = columns.n_cols;
    }
    return KL_OK;
}

/* Computes the range of rows to fetch, and moves the cursor to its new position. Fails if a NO SCROLL cursor would move
 * backward. */
static enum kl_rc move_cursor(struct kl_pgwire *s, struct fetch *f) {
    struct kl_pgwire__cursor *c = &f->cursor->cursor;
    /* Execute may have sent rows since the last FETCH. */
    int64_t from = KL_MAX(c->position, (int64_t)f->cursor->sent), n = (int64_t)f->cursor->result.rows.n;
    int64_t to = from + f->count;
    if (f->mode == ABSOLUTE) {
        to = f->count >= 0 ? f->count : n + 1 + f->count;
    }
    bool stays_outside = to == from && (from == 0 || from > n);
    bool moves_backward =
        f->count < 0 || (to <= from && !stays_outside && !(f->moves_only && f->count == 0 && to == from));
    if (c->no_scroll && moves_backward) {
        kl_pgwire__fail(s, "55000", "cursor can only scan forward");
        kl_err_hint(kl_pgwire__err(s), "Declare it with SCROLL option to enable backward scan.");
        return s->rc;
    }
    to = KL_MAX(0, KL_MIN(to, n + 1));
    f->step = to < from ? -1 : 1;
    f->next = f->mode == BY_COUNT && to != from ? from + f->step : to;
    f->left = (to - f->next) * f->step + (to >= 1 && to <= n);
    c->position = to;
    f->cursor->sent = (uint64_t)KL_MIN(to, n);
    return KL_OK;
}

/* Sets the result columns of a FETCH from those of the cursor. Fails if their types differ from the described ones, or
 * if Bind created the cursor's portal with binary columns. */
static enum kl_rc begin_fetched(
    struct kl_pgwire *s, struct kl_pgwire__portal *p, const struct kl_pgwire__portal *cursor) {
    const struct kl_pgwire_result *from = &cursor->result;
    struct kl_pgwire_result *to = &p->result;
    KL_TRY(to->sink.begin(&to->sink, from->cols, from->n_cols, kl_pgwire__err(s)));
    p->origin = cursor->origin;
    if (!to->described && cursor->cursor.binary &&
        (to->binary = kl_pgwire__all_binary(&p->arena, to->n_cols)) == NULL) {
        return kl_pgwire__no_memory(s);
    }
    for (size_t i = 0; i < to->n_cols; i++) {
        if (kl_pgwire_field_of(to->cols[i].type).oid != kl_pgwire_field_of(from->cols[i].type).oid) {
            return s->rc = kl_pgwire__columns_changed(kl_pgwire__err(s));
        }
        if (from->binary != NULL && from->binary[i]) {
            kl_pgwire__fail(s, "0A000", "cannot FETCH from a portal that was bound with binary result columns");
            kl_err_hint(kl_pgwire__err(s), "Read the portal with the Execute message.");
            return s->rc;
        }
    }
    return KL_OK;
}

/* Returns whether copying the next row of a FETCH reads or writes a temporary file. */
static bool needs_disk(const struct kl_pgwire *s) {
    const struct fetch *f = s->portal->state;
    return !kl_pgwire__rows_has(&f->cursor->result.rows, (uint64_t)f->next - 1) ||
           kl_pgwire__rows_are_full(&s->portal->result.rows);
}

/* Copies the next row from the cursor to the FETCH result, and adds its size to *bytes. */
static enum kl_rc copy_row(struct kl_pgwire *s, size_t *bytes) {
    struct kl_pgwire_result *to = &s->portal->result;
    struct fetch *f = s->portal->state;
    struct kl_pgwire_result *from = &f->cursor->result;
    struct kl_buf *out = &to->rows.window;
    KL_TRY(kl_pgwire__rows_load(&from->rows, (uint64_t)f->next - 1, kl_pgwire__err(s)));
    KL_TRY(kl_pgwire__rows_make_space(&to->rows, kl_pgwire__err(s)));

    struct kl_slice row = kl_pgwire__rows_get(&from->rows, (uint64_t)f->next - 1);
    if (to->binary == NULL) {
        kl_buf_slice(out, row);
    } else {
        size_t begun = kl_pgwire__begin_message(out, 'D');
        KL_TRY(kl_pgwire__put_fields(s, from, row, to->binary, out));
        kl_pgwire__end_message(out, begun);
    }
    *bytes += row.len;
    f->next += f->step;
    f->left--;
    return kl_pgwire__rows_added(&to->rows, 1, kl_pgwire__err(s));
}

/* Copies a bounded batch of rows. On the event loop, it ends before a row that needs the disk. */
static enum kl_rc copy_batch(struct kl_pgwire *s) {
    const struct fetch *f = s->portal->state;
    size_t steps = f->is_in_pool ? POOL_STEPS : 1, bytes = 0;
    for (size_t i = 0; i < steps * STEP_ROWS && bytes < steps * KL_PGWIRE__OUTPUT_BYTES && f->left > 0; i++) {
        if (kl_pgwire__has_stopped(s) || (!f->is_in_pool && needs_disk(s))) {
            break;
        }
        KL_TRY(copy_row(s, &bytes));
    }
    return s->rc;
}

/* Copies the remaining rows of a FETCH, one batch in each step. */
static void copy_rows(struct kl_pgwire *s) {
    const struct kl_pgwire_result *to = &s->portal->result;
    struct fetch *f = s->portal->state;
    if (f->left > 0 && kl_pgwire__check_timeout(s, f->timeout) == KL_OK) {
        /* count this batch as 16 requests, so that the session yields to other sessions after a few batches */
        s->requests += 16;
        kl_pgwire__push_step(s, copy_rows);
        size_t bytes = f->cursor->result.rows.window.len;
        f->is_in_pool =
            needs_disk(s) || (to->binary != NULL && kl_pgwire__has_slow_column(to->cols, to->n_cols, bytes));
        kl_pgwire__convert_within(s, f->timeout, f->is_in_pool, copy_batch);
    }
}

static void fetch_rows(struct kl_pgwire *s) {
    struct kl_pgwire__portal *p = s->portal;
    struct fetch *f = p->state;
    if (s->rc != KL_OK) {
        f->cursor->result.has_rows = false;
        return;
    }
    s->rc = f->moves_only ? KL_OK : begin_fetched(s, p, f->cursor);
    if (s->rc == KL_OK && move_cursor(s, f) == KL_OK) {
        snprintf(p->result.tag, sizeof p->result.tag, "%s %lld", f->moves_only ? "MOVE" : "FETCH", (long long)f->left);
        f->left = f->moves_only ? 0 : f->left;
        copy_rows(s);
    }
}

static struct kl_pgwire__portal *find_cursor(struct kl_pgwire *s, struct kl_slice name) {
    struct kl_pgwire__portal *p = kl_map_get(&s->portals, name);
    if (p == NULL) {
        kl_pgwire__fail(s, "34000", "cursor \"%.*s\" does not exist", KL_FMT(kl_utf8_cut(name, 100)));
    } else if (p == s->portal) {
        kl_pgwire__fail(s, "24000", "portal \"%.*s\" is running", KL_FMT(name));
    }
    return s->rc == KL_OK ? p : NULL;
}

/* Starts a FETCH or MOVE. If the portal has not run yet, its query is executed first. */
static void start_fetch(struct kl_pgwire__parser *w, struct kl_pgwire__portal *p, bool moves_only) {
    struct kl_pgwire *s = w->session;
    struct fetch *f = p->state = KL_ARENA_NEW(&p->arena, struct fetch);
    if ((f != NULL ? parse_fetch(w, &p->arena, f) : kl_pgwire__no_memory(s)) != KL_OK ||
        (f->cursor = find_cursor(s, f->name)) == NULL) {
        return;
    }
    if (!f->cursor->result.has_rows || f->cursor->text.command != NULL) {
        kl_pgwire__fail(s, "55000", "portal \"%.*s\" cannot be run", KL_FMT(f->name));
        return;
    }
    f->moves_only = moves_only;
    f->timeout = kl_pgwire__start_timeout(s);
    kl_pgwire__push_step(s, fetch_rows);
    if (!f->cursor->has_run) {
        f->cursor->has_run = true;
        kl_pgwire__exec_inner(s, f->cursor);
    }
}

void kl_pgwire__run_fetch(struct kl_pgwire__parser *w, struct kl_pgwire__portal *p) { start_fetch(w, p, false); }
void kl_pgwire__run_move(struct kl_pgwire__parser *w, struct kl_pgwire__portal *p) { start_fetch(w, p, true); }

/* ---- CLOSE ---- */

void kl_pgwire__run_close(struct kl_pgwire__parser *w, struct kl_pgwire__portal *p) {
    struct kl_slice name;
    if (kl_pgwire__accept_words(w, "all")) {
        snprintf(p->result.tag, sizeof p->result.tag, "CLOSE CURSOR ALL");
        if (kl_pgwire__expect_end(w) == KL_OK) {
            kl_pgwire__portals_close(w->session);
        }
    } else if (kl_pgwire__parse_name(w, &p->arena, &name) == KL_OK && kl_pgwire__expect_end(w) == KL_OK &&
               find_cursor(w->session, name) != NULL) {
        kl_pgwire__portal_close(w->session, name);
    }
}
