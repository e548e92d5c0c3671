/* Durable streams under into/<namespace>.<table>/<column>/<key>. The commit that closes such a stream writes its
 * content to that row.
 *
 * The row is written by ordinary statements, so constraints, policies, scopes, history and live queries all apply. The
 * stream is closed by their transaction's commit hook. The content is read beforehand, outside the writer thread. The
 * hook fails if the stream has grown or been closed since, so the row receives the final content exactly once.
 *
 * With sharding, a SHARED row is written first, and a second commit closes the stream. The row's commit includes an
 * idempotency record with the stream's id as its name, the digest of the final append, and the number of earlier
 * appends as its response.
 *
 * A stream that is created closed has no id yet, so an earlier commit reserves one, which a repeated request finds. The
 * reservation is an idempotency record in the user's shard, with the SHA-256 of the path as its name, the digest of the
 * content, and the id as its response. Closing any stream at that path deletes it, so a later request is a new one.
 *
 * UPDATE and INSERT are separate attempts, because INSERT .. ON CONFLICT would need values for the other NOT NULL
 * columns even if the row exists. */
#include "request/durable_row.h"

#include "auth/agent.h"
#include "auth/privilege.h"
#include "crypto/sha256.h"
#include "kv/key.h"
#include "modules/durable/internal.h"
#include "request/idempotency.h"
#include "storage/quota/documents.h"
#include "storage/scan/scan.h"
#include "storage/writer/erased.h"
#include "storage/writer/shard_map.h"

#include <inttypes.h>
#include <stdlib.h>

#define REFUSE(x, ...) ((x)->refusal = KL_DURABLE_INVALID, kl_fail(&(x)->err, KL_E_STREAM_REJECTED, __VA_ARGS__))

/* Records which content the SHARED row has received. Rejects older or competing content, because another request may
 * already have closed the stream. */
static enum kl_rc record_content(struct kl_durable_row *row, struct kl__writer *w, struct kl_err *err) {
    const struct kl_scope scope = {KL_SHARD_META, KL_SCOPE_USER, row->write->session->user};
    struct kl_batch *batch = kl__shard(w->engine, KL_SHARD_META)->batch;
    struct kl_key key, id = {.len = 0}, appends = {.len = 0};
    struct kl_slice stored_digest, stored_appends;
    uint8_t digest[KL__DIGEST_BYTES];
    kl_key_append_be64(&id, row->read.id);
    kl_key_append_be64(&appends, row->read.tail.appends);
    kl_key_pk(&key, &scope, KL_IDEMPOTENCY_ID, kl_key_view(&id));
    kl_sha256(row->write->body, digest);

    enum kl_rc rc = kl_batch_get(batch, KL_CF_DEAD, kl_key_view(&key), &w->value, err);
    KL_TRY(kl_ignore_missing(rc));
    if (rc == KL_OK && kl__idempotency_decode(kl_buf_view(&w->value), &stored_digest, &stored_appends) &&
        kl_slice_cmp(stored_appends, kl_key_view(&appends)) >= 0) {
        /* A record in the pending batch is not proof, because that commit may still fail. */
        row->needs_close = kl_slice_eq(stored_appends, kl_key_view(&appends)) &&
                           kl_slice_eq(stored_digest, kl_slice(digest, sizeof(digest))) &&
                           !kl_batch_has(batch, KL_CF_DEAD, kl_key_view(&key));
        return kl_fail(err, KL_E_UNCHANGED, "another request has written the stream's content to its row");
    }
    kl_buf_clear(&w->value);
    kl__idempotency_encode(digest, kl_key_view(&appends), &w->value);
    kl_batch_put(batch, KL_CF_DEAD, kl_key_view(&key), kl_buf_view(&w->value));
    row->needs_close = true;
    return KL_OK;
}

/* Returns true if the row is written before its stream exists. */
static bool needs_reservation(const struct kl_durable_row *row) {
    return row->is_split && row->write->kind == KL_DURABLE_CREATE;
}

/* Builds the key of the reservation for the stream's path, and reads its record into w->value. Returns KL_E_NOT_FOUND
 * if there is none. Called on the writer thread. */
static enum kl_rc find_reservation(const struct kl_durable_write *x, struct kl__writer *w, struct kl__shard *s,
    struct kl_key *ret_key, struct kl_err *err) {
    const struct kl_scope scope = kl__durable_scope(w->engine, x->session->user).scope;
    uint8_t name[KL__DIGEST_BYTES];
    kl_sha256(kl_slice_str(x->path), name);
    kl_key_pk(ret_key, &scope, KL_IDEMPOTENCY_ID, kl_slice(name, sizeof(name)));
    return kl_batch_get(s->batch, KL_CF_DEAD, kl_key_view(ret_key), &w->value, err);
}

