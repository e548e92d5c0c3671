/* The tools that hand statements to the engine: query, write, undo, define and topic. On the loop; the sinks run on
 * whichever thread has the rows. */
#include "mcp/internal.h"

#include "base/text.h"

#define SLOW_MS 1000

static struct kl_mcp__call *call_of(struct kl_sink *s) { return KL_CONTAINER_OF(s, struct kl_mcp__call, sink); }

static const char *plural(uint64_t n) { return n == 1 ? "" : "s"; }

/* ---- query ---- */

static void on_queried(struct kl_mcp__call *c) {
    struct kl_mcp__answer *a = &c->answer;
    if (a->more) {
        kl_mcp__note(a,
            "The first %zu row%s; there are more. To go on, use ORDER BY and raise OFFSET by %zu, or ask for fewer "
            "columns or rows.",
            a->n_rows, plural(a->n_rows), a->n_rows);
    } else {
        kl_mcp__note(a, "%zu row%s.", a->n_rows, plural(a->n_rows));
    }
    if (a->cut) {
        kl_mcp__note(a, "Long values were cut: read on with substr(column, from).");
    }
    int64_t took_ms = kl_clock_mono_ms() - c->started_ms;
    if (took_ms >= SLOW_MS) {
        kl_mcp__note(
            a, "It took %lld ms: conditions on the indexed columns that schema shows are faster.", (long long)took_ms);
    }
    kl_mcp__finish(c, KL_OK);
}

void kl_mcp__query(struct kl_mcp__call *c) { kl_mcp__execute(c, &c->args.statement, 1, on_queried); }

/* ---- write and undo: their sinks never fail, since rows may arrive after the commit ---- */

static void skip_end(struct kl_sink *s, uint64_t n) {}

static void skip_message(struct kl_sink *s, uint64_t n, struct kl_slice message) {}

/* A call that has committed is not refused for the rows that it reads, so it keeps within their budget by itself. */
static void add_row_in_budget(struct kl_mcp__call *c, const struct kl_val *vals) {
    c->answer.more |= c->answer.n_rows >= c->logged.reads_left;
    kl_mcp__add_row(&c->answer, vals);
}

static enum kl_rc begin_returned(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    struct kl_mcp__call *c = call_of(s);
    struct kl_mcp__answer *a = &c->answer;
    a->more = a->more || kl_mcp__begin_table(a, c->n_tables > 0 ? ",{" : ",\"returning\":[{", cols, n, NULL) != KL_OK;
    c->n_tables += a->in_table;
    return KL_OK;
}

static enum kl_rc take_returned(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    add_row_in_budget(call_of(s), vals);
    return KL_OK;
}

static void end_returned(struct kl_sink *s, uint64_t n) {
    struct kl_mcp__call *c = call_of(s);
    if (c->answer.in_table) {
        kl_mcp__end_table(&c->answer);
        kl_buf_putc(&c->answer.members, '}');
    }
}

static void put_change_id(struct kl_mcp__call *c) {
    long long change = c->exec.change;
    if (change == 0) {
        kl_buf_puts(&c->answer.members, ",\"change_id\":null");
        return;
    }
    kl_buf_printf(&c->answer.members, ",\"change_id\":\"%lld\"", change);
    kl_mcp__note(&c->answer, "To take this back, call undo with change_id \"%lld\".", change);
}

static void on_written(struct kl_mcp__call *c) {
    struct kl_mcp__answer *a = &c->answer;
    unsigned long long n = c->logged.allowance.committed; /* as system.calls has it, with the rows of cascades */
    kl_buf_printf(&a->members, "%s,\"rows\":%llu", c->n_tables > 0 ? "]" : "", n);
    kl_mcp__note(a, "Committed: %llu row%s changed.", n, plural(n));
    put_change_id(c);
    if (a->more || a->cut) {
        kl_mcp__note(a, "Not all that it returned is shown: read the rest with query.");
    }
    kl_mcp__finish(c, KL_OK);
}

/* One statement is a transaction by itself, and may then write a STREAM table, which a transaction may not. */
void kl_mcp__write(struct kl_mcp__call *c) {
    c->sink = (struct kl_sink){begin_returned, take_returned, end_returned, skip_message};
    c->exec.transaction = c->args.n_statements > 1;
    kl_mcp__execute(c, c->args.statements, c->args.n_statements, on_written);
}

static enum kl_rc begin_outcomes(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    KL_ASSERT(n > 2 && kl_slice_eq_str(cols[2].name, "outcome"));
    return kl_mcp__begin_table(&call_of(s)->answer, ",", cols, n, err);
}

/* Only the rows that were left alone are listed: they need a decision, and must not drown among the others. */
static enum kl_rc take_outcome(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    struct kl_mcp__call *c = call_of(s);
    if (kl_slice_eq_str(kl_val_slice(&vals[2]), "skipped")) {
        c->rows_skipped++;
        add_row_in_budget(c, vals);
    } else {
        c->rows_undone++;
    }
    return KL_OK;
}

