/* /auth/v1/admin/users, with which the secret key manages the accounts that have the role user and a UUID. */
#include "catalog/account_table.h"
#include "net/core/routing.h"
#include "net/routes/routes.h"
#include "net/supabase/auth.h"

#define PAGE_DEFAULT 50
#define PAGE_MAX 1000
#define VISIBLE_ACCOUNTS                                                                                               \
    " FROM system.users WHERE role = 'user' AND deleted_at IS NULL"                                                    \
    " AND user_id ~ '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$'"

void kl_net__account_admin_save(struct kl_net__request *r) {
    const struct kl_net__account *a = kl_net__account(r);
    bool creates = kl_slice_eq_str(r->head.method, "POST");
    const struct kl_signup_op op = {.kind = creates ? KL_SIGNUP_CREATE : KL_SIGNUP_UPDATE,
        .user = creates ? kl_net__account_text(r, "id") : a->user,
        .email = kl_net__account_text(r, "email"),
        .password = kl_net__account_text(r, "password"),
        .metadata = kl_net__account_metadata(r, "user_metadata"),
        .app_metadata = kl_net__account_metadata(r, "app_metadata"),
        .done = kl_net__account_changed};
    bool is_confirmed = kl_json_kind(kl_json_member(a->body, KL_S("email_confirm"))) == KL_JSON_TRUE;
    struct kl_user u;
    if (creates && (op.email.len == 0 || (op.user.len > 0 && !kl_account_id_is_uuid(op.user)))) {
        kl_net__account_reject(
            r, 400, "validation_failed", "an account needs an address, and its id must be a lowercase UUID");
    } else if (creates && !is_confirmed && kl_net__engine(r)->options.signup.confirm_email) {
        kl_net__account_reject(
            r, 400, "validation_failed", "unconfirmed accounts are not supported; set email_confirm");
    } else if (creates || kl_net__account_find(r, op.user, &u)) {
        kl_net__submit_signup(r, &op);
    }
}

/* ---- statements ---- */

/* The statements of a request and their results. Allocated in the request's arena. */
struct statements {
    struct kl_sink sink;
    struct kl_exec_part parts[2];
    struct kl_val params[2];
    uint64_t page, per_page, total;
    size_t n_ids;
    char ids[][36]; /* has space for per_page entries */
};

static enum kl_rc begin_result(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    return KL_OK;
}

static enum kl_rc keep_row(struct kl_sink *sink, const struct kl_val *values, struct kl_err *err) {
    struct statements *s = KL_CONTAINER_OF(sink, struct statements, sink);
    if (values[0].type != KL_T_TEXT) {
        s->total = (uint64_t)values[0].i;
    } else if (s->n_ids < s->per_page && values[0].len == sizeof(s->ids[0])) {
        memcpy(s->ids[s->n_ids++], kl_val_slice(&values[0]).ptr, sizeof(s->ids[0]));
    }
    return KL_OK;
}

static void end_result(struct kl_sink *s, uint64_t n_rows) {}

static void ignore_message(struct kl_sink *s, uint64_t n_rows, struct kl_slice message) {}

/* Returns NULL after responding with an error. */
static struct statements *new_statements(struct kl_net__request *r, size_t per_page) {
    struct statements *s = kl_arena_alloc(&r->arena, sizeof(*s) + per_page * sizeof(s->ids[0]));
    if (s == NULL) {
        kl_net__account_check(r, kl_fail_memory(&r->exec.err));
        return NULL;
    }
    *s = (struct statements){.sink = {begin_result, keep_row, end_result, ignore_message}, .per_page = per_page};
    return s;
}

/* Runs the statements in the key's name, with the role that they require. */
static void execute(struct kl_net__request *r, struct statements *s, void (*done)(struct kl_exec *x)) {
    kl_net__clear_exec(r);
    r->exec.session = r->session;
    r->exec.session.role = r->exec.session.actor_role = KL_ROLE_DBA;
    r->exec.parts = s->parts;
    r->exec.n_parts = s->parts[1].sql.len > 0 ? 2 : 1;
    r->exec.sink = &s->sink;
    r->exec.arena = &r->arena;
    r->exec.done = done;
    r->exec.ctx = r;
    kl_net__request_hold(r);
    kl_engine_exec(r->loop->engine, &r->exec);
}