/* Sets row->read.id to the id that is reserved for this content, or reserves a new one. Called on the writer thread. */
static enum kl_rc apply_reserve(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct kl_durable_row *row = KL_CONTAINER_OF(c, struct kl_durable_row, command);
    const struct kl_durable_write *x = row->write;
    struct kl__durable_scope in = kl__durable_scope(w->engine, x->session->user);
    struct kl_durable_stream existing;
    in.batch = s->batch;
    enum kl_rc rc = kl__durable_get(&in, x->path, &existing, &c->err);
    KL_TRY(kl_ignore_missing(rc));
    bool exists = rc == KL_OK && !kl__durable_has_ended(&existing, kl_clock_wall_us());
    if ((exists && !x->restart) || kl__is_erased_since(w->engine, x->session->user, x->begun_ns)) {
        return kl_fail(&c->err, KL_E_UNCHANGED, "the stream or its user has changed concurrently");
    }

    struct kl_key key;
    struct kl_slice digest, id;
    rc = find_reservation(x, w, s, &key, &c->err);
    KL_TRY(kl_ignore_missing(rc));
    if (rc == KL_OK && kl__idempotency_decode(kl_buf_view(&w->value), &digest, &id) &&
        kl_slice_eq(digest, kl_slice(row->digest, sizeof(row->digest))) && kl_parse_u64(id, &row->read.id)) {
        return KL_OK;
    }

    row->read.id = kl_random_u64() | 1;
    kl_autofree char *text = kl_xprintf("%" PRIu64, row->read.id);
    kl_buf_clear(&w->value);
    kl__idempotency_encode(row->digest, kl_slice_str(text), &w->value);
    kl_batch_put(s->batch, KL_CF_DEAD, kl_key_view(&key), kl_buf_view(&w->value));
    return KL_OK;
}

/* Reports the result of apply_reserve. Called on the event loop. */
static void finish_reserve(struct kl_task *t) {
    struct kl_durable_row *row = KL_CONTAINER_OF(t, struct kl_durable_row, command.task);
    row->write->rc = row->command.rc;
    row->write->err = row->command.err;
    row->on_reserved(row);
}

/* Closes the stream, and deletes the reservation for its path. Called on the writer thread. */
static enum kl_rc apply_close(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct kl_durable_row *row = KL_CONTAINER_OF(c, struct kl_durable_row, command);
    struct kl_key key;
    KL_TRY(kl_fault_check("stream.close", &c->err));
    enum kl_rc rc = find_reservation(row->write, w, s, &key, &c->err);
    if (rc == KL_OK) {
        kl_batch_del(s->batch, KL_CF_DEAD, kl_key_view(&key));
    } else if (rc != KL_E_NOT_FOUND) {
        return rc;
    }
    return kl__durable_apply(row->write, w, &row->read, &c->err);
}

/* Wakes the stream's readers, and reports the result of apply_close. Called on the event loop. */
static void finish_close(struct kl_task *t) {
    struct kl_durable_row *row = KL_CONTAINER_OF(t, struct kl_durable_row, command.task);
    row->write->rc = row->command.rc;
    row->write->err = row->command.err;
    kl_durable_row_committed(row->command.engine, row);
    row->write->done(row->write);
}

/* Posts a command to the shard of the stream's user. Called on the event loop. */
static void post_command(struct kl_engine_loop *l, struct kl_durable_row *row, struct kl__cmd command) {
    row->command = command;
    row->command.engine = l->engine;
    row->command.loop = l->loop;
    row->command.shard = kl_shard_of_user(row->write->session->user, l->engine->user_shards);
    row->command.reads_batch = true;
    kl__cmd_post_always(&row->command);
}

void kl_durable_row_reserve(
    struct kl_engine_loop *l, struct kl_durable_row *row, void (*done)(struct kl_durable_row *row)) {
    if (!needs_reservation(row)) {
        done(row);
        return;
    }
    row->on_reserved = done;
    post_command(l, row, (struct kl__cmd){.apply = apply_reserve, .finish = finish_reserve});
}

void kl_durable_row_close(struct kl_engine_loop *l, struct kl_durable_row *row) {
    post_command(l, row, (struct kl__cmd){.apply = apply_close, .finish = finish_close});
}

