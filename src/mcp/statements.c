/* The tools that pass statements to the engine: query, write, undo, define and topic. They run on the event loop, but
 * their sinks run on the thread that produces the rows. */
#include "mcp/internal.h"

#include "base/text.h"

#define SLOW_MS 1000

static struct kl_mcp__call *call_of(struct kl_sink *s) { return KL_CONTAINER_OF(s, struct kl_mcp__call, sink); }

static const char *plural(uint64_t n) { return n == 1 ? "" : "s"; }

/* ---- query ---- */

/* Completes the `query` tool. Adds notes on the row count, omitted rows, truncated values and slow execution. */
static void on_queried(struct kl_mcp__call *c) {
    struct kl_mcp__result *a = &c->result;
    if (a->has_more) {
        kl_mcp__note(a,
            "Showing the first %zu row%s. To continue, use ORDER BY and increase OFFSET by %zu, or select fewer "
            "columns or rows.",
            a->n_rows, plural(a->n_rows), a->n_rows);
    } else {
        kl_mcp__note(a, "%zu row%s.", a->n_rows, plural(a->n_rows));
    }
    if (a->is_truncated) {
        kl_mcp__note(a, "Long values truncated; continue with substr(column, from).");
    }
    int64_t took_ms = kl_clock_mono_ms() - c->started_ms;
    if (took_ms >= SLOW_MS) {
        kl_mcp__note(a, "The query took %lld ms; filter on indexed columns (see the schema tool).", (long long)took_ms);
    }
    kl_mcp__finish(c, KL_OK);
}

void kl_mcp__query(struct kl_mcp__call *c) { kl_mcp__execute(c, &c->args.statement, 1, on_queried); }

/* ---- write and undo: a full result is not an error, because rows may arrive after the commit ---- */

static void skip_end(struct kl_sink *s, uint64_t n) {}

static void skip_message(struct kl_sink *s, uint64_t n, struct kl_slice message) {}

/* Adds a row to the result unless the token's limit on rows read is used up. The limit is enforced here because a call
 * that has committed a write can no longer be rejected for exceeding it. */
static void add_row_in_budget(struct kl_mcp__call *c, const struct kl_val *vals) {
    c->result.has_more |= c->result.n_rows >= c->logged.reads_left;
    kl_mcp__add_row(&c->result, vals);
}

static enum kl_rc begin_returned(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    struct kl_mcp__call *c = call_of(s);
    struct kl_mcp__result *a = &c->result;
    kl_mcp__mark_result(c);
    a->has_more =
        a->has_more || kl_mcp__begin_table(a, c->n_tables > 0 ? ",{" : ",\"returning\":[{", cols, n, NULL) != KL_OK;
    c->n_tables += a->in_table;
    return KL_OK;
}

static enum kl_rc on_returned_row(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    add_row_in_budget(call_of(s), vals);
    return kl_mcp__check_budget(call_of(s), err);
}

static void end_returned(struct kl_sink *s, uint64_t n) {
    struct kl_mcp__call *c = call_of(s);
    if (c->result.in_table) {
        kl_mcp__end_table(&c->result);
        kl_buf_putc(&c->result.members, '}');
    }
}

static void put_change_id(struct kl_mcp__call *c) {
    long long change = c->exec.change;
    if (change == 0) {
        kl_buf_puts(&c->result.members, ",\"change_id\":null");
        return;
    }
    kl_buf_printf(&c->result.members, ",\"change_id\":\"%lld\"", change);
    kl_mcp__note(&c->result, "To revert this, call undo with change_id \"%lld\".", change);
}

