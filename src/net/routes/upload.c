/* Requests with files: parses their text parts, and moves their files into the storage of their table.
 *
 *   loop  authenticate
 *   pool  parse a piece of the body and stage its files   (repeated; the loop reads each piece)
 *   pool  reserve the files
 *   pool  store the files                                 (in a cluster, in the pool for uploads)
 *   loop  run the statement, with references in place of the files
 *   pool  remove the files that no row references
 *   loop  respond
 *
 * The request is held throughout, so its memory stays valid if the client disconnects. */
#include "auth/size_limits.h"
#include "net/core/routing.h"
#include "net/routes/files.h"
#include "net/routes/routes.h"
#include "request/user_statements.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

#define PARTS_MAX 64
#define PIECE_MAX ((size_t)1 << 20)

struct kl_net__upload {
    struct kl_fair_task turn;
    struct kl_net__request *http_request;
    struct kl_buf piece; /* chunk of the request body that is being parsed */
    bool last;           /* `piece` is the last chunk of the request body */
    struct kl_multipart parser;
    struct kl_net__form form;
    bool is_raw; /* the body is the content of one file */
    uint64_t file_bytes;
    FILE *spool; /* unlinked copy of the request body, or NULL */
    /* State of the multipart part that is being parsed. */
    struct kl_slice name;
    struct kl_staged *file;  /* file being staged; NULL if the current part is a text field */
    struct kl_slice *target; /* where to store the current text part (such as `sql`); NULL to ignore the part */
    struct kl_buf text;
    size_t n_parts;
    struct kl_charge staged; /* accounts for the staged files' bytes on disk */
    /* The multipart parts that have been received so far. */
    struct kl_file_part *files;
    size_t n_files;
    struct kl_upload stored;
    /* Used only for SQL requests. */
    struct kl_msg_sql_request request;
};

static struct kl_engine *engine_of(const struct kl_net__upload *u) {
    return u->http_request->loop->net->options.engine;
}

/* ---- parsing parts, in the pool ---- */

/* Starts to stage a file, and sets the name by which the statement refers to it. */
static enum kl_rc begin_file(struct kl_net__upload *u, const struct kl_multipart_head *h, struct kl_err *err) {
    const struct kl_file_column_rules *rules = &u->form.rules;
    struct kl_slice key = kl_slice_starts_with(u->name, KL_S("file:")) ? kl_slice_from(u->name, 5) : u->name;
    if (u->n_files >= rules->max_files) {
        return kl_fail(err, KL_E_TOO_MANY_FILES, "Too many files: maximum %u allowed", rules->max_files);
    }
    if (!u->files) {
        u->files = KL_ARENA_ARRAY(&u->http_request->arena, struct kl_file_part, rules->max_files);
    }
    u->form.declared_type = h->type.len > 0 ? kl_arena_dup(&u->http_request->arena, h->type) : KL_S("");
    KL_TRY_ALLOC(u->files && u->form.declared_type.ptr, err);

    if (u->form.file_name.len > 0) {
        u->name = KL_S("file");
        return kl_staged_new(rules, u->form.file_name, h->type, &u->file, err);
    }
    if (u->name.len == 0) {
        return kl_fail(err, KL_E_INVALID_INPUT, "invalid multipart payload: a part has no name");
    }
    u->name = key;
    return kl_staged_new(rules, h->filename.len ? h->filename : key, h->type, &u->file, err);
}

/* Selects the field that receives a text part. Fails if a known part is repeated or if there are too many parts. */
static enum kl_rc begin_text(struct kl_net__upload *u, struct kl_err *err) {
    u->target = NULL;
    for (size_t i = 0; i < KL_NET__FORM_FIELDS && u->form.ops->fields[i] != NULL; i++) {
        if (kl_slice_eq_str(u->name, u->form.ops->fields[i])) {
            u->target = &u->form.values[i];
        }
    }
    if (u->target && u->target->ptr) {
        return kl_fail(
            err, KL_E_INVALID_INPUT, "invalid multipart payload: two parts are named \"%.*s\"", KL_FMT(u->name));
    }
    if (u->n_parts++ >= PARTS_MAX) {
        return kl_fail(err, KL_E_INVALID_INPUT, "invalid multipart payload: too many parts");
    }
    return KL_OK;
}

