/* Implements the simple Query message. Its text can contain any number of statements, each of which is bound after the
 * previous one has run. The first error ends the query. */
#include "pgwire/internal.h"

static void end_query(struct kl_pgwire *s) {
    if (s->rc != KL_OK) {
        kl_pgwire__report_error(s);
    }
    kl_pgwire__portal_close(s, KL_SLICE_NONE);
    kl_arena_reset(&s->query.arena);
    kl_pgwire__ready(s);
}

static void send_result(struct kl_pgwire *s) {
    const struct kl_pgwire_result *r = &s->portal->result;
    if (s->rc != KL_OK) {
        return;
    }
    if (r->has_rows) {
        kl_pgwire__put_columns(s, r->cols, r->n_cols, r->binary);
    }
    s->rows_sent = 0;
    kl_pgwire__send_rows(s);
}

/* Runs the next statement of the query and schedules itself again. Ends the query after the last statement or an
 * error. */
static void next_statement(struct kl_pgwire *s) {
    if (s->rc != KL_OK || s->query.i == s->query.n) {
        end_query(s);
        return;
    }
    struct kl_slice sql = s->query.list[s->query.i++].text;
    s->text = (struct kl_pgwire__text){s->query.sent, sql, kl_pgwire__command_of(s, sql)};
    s->is_last = s->query.i == s->query.n;
    kl_pgwire__push_step(s, next_statement);
    if (kl_pgwire__check_failed(s, &s->text) == KL_OK) {
        s->portal = kl_pgwire__portal_open(s, KL_SLICE_NONE);
        s->portal->text = s->text;
        s->rows_left = UINT64_MAX;
        kl_pgwire__push_step(s, send_result);
        kl_pgwire__run(s, s->portal);
    }
}

static enum kl_rc split_query(struct kl_pgwire *s, struct kl_reader *body) {
    struct kl_slice sent = kl_pgwire__read_string(body);
    KL_TRY(kl_pgwire__read_end(s, body));
    s->query.sent = kl_arena_dup(&s->query.arena, sent);
    if (s->query.sent.ptr == NULL) {
        return kl_pgwire__no_memory(s);
    }
    s->text = (struct kl_pgwire__text){.sent = s->query.sent, .sql = s->query.sent};
    KL_TRY(kl_pgwire__split(s, s->query.sent, &s->query.arena, &s->query.list, &s->query.n));
    kl_pgwire__set_active(s, sent);
    if (s->query.n == 0) {
        kl_pgwire__put_empty(s, 'I');
    }
    return KL_OK;
}

void kl_pgwire__query(struct kl_pgwire *s, struct kl_reader *body) {
    s->query.i = s->query.n = 0;
    kl_pgwire__statement_close(s, KL_SLICE_NONE);
    s->rc = split_query(s, body);
    next_statement(s);
}
