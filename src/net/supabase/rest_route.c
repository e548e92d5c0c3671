/* /rest/v1/: decodes the URL, translates the request (supabase/rest.h), runs its statements and sends the response.
 *
 * The route has waited for the read barrier, so the translation sees every acknowledged schema change. Another node
 * that receives the request translates it again. */
#include "net/core/routing.h"
#include "net/routes/routes.h"
#include "net/supabase/supabase.h"
#include "supabase/rest.h"
#include "supabase/rest_error.h"

#define PREFIX KL_S("/rest/v1/")
#define PARAMS_MAX 1000
#define ON_LOOP_BYTES 8192 /* a request with a longer URL and body is translated in the query pool */

struct rest {
    struct kl_rest_request request;
    struct kl_rest_translation translation;
    struct kl_exec_part parts[KL_LEN(((struct kl_rest_translation *)NULL)->statements)];
};

/* ---- reading the request ---- */

/* Percent-decodes a part of the URL into the request's arena. */
static enum kl_rc decode(struct kl_net__request *r, struct kl_slice text, struct kl_slice *ret, struct kl_err *err) {
    char *storage = kl_arena_alloc(&r->arena, text.len + 1);
    KL_TRY_ALLOC(storage != NULL, err);
    struct kl_buf decoded = kl_buf_on(storage, text.len + 1);
    if (!kl_percent_decode(text, &decoded) || !kl_utf8_valid(kl_buf_view(&decoded)) ||
        memchr(storage, '\0', decoded.len) != NULL) {
        return kl_rest_fail(err, KL_REST_SYNTAX, "the URL is not valid percent-encoded UTF-8");
    }
    *ret = kl_buf_view(&decoded);
    return KL_OK;
}

/* Splits and decodes the query string. It omits the API key, but not a filter or an argument named `apikey`. */
static enum kl_rc read_params(struct kl_net__request *r, struct kl_rest_request *ret, struct kl_err *err) {
    size_t n = 1;
    for (size_t i = 0; i < r->query.len; i++) {
        n += r->query.ptr[i] == '&';
    }
    if (n > PARAMS_MAX) {
        return kl_rest_fail(err, KL_REST_SYNTAX, "the URL has more than %d parameters", PARAMS_MAX);
    }
    struct kl_rest_param *params = KL_ARENA_ARRAY(&r->arena, struct kl_rest_param, n);
    KL_TRY_ALLOC(params != NULL, err);

    ret->params = params;
    for (struct kl_slice rest = r->query; rest.len > 0;) {
        struct kl_slice value = kl_rest_take_part(&rest, '&');
        const struct kl_slice name = kl_rest_take_part(&value, '=');
        struct kl_rest_param *p = &params[ret->n_params];
        KL_TRY(decode(r, name, &p->name, err));
        KL_TRY(decode(r, value, &p->value, err));
        bool is_key =
            kl_slice_eq_str(p->name, "apikey") && kl_net__supabase_key(r->loop->net, p->value) != KL_NET__NO_KEY;
        ret->n_params += name.len + value.len > 0 && !is_key;
    }
    return KL_OK;
}

/* Sets *ret to the values of all headers with this name, joined with commas. */
static enum kl_rc read_list(struct kl_net__request *r, struct kl_slice name, struct kl_slice *ret, struct kl_err *err) {
    for (size_t i = 0; i < r->head.n_headers; i++) {
        const struct kl_http_field *h = &r->head.headers[i];
        if (!kl_slice_eq(h->name, name) || h->value.len == 0) {
            continue;
        }
        *ret = ret->len == 0 ? h->value
                             : kl_slice_str(kl_arena_printf(&r->arena, "%.*s,%.*s", KL_FMT(*ret), KL_FMT(h->value)));
        KL_TRY_ALLOC(ret->ptr != NULL, err);
    }
    return KL_OK;
}

static enum kl_rc read_method(const struct kl_net__request *r, enum kl_rest_method *ret, struct kl_err *err) {
    static const char *const names[] = {[KL_REST_GET] = "GET",
        [KL_REST_HEAD] = "HEAD",
        [KL_REST_POST] = "POST",
        [KL_REST_PATCH] = "PATCH",
        [KL_REST_DELETE] = "DELETE"};
    for (size_t i = 0; i < KL_LEN(names); i++) {
        if (kl_slice_eq_str(r->head.method, names[i])) {
            *ret = (enum kl_rest_method)i;
            return KL_OK;
        }
    }
    return kl_fail(err, KL_E_UNSUPPORTED, "the method PUT is not supported");
}

static enum kl_rc read_schema(const struct kl_net__request *r, struct kl_slice *ret, struct kl_err *err) {
    const struct kl_net_supabase *o = &r->loop->net->options.supabase;
    const struct kl_slice name = kl_net__header(r, kl_net__is_read_method(r) ? "accept-profile" : "content-profile");
    for (size_t i = 0; i < o->n_schemas; i++) {
        if (name.ptr == NULL || kl_slice_eq_str(name, o->schemas[i])) {
            *ret = kl_slice_str(o->schemas[i]);
            return KL_OK;
        }
    }
    enum kl_rc rc = kl_rest_fail(err, KL_REST_SCHEMA, "the schema is not exposed");
    kl_err_hint(err, "Add it to supabase.schemas.");
    return rc;
}