static void on_written(struct kl_mcp__call *c) {
    struct kl_mcp__result *a = &c->result;
    /* Report the same row count as system.calls, which includes rows changed by cascading foreign keys. */
    unsigned long long n = c->logged.allowance.committed;
    kl_buf_printf(&a->members, "%s,\"rows\":%llu", c->n_tables > 0 ? "]" : "", n);
    kl_mcp__note(a, "Committed: %llu row%s changed.", n, plural(n));
    put_change_id(c);
    if (a->has_more || a->is_truncated) {
        kl_mcp__note(a, "Returned rows are truncated; use query to read the rest.");
    }
    kl_mcp__finish(c, KL_OK);
}

/* Runs the `write` tool. A single statement runs without an explicit transaction, because explicit transactions cannot
 * write to STREAM tables. */
void kl_mcp__write(struct kl_mcp__call *c) {
    c->sink = (struct kl_sink){begin_returned, on_returned_row, end_returned, skip_message};
    c->exec.transaction = c->args.n_statements > 1;
    kl_mcp__execute(c, c->args.statements, c->args.n_statements, on_written);
}

static enum kl_rc begin_outcomes(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    KL_ASSERT(n > 2 && kl_slice_eq_str(cols[2].name, "outcome"));
    struct kl_mcp__call *c = call_of(s);
    kl_mcp__mark_result(c);
    c->rows_undone = c->rows_skipped = 0;
    return kl_mcp__begin_table(&c->result, ",", cols, n, err);
}

/* Counts the rows of an UNDO by outcome. Only skipped rows are added to the result, because the agent must decide what
 * to do about them and the other rows would crowd them out. */
static enum kl_rc on_outcome_row(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    struct kl_mcp__call *c = call_of(s);
    if (kl_slice_eq_str(kl_val_slice(&vals[2]), "skipped")) {
        c->rows_skipped++;
        add_row_in_budget(c, vals);
    } else {
        c->rows_undone++;
    }
    return kl_mcp__check_budget(c, err);
}

static void on_undone(struct kl_mcp__call *c) {
    struct kl_mcp__result *a = &c->result;
    unsigned long long n = c->rows_undone, skipped = c->rows_skipped;
    kl_buf_printf(&a->members, ",\"undone\":%llu,\"skipped\":%llu", n, skipped);
    kl_mcp__note(a, "%llu row%s reverted.", n, plural(n));
    if (skipped > 0) {
        kl_mcp__note(a, "%llu skipped; %s below.", skipped, a->has_more ? "the first are listed" : "see");
    }
    put_change_id(c);
    kl_mcp__finish(c, KL_OK);
}

void kl_mcp__undo(struct kl_mcp__call *c) {
    struct kl_buf sql = {0};
    int64_t change;
    if (!kl_parse_i64(c->args.change_id, &change) || change <= 0) {
        kl_mcp__finish(c, kl_fail(&c->err, KL_E_INVALID_INPUT,
                              "change_id must be the string of digits that the write tool returned"));
        return;
    }
    kl_buf_printf(&sql, "UNDO %lld", (long long)change);
    c->sink = (struct kl_sink){begin_outcomes, on_outcome_row, skip_end, skip_message};
    kl_mcp__execute_text(c, &sql, NULL, 0, on_undone);
}

/* ---- define ---- */

static void on_defined(struct kl_mcp__call *c) {
    if (c->result.note.len == 0) {
        kl_mcp__note(&c->result, "Done.");
    }
    kl_mcp__finish(c, KL_OK);
}

void kl_mcp__define(struct kl_mcp__call *c) { kl_mcp__execute(c, &c->args.statement, 1, on_defined); }

/* ---- topic ---- */

enum action { SEND, RECEIVE, ACK };
enum argument { VALUE = 1, KEY = 2, GROUP = 4, OFFSET = 8, PARTITION = 16 };
static const struct {
    const char *name, *statement, *usage;
    unsigned required, optional;
} actions[] = {
    [SEND] = {"send", "PUBLISH TO ", "value, and optionally key", VALUE, KEY},
    [RECEIVE] = {"receive", "CONSUME FROM ", "only an optional group", 0, GROUP},
    [ACK] = {"ack", "ACK ", "offset, and optionally partition and group", OFFSET, PARTITION | GROUP},
};

