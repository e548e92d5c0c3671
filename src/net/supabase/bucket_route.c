/* /storage/v1/: identifies the caller, runs the statement of supabase/bucket.h, and transfers the file.
 *
 *     upload     read the bucket's limits -> receive the file -> INSERT
 *     download   SELECT the reference -> if it is hidden, SELECT it from a public bucket -> send the file
 *
 * Only the queries for the limits and for a public bucket bypass the policies. Both tables are SHARED, so the route
 * runs in Raft group 0, after the read barrier. */
#include "net/supabase/bucket_route.h"
#include "auth/api_key.h"
#include "auth/password_account.h"
#include "auth/size_limits.h"
#include "catalog/bucket_tables.h"
#include "crypto/sha256.h"
#include "net/core/routing.h"
#include "net/routes/files.h"
#include "net/routes/routes.h"
#include "net/supabase/supabase.h"
#include "supabase/bucket.h"

#define ON_LOOP_BYTES 8192  /* a longer body is translated in the query pool */
#define DOWNLOAD_ATTEMPTS 8 /* an upsert can replace the file between the query and the download */

struct operation {
    struct kl_bucket_request request;
    struct kl_bucket_result result;
    struct kl_exec_part part;
    struct kl_session unrestricted; /* the caller's session, without policies and privileges */
    struct kl_net__request *http_request;
    struct kl_task task;
    void (*next)(struct kl_net__request *r); /* continues after a successful statement */
    enum kl_bucket_access first_access;
    unsigned n_downloads;
};

/* ---- statements ---- */

/* Responds with the error in r->exec, or forwards the request if this node has lost the leadership. */
static void fail(struct kl_net__request *r, enum kl_rc rc) {
    bool has_body = !r->body.is_consumed && !r->body.whole && !kl_net__is_read_method(r);
    if (rc == KL_E_NOT_LEADER && !r->forwarded && has_body) {
        kl_net__forward(r);
    } else {
        kl_net__respond_failure(r, rc, &r->exec.err);
    }
}

static void continue_operation(struct kl_task *t) {
    struct operation *op = KL_CONTAINER_OF(t, struct operation, task);
    struct kl_net__request *r = op->http_request;
    if (!kl_net__request_release(r)) {
        return;
    }
    if (r->exec.rc == KL_OK || (r->exec.rc == KL_E_UNCHANGED && op->request.op == KL_BUCKET_SIGN_UPLOAD)) {
        op->next(r);
    } else {
        fail(r, r->exec.rc);
    }
}

/* Continues in a new task, because the engine is still using the request's arena. */
static void on_done(struct kl_exec *x) {
    struct kl_net__request *r = x->ctx;
    struct operation *op = r->state;
    op->task.run = continue_operation;
    kl_loop_post(r->loop->loop, &op->task);
}

/* Prepares the cleared r->exec for `sql`, with the translation's parameters. Implements kl_net__form_ops.prepare. */
static enum kl_rc prepare(struct kl_net__request *r, struct kl_slice sql, struct kl_err *err) {
    struct operation *op = r->state;
    op->part = (struct kl_exec_part){sql, op->request.params, op->request.n_params};
    kl_bucket_result_init(&op->result, &r->out);
    kl_net__supabase_prepare(r, &op->result.sink, on_done);
    r->exec.parts = &op->part;
    r->exec.n_parts = 1;
    return kl_net__check_caller(&r->exec); /* the login may have ended during an upload */
}

static enum kl_rc roll_back(struct kl_exec *x, uint64_t n_rows, struct kl_err *err) {
    return kl_fail(err, KL_E_UNCHANGED, "the upload was only tried");
}

enum mode { AS_CALLER, UNRESTRICTED, ROLLED_BACK };

/* Runs the translated statement, and calls `next` if it succeeds. */
static void execute(struct kl_net__request *r, enum mode mode, void (*next)(struct kl_net__request *r)) {
    struct operation *op = r->state;
    struct kl_exec *x = &r->exec;
    kl_net__clear_exec(r);
    enum kl_rc rc = prepare(r, op->request.sql, &x->err);
    if (rc != KL_OK) {
        fail(r, rc);
    } else if (kl_net__check_serving(r)) {
        x->session.in_definer = mode == UNRESTRICTED;
        x->transaction = mode == ROLLED_BACK;
        x->check_row_count = mode == ROLLED_BACK ? roll_back : NULL;
        op->next = next;
        kl_net__request_hold(r);
        kl_engine_exec(r->loop->engine, x);
    }
}

static void respond(struct kl_net__request *r) {
    struct operation *op = r->state;
    enum kl_rc rc = kl_bucket_finish(&op->request, &op->result, &r->exec.err);
    if (rc != KL_OK) {
        fail(r, rc);
        return;
    }
    kl_net__log_request(r, 200, "", "");
    kl_net__respond_json(r, 200);
}