/* Fills in *ret, which borrows from the request. */
static enum kl_rc read_request(struct kl_net__request *r, struct kl_rest_request *ret, struct kl_err *err) {
    const struct kl_net_options *o = &r->loop->net->options;
    struct kl_slice path = kl_slice_from(r->path, PREFIX.len);
    ret->is_call = kl_slice_starts_with(path, KL_S("rpc/"));
    path = kl_slice_from(path, ret->is_call ? strlen("rpc/") : 0);
    if (path.len == 0 || memchr(path.ptr, '/', path.len) != NULL) {
        return kl_rest_fail(err, KL_REST_PATH, "the path must name a table or a function; OpenAPI is not supported");
    }
    KL_TRY(decode(r, path, &ret->name, err));
    KL_TRY(read_params(r, ret, err));

    KL_TRY(read_method(r, &ret->method, err));
    KL_TRY(read_schema(r, &ret->schema, err));
    KL_TRY(read_list(r, KL_S("accept"), &ret->accept, err));
    KL_TRY(read_list(r, KL_S("prefer"), &ret->prefer, err));
    ret->range = kl_net__header(r, "range");
    ret->max_rows = o->supabase.max_rows;

    KL_TRY(kl_net__body(r, o->max_body_bytes, &ret->body, err));
    const struct kl_slice type = r->headers.content_type;
    if (ret->body.len > 0 && type.ptr != NULL && !kl_media_type_is(type, "application/json")) {
        return kl_rest_fail(err, KL_REST_BODY, "the Content-Type must be application/json");
    }
    if (r->whole.data != NULL) {
        r->forward_body = ret->body; /* the translation does not modify it */
    }
    return KL_OK;
}

/* ---- running it ---- */

/* Sends the result or the error in r->exec. */
static void respond(struct kl_net__request *r) {
    struct rest *state = r->state;
    struct kl_exec *x = &r->exec;
    struct kl_rest_response response;
    enum kl_rc rc = x->rc;
    if (rc == KL_OK) {
        rc = kl_rest_finish(&state->translation, &response, &x->err);
    }
    if (rc == KL_E_NOT_LEADER && !r->forwarded) {
        kl_net__forward(r);
    } else if (rc != KL_OK) {
        kl_net__respond_failure(r, rc, &x->err);
    } else {
        kl_net__add_header(r, "content-range", kl_slice_str(response.content_range));
        kl_net__log_request(r, response.status, "", "");
        kl_net__respond(r, response.status, response.content_type);
    }
}

static void on_done(struct kl_exec *x) {
    struct kl_net__request *r = x->ctx;
    if (kl_net__request_release(r)) {
        respond(r);
    }
}

static enum kl_rc check_row_count(struct kl_exec *x, uint64_t n_rows, struct kl_err *err) {
    const struct rest *state = ((struct kl_net__request *)x->ctx)->state;
    return kl_rest_check_row_count(&state->translation, n_rows, err);
}

/* Runs the translated statements in the caller's session. */
static void execute(struct kl_net__request *r) {
    struct rest *state = r->state;
    struct kl_rest_translation *t = &state->translation;
    struct kl_exec *x = &r->exec;
    if (x->rc == KL_OK) { /* the translation may have waited for the query pool */
        x->rc = kl_net__renew_login(r, &x->err);
    }
    if (x->rc != KL_OK || t->n_statements == 0) {
        respond(r);
        return;
    }

    for (size_t i = 0; i < t->n_statements; i++) {
        const struct kl_rest_statement *s = &t->statements[i];
        state->parts[i] = (struct kl_exec_part){s->sql, s->params, s->n_params};
    }
    kl_net__supabase_prepare(r, &t->sink, on_done);
    x->session.ns = t->ns;
    x->session.writes_unchanged = true;
    x->has_caller_session = true;
    x->parts = state->parts;
    x->n_parts = t->n_statements;
    x->transaction = t->needs_transaction;
    x->must_be_repeatable = t->forbids_writing_calls;
    x->block.read_only = t->is_read_only;
    x->block.read_committed = !t->is_read_only; /* these clients do not retry after a conflict */
    x->check_row_count = t->needs_transaction && !t->is_read_only ? check_row_count : NULL;

    kl_net__request_hold(r);
    kl_engine_exec(r->loop->engine, x);
}

static void translate(struct kl_net__request *r) {
    struct rest *state = r->state;
    kl_auto_cat *cat = kl_catalog_acquire(kl_engine_catalog(kl_net__engine(r)));
    r->exec.rc = kl_rest_translate(&state->request, cat, &r->arena, &r->out, &state->translation, &r->exec.err);
}

/* Handles a request whose caller is known. */
static void run(struct kl_net__request *r) {
    kl_net__clear_exec(r);
    if (!kl_net__check_serving(r) || !kl_net__check_query_rate(r)) {
        return;
    }

    kl_net__charge(r);
    struct rest *state = r->state;
    r->exec.rc = read_request(r, &state->request, &r->exec.err);
    if (r->exec.rc != KL_OK) {
        respond(r);
        return;
    }

    if (r->query.len + state->request.body.len <= ON_LOOP_BYTES) {
        state->request.is_on_loop = true;
        translate(r);
        if (r->exec.rc != KL_E_NEEDS_POOL) {
            execute(r);
            return;
        }
        state->request.is_on_loop = false;
    }
    kl_net__in_pool(r, translate, execute);
}

void kl_net__supabase_rest(struct kl_net__request *r) { kl_net__supabase_admit(r, run); }

static int put_error(struct kl_net__request *r, int status, const struct kl_err *err) {
    return kl_rest_put_error(err, status, r->session.role == KL_ROLE_ANONYMOUS, &r->out);
}

const struct kl_net__endpoint kl_net__rest_endpoint = {
    KL_NET__SUPABASE_ENDPOINT, .state_size = sizeof(struct rest), .put_error = put_error};
/* The clients of Realtime read only the `message` of an error. */
const struct kl_net__endpoint kl_net__realtime_endpoint = {KL_NET__SUPABASE_ENDPOINT, .put_error = put_error};