static void add_page_headers(struct kl_net__request *r, const struct statements *s) {
    unsigned long long page = s->page, per_page = s->per_page, last = (s->total + per_page - 1) / per_page;
    kl_auto_buf text = {0};
    kl_buf_u64(&text, s->total);
    kl_net__add_header(r, "x-total-count", kl_buf_view(&text));

    kl_buf_clear(&text);
    if (page < last) {
        kl_buf_printf(&text, "<users?page=%llu&per_page=%llu>; rel=\"next\", ", page + 1, per_page);
    }
    kl_buf_printf(&text, "<users?page=%llu&per_page=%llu>; rel=\"last\"", last, per_page);
    kl_net__add_header(r, "link", kl_buf_view(&text));
}

/* Responds with the accounts that the query has found, except those that were dropped since. */
static void respond_page(struct kl_exec *x) {
    struct kl_net__request *r = x->ctx;
    const struct statements *s = KL_CONTAINER_OF(x->sink, struct statements, sink);
    if (!kl_net__request_release(r) || !kl_net__account_check(r, x->rc)) {
        return;
    }
    kl_buf_puts(&r->out, "{\"aud\":\"authenticated\",\"users\":[");
    for (size_t i = 0, n_listed = 0; i < s->n_ids; i++) {
        const struct kl_slice id = kl_slice(s->ids[i], sizeof(s->ids[i]));
        struct kl_user u;
        enum kl_rc rc = kl_user_get(r->loop->net->options.store, id, &r->arena, &u, &x->err);
        if (rc != KL_E_NOT_FOUND && !kl_net__account_check(r, rc)) {
            return;
        }
        if (rc == KL_OK && kl_net__account_is_visible(&u)) {
            kl_buf_puts(&r->out, n_listed++ > 0 ? "," : "");
            kl_net__account_put_user(r, &u, true);
        }
    }
    kl_buf_puts(&r->out, "]}");
    add_page_headers(r, s);
    kl_net__respond_json(r, 200);
}

/* Reads an optional positive number from the query. */
static bool read_number(struct kl_net__request *r, const char *name, unsigned max, uint64_t *value) {
    const struct kl_slice text = kl_query_get(r->query, name);
    if (text.len > 0 && (!kl_parse_u64(text, value) || *value == 0 || *value > max)) {
        return kl_net__account_reject(r, 400, "validation_failed", "%s must be between 1 and %u", name, max);
    }
    return true;
}

void kl_net__account_admin_list(struct kl_net__request *r) {
    if (kl_query_get(r->query, "filter").len > 0 || kl_query_get(r->query, "sort").len > 0) {
        kl_net__account_reject(r, 400, "validation_failed", "filter and sort are not supported");
        return;
    }
    uint64_t page = 1, per_page = PAGE_DEFAULT;
    if (!read_number(r, "page", INT32_MAX, &page) || !read_number(r, "per_page", PAGE_MAX, &per_page)) {
        return;
    }
    struct statements *s = new_statements(r, per_page);
    if (s != NULL) {
        s->page = page;
        s->params[0] = kl_val_int(KL_T_BIGINT, (int64_t)per_page);
        s->params[1] = kl_val_int(KL_T_BIGINT, (int64_t)((page - 1) * per_page));
        s->parts[0] = (struct kl_exec_part){
            KL_S("SELECT user_id" VISIBLE_ACCOUNTS " ORDER BY created_at DESC, user_id LIMIT $1 OFFSET $2"), s->params,
            2};
        s->parts[1].sql = KL_S("SELECT count(*)" VISIBLE_ACCOUNTS);
        execute(r, s, respond_page);
    }
}

static void respond_deleted(struct kl_exec *x) {
    struct kl_net__request *r = x->ctx;
    if (kl_net__request_release(r) && kl_net__account_check(r, x->rc)) {
        kl_buf_puts(&r->out, "{}");
        kl_net__respond_json(r, 200);
    }
}

void kl_net__account_admin_delete(struct kl_net__request *r) {
    struct kl_user u;
    if (!kl_net__account_find(r, kl_net__account(r)->user, &u)) {
        return;
    }
    struct statements *s = new_statements(r, 0);
    if (s != NULL) {
        s->params[0] = kl_val_text(u.id);
        s->parts[0] = (struct kl_exec_part){KL_S("DROP USER $1 IMMEDIATELY"), s->params, 1};
        execute(r, s, respond_deleted);
    }
}