static void translate(struct kl_net__request *r) {
    struct operation *op = r->state;
    r->exec.rc = kl_bucket_translate(&op->request, &r->exec.err);
}

static void send_object(struct kl_net__request *r);

static void execute_translation(struct kl_net__request *r) {
    const struct kl_bucket_request *q = &((struct operation *)r->state)->request;
    if (r->exec.rc != KL_OK) {
        fail(r, r->exec.rc);
    } else if (q->op == KL_BUCKET_DOWNLOAD) {
        execute(r, q->access == KL_BUCKET_PUBLIC ? UNRESTRICTED : AS_CALLER, send_object);
    } else {
        execute(r, q->op == KL_BUCKET_SIGN_UPLOAD ? ROLLED_BACK : AS_CALLER, respond);
    }
}

/* Translates and runs any operation other than an upload. */
static void run_statement(struct kl_net__request *r) {
    struct kl_bucket_request *q = &((struct operation *)r->state)->request;
    enum kl_rc rc = kl_net__body(r, KL_BUCKET_BODY_MAX, &q->body, &r->exec.err);
    if (rc != KL_OK) {
        fail(r, rc);
    } else if (q->body.len > ON_LOOP_BYTES) {
        kl_net__in_pool(r, translate, execute_translation);
    } else {
        translate(r);
        execute_translation(r);
    }
}

/* ---- downloads ---- */

static void retry_download(struct kl_net__request *r) {
    struct operation *op = r->state;
    op->request.access = op->first_access;
    if (++op->n_downloads < DOWNLOAD_ATTEMPTS) {
        run_statement(r);
    } else {
        fail(r, kl_bucket_fail_missing(false, &r->exec.err));
    }
}

/* Sends the file that the query has found. That query was the check of the caller's rights. */
static void send_object(struct kl_net__request *r) {
    struct operation *op = r->state;
    if (op->result.n_rows == 0 && op->request.access == KL_BUCKET_BY_KEY) {
        op->request.access = KL_BUCKET_PUBLIC;
        run_statement(r);
        return;
    }

    const struct kl_slice row = kl_buf_view(&r->out), file = kl_json_member(row, KL_S("file"));
    op->unrestricted = r->session;
    op->unrestricted.in_definer = true;
    struct kl_net__file_response response = {.on_missing = retry_download};
    response.address = (struct kl_file_address){.session = &op->unrestricted,
        .ns = KL_S(KL_BUCKET_NAMESPACE),
        .table = KL_S("objects"),
        .sub = kl_json_text(file, "sub", &r->arena),
        .name = kl_json_text(file, "id", &r->arena)};
    response.cache_control = kl_json_text(row, "cache_control", &r->arena);
    kl_buf_clear(&r->out);

    enum kl_rc rc = response.address.name.ptr == NULL
                        ? kl_bucket_fail_missing(false, &r->exec.err)
                        : kl_bucket_query_param(&op->request, "download", &response.attachment, &r->exec.err);
    if (rc == KL_OK) {
        kl_net__send_file(r, &response);
    } else {
        fail(r, rc);
    }
}

/* ---- uploads ---- */

enum field { CACHE_SECONDS, CONTENT_TYPE, METADATA };

/* Implements kl_net__form_ops.choose_statement. The fields of a form replace the headers. */
static enum kl_rc translate_upload(
    struct kl_net__request *r, const struct kl_net__form *form, struct kl_upload *upload, struct kl_err *err) {
    struct kl_bucket_request *q = &((struct operation *)r->state)->request;
    if (upload->n_parts != 1) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the form contains no file");
    }
    const struct kl_slice *values = form->values;
    q->upload.file = kl_staged_file(upload->parts[0].content);
    q->upload.type = values[CONTENT_TYPE].len > 0 ? values[CONTENT_TYPE] : form->declared_type;
    q->upload.metadata = values[METADATA].len > 0 ? values[METADATA] : q->upload.metadata;
    if (values[CACHE_SECONDS].len > 0) {
        const char *text = kl_arena_printf(&r->arena, "max-age=%.*s", KL_FMT(values[CACHE_SECONDS]));
        KL_TRY_ALLOC(text != NULL, err);
        q->upload.cache_control = kl_slice_str(text);
    }

    KL_TRY(kl_bucket_translate(q, err));
    upload->sql = q->sql;
    upload->params = q->params;
    upload->n_params = q->n_params;
    return KL_OK;
}

