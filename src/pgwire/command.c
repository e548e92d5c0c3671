/* Runs a statement and sends its result. The session itself runs the statements in the table below, and the engine runs
 * all others. */
#include "pgwire/internal.h"

#include <stdio.h>

/* The statements that the session runs itself. The first matching entry is used. */
static const struct kl_pgwire__command commands[] = {
    {"begin", kl_pgwire__run_transaction, .tag = "BEGIN"},
    {"start transaction", kl_pgwire__run_transaction, .tag = "START TRANSACTION"},
    {"commit", kl_pgwire__run_transaction, .tag = "COMMIT", .allowed_when_failed = true},
    {"end", kl_pgwire__run_transaction, .tag = "COMMIT", .allowed_when_failed = true},
    {"rollback", kl_pgwire__run_transaction, .tag = "ROLLBACK", .allowed_when_failed = true},
    {"abort", kl_pgwire__run_transaction, .tag = "ROLLBACK", .allowed_when_failed = true},
    {"savepoint", kl_pgwire__run_transaction, .tag = "SAVEPOINT"},
    {"release", kl_pgwire__run_transaction, .tag = "RELEASE"},
    {"set", kl_pgwire__run_set, .tag = "SET", .matches = kl_pgwire__is_set},
    {"reset", kl_pgwire__run_set, .tag = "RESET"},
    {"show", kl_pgwire__run_show, .tag = "SHOW", .matches = kl_pgwire__is_show, .describe = kl_pgwire__describe_show},
    {"discard", kl_pgwire__run_discard, .tag = "DISCARD"},
    {"prepare", kl_pgwire__run_prepare, .tag = "PREPARE"},
    {"execute", kl_pgwire__run_execute, .tag = "EXECUTE", .matches = kl_pgwire__is_execute,
        .describe = kl_pgwire__describe_execute},
    {"deallocate", kl_pgwire__run_deallocate, .tag = "DEALLOCATE"},
    {"declare", kl_pgwire__run_declare, .tag = "DECLARE CURSOR", .query = kl_pgwire__query_of_declare},
    {"fetch", kl_pgwire__run_fetch, .tag = "FETCH", .describe = kl_pgwire__describe_fetch},
    {"move", kl_pgwire__run_move, .tag = "MOVE"},
    {"close", kl_pgwire__run_close, .tag = "CLOSE CURSOR"},
    {"copy", kl_pgwire__run_copy, .tag = "COPY", .query = kl_pgwire__query_of_copy},
    {"listen", kl_pgwire__run_listen, .tag = "LISTEN"},
    {"unlisten", kl_pgwire__run_unlisten, .tag = "UNLISTEN"},
    {"notify", kl_pgwire__run_notify, .tag = "NOTIFY"},
    {"subscribe", kl_pgwire__run_subscribe, .tag = "SUBSCRIBE", .describe = kl_pgwire__describe_subscribe,
        .query = kl_pgwire__query_of_subscribe},
    {"create database", kl_pgwire__run_database, .tag = "CREATE DATABASE"},
    {"alter database", kl_pgwire__run_database, .tag = "ALTER DATABASE"},
    {"drop database", kl_pgwire__run_database, .tag = "DROP DATABASE"},
    {"select", kl_pgwire__run_call, .tag = "SELECT 1", .matches = kl_pgwire__is_call,
        .describe = kl_pgwire__describe_call, .query = kl_pgwire__query_of_call},
    {"with", kl_pgwire__run_call, .tag = "SELECT 1", .matches = kl_pgwire__is_call,
        .describe = kl_pgwire__describe_call, .query = kl_pgwire__query_of_call},
};

const struct kl_pgwire__command *kl_pgwire__command_of(struct kl_pgwire *s, struct kl_slice sql) {
    struct kl_pgwire__parser first;
    kl_pgwire__parser_init(&first, s, sql);
    for (size_t i = 0; i < KL_LEN(commands) && first.tok.kind == KL_TOK_WORD; i++) {
        const struct kl_pgwire__command *c = &commands[i];
        struct kl_pgwire__parser w = first;
        if ((w.tok.text.ptr[0] | 32) == c->words[0] && kl_pgwire__accept_words(&w, c->words) &&
            (!c->matches || c->matches(&w))) {
            return c;
        }
    }
    return NULL;
}

static struct kl_pgwire__parser parser_after_keywords(struct kl_pgwire *s, const struct kl_pgwire__text *text) {
    struct kl_pgwire__parser w;
    kl_pgwire__parser_init(&w, s, text->sql);
    KL_MUST(kl_pgwire__accept_words(&w, text->command->words));
    return w;
}

enum kl_rc kl_pgwire__check_failed(struct kl_pgwire *s, const struct kl_pgwire__text *text) {
    if (s->transaction.block != KL_PGWIRE__FAILED || text->sql.len == 0 ||
        (text->command && text->command->allowed_when_failed)) {
        return KL_OK;
    }
    return kl_pgwire__fail(
        s, "25P02", "current transaction is aborted, commands ignored until end of transaction block");
}

/* Completes the description of a command that contains a query, such as DECLARE. Keeps the query's parameter types, and
 * replaces its columns with the command's own. */