/* Looks up the topic action, and checks that the call has all of its required arguments and no unsupported ones. */
static enum kl_rc read_action(struct kl_mcp__call *c, enum action *ret) {
    const struct kl_mcp__arguments *args = &c->args;
    unsigned present = (args->value.len > 0 ? VALUE : 0) | (args->key.len > 0 ? KEY : 0) |
                       (args->group.len > 0 ? GROUP : 0) | (args->offset >= 0 ? OFFSET : 0) |
                       (args->partition >= 0 ? PARTITION : 0);
    for (size_t i = 0; i < KL_LEN(actions); i++) {
        if (kl_slice_eq_str(args->action, actions[i].name)) {
            *ret = (enum action)i;
            if ((present & ~actions[i].optional) != actions[i].required) {
                return kl_fail(
                    &c->err, KL_E_INVALID_INPUT, "action \"%s\" expects %s", actions[i].name, actions[i].usage);
            }
            return KL_OK;
        }
    }
    return kl_fail(&c->err, KL_E_INVALID_INPUT, "action must be send, receive or ack");
}

static void put_clause(struct kl_buf *sql, const char *words, struct kl_slice text) {
    if (text.len > 0) {
        kl_buf_printf(sql, " %s ", words);
        kl_text_to_sql(text, sql);
    }
}

/* Writes the SQL statement for a topic action. `receive` consumes one message at a time, because a message that was
 * leased but did not fit in the response would count as delivered. */
static void put_topic_statement(const struct kl_mcp__call *c, enum action action, struct kl_buf *sql) {
    const struct kl_mcp__arguments *args = &c->args;
    struct kl_slice group = args->group.len > 0 ? args->group : kl_slice_str(c->agent.name);
    kl_buf_puts(sql, actions[action].statement);
    if (memchr(args->topic.ptr, '.', args->topic.len) == NULL) {
        kl_name_to_sql(c->session.ns, sql);
        kl_buf_putc(sql, '.');
    }
    kl_mcp__put_table_name(args->topic, sql);
    switch (action) {
    case SEND:
        put_clause(sql, "KEY", args->key);
        put_clause(sql, "VALUE", args->value);
        break;
    case RECEIVE:
        put_clause(sql, "GROUP", group);
        kl_buf_puts(sql, " FROM EARLIEST LIMIT 1");
        break;
    case ACK:
        put_clause(sql, "GROUP", group);
        kl_buf_printf(sql, " PARTITION %lld OFFSET %lld", (long long)KL_MAX(args->partition, (int64_t)0),
            (long long)args->offset);
        break;
    }
}

static void on_topic_changed(struct kl_mcp__call *c) {
    kl_mcp__result_clear(&c->result);
    kl_mcp__note(&c->result, "Done.");
    kl_mcp__finish(c, KL_OK);
}

static void on_received(struct kl_mcp__call *c) {
    kl_mcp__note(&c->result,
        c->result.n_rows == 0 ? "No messages available."
                              : "After processing this message, ack its partition and offset, or it is redelivered.");
    if (c->result.is_truncated) {
        kl_mcp__note(&c->result, "The payload was truncated.");
    }
    kl_mcp__finish(c, KL_OK);
}

void kl_mcp__topic(struct kl_mcp__call *c) {
    enum action action = SEND;
    enum kl_rc rc = read_action(c, &action);
    if (rc == KL_OK && action == SEND) {
        rc = kl_engine_call_count(&c->logged, 1, &c->err);
    }
    if (rc != KL_OK) {
        kl_mcp__finish(c, rc);
        return;
    }

    struct kl_buf sql = {0};
    put_topic_statement(c, action, &sql);
    c->result.bytes_as_text = true;
    kl_mcp__execute_text(c, &sql, NULL, 0, action == RECEIVE ? on_received : on_topic_changed);
}
