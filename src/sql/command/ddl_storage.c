/* Parses CREATE, ALTER and DROP STORAGE, and STORAGE CHECK, all of which require an administrator. Omitted clauses stay
 * NULL in the plan. The catalog validates the path templates, and the storage location is checked when the plan
 * runs. */
#include "sql/command/parse.h"

#define MAX_ID 64
#define MAX_TEXT 16384

static enum kl_rc start_storage_plan(struct kl_parser *p, enum kl_plan_kind kind) {
    KL_TRY(kl_auth_may(p->ctx->session->role, KL_MAY_STORAGE_DDL, p->err));
    kl_sql__start_plan(p, kind);
    return KL_OK;
}

/* An unquoted ID with hyphens is lexed as several adjacent tokens, which are joined here. */
enum kl_rc kl_sql__take_storage_id(struct kl_parser *p, struct kl_slice *ret) {
    int at = kl_sql__here(p);
    struct kl_slice id;
    if (p->tok.kind == KL_TOK_STRING || p->tok.kind == KL_TOK_IDENT) {
        KL_TRY(kl_sql__take_text(p, &id));
    } else {
        const char *from = p->tok.text.ptr, *to = from;
        if (p->tok.kind != KL_TOK_WORD) {
            return kl_sql__syntax_error(p);
        }
        while (p->tok.kind != KL_TOK_END && p->tok.punct == 0 && p->tok.text.ptr == to) {
            to += p->tok.text.len;
            kl_sql__advance(p);
        }
        KL_TRY(kl_sql__plan_dup(p->plan, kl_slice(from, (size_t)(to - from)), &id, p->err));
    }
    bool ok = id.len > 0 && id.len <= MAX_ID;
    for (size_t i = 0; ok && i < id.len; i++) {
        char c = id.ptr[i];
        ok = (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '_' || c == '-';
    }
    if (!ok) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, at,
            "invalid storage id \"%.*s\": expected 1 to %d letters, digits, '_' or '-'", KL_FMT(kl_slice_head(id, 60)),
            MAX_ID);
    }
    *ret = id;
    return KL_OK;
}

/* ---- clauses ---- */
struct clauses {
    const char *bucket, *region;
};

/* Consumes the string value of a clause, after an optional "=". Fails if *ret is already set, which means that the
 * clause is repeated. */
static enum kl_rc take_value(struct kl_parser *p, const char *label, const char **ret) {
    int at = kl_sql__here(p);
    struct kl_slice s;
    if (*ret) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "%s is specified more than once", label);
    }
    kl_sql__take_op(p, "=");
    at = kl_sql__here(p);
    KL_TRY(kl_sql__take_string(p, &s));
    if (s.len > MAX_TEXT || (s.len > 0 && memchr(s.ptr, 0, s.len))) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, at,
            "%s must be a string of at most %d bytes without NUL characters", label, MAX_TEXT);
    }
    *ret = s.ptr;
    return KL_OK;
}

static enum kl_rc take_object(struct kl_parser *p, const char *label, const char **ret) {
    int at = kl_sql__here(p);
    KL_TRY(take_value(p, label, ret));
    struct kl_slice s = kl_slice_trim(kl_slice_str(*ret));
    if (s.len > 0 && s.ptr[0] == '{' && kl_json_valid(s)) {
        return KL_OK;
    }
    return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "%s must be a JSON object",
        kl_slice_eq_str(kl_slice_str(label), "CREDENTIALS") ? "Credentials" : label);
}

/* Consumes one of the clauses that CREATE and ALTER STORAGE share. Returns KL_E_DECLINED if none is next. */
static enum kl_rc common_clause(struct kl_parser *p, struct kl_storage *s) {
    const struct {
        const char *word, *name, **to;
        bool object;
    } known[] = {{"name", "NAME", &s->name, false}, {"description", "DESCRIPTION", &s->description, false},
        {"shared_tables_template", "SHARED_TABLES_TEMPLATE", &s->shared_template, false},
        {"user_tables_template", "USER_TABLES_TEMPLATE", &s->user_template, false},
        {"credentials", "CREDENTIALS", &s->credentials, true}, {"config", "CONFIG", &s->config, true}};
    for (size_t i = 0; i < KL_LEN(known); i++) {
        if (kl_sql__take(p, known[i].word)) {
            if (known[i].object) {
                return take_object(p, known[i].name, known[i].to);
            }
            return take_value(p, known[i].name, known[i].to);
        }
    }
    return KL_E_DECLINED;
}

/* Consumes the value of the TYPE clause and stores its canonical name in s->type. */
static enum kl_rc take_type(struct kl_parser *p, struct kl_storage *s) {
    static const char *const known[] = {"filesystem", "s3", "gcs", "azure"};
    struct kl_slice type;
    int at = kl_sql__here(p);
    if (s->type) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "TYPE is specified more than once");
    }
    kl_sql__take_op(p, "=");
    KL_TRY(kl_sql__take_text(p, &type));
    for (size_t i = 0; i < KL_LEN(known); i++) {
        if (kl_slice_ieq_str(type, known[i])) {
            s->type = known[i];
            return KL_OK;
        }
    }
    return kl_fail_at(p->err, KL_E_INVALID_SQL, at,
        "Invalid storage type '%.*s'. Must be 'filesystem', 's3', 'gcs', or 'azure'", KL_FMT(kl_slice_head(type, 60)));
}