/* Closes the stream as the commit hook of the row's transaction, unless the row is missing or the stream has changed.
 * Called on the writer thread after the statement. */
static enum kl_rc close_stream(
    struct kl_exec_commit_hook *hook, struct kl__writer *w, uint64_t matched, struct kl_err *err) {
    struct kl_durable_row *row = KL_CONTAINER_OF(hook, struct kl_durable_row, commit_hook);
    row->is_missing = matched == 0;
    row->is_stale = false;
    if (row->is_split && !row->is_missing) {
        return record_content(row, w, err);
    }
    enum kl_rc rc = row->is_missing ? KL_OK : kl__durable_apply(row->write, w, &row->read, err);
    row->is_stale = !row->is_missing && (rc == KL_E_STREAM_REJECTED || (rc == KL_OK && row->write->repeated));
    return row->is_missing || row->is_stale
               ? kl_fail(err, KL_E_UNCHANGED,
                     "the stream was not closed, because it was modified concurrently or the row for its content is "
                     "missing")
               : rc;
}

/* ---- resolving the target row ---- */

/* Removes the text up to and including the separator `end` from the front of *rest, and returns it without the
 * separator. */
static struct kl_slice next_part(struct kl_slice *rest, char end) {
    const char *at = memchr(rest->ptr, end, rest->len);
    const struct kl_slice part = kl_slice(rest->ptr, at != NULL ? (size_t)(at - rest->ptr) : rest->len);
    *rest = kl_slice_from(*rest, part.len + (at != NULL));
    return part;
}

static const char *quote_name(const char *name, struct kl_arena *arena) {
    struct kl_buf text = {0};
    kl_name_to_sql(kl_slice_str(name), &text);
    const char *quoted = text.failed ? NULL : kl_arena_dup(arena, kl_buf_view(&text)).ptr;
    kl_buf_deinit(&text);
    return quoted;
}

/* Builds the statements of `row` for column `c`. Returns false if the arena is full. */
static bool write_statements(
    const struct kl_table *t, const struct kl_column *c, struct kl_arena *arena, struct kl_durable_row *row) {
    const char *ns = quote_name(t->ns, arena), *table = quote_name(t->name, arena);
    const char *column = quote_name(c->name, arena), *key = quote_name(t->cols[t->pk[0]].name, arena);
    if (ns == NULL || table == NULL || column == NULL || key == NULL) {
        return false;
    }
    row->update = row->insert = row->upsert =
        (struct kl_exec_part){.params = row->params, .n_params = KL_LEN(row->params)};
    row->update.sql =
        kl_slice_str(kl_arena_printf(arena, "UPDATE %s.%s SET %s = $1 WHERE %s = $2", ns, table, column, key));
    row->insert.sql =
        kl_slice_str(kl_arena_printf(arena, "INSERT INTO %s.%s (%s, %s) VALUES ($1, $2)", ns, table, column, key));
    row->upsert.sql = kl_slice_str(kl_arena_printf(
        arena, "%.*s ON CONFLICT (%s) DO UPDATE SET %s = excluded.%s", KL_FMT(row->insert.sql), key, column, column));
    if (kl_table_is_shared(t)) {
        const char *sql =
            kl_arena_printf(arena, "SELECT _seq, %s IS NULL FROM %s.%s WHERE %s = $1", column, ns, table, key);
        row->select = (struct kl_exec_part){kl_slice_str(sql), &row->params[1], 1};
        if (sql == NULL) {
            return false;
        }
    }
    return row->update.sql.ptr != NULL && row->insert.sql.ptr != NULL && row->upsert.sql.ptr != NULL;
}

/* Copies the column properties against which appends to the stream are checked. Returns false if the arena is full. */
static bool copy_column(const struct kl_column *c, struct kl_arena *arena, struct kl_column *ret) {
    *ret = (struct kl_column){.name = kl_arena_dup(arena, kl_slice_str(c->name)).ptr, .type = c->type};
    if (c->type.labels != NULL) {
        ret->type.labels = kl_user_type_dup(c->type.labels, arena);
        return ret->name != NULL && ret->type.labels != NULL;
    }
    return ret->name != NULL;
}

struct cell {
    const struct kl_table *table;
    const struct kl_column *column;
    struct kl_val key;
};

