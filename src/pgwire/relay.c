/* Serializes requests that are forwarded to the leader of a cluster, and the leader's responses. Integers are
 * little-endian, and `s` is a LEB128 length followed by that many bytes.
 *
 *   request  u8 format 6 | session (sql/settings/session_codec.h) | queried | s transaction | s role to act as
 *            | u8 flags | i64 timeout | i64 lock timeout | u32 row limit
 *            | with HAS_START: i64 start time of the transaction
 *            | s sql | u16 n | values | with DESCRIBES: u16 n, types; else: u8 described, columns, u8 binary per column
 *   response u8 format 6 | error (base/err_codec.h) | s SQLSTATE | s transaction | s namespace
 *            | state of the connection | queried | s notices (sql/exec/notices.h)
 *            | on success, with DESCRIBES: u16 n, types, columns; else: columns | s tag | s notice | rows
 *   rows     u64 number of the first row | DataRow messages; preceded by their length in a response
 *   queried  u8 overflowed | u8 n | n times: u32 table, u8 over all users
 *   columns  u8 has rows | u16 n | per column: u8 flags, u32 table OID, u16 column number, s name, type
 *   type     u8 id | u8 precision | u8 scale | u8 pg | u16 dim
 *   value    u8 type | u8 null | u8 scale | u8 flags | unless null: s bytes, or the 16 bytes of its payload
 *
 * Rows are returned as the DataRow messages that the client will receive. The response has only the last rows of a
 * large result, and each earlier block is sent before it. The nodes of a cluster trust each other, so lengths are
 * validated but values are not. */
#include "base/err_codec.h"
#include "pgwire/internal.h"
#include "sql/exec/notices.h"

#include <stdio.h>
#include <stdlib.h>

#define FORMAT 6

enum {
    BEGUN = 1,
    IMPLICIT = 2,
    READ_COMMITTED = 4,
    READ_ONLY = 8,
    SETS_TIMEOUT = 16,
    DESCRIBES = 32,
    HAS_START = 64,
    IS_CURSOR = 128
};

/* A reader that copies strings and arrays into an arena, and fails if the arena is full. */
struct source {
    struct kl_reader reader;
    struct kl_arena *arena;
};

static void *read_array(struct source *from, size_t n, size_t size) {
    void *array = from->reader.failed ? NULL : kl_arena_calloc(from->arena, n + 1, size);
    from->reader.failed |= array == NULL;
    return array;
}

static struct kl_slice read_text(struct source *from) {
    struct kl_slice text = kl_arena_dup(from->arena, kl_read_lstr(&from->reader));
    from->reader.failed |= text.ptr == NULL;
    return text.ptr != NULL ? text : KL_S("");
}

static void read_into(struct source *from, char *to, size_t size) {
    struct kl_slice text = kl_read_lstr(&from->reader);
    snprintf(to, size, "%.*s", KL_FMT(kl_slice_head(text, size)));
}

/* ---- types, columns, values ---- */

static void put_types(struct kl_buf *out, const struct kl_description *d) {
    kl_buf_le16(out, (uint16_t)d->n_params);
    for (size_t i = 0; i < d->n_params; i++) {
        kl_type_encode(d->params[i], out);
    }
}

static void read_types(struct source *from, struct kl_description *d) {
    d->n_params = kl_read_le16(&from->reader);
    struct kl_type *types = read_array(from, d->n_params, sizeof *types);
    for (size_t i = 0; i < d->n_params && !from->reader.failed; i++) {
        types[i] = kl_type_decode(&from->reader);
    }
    d->params = types;
}

static void put_columns(struct kl_buf *out, bool has_rows, const struct kl_sink_col *cols, size_t n) {
    kl_buf_u8(out, has_rows);
    kl_buf_le16(out, (uint16_t)n);
    for (size_t i = 0; i < n; i++) {
        kl_buf_u8(out, cols[i].flags);
        kl_buf_le32(out, cols[i].table_oid);
        kl_buf_le16(out, cols[i].attnum);
        kl_buf_lstr(out, cols[i].name);
        kl_type_encode(cols[i].type, out);
    }
}

static const struct kl_sink_col *read_columns(struct source *from, bool *ret_has_rows, size_t *ret_n) {
    *ret_has_rows = kl_read_u8(&from->reader) != 0;
    size_t n = kl_read_le16(&from->reader);
    struct kl_sink_col *cols = read_array(from, n, sizeof *cols);
    for (size_t i = 0; i < n && !from->reader.failed; i++) {
        cols[i].flags = kl_read_u8(&from->reader);
        cols[i].table_oid = kl_read_le32(&from->reader);
        cols[i].attnum = kl_read_le16(&from->reader);
        cols[i].name = read_text(from);
        cols[i].type = kl_type_decode(&from->reader);
    }
    *ret_n = from->reader.failed ? 0 : n;
    return cols;
}

