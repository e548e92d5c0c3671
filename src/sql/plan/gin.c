/* The extractors of GIN indexes (gin.h). The terms of each operator class are:
 *
 *   tsvector_ops     each lexeme
 *   array_ops        a hash of each element that is not NULL, or a special term if the array is empty
 *   jsonb_path_ops   a hash of each scalar together with the keys on its path; positions in arrays are ignored
 *   jsonb_ops        the same, and each top-level key as if it were a top-level string, which is all that ? tests
 *   gin_trgm_ops     each trigram (text/trigram.h), as four bytes of six bits each; gist_trgm_ops is the same
 *
 * Hashes are computed from comparison keys, so equal numbers such as 1 and 1.0 have the same term. */
#include "sql/plan/gin.h"
#include "base/json.h"
#include "sql/expr/key.h"
#include "sql/expr/node.h"
#include "sql/func/family.h"
#include "sql/func/trigram.h"
#include "text/trigram.h"
#include "types/array.h"
#include "types/jsonb.h"
#include "types/stored_hash.h"
#include "types/tsvector.h"

#include <xxhash.h>

#define TERM_STEPS 100    /* CPU steps charged for each value, in addition to its bytes */
#define JSON_DEPTH_MAX 32 /* deeper values have no terms; containment compares values at the same depth */
#define EMPTY_ARRAY KL_S("{}")

/* Adds a hash as a term of 8 bytes. The top bit of each byte is set, so that none is zero. */
static enum kl_rc add_hash(struct kl_gin_sink *sink, uint64_t hash) {
    char term[sizeof(hash)];
    for (size_t i = 0; i < sizeof(term); i++) {
        term[i] = (char)(hash >> (8 * i) | 0x80);
    }
    return sink->add(sink, kl_slice(term, sizeof(term)));
}

/* ---- tsvector ---- */

static enum kl_rc add_lexemes(struct kl_gin_sink *sink, const struct kl_val *v) {
    struct kl_tsvector_reader r;
    for (kl_tsvector_read(&r, kl_val_slice(v)); kl_tsvector_next(&r);) {
        if (r.is_first) {
            KL_TRY(sink->add(sink, r.lexeme.text));
        }
    }
    return r.failed ? kl_fail(sink->err, KL_E_EXEC, "invalid text search vector") : KL_OK;
}

static enum kl_rc add_tsquery(struct kl_gin_sink *sink, const struct kl_val *v) {
    struct kl_text_query *q;
    KL_TRY(kl_text_query_stored(kl_val_slice(v), &q, sink->err));
    return kl_terms_add_query(sink->group, q, sink->err);
}

/* ---- arrays ---- */

static enum kl_rc add_elements(struct kl_gin_sink *sink, const struct kl_val *v) {
    struct kl_val keys = *v, element;
    KL_TRY(kl_eval_key(sink->ev, sink->type, KL_KEY_EQUALITY, &keys, sink->err));
    for (struct kl_array_reader r = kl_array_read(&keys); kl_array_next(&r, &element);) {
        KL_TRY(kl_eval_charge(sink->ev, TERM_STEPS, sink->err));
        if (!element.null) {
            KL_TRY(add_hash(sink, kl_val_stored_hash(&element)));
        }
    }
    return KL_OK;
}

static enum kl_rc add_array(struct kl_gin_sink *sink, const struct kl_val *v) {
    return kl_array_read(v).count == 0 ? sink->add(sink, EMPTY_ARRAY) : add_elements(sink, v);
}

/* Adds the terms of which each subset of an array has at least one. */
static enum kl_rc add_subsets(struct kl_gin_sink *sink, const struct kl_val *v) {
    KL_TRY(sink->add(sink, EMPTY_ARRAY));
    return add_elements(sink, v);
}

/* ---- JSON ---- */

/* Extends the hash of a path by a key or a scalar. The kinds are '.' for a key, '"' for a string and '#' otherwise. */
static uint64_t hash_step(uint64_t path, char kind, struct kl_slice bytes) {
    return XXH3_64bits_withSeed(bytes.ptr, bytes.len, path + (uint64_t)kind);
}

/* Decodes a JSON string. One with an escape that text cannot represent equals no operand, and stays encoded. */
static enum kl_rc unquote(struct kl_gin_sink *sink, struct kl_slice *s) {
    enum kl_rc rc = kl_json_unquote(*s, sink->ev->arena, s, NULL);
    return rc == KL_OK || rc == KL_E_EXEC ? KL_OK : kl_fail_memory(sink->err);
}

/* Adds the terms of all scalars in a valid JSON value, whose path has the hash `path`. */
static enum kl_rc add_scalars(struct kl_gin_sink *sink, struct kl_slice json, uint64_t path, unsigned depth) {
    KL_TRY(kl_eval_charge(sink->ev, TERM_STEPS + json.len, sink->err));
    json = kl_slice_trim(json);
    enum kl_json_kind kind = kl_json_kind(json);
    if (kind == KL_JSON_STRING) {
        KL_TRY(unquote(sink, &json));
        return add_hash(sink, hash_step(path, '"', json));
    }
    if (kind != KL_JSON_OBJECT && kind != KL_JSON_ARRAY) {
        struct kl_val key;
        struct kl_arena_mark mark = kl_arena_mark(sink->ev->arena);
        KL_TRY(kl_jsonb_key(json, sink->ev->steps, sink->ev->arena, &key, sink->err));
        uint64_t hash = hash_step(path, '#', kl_val_slice(&key));
        kl_arena_rewind(sink->ev->arena, mark); /* the sink may allocate in the same arena */
        return add_hash(sink, hash);
    }

