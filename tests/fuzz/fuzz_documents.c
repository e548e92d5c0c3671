/* Fuzzes the parsers of JSON paths, tsvectors and jsonb. A path must select valid JSON, a printed tsvector must parse
 * back to itself, and normalizing a document must not change its key.
 *
 * Input: a path or a tsvector | newline | a JSON document. */
#include "sql/func/family.h"
#include "types/jsonb.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_tsvector(struct kl_val text, struct kl_arena *arena) {
    struct kl_val once, twice;
    struct kl_err err = {0};
    if (kl_val_cast(&text, KL_TYPE(TSVECTOR), KL_CAST_EXPLICIT, arena, &once, &err) == KL_OK) {
        text = kl_val_text(kl_val_slice(&once));
        KL_ASSERT(kl_val_cast(&text, KL_TYPE(TSVECTOR), KL_CAST_EXPLICIT, arena, &twice, &err) == KL_OK);
        KL_ASSERT(kl_slice_eq(kl_val_slice(&once), kl_val_slice(&twice)));
    }
}

static void check_jsonb(struct kl_slice json, struct kl_arena *arena) {
    struct kl_val normal, key, normal_key;
    struct kl_err err = {0};
    if (kl_json_valid(json) && kl_jsonb_key(json, NULL, arena, &key, &err) == KL_OK &&
        kl_jsonb_normalize(json, NULL, arena, &normal, &err) == KL_OK) {
        KL_ASSERT(kl_json_valid(kl_val_slice(&normal)));
        KL_ASSERT(kl_jsonb_key(kl_val_slice(&normal), NULL, arena, &normal_key, &err) == KL_OK);
        KL_ASSERT(kl_slice_eq(kl_val_slice(&key), kl_val_slice(&normal_key)));
    }
}

static void check_path(struct kl_val path, struct kl_slice json, struct kl_arena *arena) {
    struct kl_steps steps = kl_steps_brief();
    struct kl_eval ev = {.arena = arena, .steps = &steps};
    struct kl_val args[] = {kl_val_text(json), path, kl_val_text(KL_S("{\"v\": [1, \"a\"]}"))}, result;
    const struct kl_func function = {.name = "jsonb_path_query_first"};
    struct kl_expr call = {.func = &function, .n_args = KL_LEN(args)};
    struct kl_err err = {0};
    if (kl_func__jsonpath(&call, &ev, &path, &result, &err) == KL_OK &&
        kl_func__jsonpath_first(&call, &ev, args, &result, &err) == KL_OK && result.type == KL_T_JSON) {
        KL_ASSERT(kl_json_valid(kl_val_slice(&result)));
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    struct kl_slice input = kl_slice(data, size);
    if (size == 0 || !kl_utf8_valid(input) || memchr(data, 0, size) != NULL) {
        return 0; /* the server rejects such text before it is parsed */
    }
    const uint8_t *newline = memchr(data, '\n', size);
    struct kl_slice line = kl_slice(data, newline != NULL ? (size_t)(newline - data) : size);
    struct kl_slice json = kl_slice_from(input, line.len);
    struct kl_arena arena;
    kl_arena_init(&arena, 0);
    check_tsvector(kl_val_text(line), &arena);
    check_jsonb(json, &arena);
    check_path(kl_val_text(line), json, &arena);
    kl_arena_deinit(&arena);
    return 0;
}
