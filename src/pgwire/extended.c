/* Implements the extended query protocol: Parse, Bind, Describe, Execute and Close. The functions here leave errors in
 * s->rc; session.c reports them and discards all messages up to the next Sync.
 *
 * A statement is described once, at Parse, and is executed by its text, because the engine caches the plan. Bind
 * describes it again only if definitions have changed, since drivers expect changed result columns to be reported at
 * Bind. */
#include "auth/size_limits.h"
#include "pgwire/internal.h"

/* ---- Parse ---- */

static enum kl_rc read_types(struct kl_pgwire *s, struct kl_reader *body, struct kl_pgwire__statement *st) {
    size_t n = kl_read_be16(body);
    struct kl_type *types = KL_ARENA_ARRAY(&st->arena, struct kl_type, n + 1);
    if (types == NULL) {
        return kl_pgwire__no_memory(s);
    }
    for (size_t i = 0; i < n; i++) {
        KL_TRY(kl_pgwire_type_of_oid(kl_read_be32(body), &types[i], kl_pgwire__err(s)));
    }
    st->description = (struct kl_description){.params = types, .n_params = n};
    return kl_pgwire__read_end(s, body);
}

static enum kl_rc find_text(struct kl_pgwire *s, struct kl_pgwire__statement *st) {
    struct kl_stmt_text *list;
    size_t n;
    s->text = st->text;
    KL_TRY(kl_pgwire__split(s, st->text.sent, &st->arena, &list, &n));
    if (n > 1) {
        return kl_pgwire__fail(s, "42601", "cannot insert multiple commands into a prepared statement");
    }
    st->text.sql = n > 0 ? list[0].text : kl_slice_head(st->text.sent, 0);
    st->text.command = kl_pgwire__command_of(s, st->text.sql);
    s->text = st->text;
    return kl_pgwire__check_failed(s, &st->text);
}

static void on_parsed(struct kl_pgwire *s) {
    if (s->rc == KL_OK) {
        kl_pgwire__statement_add(s, s->statement);
        s->statement = NULL;
        kl_pgwire__put_empty(s, '1');
    }
}

void kl_pgwire__parse(struct kl_pgwire *s, struct kl_reader *body) {
    struct kl_slice name = kl_pgwire__read_string(body), sent = kl_pgwire__read_string(body);
    if (name.len == 0) {
        kl_pgwire__statement_close(s, name);
    }
    kl_pgwire__statement_unref(s->statement);
    struct kl_pgwire__statement *st = s->statement = kl_pgwire__statement_new(s, name, sent);
    if (st == NULL || (s->rc = read_types(s, body, st)) != KL_OK || (s->rc = find_text(s, st)) != KL_OK) {
        return;
    }
    kl_pgwire__set_active(s, st->text.sent);
    kl_pgwire__push_step(s, on_parsed);
    kl_pgwire__describe_any(s, st);
}

/* ---- Bind ---- */

/* The format codes of a Bind message: none (all values are text), one code for all values, or one code per value. */
struct formats {
    struct kl_slice codes;
    size_t n;
};

static enum kl_rc read_formats(struct kl_pgwire *s, struct kl_reader *r, struct formats *ret) {
    ret->n = kl_read_be16(r);
    ret->codes = kl_read_bytes(r, 2 * ret->n);
    if (r->failed) {
        return kl_pgwire__read_end(s, r);
    }
    for (size_t i = 0; i < ret->n; i++) {
        int code = (unsigned char)ret->codes.ptr[2 * i] << 8 | (unsigned char)ret->codes.ptr[2 * i + 1];
        if (code > 1) {
            return kl_pgwire__fail(s, "22023", "unsupported format code: %d", (int16_t)code);
        }
    }
    return KL_OK;
}

static bool is_binary(const struct formats *f, size_t i) { return f->n > 0 && f->codes.ptr[f->n > 1 ? 2 * i + 1 : 1]; }

/* Rejects an array whose text form cannot be within the engine's limit, before time is spent on converting it. */
static enum kl_rc check_array_size(struct kl_pgwire *s, struct kl_type t, size_t index, size_t bytes) {
    const size_t shrinkage = 8; /* the text of an element is at most this many times shorter than its binary form */
    if (!kl_pg_is_array(t)) {
        return KL_OK;
    }
    size_t most = kl_size_limit(&s->caller, s->options.max_param_bytes, KL_ANONYMOUS_PARAMETER_BYTES);
    if (most > 0 && bytes / shrinkage > most) {
        return kl_fail(kl_pgwire__err(s), KL_E_INVALID_PARAMETER,
            "parameter $%zu exceeds the limit of %zu bytes (execution.max_parameter_size_bytes)", index + 1, most);
    }
    return KL_OK;
}