/* Keeps the bucket's row, and reads the options that an upload has in its headers. */
static enum kl_rc read_upload_options(struct kl_net__request *r, struct kl_bucket_request *q, struct kl_err *err) {
    const struct kl_slice encoded = kl_net__header(r, "x-metadata");
    kl_auto_buf metadata = {0};
    if (encoded.len > 0 && !kl_base64_decode(&metadata, encoded, false)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the header x-metadata is not valid base64");
    }
    q->upload.metadata = metadata.len > 0 ? kl_arena_dup(&r->arena, kl_buf_view(&metadata)) : KL_S("");
    q->upload.cache_control = kl_net__header(r, "cache-control");
    q->limits = kl_arena_dup(&r->arena, kl_buf_view(&r->out));
    return q->limits.ptr != NULL && q->upload.metadata.ptr != NULL ? KL_OK : kl_fail_memory(err);
}

/* Starts to receive the file, with the smaller of the server's and the bucket's size limits. */
static void receive_object(struct kl_net__request *r) {
    static const struct kl_net__form_ops ops = {
        {[CACHE_SECONDS] = "cacheControl", [CONTENT_TYPE] = "contentType", [METADATA] = "metadata"}, translate_upload,
        prepare, on_done};
    struct operation *op = r->state;
    struct kl_bucket_request *q = &op->request;
    struct kl_slice body;
    kl_net__clear_exec(r);
    enum kl_rc rc = kl_net__body(r, r->loop->net->options.max_body_bytes, &body, &r->exec.err);
    if (rc != KL_OK || (rc = read_upload_options(r, q, &r->exec.err)) != KL_OK) {
        fail(r, rc);
        return;
    }

    const char *slash = memrchr(q->name.ptr, '/', q->name.len - 1);
    struct kl_net__form form = {.ops = &ops,
        .rules = *kl_engine_file_rules(kl_net__engine(r)),
        .file_name = kl_slice_from(q->name, slash != NULL ? (size_t)(slash + 1 - q->name.ptr) : 0)};
    form.rules.max_files = 1;
    form.rules.max_bytes = kl_size_limit(&r->session, form.rules.max_bytes, KL_ANONYMOUS_FILE_BYTES);
    int64_t max_bytes;
    if (kl_json_int(q->limits, "bytes", &max_bytes) && max_bytes > 0) {
        form.rules.max_bytes = KL_MIN(form.rules.max_bytes, (uint64_t)max_bytes);
    }
    op->next = respond;
    kl_net__receive_form(r, &form, body);
}

/* ---- the caller ---- */

static void on_bucket_read(struct kl_net__request *r) {
    const struct operation *op = r->state;
    if (op->result.n_rows == 0) {
        fail(r, kl_bucket_fail_missing(true, &r->exec.err));
    } else if (op->request.op != KL_BUCKET_UPLOAD) {
        run_statement(r);
    } else if (kl_net__check_serving(r)) {
        receive_object(r);
    }
}

static void set_session(struct kl_net__request *r, enum kl_net__api_key key) {
    r->session = kl_net__supabase_key_session(key);
    r->session.request_id = kl_slice_str(r->id);
    r->session.client_ip = kl_slice_str(r->ip_text);
}

/* Sets q->incarnation to a number that changes if the key q->user is replaced, or if another person gets that id. Sets
 * *ret_account to the account, or zeroes it if there is none. */
static enum kl_rc find_incarnation(
    struct kl_net__request *r, struct kl_bucket_request *q, struct kl_user *ret_account, struct kl_err *err) {
    const struct kl_net_options *o = &r->loop->net->options;
    *ret_account = (struct kl_user){0};
    if (kl_user_is_api_key(q->user)) {
        uint32_t digest[SHA256_DIGEST_LENGTH / sizeof(uint32_t)];
        kl_sha256(o->supabase.secret_key, (uint8_t *)digest);
        q->incarnation = kl_slice_eq(q->user, KL_ANON_USER) ? 0 : digest[0];
        return KL_OK;
    }
    enum kl_rc rc = kl_user_get(o->store, q->user, &r->arena, ret_account, err);
    q->incarnation = rc == KL_OK ? kl_user_incarnation(ret_account) : -1;
    return kl_ignore_missing(rc);
}

/* Replaces the visitor's session with that of a signed URL's creator, who must still have access to this API. */
static enum kl_rc act_as_creator(struct kl_net__request *r, struct kl_bucket_request *q, struct kl_err *err) {
    const struct kl_net_options *o = &r->loop->net->options;
    struct kl_bucket_token token;
    struct kl_user account;
    KL_TRY(kl_bucket_parse_token(q, &token, err));
    KL_TRY(find_incarnation(r, q, &account, err));
    KL_TRY(kl_bucket_check_token(q, &token, err)); /* a forged token fails alike whether or not its account exists */