static void describe_own_columns(struct kl_pgwire *s) {
    struct kl_pgwire__statement *st = s->statement;
    struct kl_pgwire__parser w = parser_after_keywords(s, &st->text);
    st->description = (struct kl_description){.params = st->description.params, .n_params = st->description.n_params};
    if (s->rc == KL_OK && st->text.command->describe != NULL) {
        s->rc = st->text.command->describe(&w, &st->arena, &st->description);
    }
}

static void describe_with_inner_query(struct kl_pgwire *s, struct kl_pgwire__statement *st) {
    struct kl_pgwire__parser w = parser_after_keywords(s, &st->text);
    struct kl_slice query;
    if ((s->rc = st->text.command->query(&w, &st->arena, &query)) == KL_OK) {
        kl_pgwire__push_step(s, describe_own_columns);
        kl_pgwire__describe_inner(s, st, query);
    }
}

/* Most statements that the session runs itself use no parameters. Any parameter that the client declares for them
 * without a type is given the type text. */
void kl_pgwire__describe_any(struct kl_pgwire *s, struct kl_pgwire__statement *st) {
    const struct kl_pgwire__command *c = st->text.command;
    if (c == NULL && st->text.sql.len > 0) {
        kl_pgwire__describe(s, st);
        return;
    }
    if (c != NULL && c->query != NULL && kl_sql_count_params(st->text.sql) > 0) {
        describe_with_inner_query(s, st);
        return;
    }
    for (size_t i = 0; i < st->description.n_params; i++) {
        /* casting away const is safe, because the parameter array is in the statement's own arena */
        struct kl_type *t = (struct kl_type *)&st->description.params[i];
        t->id = t->id == KL_T_NULL ? KL_T_TEXT : t->id;
    }
    if (c != NULL && c->describe != NULL) {
        struct kl_pgwire__parser w = parser_after_keywords(s, &st->text);
        s->rc = c->describe(&w, &st->arena, &st->description);
    }
}

void kl_pgwire__run(struct kl_pgwire *s, struct kl_pgwire__portal *p) {
    const struct kl_pgwire__command *c = p->text.command;
    p->has_run = true;
    if (c == NULL) {
        kl_pgwire__exec(s, p);
        return;
    }
    struct kl_pgwire__parser w = parser_after_keywords(s, &p->text);
    kl_pgwire__current(s);
    snprintf(p->result.tag, KL_PGWIRE_TAG_MAX, "%s", c->tag);
    c->run(&w, p);
}

/* ---- sending the result ---- */

/* Sends the result's notice, if any, and CommandComplete. For a result with rows, the count in the command tag is the
 * number of rows sent by the current Execute. */
static void complete(struct kl_pgwire *s, struct kl_pgwire_result *r) {
    char *count = strrchr(r->tag, ' ');
    if (r->has_rows && count != NULL && count[1] >= '0' && count[1] <= '9') {
        struct kl_buf tag = kl_buf_on(r->tag, sizeof r->tag);
        tag.len = (size_t)(count + 1 - r->tag);
        kl_buf_u64(&tag, s->rows_sent);
        r->tag[tag.len] = '\0';
    }
    if (r->notice.len > 0) {
        kl_pgwire__put_notice(s, r->notice);
    }
    kl_pgwire__put_complete(s, r->tag);
}

static enum kl_rc load_next_rows(struct kl_pgwire *s) {
    return kl_pgwire__rows_load(&s->portal->result.rows, s->portal->sent, kl_pgwire__err(s));
}

void kl_pgwire__send_rows(struct kl_pgwire *s) {
    struct kl_pgwire__portal *p = s->portal;
    struct kl_pgwire_rows *rows = &p->result.rows;
    if (s->rc != KL_OK) { /* waiting for more rows has failed */
        p->result.has_rows = false;
        return;
    }
    if (s->request.request.cancelled && p->sent > 0 && p->sent < rows->n) {
        s->rc = kl_deadline_fail(KL_E_CANCELLED, kl_pgwire__err(s));
        return;
    }
    if (p->sent < rows->n && s->rows_left > 0 && !kl_pgwire__rows_has(rows, p->sent)) {
        kl_pgwire__push_step(s, kl_pgwire__send_rows);
        kl_pgwire__convert(s, true, load_next_rows);
        return;
    }

    /* Consecutive rows are adjacent in the window. */
    struct kl_slice messages = KL_SLICE_NONE;
    for (; p->sent < rows->end && s->rows_left > 0 && messages.len < KL_PGWIRE__OUTPUT_BYTES; s->rows_left--) {
        struct kl_slice row = kl_pgwire__rows_get(rows, p->sent++);
        messages = kl_slice(row.ptr - messages.len, messages.len + row.len);
        s->rows_sent++;
    }
    if (messages.len > 0) {
        kl_pgwire__put_large(s, messages);
    }

    /* At the Execute row limit, send PortalSuspended even if no rows remain, as PostgreSQL does. */
    if (s->rows_left == 0 && s->unsent.len == 0) {
        kl_pgwire__put_empty(s, 's');
    } else if (p->sent < rows->n || s->unsent.len > 0) {
        kl_pgwire__push_step(s, kl_pgwire__send_rows);
    } else if (p == s->live) {
        kl_pgwire__push_step(s, kl_pgwire__send_rows);
        kl_pgwire__more_rows(s, p);
    } else {
        complete(s, &p->result);
    }
}