/* Reads the parameter formats and values of a Bind message into portal `p`. */
static enum kl_rc read_params(struct kl_pgwire *s, struct kl_reader *r, struct kl_pgwire__portal *p) {
    const struct kl_description *d = &p->statement->description;
    struct formats formats;
    KL_TRY(read_formats(s, r, &formats));
    size_t n = kl_read_be16(r);
    if (formats.n > 1 && formats.n != n) {
        return kl_pgwire__fail(s, "08P01", "bind message has %zu parameter formats but %zu parameters", formats.n, n);
    }
    if (n != d->n_params) {
        return kl_pgwire__fail(s, "08P01",
            "bind message supplies %zu parameters, but prepared statement \"%.*s\" requires %zu", n,
            KL_FMT(p->statement->name), d->n_params);
    }
    struct kl_val *vals = KL_ARENA_ARRAY(&p->arena, struct kl_val, n + 1);
    if (vals == NULL) {
        return kl_pgwire__no_memory(s);
    }
    KL_TRY(kl_pgwire__check_zone(s, p->statement));
    const struct kl_time_settings time = kl_session_time(&s->caller);
    for (size_t i = 0; i < n; i++) {
        struct kl_slice bytes = kl_pgwire__read_field(r);
        if (r->failed) {
            return kl_pgwire__read_end(s, r);
        }
        KL_TRY(check_array_size(s, d->params[i], i, bytes.len));
        KL_TRY(kl_pgwire_read_value(
            time, d->params[i], is_binary(&formats, i), bytes, &p->arena, &vals[i], kl_pgwire__err(s)));
    }
    p->params = vals;
    p->n_params = n;
    return KL_OK;
}

/* Reads the result formats at the end of a Bind message, and sets the portal's result columns. */
static enum kl_rc read_result_formats(struct kl_pgwire *s, struct kl_reader *r, struct kl_pgwire__portal *p) {
    const struct kl_description *d = &p->statement->description;
    struct formats formats;
    KL_TRY(read_formats(s, r, &formats));
    if (formats.n > 1 && d->has_rows && formats.n != d->n_cols) {
        return kl_pgwire__fail(
            s, "08P01", "bind message has %zu result formats but query has %zu columns", formats.n, d->n_cols);
    }
    bool *binary = KL_ARENA_ARRAY(&p->arena, bool, d->n_cols + 1);
    if (binary == NULL) {
        return kl_pgwire__no_memory(s);
    }
    for (size_t i = 0; i < d->n_cols; i++) {
        binary[i] = is_binary(&formats, i);
    }
    p->result.described = true;
    p->result.has_rows = d->has_rows;
    p->result.cols = d->cols;
    p->result.n_cols = d->n_cols;
    p->result.binary = binary;
    return kl_pgwire__read_end(s, r);
}

static enum kl_rc read_bind(struct kl_pgwire *s) {
    struct kl_reader r;
    kl_reader_init(&r, s->bind);
    KL_TRY(read_params(s, &r, s->portal));
    return read_result_formats(s, &r, s->portal);
}

static void bind_values(struct kl_pgwire *s) {
    if (s->rc != KL_OK) {
        return;
    }
    const struct kl_pgwire__statement *st = s->portal->statement;
    bool is_slow = kl_pgwire__has_slow_param(&st->description, s->bind.len);
    if (is_slow) {
        kl_pgwire__set_active(s, st->text.sent);
    }
    kl_pgwire__convert(s, is_slow, read_bind);
}

static void complete_bind(struct kl_pgwire *s) {
    struct kl_pgwire__portal *p = s->portal;
    if (s->rc == KL_OK) {
        kl_pgwire__put_empty(s, '2');
    } else {
        s->text = (struct kl_pgwire__text){0};
        kl_pgwire__portal_close(s, p->name);
    }
}

void kl_pgwire__bind(struct kl_pgwire *s, struct kl_reader *body) {
    struct kl_slice name = kl_pgwire__read_string(body), statement = kl_pgwire__read_string(body);
    struct kl_pgwire__statement *st = body->failed ? NULL : kl_pgwire__statement_find(s, statement);
    if (body->failed) {
        /* This only records the error in the session. */
        (void)kl_pgwire__read_end(s, body);
    }
    if (st == NULL || kl_pgwire__check_failed(s, &st->text) != KL_OK ||
        (s->portal = kl_pgwire__portal_open(s, name)) == NULL) {
        return;
    }
    struct kl_pgwire__portal *p = s->portal;
    st->refs++;
    p->statement = st;
    p->text = st->text;
    s->bind = kl_arena_dup(&p->arena, kl_slice(body->ptr, (size_t)(body->end - body->ptr)));
    if (s->bind.ptr == NULL) {
        kl_pgwire__no_memory(s);
    }
    kl_pgwire__push_step(s, complete_bind);
    kl_pgwire__push_step(s, bind_values);
    if (s->rc == KL_OK && kl_pgwire__is_stale(s, st)) {
        kl_pgwire__set_active(s, st->text.sent);
        kl_pgwire__describe(s, st);
    }
}