/* Parses the stream's path, and checks that it names a suitable table, one of its columns and a primary key. */
static enum kl_rc find_cell(
    const struct kl_cat *cat, struct kl_durable_write *x, struct kl_arena *arena, struct cell *ret) {
    struct kl_slice key = kl_slice_str(x->path), prefix = next_part(&key, '/');
    struct kl_slice name = next_part(&key, '/'), column = next_part(&key, '/'), ns = next_part(&name, '.');
    if (ns.len == 0 || name.len == 0 || column.len == 0 || key.len == 0) {
        return REFUSE(x,
            "a stream path that starts with \"%.*s/\" must have the form "
            "%.*s/<namespace>.<table>/<column>/<primary key>",
            KL_FMT(prefix), KL_FMT(prefix));
    }
    const struct kl_table *t = kl_cat_table(cat, kl_cat_resolve_namespace(cat, ns), name);
    if (t == NULL || (kl_table_is_for_admins(t) && !kl_role_is_admin(x->session->role))) {
        return REFUSE(x, "the stream's target table %.*s.%.*s does not exist", KL_FMT(ns), KL_FMT(name));
    }
    KL_TRY(kl_auth_need_usage(x->session, cat, kl_slice_str(t->ns), &x->err));
    if (!kl_table_is_stored(t) || t->n_pk != 1) {
        return REFUSE(x, "the stream's target %s is not a USER or SHARED table with a single-column primary key",
            t->qualified.ptr);
    }
    int at = kl_table_col(t, column);
    if (at < 0 || (size_t)at >= t->n_cols) {
        return REFUSE(x, "table %s has no column \"%.*s\"", t->qualified.ptr, KL_FMT(column));
    }
    if (kl_val_parse(t->cols[t->pk[0]].type, key, arena, &ret->key, &x->err) != KL_OK) {
        kl_err_prefix(&x->err, "the path does not end in a valid primary key of table %s", t->qualified.ptr);
        x->refusal = KL_DURABLE_INVALID;
        return KL_E_STREAM_REJECTED;
    }
    ret->table = t;
    ret->column = &t->cols[at];
    return KL_OK;
}

/* Checks the target of a stream under into/, and builds the UPDATE and INSERT statements. */
static enum kl_rc find_target(
    const struct kl_cat *cat, struct kl_durable_write *x, struct kl_arena *arena, struct kl_durable_row *row) {
    struct cell cell = {0};
    KL_TRY(find_cell(cat, x, arena, &cell));
    KL_ASSERT(cell.column != NULL);
    const struct kl_column *c = cell.column;
    if (c->pk_pos != 0 || (c->type.id != KL_T_TEXT && c->type.id != KL_T_JSON && c->type.id != KL_T_BYTES)) {
        return REFUSE(x,
            "the stream's target column \"%s\" must have type TEXT, JSON or BYTES and must not be the primary key",
            c->name);
    }
    row->params[1] = cell.key;
    row->table = cell.table->id;
    row->is_split = row->is_split && kl_table_is_shared(cell.table);
    KL_TRY_ALLOC(copy_column(c, arena, &row->column) && write_statements(cell.table, c, arena, row), &x->err);
    x->column = &row->column;
    return KL_OK;
}

enum kl_rc kl_durable_row_find(
    struct kl_engine *e, struct kl_durable_write *x, struct kl_arena *arena, struct kl_durable_row *ret) {
    *ret = (struct kl_durable_row){.commit_hook.apply = close_stream, .write = x, .is_split = kl__is_sharded(e)};
    KL_TRY(kl_agent_require_scope(x->session, KL_AGENT_WRITE, "Writing to a stream", &x->err));
    if (x->source != NULL) {
        return REFUSE(x, "a stream whose path starts with \"into/\" cannot be a fork");
    }
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    enum kl_rc rc = find_target(cat, x, arena, ret);
    kl_cat_release(cat);
    return rc;
}

bool kl_durable_row_existed_at(
    struct kl_engine *e, const struct kl_durable_row *row, int64_t seq, struct kl_arena *arena) {
    static const int16_t slots[] = {KL_COL_ORIGIN};
    const struct kl_scan scan = {.table = kl_catalog_table(e->options.catalog, row->table),
        .slots = slots,
        .n_slots = KL_LEN(slots),
        .arena = arena,
        .thread = KL_THREAD_PINNED,
        .bypass_policies = true};
    struct kl_source *source;
    struct kl_err ignored = {0};
    struct kl_val origin;
    bool existed = false;
    bool has_key = scan.table != NULL && scan.table->n_pk == 1 &&
                   scan.table->cols[scan.table->pk[0]].type.id == row->params[1].type;
    if (has_key && kl__scan_point(e, &scan, &row->params[1], NULL, &source, &ignored) == KL_OK) {
        existed = source->next(source, &origin, &ignored) == KL_OK && origin.i <= seq;
        source->close(source);
    }
    kl_table_unref(scan.table);
    return existed;
}

