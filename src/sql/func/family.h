/* Declarations shared by the func_*.c files. Each entry of func.def is implemented by a C function whose parameters are
 * KL_FUNC_ARGS. */
#ifndef KL_SQL_FUNC_FAMILY_H
#define KL_SQL_FUNC_FAMILY_H

#include "base/json.h"
#include "base/steps_scope.h"
#include "sql/func/func.h"

#define KL_FUNC_ARGS                                                                                                   \
    const struct kl_expr *e, struct kl_eval *ev, const struct kl_val *args, struct kl_val *ret, struct kl_err *err

#define F(name, params, result, flags, fn) kl_func_fn fn;
#include "sql/func/func.def"
#undef F
/* Implements to_tsvector(language, text) @@ query. Its arguments are the text, the query and the optional language. */
kl_func_fn kl_func__lexemes_match;

/* Returns an empty buffer for a result, which counts toward the user's memory limit. */
static inline struct kl_buf kl_func__buf(const struct kl_eval *ev) {
    return (struct kl_buf){.charge = ev->arena->charge};
}

/* Exhausts a brief CPU budget, so that the statement runs again in the query pool. With another budget, checks only
 * whether the statement must stop. Call it before work that is long and cannot be interrupted. */
static inline enum kl_rc kl_func__require_pool(struct kl_eval *ev, struct kl_err *err) {
    return kl_eval_charge(ev, ev->steps != NULL ? (uint64_t)KL_MAX(ev->steps->left, (int64_t)0) + 1 : 0, err);
}

/* Copies the contents of `out` into ev->arena and stores them in *ret as a value of the given type. Always frees `out`.
 * Fails if an append to `out` has failed or the arena is full. */
enum kl_rc kl_func__return_buf(
    struct kl_eval *ev, struct kl_buf *out, uint8_t type, struct kl_val *ret, struct kl_err *err);

/* Sets *ret to a TEXT value that borrows `s`, such as a part of an argument. A NULL s.ptr yields an empty string. */
static inline void kl_func__return_text(struct kl_val *ret, struct kl_slice s) {
    *ret = kl_val_text(kl_slice(s.ptr ? s.ptr : "", s.len));
}
/* Returns the size in bytes of the first n characters of `s`, or s.len if it has fewer. */
size_t kl_func__prefix_bytes(struct kl_slice s, uint64_t n);
/* Appends a value in its output format. A boolean is written as t or f, whereas a cast to text yields true or false. */
void kl_func__put_plain(struct kl_time_settings time, const struct kl_val *v, struct kl_buf *out);
/* Returns KL_E_TYPE if a JSON argument that was passed as a string is not valid JSON. */
enum kl_rc kl_func__check_json(const struct kl_val *v, struct kl_err *err);
/* Returns true if the JSON value is an object or an array. */
static inline bool kl_func__is_container(struct kl_slice json) {
    enum kl_json_kind kind = kl_json_kind(json);
    return kind == KL_JSON_OBJECT || kind == KL_JSON_ARRAY;
}
#define KL_JSON_MAX_DEPTH 512
/* Parses an array literal such as {a,1,"b c"} into the keys and indexes of a JSON path, which are allocated in the
 * arena. Returns KL_E_TYPE if the literal is malformed. */
enum kl_rc kl_func__read_path(const struct kl_val *v, struct kl_arena *arena, struct kl_array *ret, struct kl_err *err);

/* Prepares the two arguments of the vector function `name` at bind time. An untyped literal becomes an EMBEDDING
 * constant. An untyped parameter that is compared with an EMBEDDING is converted once per statement. Fails if a literal
 * is malformed or has the wrong dimension. */
enum kl_rc kl_func__prepare_vectors(
    struct kl_expr_builder *b, const char *name, struct kl_expr **pair, int position, struct kl_err *err);
/* Compares two JSON scalars in the order of jsonb, and returns a negative number, zero or a positive number in *ret. */
enum kl_rc kl_func__compare_json_scalars(
    struct kl_eval *ev, struct kl_slice a, struct kl_slice b, int *ret, struct kl_err *err);

#endif
