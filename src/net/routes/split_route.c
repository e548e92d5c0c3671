/* POST /v1/api/split: splits and classifies a script without running it.
 *
 * Users may call it, unless they are limited to allowed statements. The work runs in the query pool, with the caller's
 * memory budget and a limit on CPU time. */
#include "net/core/routing.h"
#include "net/routes/routes.h"
#include "request/user_statements.h"
#include "sql/classify.h"

#define MAX_STEPS ((int64_t)5 * 1000 * 1000 * 1000)

struct split_state {
    struct kl_slice body;
    struct kl_msg_split_response response;
};

static struct kl_msg_script_statement to_message(const struct kl_sql_class *c) {
    const struct kl_slice text = c->source.text;
    return (struct kl_msg_script_statement){.start = (int64_t)c->source.offset,
        .end = (int64_t)(c->source.offset + text.len),
        .params = (int64_t)kl_sql_count_params(text),
        .kind = c->kind,
        .destroys = c->destroys,
        .all_users = c->is_for_all_users,
        .limit_at = c->limit_at != NULL ? c->limit_at - text.ptr + (int64_t)c->source.offset : 0,
        .count_sql = c->count_sql,
        .count_params = c->count_sql.len > 0 ? (int64_t)kl_sql_count_params(c->count_sql) : 0};
}

/* Parses the request's body, and builds the response in its arena. */
static enum kl_rc split(struct kl_net__request *r, struct kl_err *err) {
    struct split_state *s = r->state;
    struct kl_msg_split_request request = {0};
    struct kl_sql_class *all;
    size_t n;
    KL_TRY(kl_user_statements_check_feature(kl_net__engine(r), &r->session, "users cannot split scripts", err));
    KL_TRY(kl_msg_read(kl_msg_shape_split_request(), (char *)s->body.ptr, s->body.len, &r->arena, &request, err));
    KL_TRY(kl_sql_split_draft(request.script, &r->arena, &all, &n, err));
    if (request.classify) {
        kl_auto_cat *cat = kl_catalog_acquire(kl_net__engine(r)->options.catalog);
        struct kl_sql_budget budget = {.max_steps = MAX_STEPS, .charge = &r->charge};
        const struct kl_sql_ctx ctx = {.cat = cat, .session = &r->session};
        KL_TRY(kl_sql_classify(&ctx, all, n, &budget, &r->arena, err));
    }

    struct kl_msg_script_statement *statements = KL_ARENA_ARRAY(&r->arena, struct kl_msg_script_statement, n + 1);
    KL_TRY_ALLOC(statements != NULL, err);
    for (size_t i = 0; i < n; i++) {
        statements[i] = to_message(&all[i]);
    }
    s->response = (struct kl_msg_split_response){.statements = statements, .n_statements = n};
    return KL_OK;
}

static void work(struct kl_net__request *r) { r->exec.rc = split(r, &r->exec.err); }

static void respond(struct kl_net__request *r) {
    const struct split_state *s = r->state;
    if (r->exec.rc != KL_OK) {
        kl_net__respond_failure(r, r->exec.rc, &r->exec.err);
        return;
    }
    kl_msg_put_split_response(&r->out, &s->response);
    kl_net__respond_json(r, 200);
}

/* Applies the rate limit to an authenticated request, and passes its body to the query pool. */
static void run(struct kl_net__request *r) {
    struct split_state *s = r->state;
    struct kl_slice body;
    kl_net__clear_exec(r);
    if (!kl_net__check_serving(r) || !kl_net__check_query_rate(r)) {
        return;
    }
    enum kl_rc rc = kl_net__body(r, r->loop->net->options.max_body_bytes, &body, &r->exec.err);
    if (rc == KL_OK) {
        kl_net__charge(r);
        s->body = kl_net__own_body(r, body);
        rc = s->body.ptr != NULL ? KL_OK : kl_fail_memory(&r->exec.err);
    }
    if (rc != KL_OK) {
        kl_net__respond_failure(r, rc, &r->exec.err);
        return;
    }
    kl_net__in_pool(r, work, respond);
}

void kl_net__split(struct kl_net__request *r) { kl_net__authenticate(r, run); }

const struct kl_net__endpoint kl_net__split_endpoint = {.state_size = sizeof(struct split_state)};