    if (kl_user_is_api_key(q->user)) {
        bool is_anon = kl_slice_eq(q->user, KL_ANON_USER);
        if (is_anon ? o->supabase.public_access : o->supabase.secret_key.len > 0) {
            set_session(r, is_anon ? KL_NET__PUBLISHABLE_KEY : KL_NET__SECRET_KEY);
            return KL_OK;
        }
        return kl_bucket_fail_missing(false, err);
    }

    if (account.id.len == 0 || !kl_user_can_login(&account) || account.role != KL_ROLE_USER) {
        return kl_bucket_fail_missing(false, err);
    }

    /* The generation 0 makes the first check of the login read the account again. */
    struct kl_net__identity creator = {.user = account.id,
        .grant = {.epoch = account.token_epoch, .role = KL_ROLE_USER},
        .expires_s = KL_NET__NO_EXPIRY};
    KL_TRY(kl_user_claims(&account, &r->arena, &creator.claims, err));
    kl_net__request_log_in(r, &creator, 0);
    return KL_OK;
}

static enum kl_rc check_tables(struct kl_net__request *r, struct kl_err *err) {
    kl_auto_cat *cat = kl_catalog_acquire(kl_engine_catalog(kl_net__engine(r)));
    if (kl_cat_has_buckets(cat)) {
        return KL_OK;
    }
    kl_fail(err, KL_E_OVERLOADED, "the server has not created the table storage.objects");
    kl_err_hint(err, "A server creates it when it starts or becomes the leader, and logs a failure.");
    return KL_E_OVERLOADED;
}

/* Handles a request whose caller is known. */
static void run(struct kl_net__request *r) {
    struct kl_bucket_request *q = &((struct operation *)r->state)->request;
    if (q->access == KL_BUCKET_BY_KEY && !kl_net__check_query_rate(r)) {
        return;
    }
    kl_net__charge(r);
    q->user = r->session.user;
    bool signs =
        q->op == KL_BUCKET_SIGN_DOWNLOAD || q->op == KL_BUCKET_SIGN_DOWNLOADS || q->op == KL_BUCKET_SIGN_UPLOAD;
    enum kl_rc rc = check_tables(r, &r->exec.err);
    if (rc == KL_OK && signs) {
        rc = find_incarnation(r, q, &(struct kl_user){0}, &r->exec.err);
    }

    if (rc != KL_OK) {
        fail(r, rc);
    } else if (q->op == KL_BUCKET_UPLOAD || q->op == KL_BUCKET_SIGN_UPLOAD || q->op == KL_BUCKET_EMPTY) {
        kl_bucket_translate_lookup(q);
        execute(r, q->op == KL_BUCKET_EMPTY ? AS_CALLER : UNRESTRICTED, on_bucket_read);
    } else {
        run_statement(r);
    }
}

/* Finds the operation, and sets the session of a public or signed URL. */
static enum kl_rc read_url(struct kl_net__request *r, struct operation *op, struct kl_err *err) {
    struct kl_bucket_request *q = &op->request;
    *q = (struct kl_bucket_request){
        .arena = &r->arena, .query = r->query, .is_upsert = kl_slice_eq_str(kl_net__header(r, "x-upsert"), "true")};
    KL_TRY(kl_bucket_parse_path(q, r->head.method, kl_slice_from(r->path, strlen(KL_BUCKET_PREFIX)), err));
    op->http_request = r;
    op->first_access = q->access;
    r->body.whole |= r->body.has_more && q->op != KL_BUCKET_UPLOAD;
    if (q->access != KL_BUCKET_BY_KEY) {
        set_session(r, KL_NET__PUBLISHABLE_KEY);
    }
    return q->access == KL_BUCKET_BY_TOKEN ? act_as_creator(r, q, err) : KL_OK;
}

void kl_net__bucket_route(struct kl_net__request *r) {
    kl_net__set_anonymous(r);
    if (!kl_net__check_serving(r)) {
        return;
    }
    struct operation *op = r->state;
    enum kl_rc rc = read_url(r, op, &r->exec.err);
    if (rc != KL_OK) {
        fail(r, rc);
    } else if (op->request.access == KL_BUCKET_BY_KEY) {
        kl_net__supabase_admit(r, run);
    } else if (op->request.access != KL_BUCKET_BY_TOKEN || kl_net__admit_link(r, op->request.user)) {
        /* Only the address's rate limit applies, so that a link cannot exhaust that of its creator. */
        r->credentials.next = run;
        kl_net__body_begin(r);
    }
}

static int put_error(struct kl_net__request *r, int status, const struct kl_err *err) {
    return kl_bucket_put_error(err, status, kl_slice_starts_with(r->path, KL_S("/storage/v1/object")), &r->out);
}

const struct kl_net__endpoint kl_net__bucket_endpoint = {
    KL_NET__SUPABASE_ENDPOINT, .state_size = sizeof(struct operation), .put_error = put_error};