/* ---- reading the content ---- */

static enum kl_rc append_bytes(void *ctx, struct kl_slice bytes, struct kl_err *err) {
    struct kl_buf *content = ctx;
    kl_buf_slice(content, bytes);
    return content->failed ? kl_fail_memory(err) : KL_OK;
}

/* Reads the stream's stored content into `out` and appends the pending write. A stream that is being created has no
 * stored content yet. */
static enum kl_rc read_content(const struct kl__durable_scope *in, struct kl_durable_row *row, struct kl_buf *out) {
    struct kl_durable_write *x = row->write;
    struct kl_durable_stream s = {0};
    if (x->kind == KL_DURABLE_CREATE) {
        memcpy(s.content_type, x->content_type, strlen(x->content_type));
    } else {
        KL_TRY(kl__durable_find(in, x->path, &s, &x->refusal, &x->err));
    }
    row->read = s;
    KL_TRY(kl__durable_content(in, &s, append_bytes, out, &x->err));
    if (!kl_durable_is_json(s.content_type)) {
        kl_buf_slice(out, x->body);
    } else if (x->messages.len > 0) {
        out->len--; /* remove the closing bracket of the JSON array */
        kl__durable_join(out, x->messages, true, s.tail.bytes == 0);
        kl_buf_putc(out, ']');
    }
    return KL_OK;
}

enum kl_rc kl_durable_row_load(struct kl_engine *e, struct kl_durable_row *row, struct kl_arena *arena) {
    struct kl_durable_write *x = row->write;
    struct kl__durable_scope in = kl__durable_scope(e, x->session->user);
    struct kl_buf out = {.charge = arena->charge};
    in.snap = kl_snapshot_take(e->options.store);
    enum kl_rc rc = read_content(&in, row, &out);
    kl_snapshot_release(e->options.store, in.snap);
    const struct kl_slice content = rc == KL_OK && !out.failed ? kl_arena_dup(arena, kl_buf_view(&out)) : KL_SLICE_NONE;
    kl_buf_deinit(&out);
    KL_TRY(rc);
    KL_TRY_ALLOC(content.ptr != NULL, &x->err);
    if (needs_reservation(row)) {
        static_assert(sizeof(row->digest) == KL__DIGEST_BYTES, "the digest must fit an idempotency record");
        kl_sha256(content, row->digest);
    }
    return kl__durable_row_set_content(row, content, arena);
}

enum kl_rc kl__durable_row_set_content(struct kl_durable_row *row, struct kl_slice content, struct kl_arena *arena) {
    struct kl_durable_write *x = row->write;
    row->content = content;
    if (row->column.type.id == KL_T_BYTES) {
        row->params[0] = kl_val_str(KL_T_BYTES, content);
        return KL_OK;
    }
    if (!kl_utf8_valid(content) || memchr(content.ptr, '\0', content.len) != NULL) {
        return REFUSE(x, "cannot close the stream, because its target column requires UTF-8 text without NUL bytes");
    }
    if (row->column.type.id == KL_T_TEXT) {
        row->params[0] = kl_val_text(content);
        return KL_OK;
    }
    if (kl_val_parse(row->column.type, content, arena, &row->params[0], &x->err) != KL_OK) {
        return REFUSE(x, "cannot close the stream, because its target column requires valid JSON");
    }
    return KL_OK;
}

void kl_durable_row_committed(struct kl_engine *e, const struct kl_durable_row *row) {
    kl__durable_wake(e, kl__durable_hash(row->write->session->user, kl_slice_str(row->write->path)));
}

/* ---- documents ---- */

uint64_t kl_document_epoch(const struct kl_document *d, const struct kl_durable_stream *s) {
    return kl__document_hash(d->table, d->id) + (uint64_t)s->created_us;
}