static enum kl_rc begin_part(void *ctx, const struct kl_multipart_head *h, struct kl_err *err) {
    struct kl_net__upload *u = ctx;
    kl_buf_clear(&u->text);
    u->name = h->name.len > 0 ? kl_arena_dup(&u->http_request->arena, h->name) : KL_S("");
    KL_TRY_ALLOC(u->name.ptr, err);
    if (!kl_utf8_valid(u->name)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "invalid multipart payload: not valid UTF-8");
    }
    return h->file ? begin_file(u, h, err) : begin_text(u, err);
}

/* Charges received bytes to the user's disk budget for uploads in progress, and checks the free disk space. Bytes count
 * as they arrive, because an upload may never end. */
static enum kl_rc check_disk(struct kl_net__upload *u, size_t bytes, struct kl_err *err) {
    if (!kl_charge_add(&u->staged, bytes)) {
        return kl_fail(err, KL_E_FILE_QUOTA,
            "the files that user \"%.*s\" is uploading exceed the per-user file quota (files.user_bytes)",
            KL_FMT(u->http_request->session.user));
    }
    return kl_kv_check_file_space(u->http_request->loop->net->options.store, err);
}

/* Appends bytes of the current part to its staged file or to its text. Implements kl_multipart_ops.data. */
static enum kl_rc add_bytes(void *ctx, struct kl_slice bytes, struct kl_err *err) {
    struct kl_net__upload *u = ctx;
    if (u->file) {
        KL_TRY(kl_deadline_status(&(struct kl_deadline){.cancelled = &u->http_request->exec.cancelled}));
        KL_TRY(check_disk(u, bytes.len, err));
        u->file_bytes += bytes.len;
        return kl_staged_write(u->file, bytes, err);
    }
    if (!u->target) {
        return KL_OK;
    }
    kl_buf_slice(&u->text, bytes);
    if (u->text.failed && u->http_request->charge.refused > 0) {
        return kl_fail_memory(err);
    }
    if (u->text.failed) {
        return kl_fail(
            err, KL_E_INVALID_INPUT, "part \"%.*s\" exceeds the limit of %zu bytes", KL_FMT(u->name), u->text.limit);
    }
    return KL_OK;
}

/* Completes the current part by finishing its staged file, or by validating and saving its text. */
static enum kl_rc end_part(void *ctx, struct kl_err *err) {
    struct kl_net__upload *u = ctx;
    if (u->file) {
        u->files[u->n_files++] = (struct kl_file_part){u->name, u->file};
        struct kl_staged *file = u->file;
        u->file = NULL;
        return kl_staged_end(file, err);
    }
    if (!u->target) {
        return KL_OK;
    }
    struct kl_slice copy = kl_arena_dup(&u->http_request->arena, kl_buf_view(&u->text));
    KL_TRY_ALLOC(copy.ptr, err);
    if (!kl_utf8_valid(copy)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "invalid multipart payload: not valid UTF-8");
    }
    *u->target = copy;
    return KL_OK;
}

/* ---- the copy for another Raft group, in the pool ----
 *
 * The statement determines the group, but may follow the files, and a shard may move during the upload. */

/* Appends the current piece to the copy of the body. */
static enum kl_rc spool_piece(struct kl_net__upload *u, struct kl_err *err) {
    const struct kl_file_column_rules *rules = kl_engine_file_rules(engine_of(u));
    if (u->spool == NULL) {
        kl_autofree char *path = kl_xprintf("%s/body-XXXXXX", rules->staging_dir);
        int fd = mkostemp(path, O_CLOEXEC);
        if (fd >= 0 && (unlink(path) != 0 || (u->spool = fdopen(fd, "w+")) == NULL)) {
            close(fd);
        }
    }
    if (u->spool == NULL || fwrite(u->piece.data, 1, u->piece.len, u->spool) != u->piece.len || fflush(u->spool) != 0) {
        return kl_fail(err, KL_E_IO, "could not write the request body to the staging directory");
    }
    if ((uint64_t)ftell(u->spool) > u->file_bytes + 2 * u->piece.limit) {
        return kl_fail(
            err, KL_E_INVALID_INPUT, "the parts other than files exceed the limit of %zu bytes", 2 * u->piece.limit);
    }
    return KL_OK;
}

