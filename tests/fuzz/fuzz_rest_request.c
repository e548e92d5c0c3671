/* Fuzzes the translation of /rest/v1. The first byte selects the method. The next lines are the table, the decoded
 * query string, Prefer, Accept, Range and the body. Every translation must be valid SQL without the client's text. */
#include "supabase/rest.h"
#include "temporary_catalog.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void start(const struct kl_session *session) {
    open_catalog(session);
    define("CREATE SHARED TABLE a.p (id INT PRIMARY KEY, b TEXT)", session);
    define("CREATE SHARED TABLE a.r (id INT PRIMARY KEY, up INT REFERENCES a.r)", session);
    define("CREATE SHARED TABLE a.x (p INT REFERENCES a.p, r INT REFERENCES a.r, PRIMARY KEY (p, r))", session);
    define("CREATE SHARED TABLE a.m (id INT PRIMARY KEY, r INT REFERENCES a.r, b TEXT, j JSONB, t INT[])", session);
}

static void check_statement(const struct kl_sql_ctx *ctx, const struct kl_rest_statement *s, struct kl_arena *arena) {
    for (size_t i = 0; i < s->sql.len; i++) { /* no keyword, operator or name of this catalog has these bytes */
        KL_ASSERT(s->sql.ptr[i] >= ' ' && s->sql.ptr[i] <= '~' && strchr("Z;\\/%#", s->sql.ptr[i]) == NULL);
    }

    struct kl_bound b;
    struct kl_err err = {0};
    if (kl_sql_bind(ctx, s->sql, s->params, s->n_params, arena, &b, &err) == KL_OK) {
        kl_bound_release(&b);
    } else {
        KL_ASSERT(!err.is_syntax && err.rc != KL_E_INTERNAL);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    const struct kl_session session = {
        .user = KL_S("u"), .actor = KL_S("u"), .role = KL_ROLE_SYSTEM, .actor_role = KL_ROLE_SYSTEM, .ns = KL_S("a")};
    if (store == NULL) {
        start(&session);
    }
    if (size == 0 || !kl_utf8_valid(kl_slice(data + 1, size - 1)) || memchr(data, '\0', size) != NULL) {
        return 0;
    }

    struct kl_rest_param params[32];
    struct kl_rest_request request = {.method = (enum kl_rest_method)(data[0] % (KL_REST_DELETE + 1)),
        .schema = KL_S("a"),
        .params = params,
        .body = kl_slice(data + 1, size - 1),
        .max_rows = 100};
    request.name = kl_rest_take_part(&request.body, '\n');
    for (struct kl_slice query = kl_rest_take_part(&request.body, '\n');
         query.len > 0 && request.n_params < KL_LEN(params);) {
        struct kl_rest_param *p = &params[request.n_params++];
        p->value = kl_rest_take_part(&query, '&');
        p->name = kl_rest_take_part(&p->value, '=');
    }
    request.prefer = kl_rest_take_part(&request.body, '\n');
    request.accept = kl_rest_take_part(&request.body, '\n');
    request.range = kl_rest_take_part(&request.body, '\n');

    kl_auto_cat *cat = kl_catalog_acquire(catalog);
    kl_auto_buf out = {0};
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    struct kl_rest_translation t;
    struct kl_err err = {0};
    if (kl_rest_translate(&request, cat, &arena, &out, &t, &err) != KL_OK) {
        KL_ASSERT(kl_rest_put_error(&err, 400, false, &out) < 500 && kl_json_valid(kl_buf_view(&out)));
        return 0;
    }
    const struct kl_sql_ctx ctx = {.cat = cat, .session = &session};
    for (size_t i = 0; i < t.n_statements; i++) {
        check_statement(&ctx, &t.statements[i], &arena);
    }
    return 0;
}