    struct kl_json_walk w;
    struct kl_slice key, value;
    kl_json_walk(&w, json, kind == KL_JSON_OBJECT);
    while (depth < JSON_DEPTH_MAX && kl_json_next(&w, &key, &value)) {
        uint64_t inner = path;
        if (kind == KL_JSON_OBJECT) {
            KL_TRY(unquote(sink, &key));
            inner = hash_step(path, '.', key);
        }
        KL_TRY(add_scalars(sink, value, inner, depth + 1));
    }
    return KL_OK;
}

static enum kl_rc add_paths(struct kl_gin_sink *sink, const struct kl_val *v) {
    KL_TRY(kl_func__check_json(v, sink->err));
    return add_scalars(sink, kl_val_slice(v), 0, 0);
}

static enum kl_rc add_key(struct kl_gin_sink *sink, const struct kl_val *v) {
    return add_hash(sink, hash_step(0, '"', kl_val_slice(v)));
}

/* Adds the keys in the text of an array. NULL elements are ignored, as ?| and ?& ignore them. */
static enum kl_rc add_key_list(struct kl_gin_sink *sink, const struct kl_val *v) {
    struct kl_array keys;
    KL_TRY(kl_func__read_path(v, sink->ev->arena, &keys, sink->err));
    for (size_t i = 0; i < keys.n; i++) {
        if (!keys.vals[i].null) {
            KL_TRY(add_key(sink, &keys.vals[i]));
        }
    }
    return KL_OK;
}

static enum kl_rc add_paths_and_keys(struct kl_gin_sink *sink, const struct kl_val *v) {
    struct kl_json_walk w;
    struct kl_slice key, value;
    bool is_object = kl_json_walk(&w, kl_val_slice(v), true);
    while (is_object && kl_json_next(&w, &key, &value)) {
        KL_TRY(add_scalars(sink, key, 0, 0));
    }
    return add_paths(sink, v);
}

/* ---- trigrams ---- */

static struct kl_trigram_ctx trigram_ctx(const struct kl_gin_sink *sink) {
    return (struct kl_trigram_ctx){sink->ev->arena, sink->ev->steps, sink->err};
}

static enum kl_rc add_trigram_list(struct kl_gin_sink *sink, struct kl_trigrams list) {
    for (size_t i = 0; i < list.n; i++) {
        char term[4];
        for (size_t k = 0; k < sizeof(term); k++) {
            term[k] = (char)(0x40 | (list.items[i] >> (18 - 6 * k) & 0x3F));
        }
        KL_TRY(kl_eval_charge(sink->ev, TERM_STEPS, sink->err));
        KL_TRY(sink->add(sink, kl_slice(term, sizeof(term))));
    }
    return KL_OK;
}

static enum kl_rc add_trigrams(struct kl_gin_sink *sink, const struct kl_val *v) {
    const struct kl_trigram_ctx c = trigram_ctx(sink);
    struct kl_trigrams list;
    KL_TRY(kl_trigrams_of(&c, kl_val_slice(v), &list));
    return add_trigram_list(sink, list);
}

/* Adds the trigrams that LIKE or ILIKE requires. Adds none if the escape is invalid, so that the filter rejects it. */
static enum kl_rc add_pattern(struct kl_gin_sink *sink, const struct kl_val *v) {
    struct kl_val escape = kl_val_text(KL_S("\\"));
    if (sink->condition->n_args > 2) {
        KL_TRY(kl_expr_eval(sink->condition->args[2], sink->ev, &escape, sink->err));
    }
    if (escape.null || kl_utf8_char(kl_val_slice(&escape), NULL) != escape.len) {
        return KL_OK;
    }

    const struct kl_trigram_ctx c = trigram_ctx(sink);
    struct kl_trigrams list;
    KL_TRY(kl_trigrams_of_pattern(&c, kl_val_slice(v), kl_val_slice(&escape), &list));
    return add_trigram_list(sink, list);
}

/* Adds the trigrams of a query, and the number of them that a similar string must have. */
static enum kl_rc add_similar(struct kl_gin_sink *sink, const struct kl_val *v) {
    double threshold;
    KL_TRY(kl_func__similarity_threshold(sink->condition, sink->ev, &threshold, sink->err));
    if (threshold == 0) {
        sink->group->op = KL_TERMS_ALL; /* every string is similar enough */
        return KL_OK;
    }
    KL_TRY(add_trigrams(sink, v));
    sink->group->min_members = kl_similarity_min_shared(sink->group->n_members, threshold);
    return KL_OK;
}

/* ---- operator classes ---- */