/* Closes the copy, and makes it the request's forward_body if another node must run the request. */
static void end_spool(struct kl_net__upload *u) {
    struct kl_net__request *r = u->http_request;
    if (r->exec.rc == KL_E_WRONG_GROUP || r->exec.rc == KL_E_NOT_LEADER) {
        size_t size = (size_t)ftell(u->spool);
        const char *body = mmap(NULL, size, PROT_READ, MAP_SHARED | MAP_POPULATE, fileno(u->spool), 0);
        r->is_body_mapped = body != MAP_FAILED;
        r->forward_body = r->is_body_mapped ? kl_slice(body, size) : KL_SLICE_NONE;
    }
    fclose(u->spool);
}

/* ---- the complete request, in the pool ---- */

static enum kl_rc reserve_files(struct kl_net__upload *u, struct kl_err *err) {
    struct kl_net__request *r = u->http_request;
    u->stored = (struct kl_upload){.session = &r->session,
        .parts = u->files,
        .n_parts = u->n_files,
        .arena = &r->arena,
        .cancelled = &r->exec.cancelled};
    KL_TRY(u->form.ops->choose_statement(r, &u->form, &u->stored, err));
    KL_TRY(kl_engine_upload(engine_of(u), &u->stored, err));
    r->exec.has_uploads = u->n_files > 0;
    return KL_OK;
}

/* Parses a piece of the body. After the last one, checks the statement and reserves the files. */
static enum kl_rc process_piece(struct kl_net__upload *u, struct kl_err *err) {
    const struct kl_slice piece = kl_buf_view(&u->piece);
    if (u->is_raw && u->file == NULL) {
        KL_TRY(begin_file(u, &(struct kl_multipart_head){.type = u->http_request->headers.content_type}, err));
    }
    KL_TRY(u->is_raw ? add_bytes(u, piece, err) : kl_multipart_feed(&u->parser, piece, err));
    if (u->form.keeps_body) {
        KL_TRY(spool_piece(u, err));
    }
    if (!u->last) {
        return KL_OK;
    }
    KL_TRY(u->is_raw ? end_part(u, err) : kl_multipart_end(&u->parser, err));
    return reserve_files(u, err);
}

static void to_loop(struct kl_net__upload *u, void (*run)(struct kl_task *t)) {
    u->turn.task.run = run;
    kl_loop_post(u->http_request->loop->loop, &u->turn.task);
}

/* Runs `run` in the query pool. The pool schedules fairly between users, regardless of how many files each one
 * sends. */
static void to_pool(struct kl_net__upload *u, void (*run)(struct kl_task *t)) {
    u->turn = (struct kl_fair_task){.task.run = run};
    kl_engine_pool_post_for(engine_of(u), &u->turn, u->http_request->session.user);
}

/* ---- cleanup ---- */

static void on_cleaned_up(struct kl_task *t) {
    struct kl_net__upload *u = KL_CONTAINER_OF(t, struct kl_net__upload, turn.task);
    u->form.ops->done(&u->http_request->exec);
}

/* Removes the unreferenced files and frees the upload. Runs in the query pool. */
static void clean_up(struct kl_task *t) {
    struct kl_net__upload *u = KL_CONTAINER_OF(t, struct kl_net__upload, turn.task);
    kl_engine_upload_end(engine_of(u), &u->stored);
    for (size_t i = 0; i < u->n_files; i++) {
        kl_staged_free(u->files[i].content);
    }
    if (u->spool != NULL) {
        end_spool(u);
    }
    kl_staged_free(u->file);
    kl_charge_end(&u->staged);
    kl_multipart_deinit(&u->parser);
    kl_buf_deinit(&u->piece);
    kl_buf_deinit(&u->text);
    to_loop(u, on_cleaned_up);
}