/* Consumes one clause of CREATE STORAGE. BUCKET and REGION are collected in *c for fold_clauses. */
static enum kl_rc create_clause(struct kl_parser *p, struct kl_storage *s, struct clauses *c) {
    if (kl_sql__take(p, "type")) {
        return take_type(p, s);
    }
    if (kl_sql__take(p, "path") || kl_sql__take(p, "base_directory")) {
        return take_value(p, "PATH", &s->base_directory);
    }
    if (kl_sql__take(p, "bucket")) {
        return take_value(p, "BUCKET", &c->bucket);
    }
    if (kl_sql__take(p, "region")) {
        return take_value(p, "REGION", &c->region);
    }
    enum kl_rc rc = common_clause(p, s);
    return rc == KL_E_DECLINED ? kl_sql__syntax_error(p) : rc;
}

/* Validates the combination of clauses, and converts BUCKET into the base URL of the object store and REGION into its
 * JSON configuration. */
static enum kl_rc fold_clauses(struct kl_parser *p, struct kl_storage *s, const struct clauses *c) {
    bool files = strcmp(s->type, "filesystem") == 0;
    if (files && (c->bucket || c->region)) {
        return kl_fail(p->err, KL_E_INVALID_SQL, "%s is not allowed for storages of TYPE filesystem",
            c->bucket ? "BUCKET" : "REGION");
    }
    if (files && s->base_directory && s->base_directory[0] == '~') {
        kl_fail(p->err, KL_E_INVALID_SQL, "PATH is used literally, so '~' is not expanded");
        kl_err_hint(p->err, "Specify an absolute path.");
        return KL_E_INVALID_SQL;
    }
    if (c->bucket && s->base_directory) {
        return kl_fail(p->err, KL_E_INVALID_SQL, "PATH and BUCKET cannot be specified together");
    }
    if (c->bucket) {
        const char *scheme = "az://";
        if (strcmp(s->type, "s3") == 0) {
            scheme = "s3://";
        } else if (strcmp(s->type, "gcs") == 0) {
            scheme = "gs://";
        }
        const char *prefix = strstr(c->bucket, "://") ? "" : scheme;
        s->base_directory = kl_arena_printf(p->arena, "%s%s", prefix, c->bucket);
        KL_TRY_ALLOC(s->base_directory, p->err);
    }
    if (!c->region) {
        return KL_OK;
    }
    if (s->config) {
        return kl_fail(
            p->err, KL_E_INVALID_SQL, "REGION and CONFIG cannot be specified together; put \"region\" into CONFIG");
    }
    struct kl_buf json = {0};
    struct kl_slice text;
    kl_buf_puts(&json, "{\"region\":");
    kl_json_str(&json, kl_slice_str(c->region));
    kl_buf_putc(&json, '}');
    enum kl_rc rc = json.failed ? kl_fail_memory(p->err) : kl_sql__plan_dup(p->plan, kl_buf_view(&json), &text, p->err);
    kl_buf_deinit(&json);
    s->config = rc == KL_OK ? text.ptr : NULL;
    return rc;
}

/* ---- Statements ---- */
static enum kl_rc new_storage(struct kl_parser *p, struct kl_storage **ret) {
    KL_TRY(kl_sql__take_storage_id(p, &p->plan->name));
    *ret = p->plan->storage = KL_ARENA_NEW(p->arena, struct kl_storage);
    KL_TRY_ALLOC(*ret, p->err);
    (*ret)->id = p->plan->name.ptr; /* NUL-terminated, like every string that is copied into an arena */
    return KL_OK;
}

static bool at_end(const struct kl_parser *p) { return p->tok.kind == KL_TOK_END || p->tok.punct == ';'; }

enum kl_rc kl_sql__parse_create_storage(struct kl_parser *p) {
    struct kl_storage *s;
    struct clauses c = {0};
    KL_TRY(start_storage_plan(p, KL_PLAN_CREATE_STORAGE));
    p->plan->if_not_exists = kl_sql__take(p, "if not exists");
    int at = kl_sql__here(p);
    KL_TRY(new_storage(p, &s));
    while (!at_end(p)) {
        KL_TRY(create_clause(p, s, &c));
    }
    if (!s->type) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "CREATE STORAGE requires TYPE filesystem, s3, gcs or azure");
    }
    KL_TRY(fold_clauses(p, s, &c));
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__parse_alter_storage(struct kl_parser *p) {
    struct kl_storage *s;
    KL_TRY(start_storage_plan(p, KL_PLAN_ALTER_STORAGE));
    KL_TRY(new_storage(p, &s));
    KL_TRY(kl_sql__need(p, "set"));
    do {
        kl_sql__take_punct(p, ',');
        kl_sql__take(p, "set");
        enum kl_rc rc = common_clause(p, s);
        if (rc == KL_E_DECLINED && p->tok.kind == KL_TOK_WORD) {
            rc = kl_fail_at(p->err, KL_E_INVALID_SQL, kl_sql__here(p),
                "ALTER STORAGE can SET NAME, DESCRIPTION, SHARED_TABLES_TEMPLATE, "
                "USER_TABLES_TEMPLATE, CREDENTIALS and CONFIG, not \"%.*s\"",
                KL_FMT(kl_slice_head(p->tok.text, 60)));
        }
        if (rc != KL_OK) {
            return rc == KL_E_DECLINED ? kl_sql__syntax_error(p) : rc;
        }
    } while (!at_end(p));
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__parse_drop_storage(struct kl_parser *p) {
    KL_TRY(start_storage_plan(p, KL_PLAN_DROP_STORAGE));
    p->plan->if_exists = kl_sql__take(p, "if exists");
    KL_TRY(kl_sql__take_storage_id(p, &p->plan->name));
    p->plan->force = kl_sql__take(p, "force");
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__parse_check_storage(struct kl_parser *p) {
    KL_TRY(start_storage_plan(p, KL_PLAN_CHECK_STORAGE));
    KL_TRY(kl_sql__take_storage_id(p, &p->plan->name));
    p->plan->extended = kl_sql__take(p, "extended");
    return kl_sql__need_end(p);
}