static void put_value(struct kl_buf *out, const struct kl_val *v) {
    kl_buf_append(out, (uint8_t[]){v->type, v->null, v->scale, v->flags}, 4);
    if (!v->null && kl_type_repr(v->type) >= KL_REPR_TEXT) {
        kl_buf_lstr(out, kl_val_slice(v));
    } else if (!v->null) {
        kl_buf_append(out, &v->dec, sizeof v->dec);
    }
}

static struct kl_val read_value(struct source *from) {
    struct kl_val v = {.type = kl_read_u8(&from->reader)};
    v.null = kl_read_u8(&from->reader) != 0;
    v.scale = kl_read_u8(&from->reader);
    v.flags = kl_read_u8(&from->reader);
    if (!v.null && kl_type_repr(v.type) >= KL_REPR_TEXT) {
        struct kl_slice bytes = read_text(from);
        v.s = bytes.ptr;
        v.len = (uint32_t)bytes.len;
    } else if (!v.null) {
        v.dec.lo = kl_read_le64(&from->reader);
        v.dec.hi = (int64_t)kl_read_le64(&from->reader);
    }
    return v;
}

/* ---- the tables that the transaction has queried ---- */

static void put_queried(struct kl_buf *out, const struct kl_queried_tables *queried) {
    kl_buf_u8(out, queried->has_overflowed);
    kl_buf_u8(out, queried->n);
    for (size_t i = 0; i < queried->n; i++) {
        kl_buf_le32(out, queried->list[i].id);
        kl_buf_u8(out, queried->list[i].over_all_users);
    }
}

/* Leaves *ret unchanged if the input is invalid. */
static void read_queried(struct kl_reader *r, struct kl_queried_tables *ret) {
    struct kl_queried_tables queried = {.has_overflowed = kl_read_u8(r) != 0};
    queried.n = kl_read_u8(r);
    r->failed |= queried.n > KL_LEN(queried.list);
    for (size_t i = 0; !r->failed && i < queried.n; i++) {
        queried.list[i].id = kl_read_le32(r);
        queried.list[i].over_all_users = kl_read_u8(r) != 0;
    }
    if (!r->failed) {
        *ret = queried;
    }
}

/* ---- the request ---- */

void kl_pgwire_request_encode(const struct kl_pgwire_request *r, struct kl_buf *out) {
    const struct kl_exec *x = &r->request;
    bool has_start = x->block.started_us != 0;
    kl_buf_u8(out, FORMAT);
    kl_session_encode(&x->session, out);
    put_queried(out, &x->queried);
    kl_buf_lstr(out, x->transaction_id);
    kl_buf_lstr(out, x->role);
    kl_buf_u8(out,
        (uint8_t)(x->block.begun * BEGUN | x->block.implicit * IMPLICIT | x->block.read_committed * READ_COMMITTED |
                  x->block.read_only * READ_ONLY | x->sets_timeout * SETS_TIMEOUT | (x->describe != NULL) * DESCRIBES |
                  has_start * HAS_START | x->block.is_cursor * IS_CURSOR));
    kl_buf_le64(out, (uint64_t)x->timeout_ms);
    kl_buf_le64(out, (uint64_t)x->lock_timeout_ms);
    kl_buf_le32(out, x->block.max_rows);
    if (has_start) {
        kl_buf_le64(out, (uint64_t)x->block.started_us);
    }
    kl_buf_lstr(out, r->part.sql);
    kl_buf_le16(out, (uint16_t)r->part.n_params);
    out->failed |= r->part.n_params > UINT16_MAX;
    for (size_t i = 0; i < r->part.n_params; i++) {
        put_value(out, &r->part.params[i]);
    }
    if (x->describe != NULL) {
        put_types(out, x->describe);
        return;
    }
    size_t n = r->result->described ? r->result->n_cols : 0;
    kl_buf_u8(out, r->result->described);
    put_columns(out, r->result->described && r->result->has_rows, r->result->cols, n);
    for (size_t i = 0; i < n; i++) {
        kl_buf_u8(out, r->result->binary != NULL && r->result->binary[i]);
    }
}

static void read_caller(struct kl_reader *r, struct kl_pgwire_relayed *p) {
    struct kl_exec *x = &p->request.request;
    kl_session_decode(r, &p->caller);
    x->session = p->caller.session;
    read_queried(r, &x->queried);
    r->failed = r->failed || x->session.connection == NULL || kl_user_id_check(x->session.user, NULL) != KL_OK;
}