static void end_upload(struct kl_net__upload *u) { to_pool(u, clean_up); }

static void on_executed(struct kl_exec *x) {
    struct kl_net__request *r = x->ctx;
    end_upload(r->body.receiver);
}

/* ---- on the loop ---- */

static void run_statement(struct kl_net__upload *u) {
    struct kl_exec *x = &u->http_request->exec;
    x->rc = u->form.ops->prepare(u->http_request, u->stored.text, &x->err);
    if (x->rc != KL_OK) {
        end_upload(u);
        return;
    }
    x->done = on_executed;
    kl_engine_resume(u->http_request->loop->engine, x, u->http_request->progress.last_ids);
}

static void on_piece(struct kl_net__request *r, enum kl_rc rc);

static void on_piece_processed(struct kl_task *t) {
    struct kl_net__upload *u = KL_CONTAINER_OF(t, struct kl_net__upload, turn.task);
    struct kl_net__request *r = u->http_request;
    if (r->exec.rc != KL_OK || !r->conn) {
        end_upload(u);
    } else if (u->last) {
        run_statement(u);
    } else {
        kl_buf_clear(&u->piece);
        kl_net__body_next(r, &u->piece, on_piece);
    }
}

static void store_files(struct kl_task *t) {
    struct kl_net__upload *u = KL_CONTAINER_OF(t, struct kl_net__upload, turn.task);
    u->http_request->exec.rc = kl_engine_upload_store(engine_of(u), &u->stored, &u->http_request->exec.err);
    to_loop(u, on_piece_processed);
}

static void run_piece(struct kl_task *t) {
    struct kl_net__upload *u = KL_CONTAINER_OF(t, struct kl_net__upload, turn.task);
    struct kl_net__request *r = u->http_request;
    r->exec.rc = process_piece(u, &r->exec.err);
    if (r->exec.rc == KL_OK && u->last && u->n_files > 0) {
        u->turn = (struct kl_fair_task){.task.run = store_files};
        kl_engine_upload_post(engine_of(u), &u->turn, r->session.user);
    } else {
        to_loop(u, on_piece_processed);
    }
}

static void on_piece(struct kl_net__request *r, enum kl_rc rc) {
    struct kl_net__upload *u = r->body.receiver;
    u->last = !r->body.has_more;
    if (rc == KL_OK) {
        to_pool(u, run_piece);
        return;
    }
    r->exec.rc = kl_net__body_error(rc, &r->exec.err);
    end_upload(u);
}

/* Initializes the buffers, the disk usage accounting and the multipart parser. `body` becomes the first chunk to
 * parse. */
static enum kl_rc begin(struct kl_net__upload *u, struct kl_slice body, struct kl_err *err) {
    static const struct kl_multipart_ops ops = {begin_part, add_bytes, end_part};
    struct kl_slice type = u->http_request->headers.content_type;
    u->text.limit = u->http_request->whole.limit;
    u->piece.limit = KL_MAX(u->text.limit, PIECE_MAX);
    u->last = !u->http_request->body.has_more;
    u->text.charge = u->piece.charge = &u->http_request->charge;
    if (u->http_request->whole.data) {
        u->piece = u->http_request->whole;
        u->http_request->whole = (struct kl_buf){.limit = u->piece.limit, .charge = u->piece.charge};
    } else {
        kl_buf_slice(&u->piece, body);
    }
    kl_charge_begin(&u->staged, u->http_request->loop->net->staging, u->http_request->session.user);
    KL_TRY_ALLOC(!u->piece.failed, err);
    u->is_raw = !kl_media_type_is(type, "multipart/form-data");
    return u->is_raw ? KL_OK : kl_multipart_init(&u->parser, kl_header_param(type, "boundary"), &ops, u, err);
}