/* Writes the document as the commit hook of the UPDATE, which has checked the caller's privileges and policies. */
static enum kl_rc write_document(
    struct kl_exec_commit_hook *hook, struct kl__writer *w, uint64_t matched, struct kl_err *err) {
    struct kl_document_row *row = KL_CONTAINER_OF(hook, struct kl_document_row, commit_hook);
    struct kl_durable_write *x = row->write;
    if (matched > 0) {
        x->rc = kl__document_apply(x, w, &row->document, row->new_id, err);
        if (x->rc == KL_OK && row->epoch != 0 && row->epoch != kl_document_epoch(&row->document, &x->stream)) {
            x->refusal = KL_DURABLE_CONFLICT;
            x->rc = kl_fail(err, KL_E_STREAM_REJECTED, "the document was restored or replaced since it was read");
        }
        if (x->rc != KL_E_STREAM_REJECTED) {
            return x->rc;
        }
        x->err = *err;
    }
    return kl_fail(err, KL_E_UNCHANGED, "the document was not written");
}

const struct kl_document_row *kl_document_row_of(const struct kl_exec *x) {
    if (x->commit_hook == NULL || x->commit_hook->apply != write_document) {
        return NULL;
    }
    return KL_CONTAINER_OF(x->commit_hook, struct kl_document_row, commit_hook);
}

/* Implements kl_document_row_find for one catalog snapshot. */
static enum kl_rc find_document(
    struct kl_engine *e, const struct kl_cat *cat, struct kl_arena *arena, struct kl_document_row *row) {
    struct kl_durable_write *x = row->write;
    struct cell cell = {0};
    KL_TRY(find_cell(cat, x, arena, &cell));
    KL_ASSERT(cell.column != NULL);
    const struct kl_table *t = cell.table;
    if (cell.column->type.id != KL_T_DOCUMENT) {
        return REFUSE(x, "column \"%s\" of table %s does not have type DOCUMENT", cell.column->name, t->qualified.ptr);
    }
    row->document = (struct kl_document){.scope = kl_table_scope(t, x->session->user, e->user_shards), .table = t->id};
    row->params[0] = cell.key;

    const char *ns = quote_name(t->ns, arena), *name = quote_name(t->name, arena), *sql = NULL;
    row->table = ns != NULL && name != NULL ? kl_arena_printf(arena, "%s.%s", ns, name) : NULL;
    row->column = quote_name(cell.column->name, arena);
    row->key = quote_name(t->cols[t->pk[0]].name, arena);
    if (row->table != NULL && row->column != NULL && row->key != NULL) {
        sql = kl_arena_printf(arena, "SELECT %s FROM %s WHERE %s = $1", row->column, row->table, row->key);
    }
    row->select = (struct kl_exec_part){kl_slice_str(sql), row->params, 1};
    return sql != NULL ? KL_OK : kl_fail_memory(&x->err);
}

enum kl_rc kl_document_row_find(
    struct kl_engine *e, struct kl_durable_write *x, struct kl_arena *arena, struct kl_document_row *ret) {
    *ret = (struct kl_document_row){.commit_hook.apply = write_document, .write = x};
    if (x->session->agent != NULL) {
        return kl_fail(&x->err, KL_E_PERMISSION_DENIED, "an agent cannot access documents");
    }
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    enum kl_rc rc = find_document(e, cat, arena, ret);
    kl_cat_release(cat);
    return rc;
}

bool kl_document_row_prepare(
    struct kl_document_row *row, const char *text_column, struct kl_slice text, struct kl_arena *arena) {
    int64_t id = row->document.id;
    row->new_id = id == 0 || row->write->has_base ? kl__document_new_id(id) : id;
    const char *before = kl_arena_printf(arena, "%lld", (long long)id);
    const char *after = kl_arena_printf(arena, "%lld", (long long)row->new_id);
    row->params[1] = kl_val_text(kl_slice_str(before));
    row->params[2] = kl_val_text(kl_slice_str(after));
    row->params[3] = kl_val_text(text);

    struct kl_buf sql = {0};
    kl_buf_printf(&sql, "UPDATE %s SET %s = $3", row->table, row->column);
    if (text_column != NULL) {
        kl_buf_puts(&sql, ", ");
        kl_name_to_sql(kl_slice_str(text_column), &sql);
        kl_buf_puts(&sql, " = $4");
    }
    kl_buf_printf(&sql, " WHERE %s = $1 AND COALESCE(%s::text, '0') = $2", row->key, row->column);
    row->update =
        (struct kl_exec_part){kl_arena_dup(arena, kl_buf_view(&sql)), row->params, text_column != NULL ? 4 : 3};
    bool ok = !sql.failed && row->update.sql.ptr != NULL && before != NULL && after != NULL;
    kl_buf_deinit(&sql);
    return ok;
}

void kl_document_row_committed(struct kl_engine *e, const struct kl_document_row *row) {
    kl__durable_wake(e, kl__document_hash(row->document.table, row->new_id));
}
