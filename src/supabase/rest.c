/* Reads the headers of a request, and dispatches it by its method. See rest.h. */
#include "base/json.h"
#include "catalog/sequence.h"
#include "supabase/rest_query.h"

#define SQL_BYTES_MAX ((size_t)1 << 20)
#define PARAMS_MAX 65535

struct kl_slice kl_rest_take_part(struct kl_slice *rest, char separator) {
    const char *end = rest->len > 0 ? memchr(rest->ptr, separator, rest->len) : NULL;
    const struct kl_slice part = end != NULL ? kl_slice_head(*rest, (size_t)(end - rest->ptr)) : *rest;
    *rest = end != NULL ? kl_slice_from(*rest, part.len + 1) : KL_S("");
    return kl_slice_trim(part);
}

/* Chooses the first media type of the Accept header that PostgREST knows, and rejects it unless it is JSON. */
static enum kl_rc read_accept(struct kl_rest__translator *t) {
    struct kl_slice rest = t->request->accept.len > 0 ? t->request->accept : KL_S("*/*");
    while (rest.len > 0) {
        struct kl_slice options = kl_rest_take_part(&rest, ',');
        const struct kl_slice type = kl_rest_take_part(&options, ';');
        bool is_object = kl_slice_ieq_str(type, "application/vnd.pgrst.object+json") ||
                         kl_slice_ieq_str(type, "application/vnd.pgrst.object");
        bool is_array = kl_slice_ieq_str(type, "*/*") || kl_slice_ieq_str(type, "application/json") ||
                        kl_slice_ieq_str(type, "application/vnd.pgrst.array+json");
        if ((is_object || is_array) && memmem(options.ptr, options.len, "nulls", 5) == NULL) {
            t->result->must_be_single = is_object;
            t->result->is_array = is_array;
            return KL_OK;
        }
        if (kl_slice_ieq_str(type, "text/csv") || kl_slice_ieq_str(type, "application/geo+json") ||
            kl_slice_starts_with(type, KL_S("application/vnd.pgrst."))) {
            break;
        }
    }
    return kl_rest_fail(t->err, KL_REST_MEDIA_TYPE, "the media type %.*s is not supported", KL_FMT(t->request->accept));
}

/* Applies the Prefer header. An unknown preference is an error, because ignoring tx=rollback would commit. */
static enum kl_rc read_preferences(struct kl_rest__translator *t) {
    static const char *const defaults[] = {
        "", "return=minimal", "missing=null", "tx=commit", "handling=strict", "handling=lenient", "timezone=UTC"};
    for (struct kl_slice rest = t->request->prefer; rest.len > 0;) {
        const struct kl_slice p = kl_rest_take_part(&rest, ',');
        bool is_default = false;
        for (size_t i = 0; i < KL_LEN(defaults); i++) {
            is_default |= kl_slice_eq_str(p, defaults[i]);
        }

        if (kl_slice_eq_str(p, "return=representation")) {
            t->returns_rows = true;
        } else if (kl_slice_eq_str(p, "count=exact") || kl_slice_eq_str(p, "count=planned") ||
                   kl_slice_eq_str(p, "count=estimated")) {
            t->result->wants_count = true;
        } else if (kl_slice_eq_str(p, "resolution=merge-duplicates")) {
            t->resolution = KL_REST__MERGE;
        } else if (kl_slice_eq_str(p, "resolution=ignore-duplicates")) {
            t->resolution = KL_REST__IGNORE;
        } else if (kl_slice_eq_str(p, "missing=default")) {
            t->fills_defaults = true;
        } else if (!is_default) {
            return kl_fail(t->err, KL_E_UNSUPPORTED, "the preference %.*s is not supported", KL_FMT(p));
        }
    }
    return KL_OK;
}

/* Sets the page of the response to the rows that both the parameters and the Range header select. */
static enum kl_rc choose_page(struct kl_rest__translator *t) {
    struct kl_rest_translation *r = t->result;
    struct kl_slice range = t->request->range;
    r->offset = t->root.offset;
    r->limit = t->root.limit;

    if (range.len > 0) {
        int64_t first, last = INT64_MAX - 1;
        if (!r->is_read_only) {
            return kl_fail(t->err, KL_E_UNSUPPORTED, "the Range header is supported only with GET and HEAD");
        }
        if (!kl_parse_i64(kl_rest_take_part(&range, '-'), &first) || (range.len > 0 && !kl_parse_i64(range, &last)) ||
            last == INT64_MAX || last < KL_MAX(first, r->offset) || first - r->offset >= r->limit) {
            return kl_rest_fail(t->err, KL_REST_RANGE, "the Range header is invalid or selects no rows");
        }
        first = KL_MAX(first, r->offset);
        r->limit = KL_MIN(r->limit - (first - r->offset), last - first + 1);
        r->offset = first;
    }

    if (!r->is_write) {
        r->limit = KL_MIN(r->limit, t->request->max_rows);
    }
    return KL_OK;
}

/* Checks the request, finds its table, and translates it. */
static enum kl_rc translate(struct kl_rest__translator *t) {
    const struct kl_rest_request *r = t->request;
    if (!kl_utf8_valid(r->accept) || !kl_utf8_valid(r->prefer)) { /* errors repeat them */
        return kl_rest_fail(t->err, KL_REST_SYNTAX, "a header is not valid UTF-8");
    }
    KL_TRY(read_accept(t));
    KL_TRY(read_preferences(t));
    KL_TRY(kl_rest__parse(t));
    KL_TRY(choose_page(t));

    bool needs_body = (r->method == KL_REST_POST || r->method == KL_REST_PATCH) && (!r->is_call || r->body.len > 0);
    if (needs_body && !kl_json_valid(r->body)) {
        return kl_rest_fail(t->err, KL_REST_BODY, "%s", kl_json_problem(r->body, "the body is not valid JSON"));
    }
    if (r->is_call) {
        return kl_rest__translate_call(t);
    }

    struct kl_table *table = kl_cat_table(t->cat, t->result->ns, r->name);
    if (table == NULL || !kl_slice_eq_str(r->name, table->name) || kl_table_is_sequence(table)) {
        return kl_rest_fail(
            t->err, KL_REST_NO_TABLE, "table %.*s.%.*s does not exist", KL_FMT(r->schema), KL_FMT(r->name));
    }
    kl_rest__use_table(&t->root, table);
    KL_TRY(kl_rest__resolve(t, &t->root));
    return t->result->is_write ? kl_rest__translate_write(t) : kl_rest__translate_read(t);
}

enum kl_rc kl_rest_translate(const struct kl_rest_request *request, const struct kl_cat *cat, struct kl_arena *arena,
    struct kl_buf *out, struct kl_rest_translation *ret, struct kl_err *err) {
    bool is_read = request->method == KL_REST_GET || request->method == KL_REST_HEAD;
    *ret = (struct kl_rest_translation){.ns = kl_arena_dup(arena, kl_cat_resolve_namespace(cat, request->schema)),
        .is_read_only = is_read,
        .sink = kl_rest__sink,
        .method = request->method,
        .is_write = !is_read && !request->is_call,
        .has_body = true,
        .out = out};
    KL_TRY_ALLOC(ret->ns.ptr != NULL, err);

    struct kl_rest__translator t = {.request = request, .cat = cat, .arena = arena, .err = err, .result = ret};
    kl_buf_init(&t.sql, SQL_BYTES_MAX);
    kl_buf_init(&t.params, PARAMS_MAX * sizeof(struct kl_val));
    enum kl_rc rc = translate(&t);
    kl_buf_deinit(&t.sql);
    kl_buf_deinit(&t.params);
    return rc;
}