static void on_undone(struct kl_mcp__call *c) {
    struct kl_mcp__answer *a = &c->answer;
    unsigned long long n = c->rows_undone, skipped = c->rows_skipped;
    kl_buf_printf(&a->members, ",\"undone\":%llu,\"skipped\":%llu", n, skipped);
    kl_mcp__note(a, "%llu row%s taken back.", n, plural(n));
    if (skipped > 0) {
        kl_mcp__note(a, "%llu left alone; %s below.", skipped, a->more ? "the first are" : "see");
    }
    put_change_id(c);
    kl_mcp__finish(c, KL_OK);
}

void kl_mcp__undo(struct kl_mcp__call *c) {
    struct kl_buf sql = {0};
    int64_t change;
    if (!kl_parse_i64(c->args.change_id, &change) || change <= 0) {
        kl_mcp__finish(c, kl_fail(&c->err, KL_E_INVALID_INPUT, "change_id must be the digits that write answered"));
        return;
    }
    kl_buf_printf(&sql, "UNDO %lld", (long long)change);
    c->sink = (struct kl_sink){begin_outcomes, take_outcome, skip_end, skip_message};
    kl_mcp__execute_text(c, &sql, NULL, 0, on_undone);
}

/* ---- define ---- */

static void on_defined(struct kl_mcp__call *c) {
    if (c->answer.note.len == 0) {
        kl_mcp__note(&c->answer, "Done.");
    }
    kl_mcp__finish(c, KL_OK);
}

void kl_mcp__define(struct kl_mcp__call *c) { kl_mcp__execute(c, &c->args.statement, 1, on_defined); }

/* ---- topic ---- */

static void on_sent(struct kl_mcp__call *c) {
    kl_mcp__answer_clear(&c->answer);
    kl_mcp__note(&c->answer, kl_slice_eq_str(c->args.action, "send") ? "Sent." : "Acknowledged.");
    kl_mcp__finish(c, KL_OK);
}

static void on_received(struct kl_mcp__call *c) {
    kl_mcp__note(&c->answer, c->answer.n_rows == 0
                                 ? "No message waits."
                                 : "When this message is dealt with, ack its partition and offset, or it comes again.");
    if (c->answer.cut) {
        kl_mcp__note(&c->answer, "Its payload was too long, and was cut.");
    }
    kl_mcp__finish(c, KL_OK);
}

/* One message is received at a time: a message that was leased and then did not fit would count as delivered. */
static enum kl_rc put_topic_statement(struct kl_mcp__call *c, struct kl_buf *sql) {
    const struct kl_mcp__arguments *args = &c->args;
    bool sends = kl_slice_eq_str(args->action, "send"), acks = kl_slice_eq_str(args->action, "ack");
    if (!sends && !acks && !kl_slice_eq_str(args->action, "receive")) {
        return kl_fail(&c->err, KL_E_INVALID_INPUT, "action must be send, receive or ack");
    }
    if (sends != (args->value.len > 0) || acks != (args->offset >= 0) || (!sends && args->key.len > 0) ||
        (!acks && args->partition >= 0) || (sends && args->group.len > 0)) {
        return kl_fail(&c->err, KL_E_INVALID_INPUT,
            "send takes value and perhaps key; receive perhaps group; ack takes offset, perhaps partition and group");
    }
    kl_buf_puts(sql, sends ? "PUBLISH TO " : acks ? "ACK " : "CONSUME FROM ");
    if (memchr(args->topic.ptr, '.', args->topic.len) == NULL) {
        kl_name_to_sql(c->session.ns, sql);
        kl_buf_putc(sql, '.');
    }
    kl_mcp__put_table_name(args->topic, sql);
    if (sends) {
        if (args->key.len > 0) {
            kl_buf_puts(sql, " KEY ");
            kl_text_to_sql(args->key, sql);
        }
        kl_buf_puts(sql, " VALUE ");
        kl_text_to_sql(args->value, sql);
        return kl_engine_call_count(&c->logged, 1, &c->err);
    }
    kl_buf_puts(sql, " GROUP ");
    kl_text_to_sql(args->group.len > 0 ? args->group : kl_slice_str(c->agent.name), sql);
    if (acks) {
        kl_buf_printf(sql, " PARTITION %lld OFFSET %lld", (long long)KL_MAX(args->partition, (int64_t)0),
            (long long)args->offset);
    } else {
        kl_buf_puts(sql, " FROM EARLIEST LIMIT 1");
    }
    return KL_OK;
}

void kl_mcp__topic(struct kl_mcp__call *c) {
    struct kl_buf sql = {0};
    enum kl_rc rc = put_topic_statement(c, &sql);
    if (rc != KL_OK) {
        kl_buf_deinit(&sql);
        kl_mcp__finish(c, rc);
        return;
    }
    c->answer.bytes_as_text = true;
    kl_mcp__execute_text(c, &sql, NULL, 0, kl_slice_eq_str(c->args.action, "receive") ? on_received : on_sent);
}