static const struct kl_gin_operator tsvector_operators[] = {
    {KL_EXPR_KIND_CALL, "@@", 0, KL_TERMS_ALL, add_tsquery},
    {KL_EXPR_KIND_CALL, "@@", 1, KL_TERMS_ALL, add_tsquery},
    {0},
};
static const struct kl_gin_operator array_operators[] = {
    {KL_EXPR_KIND_CALL, "@>", 0, KL_TERMS_ALL, add_elements},
    {KL_EXPR_KIND_CALL, "<@", 1, KL_TERMS_ALL, add_elements},
    {KL_EXPR_KIND_CALL, "<@", 0, KL_TERMS_ANY, add_subsets},
    {KL_EXPR_KIND_CALL, "@>", 1, KL_TERMS_ANY, add_subsets},
    {KL_EXPR_KIND_CALL, "&&", 0, KL_TERMS_ANY, add_elements},
    {KL_EXPR_KIND_CALL, "&&", 1, KL_TERMS_ANY, add_elements},
    {0},
};
#define N_KEY_OPERATORS 3 /* the first operators in the following list, which jsonb_path_ops lacks */
static const struct kl_gin_operator jsonb_operators[] = {
    {KL_EXPR_KIND_CALL, "?", 0, KL_TERMS_ALL, add_key},
    {KL_EXPR_KIND_CALL, "?|", 0, KL_TERMS_ANY, add_key_list},
    {KL_EXPR_KIND_CALL, "?&", 0, KL_TERMS_ALL, add_key_list},
    {KL_EXPR_KIND_CALL, "@>", 0, KL_TERMS_ALL, add_paths},
    {KL_EXPR_KIND_CALL, "<@", 1, KL_TERMS_ALL, add_paths},
    {0},
};
static const struct kl_gin_operator trigram_operators[] = {
    {KL_EXPR_KIND_LIKE, NULL, 0, KL_TERMS_ALL, add_pattern},
    {KL_EXPR_KIND_CMP, NULL, 0, KL_TERMS_ALL, add_trigrams},
    {KL_EXPR_KIND_CMP, NULL, 1, KL_TERMS_ALL, add_trigrams},
    {KL_EXPR_KIND_CALL, "%", 0, KL_TERMS_ANY, add_similar},
    {KL_EXPR_KIND_CALL, "%", 1, KL_TERMS_ANY, add_similar},
    {KL_EXPR_KIND_CALL, "<%", 1, KL_TERMS_ANY, add_similar},
    {KL_EXPR_KIND_CALL, "%>", 0, KL_TERMS_ANY, add_similar},
    {KL_EXPR_KIND_CALL, "<<%", 1, KL_TERMS_ANY, add_similar},
    {KL_EXPR_KIND_CALL, "%>>", 0, KL_TERMS_ANY, add_similar},
    {0},
};
static const struct kl_gin_extractor extractors[] = {
    {"tsvector_ops", add_lexemes, tsvector_operators},
    {"array_ops", add_array, array_operators},
    {"jsonb_ops", add_paths_and_keys, jsonb_operators},
    {"jsonb_path_ops", add_paths, jsonb_operators + N_KEY_OPERATORS},
    {"gin_trgm_ops", add_trigrams, trigram_operators},
    {"gist_trgm_ops", add_trigrams, trigram_operators},
};

const struct kl_gin_extractor *kl_gin_extractor_of(const struct kl_index_part *part) {
    for (size_t i = 0; i < KL_LEN(extractors); i++) {
        if (strcmp(extractors[i].operator_class, kl_operator_classes[part->operator_class].name) == 0) {
            return &extractors[i];
        }
    }
    return NULL;
}

/* ---- conditions ---- */

static enum kl_rc add_to_group(struct kl_gin_sink *sink, struct kl_slice term) {
    return kl_terms_add(sink->group, term, KL_TEXT_WHOLE, sink->err);
}

enum kl_rc kl_gin_add_condition(
    struct kl_terms *group, const struct kl_gin_condition *c, struct kl_eval *ev, struct kl_err *err) {
    if (c->operator== NULL) {
        KL_TRY(kl_terms_add_group(group, c->expr->op == KL_EXPR_AND ? KL_TERMS_ALL : KL_TERMS_ANY, &group, err));
        for (const struct kl_gin_condition *operand = c->first; operand != NULL; operand = operand->next) {
            KL_TRY(kl_gin_add_condition(group, operand, ev, err));
        }
        return KL_OK;
    }

    /* A NULL operand matches nothing, like an empty KL_TERMS_ANY. */
    const struct kl_expr *operand = c->expr->args[!c->operator->indexed];
    struct kl_gin_sink sink = {.add = add_to_group, .type = operand->type, .ev = ev, .err = err, .condition = c->expr};
    struct kl_val v;
    KL_TRY(kl_expr_eval(operand, ev, &v, err));
    KL_TRY(kl_terms_add_group(group, v.null ? KL_TERMS_ANY : c->operator->op, &sink.group, err));
    sink.group->column = c->column;
    return v.null ? KL_OK : c->operator->extract(&sink, &v);
}