/* Reads the transaction context, flags, SQL text and parameter values of a request. */
static void read_statement(struct source *from, struct kl_pgwire_request *r) {
    struct kl_exec *x = &r->request;
    x->transaction_id = read_text(from);
    x->role = read_text(from);
    unsigned flags = kl_read_u8(&from->reader);
    x->block = (struct kl_exec_block){.begun = flags & BEGUN,
        .implicit = flags & IMPLICIT,
        .read_committed = flags & READ_COMMITTED,
        .read_only = flags & READ_ONLY,
        .is_cursor = flags & IS_CURSOR};
    x->sets_timeout = flags & SETS_TIMEOUT;
    x->describe = flags & DESCRIBES ? &r->description : NULL;
    x->timeout_ms = (int64_t)kl_read_le64(&from->reader);
    x->lock_timeout_ms = (int64_t)kl_read_le64(&from->reader);
    x->block.max_rows = kl_read_le32(&from->reader);
    if (flags & HAS_START) {
        x->block.started_us = (int64_t)kl_read_le64(&from->reader);
    }
    r->part.sql = read_text(from);
    r->part.n_params = kl_read_le16(&from->reader);
    struct kl_val *vals = read_array(from, r->part.n_params, sizeof *vals);
    for (size_t i = 0; i < r->part.n_params && !from->reader.failed; i++) {
        vals[i] = read_value(from);
    }
    r->part.params = vals;
}

static void read_described_columns(struct source *from, struct kl_pgwire_result *r) {
    r->described = kl_read_u8(&from->reader) != 0;
    r->cols = read_columns(from, &r->has_rows, &r->n_cols);
    bool *binary = read_array(from, r->n_cols, sizeof *binary);
    for (size_t i = 0; i < r->n_cols && !from->reader.failed; i++) {
        binary[i] = kl_read_u8(&from->reader) != 0;
    }
    r->binary = r->described ? binary : NULL;
}

struct kl_pgwire_relayed *kl_pgwire_relayed_decode(
    struct kl_slice bytes, struct kl_budget *budget, size_t max_result_bytes, struct kl_temp_space *temp_space) {
    struct kl_pgwire_relayed *p = kl_xcalloc(1, sizeof *p);
    struct kl_pgwire_request *r = &p->request;
    struct source from = {.arena = &p->texts};
    kl_arena_init(&p->texts, 2 * bytes.len + ((size_t)16 << 20));
    kl_arena_init(&p->arena, KL_PGWIRE__ARENA_BYTES(bytes.len));
    kl_pgwire__rows_init(&p->result.rows, max_result_bytes, &p->charge, temp_space);
    kl_pgwire__result_init(&p->result, &p->arena);
    kl_reader_init(&from.reader, bytes);
    from.reader.failed |= kl_read_u8(&from.reader) != FORMAT;
    read_caller(&from.reader, p);
    read_statement(&from, r);
    if (r->request.describe != NULL) {
        read_types(&from, r->request.describe);
    } else {
        read_described_columns(&from, &p->result);
    }
    if (from.reader.failed || from.reader.ptr != from.reader.end) {
        kl_pgwire_relayed_free(p);
        return NULL;
    }
    kl_charge_begin(&p->charge, budget, r->request.session.user);
    r->request.charge = p->arena.charge = &p->charge;
    r->request.temp_space = temp_space;
    r->result = &p->result;
    r->result->request = &r->request;
    r->request.parts = &r->part;
    r->request.n_parts = 1;
    r->request.keep_transaction = r->request.forwarded = true;
    r->request.sink = &p->result.sink;
    r->request.arena = &p->arena;
    return p;
}

void kl_pgwire_relayed_free(struct kl_pgwire_relayed *p) {
    kl_pgwire__rows_deinit(&p->result.rows);
    kl_arena_deinit(&p->arena);
    kl_charge_end(&p->charge);
    kl_arena_deinit(&p->texts);
    kl_decoded_session_deinit(&p->caller);
    free(p);
}

/* ---- the response ---- */