/* ---- Describe and Close ---- */

/* Reads the target of a Describe or Close message. Returns 'S' for a statement or 'P' for a portal, or returns 0 and
 * sets s->rc. */
static char read_target(struct kl_pgwire *s, struct kl_reader *body, const char *message, struct kl_slice *ret_name) {
    char kind = (char)kl_read_u8(body);
    *ret_name = kl_pgwire__read_string(body);
    if (kl_pgwire__read_end(s, body) == KL_OK && kind != 'S' && kind != 'P') {
        kl_pgwire__fail(s, "08P01", "invalid %s message subtype %d", message, kind);
    }
    return s->rc == KL_OK ? kind : '\0';
}

static void put_rows_or_none(
    struct kl_pgwire *s, bool has_rows, const struct kl_sink_col *cols, size_t n, const bool *binary) {
    if (has_rows) {
        kl_pgwire__put_columns(s, cols, n, binary);
    } else {
        kl_pgwire__put_empty(s, 'n');
    }
}

void kl_pgwire__describe_message(struct kl_pgwire *s, struct kl_reader *body) {
    struct kl_slice name;
    char kind = read_target(s, body, "DESCRIBE", &name);
    const struct kl_pgwire__portal *p = kind == 'P' ? kl_pgwire__portal_find(s, name) : NULL;
    const struct kl_pgwire__statement *st = kind == 'S' ? kl_pgwire__statement_find(s, name) : NULL;
    if (p != NULL && (!p->result.has_rows || kl_pgwire__check_failed(s, &p->text) == KL_OK)) {
        put_rows_or_none(s, p->result.has_rows, p->result.cols, p->result.n_cols, p->result.binary);
    }
    if (st != NULL && (!st->description.has_rows || kl_pgwire__check_failed(s, &st->text) == KL_OK)) {
        const struct kl_description *d = &st->description;
        size_t at = kl_pgwire__begin_message(&s->out, 't');
        kl_buf_be16(&s->out, (uint16_t)d->n_params);
        for (size_t i = 0; i < d->n_params; i++) {
            kl_buf_be32(&s->out, kl_pgwire_field_of(d->params[i]).oid);
        }
        kl_pgwire__end_message(&s->out, at);
        put_rows_or_none(s, d->has_rows, d->cols, d->n_cols, NULL);
    }
}

void kl_pgwire__close(struct kl_pgwire *s, struct kl_reader *body) {
    struct kl_slice name;
    char kind = read_target(s, body, "CLOSE", &name);
    if (kind != '\0') {
        if (kind == 'S') {
            kl_pgwire__statement_close(s, name);
        } else {
            kl_pgwire__portal_close(s, name);
        }
        kl_pgwire__put_empty(s, '3');
    }
}

/* ---- Execute ---- */

/* Sends the portal's result after it has run. If it failed, marks it as having no rows, so that it returns none even
 * after a rollback to a savepoint. */
static void send_result(struct kl_pgwire *s) {
    if (s->rc == KL_OK) {
        s->rows_left = s->portal->result.has_rows ? s->rows_left : UINT64_MAX;
        kl_pgwire__send_rows(s);
    } else {
        s->portal->result.has_rows = false;
    }
}

void kl_pgwire__execute(struct kl_pgwire *s, struct kl_reader *body) {
    struct kl_slice name = kl_pgwire__read_string(body);
    int32_t max_rows = (int32_t)kl_read_be32(body);
    struct kl_pgwire__portal *p = kl_pgwire__read_end(s, body) == KL_OK ? kl_pgwire__portal_find(s, name) : NULL;
    if (p == NULL || kl_pgwire__check_failed(s, &p->text) != KL_OK) {
        return;
    }
    s->portal = p;
    s->text = p->text;
    s->rows_left = max_rows > 0 ? (uint64_t)max_rows : UINT64_MAX;
    s->rows_sent = 0;
    kl_pgwire__set_active(s, p->text.sent);
    if (p->text.sql.len == 0) {
        kl_pgwire__put_empty(s, 'I');
    } else if (!p->has_run) {
        kl_pgwire__push_step(s, send_result);
        kl_pgwire__run(s, p);
    } else if (p->result.has_rows) {
        kl_pgwire__send_rows(s);
    } else {
        kl_pgwire__fail(s, "55000", "portal \"%.*s\" cannot be run", KL_FMT(name));
    }
}