void kl_net__receive_form(struct kl_net__request *r, const struct kl_net__form *form, struct kl_slice body) {
    struct kl_net__upload *u = KL_ARENA_NEW(&r->arena, struct kl_net__upload);
    struct kl_exec *x = &r->exec;
    if (!u) {
        kl_net__respond_failure(r, kl_fail_memory(&x->err), &x->err);
        return;
    }
    u->http_request = r;
    r->body.receiver = u;
    u->form = *form;
    kl_net__charge(r);
    x->ctx = r;
    x->rc = begin(u, body, &x->err);
    kl_net__request_hold(r);
    if (x->rc != KL_OK) {
        end_upload(u);
    } else if (u->last) {
        to_pool(u, run_piece);
    } else {
        kl_net__body_next(r, &u->piece, on_piece);
    }
}

/* ---- multipart SQL requests ---- */

enum sql_field { SQL, PARAMS, NAMESPACE_ID, JSON_STRINGS, REASON };

/* Records the content that identifies this request for idempotency. It uses the digests of the files, because their
 * references differ on each attempt. */
static enum kl_rc set_fingerprint(struct kl_net__upload *u, struct kl_err *err) {
    struct kl_net__request *r = u->http_request;
    kl_auto_buf fingerprint = {0};
    kl_buf_slice(&fingerprint, u->request.sql);
    for (size_t i = 0; i < u->n_files; i++) {
        kl_buf_append(&fingerprint, kl_staged_file(u->files[i].content)->sha256, KL_FILE_COLUMN_SHA_BYTES);
    }
    r->exec.idempotency_content =
        kl_arena_dup(&r->arena, kl_buf_view(&fingerprint)); /* a refusal outlives the upload */
    KL_TRY_ALLOC(!fingerprint.failed && (fingerprint.len == 0 || r->exec.idempotency_content.ptr != NULL), err);
    return KL_OK;
}

/* Reads the statement from the text parts. Implements kl_net__form_ops.choose_statement. */
static enum kl_rc read_sql(
    struct kl_net__request *r, const struct kl_net__form *form, struct kl_upload *upload, struct kl_err *err) {
    struct kl_net__upload *u = r->body.receiver;
    struct kl_msg_sql_request *request = &u->request;
    const struct kl_slice params = form->values[PARAMS];
    request->sql = form->values[SQL];
    request->reason = form->values[REASON];
    request->namespace_id = kl_slice_trim(form->values[NAMESPACE_ID]);
    if (kl_slice_trim(params).len > 0) {
        KL_TRY(kl_msg_read_params((char *)params.ptr, params.len, &r->arena, &request->params, err));
    }
    if (kl_slice_eq_str(form->values[JSON_STRINGS], "true")) {
        kl_msg_mark_json_strings(&request->params);
    }
    KL_TRY(kl_net__use_namespace(r, request->namespace_id, err));

    /* Storing the files binds the statement, so it is checked here. The engine receives the server's rewritten text. */
    KL_TRY(kl_user_statements_check_text(kl_net__engine(r), &r->session, request->sql, err));
    r->exec.is_server_sql = true;
    KL_TRY(set_fingerprint(u, err));
    upload->sql = request->sql;
    upload->params = request->params.vals;
    upload->n_params = request->params.n;
    return KL_OK;
}

static enum kl_rc prepare_sql(struct kl_net__request *r, struct kl_slice sql, struct kl_err *err) {
    struct kl_net__upload *u = r->body.receiver;
    u->request.sql = sql;
    return kl_net__sql_prepare(r, &u->request, err);
}

void kl_net__multipart(struct kl_net__request *r, struct kl_slice body) {
    static const struct kl_net__form_ops ops = {
        {"sql", "params", "namespace_id", "json_strings", "reason"}, read_sql, prepare_sql, kl_net__sql_done};
    struct kl_net__form form = {.ops = &ops,
        .rules = *kl_engine_file_rules(kl_net__engine(r)),
        .keeps_body = r->body.has_more && !r->forwarded && kl__has_other_groups(kl_net__engine(r))};
    form.rules.max_bytes = kl_size_limit(&r->session, form.rules.max_bytes, KL_ANONYMOUS_FILE_BYTES);
    kl_net__receive_form(r, &form, body);
}