void kl_pgwire_response_encode(const struct kl_pgwire_request *r, struct kl_buf *out) {
    const struct kl_exec *x = &r->request;
    kl_buf_u8(out, FORMAT);
    kl_err_encode(&x->err, x->rc, out);
    kl_buf_lstr(out, kl_slice_str(kl_err_sqlstate(&x->err, x->rc))); /* the receiver may not know the condition */
    kl_buf_lstr(out, x->transaction_id);
    kl_buf_lstr(out, x->session.ns);
    kl_connection_state_encode(x->session.connection, out);
    put_queried(out, &x->queried);
    kl_buf_lstr(out, x->notices != NULL ? kl_buf_view(&x->notices->entries) : KL_SLICE_NONE);
    if (x->rc == KL_OK && x->describe != NULL) {
        put_types(out, x->describe);
        put_columns(out, x->describe->has_rows, x->describe->cols, x->describe->n_cols);
    } else if (x->rc == KL_OK) {
        put_columns(out, r->result->has_rows, r->result->cols, r->result->n_cols);
        kl_buf_lstr(out, kl_slice_str(r->result->tag));
        kl_buf_lstr(out, r->result->notice);
        kl_buf_varint(out, sizeof(uint64_t) + r->result->rows.window.len);
        kl_buf_le64(out, r->result->rows.first);
        kl_buf_slice(out, kl_buf_view(&r->result->rows.window));
    }
}

enum kl_rc kl_pgwire_block_encode(
    const struct kl_pgwire_result *r, size_t number, struct kl_buf *out, struct kl_err *err) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf block = {.limit = r->rows.window.limit};
    const uint64_t *ends = (const void *)r->rows.block_ends.data;
    KL_TRY(kl_temp_file_read(r->rows.file, number, &block, err));
    kl_buf_le64(out, number > 0 ? ends[number - 1] : 0);
    kl_buf_slice(out, kl_buf_view(&block));
    return out->failed ? kl_fail_memory(err) : KL_OK;
}

enum kl_rc kl_pgwire_block_decode(struct kl_pgwire_result *r, struct kl_slice bytes, struct kl_err *err) {
    struct kl_reader from;
    kl_reader_init(&from, bytes);
    uint64_t first = kl_read_le64(&from), n = 0;
    if (first == 0) {
        kl_pgwire__rows_clear(&r->rows); /* an earlier attempt may have left rows */
    }

    /* The session relies on the length fields when it sends the rows. */
    for (; !from.failed && from.ptr != from.end; n++) {
        kl_read_u8(&from);
        kl_read_bytes(&from, (size_t)kl_read_be32(&from) - 4);
    }
    if (from.failed || first != r->rows.n) {
        return kl_fail(err, KL_E_INVALID_INPUT, "invalid rows from another node");
    }

    KL_TRY(kl_pgwire__rows_make_space(&r->rows, err));
    kl_buf_slice(&r->rows.window, kl_slice_from(bytes, sizeof first));
    return kl_pgwire__rows_added(&r->rows, n, err);
}

static void read_result(struct source *from, struct kl_pgwire_request *request) {
    struct kl_pgwire_result *r = request->result;
    from->arena = r->arena;
    r->cols = read_columns(from, &r->has_rows, &r->n_cols);
    read_into(from, r->tag, sizeof r->tag);
    r->notice = read_text(from);
    request->request.rc = kl_pgwire_block_decode(r, kl_read_lstr(&from->reader), &request->request.err);
    request->sqlstate[0] = '\0';
    from->reader.failed |= request->request.rc == KL_E_INVALID_INPUT;
}

/* Returns a list in the arena, or NULL if that is full. Its entries are validated when they are read. */
static struct kl_notices *read_notices(struct source *from) {
    struct kl_slice entries = kl_read_lstr(&from->reader);
    struct kl_notices *list = KL_ARENA_NEW(from->arena, struct kl_notices);
    if (list != NULL) {
        kl_buf_slice(&list->entries, entries);
        kl_notices_finish(list, from->arena);
    }
    return list;
}

bool kl_pgwire_response_decode(struct kl_pgwire_request *r, struct kl_slice bytes) {
    struct kl_exec *x = &r->request;
    struct source from = {.arena = x->arena};
    kl_reader_init(&from.reader, bytes);
    from.reader.failed |= kl_read_u8(&from.reader) != FORMAT;
    x->rc = kl_err_decode(&from.reader, &x->err);
    read_into(&from, r->sqlstate, sizeof r->sqlstate);
    struct kl_slice id = read_text(&from), ns = read_text(&from);
    /* casting away const is safe, because a running request has exclusive use of its connection state */
    kl_connection_state_decode(&from.reader, (struct kl_connection *)x->session.connection);
    read_queried(&from.reader, &x->queried);
    x->notices = read_notices(&from);
    if (from.reader.failed) {
        return false;
    }
    x->transaction_id = id;
    x->session.ns = ns;
    if (x->rc == KL_OK && x->describe != NULL) {
        read_types(&from, x->describe);
        x->describe->cols = read_columns(&from, &x->describe->has_rows, &x->describe->n_cols);
    } else if (x->rc == KL_OK) {
        read_result(&from, r);
    }
    return !from.reader.failed && from.reader.ptr == from.reader.end;
}
