/* Parses a storage definition into a configuration. Unknown JSON keys are rejected, because a misspelled "endpoint"
 * would send data to the wrong place. */
#include "base/json.h"
#include "object_store/internal.h"

struct member {
    const char *name;
    const char **text; /* destination of the value; exactly one of `text` and `flag` is set */
    bool *flag;
    bool required;
};

/* Reads one string or boolean member of a JSON object into its destination. `label` names the object in errors. */
static enum kl_rc copy_member(
    const struct member *m, const char *label, struct kl_slice object, struct kl_arena *arena, struct kl_err *err) {
    struct kl_slice value = kl_json_member(object, kl_slice_str(m->name));
    enum kl_json_kind kind = kl_json_kind(value);
    if (!value.ptr) {
        return m->required ? kl_fail(err, KL_E_INVALID_INPUT, "%s must have \"%s\"", label, m->name) : KL_OK;
    }
    if (m->flag) {
        *m->flag = kind == KL_JSON_TRUE;
        if (kind != KL_JSON_TRUE && kind != KL_JSON_FALSE) {
            return kl_fail(err, KL_E_INVALID_INPUT, "\"%s\" in %s must be true or false", m->name, label);
        }
        return KL_OK;
    }
    struct kl_slice text = kl_json_text(object, m->name, arena);
    if (text.len == 0) {
        return kl_fail(err, KL_E_INVALID_INPUT, "\"%s\" in %s must be a non-empty string", m->name, label);
    }
    *m->text = text.ptr;
    return KL_OK;
}

/* Fails if the JSON object has a key that is not among `members`. The error lists the allowed keys. */
static enum kl_rc check_names(
    const struct member *members, size_t n, const char *label, struct kl_slice object, struct kl_err *err) {
    struct kl_json_walk w;
    struct kl_slice name, value;
    for (bool more = kl_json_walk(&w, object, true); more && kl_json_next(&w, &name, &value);) {
        size_t i = 0;
        while (i < n && !kl_json_string_is(name, kl_slice_str(members[i].name))) {
            i++;
        }
        if (i == n) {
            struct kl_buf known = {0};
            for (i = 0; i < n; i++) {
                kl_buf_printf(&known, "%s%s", i ? ", " : "", members[i].name);
            }
            kl_fail(err, KL_E_INVALID_INPUT, "%s has an unknown key %.*s: the allowed keys are %.*s", label,
                (int)KL_MIN(name.len, (size_t)62), name.ptr, KL_FMT(kl_buf_view(&known)));
            kl_buf_deinit(&known);
            return KL_E_INVALID_INPUT;
        }
    }
    return KL_OK;
}

/* Reads the listed members from a JSON object; NULL or "" counts as an empty object. Other keys are an error unless
 * `allow_unknown` is set. */
static enum kl_rc read_object(const char *text, const char *label, const struct member *members, size_t n,
    bool allow_unknown, struct kl_arena *arena, struct kl_err *err) {
    struct kl_slice object = kl_slice_str(text && text[0] ? text : "{}");
    if (!kl_json_is_document(object)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "%s must be a JSON object", label);
    }
    if (!allow_unknown) {
        KL_TRY(check_names(members, n, label, object, err));
    }
    for (size_t i = 0; i < n; i++) {
        KL_TRY(copy_member(&members[i], label, object, arena, err));
    }
    return KL_OK;
}

/* Reads the CREDENTIALS object, whose keys depend on the storage type, into the configuration. */
static enum kl_rc read_credentials(
    const char *text, struct kl_arena *arena, struct kl_object_store_config *c, struct kl_err *err) {
    const struct member s3[] = {{"access_key_id", &c->key_id, NULL, true}, {"secret_access_key", &c->key, NULL, true},
        {"session_token", &c->token, NULL, false}};
    const struct member azure[] = {{"account_name", &c->key_id, NULL, true}, {"access_key", &c->key, NULL, false},
        {"sas_token", &c->token, NULL, false}};
    const struct member gcs[] = {{"client_email", &c->key_id, NULL, true}, {"private_key", &c->key, NULL, true},
        {"token_uri", &c->token_url, NULL, false}};
    switch (c->type) {
    case KL_OBJECT_STORE_S3:
        return read_object(text, "CREDENTIALS", s3, KL_LEN(s3), false, arena, err);
    case KL_OBJECT_STORE_GCS: /* accepts Google's service account key file as is, so unknown keys are allowed */
        return read_object(text, "CREDENTIALS", gcs, KL_LEN(gcs), true, arena, err);
    default:
        KL_TRY(read_object(text, "CREDENTIALS", azure, KL_LEN(azure), false, arena, err));
        c->token += c->token && c->token[0] == '?';
        if (!c->key == !c->token) {
            return kl_fail(err, KL_E_INVALID_INPUT, "CREDENTIALS must have \"access_key\" or \"sas_token\"");
        }
        return KL_OK;
    }
}

static enum kl_rc read_options(
    const char *text, struct kl_arena *arena, struct kl_object_store_config *c, struct kl_err *err) {
    const struct member all[] = {{"endpoint", &c->endpoint, NULL, false}, {"allow_http", NULL, &c->allow_http, false},
        {"region", &c->region, NULL, false}, {"virtual_hosted_style", NULL, &c->virtual_host, false}};
    return read_object(text, "CONFIG", all, c->type == KL_OBJECT_STORE_S3 ? 4 : 2, false, arena, err);
}

const char *kl_object_store_type_of_url(const char *url) {
    static const char *const schemes[][2] = {{"s3://", "s3"}, {"gs://", "gcs"}, {"az://", "azure"}};
    for (size_t i = 0; url != NULL && i < KL_LEN(schemes); i++) {
        if (strncmp(url, schemes[i][0], strlen(schemes[i][0])) == 0) {
            return schemes[i][1];
        }
    }
    return NULL;
}

enum kl_rc kl_object_store_read_config(const struct kl_object_store_definition *t, struct kl_arena *arena,
    struct kl_object_store_config *ret, struct kl_err *err) {
    static const char *const types[] = {"filesystem", "s3", "gcs", "azure"};
    struct kl_object_store_config c = {.name = t->id, .base = t->base ? t->base : ""};
    size_t i = 0;
    while (i < KL_LEN(types) && strcmp(types[i], t->type) != 0) {
        i++;
    }
    if (i == KL_LEN(types)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "unknown storage type \"%.40s\"", t->type);
    }
    c.type = (enum kl_object_store_type)i;
    if (c.type != KL_OBJECT_STORE_FILESYSTEM) {
        /* Strip the scheme, because the catalog stores BUCKET in the form "s3://bucket/prefix". */
        const char *scheme_end = strstr(c.base, "://");
        c.base = scheme_end ? scheme_end + 3 : c.base;
        KL_TRY(read_credentials(t->credentials, arena, &c, err));
        KL_TRY(read_options(t->config, arena, &c, err));
    }
    *ret = c;
    return KL_OK;
}
